//! `job export`: gathers the records of all nodes in one directory.

mod files;
mod superseded;

use std::{
    cell::Cell,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use dolomedes_netproto::{
    call,
    wire::{
        Client, ClientError,
        v1::{self, records_client::RecordsClient},
    },
};
use dolomedes_results::{ITEMS_FILE as ITEMS, PUBLICATION_FILE};
use dolomedes_server::results::{
    copies,
    export::{self, INCOMPLETE},
};
use dolomedes_sink::sink::OutDir;
use futures_util::{Stream, StreamExt as _};
use indicatif::{HumanBytes, HumanCount};
use serde_json::{Value, json};

use self::files::Files;
use super::{refresh, sinks::has_remote_sinks};
use crate::cli::{cluster::health, items::publication_of_job};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const PAGES: &str = "pages.jsonl";
/// The files that combine the lines of all nodes.
const COMBINED: [&str; 4] =
    [PAGES, ITEMS, dolomedes_results::GONE_FILE, dolomedes_sink::record::SKIPPED_FILE];
/// `--partial` does not wait for a node that has sent no heartbeat for this long.
const HEARTBEAT_TIMEOUT_MS: u64 = 3_000;

/// The nodes whose files are received at once.
const CONCURRENT_NODES: usize = 8;

/// The bytes that all sources have sent, and when that was last shown.
struct Progress(Cell<(u64, Instant)>);

impl Progress {
    fn new() -> Self {
        Self(Cell::new((0, Instant::now())))
    }

    fn add(&self, bytes: usize) {
        let (mut total, mut shown_at) = self.0.get();
        total += bytes as u64;
        if shown_at.elapsed() >= PROGRESS_INTERVAL {
            shown_at = Instant::now();
            eprintln!("exporting: {} so far", HumanBytes(total));
        }
        self.0.set((total, shown_at));
    }
}

/// The totals of an export.
pub(super) struct ExportCounts {
    out: PathBuf,
    records: u64,
    /// Including those that retention has removed, and the superseded ones, since a URL in a chain of redirects can be completed more than once.
    received: u64,
    bytes: u64,
    files: usize,
    /// `None` without a quorum.
    job: Option<v1::Job>,
    round: v1::Round,
    /// The nodes that were left out, and why.
    missing: Vec<(u64, String)>,
    /// Upper bounds on the records that were lost with nodes and not fetched again, and on those that the operator has given up.
    lost: u64,
    waived: u64,
}

impl ExportCounts {
    fn has_ended(&self) -> bool {
        self.job
            .as_ref()
            .is_some_and(|job| matches!(job.state(), v1::JobState::Finished | v1::JobState::Cancelled))
    }

    /// A lower bound on the records that are on missing nodes, or that removed nodes took with them. The counters of a running
    /// job are ahead of its files, so for it only a recorded loss counts.
    fn missing_records(&self) -> u64 {
        let Some(job) = &self.job else { return 0 };
        let counts = job.counts.unwrap_or_default();
        let failed = counts.dead.saturating_sub(self.round.over_host_budget.unwrap_or(counts.dead));
        let lacking = (counts.done + failed + self.round.past_results).saturating_sub(self.received);
        if is_running(job) && self.missing.is_empty() {
            lacking.min(self.lost + self.waived)
        } else {
            lacking
        }
    }

    /// Whether only `cluster remove --exported` can have taken records away. Otherwise their pages were fetched again.
    fn is_waived(&self) -> bool {
        (self.lost == 0 || self.missing_records() <= self.waived)
            && self
                .job
                .as_ref()
                .is_some_and(|job| job.state() != v1::JobState::Cancelled && !has_remote_sinks(job))
    }

    fn shortfall(&self) -> Option<String> {
        let count = Some(self.missing_records()).filter(|count| *count > 0)?;
        let hint = match (self.missing.is_empty(), self.job.as_ref().is_some_and(has_remote_sinks)) {
            (true, true) => "; they were on removed nodes, so look in the remote sinks",
            (true, false) => "; they were on removed nodes",
            (false, _) => "",
        };
        Some(format!("at least {} records are not in this export{hint}", HumanCount(count)))
    }

    pub(super) fn text(&self) -> String {
        let note = match &self.job {
            None => "; the cluster has no quorum, so the number of missing records is unknown",
            Some(_) if self.has_ended() => "",
            Some(_) => "; the job has not ended, so more records will follow",
        };
        let (records, bytes) = (HumanCount(self.records), HumanBytes(self.bytes));
        let mut lines = vec![format!(
            "{records} records, {bytes} in {} files under {}{note}",
            self.files,
            self.out.display()
        )];
        lines.extend(
            self.missing.iter().map(|(node, why)| format!("missing: the records of node {node}: {why}")),
        );
        lines.extend(self.shortfall());
        lines.join("\n")
    }

    pub(super) fn json(&self) -> Value {
        let missing: Value =
            self.missing.iter().map(|(node, why)| json!({"node": node, "error": why})).collect();
        json!({
            "records": self.records, "bytes": self.bytes, "files": self.files, "out": self.out,
            "complete": self.has_ended() && self.missing.is_empty() && self.missing_records() == 0,
            "missing": missing, "missing_records": self.job.is_some().then(|| self.missing_records()),
        })
    }
}

fn is_running(job: &v1::Job) -> bool {
    matches!(job.state(), v1::JobState::Running | v1::JobState::Failed)
}

/// Gathers the records of the job `name` under `out`. Unless `partial` is set, fails if some are missing.
pub(super) async fn download(
    client: &Client,
    name: &str,
    out: &Path,
    replace: bool,
    replace_originals: bool,
    partial: bool,
) -> anyhow::Result<ExportCounts> {
    let (mut job, nodes) = sources(client, name, partial).await?;
    let mut round = if job.is_some() { refresh::round(client, name).await? } else { v1::Round::default() };
    if round.past_results > 0 {
        // Read again, so that a URL that has just come due is not counted twice.
        job = Some(client.show_job(name).await?);
        round.over_host_budget = refresh::round(client, name).await?.over_host_budget;
    }
    // It comes before the lines, so that the export has all that it publishes.
    let publication = if job.is_some() { publication_of_job(client, name).await? } else { None };
    let holders = if job.is_some() { handed_over(client, name).await? } else { Vec::new() };
    let request = v1::ListCopiesRequest { job: name.to_owned(), ..Default::default() };
    let parts = if job.is_some() { copies::list(client, &request).await? } else { Vec::new() };
    let out = std::path::absolute(out).context("--out")?;
    let locked = OutDir::lock(&out)?;
    for file in COMBINED.map(|name| out.join(name)) {
        ensure!(
            replace || !file.exists(),
            "`{}` exists; choose another --out, or pass --replace",
            file.display()
        );
    }
    locked.claim_for_export(name)?;
    let (mut files, mut missing) = (Files::new(out.clone())?, Vec::new());
    let up: Vec<u64> = nodes.iter().filter(|(_, down)| down.is_none()).map(|(id, _)| *id).collect();
    let (progress, has_quorum) = (&Progress::new(), job.is_some());
    let sources =
        Vec::from_iter(nodes.into_iter().enumerate().map(|(number, node)| (node, files.for_source(number))));
    let downloads = futures_util::stream::iter(sources).map(|((id, down), mut own)| async move {
        let received = match down.filter(|_| partial && !has_quorum) {
            Some(why) => Ok(Err(why)),
            None => receive(client, name, id, has_quorum, &mut own, progress).await,
        };
        (id, own, received)
    });
    let mut downloads = downloads.buffered(CONCURRENT_NODES);
    while let Some((id, own, received)) = downloads.next().await {
        files.absorb(&own)?;
        if let Err(why) = received? {
            ensure!(
                partial,
                "the records of node {id} are unavailable: {why}. If the node is down, start it and export again. \
                 Pass --partial to export the rest. If the node is permanently lost, `dolomedes cluster remove {id} --dry-run` says \
                 what its removal would cost"
            );
            missing.push((id, why));
        }
    }
    if job.is_none() {
        add_copies(client, name, &up, &mut missing, &mut files).await?;
    }
    ensure!(
        job.is_none() || holders == handed_over(client, name).await?,
        "records moved between nodes during the export; run it again"
    );
    let (received, records) = files.count_records()?;
    let (removed, cutoff_ms) =
        if has_quorum && round.past_results > 0 { copies::removed(client, &request).await? } else { (0, 0) };
    ensure!(
        job.is_some() || records > 0,
        "the cluster has no quorum, and no node that is up has records of a job `{name}`"
    );
    let lost = parts.iter().map(|part| part.record.lost).sum();
    let waived = parts.iter().map(|part| part.record.waived).sum();
    let mut counts = ExportCounts {
        out,
        records,
        received: received + removed,
        bytes: 0,
        files: files.lengths.len(),
        job,
        round,
        missing,
        lost,
        waived,
    };
    if let Some(shortfall) = counts.shortfall().filter(|_| !partial && !counts.is_waived()) {
        bail!("{shortfall}; pass --partial to export the rest");
    }
    let lacks_records = counts.job.is_none() || !counts.missing.is_empty() || counts.missing_records() > 0;
    let has_shrunk = !counts.has_ended() && files.lacks_earlier_records(name, cutoff_ms)?;
    ensure!(
        !(lacks_records || has_shrunk) || !counts.out.join(PAGES).exists(),
        "the earlier export may be the only copy of records that this one lacks; choose another --out"
    );
    ensure!(
        replace_originals || !files.replaces_originals(name, cutoff_ms)?,
        "the earlier export is the only copy of pages that were lost and fetched again; choose another --out, or pass --replace-originals"
    );
    if let Some(publication) = publication {
        let mut stored = Vec::new();
        publication.write_to(&mut stored)?;
        files.begin(PUBLICATION_FILE)?;
        files.append(PUBLICATION_FILE, &stored)?;
        counts.files += 1;
    }
    files.adopt_earlier(name)?;
    counts.bytes = files.complete()?;
    if replace {
        files.remove_stale()?;
    }
    Ok(counts)
}

/// The job, unless `partial` has to do without a quorum, and the members, each with the reason if it is down.
async fn sources(
    client: &Client,
    name: &str,
    partial: bool,
) -> anyhow::Result<(Option<v1::Job>, Vec<(u64, Option<String>)>)> {
    let silence = |ms: u64| format!("no heartbeat for {} s", ms / 1_000);
    let error = match client.show_job(name).await {
        Ok(job) => {
            let down = |node: v1::Node| {
                (node.id, (node.silent_ms > HEARTBEAT_TIMEOUT_MS).then(|| silence(node.silent_ms)))
            };
            return Ok((Some(job), client.status().await?.nodes.into_iter().map(down).collect()));
        }
        Err(error @ ClientError::NoAnswer { .. }) => error,
        Err(error) => return Err(error.into()),
    };
    let advice = "if the cluster has lost its quorum, pass --partial and the --data-dir of a node that is up";
    let nodes =
        if partial { health::fetch(client).await.map_or_default(|health| health.nodes) } else { Vec::new() };
    ensure!(!nodes.is_empty(), "{error}; {advice}");
    Ok((None, nodes.into_iter().map(|node| (node.id, (!node.up).then(|| silence(node.silent_ms)))).collect()))
}

/// The parts that have changed their holder.
async fn handed_over(client: &Client, job: &str) -> anyhow::Result<Vec<v1::JobPart>> {
    let call =
        |to| call!(to, RecordsClient.list_handed_over(v1::ListHandedOverRequest { job: job.to_owned() }));
    Ok(client.with_members(call).await?.into_inner().parts)
}

/// Adds what the nodes that are `up` have copied from the `missing` ones.
async fn add_copies(
    client: &Client,
    name: &str,
    up: &[u64],
    missing: &mut [(u64, String)],
    files: &mut Files,
) -> anyhow::Result<()> {
    let (origins, stored) = match copies::export_survivors(client, name, up).await {
        Ok((origins, chunks)) => (origins, add(chunks, files).await?),
        Err(error) => (Vec::new(), Err(error.to_string())),
    };
    for (node, why) in missing {
        match &stored {
            Ok(()) if origins.contains(node) => {
                why.push_str("; a copy is exported in their place, which may lack the newest")
            }
            Ok(()) => {}
            Err(cause) => *why += &format!("; not all copies could be read: {cause}"),
        }
    }
    Ok(())
}

/// Downloads a node's files. The outer error is local; the inner one is the node's.
async fn receive(
    client: &Client,
    name: &str,
    node: u64,
    has_quorum: bool,
    files: &mut Files,
    progress: &Progress,
) -> anyhow::Result<Result<(), String>> {
    let stored = |connection| async move {
        let request = v1::ExportRequest { name: name.to_owned(), node };
        Ok(RecordsClient::new(connection).export_stored(request).await?.into_inner())
    };
    let stream =
        if has_quorum { client.export_job(name, node).await } else { client.with_members(stored).await };
    match stream {
        Ok(stream) => store(stream, files, progress).await,
        Err(error) => Ok(Err(error.to_string())),
    }
}

/// `job salvage`. Returns what to print.
pub(super) async fn salvage(
    name: &str,
    data_dirs: &[PathBuf],
    out: &Path,
    partial: bool,
    as_json: bool,
) -> anyhow::Result<String> {
    let chunks = export::salvage(name, data_dirs)?;
    let out = std::path::absolute(out).context("--out")?;
    let locked = OutDir::lock(&out)?;
    ensure!(
        COMBINED.iter().all(|file| !out.join(file).exists()),
        "`{}` has results already; choose another --out",
        out.display()
    );
    locked.claim_for_export(name)?;
    let mut files = Files::new(out.clone())?;
    let damage = add(chunks, &mut files).await?.err();
    if let Some(damage) = &damage {
        ensure!(
            partial,
            "{damage}; add the --data-dir of another node, or pass --partial to export the rest"
        );
        eprintln!("warning: {damage}");
    }
    let (_, records) = files.count_records()?;
    let bytes = files.complete()?;
    if as_json {
        return Ok(json!({"records": records, "bytes": bytes, "out": out, "damage": damage}).to_string());
    }
    Ok(format!(
        "{} records, {} under {}; without the cluster, it is unknown whether the job has more",
        HumanCount(records),
        HumanBytes(bytes),
        out.display()
    ))
}

/// Adds the chunks of one more source to the files. The errors are those of [`receive`].
async fn add(stream: export::Chunks, files: &mut Files) -> anyhow::Result<Result<(), String>> {
    let mut own = files.for_source(0);
    let stored = store(stream, &mut own, &Progress::new()).await?;
    files.absorb(&own)?;
    Ok(stored)
}

/// Writes the chunks of one source to its own files. They are empty again if it breaks off.
async fn store(
    mut stream: impl Stream<Item = Result<v1::ExportChunk, tonic::Status>> + Unpin,
    files: &mut Files,
    progress: &Progress,
) -> anyhow::Result<Result<(), String>> {
    let mut last = String::new();
    loop {
        let v1::ExportChunk { file, data } = match stream.next().await.transpose() {
            Ok(Some(chunk)) => chunk,
            Ok(None) => return Ok(Ok(())),
            Err(status) => {
                if status.code() != INCOMPLETE {
                    files.clear();
                }
                return Ok(Err(status.message().to_owned()));
            }
        };
        progress.add(data.len());
        if file != last {
            files.begin(&file)?;
            last = file;
        }
        files.append(&last, &data)?;
    }
}
