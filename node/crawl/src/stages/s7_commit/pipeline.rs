//! The commit protocol as a pure state machine. Every result passes these steps in order, so that a crash can repeat a fetch but
//! cannot lose a link, or lose or duplicate a record:
//!
//! 1. **Put** its outlinks, which is idempotent.
//! 2. **Spool** its record durably. From here on, [`super::recovery`] can resubmit the completion.
//! 3. **Complete** its message under the lease's fencing token.
//! 4. **Deliver** its record if the completion was accepted.
//!
//! The first three stages run concurrently, each on one batch at a time. Batches never overtake each other, and those that wait
//! for the same stage are merged.
//!
//! In an embedded crawl, a record *carries* its links through the spool instead, and they are put in the log entry of its completion.
//! That saves an entry. Nor can a crash repeat a page whose links are queued, which would fork a listing whose cursors change.
//! A cluster cannot do this, because a shard's outbox may be full, and a resubmitted completion may be rejected.

use std::collections::{HashSet, VecDeque};

use dolomedes_raft::command::{
    Command, Consumer, LeaseRef, NewMessage, QueueId, Reply, rounds::CompleteVisits,
};

use super::{
    Finished, ReplyError, SpoolRecord,
    completions::Completions,
    outbox::{FULL_RETRY_MS, Outbox},
};
use crate::{schedule::scheduler::HostScheduler, stages::s5_extract::page::message_bytes};

/// A batch with this many results or bytes is full, and starts at once.
pub(super) const BATCH_RESULTS: usize = 512;
pub(super) const BATCH_BYTES: usize = 8 << 20;
/// Bounds on how long a result waits for its batch to fill. Even a tiny batch costs three fsyncs and two log entries, and an
/// entry takes as much CPU as four pages.
pub(super) const MIN_LINGER_MS: u64 = 5;
const MAX_LINGER_MS: u64 = 50;
/// Within those bounds, a result waits for this fraction of its host's politeness delay, which slows the host by 3 % at most.
const LINGER_DIVISOR: u64 = 32;
/// More links than this, as in a sitemap, are not worth writing twice.
const MAX_CARRIED_BYTES: usize = 256 << 10;
/// The maximum number of batches between two stages.
const STAGE_DEPTH: usize = 2;

/// Work for the caller. At most one `Put`, one `Spool` and one `Complete` are outstanding at a time.
#[derive(Debug)]
pub enum Effect {
    /// Enqueue these links, then call [`Pipeline::handle_put`].
    Put(Vec<NewMessage>),
    /// Append these records in order and sync the spool, then call [`Pipeline::handle_synced`].
    Spool(Vec<SpoolRecord>),
    /// Submit this command, then call [`Pipeline::handle_completed`].
    Complete(Command),
    /// Tell the sinks, for each of these sequence numbers, whether to write the record or skip it.
    Deliver(Vec<(u64, bool)>),
    /// Report a batch to the host scheduler.
    Committed(CommittedBatch),
}

/// The summary of a batch that has passed every stage.
#[derive(Debug, Default)]
pub struct CommittedBatch {
    /// The number of [`Finished`] values.
    pub results: usize,
    /// The sum of their [`Finished::bytes`].
    pub bytes: usize,
    /// Whether any outlink was new, or may have been.
    pub grew: bool,
    /// For each completion: the lease, whether it is still held, and how many URLs of its host are ready.
    pub leases: Vec<(LeaseRef, bool, u64)>,
}

impl CommittedBatch {
    /// Whether there may be more to claim: new links, or a released host that has URLs left.
    pub fn made_work(&self) -> bool {
        self.grew || self.leases.iter().any(|&(_, held, ready)| !held && ready > 0)
    }
}

/// Results that are committed together. Each stage takes its own part out.
#[derive(Debug, Default)]
struct Batch {
    links: Vec<NewMessage>,
    carried: Vec<NewMessage>,
    /// For each result with links to its own host: its lease and their number.
    own_links: Vec<(LeaseRef, u64)>,
    records: Vec<SpoolRecord>,
    completions: Completions,
    summary: CommittedBatch,
}

impl Batch {
    fn is_full(&self) -> bool {
        self.summary.results >= BATCH_RESULTS || self.summary.bytes >= BATCH_BYTES
    }

    /// Removes the batches that wait for a stage, as one. Their `links` are already enqueued.
    fn merge(waiting: &mut VecDeque<Self>) -> Option<Self> {
        let mut batch = waiting.pop_front()?;
        for next in waiting.drain(..) {
            batch.append(next);
        }
        Some(batch)
    }

    fn append(&mut self, mut next: Self) {
        self.carried.append(&mut next.carried);
        self.own_links.append(&mut next.own_links);
        self.records.append(&mut next.records);
        self.completions.append(&mut next.completions);
        self.summary.results += next.summary.results;
        self.summary.bytes += next.summary.bytes;
        self.summary.grew |= next.summary.grew;
    }
}

/// What is needed to interpret the reply to a `Complete`.
#[derive(Debug)]
struct Submitted {
    leases: Vec<LeaseRef>,
    /// One for each result; 0 if it has no record.
    sequences: Vec<u64>,
}

/// Commits the results of one incarnation. After any input, call [`Self::poll`] until it returns `None`.
///
/// If an effect fails, its stage stays busy forever. Nothing passes that stage, while the later ones drain.
#[derive(Debug)]
pub struct Pipeline {
    queue: QueueId,
    consumer: Consumer,
    last_sequence: u64,
    carries_links: bool,

    filling: Batch,
    /// When `filling` starts even if it is not full; `None` if it is empty.
    linger_until: Option<u64>,

    putting: Option<Batch>,
    outbox: Outbox,
    /// Set while the frontier is full.
    retry_at: Option<u64>,

    to_spool: VecDeque<Batch>,
    spooling: Option<Batch>,

    to_complete: VecDeque<Batch>,
    completing: Option<Batch>,
    submitted: Option<Submitted>,

    to_deliver: Vec<(u64, bool)>,
}

impl Pipeline {
    /// Creates a pipeline that is the only writer of a spool whose newest record is `last_sequence`.
    pub fn new(queue: QueueId, consumer: Consumer, last_sequence: u64) -> Self {
        Self {
            queue,
            consumer,
            last_sequence,
            carries_links: false,
            filling: Batch::default(),
            linger_until: None,
            putting: None,
            outbox: Outbox::default(),
            retry_at: None,
            to_spool: VecDeque::new(),
            spooling: None,
            to_complete: VecDeque::new(),
            completing: None,
            submitted: None,
            to_deliver: Vec::new(),
        }
    }

    /// Whether to [`push`](Self::push) another result. This is the back-pressure that bounds the pipeline.
    pub fn has_room(&self) -> bool {
        self.can_start() && !self.filling.is_full()
    }

    fn can_start(&self) -> bool {
        self.putting.is_none() && self.to_spool.len() < STAGE_DEPTH
    }

    /// Adds a result to the next batch. `now` is in milliseconds on a monotonic clock.
    pub fn push(&mut self, result: Finished, now: u64) {
        let due = now + (result.slack_ms() / LINGER_DIVISOR).clamp(MIN_LINGER_MS, MAX_LINGER_MS);
        self.linger_until = Some(self.linger_until.map_or(due, |until| until.min(due)));
        let batch = &mut self.filling;
        batch.summary.results += 1;
        batch.summary.bytes += result.bytes();
        let (mut links, mut record, completion) =
            result.split(self.queue, self.consumer, self.last_sequence + 1);
        self.last_sequence += u64::from(record.is_some());
        if let own @ 1.. = HostScheduler::count_own_links(&completion.lease, &links) {
            batch.own_links.push((completion.lease.clone(), own));
        }
        if self.carries_links
            && let Some(record) = &mut record
            && links.iter().map(message_bytes).sum::<usize>() <= MAX_CARRIED_BYTES
        {
            record.links.clone_from(&links);
            batch.carried.append(&mut links);
        }
        batch.links.append(&mut links);
        batch.completions.push(completion, record.as_ref().and_then(SpoolRecord::visit));
        batch.records.extend(record);
    }

    /// Lets records carry their links. The frontier must never be full, and must accept every resubmission.
    pub fn carry_links(&mut self) {
        self.carries_links = true;
    }

    /// The links to put ahead of the [`Effect::Complete`] that was just polled.
    pub fn take_carried(&mut self) -> Vec<NewMessage> {
        let Some(batch) = &mut self.completing else { return Vec::new() };
        batch.summary.grew |= !batch.carried.is_empty();
        distinct(std::mem::take(&mut batch.carried))
    }

    /// Tells `scheduler` of the links that a claim behind the outstanding [`Effect::Complete`] can get.
    pub fn announce_links(&mut self, scheduler: &mut HostScheduler, now: u64) {
        if let Some(batch) = self.completing.as_mut().filter(|batch| batch.completions.is_empty()) {
            for (lease, count) in batch.own_links.drain(..) {
                scheduler.handle_links_sent(&lease, count, now);
            }
        }
    }

    /// Ends the linger if `scheduler` is waiting for the batch. Behind another one, it would gain little.
    pub fn hurry(&mut self, scheduler: &HostScheduler, now: u64) {
        let is_idle = self.putting.is_none() && self.spooling.is_none() && self.completing.is_none();
        let is_awaited = |(lease, _): &(LeaseRef, u64)| scheduler.awaits_links(lease, now);
        if is_idle && (scheduler.awaits_commit(now) || self.filling.own_links.iter().any(is_awaited)) {
            self.flush();
        }
    }

    /// Starts the batch that is filling as soon as possible.
    pub(super) fn flush(&mut self) {
        self.linger_until = self.linger_until.and(Some(0));
    }

    /// When to poll again if nothing else happens.
    pub fn next_timeout(&self) -> Option<u64> {
        self.retry_at.or(self.linger_until.filter(|_| self.can_start()))
    }

    /// The next effect. `released_upto` is the lowest committed offset of the sinks, up to which no receipt is needed.
    pub fn poll(&mut self, now: u64, released_upto: u64) -> Option<Effect> {
        if !self.to_deliver.is_empty() {
            return Some(Effect::Deliver(std::mem::take(&mut self.to_deliver)));
        }
        self.poll_put(now).or_else(|| self.poll_spool()).or_else(|| self.poll_complete(released_upto))
    }

    fn poll_put(&mut self, now: u64) -> Option<Effect> {
        let is_due = self.filling.is_full() || self.linger_until.is_some_and(|until| until <= now);
        if is_due && self.can_start() {
            self.linger_until = None;
            self.outbox = Outbox::new(distinct(std::mem::take(&mut self.filling.links)));
            self.putting = Some(std::mem::take(&mut self.filling));
        }
        if self.outbox.is_empty() {
            self.to_spool.extend(self.putting.take());
        }
        self.retry_at.take_if(|at| *at <= now);
        if self.retry_at.is_some() {
            return None;
        }
        self.outbox.poll().map(Effect::Put)
    }

    /// Handles the reply to [`Effect::Put`] and returns how many links were new. `on_known` gets each fingerprint that the
    /// frontier now has.
    pub fn handle_put(&mut self, reply: Reply, now: u64, on_known: impl Fn(u128)) -> Result<u64, ReplyError> {
        let Some(batch) = &mut self.putting else { return Err(reply.into()) };
        let outcome = self.outbox.handle(reply, on_known)?;
        batch.summary.grew |= outcome.accepted > 0;
        self.retry_at = outcome.is_full.then_some(now + FULL_RETRY_MS);
        Ok(outcome.accepted)
    }

    fn poll_spool(&mut self) -> Option<Effect> {
        if self.spooling.is_some() || self.to_complete.len() >= STAGE_DEPTH {
            return None;
        }
        let mut batch = Batch::merge(&mut self.to_spool)?;
        let records = std::mem::take(&mut batch.records);
        if records.is_empty() {
            self.to_complete.push_back(batch);
            return None;
        }
        self.spooling = Some(batch);
        Some(Effect::Spool(records))
    }

    /// Reports that the records of [`Effect::Spool`] are durable.
    pub fn handle_synced(&mut self) {
        self.to_complete.extend(self.spooling.take());
    }

    fn poll_complete(&mut self, released_upto: u64) -> Option<Effect> {
        if self.submitted.is_some() {
            return None;
        }
        let mut batch = self.completing.take().or_else(|| Batch::merge(&mut self.to_complete))?;
        let Some((completions, visits)) = batch.completions.take() else {
            return Some(Effect::Committed(batch.summary));
        };
        self.completing = Some(batch);
        let results = completions.iter().flat_map(|completion| &completion.results);
        self.submitted = Some(Submitted {
            leases: completions.iter().map(|completion| completion.lease.clone()).collect(),
            sequences: results.map(|result| result.sequence).collect(),
        });
        let (queue, consumer) = (self.queue, self.consumer);
        let complete = Command::Complete { queue, consumer, completions, released_upto };
        Some(Effect::Complete(CompleteVisits::command(complete, visits)))
    }

    /// Handles the reply to [`Effect::Complete`].
    pub fn handle_completed(&mut self, reply: Reply) -> Result<(), ReplyError> {
        let (Reply::Completed(verdicts), Some(batch)) = (&reply, &mut self.completing) else {
            return Err(reply.into());
        };
        let accepted = || verdicts.iter().flat_map(|verdict| verdict.accepted.iter().copied());
        let counts = (verdicts.len(), accepted().count());
        let Some(Submitted { leases, sequences }) =
            self.submitted.take_if(|sent| (sent.leases.len(), sent.sequences.len()) == counts)
        else {
            return Err(reply.into());
        };
        self.to_deliver.extend(sequences.into_iter().zip(accepted()).filter(|&(sequence, _)| sequence > 0));
        let leases = leases.into_iter().zip(verdicts);
        batch
            .summary
            .leases
            .extend(leases.map(|(lease, verdict)| (lease, verdict.stands, verdict.ready_left)));
        Ok(())
    }
}

fn distinct(mut links: Vec<NewMessage>) -> Vec<NewMessage> {
    let mut seen = HashSet::with_capacity(links.len());
    links.retain(|link| crate::model::known::entry_of(link).is_none_or(|entry| seen.insert(entry)));
    links
}
