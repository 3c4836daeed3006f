//! Ordered, pipelined puts that survive leader changes.

use std::{collections::VecDeque, time::Duration};

use futures_util::stream::poll_fn;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use tonic::Streaming;

use super::{
    Client, ClientError,
    client::{is_broken, queues_client},
    operations::Operation,
    v1::{NewMessage, PutReply, PutRequest, PutStatus},
};

/// Maximum batches in flight.
const IN_FLIGHT: usize = 8;
/// Delay before a broken stream is reopened.
const PAUSE: Duration = Duration::from_millis(20);

/// An ordered stream of batches for one queue. If it breaks, unacknowledged batches are resent under the same operation ids,
/// so each is applied once.
#[derive(Debug)]
pub struct PutStream {
    client: Client,
    queue: String,
    unanswered: VecDeque<(Operation, PutRequest)>,
    stream: Option<Open>,
    /// When the stream first broke since the last reply.
    silent: Option<Instant>,
}

#[derive(Debug)]
struct Open {
    requests: mpsc::Sender<PutRequest>,
    replies: Streaming<PutReply>,
}

impl Client {
    /// Returns a put stream, which connects on first use.
    pub fn put_stream(&self, queue: &str) -> PutStream {
        PutStream {
            client: self.clone(),
            queue: queue.to_owned(),
            unanswered: VecDeque::new(),
            stream: None,
            silent: None,
        }
    }
}

impl PutStream {
    /// Sends a batch. With eight in flight, it first waits for the oldest and returns its statuses. Collect the others with
    /// [`answer`](Self::answer).
    ///
    /// # Errors
    /// If the cluster rejects a batch or is unreachable. Do not send this batch again: it stays in flight, and
    /// [`answer`](Self::answer) retries it.
    pub async fn put(&mut self, messages: Vec<NewMessage>) -> Result<Option<Vec<PutStatus>>, ClientError> {
        let answer = if self.unanswered.len() >= IN_FLIGHT { self.answer().await? } else { None };
        let operation = self.client.operation(&self.queue);
        if operation.id().opening && self.unanswered.is_empty() {
            // The client may need to register again, which preserves order only in the first batch of a stream.
            self.stream = None;
        }
        let request = PutRequest { queue: self.queue.clone(), messages, operation: Some(operation.id()) };
        if let Some(stream) = &self.stream
            && stream.requests.try_send(request.clone()).is_err()
        {
            // The channel has capacity for all batches in flight, so it must be closed.
            self.stream = None;
        }
        self.unanswered.push_back((operation, request));
        if self.stream.is_none()
            && let Err(error) = self.open().await
            && answer.is_none()
        {
            return Err(error);
        }
        // Return the reply first. The next call reconnects and reports any error.
        Ok(answer)
    }

    /// Returns the statuses of the oldest unacknowledged batch, or `None` if there is none.
    ///
    /// # Errors
    /// As for [`put`](Self::put).
    pub async fn answer(&mut self) -> Result<Option<Vec<PutStatus>>, ClientError> {
        while !self.unanswered.is_empty() {
            let Some(stream) = &mut self.stream else {
                self.open().await?;
                continue;
            };
            let last = match self.client.with_refresh(stream.replies.message()).await {
                Ok(Some(reply)) => {
                    if let Some((operation, _)) = self.unanswered.pop_front() {
                        operation.answered();
                    }
                    self.silent = None;
                    return Ok(Some(reply.statuses().collect()));
                }
                Ok(None) => "the stream has ended".to_owned(),
                Err(status) if is_broken(&status) => status.message().to_owned(),
                Err(status) => {
                    self.stream = None;
                    return Err(ClientError::Refused(status));
                }
            };
            self.stream = None;
            let silent = *self.silent.get_or_insert_with(Instant::now);
            if silent.elapsed() > self.client.deadline() {
                return Err(self.client.no_answer(last));
            }
            sleep(PAUSE).await;
        }
        Ok(None)
    }

    /// Opens a stream and resends all unacknowledged batches.
    async fn open(&mut self) -> Result<(), ClientError> {
        let unanswered = &self.unanswered;
        let opened = self.client.with_members(|connection| {
            let (requests, mut waiting) = mpsc::channel(IN_FLIGHT + 1);
            for (_, request) in unanswered {
                // The channel has capacity for all batches in flight.
                let _ = requests.try_send(request.clone());
            }
            async move {
                let waiting = poll_fn(move |context| waiting.poll_recv(context));
                let replies = queues_client(connection).put_stream(waiting).await?.into_inner();
                Ok(Open { requests, replies })
            }
        });
        self.stream = Some(opened.await?);
        Ok(())
    }
}
