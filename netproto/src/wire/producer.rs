//! Batches puts from many tasks. Messages that arrive while earlier requests are in flight share the next request.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::{
    Client, ClientError,
    v1::{NewMessage, PutStatus},
};

/// How many lingers a batch may wait in all. Without this, a steady producer would send many small requests, each of which
/// costs the cluster a log entry.
const MAX_LINGERS: u32 = 16;
/// A batch of this size is worth a log entry, and does not linger.
const WORTHWHILE_MESSAGES: usize = 384;

/// Batching limits of a producer.
#[derive(Clone, Copy, Debug)]
pub struct ProducerOptions {
    /// Maximum messages per request.
    pub messages: usize,
    /// Maximum bytes per request.
    pub bytes: usize,
    /// How long a batch waits for more messages. One that begins while a request is in flight waits again as long as
    /// more arrive, up to 16 times.
    pub linger: Duration,
    /// Maximum requests in flight.
    pub in_flight: usize,
    /// Maximum buffered messages, after which [`Producer::put`] waits.
    pub waiting: usize,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            messages: 1_024,
            bytes: 256 << 10,
            linger: Duration::from_millis(1),
            in_flight: 4,
            waiting: 16_384,
        }
    }
}

type Answer = Result<PutStatus, String>;
type Waiting = (NewMessage, oneshot::Sender<Answer>);

/// A batching producer for one queue. Cheap to clone. After the last clone is dropped, it sends its remaining messages and
/// stops.
#[derive(Clone, Debug)]
pub struct Producer {
    sender: mpsc::Sender<Waiting>,
}

impl Producer {
    /// Starts a producer on the current tokio runtime.
    pub fn start(client: Client, queue: impl Into<String>, options: ProducerOptions) -> Self {
        let (sender, receiver) = mpsc::channel(options.waiting.max(1));
        tokio::spawn(pack(client, queue.into(), options, receiver));
        Self { sender }
    }

    /// Enqueues one message and returns its status.
    ///
    /// # Errors
    /// The error of the request that carried the message.
    pub async fn put(&self, message: NewMessage) -> Result<PutStatus, String> {
        let (answer, answered) = oneshot::channel();
        let ended = || "the producer has stopped".to_owned();
        self.sender.send((message, answer)).await.map_err(|_| ended())?;
        answered.await.unwrap_or_else(|_| Err(ended()))
    }
}

async fn pack(client: Client, queue: String, options: ProducerOptions, receiver: mpsc::Receiver<Waiting>) {
    let mut flights = JoinSet::new();
    let mut inbox = Inbox { receiver, options, held: None };
    while let Some(first) = inbox.next().await {
        let since = Instant::now();
        while flights.try_join_next().is_some() {}
        let lingers = if flights.is_empty() { 1 } else { MAX_LINGERS };

        // Wait for a free slot first, so that messages that arrive meanwhile join this request.
        if flights.len() >= options.in_flight.max(1) {
            let _ = flights.join_next().await;
        }

        let (messages, answers) = inbox.batch(first, since, lingers).await.into_iter().unzip();
        let (client, queue) = (client.clone(), queue.clone());
        flights.spawn(async move {
            let statuses = client.put(&queue, messages).await;
            distribute(statuses, answers);
        });
    }
    while flights.join_next().await.is_some() {}
}

/// The messages that are in no request yet.
struct Inbox {
    receiver: mpsc::Receiver<Waiting>,
    options: ProducerOptions,
    /// One that did not fit into the last batch.
    held: Option<Waiting>,
}

impl Inbox {
    async fn next(&mut self) -> Option<Waiting> {
        match self.held.take() {
            Some(held) => Some(held),
            None => self.receiver.recv().await,
        }
    }

    /// Adds to `first` until the batch is large, a linger has brought nothing, or all `lingers` have passed.
    async fn batch(&mut self, first: Waiting, since: Instant, lingers: u32) -> Vec<Waiting> {
        let mut bytes = size(&first.0);
        let mut batch = vec![first];
        let last_end = since + self.options.linger.saturating_mul(lingers);
        let (mut end, mut len_before) = (since + self.options.linger, 1);
        while batch.len() < self.options.messages {
            let next = match self.receiver.try_recv() {
                Ok(next) => next,
                Err(_) if batch.len() >= WORTHWHILE_MESSAGES => break,
                Err(_) => match timeout_at(end, self.receiver.recv()).await {
                    Ok(Some(next)) => next,
                    Err(_) if end < last_end && batch.len() > len_before => {
                        end = last_end.min(Instant::now() + self.options.linger);
                        len_before = batch.len();
                        continue;
                    }
                    Ok(None) | Err(_) => break,
                },
            };

            bytes += size(&next.0);
            if bytes > self.options.bytes {
                self.held = Some(next);
                break;
            }
            batch.push(next);
        }
        batch
    }
}

fn distribute(statuses: Result<Vec<PutStatus>, ClientError>, answers: Vec<oneshot::Sender<Answer>>) {
    match statuses {
        Ok(statuses) => {
            let mut statuses = statuses.into_iter();
            for answer in answers {
                let _ = answer.send(
                    statuses.next().ok_or_else(|| "the reply has fewer statuses than messages".to_owned()),
                );
            }
        }
        Err(error) => {
            let error = error.to_string();
            for answer in answers {
                let _ = answer.send(Err(error.clone()));
            }
        }
    }
}

fn size(message: &NewMessage) -> usize {
    32 + message.key.len() + message.payload.len() + message.dedup_id.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_batch_waits_only_while_messages_keep_arriving() {
        // Bursts of so many messages, at an interval in ms. Then the lingers allowed, the batch's size and its wait in ms.
        for (bursts, burst, interval, lingers, expected) in [
            (100, 2, 7, 1, (4, 10)),
            (100, 2, 7, MAX_LINGERS, (46, 160)),
            (3, 2, 7, MAX_LINGERS, (6, 30)),
            (100, 1, 25, MAX_LINGERS, (1, 10)),
            (100, 200, 7, MAX_LINGERS, (400, 7)),
        ] {
            let (sender, receiver) = mpsc::channel(20_000);
            let _open = sender.clone();
            tokio::spawn(async move {
                for _ in 0..bursts {
                    for _ in 0..burst {
                        let _ = sender.try_send((NewMessage::default(), oneshot::channel().0));
                    }
                    tokio::time::sleep(Duration::from_millis(interval)).await;
                }
            });

            let options = ProducerOptions { linger: Duration::from_millis(10), ..ProducerOptions::default() };
            let mut inbox = Inbox { receiver, options, held: None };
            let first = inbox.next().await.unwrap();
            let since = Instant::now();
            let batch = inbox.batch(first, since, lingers).await;
            assert_eq!((batch.len(), since.elapsed().as_millis()), expected, "{bursts} of {burst}");
        }
    }
}
