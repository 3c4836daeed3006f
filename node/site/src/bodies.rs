//! The bodies that a crawl has stored. It writes each to a file named after its digest. A copy then moves those that compress well
//! into one pack, and shares the others with the user's directory as hard links.
//!
//! The pack is a sequence of entries: a line `NAME LENGTH`, and a Zstandard frame of that length.

use std::{
    collections::{BTreeMap, HashSet},
    fs::{self, File},
    io::{self, BufRead as _, BufReader, BufWriter, ErrorKind, Read as _, Seek as _, Write as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use dolomedes_sink::{record::FILES_DIR, sink::files_below};

const PACK: &str = "bodies.pack";
const MAX_PACKED_BYTES: u64 = 64 << 20;
/// A body of this size is packed even if it does not shrink. One that is shared is lost if the user edits its file in place.
const SMALL_BYTES: usize = 4 << 10;
/// How much of a body shows whether it compresses.
const SAMPLE_BYTES: u64 = 32 << 10;
const MAX_LINE_BYTES: u64 = 256;
const LEVEL: i32 = 3;

pub(crate) struct Bodies {
    out: PathBuf,
    pack: Option<File>,
    /// By name, the place and the length of a frame.
    frames: BTreeMap<String, (u64, u64)>,
}

impl Bodies {
    pub(crate) fn open(out: &Path) -> io::Result<Self> {
        let mut bodies = Self { out: out.to_owned(), pack: None, frames: BTreeMap::new() };
        let pack = match File::open(out.join(PACK)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(bodies),
            opened => opened?,
        };

        // The bodies behind a damaged entry count as missing.
        let size = pack.metadata()?.len();
        let mut reader = BufReader::with_capacity(MAX_LINE_BYTES as usize, &pack);
        let mut line = String::new();
        while (&mut reader).take(MAX_LINE_BYTES).read_line(&mut line).is_ok()
            && let Some((name, length)) = line.trim_end().split_once(' ')
            && let Ok(length) = length.parse::<u32>()
        {
            let place = reader.stream_position()?;
            if place + u64::from(length) > size {
                break;
            }
            bodies.frames.insert(name.to_owned(), (place, length.into()));
            reader.seek_relative(length.into())?;
            line.clear();
        }
        bodies.pack = Some(pack);
        Ok(bodies)
    }

    /// The file of a body that is not packed. It may be missing.
    pub(crate) fn loose(&self, name: &str) -> Option<PathBuf> {
        (!self.frames.contains_key(name)).then(|| self.out.join(name))
    }

    fn frame(&self, name: &str) -> io::Result<Vec<u8>> {
        let (pack, &(place, length)) =
            self.pack.as_ref().zip(self.frames.get(name)).ok_or(ErrorKind::NotFound)?;
        let mut frame = vec![0; length as usize];
        pack.read_exact_at(&mut frame, place)?;
        Ok(frame)
    }

    pub(crate) fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        if let Some(path) = self.loose(name) {
            return fs::read(path);
        }
        let mut body = Vec::new();
        zstd::Decoder::with_buffer(&self.frame(name)?[..])?.take(MAX_PACKED_BYTES).read_to_end(&mut body)?;
        if !is_named_after(name, &blake3::hash(&body)) {
            return Err(ErrorKind::InvalidData.into());
        }
        Ok(body)
    }

    /// Packs the new bodies. If `needed` is given, all others are removed.
    #[expect(clippy::disallowed_methods, reason = "in the copy's own state, which nobody else writes to")]
    pub(crate) fn pack(&self, needed: Option<&HashSet<&str>>) -> anyhow::Result<()> {
        let is_needed = |name: &str| needed.is_none_or(|needed| needed.contains(name));
        let staged = self.out.join(format!("{PACK}.new"));
        let mut pack = BufWriter::new(File::create(&staged)?);
        let mut is_changed = !self.frames.keys().all(|name| is_needed(name));
        let mut compressor = zstd::bulk::Compressor::new(LEVEL)?;
        let mut superfluous = Vec::new();
        for path in files_below(&self.out.join(FILES_DIR))? {
            let name = path.strip_prefix(&self.out)?.to_string_lossy().into_owned();
            if is_needed(&name) && !self.frames.contains_key(&name) {
                let Some(body) = worth_packing(&path, &name, &mut compressor)? else { continue };
                append(&mut pack, &name, &compressor.compress(&body)?)?;
                is_changed = true;
            }
            superfluous.push(path);
        }

        if is_changed {
            for name in self.frames.keys().filter(|name| is_needed(name)) {
                append(&mut pack, name, &self.frame(name)?)?;
            }
            pack.into_inner()?.sync_all()?;
            fs::rename(&staged, self.out.join(PACK))?;
            File::open(&self.out)?.sync_all()?;
        } else {
            fs::remove_file(&staged)?;
        }
        for path in superfluous {
            fs::remove_file(&path)?;
            // That fails unless it is empty.
            let _ = path.parent().map(fs::remove_dir);
        }
        Ok(())
    }
}

/// The digest in the name of a body's file.
pub(crate) fn digest_in(name: &str) -> &str {
    let file = name.rsplit('/').next().unwrap_or(name);
    file.split('.').next().unwrap_or(file)
}

fn is_named_after(name: &str, digest: &blake3::Hash) -> bool {
    digest.to_hex().as_str() == digest_in(name)
}

fn append(pack: &mut BufWriter<File>, name: &str, frame: &[u8]) -> io::Result<()> {
    writeln!(pack, "{name} {}", frame.len())?;
    pack.write_all(frame)
}

fn worth_packing(
    path: &Path,
    name: &str,
    compressor: &mut zstd::bulk::Compressor<'_>,
) -> io::Result<Option<Vec<u8>>> {
    let mut file = File::open(path)?;
    if file.metadata()?.len() > MAX_PACKED_BYTES {
        return Ok(None);
    }
    let mut body = Vec::new();
    (&mut file).take(SAMPLE_BYTES).read_to_end(&mut body)?;
    if body.len() > SMALL_BYTES && 2 * compressor.compress(&body)?.len() > body.len() {
        return Ok(None);
    }
    file.read_to_end(&mut body)?;
    Ok(is_named_after(name, &blake3::hash(&body)).then_some(body))
}
