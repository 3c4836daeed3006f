//! Finds the parts of a job, and reads them as lines after a cursor or as the files of an export.

use std::sync::Arc;

use dolomedes_netproto::wire::v1::{self, copies_server::Copies as _};
use dolomedes_raft::command::{QueueState, shards::Query};
use dolomedes_sink::part::Reader;
use futures_util::future::join_all;
use tonic::{Request, Status};

use super::{
    Store,
    audit::{Audit, Hole},
    copies::{
        Copies,
        plan::{View, holder},
        reader,
    },
    cursor::{Cursor, ForeignCursor, part_key, read_lines},
    export::{self, Chunks, Input},
};
use crate::{
    jobs::{FrontierName, PREFIX, Part, Spec, worker},
    rpc::{failed, no_job},
};

/// What is read for one node at a time, before the line that exceeds it.
const NODE_BYTES: u64 = 1 << 20;

/// The parts of a job at one moment.
pub(crate) struct Located {
    queue: u64,
    is_final: bool,
    parts: Vec<Readable>,
}

pub(super) struct Readable {
    /// 0 if any node may answer for the part.
    pub holder: u64,
    /// See [`part_key`].
    pub key: u64,
    pub reader: Reader,
    /// Why the part cannot be read whole.
    pub gap: Option<String>,
    /// Whether a cursor may come from a fuller copy.
    pub may_be_short: bool,
}

impl Store {
    /// Compares what the job's frontier has accepted with what can be read.
    pub(crate) async fn audit(self: &Arc<Self>, job: &str) -> Result<Audit, Status> {
        let copies = self.copies();
        let name = format!("{PREFIX}{job}");
        let group = self.node.group_of(&name);
        let (info, spec) = self.node.queue(group, &name).await.map_err(failed)?.ok_or_else(|| no_job(job))?;
        let (loss_round, losses) = Spec::read(&spec).map_or_default(|it| (it.history.loss_round, it.losses));

        let (holes, records) = self.holes(&copies, job).await?;
        if holes.is_empty() && loss_round == 0 {
            return Ok(Audit::default());
        }
        let query = Query { survey: Some(Default::default()), ..Query::of(&name) };
        let surveyed = self.node.shard_report(group, query).await.map_err(failed)?.surveyed;
        let round = surveyed.map_or(0, |it| it.status.round);
        let results =
            self.results_of(job).await.map_err(|error| Status::unavailable(format!("{error:#}")))?;
        let is_finished = info.state == QueueState::Finished;
        Ok(Audit { holes, losses, loss_round, round, is_finished, has_all_records: records >= results })
    }

    /// Returns the records that can be read, too.
    async fn holes(&self, copies: &Copies, job: &str) -> Result<(Vec<Hole>, u64), Status> {
        let request = Request::new(v1::ListCopiesRequest { job: job.to_owned(), ..Default::default() });
        let (mut holes, mut records) = (Vec::new(), 0_u64);
        for view in copies.list_copies(request).await?.into_inner().parts.into_iter().map(View::from) {
            records = records.saturating_add(if view.is_void() { 0 } else { view.best().records });
            let Some(hole) = Hole::of(&view) else { continue };
            let part = Part::of(&view.id());
            let delivered =
                self.node.delivered_upto(part.job.0, worker(part.origin, part.job)).await.map_err(failed)?;
            holes.extend((!hole.is_delivered(delivered)).then_some(hole));
        }
        Ok((holes, records))
    }

    /// Prepares to read the lines of a job.
    pub(crate) async fn locate(self: &Arc<Self>, job: &str) -> Result<Located, Status> {
        let frontiers = self.jobs.frontiers(job).await.map_err(failed)?.ok_or_else(|| no_job(job))?;
        let is_final = !matches!(frontiers.info.state, QueueState::Running | QueueState::Paused);
        let parts = self.readable(job, is_final).await?;
        Ok(Located { queue: frontiers.info.id, is_final, parts })
    }

    /// The output files of the parts that `node` holds.
    pub(crate) async fn export(self: &Arc<Self>, job: &str, node: u64) -> Result<Chunks, Status> {
        let found = self.jobs.frontiers(job).await.map_err(|error| Status::unavailable(error.to_string()))?;
        let frontiers = found.ok_or_else(|| no_job(job))?;
        if node != self.node.number() && self.rpc.address_of(node).await.is_none() {
            return Err(Status::not_found(format!("there is no node {node}")));
        }

        let mut parts = self.readable(job, frontiers.info.state != QueueState::Running).await?;
        parts.retain(|part| [node, 0].contains(&part.holder));
        let gap = parts.iter().find_map(|part| part.gap.clone());
        Ok(export::stream(parts.into_iter().map(|part| Input::Checked(Box::new(part.reader))).collect(), gap))
    }

    /// All parts of a job. If the job has stopped, waits for their last records.
    async fn readable(self: &Arc<Self>, job: &str, has_stopped: bool) -> Result<Vec<Readable>, Status> {
        let copies = self.copies();

        let mut parts = Vec::new();
        for view in copies.parts(job, !has_stopped).await? {
            let id = view.id();
            parts.push(Readable {
                holder: holder(&view.record),
                key: part_key(id.origin, FrontierName::new(&id.job).shard()),
                reader: reader(&copies, &view),
                gap: view.gap(!has_stopped),
                may_be_short: view.original().is_none(),
            });
        }
        Ok(parts)
    }
}

fn file_name(kind: v1::ResultKind, is_gone: bool) -> &'static str {
    match kind {
        _ if is_gone => dolomedes_results::GONE_FILE,
        v1::ResultKind::Pages => "pages.jsonl",
        v1::ResultKind::Items => dolomedes_results::ITEMS_FILE,
    }
}

impl Located {
    /// Whether some part cannot be read whole, because its writer does not answer.
    pub(crate) fn lacks_part(&self) -> bool {
        self.parts.iter().any(|part| part.gap.is_some() && part.may_be_short)
    }

    /// Does without such parts, for a reader that needs only what a later round has written again.
    pub(crate) fn accept_missing_parts(&mut self) {
        self.parts.iter_mut().filter(|part| part.may_be_short).for_each(|part| part.gap = None);
    }

    /// See [`Cursor::check_retention`].
    pub(crate) async fn check_retention(
        &mut self,
        cursor: &mut Cursor,
        kind: v1::ResultKind,
        is_gone: bool,
    ) -> Result<(), Status> {
        let keys = Vec::from_iter(self.parts.iter().map(|part| part.key));
        let bases = join_all(self.parts.iter_mut().map(|part| part.reader.base())).await;
        let is_only_part = keys.len() == 1;
        for (key, base) in keys.into_iter().zip(bases) {
            if let Err(expired) = cursor.check_retention(key, file_name(kind, is_gone), &base, is_only_part) {
                return Err(Status::invalid_argument(expired.to_string()));
            }
        }
        Ok(())
    }

    /// The next lines of the parts that `node` holds. A gap is an error once there are no lines before it.
    pub(crate) async fn read(
        &self,
        read: &v1::ReadResultsRequest,
        node: u64,
        is_gone: bool,
    ) -> Result<v1::ReadNodeResultsReply, Status> {
        let cursor: Cursor = read.cursor.parse()?;
        if cursor.queue.is_some_and(|queue| queue != self.queue) {
            return Err(ForeignCursor.into());
        }
        let file = file_name(read.kind(), is_gone);

        let mut left = NODE_BYTES;
        let mut parts = Vec::new();
        let mut gap = None;
        for part in self.parts.iter().filter(|part| [node, 0].contains(&part.holder)) {
            let reader = &part.reader;
            let offset = cursor.offsets.get(&part.key).copied().unwrap_or(0);
            let (data, has_more) =
                match read_lines(&mut reader.clone(), file, offset, left, part.may_be_short).await {
                    Ok(lines) => lines,
                    Err(error) if error.is::<ForeignCursor>() => return Err(ForeignCursor.into()),
                    Err(error) => return Err(Status::data_loss(format!("{error:#}"))),
                };
            left = left.saturating_sub(data.len() as u64);
            gap = gap.or(part.gap.as_ref());
            let (has_more, records) = (has_more || gap.is_some(), reader.head.records);
            parts.push(v1::PartLines { origin: part.key, data: data.into(), has_more, records });
        }

        if left == NODE_BYTES
            && let Some(gap) = gap
        {
            return Err(Status::unavailable(gap));
        }
        Ok(v1::ReadNodeResultsReply { queue: self.queue, parts, is_final: self.is_final && gap.is_none() })
    }
}
