//! The committed offset of a `--sink`: `NAME.offset`, next to the offsets of the default files. The file holds a format
//! byte, a protobuf message and a CRC-32, and is replaced atomically.

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
};

use dolomedes_storage::Error;
use prost::Message as _;

use super::{
    Result, SinkError,
    batch::stream_tag,
    committed::remove,
    csv::CsvFile,
    output::{files_below, replace},
    spec::Spec,
};

const FORMAT: u8 = 1;
const EXTENSION: &str = "offset";

#[derive(prost::Message)]
pub(super) struct State {
    /// The sink's display name in the last run.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(int64, tag = "2")]
    pub stream: i64,
    /// The sink has every record up to this one.
    #[prost(uint64, tag = "3")]
    pub committed: u64,
    /// The end of the last batch that was started. After a crash, the same range is delivered again.
    #[prost(uint64, tag = "4")]
    pub begun: u64,
    /// The number of rejected lines.
    #[prost(uint64, tag = "5")]
    pub rejected: u64,
    #[prost(message, repeated, tag = "6")]
    pub csv: Vec<CsvFile>,
}

pub(super) struct Offset {
    pub path: PathBuf,
    pub state: State,
}

impl Offset {
    pub(super) fn path(dir: &Path, spec: &Spec) -> PathBuf {
        dir.join(spec.file_stem()).with_extension(EXTENSION)
    }

    pub(super) fn load_all(dir: &Path) -> Result<Vec<Self>> {
        let paths = files_below(dir)?.into_iter();
        paths
            .filter(|path| path.extension().is_some_and(|found| found == EXTENSION))
            .map(Self::load)
            .collect()
    }

    fn load(path: PathBuf) -> Result<Self> {
        let bytes = fs::read(&path).map_err(|source| SinkError::io("read", &path, source))?;
        let place = format!("the offset `{}`", path.display());
        let checked =
            bytes.split_last_chunk::<4>().filter(|(body, crc)| crc32fast::hash(body).to_le_bytes() == **crc);
        let state = match checked.and_then(|(body, _)| body.split_first()) {
            Some((&FORMAT, body)) => {
                State::decode(body).map_err(|error| Error::corrupt(place, error.to_string()))
            }
            Some((&found, _)) => {
                Err(Error::UnknownFormat { place, found: found.into(), known: FORMAT.into() })
            }
            None => Err(Error::corrupt(place, "its checksum is wrong")),
        }?;
        Ok(Self { path, state })
    }

    pub(super) fn store(&self) -> Result<()> {
        let mut bytes = [vec![FORMAT], self.state.encode_to_vec()].concat();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        replace(&self.path, |file| file.write_all(&bytes))
    }
}

/// Removes the files below `out` that the sinks with offsets in `dir` wrote. For a fresh start.
pub(super) fn discard(dir: &Path, out: &Path) -> Result<()> {
    for Offset { state, .. } in Offset::load_all(dir)? {
        let tag = stream_tag(state.stream);
        for path in [files_below(&out.join("parquet"))?, files_below(&out.join("rejected"))?].concat() {
            if path.file_name().is_some_and(|name| name.to_string_lossy().contains(&tag)) {
                remove(&path)?;
            }
        }
        for file in state.csv.iter().filter(|file| file.is_intact(out)) {
            remove(&out.join(&file.name))?;
        }
    }
    Ok(())
}

/// The finished files of the sinks with offsets in `dir`, by path below `out`, with their committed lengths.
pub(crate) fn finished_files(dir: &Path, out: &Path) -> Result<Vec<(String, u64)>> {
    let csv = Offset::load_all(dir)?.into_iter().flat_map(|offset| offset.state.csv);
    let mut found: Vec<_> = csv.filter(|file| file.bytes > 0).map(|file| (file.name, file.bytes)).collect();
    for path in [files_below(&out.join("parquet"))?, files_below(&out.join("rejected"))?].concat() {
        let length = fs::metadata(&path).map_err(|source| SinkError::io("read", &path, source))?.len();
        found.extend(path.strip_prefix(out).ok().map(|name| (name.display().to_string(), length)));
    }
    Ok(found)
}
