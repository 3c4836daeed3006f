//! Reads a part from the nodes that have it, for a member or for a client.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use dolomedes_netproto::{
    deadline::sending_time,
    wire::{
        Client, ClientError, Connection,
        v1::{self, copies_client::CopiesClient, copies_server::Copies as _},
    },
};
use dolomedes_sink::part::{Reader, Source};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Status};

use super::{
    Copies,
    plan::{View, head},
    slices,
};

/// Leaves room for a batch of blocks that ends with the longest line.
pub const MAX_REPLY_BYTES: usize = crate::rpc::MAX_FORWARDED_BYTES;
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The pauses before the only copy is asked again in the middle of a transfer. A tunnel returns within them.
const RETRY_DELAYS_S: [u64; 4] = [1, 2, 4, 8];
/// How long a reader waits for the last records of a job that has stopped.
const WRITING_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

fn client(to: Connection) -> CopiesClient<Connection> {
    CopiesClient::new(to).max_decoding_message_size(MAX_REPLY_BYTES)
}

/// A way to call ReadPart and ListCopies.
#[tonic::async_trait]
pub(crate) trait Caller: Clone + Send + Sync + 'static {
    async fn call(&self, request: v1::ReadPartRequest) -> Result<v1::ReadPartReply, String>;
    /// The parts of all jobs.
    async fn all_parts(&self) -> anyhow::Result<Vec<View>>;
}

#[tonic::async_trait]
impl Caller for Copies {
    async fn call(&self, request: v1::ReadPartRequest) -> Result<v1::ReadPartReply, String> {
        let reply = self.read_part(Request::new(request)).await;
        reply.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
    }

    async fn all_parts(&self) -> anyhow::Result<Vec<View>> {
        let listed = self.list_copies(Request::new(v1::ListCopiesRequest::default())).await;
        let reply = listed.map_err(|status| anyhow::anyhow!("{}", status.message()))?;
        Ok(reply.into_inner().parts.into_iter().map(View::from).collect())
    }
}

#[tonic::async_trait]
impl Caller for Client {
    async fn call(&self, request: v1::ReadPartRequest) -> Result<v1::ReadPartReply, String> {
        let call = |to| async { client(to).read_part(request.clone()).await };
        Ok(self.with_members(call).await.map_err(|error| error.to_string())?.into_inner())
    }

    async fn all_parts(&self) -> anyhow::Result<Vec<View>> {
        Ok(list(self, &v1::ListCopiesRequest::default()).await?)
    }
}

/// Calls ListCopies.
pub async fn list(client: &Client, request: &v1::ListCopiesRequest) -> Result<Vec<View>, ClientError> {
    let call = |to| async { self::client(to).list_copies(request.clone()).await };
    let reply = client.with_members(call).await?.into_inner();
    Ok(reply.parts.into_iter().map(View::from).collect())
}

/// The number of records that retention has removed from a job, and a time that they were all older than.
pub async fn removed(client: &Client, request: &v1::ListCopiesRequest) -> Result<(u64, u64), ClientError> {
    let mut records = 0;
    let mut cutoff_ms = 0;
    for part in &list(client, request).await? {
        let base = reader(client, part).base().await;
        records += base.removed;
        cutoff_ms = base.cutoff_ms.max(cutoff_ms);
    }
    Ok((records, cutoff_ms))
}

/// The copy on one node.
struct OnNode<C> {
    caller: C,
    request: v1::ReadPartRequest,
    is_only_copy: bool,
    /// The size of the next call. It is 0 until a call has succeeded, and after a failure.
    slice_bytes: AtomicU64,
}

impl<C: Caller> OnNode<C> {
    async fn read_slice(&self, ranges: Vec<v1::FileRange>) -> Result<Vec<Bytes>, String> {
        let bytes: u64 = ranges.iter().map(|range| range.bytes).sum();
        let request = v1::ReadPartRequest { ranges, ..self.request.clone() };
        let limit = self.slice_bytes.swap(0, Relaxed);
        let mut delays = RETRY_DELAYS_S.into_iter().filter(|_| self.is_only_copy && limit > 0);
        loop {
            let started = Instant::now();
            let cause =
                match timeout(READ_TIMEOUT + sending_time(bytes as usize), self.caller.call(request.clone()))
                    .await
                {
                    Ok(Ok(reply)) => {
                        self.slice_bytes.store(slices::next_limit(limit, bytes, started.elapsed()), Relaxed);
                        return Ok(reply.data);
                    }
                    Ok(Err(cause)) => cause,
                    Err(_) => return Err("it does not answer".to_owned()),
                };
            sleep(Duration::from_secs(delays.next().ok_or(cause)?)).await;
        }
    }
}

#[tonic::async_trait]
impl<C: Caller> Source for OnNode<C> {
    fn name(&self) -> String {
        format!("node {}", self.request.node)
    }

    async fn read(&self, ranges: Vec<v1::FileRange>) -> Result<Vec<Bytes>, String> {
        let mut contents = vec![Vec::new(); ranges.len()];
        let mut left: VecDeque<_> = ranges.into_iter().enumerate().collect();
        while !left.is_empty() {
            let (numbers, slice) =
                slices::take(&mut left, self.slice_bytes.load(Relaxed).max(slices::MIN_BYTES));
            for (number, data) in numbers.into_iter().zip(self.read_slice(slice).await?) {
                contents[number].extend_from_slice(&data);
            }
        }
        Ok(contents.into_iter().map(Bytes::from).collect())
    }

    async fn report_damage(&self) {
        // Otherwise its scrub finds it.
        let _ = timeout(
            READ_TIMEOUT,
            self.caller.call(v1::ReadPartRequest { verify: true, ..self.request.clone() }),
        )
        .await;
    }
}

fn source(caller: &impl Caller, id: &v1::PartId, node: u64, is_only_copy: bool) -> Arc<dyn Source> {
    let request = v1::ReadPartRequest { node, id: Some(id.clone()), ..Default::default() };
    Arc::new(OnNode { caller: caller.clone(), request, is_only_copy, slice_bytes: AtomicU64::new(0) })
}

/// Reads as much of a part as the nodes that answer have.
pub(crate) fn reader(caller: &impl Caller, view: &View) -> Reader {
    let mut copies = view.ranked();
    let best = view.best();
    copies.sort_by_key(|copy| {
        view.stored.iter().position(|listed| listed == *copy && head(listed) == best).unwrap_or(usize::MAX)
    });
    let sources =
        copies.iter().map(|copy| source(caller, &view.id(), copy.node, copies.len() == 1)).collect();
    let mut reader = Reader::new(sources, best);
    if let Some(end) = view.record.end {
        reader.limit = end.sequence;
        reader.head.records = reader.head.records.min(end.records);
    }
    reader
}

impl Copies {
    pub(super) fn sources(
        &self,
        id: &v1::PartId,
        nodes: impl IntoIterator<Item = u64>,
    ) -> Vec<Arc<dyn Source>> {
        nodes.into_iter().map(|node| source(self, id, node, false)).collect()
    }

    /// The parts of a job. Unless it is running, waits for their last records.
    pub(crate) async fn parts(&self, job: &str, is_running: bool) -> Result<Vec<View>, Status> {
        let deadline = Instant::now() + WRITING_TIMEOUT;
        loop {
            let request = Request::new(v1::ListCopiesRequest { job: job.to_owned(), ..Default::default() });
            let parts: Vec<View> =
                self.list_copies(request).await?.into_inner().parts.into_iter().map(View::from).collect();
            let may_close = |part: &View| {
                part.gap(is_running).is_some() && (part.is_copying || part.original().is_some())
            };
            if !parts.iter().any(may_close) || Instant::now() > deadline {
                return Ok(parts);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
