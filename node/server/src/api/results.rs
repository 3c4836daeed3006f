//! The `Results` and `GoneItems` services: they read a job's output files on all nodes, from a cursor.

use std::collections::BTreeSet;

use dolomedes_netproto::wire::v1::{
    self, gone_items_server::GoneItems, records_server::Records as _, results_server::Results,
    rounds_server::Rounds as _,
};
use futures_util::future::join_all;
use tonic::{Code, Request, Response, Status};

use super::{
    Answer, Api, failed,
    jobs::{queue_name, rounds::RoundService},
    records::RecordService,
};
use crate::{results::cursor::Cursor, rpc::no_job};

/// What a reply holds before the line that exceeds it.
const REPLY_BYTES: usize = 2 << 20;

pub(super) struct ResultService(pub Api);

impl Api {
    /// The records of a job after `cursor`, for the node itself, which has no token.
    pub async fn pages(&self, name: &str, cursor: &str) -> Result<v1::ReadResultsReply, Status> {
        let kind = v1::ResultKind::Pages.into();
        let request = v1::ReadResultsRequest { name: name.to_owned(), kind, cursor: cursor.to_owned() };
        Ok(ResultService(self.clone()).read_results(Request::new(request)).await?.into_inner())
    }
}

#[tonic::async_trait]
impl Results for ResultService {
    async fn read_results(&self, request: Request<v1::ReadResultsRequest>) -> Answer<v1::ReadResultsReply> {
        self.read(request.into_inner(), false).await
    }

    async fn read_node_results(
        &self,
        request: Request<v1::ReadNodeResultsRequest>,
    ) -> Answer<v1::ReadNodeResultsReply> {
        self.read_here(request.into_inner(), false).await.map(Response::new)
    }
}

#[tonic::async_trait]
impl GoneItems for ResultService {
    async fn read_gone(&self, request: Request<v1::ReadResultsRequest>) -> Answer<v1::ReadResultsReply> {
        self.read(request.into_inner(), true).await
    }

    async fn read_node_gone(
        &self,
        request: Request<v1::ReadNodeResultsRequest>,
    ) -> Answer<v1::ReadNodeResultsReply> {
        self.read_here(request.into_inner(), true).await.map(Response::new)
    }
}

impl ResultService {
    /// `is_gone`: it reads gone.jsonl.
    async fn read(&self, read: v1::ReadResultsRequest, is_gone: bool) -> Answer<v1::ReadResultsReply> {
        let mut cursor: Cursor = read.cursor.parse()?;
        let holders = async || {
            let request = Request::new(v1::ListHandedOverRequest { job: read.name.clone() });
            RecordService(self.0.clone()).list_handed_over(request).await.map(Response::into_inner)
        };
        let before = holders().await?;
        let (node, queue) = (&self.0.node, queue_name(&read.name));
        let (info, _) = node
            .queue(node.group_of(&queue), &queue)
            .await
            .map_err(failed)?
            .ok_or_else(|| no_job(&read.name))?;
        let mut missing = info.counters.done + info.counters.dead;
        if is_gone {
            let request = Request::new(v1::ShowRoundRequest { name: read.name.clone() });
            missing += RoundService(self.0.clone()).show_round(request).await?.into_inner().past_results;
        }
        let mut located = self.0.store.locate(&read.name).await?;
        located.check_retention(&mut cursor, read.kind(), is_gone).await?;
        if read.kind() == v1::ResultKind::Items
            && located.lacks_part()
            && self.is_repaired(&read.name).await?
        {
            located.accept_missing_parts();
        }

        let ask = async |node| (node, located.read(&read, node, is_gone).await);
        let mut reply = v1::ReadResultsReply { is_final: true, ..Default::default() };
        let (mut bytes, mut origins) = (0, BTreeSet::new());
        for (node, answer) in join_all(self.0.node.members().into_keys().map(ask)).await {
            let answer = match answer {
                Ok(answer) => answer,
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
                for line in dolomedes_sink::part::split_lines(&part.data) {
                    if bytes >= REPLY_BYTES {
                        reply.has_more = true;
                        break;
                    }
                    let (end, line) = dolomedes_sink::part::split_kept(line);
                    let offset = cursor.offsets.entry(part.origin).or_default();
                    *offset = end.unwrap_or(*offset + line.len() as u64);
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
            let round = RoundService(self.0.clone()).show_round(request).await?.into_inner();
            missing = missing.saturating_sub(round.over_host_budget.unwrap_or(info.counters.dead));
        }
        let is_of_items = is_gone || read.kind() == v1::ResultKind::Items;
        if reply.is_final && missing > 0 && is_of_items && self.is_repaired(&read.name).await? {
            missing = 0;
        }
        reply.missing_records = if reply.is_final { missing } else { 0 };
        Ok(Response::new(reply))
    }

    /// Whether the current items are all there, whatever else is missing.
    async fn is_repaired(&self, job: &str) -> Result<bool, Status> {
        Ok(self.0.store.audit(job).await?.is_repaired())
    }

    async fn read_here(
        &self,
        request: v1::ReadNodeResultsRequest,
        is_gone: bool,
    ) -> Result<v1::ReadNodeResultsReply, Status> {
        let read = request.read.unwrap_or_default();
        self.0.store.locate(&read.name).await?.read(&read, request.node, is_gone).await
    }
}
