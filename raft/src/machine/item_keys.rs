//! Applies [`ClaimKeys`].

use bytes::Bytes;
use dolomedes_storage::{Error, Result, engine::Family};
use prost::Message as _;

use super::{
    apply::ApplyContext,
    records::{VERSION, open},
};
use crate::command::{
    Refusal, Reply,
    item_keys::{ClaimKeys, KeyClaim, KeyVerdict, KeyVerdicts, MAX_CLAIMS, MAX_DIGEST_BYTES},
    rounds::Fingerprint,
};

const WHAT: &str = "item key";

/// The last claim of a key.
#[derive(Clone, PartialEq, prost::Message)]
struct Row {
    #[prost(message, required, tag = "1")]
    owner: Fingerprint,
    #[prost(uint64, tag = "2")]
    round: u64,
    /// `None` if the key is released.
    #[prost(bytes = "bytes", optional, tag = "3")]
    digest: Option<Bytes>,
    /// Kept so that a repeated claim gets the same verdict.
    #[prost(bytes = "bytes", optional, tag = "4")]
    previous: Option<Bytes>,
}

/// The row after a claim, or `None` if it is denied.
fn decide(last: Option<&Row>, owner: Fingerprint, round: u64, digest: Option<Bytes>) -> Option<Row> {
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
    Some(Row { owner, round: last.map_or(round, |last| last.round.max(round)), digest, previous })
}

impl ApplyContext<'_, '_> {
    pub(super) fn claim_keys(&mut self, command: &ClaimKeys) -> Result<Reply> {
        let ClaimKeys { queue, owner, round, ref claims } = *command;
        let is_large = |claim: &KeyClaim| claim.digest.as_ref().is_some_and(|it| it.len() > MAX_DIGEST_BYTES);
        if claims.len() > MAX_CLAIMS || claims.iter().any(is_large) {
            let why =
                format!("at most {MAX_CLAIMS} keys with digests of {MAX_DIGEST_BYTES} bytes are allowed");
            return Ok(Reply::Refused(Refusal::Invalid(why)));
        }
        if self.queue(queue)?.is_none() {
            return Ok(Reply::Refused(Refusal::NoQueue(queue)));
        }
        let mut verdicts = Vec::with_capacity(claims.len());
        for claim in claims {
            let key = self.tables.item_key(queue, claim.key.into());
            let last = self.store.rows.get(Family::State, &key)?.map(read).transpose()?;
            let next = decide(last.as_ref(), owner.unwrap_or_default(), round, claim.digest.clone());
            if let Some(next) = next.as_ref().filter(|next| Some(*next) != last.as_ref()) {
                self.store.rows.put(Family::State, key, [vec![VERSION], next.encode_to_vec()].concat());
            }
            verdicts.push(KeyVerdict { granted: next.is_some(), previous: next.and_then(|it| it.previous) });
        }
        Ok(KeyVerdicts { verdicts }.to_reply())
    }
}

fn read(row: Vec<u8>) -> Result<Row> {
    open(WHAT, &row)?;
    Row::decode(Bytes::from(row).slice(1..)).map_err(|error| Error::corrupt(WHAT, error.to_string()))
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
