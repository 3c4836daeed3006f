//! Producers and consumers of one queue.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use dolomedes_raft::command::{
    Claimed, Command, Completion as Results, Consumer, MessageResult, NewMessage, Outcome, PutStatus,
    QueueConfig, QueueId, Reply,
};
use tokio::time::{Instant, sleep};

use super::{ClientHistory, Shutdown, THINK_TIME, stuck};
use crate::{
    cluster::{client::Client, world::TIMEOUT},
    history::queue::{Completion, Counts, Delivery, History, Put},
    invariant::Violation,
};

const KEYS: u64 = 20;
/// The lease TTL, which consumers occasionally overrun.
const LEASE: Duration = Duration::from_secs(2);
const TOO_LONG: Duration = Duration::from_millis(2_500);

/// One message in `COMMON` has a fingerprint that all producers share for `COMMON_FOR` microseconds.
const COMMON: u8 = 5;
const COMMON_FOR: u64 = 300_000;

/// A capacity at which the queue is often full.
const SMALL: u64 = 12;

pub(super) async fn create(client: &mut Client) -> Option<QueueId> {
    let capacity = if client.rng.bool() { SMALL } else { 1_000_000 };
    let config =
        QueueConfig { max_attempts: u32::MAX, max_lost: u32::MAX, capacity, ..QueueConfig::default() };
    let create = Command::CreateQueue { name: "simulated".to_owned(), config, spec: Bytes::new() };
    match client.submit(&create).await {
        Some(Reply::Queue { queue, .. }) => Some(queue),
        _ => None,
    }
}

pub(super) async fn produce(
    mut client: Client,
    shutdown: Arc<Shutdown>,
    queue: QueueId,
    producer: u64,
) -> ClientHistory {
    let mut history = History::default();
    let mut own = producer << 32;
    while !shutdown.stop.load(Relaxed) {
        let is_common = client.rng.u8(..COMMON) == 0;
        own += 1;
        let number = if is_common { u64::MAX - client.world.now() / COMMON_FOR } else { own };
        // A put is retried by fingerprint, retried as an idempotent request, or not retried.
        let retry_mode = if is_common { 0 } else { client.rng.u8(..3) };
        let message = NewMessage {
            key: format!("key-{}", number % KEYS).into(),
            priority: client.rng.u8(..=9),
            delay_ms: if client.rng.u8(..10) == 0 { client.rng.u64(..2_000) } else { 0 },
            fingerprint: (retry_mode == 0).then_some(u128::from(number)),
            payload: number.to_be_bytes().to_vec().into(),
        };
        let put = Command::Put { queue, messages: vec![message] };
        let asked = client.world.now();
        let reply = match retry_mode {
            0 => loop {
                match client.submit(&put).await {
                    None if !client.world.is_broken() => {}
                    Some(Reply::Put(statuses)) if statuses == [PutStatus::Full] => {
                        client.world.count("times that a queue was full", 1);
                        sleep(THINK_TIME).await;
                    }
                    reply => break reply,
                }
            },
            1 => client.submit_idempotent(put).await,
            _ => client.submit(&put).await,
        };
        let acknowledged = match reply {
            Some(Reply::Put(statuses)) => match statuses[..] {
                [PutStatus::Accepted] => true,
                // An earlier attempt or another producer enqueued it.
                [PutStatus::Duplicate] => retry_mode == 0,
                _ => false,
            },
            _ => false,
        };
        history.puts.push(Put { number, span: client.span(asked), acknowledged });
        sleep(THINK_TIME).await;
    }
    ClientHistory::Queue(history)
}

pub(super) async fn consume(
    mut client: Client,
    shutdown: Arc<Shutdown>,
    queue: QueueId,
    worker: u64,
) -> ClientHistory {
    let mut history = History::default();
    let mut attached: Option<Consumer> = None;
    while !shutdown.drained.load(Relaxed) {
        let Some(consumer) = attached else {
            if let Some(Reply::Attached(reply)) = client.submit(&Command::Attach { node: worker }).await {
                attached = Some(reply.consumer);
            }
            continue;
        };
        let claim = Command::Claim {
            queue,
            consumer,
            keys: 4,
            per_key: 4,
            more: Vec::new(),
            ttl_ms: LEASE.as_millis() as u64,
        };
        let asked = client.world.now();
        let Some(Reply::Claimed(Claimed { grants, .. })) = client.submit(&claim).await else {
            // The claim may have left orphaned leases. Attaching again ends them.
            attached = None;
            history.anew.push((worker, client.world.now()));
            continue;
        };
        let span = client.span(asked);
        if grants.is_empty() {
            sleep(THINK_TIME).await;
            continue;
        }
        let (mut numbers, mut completions) = (Vec::new(), Vec::new());
        for grant in grants {
            let mut results = Vec::new();
            for message in grant.messages {
                let number = message.payload.as_ref().try_into().map_or(0, u64::from_be_bytes);
                let id = (message.id.index, message.id.ordinal);
                let attempt = message.attempt;
                let gives_back = client.rng.u8(..20) == 0;
                let until = (!gives_back).then(|| span.asked + LEASE.as_micros() as u64);
                history.deliveries.push(Delivery { number, id, attempt, span, consumer: worker, until });
                let outcome = if gives_back {
                    numbers.push(None);
                    Outcome::Retry {
                        after_ms: client.rng.u64(..500),
                        reason: "again".to_owned(),
                        free: false,
                    }
                } else {
                    numbers.push(Some((number, attempt)));
                    Outcome::Done { units: 1, bytes: 0 }
                };
                // The same form as the API submits.
                results.push(MessageResult { id: message.id, attempt: 0, outcome, sequence: 0 });
            }
            completions.push(Results { lease: grant.lease, results, pace: None, release: true });
        }
        if client.rng.u8(..30) == 0 {
            sleep(TOO_LONG).await;
        }
        let asked = client.world.now();
        let complete = Command::Complete { queue, consumer, completions, released_upto: 0 };
        let accepted: Vec<Option<bool>> = match client.submit(&complete).await {
            Some(Reply::Completed(verdicts)) => {
                verdicts.into_iter().flat_map(|verdict| verdict.accepted).map(Some).collect()
            }
            Some(_) => vec![Some(false); numbers.len()],
            None => vec![None; numbers.len()],
        };
        let span = client.span(asked);
        let done = numbers.into_iter().zip(accepted).filter_map(|(done, accepted)| {
            let (number, attempt) = done?;
            Some(Completion { number, attempt, span, accepted })
        });
        history.completions.extend(done);
        sleep(THINK_TIME).await;
    }
    ClientHistory::Queue(history)
}

/// Waits until nothing is left in the queue.
pub(super) async fn drained(client: &mut Client, queue: QueueId) -> Result<Counts, Violation> {
    let deadline = Instant::now() + TIMEOUT;
    let mut last = None;
    while Instant::now() < deadline {
        if let Some(Some(found)) = client.read(|state| state.queue(queue)).await {
            let counts = found.counters;
            if counts.ready + counts.delayed + counts.leased == 0 {
                return Ok(Counts { accepted: counts.accepted, done: counts.done, dead: counts.dead });
            }
            last = Some(counts);
        }
        sleep(THINK_TIME).await;
    }
    Err(stuck(format!("the queue did not drain: {last:?}")))
}
