//! `--changes-to`. The job's cursor is a mark that moves together with the entries, so each change is appended once.

use std::convert::Infallible;

use anyhow::{anyhow, bail, ensure};
use bytes::Bytes;
use dolomedes_netproto::wire::v1::{self, history_server::History as _};
use dolomedes_raft::command::streams::{Action, Add, ENTRY_BYTES, Fault, Mark, Op, encode_fields};
use futures_util::StreamExt as _;
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};

use super::{Bridge, INTERVAL};
use crate::api::{Api, history::HistoryService, jobs::queue_name};

const FIELD: &[u8] = b"json";
/// Tells the reader to empty its table, because the changes start again with all rows.
const RESET: &[u8] = br#"{"change":"reset"}"#;

struct Writer<'a> {
    api: &'a Api,
    bridge: &'a Bridge,
    /// The stream's key, a line break and the cursor.
    mark: Bytes,
}

pub(super) async fn deliver(
    api: &Api,
    history: &HistoryService,
    bridge: &Bridge,
) -> anyhow::Result<Infallible> {
    let mut writer = Writer { api, bridge, mark: Bytes::new() };
    writer.mark = api.streams.run_one(writer.set_mark(None)).await?.keys.pop().unwrap_or_default();
    loop {
        let began = Instant::now();
        let request = v1::ReadChangesRequest {
            name: bridge.job.clone(),
            cursor: writer.cursor(),
            ..Default::default()
        };
        match api.store.timeline(&bridge.job).await?.select(&request) {
            Ok(span) if span.steps.is_empty() => {}
            Ok(_) => writer.copy(history, request).await?,
            Err(refusal) => {
                ensure!(!request.cursor.is_empty(), refusal);
                writer.append([RESET.into()], "").await?;
            }
        }
        bridge.has_worked(api);
        // Each read copies all lines of the job.
        sleep(INTERVAL.max(began.elapsed())).await;
    }
}

impl Writer<'_> {
    fn cursor(&self) -> String {
        let cursor = self.mark.strip_prefix(&self.bridge.key[..]).and_then(|rest| rest.strip_prefix(b"\n"));
        String::from_utf8_lossy(cursor.unwrap_or_default()).into_owned()
    }

    fn set_mark(&self, set: Option<Bytes>) -> Op {
        Op::new(queue_name(&self.bridge.job).into(), Action::Mark(Mark { expect: self.mark.clone(), set }))
    }

    async fn copy(
        &mut self,
        history: &HistoryService,
        request: v1::ReadChangesRequest,
    ) -> anyhow::Result<()> {
        let failed = |status: Status| anyhow!("{}", status.message());
        let mut batches = history.read_changes(Request::new(request)).await.map_err(failed)?.into_inner();
        while let Some(batch) = batches.next().await {
            let v1::ChangeBatch { lines, end } = batch.map_err(failed)?;
            let Some(cursor) = end.or_else(|| Some(lines.last()?.cursor.clone())) else { continue };
            let changes: Vec<_> =
                lines.into_iter().map(|line| fitted(line.json)).collect::<Result<_, _>>()?;
            self.append(changes, &cursor).await?;
            self.bridge.has_worked(self.api);
        }
        Ok(())
    }

    async fn append(&mut self, changes: impl IntoIterator<Item = Bytes>, cursor: &str) -> anyhow::Result<()> {
        if let Some(shortage) = self.api.supervisor.disk_shortage() {
            bail!(shortage);
        }
        let mark = Bytes::from([&self.bridge.key[..], b"\n", cursor.as_bytes()].concat());
        let mut ops = vec![self.set_mark(Some(mark.clone()))];
        for json in changes {
            let add = Add { fields: encode_fields(&[FIELD, &json]), ..Add::default() };
            ops.push(Op { is_joined: true, ..Op::new(self.bridge.key.clone(), Action::Add(add)) });
        }
        ops[0].guards = ops.len() as u32 - 1;

        for outcome in self.api.streams.run(ops).await? {
            match outcome.fault() {
                Fault::None => {}
                Fault::OtherMark => bail!("another node delivers the changes"),
                _ => bail!("the stream has no ids left, so changes are lost; choose another"),
            }
        }
        self.mark = mark;
        Ok(())
    }
}

/// A change that exceeds an entry loses its values, and says so.
fn fitted(json: Bytes) -> serde_json::Result<Bytes> {
    if FIELD.len() + json.len() <= ENTRY_BYTES {
        return Ok(json);
    }
    let mut change: Map<String, Value> = serde_json::from_slice(&json)?;
    change.retain(|name, _| !["data", "fields", "diff"].contains(&name.as_str()));
    change.insert("too_large".to_owned(), true.into());
    Ok(serde_json::to_vec(&change)?.into())
}
