//! The `History` service: the changes of a job's published items.

use std::{sync::Arc, time::Duration};

use dolomedes_netproto::{
    admission::STALL_TIMEOUT,
    wire::v1::{self, history_server::History},
};
use dolomedes_results::{ItemLog, feed::Feed, timeline::Refusal};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    task::spawn_blocking,
    time::{Instant, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{Answer, Api, failed};
use crate::rpc::no_job;

/// The calls that read lines at a time. Each takes up to 100 MB of memory, and a copy of the job's lines on disk.
const MAX_READERS: usize = 4;
const BATCH_BYTES: usize = 64 << 10;
/// A client that takes no batch for this long loses its turn, if another waits for one.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);

type Sender = mpsc::Sender<Result<v1::ChangeBatch, Status>>;

#[derive(Clone)]
pub(super) struct HistoryService {
    api: Api,
    turns: Arc<Semaphore>,
    /// Each call that waits for a turn holds a receiver, which counts it until it is served or cancelled.
    waiting: watch::Sender<()>,
}

fn refused(refusal: Refusal) -> Status {
    Status::invalid_argument(refusal.to_string())
}

fn unavailable(error: anyhow::Error) -> Status {
    Status::unavailable(format!("the changes cannot be read: {error:#}"))
}

#[tonic::async_trait]
impl History for HistoryService {
    type ReadChangesStream = ReceiverStream<Result<v1::ChangeBatch, Status>>;

    async fn read_changes(
        &self,
        request: Request<v1::ReadChangesRequest>,
    ) -> Answer<Self::ReadChangesStream> {
        let request = request.into_inner();
        self.api.jobs.frontiers(&request.name).await.map_err(failed)?.ok_or_else(|| no_job(&request.name))?;
        let timeline = self.api.store.timeline(&request.name).await.map_err(unavailable)?;
        let span = timeline.select(&request).map_err(refused)?;

        // A follower mostly finds nothing new, and then costs no turn.
        let (sender, stream) = mpsc::channel(1);
        if span.steps.is_empty() {
            let _ = sender.try_send(Ok(v1::ChangeBatch { lines: Vec::new(), end: Some(span.end) }));
        } else {
            let this = self.clone();
            tokio::spawn(async move {
                let sent = tokio::select! {
                    sent = this.send(request, &sender) => sent,
                    () = sender.closed() => Ok(()),
                };
                if let Err(status) = sent {
                    let _ = sender.send_timeout(Err(status), STALL_TIMEOUT).await;
                }
            });
        }
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

impl HistoryService {
    pub(super) fn new(api: Api) -> Self {
        Self { api, turns: Arc::new(Semaphore::new(MAX_READERS)), waiting: watch::Sender::new(()) }
    }

    async fn send(&self, request: v1::ReadChangesRequest, sender: &Sender) -> Result<(), Status> {
        let waiting = self.waiting.subscribe();
        let turn = self.turns.clone().acquire_owned().await.map_err(|error| unavailable(error.into()))?;
        drop(waiting);
        let log = self.api.store.item_log(&request.name).await.map_err(unavailable)?;
        let span = log.timeline().select(&request).map_err(refused)?;
        let open =
            move || Ok(Reader { feed: Feed::open(&log, span, request, &mut |_| {})?, log, _turn: turn });
        let mut reader = compute(open).await?;

        loop {
            let batch;
            (batch, reader) = compute(move || Ok((reader.batch()?, reader))).await?;
            let is_last = batch.end.is_some();
            if !self.deliver(batch, sender).await || is_last {
                return Ok(());
            }
        }
    }

    /// Returns whether the client has taken the batch. Otherwise its stream ends without `end`, and it has to ask again.
    async fn deliver(&self, batch: v1::ChangeBatch, sender: &Sender) -> bool {
        let began = Instant::now();
        loop {
            match timeout(TURN_TIMEOUT, sender.reserve()).await {
                Ok(room) => return room.map(|room| room.send(Ok(batch))).is_ok(),
                Err(_) if self.waiting.receiver_count() > 0 || began.elapsed() >= STALL_TIMEOUT => {
                    return false;
                }
                Err(_) => {}
            }
        }
    }
}

async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> Result<T, Status> {
    let done = spawn_blocking(work).await.map_err(anyhow::Error::new).flatten();
    done.map_err(|error| Status::failed_precondition(format!("{error:#}")))
}

struct Reader {
    log: ItemLog,
    feed: Feed,
    /// It stays with the work, which goes on for a while if the client leaves.
    _turn: OwnedSemaphorePermit,
}

impl Reader {
    /// Blocks.
    fn batch(&mut self) -> anyhow::Result<v1::ChangeBatch> {
        let mut batch = v1::ChangeBatch::default();
        let mut bytes = 0;
        while bytes < BATCH_BYTES {
            let Some((entry, cursor)) = self.feed.next(&self.log)? else {
                batch.end = Some(self.feed.end().to_owned());
                break;
            };
            let json = serde_json::to_vec(&entry)?;
            bytes += json.len();
            batch.lines.push(v1::ResultLine { json: json.into(), cursor: cursor.to_string() });
        }
        Ok(batch)
    }
}
