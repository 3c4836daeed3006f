//! `job export`: gathers the records of all nodes in one directory.

mod files;
mod superseded;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use dolomedes_netproto::wire::{Client, v1};
use dolomedes_sink::{items::FILE as ITEMS, sink::OutDir};
use indicatif::{HumanBytes, HumanCount};
use serde_json::{Value, json};

use self::files::Files;
use super::sinks::has_sinks;

const PAGES: &str = "pages.jsonl";
/// `--partial` does not wait for a node that has sent no heartbeat for this long.
const HEARTBEAT_TIMEOUT_MS: u64 = 3_000;

/// The totals of an export.
pub(super) struct ExportCounts {
    out: PathBuf,
    records: u64,
    bytes: u64,
    files: usize,
    job: v1::Job,
    /// The nodes that were left out, and why.
    missing: Vec<(u64, String)>,
}

impl ExportCounts {
    fn has_ended(&self) -> bool {
        matches!(self.job.state(), v1::JobState::Finished | v1::JobState::Cancelled)
    }

    /// A lower bound on the records that are on missing nodes, or that removed nodes took with them.
    fn missing_records(&self) -> u64 {
        let expected = !self.missing.is_empty()
            || self.job.state() == v1::JobState::Cancelled
            || (self.has_ended() && has_sinks(&self.job));
        self.job.counts.filter(|_| expected).map_or(0, |counts| counts.done.saturating_sub(self.records))
    }

    pub(super) fn text(&self) -> String {
        let note = if self.has_ended() { "" } else { "; the job has not ended, so more records will follow" };
        let (records, bytes) = (HumanCount(self.records), HumanBytes(self.bytes));
        let mut lines = vec![format!(
            "{records} records, {bytes} in {} files under {}{note}",
            self.files,
            self.out.display()
        )];
        lines.extend(
            self.missing.iter().map(|(node, why)| format!("missing: the records of node {node}: {why}")),
        );
        if let count @ 1.. = self.missing_records() {
            let hint = match (self.missing.is_empty(), has_sinks(&self.job)) {
                (true, true) => "; they were on removed nodes, so look in the remote sinks",
                (true, false) => "; they were on removed nodes",
                (false, _) => "",
            };
            lines.push(format!("at least {} records are not in this export{hint}", HumanCount(count)));
        }
        lines.join("\n")
    }

    pub(super) fn json(&self) -> Value {
        let missing: Value =
            self.missing.iter().map(|(node, why)| json!({"node": node, "error": why})).collect();
        json!({
            "records": self.records, "bytes": self.bytes, "files": self.files, "out": self.out,
            "complete": self.has_ended() && self.missing.is_empty() && self.missing_records() == 0,
            "missing": missing, "missing_records": self.missing_records(),
        })
    }
}

/// Gathers the records of the job `name` under `out`. With `partial`, nodes that fail are left out.
pub(super) async fn download(
    client: &Client,
    name: &str,
    out: &Path,
    replace: bool,
    partial: bool,
) -> anyhow::Result<ExportCounts> {
    let job = client.show_job(name).await?;
    let nodes = client.status().await?.nodes;
    let out = std::path::absolute(out).context("--out")?;
    let locked = OutDir::lock(&out)?;
    for file in [PAGES, ITEMS].map(|name| out.join(name)) {
        ensure!(
            replace || !file.exists(),
            "`{}` exists; choose another --out, or pass --replace",
            file.display()
        );
    }
    locked.claim_for_export(name)?;
    let (mut files, mut missing) = (Files::new(out.clone())?, Vec::new());
    for node in nodes {
        let (id, before) = (node.id, files.lengths.clone());
        if partial && node.silent_ms > HEARTBEAT_TIMEOUT_MS {
            missing.push((id, format!("no heartbeat for {} s", node.silent_ms / 1_000)));
        } else if let Err(why) = receive(client, name, id, &mut files).await? {
            ensure!(
                partial,
                "the records of node {id} are unavailable: {why}; wait until it is back, or pass --partial \
                 to export the rest. If it is permanently lost, `dolomedes cluster remove {id}` requeues \
                 its pages"
            );
            files.roll_back(before)?;
            missing.push((id, why));
        }
    }
    ensure!(
        missing.is_empty() || !out.join(PAGES).exists(),
        "the earlier export may be the only copy of a missing node's records; choose another --out"
    );
    let (records, bytes) = files.complete()?;
    if replace {
        files.remove_stale(name)?;
    }
    Ok(ExportCounts { out, records, bytes, files: files.lengths.len(), job, missing })
}

/// Downloads a node's files. The outer error is local; the inner one is the node's.
async fn receive(
    client: &Client,
    name: &str,
    node: u64,
    files: &mut Files,
) -> anyhow::Result<Result<(), String>> {
    let mut stream = match client.export_job(name, node).await {
        Ok(stream) => stream,
        Err(error) => return Ok(Err(error.to_string())),
    };
    let mut last = String::new();
    loop {
        let v1::ExportChunk { file, data } = match stream.message().await {
            Ok(Some(chunk)) => chunk,
            Ok(None) => return Ok(Ok(())),
            Err(status) => return Ok(Err(status.message().to_owned())),
        };
        if file != last {
            files.begin(&file)?;
            last = file;
        }
        files.append(&last, &data)?;
    }
}
