//! Which entries of a data directory are ours.
//!
//! A directory is claimed only while nothing in it has one of our names, and a marker records that claim. Entries with other
//! names are never touched.

use std::{
    fs::{self, File},
    io::{ErrorKind, Read as _},
    path::Path,
};

use crate::{
    directory::MAGIC,
    error::{Error, Result},
};

const MARKER: &str = ".dolomedes-data";
pub(crate) const FOLDERS: [&str; 4] = ["db", "snapshots", "spool", "sinks"];
/// The files that only the directory of a cluster node has.
const NODE_FILES: [&str; 6] = ["NODE", "PART", "WORKER", "LEAVING", "LEFT", "REMOVED"];
const OTHER_FILES: [&str; 6] = ["IDENTITY", "FLOOR", "UNFINISHED", "GROUPS", "ADDRESSES", "operator.token"];
/// The keys and certificates of a node.
pub const TLS_FILES: [&str; 5] =
    ["tls/node-key.pem", "tls/node.pem", "tls/ca.pem", "tls/ca-key.pem", "tls/next-ca-key.pem"];
/// Entries that an error names.
const MAX_SHOWN: usize = 5;

/// Records `dir` as a data directory, unless it is one already.
pub(crate) fn claim(dir: &Path) -> Result<()> {
    let marker = dir.join(MARKER);
    if marker.exists() {
        return Ok(());
    }
    if !is_from_earlier_release(dir) {
        refuse(dir, collisions(dir)?)?;
    }
    File::create(&marker).map_err(|error| Error::io("create", &marker, error))?;
    Ok(())
}

/// The entries that a crawl or a node would take for its own.
fn collisions(dir: &Path) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for folder in FOLDERS {
        found.extend(list(dir, folder)?.into_iter().map(|name| format!("{folder}/{name}")));
    }
    for file in NODE_FILES.into_iter().chain(OTHER_FILES).chain(TLS_FILES) {
        let temporary = Path::new(file).with_extension("tmp").display().to_string();
        found.extend([file.to_owned(), temporary].into_iter().filter(|name| dir.join(name).exists()));
    }
    if !head(&dir.join("LOCK")).is_empty() && !has_our_lock(dir) {
        found.push("LOCK".to_owned());
    }
    Ok(found)
}

pub(crate) fn is_claimed(dir: &Path) -> bool {
    dir.join(MARKER).exists() || is_from_earlier_release(dir)
}

/// Those releases wrote no marker, and a node that has not joined yet has no identity.
fn is_from_earlier_release(dir: &Path) -> bool {
    let mut signs = NODE_FILES.into_iter().chain(["FLOOR", "UNFINISHED", "db/CURRENT", TLS_FILES[0]]);
    head(&dir.join("IDENTITY")).starts_with(MAGIC)
        || has_our_lock(dir) && signs.any(|name| dir.join(name).exists())
}

fn has_our_lock(dir: &Path) -> bool {
    is_number(String::from_utf8_lossy(&head(&dir.join("LOCK"))).trim_end())
}

/// Whether `dir` is the data directory of a cluster node.
pub fn belongs_to_node(dir: &Path) -> bool {
    is_claimed(dir) && NODE_FILES.iter().any(|name| dir.join(name).exists())
}

/// Fails if somebody has put files among those of the database, which has to be deleted as a whole.
pub(crate) fn check_database(dir: &Path) -> Result<()> {
    let foreign = list(dir, "db")?.into_iter().filter(|name| !is_ours("db", name));
    refuse(dir, foreign.map(|name| format!("db/{name}")).collect())
}

/// Removes our entries from the folders of a claimed directory, and the folders that are then empty.
pub(crate) fn clear_folders(dir: &Path) -> Result<()> {
    for folder in FOLDERS {
        for name in list(dir, folder)?.into_iter().filter(|name| is_ours(folder, name)) {
            let path = dir.join(folder).join(name);
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.map_err(|error| Error::io("remove", &path, error))?;
        }
        let path = dir.join(folder);
        // It stays if it has other files, or is a link or a mount point.
        if fs::remove_dir(&path).is_err() && path.is_dir() {
            crate::file::sync_dir(&path)?;
        }
    }
    Ok(())
}

fn is_ours(folder: &str, name: &str) -> bool {
    let (stem, extension) = name.split_once('.').unwrap_or((name, ""));
    match folder {
        "db" => {
            let number = stem.trim_start_matches("MANIFEST-").trim_start_matches("OPTIONS-");
            is_number(number) && matches!(extension, "" | "log" | "sst" | "blob" | "dbtmp")
                || matches!(name, "CURRENT" | "IDENTITY" | "LOCK" | "IN_USE" | "LOG" | "torn" | "ingest")
                || name.starts_with("LOG.old.")
        }
        "snapshots" => {
            let group = stem.strip_prefix(['g', 'r']).and_then(|rest| rest.split_once('-'));
            group.is_some_and(|(group, _)| is_number(group))
        }
        "spool" => {
            is_number(stem) && matches!(extension, "spool" | "spool-new" | "attachment" | "attachment-new")
        }
        _ => {
            let name = name.trim_end_matches(".new").trim_end_matches(".dolomedes-new");
            matches!(name, "owner" | "columns" | "skipped.jsonl")
                || [".mark", ".mark.off", ".offset"].iter().any(|end| name.ends_with(end))
                || name.starts_with("rules-") && name.ends_with(".json")
        }
    }
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn refuse(dir: &Path, mut found: Vec<String>) -> Result<()> {
    if found.is_empty() {
        return Ok(());
    }
    found.sort();
    let more = if found.len() > MAX_SHOWN { " and more" } else { "" };
    found.truncate(MAX_SHOWN);
    let reason = format!(
        "it holds files that Dolomedes did not write, which would be lost (`{}`{more}); use another --data-dir, or move them away",
        found.join("`, `")
    );
    Err(Error::io("use the data directory", dir, std::io::Error::new(ErrorKind::AlreadyExists, reason)))
}

fn list(dir: &Path, folder: &str) -> Result<Vec<String>> {
    let path = dir.join(folder);
    let failed = |error| Error::io("list", &path, error);
    let mut names = Vec::new();
    if path.is_dir() {
        for entry in fs::read_dir(&path).map_err(failed)? {
            names.push(entry.map_err(failed)?.file_name().to_string_lossy().into_owned());
        }
    }
    // A folder may be a file system of its own.
    names.retain(|name| name != "lost+found");
    Ok(names)
}

/// The first bytes of a file; none if it cannot be read.
fn head(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    let _ = File::open(path).and_then(|file| file.take(16).read_to_end(&mut bytes));
    bytes
}
