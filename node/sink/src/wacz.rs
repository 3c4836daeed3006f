//! Packs the WARC files of an output directory as WACZ 1.1.1: a ZIP file that also has their index and a list of pages.

use std::{
    collections::BTreeMap,
    fs::{File, Permissions},
    io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use anyhow::{Context as _, ensure};
use aws_lc_rs::digest::{self, Digest, SHA256};
use data_encoding::HEXLOWER;
use dolomedes_options::clock::{rfc3339_ms, wall_ms};
use dolomedes_results::{Lines, PAGES_FILE, record::UrlOutcome};
use flate2::{Compression, write::GzEncoder};
use serde::Serialize;
use serde_json::{Value, json};
use zip::{CompressionMethod, ZipArchive, ZipWriter, write::SimpleFileOptions};

use crate::sink::{OutDir, files_below, merge_indexes};

/// The ZIP comment that marks a file as one that may be replaced.
const MARK: &str = "Written by dolomedes wacz";
/// A viewer loads one block of the index for each lookup.
const BLOCK_LINES: usize = 300;
const DAMAGED: &str = "restore the file, or run the crawl again if it was killed";

/// What a WACZ file holds.
#[derive(Serialize)]
pub struct Packed {
    /// The entries in its list of pages.
    pub pages: u64,
    /// The responses in its index.
    pub captures: u64,
    /// Its size.
    pub bytes: u64,
}

/// Writes `target`, which appears only when it is whole. `progress` gets the bytes so far.
pub fn pack(
    out: &Path,
    target: &Path,
    title: Option<&str>,
    progress: &mut dyn FnMut(u64),
) -> anyhow::Result<Packed> {
    let directory = out.join("warc");
    let no_archive = || {
        format!(
            "`{}` has no WARC files; crawl with --warc, and for a job run `job export` first",
            out.display()
        )
    };
    ensure!(directory.is_dir(), no_archive());
    let _lock = OutDir::lock(out)?;
    let is_ours = || Some(ZipArchive::new(File::open(target).ok()?).ok()?.comment() == MARK.as_bytes());
    ensure!(
        !target.exists() || is_ours() == Some(true),
        "`{}` exists and was not written by this command; choose another --file",
        target.display()
    );

    let mut sizes = BTreeMap::new();
    let mut indexes = Vec::new();
    for path in files_below(&directory)? {
        let name = path.strip_prefix(&directory)?.to_string_lossy();
        if let Some(stem) = name.strip_suffix(".warc.gz") {
            ensure!(
                directory.join(format!("{stem}.cdxj")).exists(),
                "`{}` has no index; restore {stem}.cdxj, or move the file away",
                path.display()
            );
            sizes.insert(name.into_owned(), path.metadata()?.len());
        } else if name.ends_with(".cdxj") && name != "index.cdxj" {
            indexes.push(path);
        }
    }
    ensure!(!sizes.is_empty(), no_archive());

    let target = std::path::absolute(target)?;
    let parent = target.parent().unwrap_or(out);
    let mut temporary = tempfile::Builder::new();
    temporary.prefix(".dolomedes-wacz-");
    let scratch = temporary
        .tempdir_in(parent)
        .with_context(|| format!("cannot write to `{}`; choose another --file", parent.display()))?;
    let staged = temporary.permissions(Permissions::from_mode(0o666)).tempfile_in(scratch.path())?;
    // The sorted index.cdxj is up to date only if the crawl has finished.
    let index = scratch.path().join("index.cdxj");
    merge_indexes(&indexes, &index)?;

    let zip = ZipWriter::new(BufWriter::with_capacity(1 << 20, staged.as_file()));
    let mut package =
        Package { zip, resources: Vec::new(), hash: digest::Context::new(&SHA256), bytes: 0, progress };
    let mut blocks = tempfile::tempfile_in(parent)?;
    let captures = package.add("indexes/index.cdx.gz", |to| write_index(&index, &sizes, to, &mut blocks))?;
    blocks.rewind()?;
    package.add("indexes/index.idx", |to| Ok(io::copy(&mut blocks, to)?))?;
    let pages = package.add("pages/pages.jsonl", |to| write_pages(&out.join(PAGES_FILE), to))?;
    for name in sizes.keys() {
        package.add(&format!("archive/{name}"), |to| {
            Ok(io::copy(&mut File::open(directory.join(name))?, to)?)
        })?;
    }
    package.finish(title)?;

    staged.as_file().sync_all()?;
    let bytes = staged.persist(&target)?.metadata()?.len();
    dolomedes_storage::file::sync(parent)?;
    Ok(Packed { pages, captures, bytes })
}

/// A ZIP file that notes the size and the hash of each entry.
struct Package<'a> {
    zip: ZipWriter<BufWriter<&'a File>>,
    resources: Vec<Value>,
    hash: digest::Context,
    bytes: u64,
    progress: &'a mut dyn FnMut(u64),
}

impl Write for Package<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.zip.write_all(bytes)?;
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
        (self.progress)(self.bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.zip.flush()
    }
}

impl Package<'_> {
    fn add<T>(
        &mut self,
        path: &str,
        write: impl FnOnce(&mut Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        // Viewers read ranges of an entry, so it must not be compressed again.
        self.zip.start_file(
            path,
            SimpleFileOptions::default().compression_method(CompressionMethod::Stored).large_file(true),
        )?;
        let start = self.bytes;
        let result = write(self)?;
        let hash = label(std::mem::replace(&mut self.hash, digest::Context::new(&SHA256)).finish());
        let name = path.rsplit('/').next().unwrap_or(path).to_lowercase();
        self.resources.push(
            json!({"name": name, "path": path, "type": "file", "hash": hash, "bytes": self.bytes - start}),
        );
        Ok(result)
    }

    fn finish(mut self, title: Option<&str>) -> anyhow::Result<()> {
        let mut manifest = json!({
            "profile": "data-package",
            "wacz_version": "1.1.1",
            "software": concat!("dolomedes ", env!("CARGO_PKG_VERSION")),
            "created": rfc3339_ms(wall_ms()),
            "resources": self.resources,
        });
        if let Some(title) = title {
            manifest["title"] = title.into();
        }
        let manifest = serde_json::to_vec_pretty(&manifest)?;
        let witness = json!({"path": "datapackage.json", "hash": label(digest::digest(&SHA256, &manifest))});
        self.add("datapackage.json", |to| Ok(to.write_all(&manifest)?))?;
        self.add("datapackage-digest.json", |to| Ok(serde_json::to_writer(to, &witness)?))?;
        self.zip.set_comment(MARK)?;
        Ok(self.zip.finish()?.flush()?)
    }
}

fn label(digest: Digest) -> String {
    format!("sha256:{}", HEXLOWER.encode(digest.as_ref()))
}

/// Writes the index as gzip members, and the first key and the place of each member to `blocks`. Returns the number of lines.
fn write_index(
    index: &Path,
    sizes: &BTreeMap<String, u64>,
    to: &mut impl Write,
    blocks: &mut File,
) -> anyhow::Result<u64> {
    writeln!(blocks, r#"!meta 0 {{"format": "cdxj-gzip-1.0", "filename": "index.cdx.gz"}}"#)?;
    let mut lines = BufReader::new(File::open(index)?).lines();
    let (mut count, mut offset) = (0, 0);
    loop {
        let mut first = None;
        let mut member = GzEncoder::new(Vec::new(), Compression::default());
        for line in lines.by_ref().take(BLOCK_LINES) {
            let line = line?;
            let (key, file, end) = parse_entry(&line)
                .with_context(|| format!("the index of a WARC file is damaged; {DAMAGED}"))?;
            ensure!(
                sizes.get(&file).is_some_and(|size| end <= *size),
                "`warc/{file}` is missing or cut short; {DAMAGED}"
            );
            first.get_or_insert_with(|| key.to_owned());
            writeln!(member, "{line}")?;
            count += 1;
        }

        let Some(key) = first else { return Ok(count) };
        let member = member.finish()?;
        let place = json!({"offset": offset, "length": member.len(), "digest": label(digest::digest(&SHA256, &member))});
        blocks.write_all(format!("{key} {place}\n").as_bytes())?;
        to.write_all(&member)?;
        offset += member.len();
    }
}

/// The key and time of a line of the index, the file of its record, and where that record ends.
fn parse_entry(line: &str) -> Option<(&str, String, u64)> {
    let (key, fields) = line.split_at(line.find(" {")?);
    let fields: Value = serde_json::from_str(fields).ok()?;
    let number = |name: &str| fields[name].as_str()?.parse::<u64>().ok();
    Some((key, fields["filename"].as_str()?.to_owned(), number("offset")?.checked_add(number("length")?)?))
}

/// Lists each download of a page or a PDF that a browser can open by its URL. Returns their number.
fn write_pages(records: &Path, to: &mut impl Write) -> anyhow::Result<u64> {
    writeln!(to, r#"{{"format": "json-pages-1.0", "id": "pages", "title": "All Pages"}}"#)?;
    let mut count = 0;
    let lines = Lines::open(records).context(DAMAGED)?;
    let mut reader = lines.from(0);
    while let Some(line) = reader.next_line()? {
        let record = line.record()?;
        let is_page = record.charset.is_some() || record.content_type.as_deref() == Some("application/pdf");
        // A page that `--reextract` has read from the archive has no bytes on the wire.
        let is_download = record.status == Some(200) && record.bytes_wire > 0;
        if is_page && is_download && !record.is_post() && record.outcome == UrlOutcome::Fetched {
            count += 1;
            let url = record.requested_url.unwrap_or(record.url);
            let page = json!({"id": count.to_string(), "url": url, "ts": record.fetched_at, "title": record.title.as_ref().unwrap_or(&url)});
            to.write_all(format!("{page}\n").as_bytes())?;
        }
    }
    Ok(count)
}
