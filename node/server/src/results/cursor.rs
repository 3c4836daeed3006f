//! A position in a job's results: an offset in the file of each part. A hand-over copies those files, so it stays valid.

use std::{collections::BTreeMap, fmt, str::FromStr};

use dolomedes_sink::part::{Base, OUT, Reader};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// Tells the job from an earlier one of the same name. `None` at the start.
    pub queue: Option<u64>,
    /// By [`part_key`].
    pub offsets: BTreeMap<u64, u64>,
    /// The reader has not seen what the `gone` lines up to these offsets delete.
    floors: BTreeMap<u64, u64>,
}

impl Cursor {
    /// At the start, notes the floor of a part's output file `name`. Later, checks that no unread `gone` line has been removed.
    pub(super) fn check_retention(
        &mut self,
        part: u64,
        name: &str,
        base: &Base,
        is_only_part: bool,
    ) -> Result<(), ExpiredCursor> {
        let file = format!("{OUT}{name}");
        if self.queue.is_none() && base.floor(&file) > 0 {
            self.offsets.insert(part, 0);
            // A `gone` line below the floor may be kept for a line that another part still has.
            self.floors
                .insert(part, if is_only_part { base.floor(&file) } else { base.removed_gone_upto(&file) });
        }

        let passed = self.offsets.get(&part).max(self.floors.get(&part));
        if base.removed_gone_upto(&file) > passed.copied().unwrap_or(0) {
            return Err(ExpiredCursor);
        }
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the cursor has expired, because --keep has removed `gone` lines after it; discard what you have read, and start again without it"
)]
pub(super) struct ExpiredCursor;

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
        let mut cursor = Self { queue: Some(number(queue)?), ..Self::default() };
        for part in parts.split('_') {
            let (key, position) = part.split_once('-').ok_or(ForeignCursor)?;
            let (offset, floor) = position.split_once('-').unwrap_or((position, "0"));
            cursor.offsets.insert(number(key)?, number(offset)?);
            cursor.floors.insert(number(key)?, number(floor)?);
        }
        Ok(cursor)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.queue.iter().try_for_each(|queue| write!(f, "{queue}"))?;
        for (key, offset) in &self.offsets {
            write!(f, "_{key}-{offset}")?;
            if let Some(floor) = self.floors.get(key).filter(|floor| *floor > offset) {
                write!(f, "-{floor}")?;
            }
        }
        Ok(())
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
        for text in ["", "7_1-20", "7_1-20_4-0", "7_1-20-90_4-5"] {
            assert_eq!(text.parse::<Cursor>().unwrap().to_string(), text);
        }
        for text in ["7", "7_", "x_1-2", "7_1", "7_1--2", "7_1-2-3-4", "7_1-99999999999999999999"] {
            assert!(text.parse::<Cursor>().is_err(), "{text}");
        }
    }
}
