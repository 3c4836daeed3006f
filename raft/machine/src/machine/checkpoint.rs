//! Checkpoints: named, versioned values with a history and conditional writes.

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    limits,
    records::{Checkpoint, PastCheckpoint},
    tables::{Table, parts},
};
use crate::command::{Change, Guard, Refusal, Reply};

impl ApplyContext<'_, '_> {
    pub(super) fn set_checkpoint(
        &mut self,
        name: &str,
        expect: Option<u64>,
        value: Option<&Bytes>,
        keep: u32,
        guard: Option<&Guard>,
    ) -> Result<Reply> {
        if let Some(validate) = validate(name, value, keep) {
            return Ok(Reply::Refused(Refusal::Invalid(validate)));
        }
        if let Some(guard) = guard {
            self.end_sessions(&mut { limits::CATCH_UP_STEPS })?;
            if self.check_guard(guard)?.is_err() {
                return Ok(Reply::Refused(Refusal::StaleFence(guard.clone())));
            }
        }
        let row = self.tables.named(Table::Checkpoint, name);
        let found = self.store.rows.get(Family::State, &row)?.map(Checkpoint::decode).transpose()?;
        let version = found.as_ref().map_or(0, |found| found.version);
        if expect.is_some_and(|expect| expect != version) {
            return Ok(Reply::Checkpoint { written: false, version });
        }
        let (now, clock) = (self.now, self.clock()?);
        let version = match (value, found) {
            (Some(value), found) => {
                let before = if version == 0 { clock.checkpoint_floor } else { version };
                let version = before.max(clock.skipped).saturating_add(1);
                let oldest = match found {
                    Some(found) => self.keep_version(name, found, version, keep.max(1))?,
                    None => version,
                };
                let next = Checkpoint { version, oldest, at: now, value: value.clone() };
                self.store.rows.put(Family::State, row, next.encode());
                self.emit(Change::Checkpoint { name: name.to_owned(), version, removed: false })?;
                version
            }
            (None, Some(found)) => {
                if !is_part_record(name) {
                    clock.checkpoint_floor = clock.checkpoint_floor.max(version);
                }
                self.store.rows.delete(Family::State, row);
                for version in self.past_versions(name, &found)? {
                    self.store
                        .rows
                        .delete(Family::State, self.tables.named_at(Table::History, name, version));
                }
                self.emit(Change::Checkpoint { name: name.to_owned(), version, removed: true })?;
                0
            }
            (None, None) => 0,
        };
        Ok(Reply::Checkpoint { written: true, version })
    }

    /// Moves the current version into the history and trims that to `keep` versions, counting the new one. Returns the
    /// oldest retained version.
    fn keep_version(&mut self, name: &str, last: Checkpoint, next: u64, keep: u32) -> Result<u64> {
        let mut versions = self.past_versions(name, &last)?;
        let excess = (versions.len() + 2).saturating_sub(keep as usize);
        for version in versions.drain(..excess.min(versions.len())) {
            self.store.rows.delete(Family::State, self.tables.named_at(Table::History, name, version));
        }
        if keep < 2 {
            return Ok(next);
        }

        let past = PastCheckpoint { at: last.at, value: last.value };
        self.store.rows.put(
            Family::State,
            self.tables.named_at(Table::History, name, last.version),
            past.encode(),
        );
        Ok(versions.first().copied().unwrap_or(last.version))
    }

    /// The versions in a checkpoint's history, the oldest first; at most [`CHECKPOINT_VERSIONS`](limits::CHECKPOINT_VERSIONS).
    fn past_versions(&self, name: &str, current: &Checkpoint) -> Result<Vec<u64>> {
        if current.version.saturating_sub(current.oldest) <= limits::CHECKPOINT_VERSIONS.into() {
            return Ok((current.oldest..current.version).collect());
        }

        // Numbers have been skipped in between.
        let (from, to) = self.tables.all_named(Table::History, name);
        let mut versions = Vec::new();
        for (row, _) in
            self.store.rows.first(Family::State, (&from, &to), limits::CHECKPOINT_VERSIONS as usize)?
        {
            let mut parts = parts(&row);
            parts.bytes()?;
            versions.push(parts.u64()?);
        }
        Ok(versions)
    }
}

/// `job/NAME/copies.QUEUE.ORIGIN`. Such a name never comes back, so deleting a job need not change the first version of users'
/// checkpoints.
fn is_part_record(name: &str) -> bool {
    let ids = name.strip_prefix("job/").and_then(|rest| rest.split_once("/copies.")?.1.split_once('.'));
    ids.is_some_and(|(queue, origin)| queue.parse::<u64>().is_ok() && origin.parse::<u64>().is_ok())
}

fn validate(name: &str, value: Option<&Bytes>, keep: u32) -> Option<String> {
    let checks = [
        ("name", name.len(), 1, limits::NAME_BYTES),
        ("value", value.map_or(0, Bytes::len), 0, limits::CHECKPOINT_BYTES),
    ];
    if let Some((what, found, least, most)) =
        checks.into_iter().find(|(_, found, least, most)| !(least..=most).contains(&found))
    {
        return Some(format!("the {what} of a checkpoint has {found} bytes, {least} to {most} are allowed"));
    }
    let most = limits::CHECKPOINT_VERSIONS;
    (keep > most).then(|| format!("{keep} versions of a checkpoint are to be kept, at most {most} can be"))
}
