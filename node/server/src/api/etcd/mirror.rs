//! A node's copy of the newest changes. It follows whichever node leads, with one stream for all watches of the port.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use dolomedes_raft::command::{
    Revision,
    kv::{self, Call, Empty, Event, KeyRange},
};
use futures_util::StreamExt as _;
use prost::Message as _;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Request, Status};

use super::{
    CALL_TIMEOUT, Etcd, RETRY_DELAY, errors,
    wire::{Batch, FollowRequest},
};
use crate::{api::Api, service::LEADER_TIMEOUT};

/// The bounds of the copy. It always has the newest batch.
const MAX_BATCHES: usize = 4_096;
const MAX_BYTES: usize = 4 << 20;
/// A stream that has failed at once is not opened again sooner.
const PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Mirror {
    tail: watch::Receiver<Tail>,
    _following: AbortOnDropHandle<()>,
}

/// All changes from the revision `first` up to `next`.
struct Tail {
    first: Revision,
    next: Revision,
    batches: VecDeque<Batch>,
    bytes: usize,
    is_cut_off: bool,
}

impl Tail {
    fn new(next: Revision) -> Self {
        Self { first: next, next, batches: VecDeque::new(), bytes: 0, is_cut_off: false }
    }

    fn push(&mut self, batch: Batch) {
        (self.next, self.is_cut_off) = (batch.next, false);
        self.bytes += batch.encoded_len();
        self.batches.push_back(batch);
        while self.batches.len() > MAX_BATCHES || self.bytes > MAX_BYTES && self.batches.len() > 1 {
            let Some(oldest) = self.batches.pop_front() else { return };
            self.bytes -= oldest.encoded_len();
            self.first = oldest.next;
        }
    }

    /// The changes of `range` from `from` on, as far as the first batch that has any. `None` if that is too long ago.
    fn read(&self, range: &KeyRange, from: Revision) -> Option<Batch> {
        if from < self.first {
            return None;
        }
        for batch in self.batches.range(self.batches.partition_point(|batch| batch.next <= from)..) {
            let wanted =
                batch.events.iter().filter(|event| event.revision() >= from && range.contains(event.key()));
            let events = Vec::from_iter(wanted.cloned());
            if !events.is_empty() {
                return Some(Batch { events, next: batch.next });
            }
        }
        Some(Batch { events: Vec::new(), next: self.next })
    }
}

/// Where a watch is.
pub(super) struct Cursor {
    pub(super) range: KeyRange,
    pub(super) next: Revision,
}

/// One user of the mirror.
pub(super) struct Follower {
    etcd: Etcd,
    tail: watch::Receiver<Tail>,
    _mirror: Arc<Mirror>,
}

impl Etcd {
    /// Starts the mirror after the `newest` revision, unless it runs.
    pub(super) fn follower(&self, newest: Revision) -> Follower {
        let mut shared = self.0.mirror.lock();
        let mirror = shared.upgrade().unwrap_or_else(|| {
            let (sender, tail) = watch::channel(Tail::new(newest + 1));
            let following = tokio::spawn(follow(self.0.api.clone(), sender));
            Arc::new(Mirror { tail, _following: AbortOnDropHandle::new(following) })
        });
        *shared = Arc::downgrade(&mirror);
        Follower { etcd: self.clone(), tail: mirror.tail.clone(), _mirror: mirror }
    }
}

impl Follower {
    /// The revision before which every change can be read now.
    pub(super) fn end(&mut self) -> Revision {
        self.tail.borrow_and_update().next
    }

    /// Waits for a change of [`Self::end`]. Returns false if this node is cut off from every leader.
    pub(super) async fn changed(&mut self) -> bool {
        self.tail.changed().await.is_ok() && !self.tail.borrow().is_cut_off
    }

    /// Moves the cursor towards `end`, and returns the changes that it has passed. `None` if they are compacted.
    pub(super) async fn read(
        &self,
        cursor: &mut Cursor,
        end: Revision,
    ) -> Result<Option<Vec<Event>>, Status> {
        let recent = self.tail.borrow().read(&cursor.range, cursor.next);
        let batch = match recent {
            Some(batch) => Some(batch),
            None => {
                let reading = timeout(self.etcd.0.api.node.extend(CALL_TIMEOUT), self.read_history(cursor));
                reading.await.map_err(|_| errors::cut_off())?
            }
        };

        let Some(Batch { mut events, next }) = batch else { return Ok(None) };
        events.retain(|event| event.revision() < end);
        cursor.next = next.min(end).max(cursor.next);
        Ok(Some(events))
    }

    async fn read_history(&self, cursor: &Cursor) -> Option<Batch> {
        let KeyRange { key, end } = &cursor.range;
        loop {
            let request = FollowRequest { from: cursor.next, key: key.clone(), range_end: end.clone() };
            let answer = match self.etcd.0.api.follow_keys(Request::new(request)).await {
                Ok(batches) => batches.into_inner().next().await,
                Err(status) => Some(Err(status)),
            };
            match answer {
                Some(Ok(batch)) => return Some(batch),
                Some(Err(status)) if status.code() == Code::OutOfRange => return None,
                _ => sleep(RETRY_DELAY).await,
            }
        }
    }
}

async fn follow(api: Api, tail: watch::Sender<Tail>) {
    let patience = || Instant::now() + api.node.extend(LEADER_TIMEOUT);
    let mut deadline = patience();
    loop {
        let request = FollowRequest { from: tail.borrow().next, ..FollowRequest::default() };
        match timeout_at(deadline, api.follow_keys(Request::new(request))).await {
            Ok(Ok(batches)) => {
                let mut batches = batches.into_inner();
                while let Some(batch) = batches.next().await {
                    match batch {
                        Ok(batch) => tail.send_modify(|tail| tail.push(batch)),
                        Err(status) if status.code() == Code::OutOfRange => skip_history(&api, &tail).await,
                        Err(_) => {}
                    }
                }
                deadline = patience();
            }
            _ if Instant::now() < deadline => {}
            _ => {
                tail.send_modify(|tail| tail.is_cut_off = true);
                deadline = patience();
            }
        }
        sleep(PAUSE).await;
    }
}

/// Goes on at the present. Each watch then finds out whether it has missed a change.
async fn skip_history(api: &Api, tail: &watch::Sender<Tail>) {
    if let Ok(outcome) = api.run_kv(Call { request: Some(kv::Request::Status(Empty {})) }, false).await {
        tail.send_replace(Tail::new(outcome.revision + 1));
    }
}
