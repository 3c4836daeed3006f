//! Bursts on a separate queue: many delays end, leases expire or dead letters are redriven at once.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use dolomedes_netproto::wire::{
    ClientError,
    v1::{self, NewMessage, QueueRules, result::Outcome},
};
use tokio::{task::JoinSet, time::sleep};

use super::{DRAIN, Histories, Load, STORM, Shared, queue};
use crate::{
    drill::{Stop, plan::StormKind},
    history::{Micros, queue::Put},
    invariant::Violation,
};

/// The number of consumers.
const CONSUMERS: u32 = 4;
/// The maximum keys per claim, and messages per key.
const CLAIM_SIZE: (u32, u32) = (128, 16);
/// The number of distinct keys.
const KEYS: u32 = 1_000;
/// Messages in a request.
const BATCH: usize = 2_000;
/// The time from the first put until all messages are due.
const UNTIL_DUE: Duration = Duration::from_secs(10);
/// Redrive is throttled so that it lasts through the faults in `meanwhile`.
const REDRIVEN_AT_ONCE: u32 = 10;
const REDRIVEN_EVERY: Duration = Duration::from_millis(50);

/// A prepared burst of messages.
pub(in crate::drill) struct Storm {
    shared: Arc<Shared>,
    queue: String,
    what: StormKind,
    puts: Vec<Put>,
    /// Set to end the throttling.
    pub(in crate::drill) unthrottled: Arc<AtomicBool>,
}

impl Load {
    /// Enqueues the messages and leaves them delayed, dead or leased.
    pub(in crate::drill) async fn prepare_storm(
        &self,
        what: StormKind,
        messages: u32,
    ) -> Result<Storm, Stop> {
        let shared = self.shared.clone();
        shared.storms.store(true, Relaxed);
        let queue = shared.queue_of(STORM);
        let mut storm = Storm { queue, shared, what, puts: Vec::new(), unthrottled: Arc::default() };
        let due = Instant::now() + UNTIL_DUE;
        let put = storm.put(messages, due).await;
        put.map_err(|error| Stop::Broken(format!("cannot enqueue messages: {error}")))?;
        if what == StormKind::DeadLetters {
            let reason = "dead-lettered by a drill".to_owned();
            storm.drain(Outcome::Dead(v1::GiveUp { reason })).await.map_err(Stop::Broken)?;
        } else if what == StormKind::Abandoned {
            let leased = storm.abandon().await;
            leased.map_err(|error| Stop::Broken(format!("cannot lease messages: {error}")))?;
        } else if Instant::now() >= due {
            return Err(Stop::Unavailable(format!(
                "cannot enqueue {messages} messages before they are due; lower `messages`"
            )));
        }
        Ok(storm)
    }
}

impl Storm {
    async fn put(&mut self, messages: u32, due: Instant) -> Result<(), ClientError> {
        let client = &self.shared.client;
        client.create_queue(&self.queue, QueueRules::default()).await?;
        let numbers: Vec<u32> = (0..messages).collect();
        for batch in numbers.chunks(BATCH) {
            let left = due.saturating_duration_since(Instant::now());
            let message = |number: &u32| NewMessage {
                key: (number % KEYS).to_be_bytes().to_vec().into(),
                payload: u64::from(*number).to_be_bytes().to_vec().into(),
                delay_ms: if self.what == StormKind::DueAtOnce { left.as_millis() as u64 } else { 0 },
                ..NewMessage::default()
            };
            let asked = self.shared.now();
            let statuses = client.put(&self.queue, batch.iter().map(message).collect()).await?;
            let span = self.shared.span(asked);
            let puts = batch.iter().zip(statuses).map(|(number, status)| Put {
                number: u64::from(*number),
                span,
                acknowledged: status == v1::PutStatus::Accepted,
            });
            self.puts.extend(puts);
        }
        Ok(())
    }

    /// Leases all messages and never completes them.
    async fn abandon(&self) -> Result<(), ClientError> {
        // Use a number that the later consumers do not.
        let consumer = self.shared.client.attach(&self.queue, u64::from(CONSUMERS) + 1).await?;
        let claim = v1::ClaimRequest {
            queue: self.queue.clone(),
            consumer: Some(consumer),
            keys: KEYS,
            per_key: u32::MAX,
            lease_ms: UNTIL_DUE.as_millis() as u64,
            wait_ms: 0,
        };
        while !self.shared.client.claim(claim.clone()).await?.grants.is_empty() {}
        Ok(())
    }

    /// Drains the queue, reporting `outcome` for every message.
    async fn drain(&self, outcome: Outcome) -> Result<Histories, String> {
        let running = Arc::new(AtomicBool::new(true));
        let mut consumers = JoinSet::new();
        for number in 0..CONSUMERS {
            let (queue, outcome) = (self.queue.clone(), outcome.clone());
            let consumer = queue::Consumer { queue, number, claim_size: CLAIM_SIZE, outcome };
            consumers.spawn(queue::consume(self.shared.clone(), consumer, running.clone()));
        }
        if self.what == StormKind::DeadLetters && matches!(outcome, Outcome::Done(_)) {
            self.redrive().await?;
        }
        let counts = queue::drained(&self.shared, &self.queue, UNTIL_DUE + DRAIN).await?;
        running.store(false, Relaxed);
        let mut seen = Histories { counts: Some(counts), ..Histories::default() };
        while let Some(ended) = consumers.join_next().await {
            seen.add(ended)?;
        }
        Ok(seen)
    }

    /// Redrives all dead letters in small batches.
    async fn redrive(&self) -> Result<(), String> {
        loop {
            let request = v1::RedriveRequest {
                queue: self.queue.clone(),
                limit: REDRIVEN_AT_ONCE,
                ..v1::RedriveRequest::default()
            };
            match self.shared.client.redrive(request).await {
                Ok(0) => return Ok(()),
                Ok(_) if self.unthrottled.load(Relaxed) => {}
                Ok(_) => sleep(REDRIVEN_EVERY).await,
                Err(error) if self.shared.is_indeterminate(&error) => {}
                Err(error) => return Err(format!("dead letters cannot be redriven: {error}")),
            }
        }
    }

    /// Releases and consumes the messages. Returns the violations and the time it finished.
    pub(in crate::drill) async fn pass(mut self) -> Result<(Vec<Violation>, Micros), String> {
        let mut seen = self.drain(Outcome::Done(v1::Done {})).await?;
        let over = self.shared.now();
        seen.queue.puts = std::mem::take(&mut self.puts);
        let dropped = self.shared.client.drop_queue(&self.queue).await;
        dropped.map_err(|error| format!("queue `{}` cannot be removed: {error}", self.queue))?;
        self.shared.storms.store(false, Relaxed);
        Ok((seen.check().0, over))
    }
}
