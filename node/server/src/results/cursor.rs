//! A position in a job's results: an offset in the file of each part. A hand-over copies those files, so it stays valid.

use std::{collections::BTreeMap, fmt, str::FromStr};

use dolomedes_sink::part::{OUT, Reader};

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

/// The lines of the output file `name` from `offset` until they exceed `bytes`, and whether more follow. With `may_be_short`, the
/// cursor can be from a fuller copy.
pub(crate) async fn read_lines(
    reader: &mut Reader,
    name: &str,
    offset: u64,
    bytes: u64,
    may_be_short: bool,
) -> anyhow::Result<(Vec<u8>, bool)> {
    let file = format!("{OUT}{name}");
    if offset <= reader.base().await.floor(&file) {
        return Ok(reader.remaining_lines(&file, offset, bytes).await?);
    }

    // From the line feed before the cursor.
    let (mut data, has_more) = reader.lines(&file, offset - 1, bytes + 1).await?;
    if !(data.is_empty() && may_be_short) {
        anyhow::ensure!(data.starts_with(b"\n"), ForeignCursor);
        data.remove(0);
    }
    Ok((data, has_more))
}

impl From<ForeignCursor> for tonic::Status {
    fn from(error: ForeignCursor) -> Self {
        Self::invalid_argument(error.to_string())
    }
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
