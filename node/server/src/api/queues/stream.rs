//! Streaming queue calls: pipelined puts and credit-based consumption. Both delegate to the unary calls.

use std::{future::ready, pin::Pin, sync::Arc, time::Duration};

use dolomedes_netproto::{
    call,
    wire::v1::{self, consume_reply::Reply, consume_request::Request as Ask},
};
use dolomedes_raft::group::Group;
use futures_util::{
    Stream, StreamExt as _,
    stream::{self, once},
};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{
    Api, QueuesClient,
    leases::{MAX_WAIT, claim, complete, renew},
    put::put as put_batch,
};
use crate::{
    api::{Answer, pass_stream_on},
    service::deposed,
};

/// Concurrent requests per put stream.
const PUTS: usize = 4;
/// Maximum outstanding credit, in messages.
const MAX_CREDIT: usize = 65_536;
/// Maximum messages per claim of a stream, and per key.
const CLAIM_MESSAGES: usize = 256;
const CLAIM_PER_KEY: usize = 64;
/// Buffered replies. A client that does not read them gets backpressure.
const AHEAD: usize = 4;

/// A response stream.
pub(super) type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// A request stream and its first item, which names the queue.
type Requests<T> = (T, Streaming<T>);

async fn first<T>(request: Request<Streaming<T>>) -> Result<Request<Requests<T>>, Status> {
    let (metadata, extensions, mut rest) = request.into_parts();
    let first = rest.message().await?;
    let first = first.ok_or_else(|| Status::invalid_argument("the stream ended before its first request"))?;
    Ok(Request::from_parts(metadata, extensions, (first, rest)))
}

/// Runs `Put` for each request.
pub(super) async fn put(
    api: &Api,
    request: Request<Streaming<v1::PutRequest>>,
) -> Answer<Replies<v1::PutReply>> {
    let request = first(request).await?;
    let queue: Arc<str> = request.get_ref().0.queue.as_str().into();
    let wakes = api.wakes.clone();
    let context = crate::observe::MessageContext::current();
    let here = |group: Group, (first, rest): Requests<v1::PutRequest>| async move {
        let execute = move |request: Result<v1::PutRequest, Status>| {
            let request = request.map(|request| context.attach(request));
            let (group, wakes, queue) = (group.clone(), wakes.clone(), queue.clone());
            async move {
                let mut request = request?;
                if request.queue.is_empty() {
                    request.queue = queue.to_string();
                } else if *request.queue != *queue {
                    return Err(Status::invalid_argument(format!(
                        "a stream serves one queue, here `{queue}`; open another stream for `{}`",
                        request.queue
                    )));
                }
                put_batch(&group, request, &wakes).await
            }
        };
        // The first request runs alone, because it may register its client and must not be overtaken meanwhile.
        let first = once(execute(Ok(first)));
        let replies: Replies<_> = first.chain(rest.map(execute).buffered(PUTS)).boxed();
        Ok(replies)
    };
    let there = |channel, request| async move {
        let (request, fault) = forwarded_requests(request);
        let replies = call!(channel, QueuesClient.put_stream(request)).await?.into_inner();
        Ok(Response::new(forwarded_replies(replies, fault)))
    };
    let group = api.node.group_of(&request.get_ref().0.queue);
    api.rpc.serve(group, request, here, there).await
}

/// Claims while there is credit, and serves the consumer's requests.
pub(super) async fn consume(
    api: &Api,
    request: Request<Streaming<v1::ConsumeRequest>>,
) -> Answer<Replies<v1::ConsumeReply>> {
    let request = first(request).await?;
    let Some(Ask::Subscribe(subscription)) = request.get_ref().0.request.clone() else {
        return Err(Status::invalid_argument("the first request of a consumer must be `subscribe`"));
    };
    let group = api.node.group_of(&subscription.queue);
    let here = |group: Group, (_, requests): Requests<v1::ConsumeRequest>| async move {
        let (sender, receiver) = mpsc::channel(AHEAD);
        let serving = ConsumerStream {
            group,
            api: api.clone(),
            subscription,
            credit: Semaphore::new(0),
            replies: sender,
        };
        // Ends on a leader change or when the consumer disconnects.
        tokio::spawn(serving.run(requests));
        let replies: Replies<_> = ReceiverStream::new(receiver).boxed();
        Ok(replies)
    };
    let there = |channel, request| async move {
        let (request, fault) = forwarded_requests(request);
        let replies = call!(channel, QueuesClient.consume(request)).await?.into_inner();
        Ok(Response::new(forwarded_replies(replies, fault)))
    };
    api.rpc.serve(group, request, here, there).await
}

/// One consumer's stream.
struct ConsumerStream {
    group: Group,
    api: Api,
    subscription: v1::Subscription,
    /// A permit for each message that may still be granted.
    credit: Semaphore,
    replies: mpsc::Sender<Result<v1::ConsumeReply, Status>>,
}

impl ConsumerStream {
    async fn run(self, requests: Streaming<v1::ConsumeRequest>) {
        let ended = tokio::select! {
            ended = self.answer(requests) => ended,
            ended = self.grant() => ended,
            error = deposed(&self.group) => Err(error.into()),
            () = self.replies.closed() => return,
        };
        if let Err(status) = ended {
            // The consumer may have disconnected.
            let _ = self.replies.send(Err(status)).await;
        }
    }

    async fn reply(&self, reply: Reply) -> Result<(), Status> {
        let gone = |_| Status::cancelled("the consumer has disconnected");
        self.replies.send(Ok(v1::ConsumeReply { reply: Some(reply) })).await.map_err(gone)
    }

    /// Serves requests until the consumer closes its side.
    async fn answer(&self, mut requests: Streaming<v1::ConsumeRequest>) -> Result<(), Status> {
        let v1::Subscription { queue, consumer, .. } = &self.subscription;
        while let Some(request) = requests.message().await? {
            let reply = match request.request {
                Some(Ask::Credit(more)) => {
                    let more = usize::try_from(more).unwrap_or(usize::MAX);
                    let open = self.credit.available_permits();
                    if more > MAX_CREDIT.saturating_sub(open) {
                        return Err(Status::invalid_argument(format!(
                            "cannot add credit for {more} messages: {open} are outstanding, and the limit is {MAX_CREDIT}"
                        )));
                    }
                    self.credit.add_permits(more);
                    continue;
                }
                Some(Ask::Renew(request)) => {
                    let request = v1::RenewRequest { queue: queue.clone(), consumer: *consumer, ..request };
                    Reply::Renewed(renew(&self.group, request).await?)
                }
                Some(Ask::Complete(request)) => {
                    let request =
                        v1::CompleteRequest { queue: queue.clone(), consumer: *consumer, ..request };
                    Reply::Completed(complete(&self.group, request, &self.api.wakes).await?)
                }
                Some(Ask::Subscribe(_)) => {
                    return Err(Status::invalid_argument("`subscribe` may be sent only once per stream"));
                }
                None => {
                    return Err(Status::invalid_argument("the request is empty or needs a newer release"));
                }
            };
            self.reply(reply).await?;
        }
        Ok(())
    }

    /// Sends grants until an error occurs.
    async fn grant(&self) -> Result<(), Status> {
        let v1::Subscription { queue, consumer, per_key, lease_ms } = &self.subscription;
        let per_key = usize::try_from(*per_key).unwrap_or(CLAIM_PER_KEY).clamp(1, CLAIM_PER_KEY);
        loop {
            let credit = self.take_credit().await?;
            let per_key = per_key.min(credit);
            let request = v1::ClaimRequest {
                queue: queue.clone(),
                consumer: *consumer,
                keys: (credit / per_key) as u32,
                per_key: per_key as u32,
                lease_ms: *lease_ms,
                wait_ms: MAX_WAIT.as_millis() as u64,
            };
            let claimed = claim(&self.api, &self.group, request).await?;
            let granted: usize = claimed.grants.iter().map(|grant| grant.messages.len()).sum();
            self.credit.add_permits(credit.saturating_sub(granted));
            for grant in claimed.grants {
                self.reply(Reply::Grant(grant)).await?;
            }
        }
    }

    /// Waits until there is credit, and takes as much of it as one claim can use.
    async fn take_credit(&self) -> Result<usize, Status> {
        let closed = |_| Status::internal("the consumer's credit is closed");
        self.credit.acquire().await.map_err(closed)?.forget();
        // No other task takes credit.
        let more = self.credit.available_permits().min(CLAIM_MESSAGES - 1);
        Ok(1 + self.credit.forget_permits(more))
    }
}

/// Returns the requests to forward, and a receiver for the error that ends them.
fn forwarded_requests<T: Send + 'static>(
    request: Request<Requests<T>>,
) -> (Request<impl Stream<Item = T> + Send + 'static>, oneshot::Receiver<Status>) {
    let (tell, fault) = oneshot::channel();
    let mut tell = Some(tell);
    let request = request.map(|(first, rest)| {
        let rest = tokio_stream::StreamExt::map_while(rest, move |next| match next {
            Ok(request) => Some(request),
            Err(status) => {
                // The receiver may have been dropped.
                let _ = tell.take().map(|tell| tell.send(status));
                None
            }
        });
        once(ready(first)).chain(rest)
    });
    (request, fault)
}

/// The leader's replies, followed by any error of the request stream.
fn forwarded_replies<T: Send + 'static>(
    replies: Streaming<T>,
    fault: oneshot::Receiver<Status>,
) -> Replies<T> {
    let replies = pass_stream_on(replies, AHEAD);
    let fault = async move { tokio::time::timeout(FAULT_TIMEOUT, fault).await.ok()?.ok().map(Err) };
    replies.chain(stream::iter([fault]).filter_map(|fault| fault)).boxed()
}

/// How long to wait for that error after the last reply.
const FAULT_TIMEOUT: Duration = Duration::from_secs(1);
