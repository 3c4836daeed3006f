//! A job's current items or pages as one file. It is built on disk, so the number of items has no limit.

use std::{
    fs::File,
    io::{Seek as _, Write as _},
    sync::Arc,
};

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use dolomedes_netproto::wire::v1::{ReadResultsRequest, ResultKind, gone_items_client::GoneItemsClient};
use dolomedes_results::{CurrentItems, ItemLog, Lines, record::UrlOutcome};
use dolomedes_sink::sink::Export;
use futures_util::StreamExt as _;
use http::header;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::io::{AsyncWriteExt as _, BufWriter};

use super::{Call, Error, Filter, Format, Kind};
use crate::rest::{
    ask,
    error::{Name, Query},
    outgoing::pieces_of,
};

/// The states of so many pages take about 200 MiB.
const MAX_PAGES: u64 = 900_000;

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::rest) struct Wanted {
    q: String,
    error: String,
    rule: String,
    kind: Option<Kind>,
    format: Format,
}

/// All lines of the job's pages.jsonl, or of its items.jsonl and gone.jsonl.
async fn gather(call: &Call, name: &str, kind: ResultKind) -> Result<File, Error> {
    let mut file = BufWriter::with_capacity(
        1 << 20,
        tokio::fs::File::from(tempfile::tempfile().map_err(Error::unavailable)?),
    );
    // Deletions come first. Retention may remove an item and its deletion between the two reads, which must not bring it back.
    for is_gone in [true, false].into_iter().skip(usize::from(kind == ResultKind::Pages)) {
        let mut cursor = String::new();
        loop {
            let reply = if is_gone {
                let request = ReadResultsRequest { name: name.to_owned(), cursor: cursor.clone(), kind: 0 };
                ask!(call, GoneItemsClient.read_gone(request)).await?
            } else {
                call.results(name, kind, &cursor).await?
            };
            if reply.missing_records > 0 {
                return Err(Error::conflict(
                    "some records were on nodes that have been removed; `dolomedes job items` says what is left",
                ));
            }
            if !reply.problems.is_empty() {
                return Err(Error::unavailable(reply.problems.join("; ")));
            }
            for line in reply.lines {
                file.write_all(&line.json).await.map_err(Error::unavailable)?;
                file.write_all(b"\n").await.map_err(Error::unavailable)?;
                cursor = line.cursor;
            }
            if !reply.has_more {
                break;
            }
        }
    }
    file.flush().await.map_err(Error::unavailable)?;
    Ok(file.into_inner().into_std().await)
}

fn write_pages(lines: &Lines, filter: &Filter, file: &mut File) -> anyhow::Result<()> {
    let mut pages = dolomedes_results::States::default();
    let mut reader = lines.from(0);
    while let Some(line) = reader.next_line()? {
        let record = line.record()?;
        if record.outcome != UrlOutcome::Sitemap {
            pages.add(record.event(line.place));
        }
        anyhow::ensure!(
            pages.iter().len() as u64 <= MAX_PAGES,
            "the job has over {MAX_PAGES} URLs; read the stream, or use `dolomedes job export`"
        );
    }

    let mut out = std::io::BufWriter::new(file);
    for place in pages.places(|state| state.current()) {
        let line = lines.text_at(place)?;
        if filter.is_empty() || filter.accepts(&line) {
            out.write_all(&line)?;
            out.write_all(b"\n")?;
        }
    }
    Ok(out.flush()?)
}

pub(in crate::rest) async fn download(
    call: Call,
    Name(name): Name,
    Query(Wanted { q, error, rule, kind, format }): Query<Wanted>,
) -> Result<Response, Error> {
    let filter = Filter::new(kind.unwrap_or(Kind::Items), &q, error, rule)?;
    if filter.kind == Kind::Pages && !matches!(format, Format::Jsonl) {
        return Err(Error::bad("the current pages come only in the format jsonl"));
    }
    call.become_transfer()?;
    call.check_rule(&name, &filter.rule).await?;
    let versions =
        if filter.kind == Kind::Items { call.rules(call.job(&name).await?).await?.1 } else { Vec::new() };
    let _turn = call.api.downloads.acquire().await;
    let publication = if filter.kind == Kind::Items { call.publication(&name).await? } else { None };
    let lines = gather(&call, &name, filter.kind.into()).await?;
    let (table, media_type, extension) = format.describe();
    let attachment = format!("attachment; filename=\"{name}-current.{extension}\"");
    let slot = call.slot.clone();
    let build = move || {
        let lines = Lines::of([(name.clone(), lines)])?;
        let mut file = tempfile::tempfile()?;
        if filter.kind == Kind::Pages {
            write_pages(&lines, &filter, &mut file)?;
        } else {
            let mut items = CurrentItems::read(ItemLog { publication, ..lines.into() }, &mut |_| {})?;
            if !filter.is_empty() {
                items.retain(|line| filter.accepts(line))?;
            }
            Export { job: &name, ..Export::new(&items, versions.first()) }.write(table, &mut file)?;
        }
        file.rewind()?;
        anyhow::Ok((file.metadata()?.len(), file))
    };
    let (length, file) = tokio::task::spawn_blocking(build).await.map_err(Error::unavailable)??;
    // The file counts as a transfer for as long as it is open.
    let body = Body::from_stream(pieces_of(file).inspect(move |_| _ = Arc::strong_count(&slot)));
    let head = [
        (header::CONTENT_TYPE, media_type),
        (header::CONTENT_DISPOSITION, &attachment),
        (header::CONTENT_LENGTH, &length.to_string()),
    ];
    Ok((head, body).into_response())
}
