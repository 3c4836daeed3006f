//! The input of the commit pipeline: the result of one URL, or URLs that go back to the frontier unvisited.

use std::sync::Arc;

use bytes::Bytes;
use dolomedes_raft::codec::encode_entry;
use dolomedes_raft::command::{
    Command, Completion, Consumer, Entry, LeaseRef, MessageId, MessageResult, NewMessage, Outcome,
    PolitenessUpdate, QueueId, rounds::Visit,
};
use dolomedes_sink::{
    record::{Envelope, Exchange, Extras},
    totals::Class,
};
use dolomedes_storage::spool::Spool;
use tokio::sync::OwnedSemaphorePermit;

use crate::{
    schedule::{
        host_state::HostState,
        scheduler::{LeaseUpdate, Returned},
    },
    stages::s5_extract::page::message_bytes,
};

/// Work under one lease that is ready to be committed.
#[derive(Debug)]
pub struct Finished {
    /// Has exactly one result if there is a record.
    completion: Completion,
    outlinks: Vec<NewMessage>,
    /// Boxed to keep results cheap to move.
    record: Option<Box<Recorded>>,
    /// Those of the record, without its items.
    extras: Option<Box<Extras>>,
    is_of_fast_host: bool,
}

/// The output for one URL.
#[derive(Debug)]
pub struct Recorded {
    /// The URL's trace.
    pub trace_id: u128,
    /// The total that the record counts towards.
    pub class: Class,
    /// The line of pages.jsonl.
    pub line: Bytes,
    /// Lines of items.jsonl.
    pub items: Bytes,
    /// The request and response, if they are archived.
    pub exchange: Option<Exchange>,
    /// The memory permit of a large body. It also covers the links, so it is held until the record is spooled.
    pub _room: Option<Arc<OwnedSemaphorePermit>>,
}

/// A record to append to the spool.
#[derive(Debug)]
pub struct SpoolRecord {
    pub(super) trace_id: u128,
    envelope: Envelope,
    extras: Extras,
    /// The links that it carries.
    pub(super) links: Vec<NewMessage>,
    _permit: Option<Arc<OwnedSemaphorePermit>>,
}

impl SpoolRecord {
    /// The bytes to append. This copies the body, so the pipeline leaves it to the thread that writes the spool.
    pub fn encode(mut self) -> Vec<u8> {
        if !self.links.is_empty() {
            let put = Command::Put { queue: self.envelope.queue, messages: self.links };
            self.extras.links = encode_entry(&Entry { stamp: 0, commands: vec![put] }).into();
        }
        self.envelope.encode(self.extras)
    }

    pub(super) fn append_to(self, spool: &mut Spool) -> dolomedes_storage::Result<()> {
        if let Some(file) = &self.extras.new_attachment {
            spool.attach(file)?;
        }
        spool.append(&self.encode()).map(drop)
    }

    pub(super) fn visit(&self) -> Option<Visit> {
        self.extras.visit.clone()
    }
}

impl Finished {
    /// The result of one attempt at a message.
    pub fn new(lease: LeaseRef, id: MessageId, attempt: u32, outcome: Outcome, update: LeaseUpdate) -> Self {
        let results = vec![MessageResult { id, attempt, outcome, sequence: 0 }];
        Self::of(Completion { lease, results, pace: update.pace, release: update.release })
    }

    /// A message whose payload cannot be decoded. It becomes a dead letter and has no record.
    pub fn unreadable(lease: LeaseRef, id: MessageId) -> Self {
        const ANY_ATTEMPT: u32 = 0;
        let outcome = Outcome::Dead { reason: "unreadable".into(), units: 0, bytes: 0 };
        Self::new(lease, id, ANY_ATTEMPT, outcome, LeaseUpdate { pace: None, release: false })
    }

    /// A record that has no page, only the `gone` lines of a reconciliation. `as_items`: they go to items.jsonl.
    pub(crate) fn gone(batch: u64, lines: Bytes, as_items: bool) -> Self {
        let (items, gone) = if as_items { (lines, Bytes::new()) } else { (Bytes::new(), lines) };
        let record = Recorded {
            trace_id: 0,
            class: Class::Ok,
            line: Bytes::new(),
            items,
            exchange: None,
            _room: None,
        };
        let lease = LeaseRef { key: Bytes::new(), fence: batch };
        let outcome = Outcome::Done { units: 0, bytes: 0 };
        Self::new(
            lease,
            MessageId { index: 0, ordinal: 0 },
            0,
            outcome,
            LeaseUpdate { pace: None, release: false },
        )
        .with_record(Some(record))
        .with_extras(Some(Box::new(Extras { gone, ..Extras::default() })))
    }

    fn of(completion: Completion) -> Self {
        Self { completion, outlinks: Vec::new(), record: None, extras: None, is_of_fast_host: false }
    }

    /// Sets the links to enqueue before the result is committed.
    #[must_use]
    pub fn with_outlinks(self, outlinks: Vec<NewMessage>) -> Self {
        Self { outlinks, ..self }
    }

    /// Sets the record of a result made by [`Self::new`].
    #[must_use]
    pub fn with_record(self, record: Option<Recorded>) -> Self {
        Self { record: record.map(Box::new), ..self }
    }

    pub(crate) fn with_extras(self, extras: Option<Box<Extras>>) -> Self {
        Self { extras, ..self }
    }

    /// Says whether more results of the host will follow soon.
    #[must_use]
    pub fn of_fast_host(self, is_of_fast_host: bool) -> Self {
        Self { is_of_fast_host, ..self }
    }

    /// Adds links that take precedence over the result's own links to the same URLs.
    pub fn prepend_outlinks(&mut self, links: Vec<NewMessage>) {
        self.outlinks.splice(..0, links);
    }

    /// The lease that the work was done under.
    pub fn lease(&self) -> &LeaseRef {
        &self.completion.lease
    }

    /// The approximate size in memory.
    pub fn bytes(&self) -> usize {
        let record = self.record.as_ref().map_or(0, |record| {
            let body = record.exchange.as_ref().map_or(0, |exchange| exchange.body.len());
            record.line.len() + record.items.len() + body
        });
        let visit = self.extras.as_ref().and_then(|extras| extras.visit.as_ref());
        let skipped = self.extras.as_ref().map_or(0, |extras| {
            extras.skipped.len()
                + extras.rendering.bytes()
                + extras.file.as_ref().map_or(0, |file| file.bytes.len())
        });
        record
            + skipped
            + visit.map_or(0, prost::Message::encoded_len)
            + self.outlinks.iter().map(message_bytes).sum::<usize>()
    }

    /// Roughly how long no request depends on this result: usually the host's politeness delay, unless it holds a memory permit.
    pub(super) fn slack_ms(&self) -> u64 {
        let holds_permit = self.record.as_ref().is_some_and(|record| record._room.is_some());
        let Completion { pace, results, release, .. } = &self.completion;
        let Some(pace) = pace.as_ref().filter(|_| !holds_permit) else { return 0 };
        let is_done = results.iter().all(|result| matches!(result.outcome, Outcome::Done { .. }));
        // A host that keeps its lease does not wait for this. New host state, such as a login, must be stored soon.
        if self.is_of_fast_host && is_done && !release && pace.note.is_none() {
            return u64::MAX;
        }
        pace.delay_ms
    }

    /// Splits into the inputs of the three stages. A record gets the sequence number `sequence`.
    pub(super) fn split(
        self,
        queue: QueueId,
        consumer: Consumer,
        sequence: u64,
    ) -> (Vec<NewMessage>, Option<SpoolRecord>, Completion) {
        let Self { mut completion, outlinks, record, extras, .. } = self;
        let (Some(record), [result]) = (record, completion.results.as_mut_slice()) else {
            return (outlinks, None, completion);
        };
        result.sequence = sequence;
        // Other host state can be learnt again after a crash, but a login cannot.
        let has_cookies = |state: &&Bytes| !HostState::session(state).cookies.is_empty();
        let essential = |pace: &PolitenessUpdate| PolitenessUpdate {
            note: pace.note.as_ref().filter(has_cookies).cloned(),
            ..*pace
        };
        let Recorded { trace_id, class, line, items, exchange, _room: _permit } = *record;
        let envelope = Envelope {
            queue,
            consumer,
            lease: completion.lease.clone(),
            message: result.id,
            attempt: result.attempt,
            class,
            outcome: result.outcome.clone(),
            pace: completion.pace.as_ref().map(essential),
            line,
            exchange,
        };
        let mut extras = Extras { items, ..*extras.unwrap_or_default() };
        extras.visit.iter_mut().for_each(|visit| visit.sequence = sequence);
        (outlinks, Some(SpoolRecord { trace_id, envelope, extras, links: Vec::new(), _permit }), completion)
    }
}

/// Makes the messages ready again without counting a failed attempt. Without messages, only the lease is updated or released.
impl From<Returned> for Finished {
    fn from(Returned { lease, messages, pace, release }: Returned) -> Self {
        let unvisited = |(id, attempt)| {
            let outcome = Outcome::Retry { after_ms: 0, reason: "given_back".into(), free: true };
            MessageResult { id, attempt, outcome, sequence: 0 }
        };
        let results = messages.into_iter().map(unvisited).collect();
        Self::of(Completion { lease, results, pace: Some(pace), release })
    }
}
