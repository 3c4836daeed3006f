//! Finds where the live write-ahead logs, read as one sequence, stop being whole. A core.

use super::{
    super::marks::Mark,
    records::{End, Record},
};

/// The first record that is invalid or missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Gap {
    /// The position of its file among the logs.
    pub(super) file: usize,
    pub(super) offset: u64,
    /// Why an interrupted write cannot be the cause, if so.
    pub(super) damage: Option<&'static str>,
}

/// Takes the records and the end of each log, oldest first.
#[derive(Default)]
pub(super) struct GapFinder {
    file: usize,
    salt: Option<u32>,
    /// The number that should follow the whole records. If there are none, the highest that is known to be lost.
    expected: Option<u64>,
    /// The highest number that any record reports as synced.
    synced: u64,
    gap: Option<Gap>,
}

impl GapFinder {
    pub(super) fn on_record(&mut self, record: Record<'_>) {
        let (Record::Intact(bytes) | Record::Stray(bytes)) = record;
        let Some(mark) = Mark::of_record(bytes) else { return };
        if *self.salt.get_or_insert(mark.salt) != mark.salt {
            return;
        }
        self.synced = self.synced.max(mark.synced);
        if self.gap.is_none() && matches!(record, Record::Intact(_)) {
            let follows = match self.expected {
                Some(expected) => mark.number == expected,
                None => self.file == 0 || mark.number == 1,
            };
            if follows {
                self.expected = Some(mark.number.saturating_add(1));
                return;
            }
            // This log reached the disk before the last records of the previous one.
            self.gap = Some(Gap { file: self.file, offset: 0, damage: None });
        }
        self.expected.get_or_insert(mark.number.saturating_sub(1).max(1));
    }

    pub(super) fn on_end(&mut self, end: End) {
        let file = self.file;
        self.file += 1;
        self.gap = self.gap.or(match end {
            End::Clean => None,
            End::Torn(offset) => Some(Gap { file, offset, damage: None }),
            End::Damaged(offset) => Some(Gap { file, offset, damage: Some("a record fails its checksum") }),
        });
    }

    pub(super) fn finish(self) -> Option<Gap> {
        let mut gap = self.gap?;
        if self.expected.is_some_and(|lost| lost <= self.synced) {
            gap.damage.get_or_insert("a record that had been synced is lost");
        }
        Some(gap)
    }
}
