//! The files of an export. Each is staged next to its final path, so that an interrupted export leaves no file that
//! looks complete.

#![expect(clippy::disallowed_methods, reason = "staged files, and those in the ledger")]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::Write as _,
    path::{Component, Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use dolomedes_sink::sink::{Ledger, LedgerEntry, Stamp, files_below, merge_indexes};
use dolomedes_storage::file;

use super::{COMBINED, PAGES, superseded};

const INDEX: &str = "warc/index.cdxj";

/// The length of each file, by its path below the output directory.
pub(super) type Lengths = BTreeMap<String, u64>;

pub(super) struct Files {
    out: PathBuf,
    /// Ends the names of the staged files.
    suffix: String,
    pub lengths: Lengths,
}

impl Files {
    pub(super) fn new(out: PathBuf) -> anyhow::Result<Self> {
        let mut files = Self { out, suffix: "dolomedes-part".to_owned(), lengths: Lengths::new() };
        files.begin(PAGES)?;
        // The lines of a replaced export must not stay beside the new records.
        for name in COMBINED {
            if files.out.join(name).exists() {
                files.begin(name)?;
            }
        }
        Ok(files)
    }

    /// Creates the file `name`. One that combines all nodes may exist already.
    pub(super) fn begin(&mut self, name: &str) -> anyhow::Result<()> {
        if self.lengths.contains_key(name) {
            ensure!(COMBINED.contains(&name), "two nodes have a file `{name}`");
            return Ok(());
        }
        ensure!(
            !name.is_empty() && Path::new(name).components().all(|part| matches!(part, Component::Normal(_))),
            "a node sent the file name `{name}`, which is outside --out"
        );
        let path = self.staged(name);
        let created = path.parent().map_or(Ok(()), file::create_dirs).and_then(|()| File::create(&path));
        created.with_context(|| format!("cannot create `{}`", path.display()))?;
        self.lengths.insert(name.to_owned(), 0);
        Ok(())
    }

    pub(super) fn append(&mut self, name: &str, data: &[u8]) -> anyhow::Result<()> {
        *self.lengths.get_mut(name).context("a node sent data without a file name")? += data.len() as u64;
        self.with_file(name, |mut file| file.write_all(data))
    }

    /// Separate files for one source, so that several can be received at once. Dropping them removes them.
    pub(super) fn for_source(&self, number: usize) -> Self {
        Self { out: self.out.clone(), suffix: format!("{number}.{}", self.suffix), lengths: Lengths::new() }
    }

    pub(super) fn clear(&mut self) {
        for name in std::mem::take(&mut self.lengths).into_keys() {
            // Already gone if the export was completed.
            let _ = fs::remove_file(self.staged(&name));
        }
    }

    /// Takes over the files of one source.
    pub(super) fn absorb(&mut self, source: &Self) -> anyhow::Result<()> {
        for (name, &length) in &source.lengths {
            // A download is named after its content.
            if Path::new(name).starts_with(dolomedes_sink::record::FILES_DIR)
                && self.lengths.contains_key(name)
            {
                continue;
            }
            self.begin(name)?;
            let before = self.lengths.get(name).copied().unwrap_or(0);
            self.with_file(name, |mut file| match before {
                0 => fs::rename(source.staged(name), self.staged(name)),
                _ => std::io::copy(&mut File::open(source.staged(name))?, &mut file).map(drop),
            })?;
            self.lengths.insert(name.clone(), before + length);
        }
        Ok(())
    }

    /// Records the files of an export of `job` by a release without a ledger, so that this one can replace them.
    pub(super) fn adopt_earlier(&self, job: &str) -> anyhow::Result<()> {
        if Ledger::exists(&self.out) || !self.out.join(PAGES).exists() {
            return Ok(());
        }
        let pattern = sink_files(&regex::escape(job))?;
        let mut names = Vec::new();
        for dir in ["parquet/pages", "parquet/items", "csv", "rejected", "warc"] {
            for path in files_below(&self.out.join(dir))? {
                let name = path.strip_prefix(&self.out)?.to_string_lossy();
                if pattern.is_match(&name) || name == INDEX {
                    names.push(name.into_owned());
                }
            }
        }
        Ok(Ledger::adopt(&self.out, names)?)
    }

    /// Removes the sink files of the replaced export that this one does not have. They would be read as a part of it.
    pub(super) fn remove_stale(&self) -> anyhow::Result<()> {
        let pattern = sink_files("[^/]+")?;
        let ledger = Ledger::load(&self.out)?;
        let mut removed = Vec::new();
        for name in ledger.names() {
            if pattern.is_match(name) && !self.lengths.contains_key(name) && ledger.remove(name)? {
                removed.push(self.out.join(name));
            }
        }
        sync_parents(removed)?;
        Ok(Ledger::compact(&self.out)?)
    }

    /// Removes the superseded records and returns the number of records before and after.
    pub(super) fn count_records(&self) -> anyhow::Result<(u64, u64)> {
        let pages = self.staged(PAGES);
        superseded::remove(&pages).with_context(|| format!("cannot rewrite `{}`", pages.display()))
    }

    /// Whether the export that this one would replace has records of `job` that this one lacks.
    pub(super) fn lacks_earlier_records(&self, job: &str, cutoff_ms: u64) -> anyhow::Result<bool> {
        let path = self.out.join(PAGES);
        if !path.exists() {
            return Ok(false);
        }
        superseded::lacks(&self.staged(PAGES), &path, job, cutoff_ms)
            .with_context(|| format!("cannot read `{}`", path.display()))
    }

    /// Whether this export has pages that were fetched again, in place of records in the one that it would replace.
    pub(super) fn replaces_originals(&self, job: &str, cutoff_ms: u64) -> anyhow::Result<bool> {
        Ok(self.out.join(PAGES).exists()
            && superseded::has_refetched(&self.staged(PAGES))?
            && self.lacks_earlier_records(job, cutoff_ms)?)
    }

    /// Builds the WARC index and moves all files into place, durably. Returns the number of bytes without that index.
    pub(super) fn complete(&mut self) -> anyhow::Result<u64> {
        let indexes = self.lengths.keys().filter(|name| name.starts_with("warc/") && name.ends_with(".cdxj"));
        let indexes: Vec<PathBuf> = indexes.map(|name| self.staged(name)).collect();
        if !indexes.is_empty() {
            self.lengths.insert(INDEX.to_owned(), 0);
            merge_indexes(&indexes, &self.staged(INDEX))?;
        }
        self.claim_names()?;
        let mut bytes = 0;
        for name in self.lengths.keys() {
            self.with_file(name, |file| {
                bytes += if name == INDEX { 0 } else { file.metadata()?.len() };
                file.sync_all()?;
                fs::rename(self.staged(name), self.out.join(name))
            })?;
        }
        sync_parents(self.lengths.keys().map(|name| self.out.join(name)))?;
        Ok(bytes)
    }

    /// Records all files in the ledger, unless one would overwrite somebody else's.
    fn claim_names(&self) -> anyhow::Result<()> {
        let ledger = Ledger::load(&self.out)?;
        let mut entries = Vec::new();
        for name in self.lengths.keys() {
            let stamp = Stamp::read(&self.staged(name))?;
            // The combined files exist only if the user has passed --replace for them. No release without a ledger has
            // written gone.jsonl, so one that the ledger lacks is the user's.
            let is_replaced = COMBINED.contains(&name.as_str()) && name != dolomedes_results::GONE_FILE;
            ensure!(
                is_replaced || ledger.may_write(name, stamp),
                "`{}` exists, and is modified or not from an export; move it or choose another --out",
                self.out.join(name).display()
            );
            entries.push(LedgerEntry { name: name.clone(), stamp: Some(stamp) });
        }
        Ok(Ledger::record(&self.out, &entries)?)
    }

    /// Files are not kept open, because a job can have thousands.
    fn with_file(&self, name: &str, action: impl FnOnce(File) -> std::io::Result<()>) -> anyhow::Result<()> {
        let path = self.staged(name);
        File::options()
            .append(true)
            .open(&path)
            .and_then(action)
            .with_context(|| format!("cannot write `{}`", path.display()))
    }

    fn staged(&self, name: &str) -> PathBuf {
        self.out.join(format!("{name}.{}", self.suffix))
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Matches exactly the paths that sinks write to for a job whose name matches `job`. A renamed copy has another.
fn sink_files(job: &str) -> anyhow::Result<regex::Regex> {
    let part = format!(r"{job}-n\d+(-s\d+)?");
    let paths = [
        format!(r"parquet/(pages|items/[^/]+)/{part}(-[0-9a-f]+){{2}}(-[0-9a-f]{{12}})?(-changes)?\.parquet"),
        format!(r"csv/(pages|items/[^/]+)\.{part}(\.\d+)?\.csv"),
        format!(r"rejected/{part}(-[0-9a-f]+){{2}}-[^/ ]+\.jsonl"),
        format!(r"warc/{part}-\d{{5,}}\.(warc\.gz|cdxj)"),
    ];
    Ok(regex::Regex::new(&format!("^({})$", paths.join("|")))?)
}

/// Makes the renaming or removal of these files durable.
fn sync_parents(files: impl IntoIterator<Item = PathBuf>) -> anyhow::Result<()> {
    let dirs: BTreeSet<PathBuf> =
        files.into_iter().filter_map(|path| path.parent().map(Path::to_owned)).collect();
    for dir in dirs {
        file::sync(&dir).with_context(|| format!("cannot sync `{}`", dir.display()))?;
    }
    Ok(())
}
