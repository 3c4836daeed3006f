//! Producers and consumers of queues.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use dolomedes_netproto::wire::{
    ClientError,
    v1::{self, result::Outcome},
};
use tokio::time::sleep;

use super::{ClientHistory, Kind, Shared};
use crate::history::queue::{Completion, Counts, Delivery, History, Put};

/// How long a message is leased; some consumers take longer.
const LEASE: Duration = Duration::from_secs(2);
const TOO_LONG: Duration = Duration::from_millis(2_500);
/// One claim in this many overruns its lease.
const SLEEPERS: u64 = 100;
/// One message in `COMMON` has a deduplication id that all producers share for `COMMON_FOR` microseconds.
const COMMON: u64 = 10;
const COMMON_FOR: u64 = 100_000;
/// The number of distinct keys.
const KEYS: u64 = 50;

/// The settings of a consumer.
#[derive(Clone, Debug)]
pub(super) struct Consumer {
    pub(super) queue: String,
    pub(super) number: u32,
    /// The maximum keys per claim, and messages per key.
    pub(super) claim_size: (u32, u32),
    /// The result reported for every message.
    pub(super) outcome: Outcome,
}

pub(super) async fn produce(shared: Arc<Shared>, producer: u32) -> Result<ClientHistory, ClientError> {
    let mut history = History::default();
    let mut own = u64::from(producer) << 32;
    while !shared.stopped() {
        own += 1;
        let is_common = own.is_multiple_of(COMMON);
        let number = if is_common { u64::MAX - shared.now() / COMMON_FOR } else { own };
        let message = v1::NewMessage {
            key: format!("key-{}", number % KEYS).into(),
            payload: number.to_be_bytes().to_vec().into(),
            dedup_id: if is_common {
                u128::from(number).to_be_bytes().to_vec().into()
            } else {
                Default::default()
            },
            ..v1::NewMessage::default()
        };
        let asked = shared.now();
        let acknowledged = match shared.client.put(&shared.name, vec![message]).await {
            // Another producer may have enqueued it first.
            Ok(statuses) => {
                statuses == [v1::PutStatus::Accepted] || is_common && statuses == [v1::PutStatus::Duplicate]
            }
            Err(error) if shared.is_indeterminate(&error) => false,
            Err(error) => return Err(error),
        };
        let span = shared.span(asked);
        if acknowledged {
            shared.note(span.ended, Kind::Message);
        }
        history.puts.push(Put { number, span, acknowledged });
        sleep(shared.think_time).await;
    }
    Ok(ClientHistory::Queue(history))
}

pub(super) async fn consume(
    shared: Arc<Shared>,
    consumer: Consumer,
    running: Arc<AtomicBool>,
) -> Result<ClientHistory, ClientError> {
    let client = &shared.client;
    let Consumer { queue, number: consumer, claim_size: (keys, per_key), outcome } = consumer;
    let mut history = History::default();
    let mut attached = None;
    let mut claims = u64::from(consumer) * SLEEPERS / 3;
    while running.load(Relaxed) {
        let Some(me) = attached else {
            match client.attach(&queue, u64::from(consumer) + 1).await {
                Ok(me) => attached = Some(me),
                Err(error) if shared.is_indeterminate(&error) => {}
                Err(error) => return Err(error),
            }
            continue;
        };
        let request = v1::ClaimRequest {
            queue: queue.clone(),
            consumer: Some(me),
            keys,
            per_key,
            lease_ms: LEASE.as_millis() as u64,
            wait_ms: 200,
        };
        let asked = shared.now();
        let grants = match client.claim(request).await {
            Ok(reply) => reply.grants,
            Err(error) if shared.is_indeterminate(&error) => {
                attached = None;
                history.anew.push((u64::from(consumer), shared.now()));
                continue;
            }
            Err(error) => return Err(error),
        };
        if grants.is_empty() {
            continue;
        }
        let span = shared.span(asked);
        claims += 1;
        if (claims.is_multiple_of(SLEEPERS) && !shared.stopped()) || shared.late.load(Relaxed) {
            sleep(TOO_LONG).await;
        }
        let (mut numbers, mut completions) = (Vec::new(), Vec::new());
        for grant in grants {
            let mut results = Vec::new();
            for message in grant.messages {
                let number = message.payload.as_ref().try_into().map_or(0, u64::from_be_bytes);
                let id = message.id.unwrap_or_default();
                let attempt = message.attempt;
                history.deliveries.push(Delivery {
                    number,
                    id: (id.index, id.ordinal),
                    attempt,
                    span,
                    consumer: u64::from(consumer),
                    until: Some(span.asked + LEASE.as_micros() as u64),
                });
                numbers.push((number, attempt));
                results.push(v1::Result { id: message.id, attempt, outcome: Some(outcome.clone()) });
            }
            completions.push(v1::Completion { lease: grant.lease, results, release: true, hold_ms: None });
        }
        let asked = shared.now();
        let accepted: Vec<Option<bool>> = match client.complete(&queue, me, completions).await {
            Ok(reply) => reply.verdicts.into_iter().flat_map(|verdict| verdict.accepted).map(Some).collect(),
            Err(error) if shared.is_indeterminate(&error) => vec![None; numbers.len()],
            Err(error) => return Err(error),
        };
        let span = shared.span(asked);
        let done = numbers.into_iter().zip(accepted);
        let done = done.map(|((number, attempt), accepted)| Completion { number, attempt, span, accepted });
        history.completions.extend(done);
    }
    Ok(ClientHistory::Queue(history))
}

/// Waits until nothing is left in a queue.
pub(super) async fn drained(shared: &Shared, queue: &str, timeout: Duration) -> Result<Counts, String> {
    let begun = Instant::now();
    loop {
        let described = shared.client.describe_queue(queue).await.map_err(|error| error.to_string())?;
        let counts = described.counts.unwrap_or_default();
        if counts.ready + counts.delayed + counts.leased == 0 {
            return Ok(Counts { accepted: counts.accepted, done: counts.done, dead: counts.dead });
        }
        if begun.elapsed() > timeout {
            return Err(format!("queue `{queue}` did not drain within {} s: {counts:?}", timeout.as_secs()));
        }
        sleep(Duration::from_millis(50)).await;
    }
}
