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
use dolomedes_results::{CurrentItems, Lines, record::UrlOutcome};
use dolomedes_sink::sink::{self, Export};
use futures_util::StreamExt as _;
use http::{HeaderName, header};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Call, Error, Filter, Format, Kind};
use crate::rest::{
    error::{Name, Query},
    files::blocking,
    outgoing::pieces_of,
};

/// Counts the cells that are too long for the format, and have lost their ends.
const CUT_CELLS: HeaderName = HeaderName::from_static("dolomedes-cut-cells");

#[derive(Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum TableFormat {
    #[default]
    Jsonl,
    Csv,
    Parquet,
    Xlsx,
}

impl TableFormat {
    /// See [`Format::describe`].
    fn describe(self) -> (sink::Format, &'static str, &'static str) {
        match self {
            Self::Jsonl => Format::Jsonl.describe(),
            Self::Csv => Format::Csv.describe(),
            Self::Parquet => Format::Parquet.describe(),
            Self::Xlsx => (sink::Format::Xlsx, XLSX_TYPE, "xlsx"),
        }
    }
}

pub(in crate::rest) const XLSX_TYPE: &str =
    "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet";

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(in crate::rest) struct Wanted {
    q: String,
    error: String,
    rule: String,
    kind: Option<Kind>,
    format: TableFormat,
}

fn write_pages(lines: &Lines, filter: &Filter, file: &mut File) -> anyhow::Result<()> {
    let mut pages = dolomedes_results::States::default();
    let mut reader = lines.from(0);
    while let Some(line) = reader.next_line()? {
        let record = line.record()?;
        if record.outcome != UrlOutcome::Sitemap {
            pages.add(record.event(line.place));
        }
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
    if filter.kind == Kind::Pages && !matches!(format, TableFormat::Jsonl) {
        return Err(Error::bad("the current pages come only in the format jsonl"));
    }
    call.become_transfer()?;
    call.check_rule(&name, &filter.rule).await?;
    let (table, media_type, extension) = format.describe();
    let attachment = format!("attachment; filename=\"{name}-current.{extension}\"");

    let _turn = call.api.downloads.acquire().await;
    let mut file = tempfile::tempfile().map_err(Error::unavailable)?;
    let (mut file, cut) = if filter.kind == Kind::Pages {
        let lines = call.records(&name).await?;
        blocking(move || write_pages(&lines, &filter, &mut file).map(|()| (file, 0))).await?
    } else {
        let (_, versions) = call.rules(call.job(&name).await?).await?;
        let log = call.item_log(&name).await?;
        let write_items = move || {
            let mut items = CurrentItems::read(log, &mut |_| {})?;
            if !filter.is_empty() {
                items.retain(|line| filter.accepts(line))?;
            }
            let altered =
                Export { job: &name, ..Export::new(&items, versions.first()) }.write(table, &mut file)?;
            Ok((file, altered.cut))
        };
        blocking(write_items).await?
    };
    file.rewind().map_err(Error::unavailable)?;
    let length = file.metadata().map_err(Error::unavailable)?.len();

    let slot = call.slot.clone();
    // The file counts as a transfer for as long as it is open.
    let body = Body::from_stream(pieces_of(file).inspect(move |_| _ = Arc::strong_count(&slot)));
    let head = [
        (header::CONTENT_TYPE, media_type),
        (header::CONTENT_DISPOSITION, &attachment),
        (header::CONTENT_LENGTH, &length.to_string()),
        (CUT_CELLS, &cut.to_string()),
    ];
    Ok((head, body).into_response())
}
