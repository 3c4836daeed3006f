//! The budget of refused attempts for each account, which keeps a site from locking it.
//!
//! A crawl stores the count in a checkpoint, so that it holds across hosts, runs and nodes.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use bytes::Bytes;
use dolomedes_options::clock::Clock;
use dolomedes_raft::group::SubmitError;
use parking_lot::Mutex;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::frontier::Frontier;

/// Refusals in a row after which an account pauses.
pub(crate) const MAX_REFUSALS: u32 = 3;
/// The first pause. Each further refusal doubles it.
const PAUSE_MS: u64 = 15 * 60 * 1_000;
const MAX_PAUSE_MS: u64 = 24 * 60 * 60 * 1_000;
/// How long the result of another attempt is awaited.
const PENDING_MS: u64 = 60_000;
const POLL: Duration = Duration::from_millis(200);
const MAX_CONFLICTS: usize = 100;

/// The stored state of one account.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Refusals {
    /// Attempts since the last success, including those without a result.
    #[prost(uint32, tag = "1")]
    pub count: u32,
    #[prost(uint64, tag = "2")]
    last_ms: u64,
    /// How many of them have no result.
    #[prost(uint32, tag = "3")]
    pending: u32,
}

impl Refusals {
    /// The time left until the next attempt. A clock that is set back cannot lengthen it.
    fn pause_ms(&self, now_ms: u64) -> u64 {
        let Some(excess) = self.count.checked_sub(MAX_REFUSALS) else { return 0 };
        (PAUSE_MS << excess.min(16)).min(MAX_PAUSE_MS).saturating_sub(now_ms.abs_diff(self.last_ms))
    }

    fn counted(self, now_ms: u64) -> Self {
        Self { count: self.count.saturating_add(1), last_ms: now_ms, ..self }
    }
}

/// Why a password is not sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Withheld {
    #[error(
        "the last {0} attempts failed, so the password is withheld for {1} minutes to keep the account from being locked"
    )]
    Paused(u32, u64),
    #[error("cannot count the attempts to log in: {0}")]
    Unknown(#[from] SubmitError),
}

/// Where a crawl keeps its counts.
pub(crate) struct Store {
    pub frontier: Frontier,
    pub job: String,
    /// Keeps the name of a checkpoint from telling anything about a password.
    pub salt: u64,
    /// Whether each account gets one attempt despite its pause, as after `--retry-failed`.
    pub retries: bool,
}

impl Store {
    fn name(&self, account: u64) -> String {
        format!("job/{}/login-{:08x}", self.job, xxh3_64_with_seed(&account.to_le_bytes(), self.salt) >> 32)
    }
}

/// An account is identified by a hash of its credentials, so a corrected password has a budget of its own.
pub(crate) struct Attempts {
    clock: Clock,
    store: Option<Store>,
    /// The counts of a command that fetches single pages.
    local: Mutex<HashMap<u64, Refusals>>,
    /// With `retries`, the accounts that have had their attempt.
    retried: Mutex<HashSet<u64>>,
}

impl Attempts {
    pub(crate) fn new(clock: Clock, store: Option<Store>) -> Self {
        Self { clock, store, local: Mutex::default(), retried: Mutex::default() }
    }

    /// Fails if the account is paused.
    pub(crate) async fn check(&self, account: u64) -> Result<(), Withheld> {
        loop {
            let refusals = match &self.store {
                Some(store) => decode(store.frontier.checkpoint(&store.name(account)).await?),
                None => self.update(account, |same| same).await?,
            };
            if !self.is_paused(account, refusals) {
                return Ok(());
            }
            // The attempts of other hosts may yet succeed.
            if refusals.pending == 0 || self.clock.now_ms().abs_diff(refusals.last_ms) > PENDING_MS {
                return Err(Withheld::Paused(refusals.count, refusals.pause_ms(refusals.last_ms) / 60_000));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Counts an attempt before it is made, so that neither a crash nor another node can exceed the budget.
    pub(crate) async fn begin(&self, account: u64) -> Result<(), Withheld> {
        loop {
            self.check(account).await?;
            // Taken before the update, during which another host could take it too.
            let has_retry = self.use_retry(account);
            let mut is_granted = false;
            let count = |old: Refusals| {
                is_granted = has_retry || old.pause_ms(self.clock.now_ms()) == 0;
                let new =
                    Refusals { pending: old.pending.saturating_add(1), ..old.counted(self.clock.now_ms()) };
                if is_granted { new } else { old }
            };
            self.update(account, count).await?;
            if is_granted {
                return Ok(());
            }
        }
    }

    /// Ends an attempt that has failed.
    pub(crate) async fn fail(&self, account: u64) -> Result<(), Withheld> {
        self.update(account, |old| Refusals { pending: old.pending.saturating_sub(1), ..old }).await?;
        Ok(())
    }

    /// Counts a refusal that had no [`Self::begin`], and returns their number.
    pub(crate) async fn add_refusal(&self, account: u64) -> Result<u32, Withheld> {
        self.use_retry(account);
        Ok(self.update(account, |old| old.counted(self.clock.now_ms())).await?.count)
    }

    /// The site has accepted the password.
    pub(crate) async fn succeed(&self, account: u64) -> Result<(), Withheld> {
        self.update(account, |_| Refusals::default()).await?;
        Ok(())
    }

    fn retries(&self) -> bool {
        self.store.as_ref().is_some_and(|store| store.retries)
    }

    /// Returns whether the account still had its extra attempt.
    fn use_retry(&self, account: u64) -> bool {
        self.retries() && self.retried.lock().insert(account)
    }

    fn is_paused(&self, account: u64, refusals: Refusals) -> bool {
        let has_retry = self.retries() && !self.retried.lock().contains(&account);
        refusals.pause_ms(self.clock.now_ms()) > 0 && !has_retry
    }

    async fn update(
        &self,
        account: u64,
        mut change: impl FnMut(Refusals) -> Refusals,
    ) -> Result<Refusals, SubmitError> {
        let Some(store) = &self.store else {
            let mut local = self.local.lock();
            let refusals = local.entry(account).or_default();
            *refusals = change(*refusals);
            return Ok(*refusals);
        };
        let name = store.name(account);
        // A read has no version. A write that fails tells it, and the value that is read next is at least as new.
        let mut version = 0;
        for _ in 0..MAX_CONFLICTS {
            let old = if version == 0 {
                Refusals::default()
            } else {
                decode(store.frontier.checkpoint(&name).await?)
            };
            let new = change(old);
            let value = (new.count > 0).then(|| new.encode_to_vec().into());
            match store.frontier.swap_checkpoint(&name, version, value).await? {
                None => return Ok(new),
                Some(current) => version = current,
            }
        }
        Err(SubmitError::Overloaded)
    }
}

/// Any client with write access can spoil a checkpoint, which must not stop the job.
fn decode(value: Option<Bytes>) -> Refusals {
    Refusals::decode(value.unwrap_or_default()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_a_day() {
        const MINUTE: u64 = 60_000;
        for (count, now, left) in [
            (2, 100, 0),
            (3, 100, 15),
            (3, 110, 5),
            (3, 115, 0),
            (3, 0, 0),
            (4, 100, 30),
            (u32::MAX, 100, 1_440),
        ] {
            let refusals = Refusals { count, last_ms: 100 * MINUTE, pending: 0 };
            assert_eq!(refusals.pause_ms(now * MINUTE), left * MINUTE, "{count} {now}");
        }
    }
}
