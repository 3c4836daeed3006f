//! The `Results` and `GoneItems` services: they read a job's output files on all nodes, from a cursor.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dolomedes_netproto::wire::v1::{
    self,
    gone_items_client::GoneItemsClient,
    gone_items_server::{GoneItems, GoneItemsServer},
    records_server::Records as _,
    results_client::ResultsClient,
    results_server::{Results, ResultsServer},
    rounds_server::Rounds as _,
};
use dolomedes_raft::{cluster::ClusterNode, command::QueueState};
use dolomedes_sink::part::Reader;
use futures_util::future::join_all;
use tonic::{Code, Request, Response, Status};

use super::{
    Api, Security, failed,
    jobs::{no_job, queue_name, rounds::RoundService},
    records::RecordService,
};
use crate::jobs::{
    FrontierName, Jobs, PartDir,
    copies::{plan::holder, reader},
    cursor::{Cursor, ForeignCursor, part_key, read_lines},
    export::local_reader,
};

const SINCE: u32 = 3;
/// What one node reads at a time, and what a reply holds, before the line that exceeds it.
const NODE_BYTES: u64 = 1 << 20;
const REPLY_BYTES: usize = 2 << 20;
/// Leaves room for the longest line, and for the cursors of the shortest.
pub const MAX_REPLY_BYTES: usize = 64 << 20;
/// A node may first wait for its last records.
const NODE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct ResultService(RecordService);

pub(super) fn service(api: Api, jobs: Arc<Jobs>) -> ResultsServer<ResultService> {
    ResultsServer::new(ResultService(RecordService { api, jobs }))
}

pub(super) fn gone_service(api: Api, jobs: Arc<Jobs>) -> GoneItemsServer<ResultService> {
    GoneItemsServer::new(ResultService(RecordService { api, jobs }))
}

/// Reads results for the node itself, which has no token.
pub struct ResultReader(ResultService);

impl ResultReader {
    /// For the jobs of `node`.
    pub fn new(node: Arc<ClusterNode>, security: Security, jobs: Arc<Jobs>) -> Self {
        let wakes = Arc::new(super::queues::Wakes::new(0));
        let api = Api { node, wakes, channels: Arc::default(), security, authority: None };
        Self(ResultService(RecordService { api, jobs }))
    }

    /// The records of a job after `cursor`.
    pub(crate) async fn pages(&self, name: &str, cursor: &str) -> Result<v1::ReadResultsReply, Status> {
        let kind = v1::ResultKind::Pages.into();
        let request = v1::ReadResultsRequest { name: name.to_owned(), kind, cursor: cursor.to_owned() };
        Ok(self.0.read_results(Request::new(request)).await?.into_inner())
    }
}

fn foreign(error: ForeignCursor) -> Status {
    Status::invalid_argument(error.to_string())
}

#[tonic::async_trait]
impl Results for ResultService {
    async fn read_results(
        &self,
        request: Request<v1::ReadResultsRequest>,
    ) -> Result<Response<v1::ReadResultsReply>, Status> {
        self.0.api.require(SINCE, "reading results").await?;
        self.read(request.into_inner(), false).await
    }

    async fn read_node_results(
        &self,
        request: Request<v1::ReadNodeResultsRequest>,
    ) -> Result<Response<v1::ReadNodeResultsReply>, Status> {
        let here = |request: v1::ReadNodeResultsRequest| self.read_here(request, false);
        let there = |channel, request| async move {
            ResultsClient::new(channel)
                .max_decoding_message_size(MAX_REPLY_BYTES)
                .read_node_results(request)
                .await
        };
        self.0.api.serve_on(self.server(request.get_ref().node), request, here, there).await
    }
}

#[tonic::async_trait]
impl GoneItems for ResultService {
    async fn read_gone(
        &self,
        request: Request<v1::ReadResultsRequest>,
    ) -> Result<Response<v1::ReadResultsReply>, Status> {
        self.0.api.require(dolomedes_raft::command::reconcile::SINCE, "reading current items").await?;
        self.read(request.into_inner(), true).await
    }

    async fn read_node_gone(
        &self,
        request: Request<v1::ReadNodeResultsRequest>,
    ) -> Result<Response<v1::ReadNodeResultsReply>, Status> {
        let here = |request: v1::ReadNodeResultsRequest| self.read_here(request, true);
        let there = |channel, request| async move {
            GoneItemsClient::new(channel)
                .max_decoding_message_size(MAX_REPLY_BYTES)
                .read_node_gone(request)
                .await
        };
        self.0.api.serve_on(self.server(request.get_ref().node), request, here, there).await
    }
}

impl ResultService {
    /// `is_gone`: it reads gone.jsonl.
    async fn read(
        &self,
        read: v1::ReadResultsRequest,
        is_gone: bool,
    ) -> Result<Response<v1::ReadResultsReply>, Status> {
        let mut cursor: Cursor = read.cursor.parse().map_err(foreign)?;
        let holders = async || {
            let request = Request::new(v1::ListHandedOverRequest { job: read.name.clone() });
            self.0.list_handed_over(request).await.map(Response::into_inner)
        };
        let before = holders().await?;
        let (node, queue) = (&self.0.api.node, queue_name(&read.name));
        let (info, _) = node
            .queue(node.group_of(&queue), &queue)
            .await
            .map_err(failed)?
            .ok_or_else(|| no_job(&read.name))?;
        let mut missing = info.counters.done + info.counters.dead;
        if is_gone {
            let request = Request::new(v1::ShowRoundRequest { name: read.name.clone() });
            missing += RoundService(self.0.api.clone()).show_round(request).await?.into_inner().past_results;
        }
        let located =
            if self.0.jobs.copies().is_some() { Some(self.locate(&read.name).await?) } else { None };
        let ask = async |node| {
            if let Some(located) = &located {
                return (node, located.read(&read, node, is_gone).await.map(Response::new));
            }
            let request = Request::new(v1::ReadNodeResultsRequest { read: Some(read.clone()), node });
            let answer = if is_gone { self.read_node_gone(request) } else { self.read_node_results(request) };
            let answer = tokio::time::timeout(NODE_TIMEOUT, answer).await;
            (node, answer.unwrap_or_else(|_| Err(Status::unavailable("it does not answer"))))
        };
        let mut reply = v1::ReadResultsReply { is_final: true, ..Default::default() };
        let (mut bytes, mut origins) = (0, BTreeSet::new());
        for (node, answer) in join_all(self.0.api.node.members().into_keys().map(ask)).await {
            let answer = match answer {
                Ok(answer) => answer.into_inner(),
                Err(status) if status.code() == Code::InvalidArgument => return Err(status),
                Err(status) => {
                    reply
                        .problems
                        .push(format!("the results on node {node} are unavailable: {}", status.message()));
                    reply.is_final = false;
                    continue;
                }
            };
            (reply.is_final, cursor.queue) = (reply.is_final && answer.is_final, Some(answer.queue));
            // During a hand-over, two nodes may send the same part.
            for part in answer.parts.into_iter().filter(|part| origins.insert(part.origin)) {
                reply.has_more |= part.has_more;
                missing = missing.saturating_sub(part.records);
                for line in part.data.split_inclusive(|byte| *byte == b'\n') {
                    if bytes >= REPLY_BYTES {
                        reply.has_more = true;
                        break;
                    }
                    *cursor.offsets.entry(part.origin).or_default() += line.len() as u64;
                    let line = v1::ResultLine {
                        json: part.data.slice_ref(line.trim_ascii_end()),
                        cursor: cursor.to_string(),
                    };
                    bytes += line.json.len() + line.cursor.len();
                    reply.lines.push(line);
                }
            }
        }
        // Or neither may.
        reply.is_final = reply.is_final && holders().await? == before;
        if reply.is_final && missing > 0 && info.exhausted_keys > 0 {
            let request = Request::new(v1::ShowRoundRequest { name: read.name.clone() });
            let round = RoundService(self.0.api.clone()).show_round(request).await?.into_inner();
            missing = missing.saturating_sub(round.over_host_budget.unwrap_or(info.counters.dead));
        }
        reply.missing_records = if reply.is_final { missing } else { 0 };
        Ok(Response::new(reply))
    }

    /// The node that answers for `node`. With copies, any member can.
    fn server(&self, node: u64) -> u64 {
        self.0.jobs.copies().map_or(node, |_| self.0.api.node.number())
    }

    /// The job's parts: all of them with copies, and otherwise those on this node.
    async fn locate(&self, name: &str) -> Result<Located, Status> {
        let jobs = &self.0.jobs;
        let frontiers = jobs.frontiers(name).await.map_err(failed)?.ok_or_else(|| no_job(name))?;
        let is_final = !matches!(frontiers.info.state, QueueState::Running | QueueState::Paused);
        let mut parts = Vec::new();
        if let Some(copies) = jobs.copies() {
            for view in copies.parts(name, !is_final).await? {
                let id = view.id();
                parts.push(Readable {
                    holder: holder(&view.record),
                    key: part_key(id.origin, FrontierName::new(&id.job).shard()),
                    reader: reader(&copies, &view),
                    gap: view.gap(!is_final),
                    is_copy: view.original().is_none(),
                });
            }
        } else {
            let unavailable = |error| Status::unavailable(format!("{error:#}"));
            for PartDir { job, part, path } in
                jobs.exportable(&frontiers, is_final).await.map_err(unavailable)?
            {
                let reader = tokio::task::spawn_blocking(move || local_reader(&[path])).await;
                let reader = reader.map_err(anyhow::Error::new).flatten().map_err(unavailable)?;
                parts.push(Readable {
                    holder: self.0.api.node.number(),
                    key: part_key(part.origin, job.shard()),
                    is_copy: reader.head.sequence == 0,
                    reader,
                    gap: None,
                });
            }
        }
        Ok(Located { queue: frontiers.info.id, is_final, parts })
    }

    async fn read_here(
        &self,
        request: v1::ReadNodeResultsRequest,
        is_gone: bool,
    ) -> Result<v1::ReadNodeResultsReply, Status> {
        let read = request.read.unwrap_or_default();
        self.locate(&read.name).await?.read(&read, request.node, is_gone).await
    }
}

struct Located {
    queue: u64,
    is_final: bool,
    parts: Vec<Readable>,
}

struct Readable {
    holder: u64,
    /// See [`part_key`].
    key: u64,
    reader: Reader,
    /// Why it cannot be read whole.
    gap: Option<String>,
    is_copy: bool,
}

impl Located {
    /// The next lines of the parts that `node` holds. A gap is an error once there are no lines before it.
    async fn read(
        &self,
        read: &v1::ReadResultsRequest,
        node: u64,
        is_gone: bool,
    ) -> Result<v1::ReadNodeResultsReply, Status> {
        let cursor: Cursor = read.cursor.parse().map_err(foreign)?;
        if cursor.queue.is_some_and(|queue| queue != self.queue) {
            return Err(foreign(ForeignCursor));
        }
        let file = match read.kind() {
            _ if is_gone => dolomedes_items::GONE_FILE,
            v1::ResultKind::Pages => "pages.jsonl",
            v1::ResultKind::Items => dolomedes_items::FILE,
        };
        let mut left = NODE_BYTES;
        let mut parts = Vec::new();
        let mut gap = None;
        for part in self.parts.iter().filter(|part| [node, 0].contains(&part.holder)) {
            let offset = cursor.offsets.get(&part.key).copied().unwrap_or(0);
            let lines = read_lines(&mut part.reader.clone(), file, offset, left, part.is_copy).await;
            let (data, has_more) = lines.map_err(|error| match error.downcast() {
                Ok(error) => foreign(error),
                Err(error) => Status::data_loss(format!("{error:#}")),
            })?;
            left = left.saturating_sub(data.len() as u64);
            gap = gap.or(part.gap.as_ref());
            let has_more = has_more || gap.is_some();
            parts.push(v1::PartLines {
                origin: part.key,
                data: data.into(),
                has_more,
                records: part.reader.head.records,
            });
        }
        if let Some(gap) = gap.filter(|_| left == NODE_BYTES) {
            return Err(Status::unavailable(gap));
        }
        Ok(v1::ReadNodeResultsReply { queue: self.queue, parts, is_final: self.is_final && gap.is_none() })
    }
}
