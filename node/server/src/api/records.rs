//! The gRPC service for the records that jobs keep on the nodes.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use dolomedes_netproto::wire::v1::{
    self, receive_request::Content, records_client::RecordsClient, records_server::Records,
};
use dolomedes_raft::{cluster::META, command::QueueState, group::Group, machine::read::QueueInfo};
use futures_util::future::try_join_all;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{Answer, Api, failed, jobs::queue_name, read, there};
use crate::{
    jobs::{PREFIX, Part, job_of, spec::check_name, worker},
    results::{copies, export, files::read_chunks, holders},
    rpc::{Traffic, no_job},
};

/// How long a hand-over may go without progress. That includes the fsync of a large file.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct RecordService(pub Api);

fn unavailable(error: anyhow::Error) -> Status {
    Status::unavailable(format!("{error:#}"))
}

/// Clients do not retry this code.
fn given_up(error: anyhow::Error) -> Status {
    Status::failed_precondition(format!("{error:#}"))
}

#[tonic::async_trait]
impl Records for RecordService {
    async fn list_held(&self, request: Request<v1::ListHeldRequest>) -> Answer<v1::ListPartsReply> {
        let here = |meta: Group, request: v1::ListHeldRequest| async move {
            meta.linearizable().await.map_err(failed)?;
            self.0.node.update_groups().await.map_err(Status::unavailable)?;
            // All groups at once, or the waits for their leaders would add up to the client's timeout.
            let mut groups = Vec::new();
            for group in self.0.node.queue_groups() {
                groups.push(self.held_in_group(group, request.node));
            }
            Ok(v1::ListPartsReply { parts: try_join_all(groups).await?.concat() })
        };
        self.0.rpc.serve(META, request, here, there!(RecordsClient.list_held)).await
    }

    async fn list_handed_over(
        &self,
        request: Request<v1::ListHandedOverRequest>,
    ) -> Answer<v1::ListPartsReply> {
        let here = |meta: Group, v1::ListHandedOverRequest { job }| async move {
            let frontiers = self.0.jobs.frontiers(&job).await.map_err(failed)?.ok_or_else(|| no_job(&job))?;
            read(&meta, move |state| {
                let mut parts = Vec::new();
                for (job, (_, queue)) in frontiers.all {
                    let mut holders: BTreeMap<u64, u64> = holders::recorded(state, &job, queue)?
                        .into_iter()
                        .map(|(origin, it)| (origin, it.node))
                        .collect();
                    for (origin, (record, _)) in copies::records::of_job(state, &job, queue)? {
                        holders.extend(record.end.map(|_| (origin, copies::plan::holder(&record))));
                    }
                    for (origin, holder) in holders {
                        let part = v1::JobPart { job: job.to_string(), origin, holder, ..Default::default() };
                        parts.extend((holder != origin && holder != 0).then_some(part));
                    }
                }
                Ok(v1::ListPartsReply { parts })
            })
            .await
        };
        self.0.rpc.serve(META, request, here, there!(RecordsClient.list_handed_over)).await
    }

    type HandOverStream = ReceiverStream<Result<v1::HandOverProgress, Status>>;

    async fn hand_over(&self, request: Request<v1::HandOverRequest>) -> Answer<Self::HandOverStream> {
        let here = |request: v1::HandOverRequest| async move {
            if !self.0.node.is_draining() {
                return Err(Status::unavailable(format!("node {} is not draining", request.holder)));
            }
            let part = self.part(&request.job, request.origin).await?;
            let (updates, stream) = mpsc::channel(1);
            // Goes on if the client disconnects.
            tokio::spawn(self.clone().send_with_progress(request, part, updates));
            Ok(ReceiverStream::new(stream))
        };
        self.0.rpc.serve_on(request.get_ref().holder, request, here, there!(RecordsClient.hand_over, 1)).await
    }

    async fn receive(&self, request: Request<Streaming<v1::ReceiveRequest>>) -> Answer<v1::ReceiveReply> {
        // A task of its own, so that a broken connection cannot interrupt it between two steps.
        let received = tokio::spawn(self.clone().accept(request.into_inner())).await;
        received.map_err(anyhow::Error::new).flatten().map_err(given_up)?;
        Ok(Response::new(v1::ReceiveReply {}))
    }

    type ExportStoredStream = export::Chunks;

    async fn export_stored(&self, request: Request<v1::ExportRequest>) -> Answer<export::Chunks> {
        let here = |request: v1::ExportRequest| async move {
            let chunks =
                export::of_directories(self.0.store.stored(&request.name).await.map_err(given_up)?).await?;
            Ok(self.0.rpc.paced(chunks, export::chunk_bytes))
        };
        let there = there!(RecordsClient.export_stored, export::CHUNKS_AHEAD);
        self.0.rpc.serve_on(request.get_ref().node, request, here, there).await
    }
}

impl RecordService {
    async fn part(&self, job: &str, origin: u64) -> Result<Part, Status> {
        let name = queue_name(job);
        let group = self.0.node.group_of(&name);
        let (info, _) = self.0.node.queue(group, &name).await.map_err(failed)?.ok_or_else(|| no_job(job))?;
        Ok(Part { job: (group, info.id), origin })
    }

    async fn held_in_group(&self, group: u32, holder: u64) -> Result<Vec<v1::JobPart>, Status> {
        let mut parts = Vec::new();
        for info in self.0.node.queues(group, PREFIX).await.map_err(failed)? {
            parts.extend(self.held(group, &info, holder).await.map_err(unavailable)?);
        }
        Ok(parts)
    }

    /// The parts of a job that `holder` has and that are not empty.
    async fn held(&self, group: u32, info: &QueueInfo, holder: u64) -> anyhow::Result<Vec<v1::JobPart>> {
        let (job, mut parts) = (info.name.trim_start_matches(PREFIX), Vec::new());
        for origin in holders::held_by(&self.0.store.recorded_holders(job, info.id).await?, holder) {
            let worker = worker(origin, (group, info.id));
            let consumer = self.0.node.consumer(group, worker).await?;
            let Some(records @ 1..) = consumer.map(|consumer| consumer.judged_upto) else { continue };
            let delivered = self.0.node.delivered_upto(group, worker).await?.min(records);
            let cancelled = info.state == QueueState::Cancelled;
            parts.push(v1::JobPart { job: job.to_owned(), origin, holder, records, delivered, cancelled });
        }
        Ok(parts)
    }

    async fn send_with_progress(
        self,
        request: v1::HandOverRequest,
        part: Part,
        updates: mpsc::Sender<Result<v1::HandOverProgress, Status>>,
    ) {
        let (report, progress) = watch::channel(v1::HandOverProgress::default());
        let mut sending = std::pin::pin!(self.send(&request, part, report));
        let sent = loop {
            match timeout(PROGRESS_INTERVAL, &mut sending).await {
                Ok(sent) => break sent,
                Err(_) => _ = updates.try_send(Ok(*progress.borrow())),
            }
        };
        let last = *progress.borrow();
        let _ = updates.send(sent.map(|()| last).map_err(given_up)).await;
    }

    async fn send(
        &self,
        v1::HandOverRequest { job, to, .. }: &v1::HandOverRequest,
        part: Part,
        report: watch::Sender<v1::HandOverProgress>,
    ) -> anyhow::Result<()> {
        let own = self.0.node.number();
        let address = self.0.rpc.address_of(*to).await.filter(|_| *to != own);
        let channel = self.0.rpc.channel(
            *to,
            &address.with_context(|| format!("there is no other node {to}"))?,
            Traffic::Bulk,
        )?;
        let _transit = self.0.supervisor.begin_transit(job, part).await?;
        if self.0.store.settle(job, part).await? != own {
            // An earlier call has succeeded.
            return Ok(());
        }
        let (offer, files) = self.0.store.offer(job, part).await?;
        report.send_modify(|progress| progress.total_bytes = offer.bytes);
        let (sender, messages) = mpsc::channel(export::CHUNKS_AHEAD);
        let mut call =
            Request::new(self.0.rpc.paced(ReceiverStream::new(messages), prost::Message::encoded_len));
        self.0.rpc.vouch(call.metadata_mut());
        let progress = report.subscribe();
        let reading = tokio::task::spawn_blocking(move || {
            let send = |content| sender.blocking_send(v1::ReceiveRequest { content: Some(content) }).is_ok();
            send(Content::Offer(offer));
            read_chunks(&files, |chunk| {
                report.send_modify(|progress| progress.sent_bytes += chunk.data.len() as u64);
                send(Content::Chunk(chunk))
            })
        });
        let mut receiver = RecordsClient::new(channel);
        let received = tokio::select! {
            received = receiver.receive(call) => received.map_err(|status| anyhow!("{}", status.message())),
            () = stalled(progress) => Err(anyhow!("no progress for {} s", STALL_TIMEOUT.as_secs())),
        };
        // Only the checkpoint tells the outcome, since the reply can be lost.
        if self.0.store.settle(job, part).await? == *to {
            tracing::info!(job, origin = part.origin, to, "handed over records");
            return Ok(());
        }
        if reading.is_finished() {
            reading.await??;
        }
        received.and(Err(anyhow!("the hand-over was overtaken by another change")))
    }

    async fn accept(self, mut messages: Streaming<v1::ReceiveRequest>) -> anyhow::Result<()> {
        let node = &self.0.node;
        ensure!(!node.is_draining(), "node {} is draining", node.number());
        ensure!(
            !crate::startup::worker::is_marked(node.dir().path()),
            "node {} is a worker, whose disk may be discarded",
            node.number()
        );
        let Some(Content::Offer(offer)) = next(&mut messages).await else {
            anyhow::bail!("the first message must be an offer")
        };
        check_name(job_of(&offer.job))?;
        let part =
            self.part(&offer.job, offer.origin).await.map_err(|status| anyhow!("{}", status.message()))?;
        ensure!(part.job.1 == offer.queue, "the job was deleted");
        let _transit = self.0.supervisor.begin_transit(&offer.job, part).await?;
        let (sender, chunks) = mpsc::channel(export::CHUNKS_AHEAD);
        // A stream that breaks leaves the copy incomplete, which `accept` reports.
        let forward = async move {
            while let Some(Content::Chunk(chunk)) = next(&mut messages).await
                && sender.send(chunk).await.is_ok()
            {}
        };
        tokio::join!(self.0.store.accept(part, offer, chunks), forward).0
    }
}

/// Returns once the progress has not changed for [`STALL_TIMEOUT`].
async fn stalled(progress: watch::Receiver<v1::HandOverProgress>) {
    let (mut last, mut since) = (*progress.borrow(), Instant::now());
    while since.elapsed() < STALL_TIMEOUT {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let current = *progress.borrow();
        if current != last {
            (last, since) = (current, Instant::now());
        }
    }
}

/// `None` if the stream has ended, broken or stalled.
async fn next(messages: &mut Streaming<v1::ReceiveRequest>) -> Option<Content> {
    timeout(STALL_TIMEOUT, messages.message()).await.ok()?.ok()??.content
}
