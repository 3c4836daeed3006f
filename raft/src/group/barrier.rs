//! Holding a group's new commands back for a moment, so that several groups can be looked at as of one moment. Callers
//! only wait a little longer. A hold ends by itself, whatever becomes of who asked for it.

use std::{
    sync::{Arc, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{RwLock, oneshot},
    time::{Instant, timeout_at},
};

use super::{Group, SubmitError, runtime::blocking, snapshot::read_position};

/// How long commands are held back at most, from the first that has to wait.
pub const MAX_BARRIER_DURATION: Duration = Duration::from_secs(2);

/// Every entry on its way keeps it open for reading; a hold has it for writing. Who waits to write goes before new readers.
pub(super) type BarrierState = Arc<RwLock<()>>;

/// A hold that stands, or stood a moment ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteBarrier {
    /// The leader's term.
    pub term: u64,
    /// Tells it from other holds of this term.
    pub number: u64,
    /// The last entry that was applied when it began: everything that anybody was answered.
    pub applied: u64,
}

/// The hold that stands, to be let go of.
#[derive(Default)]
pub(super) struct ActiveBarrier {
    last: u64,
    release: Option<oneshot::Sender<()>>,
}

impl Group {
    /// Lets no new command into the log for [`MAX_BARRIER_DURATION`] at most, or until [`let_go`](Self::let_go). Returns once all
    /// that were on their way are answered. One hold stands at a time; others wait for their turn.
    ///
    /// # Errors
    /// If this node does not lead, or the commands on their way take too long.
    pub async fn hold(&self) -> Result<WriteBarrier, SubmitError> {
        let until = Instant::now() + MAX_BARRIER_DURATION;
        let barrier = self.inner.queue.barrier().write_owned();
        let closed = timeout_at(until, barrier).await.map_err(|_| SubmitError::Overloaded)?;
        timeout_at(until, self.linearizable()).await.map_err(|_| SubmitError::Overloaded)??;
        let term = self.term().await?;
        let shared = self.inner.shared.clone();
        let reading = blocking(move || read_position(&*shared.engine, shared.group));
        let position = reading.await.map_err(|_| SubmitError::Closed)?.map_err(|error| {
            tracing::error!(%error, "the applied position cannot be read");
            SubmitError::Closed
        })?;
        let (release, mut released) = oneshot::channel();
        let number = {
            let mut standing = self.inner.standing.lock().unwrap_or_else(PoisonError::into_inner);
            standing.last += 1;
            standing.release = Some(release);
            standing.last
        };
        self.inner.runtime.spawn(async move {
            let _ = timeout_at(until, &mut released).await;
            // A release that comes from here on is told that it is late; only then may commands pass.
            released.close();
            drop(closed);
        });
        Ok(WriteBarrier { term, number, applied: position.applied.map_or(0, |applied| applied.index) })
    }

    /// Ends a hold. Returns whether it stood until now: nobody has led the group since but this node, and nothing new has
    /// come into its log.
    ///
    /// # Errors
    /// If this node does not lead any more.
    pub async fn let_go(&self, hold: WriteBarrier) -> Result<bool, SubmitError> {
        // A leader that was deposed may not know it yet; a quorum does. And what was given up as unknown before the hold may
        // have been committed after all.
        let leads = self.linearizable().await;
        let unchanged = *self.inner.shared.applied.borrow() == hold.applied;
        let release = {
            let mut standing = self.inner.standing.lock().unwrap_or_else(PoisonError::into_inner);
            if standing.last == hold.number { standing.release.take() } else { None }
        };
        let stood = release.is_some_and(|release| release.send(()).is_ok());
        leads?;
        Ok(stood && unchanged && self.term().await? == hold.term)
    }

    async fn term(&self) -> Result<u64, SubmitError> {
        let raft = self.inner.raft.clone();
        let term = self
            .on_runtime(async move { raft.with_raft_state(|state| state.vote_ref().leader_id.term).await })
            .await;
        term.map_err(|_| SubmitError::Closed)?.map_err(|_| SubmitError::Closed)
    }
}
