//! Client calls for producing, consuming and managing queues.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tonic::{Code, Request, Status};

use super::{
    Client, ClientError, may_have_happened,
    v1::{
        self, AttachReply, ClaimReply, CompleteReply, Completion, ConfigureQueueRequest, Consumer,
        DeadLetter, DeadRequest, Lease, MessageId, PendingMessage, PendingRequest, PurgeReply, PurgeRequest,
        PutReply, PutStatus, QueueDescription, QueueRules, QueueState, RedriveRequest, RenewRequest,
        ReplayReply, ReplayRequest, SetQueueStateRequest,
    },
};

/// Dead letters per page. Each can exceed 64 KiB.
const LETTERS: u32 = 100;

impl Client {
    /// Creates a queue unless it exists; returns whether it was created.
    ///
    /// # Errors
    /// See [`with_members`](Self::with_members).
    pub async fn create_queue(&self, name: &str, rules: QueueRules) -> Result<bool, ClientError> {
        let operation = self.operation(name);
        let request = v1::CreateQueueRequest {
            name: name.to_owned(),
            rules: Some(rules),
            operation: Some(operation.id()),
        };
        let reply = self
            .queues(request, |mut client, request| async move { client.create_queue(request).await })
            .await?;
        operation.answered();
        Ok(reply.created)
    }

    /// Deletes a queue and all its messages.
    pub async fn drop_queue(&self, queue: &str) -> Result<(), ClientError> {
        let operation = self.operation(queue);
        let request = v1::DropQueueRequest { queue: queue.to_owned(), operation: Some(operation.id()) };
        let dropped = AtomicBool::new(false);
        let may_be = &dropped;
        let answer = self.queues(request, |mut client, request| async move {
            let answer = client.drop_queue(request).await;
            may_be.fetch_or(answer.as_ref().is_err_and(may_have_happened), Ordering::Relaxed);
            answer
        });
        match answer.await {
            // An earlier attempt dropped the queue, but its reply was lost.
            Err(ClientError::Refused(status))
                if status.code() == Code::NotFound && dropped.load(Ordering::Relaxed) =>
            {
                Ok(())
            }
            answer => answer.map(drop),
        }
    }

    /// Rules, state and counters of a queue.
    pub async fn describe_queue(&self, queue: &str) -> Result<QueueDescription, ClientError> {
        let request = v1::DescribeQueueRequest { queue: queue.to_owned() };
        self.queues(request, |mut client, request| async move { client.describe_queue(request).await }).await
    }

    /// Adds messages; one status for each.
    pub async fn put(
        &self,
        queue: &str,
        messages: Vec<v1::NewMessage>,
    ) -> Result<Vec<PutStatus>, ClientError> {
        let operation = self.operation(queue);
        let request = v1::PutRequest { queue: queue.to_owned(), messages, operation: Some(operation.id()) };
        let reply: PutReply =
            self.queues(request, |mut client, request| async move { client.put(request).await }).await?;
        operation.answered();
        Ok(reply.statuses().collect())
    }

    /// Starts a new incarnation of the consumer `number`.
    pub async fn attach(&self, queue: &str, number: u64) -> Result<Consumer, ClientError> {
        let request = v1::AttachRequest { queue: queue.to_owned(), number };
        let reply: AttachReply =
            self.queues(request, |mut client, request| async move { client.attach(request).await }).await?;
        Ok(reply.consumer.unwrap_or_default())
    }

    /// Leases keys with messages; waits up to `request.wait_ms` for something to become due.
    ///
    /// # Errors
    /// [`ClientError::Unknown`] if the answer was lost; and see [`with_members`](Self::with_members).
    pub async fn claim(&self, request: v1::ClaimRequest) -> Result<ClaimReply, ClientError> {
        let wait = Duration::from_millis(request.wait_ms);
        let lost = Mutex::new(None);
        let note = &lost;
        let answer = self.queues(request, move |mut client, request| async move {
            let mut request = Request::new(request);
            request.set_timeout(wait + self.extend(Duration::from_secs(5)));
            let answer = client.claim(request).await;
            match answer {
                Err(status) if may_have_happened(&status) => {
                    let text = status.message().to_owned();
                    *note.lock() = Some(text.clone());
                    // This code prevents a retry.
                    Err(Status::failed_precondition(text))
                }
                answer => answer,
            }
        });
        let answer = answer.await;
        match lost.into_inner() {
            Some(text) if answer.is_err() => Err(ClientError::Unknown(text)),
            _ => answer,
        }
    }

    /// Reports results.
    pub async fn complete(
        &self,
        queue: &str,
        consumer: Consumer,
        completions: Vec<Completion>,
    ) -> Result<CompleteReply, ClientError> {
        let operation = self.operation(queue);
        let request = v1::CompleteRequest {
            queue: queue.to_owned(),
            consumer: Some(consumer),
            completions,
            operation: Some(operation.id()),
        };
        let reply = self.send_complete(request).await?;
        operation.answered();
        Ok(reply)
    }

    /// Reports results under the request's operation id.
    pub(super) async fn send_complete(
        &self,
        request: v1::CompleteRequest,
    ) -> Result<CompleteReply, ClientError> {
        self.queues(request, |mut client, request| async move { client.complete(request).await }).await
    }

    /// All queues with their rules and counters.
    pub async fn list_queues(&self) -> Result<Vec<QueueDescription>, ClientError> {
        let (mut queues, mut cursor) = (Vec::new(), 0);
        loop {
            let request = v1::ListQueuesPageRequest { cursor };
            let page = self
                .queues(request, |mut client, request| async move { client.list_queues_page(request).await });
            let page = page.await?;
            queues.extend(page.queues);
            if page.next == 0 {
                return Ok(queues);
            }
            cursor = page.next;
        }
    }

    /// Replaces the rules of a queue.
    pub async fn configure_queue(&self, queue: &str, rules: QueueRules) -> Result<(), ClientError> {
        let operation = self.operation(queue);
        let request = ConfigureQueueRequest {
            queue: queue.to_owned(),
            rules: Some(rules),
            operation: Some(operation.id()),
        };
        self.queues(request, |mut client, request| async move { client.configure_queue(request).await })
            .await?;
        operation.answered();
        Ok(())
    }

    /// Pauses, resumes or cancels a queue.
    pub async fn set_queue_state(&self, queue: &str, state: QueueState) -> Result<(), ClientError> {
        let operation = self.operation(queue);
        let request = SetQueueStateRequest {
            queue: queue.to_owned(),
            state: state as i32,
            operation: Some(operation.id()),
        };
        self.queues(request, |mut client, request| async move { client.set_queue_state(request).await })
            .await?;
        operation.answered();
        Ok(())
    }

    /// Renews leases, and returns whether each is still held.
    pub async fn renew(
        &self,
        queue: &str,
        consumer: Consumer,
        leases: Vec<Lease>,
        lease_ms: u64,
    ) -> Result<Vec<bool>, ClientError> {
        let request = RenewRequest { queue: queue.to_owned(), consumer: Some(consumer), leases, lease_ms };
        let reply =
            self.queues(request, |mut client, request| async move { client.renew(request).await }).await?;
        Ok(reply.stands)
    }

    /// Lists a page of leased messages following `after`, optionally of one consumer. The last page is empty.
    pub async fn pending(
        &self,
        queue: &str,
        consumer: Option<u64>,
        after: Option<PendingMessage>,
    ) -> Result<Vec<PendingMessage>, ClientError> {
        let request = PendingRequest { queue: queue.to_owned(), consumer, limit: 0, after };
        let reply =
            self.queues(request, |mut client, request| async move { client.pending(request).await }).await?;
        Ok(reply.messages)
    }

    /// The first messages that are ready or delayed.
    pub async fn peek(&self, queue: &str, limit: u32) -> Result<Vec<v1::WaitingMessage>, ClientError> {
        let request = v1::PeekRequest { queue: queue.to_owned(), limit };
        Ok(self
            .queues(request, |mut client, request| async move { client.peek(request).await })
            .await?
            .messages)
    }

    /// A page of the dead letters following `after`. The last page is empty.
    pub async fn dead_letters(
        &self,
        queue: &str,
        after: Option<MessageId>,
    ) -> Result<Vec<DeadLetter>, ClientError> {
        let request = DeadRequest { queue: queue.to_owned(), limit: LETTERS, after };
        let reply =
            self.queues(request, |mut client, request| async move { client.dead(request).await }).await?;
        Ok(reply.letters)
    }

    /// Requeues dead letters up to the request's limit, and returns their number. Like `replay` and `purge`, it sets the
    /// operation id itself.
    pub async fn redrive(&self, request: RedriveRequest) -> Result<u64, ClientError> {
        let operation = self.operation(&request.queue);
        let request = RedriveRequest { operation: Some(operation.id()), ..request };
        let reply =
            self.queues(request, |mut client, request| async move { client.redrive(request).await }).await?;
        operation.answered();
        Ok(reply.redriven)
    }

    /// Requeues a batch of completed messages. To continue, pass the reply's `next` as `after`.
    pub async fn replay(&self, request: ReplayRequest) -> Result<ReplayReply, ClientError> {
        let operation = self.operation(&request.queue);
        let request = ReplayRequest { operation: Some(operation.id()), ..request };
        let reply =
            self.queues(request, |mut client, request| async move { client.replay(request).await }).await?;
        operation.answered();
        Ok(reply)
    }

    /// Deletes a batch of messages. To continue, pass the reply's `next` as `after`.
    pub async fn purge(&self, request: PurgeRequest) -> Result<PurgeReply, ClientError> {
        let operation = self.operation(&request.queue);
        let request = PurgeRequest { operation: Some(operation.id()), ..request };
        let reply =
            self.queues(request, |mut client, request| async move { client.purge(request).await }).await?;
        operation.answered();
        Ok(reply)
    }
}
