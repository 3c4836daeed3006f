//! Batches puts from many tasks. Messages that arrive while earlier requests are in flight share the next request.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::{
    Client, ClientError,
    v1::{NewMessage, PutStatus},
};

/// How much longer than its linger a small batch waits for the answer to an earlier one.
const LINGERS_PER_FLIGHT: u32 = 8;

/// Batching limits of a producer.
#[derive(Clone, Copy, Debug)]
pub struct ProducerOptions {
    /// Maximum messages per request.
    pub messages: usize,
    /// Maximum bytes per request.
    pub bytes: usize,
    /// How long a batch waits for more messages. While a request is in flight, a small one waits up to eight times as long.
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

/// A batching producer for one queue. Cheap to clone. After the last clone is dropped, it sends its remaining messages and
/// stops.
#[derive(Clone, Debug)]
pub struct Producer {
    sender: mpsc::Sender<(NewMessage, oneshot::Sender<Answer>)>,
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

async fn pack(
    client: Client,
    queue: String,
    options: ProducerOptions,
    mut receiver: mpsc::Receiver<(NewMessage, oneshot::Sender<Answer>)>,
) {
    let mut flights = JoinSet::new();
    // The first of the next request, if the last was full.
    let mut first = None;
    loop {
        let Some(taken) = (match first.take() {
            Some(taken) => Some(taken),
            None => receiver.recv().await,
        }) else {
            break;
        };
        let mut bytes = size(&taken.0);
        let (mut messages, mut answers) = (vec![taken.0], vec![taken.1]);
        let end = tokio::time::Instant::now() + options.linger;
        // Wait for a free slot first, so that messages that arrive meanwhile join this request.
        if flights.len() >= options.in_flight.max(1) {
            let _ = flights.join_next().await;
        }
        // Without this, a steady producer sends many small requests, each of which costs the cluster a log entry.
        while flights.try_join_next().is_some() {}
        if !flights.is_empty() && receiver.len() < options.messages / 4 {
            let _ =
                tokio::time::timeout(options.linger.saturating_mul(LINGERS_PER_FLIGHT), flights.join_next())
                    .await;
        }
        while messages.len() < options.messages {
            let next = match receiver.try_recv() {
                Ok(next) => next,
                Err(_) => match tokio::time::timeout_at(end, receiver.recv()).await {
                    Ok(Some(next)) => next,
                    Ok(None) | Err(_) => break,
                },
            };
            if bytes + size(&next.0) > options.bytes {
                first = Some(next);
                break;
            }
            bytes += size(&next.0);
            messages.push(next.0);
            answers.push(next.1);
        }
        let (client, queue) = (client.clone(), queue.clone());
        flights.spawn(async move {
            let statuses = client.put(&queue, messages).await;
            distribute(statuses, answers);
        });
    }
    while flights.join_next().await.is_some() {}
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
