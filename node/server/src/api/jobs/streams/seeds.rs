//! `--seeds-from`. The job is a consumer group of its stream. An entry without a usable URL stays pending, and is a shortfall of the
//! job until the user acknowledges it.

use std::{convert::Infallible, time::Duration};

use anyhow::{anyhow, ensure};
use bytes::Bytes;
use dolomedes_netproto::wire::v1::{self, jobs_server::Jobs as _};
use dolomedes_raft::command::{
    Command,
    shortfalls::SetShortfall,
    streams::{Action, Deliver, Entry, Fault, Id, Ids, Op, Outcome, Position, Range, decode_fields},
};
use dolomedes_results::fault::shortfall::Kind;
use tokio::time::{sleep, timeout};
use tonic::Request;

use super::{Bridge, INTERVAL};
use crate::api::{
    Api,
    jobs::{JobService, queue_name},
};

const BATCH: u64 = 1_000;
/// How soon an acknowledgement by the user is noticed.
const RECOUNT: Duration = Duration::from_secs(5);
/// That of the seed file is 0.
const SHORTFALL: u128 = 1;

fn op(job: &str, key: Bytes, action: Action) -> Op {
    Op { group: Some(queue_name(job).into()), consumer: Some("dolomedes".into()), ..Op::new(key, action) }
}

/// Deletes the group of a job, so that a new one of its name starts at the beginning.
pub(in crate::api::jobs) async fn forget(api: &Api, job: &str, key: String) -> anyhow::Result<()> {
    api.streams.run_one(op(job, key.into(), Action::DeleteGroup(()))).await?;
    Ok(())
}

pub(super) async fn take(api: &Api, bridge: &Bridge) -> anyhow::Result<Infallible> {
    let reader = Reader { api, bridge };
    reader
        .run(Action::CreateGroup(Position { after: Some(Id::MIN), entries_read: None, creates_stream: true }))
        .await?;

    // An earlier reader may have stopped between reading and adding.
    let mut after = Id::MIN;
    loop {
        let entries = reader.run(Action::Redeliver(Range::after(after, BATCH))).await?.entries;
        let Some(last) = entries.last() else { break };
        after = last.id;
        reader.add(entries).await?;
    }

    let mut reported = None;
    loop {
        let ticket = api.streams.ticket([&bridge.key]);
        let entries = reader.run(Action::Deliver(Deliver { count: BATCH, no_ack: false })).await?.entries;
        let is_idle = entries.is_empty();
        let is_full = entries.len() as u64 == BATCH;
        reader.add(entries).await?;
        reader.report(&mut reported).await?;
        bridge.has_worked(api);

        if is_idle {
            let max_wait = if reported > Some(0) { RECOUNT } else { Duration::MAX };
            let _ = timeout(max_wait, api.streams.wait(ticket)).await;
        } else if !is_full {
            // Each batch may end a round of the job, so a trickle is gathered.
            sleep(INTERVAL).await;
        }
    }
}

struct Reader<'a> {
    api: &'a Api,
    bridge: &'a Bridge,
}

impl Reader<'_> {
    async fn run(&self, action: Action) -> anyhow::Result<Outcome> {
        let outcome = self.api.streams.run_one(op(&self.bridge.job, self.bridge.key.clone(), action)).await?;
        ensure!(
            matches!(outcome.fault(), Fault::None | Fault::GroupExists),
            "the job's group cannot be read"
        );
        Ok(outcome)
    }

    async fn add(&self, entries: Vec<Entry>) -> anyhow::Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let seeds = entries.iter().map(|entry| url(entry).unwrap_or_default()).collect();
        let request = v1::AddSeedsRequest { name: self.bridge.job.clone(), seeds, ..Default::default() };
        let reply = JobService(self.api.clone()).add_seeds(Request::new(request)).await;
        let rejected = reply.map_err(|status| anyhow!("{}", status.message()))?.into_inner().rejected;

        let mut ids = Vec::new();
        for (index, entry) in (0..).zip(entries) {
            match rejected.iter().find(|seed| seed.index == index) {
                Some(seed) => {
                    tracing::warn!(job = self.bridge.job, entry = %entry.id, "the entry has no usable field `url`: {}", seed.reason)
                }
                None => ids.push(entry.id),
            }
        }
        self.run(Action::Acknowledge(Ids { ids })).await.map(drop)
    }

    /// Keeps the job's shortfall equal to the number of pending entries.
    async fn report(&self, reported: &mut Option<u64>) -> anyhow::Result<()> {
        let Outcome { groups, ids, .. } = self.run(Action::DescribeGroup(())).await?;
        let count = groups.first().map_or(0, |group| group.pending_count);
        if *reported == Some(count) {
            return Ok(());
        }

        let first = ids.first().copied().unwrap_or_default();
        let text = format!("{count} entries of --seeds-from have no usable `url`, such as {first}");
        let (group, queue) = self.bridge.id;
        let shortfall = Kind::Seeds.at("", &text);
        let set = SetShortfall { queue, subject: SHORTFALL.into(), shortfall, clear: count == 0 };
        self.api.node.submit(group, Command::SetShortfall(set)).await?;
        *reported = Some(count);
        Ok(())
    }
}

fn url(entry: &Entry) -> Option<String> {
    let parts = decode_fields(entry.fields.as_ref()?).ok()?;
    let [_, value] = parts.as_chunks().0.iter().find(|[name, _]| name == "url")?;
    String::from_utf8(value.to_vec()).ok()
}
