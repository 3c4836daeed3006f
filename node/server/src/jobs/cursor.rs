//! A position in a job's results: an offset in the file of each part. A hand-over copies those files, so it stays valid.

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    io::{BufRead as _, BufReader, Read as _, Seek as _, SeekFrom},
    path::Path,
    str::FromStr,
};

use dolomedes_sink::sink::CommittedOffsets;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// Tells the job from an earlier one of the same name. `None` at the start.
    pub queue: Option<u64>,
    /// By [`part_key`].
    pub offsets: BTreeMap<u64, u64>,
}

#[derive(Debug, thiserror::Error)]
#[error("the cursor does not belong to these results; start again without it")]
pub(crate) struct ForeignCursor;

impl FromStr for Cursor {
    type Err = ForeignCursor;

    fn from_str(text: &str) -> Result<Self, ForeignCursor> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let number = |text: &str| text.parse().map_err(|_| ForeignCursor);
        let (queue, parts) = text.split_once('_').ok_or(ForeignCursor)?;
        let offset = |part: &str| {
            let (origin, offset) = part.split_once('-').ok_or(ForeignCursor)?;
            Ok((number(origin)?, number(offset)?))
        };
        Ok(Self {
            queue: Some(number(queue)?),
            offsets: parts.split('_').map(offset).collect::<Result<_, _>>()?,
        })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.queue.iter().try_for_each(|queue| write!(f, "{queue}"))?;
        self.offsets.iter().try_for_each(|(origin, offset)| write!(f, "_{origin}-{offset}"))
    }
}

/// What tells a job's parts apart: the origin, and the group if it is a shard's.
pub(crate) fn part_key(origin: u64, shard: Option<u32>) -> u64 {
    shard.map_or(origin, |group| origin << 9 | u64::from(group))
}

/// The committed records of the part in `dir`.
pub(crate) fn count_records(dir: &Path) -> anyhow::Result<u64> {
    let sinks = dir.join("sinks");
    Ok(if sinks.exists() { CommittedOffsets::open(&sinks)?.records()? } else { 0 })
}

/// The committed lines of `file` in the part's directory `dir`, from `offset` until they exceed `bytes`, and whether more follow.
pub(crate) fn read_lines(dir: &Path, file: &str, offset: u64, bytes: u64) -> anyhow::Result<(Vec<u8>, bool)> {
    let sinks = dir.join("sinks");
    let lengths = sinks.exists().then(|| CommittedOffsets::open(&sinks)?.lengths()).transpose()?;
    let end = lengths.and_then(|lengths| lengths.get(file).copied()).unwrap_or(0);
    let left = end.checked_sub(offset).ok_or(ForeignCursor)?;
    if left == 0 || bytes == 0 {
        return Ok((Vec::new(), left > 0));
    }
    let mut input = File::open(dir.join("out").join(file))?;
    if let Some(before) = offset.checked_sub(1) {
        let mut last = [0];
        input.seek(SeekFrom::Start(before))?;
        input.read_exact(&mut last)?;
        anyhow::ensure!(last == *b"\n", ForeignCursor);
    }
    let (mut input, mut data) = (BufReader::new(input.take(left)), Vec::new());
    input.by_ref().take(bytes - 1).read_to_end(&mut data)?;
    input.read_until(b'\n', &mut data)?;
    anyhow::ensure!(data.ends_with(b"\n"), "`{file}` is shorter than what was written to it");
    let has_more = (data.len() as u64) < left;
    Ok((data, has_more))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_survives_its_text_and_other_text_is_refused() {
        for text in ["", "7_1-20", "7_1-20_4-0"] {
            assert_eq!(text.parse::<Cursor>().unwrap().to_string(), text);
        }
        for text in ["7", "7_", "x_1-2", "7_1", "7_1--2", "7_1-99999999999999999999"] {
            assert!(text.parse::<Cursor>().is_err(), "{text}");
        }
    }
}
