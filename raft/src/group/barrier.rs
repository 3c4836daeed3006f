//! Write barriers, which briefly delay a group's new commands so that several groups can be read at one point in time.
//! A barrier expires even if its requester fails.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{RwLock, oneshot},
    time::{Instant, timeout_at},
};

use super::{Group, SubmitError, runtime::blocking, snapshot::read_position};

/// Maximum duration of a barrier on a local network, counted from the first delayed command.
pub const MAX_BARRIER_DURATION: Duration = Duration::from_secs(2);

/// Each entry in flight holds a read lock, and a barrier holds the write lock. A waiting writer blocks new readers.
pub(super) type BarrierState = Arc<RwLock<()>>;

/// Identifies a write barrier, which may have expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteBarrier {
    /// The leader's term.
    pub term: u64,
    /// Distinguishes the barriers of one term.
    pub number: u64,
    /// The applied index when the barrier was set. It covers every acknowledged write.
    pub applied: u64,
}

/// The current barrier, and the means to lift it.
#[derive(Default)]
pub(super) struct ActiveBarrier {
    last: u64,
    release: Option<oneshot::Sender<()>>,
}

impl Group {
    /// Sets a write barrier, which lasts until [`lift_barrier`](Self::lift_barrier) or for [`MAX_BARRIER_DURATION`]. Returns once
    /// all commands in flight have completed. Concurrent barriers wait in turn.
    ///
    /// # Errors
    /// If this node does not lead, or the commands in flight take too long.
    pub async fn set_barrier(&self) -> Result<WriteBarrier, SubmitError> {
        // A cut makes several calls in a row meanwhile.
        let until = Instant::now() + MAX_BARRIER_DURATION + 3 * self.extend(Duration::ZERO);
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
            let mut active_barrier = self.inner.active_barrier.lock();
            active_barrier.last += 1;
            active_barrier.release = Some(release);
            active_barrier.last
        };
        self.inner.runtime.spawn(async move {
            let _ = timeout_at(until, &mut released).await;
            // A late release must see the expiry before any command passes.
            released.close();
            drop(closed);
        });
        Ok(WriteBarrier { term, number, applied: position.applied.map_or(0, |applied| applied.index) })
    }

    /// Lifts a barrier. Returns whether it held until now: the leader is unchanged and the log has no new entry.
    ///
    /// # Errors
    /// If this node does not lead any more.
    pub async fn lift_barrier(&self, hold: WriteBarrier) -> Result<bool, SubmitError> {
        // Only a quorum can confirm the leadership. Also, an earlier command with an unknown outcome may have committed
        // since.
        let leads = self.linearizable().await;
        let unchanged = *self.inner.shared.applied.borrow() == hold.applied;
        let release = {
            let mut active_barrier = self.inner.active_barrier.lock();
            if active_barrier.last == hold.number { active_barrier.release.take() } else { None }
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
