//! A streaming queue consumer that reconnects to any member when its stream breaks.

use std::{collections::VecDeque, task::Poll, time::Duration};

use futures_util::stream::poll_fn;
use tokio::{sync::mpsc, time::Instant};
use tonic::Streaming;

use super::{
    Client, ClientError,
    client::{is_broken, queues_client},
    v1::{
        CompleteReply, CompleteRequest, Completion, ConsumeReply, ConsumeRequest, Consumer, Grant, Lease,
        RenewRequest, Subscription, consume_reply::Reply, consume_request::Request as Ask,
    },
};

/// Requests that wait to be sent.
const AHEAD: usize = 4;
/// Delay before a broken stream is reopened.
const PAUSE: Duration = Duration::from_millis(20);

/// How a queue is consumed.
#[derive(Clone, Copy, Debug)]
pub struct DeliveryOptions {
    /// The consumer id, unique among concurrent consumers. Reusing it after a restart ends the earlier leases. With 0, the
    /// cluster chooses one.
    pub consumer: u64,
    /// Maximum number of messages in flight (granted but not completed), from 1 to 65,536.
    pub in_hand: u32,
    /// Messages of one key in one grant, at most 64.
    pub per_key: u32,
    /// The lease TTL.
    pub lease: Duration,
}

impl Default for DeliveryOptions {
    fn default() -> Self {
        Self { consumer: 0, in_hand: 64, per_key: 1, lease: Duration::from_secs(60) }
    }
}

/// A stream of grants, each of which needs a call to [`complete`](Self::complete).
///
/// Leases survive a leader change, and [`complete`](Self::complete) and [`renew`](Self::renew) fail over. The next call to
/// [`next`](Self::next) that has to wait then attaches again, which ends all leases and redelivers their messages. To avoid
/// duplicate work, complete messages before asking for more.
#[derive(Debug)]
pub struct Deliveries {
    client: Client,
    queue: String,
    options: DeliveryOptions,
    consumer: Consumer,
    stream: Option<Open>,
    /// Buffered grants, each with the earliest time at which its lease can have started.
    granted: VecDeque<(Grant, Instant)>,
}

#[derive(Debug)]
struct Open {
    requests: mpsc::Sender<ConsumeRequest>,
    replies: Streaming<ConsumeReply>,
    /// Counts of the requests that expect a reply, and of the replies received.
    asked: u64,
    answered: u64,
    /// When the stream was last empty. An item that is ready immediately may have been buffered since then.
    empty_at: Instant,
}

impl Client {
    /// Starts consuming a queue.
    ///
    /// # Errors
    /// See [`with_members`](Self::with_members).
    pub async fn consume(&self, queue: &str, options: DeliveryOptions) -> Result<Deliveries, ClientError> {
        let mut deliveries = Deliveries {
            client: self.clone(),
            queue: queue.to_owned(),
            options,
            consumer: Consumer::default(),
            stream: None,
            granted: VecDeque::new(),
        };
        deliveries.open().await?;
        Ok(deliveries)
    }
}

impl Deliveries {
    /// Waits for the next messages. Cancel safe.
    ///
    /// # Errors
    /// If the queue was dropped, another consumer attached with the same id, or the cluster is unreachable.
    pub async fn next(&mut self) -> Result<Grant, ClientError> {
        loop {
            while let Some((grant, since)) = self.granted.front() {
                let lease = grant.lease.clone().unwrap_or_default();
                // A buffered grant may have expired and gone to another consumer.
                let stands = since.elapsed() < self.options.lease / 3
                    || self.renew(vec![lease]).await?.first().copied().unwrap_or(false);
                // Reserve capacity first, because the future may be dropped at this await.
                let room = match &self.stream {
                    Some(stream) if !stands => stream.requests.clone().reserve_owned().await.ok(),
                    _ => None,
                };
                let Some((grant, _)) = self.granted.pop_front() else { break };
                if stands {
                    return Ok(grant);
                }
                if let Some(room) = room {
                    room.send(credit(grant.messages.len()));
                }
            }
            if self.stream.is_none() {
                self.open().await?;
            }
            // Grants are buffered for the next iteration.
            self.reply().await?;
        }
    }

    /// Reports results, and returns one verdict per completion.
    ///
    /// # Errors
    /// As for [`next`](Self::next).
    pub async fn complete(&mut self, completions: Vec<Completion>) -> Result<CompleteReply, ClientError> {
        let results: usize = completions.iter().map(|completion| completion.results.len()).sum();
        let operation = self.client.operation(&self.queue);
        let request = CompleteRequest {
            queue: self.queue.clone(),
            consumer: Some(self.consumer),
            completions,
            operation: Some(operation.id()),
        };
        // Send the credit with the results, in case this call is cancelled.
        let asked = self.ask(Ask::Complete(request.clone()), Some(credit(results))).await?;
        if let Some(Reply::Completed(reply)) = asked {
            return Ok(reply);
        }
        // The operation id makes this retry idempotent.
        self.client.send_complete(request).await
    }

    /// Renews leases for the configured TTL. Returns whether each is still held.
    ///
    /// # Errors
    /// As for [`next`](Self::next).
    pub async fn renew(&mut self, leases: Vec<Lease>) -> Result<Vec<bool>, ClientError> {
        let lease_ms = self.lease_ms();
        let request = RenewRequest { leases: leases.clone(), lease_ms, ..RenewRequest::default() };
        match self.ask(Ask::Renew(request), None).await? {
            Some(Reply::Renewed(reply)) => Ok(reply.stands),
            _ => self.client.renew(&self.queue, self.consumer, leases, lease_ms).await,
        }
    }

    fn lease_ms(&self) -> u64 {
        u64::try_from(self.options.lease.as_millis()).unwrap_or(u64::MAX)
    }

    /// Sends a request, followed by one that needs no reply. `None` means that the stream broke and the outcome is unknown.
    async fn ask(
        &mut self,
        request: Ask,
        behind: Option<ConsumeRequest>,
    ) -> Result<Option<Reply>, ClientError> {
        let Some(stream) = &mut self.stream else { return Ok(None) };
        let requests = [Some(ConsumeRequest { request: Some(request) }), behind];
        let count = requests.iter().flatten().count();
        let Ok(rooms) = stream.requests.reserve_many(count).await else {
            self.stream = None;
            return Ok(None);
        };
        for (room, request) in rooms.zip(requests.into_iter().flatten()) {
            room.send(request);
        }
        stream.asked += 1;
        let mine = stream.asked;
        while self.stream.is_some() {
            let reply = self.reply().await?;
            // Replies to cancelled calls arrive first.
            if reply.is_some() && self.stream.as_ref().is_some_and(|stream| stream.answered == mine) {
                return Ok(reply);
            }
        }
        Ok(None)
    }

    /// The next reply. `None` if the stream broke, or if the item was a grant, which is buffered.
    async fn reply(&mut self) -> Result<Option<Reply>, ClientError> {
        let Some(stream) = &mut self.stream else { return Ok(None) };
        let said = {
            let mut next = std::pin::pin!(stream.replies.message());
            match futures_util::poll!(next.as_mut()) {
                Poll::Ready(said) => said,
                Poll::Pending => {
                    stream.empty_at = Instant::now();
                    self.client.with_refresh(next).await
                }
            }
        };
        match said {
            Ok(Some(ConsumeReply { reply: Some(Reply::Grant(grant)) })) => {
                self.granted.push_back((grant, stream.empty_at));
                Ok(None)
            }
            Ok(Some(ConsumeReply { reply })) => {
                stream.answered += 1;
                Ok(reply)
            }
            Err(status) if !is_broken(&status) => {
                self.stream = None;
                Err(ClientError::Refused(status))
            }
            Ok(None) | Err(_) => {
                self.stream = None;
                tokio::time::sleep(PAUSE).await;
                Ok(None)
            }
        }
    }

    async fn open(&mut self) -> Result<(), ClientError> {
        self.granted.clear();
        self.consumer = self.client.attach(&self.queue, self.options.consumer).await?;
        self.options.consumer = self.consumer.number;
        let subscription = Subscription {
            queue: self.queue.clone(),
            consumer: Some(self.consumer),
            per_key: self.options.per_key,
            lease_ms: self.lease_ms(),
        };
        let credit = self.options.in_hand.max(1);
        let opened = self.client.with_members(|connection| {
            let subscription = subscription.clone();
            async move {
                let (requests, mut waiting) = mpsc::channel(AHEAD);
                for first in [Ask::Subscribe(subscription), Ask::Credit(credit)] {
                    // There is room for both.
                    let _ = requests.try_send(ConsumeRequest { request: Some(first) });
                }
                let waiting = poll_fn(move |context| waiting.poll_recv(context));
                let replies = queues_client(connection).consume(waiting).await?.into_inner();
                Ok(Open { requests, replies, asked: 0, answered: 0, empty_at: Instant::now() })
            }
        });
        self.stream = Some(opened.await?);
        Ok(())
    }
}

/// Adds credit for more messages.
fn credit(messages: usize) -> ConsumeRequest {
    ConsumeRequest { request: Some(Ask::Credit(u32::try_from(messages).unwrap_or(u32::MAX))) }
}
