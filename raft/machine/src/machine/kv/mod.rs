//! Applies the calls of [`crate::command::kv`]. A call is first evaluated without any effect, so one that fails changes nothing.
//!
//! History begins with the first call on an etcd port. A key that was changed before it has version 2, however often it was
//! changed. `Compact` only hides older revisions from these calls, so a watch of the registry still sees them.

mod draft;
mod range;

use std::sync::Arc;

use dolomedes_storage::{Error, Result, codec::DecodeError};

pub(super) use self::draft::Draft;
use super::{apply::ApplyContext, limits};
use crate::command::{
    Change, Reply,
    kv::{Call, Changes, Event, Fault, Lease, LeaseGrantRequest, Outcome, Request},
};

/// The bounds of a lease in seconds, as in etcd.
const MIN_TTL: i64 = 2;
const MAX_TTL: i64 = 9_000_000_000;

/// Why a call ends early.
enum Stop {
    Fault(Fault),
    Storage(Error),
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Storage(error)
    }
}

impl From<DecodeError> for Stop {
    fn from(error: DecodeError) -> Self {
        Self::Storage(error.into())
    }
}

type Step<T> = std::result::Result<T, Stop>;

fn outcome(step: Step<Outcome>, revision: u64) -> Result<Outcome> {
    match step {
        Ok(outcome) => Ok(Outcome { revision, ..outcome }),
        Err(Stop::Fault(fault)) => Ok(Outcome { revision, fault: Some(fault.into()), ..Outcome::default() }),
        Err(Stop::Storage(error)) => Err(error),
    }
}

impl ApplyContext<'_, '_> {
    pub(super) fn kv(&mut self, call: &Call) -> Result<Reply> {
        // From here on, every command records what these calls need to know. The empty change also leaves revision 0 behind,
        // which means the present to etcd's clients.
        if self.group_counters()?.history_from == 0 {
            let revision = self.emit_keys(Vec::new(), None)?;
            self.group_counters()?.history_from = revision;
        }

        let step = match &call.request {
            Some(request) => self.run_kv(request),
            None => Ok(Outcome::default()),
        };
        Ok(Reply::Kv(Box::new(outcome(step, self.group_counters()?.revision)?)))
    }

    fn run_kv(&mut self, request: &Request) -> Step<Outcome> {
        let leases = match *request {
            Request::Grant(grant) => vec![self.grant_lease(grant)?],
            Request::Revoke(id) => {
                let session = self.session(id)?.ok_or(Fault::LeaseNotFound)?;
                self.end_session(id, session)?;
                Vec::new()
            }
            Request::KeepAlive(id) => {
                self.keep_alive(&[id])?;
                Vec::from_iter(self.session(id)?.map(|session| session.lease(id, self.now)))
            }
            Request::Compact(revision) => {
                let counters = self.group_counters()?;
                let revision = u64::try_from(revision).ok().filter(|at| *at > counters.history_from);
                let revision = revision.ok_or(Fault::Compacted)?;
                if revision > counters.revision {
                    return Err(Fault::FutureRevision.into());
                }
                counters.history_from = revision;
                Vec::new()
            }
            _ => return self.run_draft(request),
        };
        Ok(Outcome { leases, ..Outcome::default() })
    }

    fn run_draft(&mut self, request: &Request) -> Step<Outcome> {
        let counters = self.read_group_counters()?;
        let mut draft = Draft::in_entry(&self.store.rows, self.tables, counters, self.now);
        let outcome = draft.run(request)?;
        let events = draft.into_events()?;

        if !events.is_empty() {
            events.iter().try_for_each(|event| self.store_key(event))?;
            self.emit_keys(events, None)?;
        }
        Ok(outcome)
    }

    fn grant_lease(&mut self, LeaseGrantRequest { ttl, id }: LeaseGrantRequest) -> Step<Lease> {
        if ttl > MAX_TTL {
            return Err(Fault::TtlTooLarge.into());
        }
        if id != 0 && self.session(id)?.is_some() {
            return Err(Fault::LeaseExists.into());
        }
        if self.group_counters()?.sessions.count >= limits::SESSIONS {
            return Err(Fault::TooManyLeases.into());
        }

        let id = if id == 0 { self.new_session_id()? } else { id };
        Ok(self.begin_session(id, ttl.max(MIN_TTL).cast_unsigned() * 1_000)?.lease(id, self.now))
    }

    /// Adds changes of keys to the feed, as one revision.
    pub(super) fn emit_keys(&mut self, events: Vec<Event>, ended_session: Option<u64>) -> Result<u64> {
        self.emit(Change::Keys(Arc::new(Changes { events, ended_session })))
    }
}
