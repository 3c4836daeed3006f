//! Applies the commands on [item keys](crate::command::item_keys).

use bytes::Bytes;
use dolomedes_storage::{Result, engine::Family};

use super::{apply::ApplyContext, records::to_row, shards::refuse};
use crate::command::{
    QueueId, Refusal, Reply,
    item_keys::{
        ClaimItems, ClaimKeys, Edit, ItemClaim, KeyClaim, KeyEdit, KeyRow, KeyVerdict, KeyVerdicts,
        MAX_CLAIMS, MAX_DIGEST_BYTES, Writer,
    },
    rounds::Fingerprint,
};

/// The row after a claim of cluster version 3, or `None` if it is denied.
fn decide(last: Option<&KeyRow>, owner: Fingerprint, round: u64, digest: Option<Bytes>) -> Option<KeyRow> {
    let (is_own, is_release) = (last.is_some_and(|last| last.owner == owner), digest.is_none());
    let previous = match last {
        _ if is_release && !is_own => return None,
        None => None,
        Some(last) if last.round < round && is_release => Some(last.digest.clone()?),
        Some(last) if last.round < round => last.digest.clone(),
        Some(last) if is_own => last.previous.clone(),
        Some(last) if last.digest.is_none() => None,
        Some(_) => return None,
    };
    Some(KeyRow {
        owner,
        round: last.map_or(round, |last| last.round.max(round)),
        digest,
        previous,
        ..KeyRow::default()
    })
}

/// The row after a claim at log time `now`, or `None` if it is denied.
fn claim(last: Option<&KeyRow>, by: &ClaimItems, item: &ItemClaim, now: u64) -> Option<KeyRow> {
    let mut row = last.cloned().unwrap_or_default();
    let is_own = row.owner == by.page;
    let earlier = row.claimed_in.filter(|earlier| is_own && earlier.is_same_visit(&by.attempt));
    if let Some(earlier) = earlier.filter(|earlier| earlier.number >= by.attempt.number) {
        // The same command again, or a late one from a worker that has lost its lease.
        return (earlier == by.attempt).then_some(row);
    }
    if item.digest.is_none() && item.label.missed_in.is_none() {
        // A row of cluster version 3 only lacks its label.
        return (is_own && row.label.is_none()).then(|| KeyRow {
            label: Some(item.label.clone()),
            url: by.url.clone(),
            ..row
        });
    }
    let is_free = row.digest.is_none() || row.round < by.round && (row.is_weak || !by.is_weak);
    if !is_own && !is_free {
        return None;
    }
    let digest = Some(item.digest.clone().unwrap_or_default());
    let is_retry = row.writer.is_some_and(|it| it.page == by.page && it.attempt.is_same_visit(&by.attempt));
    if by.follows_loss {
        row.previous = None;
    } else if row.digest.as_ref().is_some_and(Bytes::is_empty) {
        row.previous = row.previous.map(|_| Bytes::new());
    } else if !is_retry {
        row.previous.clone_from(&row.digest);
    }
    if is_retry || row.previous != digest {
        row.writer = Some(Writer { page: by.page, attempt: by.attempt, worker: by.worker });
    }
    let is_same_round = last.is_some() && row.round >= by.round;
    Some(KeyRow {
        owner: by.page,
        round: row.round.max(by.round),
        turn: if is_same_round { row.turn.saturating_add((row.digest != digest).into()) } else { 0 },
        digest,
        previous: row.previous,
        label: Some(item.label.clone()),
        url: by.url.clone(),
        version: row.version.max(row.gone_in.unwrap_or(0)).saturating_add(1).max(now),
        claimed_in: Some(by.attempt),
        writer: row.writer,
        is_weak: by.is_weak,
        ..KeyRow::default()
    })
}

/// The row after an edit at log time `now`, or `None` if it is deleted.
fn edit(mut row: KeyRow, edit: Edit, now: u64) -> Option<KeyRow> {
    match edit {
        Edit::Assign(page) | Edit::Rewrite(page) => {
            row.claimed_in.take_if(|_| row.owner != page);
            row.owner = page;
            row.is_weak = false;
            row.missing_since = None;
            if matches!(edit, Edit::Rewrite(_)) {
                row.digest = Some(Bytes::new());
                row.writer = None;
            }
        }
        Edit::Missing(()) => row.missing_since = row.missing_since.or(Some(now)),
        Edit::Gone(batch) => {
            let missed_in = row.label.as_ref().and_then(|label| label.missed_in);
            row.gone_in = row.gone_in.or(missed_in).or(Some(row.version.saturating_add(1).max(now)));
            row = KeyRow { digest: None, previous: None, writer: None, batch: Some(batch), ..row };
        }
        Edit::Written(()) => row.batch = None,
        Edit::Delete(()) => return None,
    }
    Some(row)
}

fn too_large() -> Result<Reply> {
    refuse(&format!("at most {MAX_CLAIMS} keys with digests of {MAX_DIGEST_BYTES} bytes are allowed"))
}

impl ApplyContext<'_, '_> {
    pub(super) fn claim_keys(&mut self, command: &ClaimKeys) -> Result<Reply> {
        let ClaimKeys { queue, owner, round, ref claims } = *command;
        let is_large = |claim: &KeyClaim| claim.digest.as_ref().is_some_and(|it| it.len() > MAX_DIGEST_BYTES);
        if claims.len() > MAX_CLAIMS || claims.iter().any(is_large) {
            return too_large();
        }
        if self.queue(queue)?.is_none() {
            return Ok(Reply::Refused(Refusal::NoQueue(queue)));
        }
        let owner = owner.unwrap_or_default();
        let mut verdicts = Vec::with_capacity(claims.len());
        for claim in claims {
            verdicts.push(
                self.claim_one(queue, claim.key, |last| decide(last, owner, round, claim.digest.clone()))?,
            );
        }
        Ok(KeyVerdicts { verdicts }.to_reply())
    }

    pub(super) fn claim_items(&mut self, queue: QueueId, command: &ClaimItems) -> Result<Reply> {
        if command.claims.len() > MAX_CLAIMS {
            return too_large();
        }
        let now = self.now;
        let mut verdicts = Vec::with_capacity(command.claims.len());
        for item in &command.claims {
            let mut kept = None;
            let verdict = self.claim_one(queue, item.key, |last| {
                let next = claim(last, command, item, now);
                if next.is_none() && command.wants_kept {
                    kept = last.and_then(|row| row.digest.clone());
                }
                next
            })?;
            verdicts.push(KeyVerdict { kept, ..verdict });
        }
        Ok(KeyVerdicts { verdicts }.to_reply())
    }

    fn claim_one(
        &mut self,
        queue: QueueId,
        key: Fingerprint,
        decide: impl FnOnce(Option<&KeyRow>) -> Option<KeyRow>,
    ) -> Result<KeyVerdict> {
        let key = self.tables.item_key(queue, key.into());
        let last: Option<KeyRow> = self.message_at(&key)?;
        let Some(next) = decide(last.as_ref()) else { return Ok(KeyVerdict::default()) };
        if Some(&next) != last.as_ref() {
            self.store.rows.put(Family::State, key, to_row(&next));
        }
        Ok(KeyVerdict {
            granted: true,
            previous: next.previous,
            version: next.version,
            turn: next.turn,
            kept: None,
        })
    }

    pub(super) fn edit_keys(&mut self, queue: QueueId, edits: &[KeyEdit]) -> Result<Reply> {
        if edits.len() > MAX_CLAIMS {
            return too_large();
        }
        let mut verdicts = Vec::with_capacity(edits.len());
        for entry in edits {
            let key = self.tables.item_key(queue, entry.key.into());
            let row = self.message_at::<KeyRow>(&key)?.filter(|row| row.version == entry.version);
            let mut verdict = KeyVerdict::default();
            if let Some((row, wanted)) = row.zip(entry.edit) {
                verdict.granted = true;
                match edit(row, wanted, self.now) {
                    Some(row) => {
                        verdict.version = row.gone_in.unwrap_or(row.version);
                        self.store.rows.put(Family::State, key, to_row(&row));
                    }
                    None => self.store.rows.delete(Family::State, key),
                }
            }
            verdicts.push(verdict);
        }
        Ok(KeyVerdicts { verdicts }.to_reply())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A claim is its owner, round and digest; `-` releases. A verdict is `no`, `new` or the previous digest.
    fn verdicts(claims: &str) -> String {
        let mut row = None;
        let step = |claim: &str| {
            let &[owner, round, digest] = claim.as_bytes() else { panic!("{claim}") };
            let digest = (digest != b'-').then(|| vec![digest].into());
            let Some(next) = decide(row.as_ref(), u128::from(owner).into(), round.into(), digest) else {
                return "no".to_owned();
            };
            row.insert(next).previous.clone().map_or("new".into(), |it| String::from_utf8_lossy(&it).into())
        };
        claims.split(' ').map(step).collect::<Vec<_>>().join(" ")
    }

    /// A claim is its page, round, attempt and digest. A page in lower case is weak. `=B`, `!B` and `-` are edits.
    fn history(steps: &str) -> String {
        let mut row: Option<KeyRow> = None;
        let mut said = Vec::new();
        let page = |name: u8| Fingerprint::from(u128::from(name.to_ascii_uppercase()));
        for step in steps.split(' ') {
            match *step.as_bytes() {
                [b'=', to] => row = edit(row.unwrap(), Edit::Assign(page(to)), 0),
                [b'!', to] => row = edit(row.unwrap(), Edit::Rewrite(page(to)), 0),
                [b'-'] => row = edit(row.unwrap(), Edit::Gone(1), 0),
                [name, round, number, digest] => {
                    let attempt = crate::command::inventory::Attempt {
                        after: round.into(),
                        message: 0,
                        number: number.into(),
                    };
                    let by = ClaimItems {
                        page: page(name),
                        round: round.into(),
                        attempt,
                        is_weak: name.is_ascii_lowercase(),
                        ..Default::default()
                    };
                    let item = ItemClaim { digest: Some(vec![digest].into()), ..Default::default() };
                    said.push(match claim(row.as_ref(), &by, &item, 0).map(|next| row.insert(next)) {
                        None => "no".to_owned(),
                        Some(KeyRow { previous: None, version, .. }) => format!("new{version}"),
                        Some(KeyRow { previous: Some(old), version, .. }) => {
                            format!("{}{version}", old.escape_ascii())
                        }
                    });
                }
                _ => panic!("{step}"),
            }
        }
        said.join(" ")
    }

    #[test]
    fn a_claim_is_compared_with_what_the_output_has() {
        for (steps, expected) in [
            ("A01x A01x B01y B11x", "new1 new1 no x2"),
            ("A01x A11y A12z A11y", "new1 x2 x3 no"),
            ("A01x A11y !B B11y B12y", "new1 x2 3 4"),
            ("A01x !B B01x", "new1 new2"),
            ("A01x b11y =B b11y c21y A31x", "new1 no x2 y3 y4"),
            ("A01x - B01x", "new1 new3"),
        ] {
            assert_eq!(history(steps), expected, "{steps}");
        }
    }

    #[test]
    fn a_key_has_one_owner_in_each_round() {
        for (claims, expected) in [
            ("A0x B0y A0x B0y", "new no new no"),
            ("A0x B1y B1y A1x A1- A2z", "new x x no no y"),
            ("A0x A1- A1- B1x A1-", "new x x new no"),
            ("A0x A1- A2- A3x", "new x no new"),
            ("A0x A1- A1x", "new x x"),
            ("A0- A2x B1y", "no new no"),
        ] {
            assert_eq!(verdicts(claims), expected, "{claims}");
        }
    }
}
