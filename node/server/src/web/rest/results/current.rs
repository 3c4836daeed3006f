//! A job's current items as one file. It is built on disk, so it has no size limit.

use std::{fs::File, io::Seek as _};

use axum::{
    Extension,
    body::Body,
    extract::{Path, Query},
    response::{IntoResponse, Response},
};
use dolomedes_netproto::wire::v1::{ReadResultsRequest, ResultKind, gone_items_client::GoneItemsClient};
use dolomedes_sink::sink::CurrentItems;
use http::{StatusCode, header};
use serde::Deserialize;
use tokio::io::{AsyncWriteExt as _, BufWriter};
use tokio_util::io::ReaderStream;

use super::{Call, Checked, Error, Filter, Format, Kind};
use crate::api::MAX_RESULT_BYTES;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::web::rest) struct Wanted {
    q: String,
    error: String,
    rule: String,
    format: Format,
}

fn unavailable(error: impl std::fmt::Display) -> Error {
    Error::new(StatusCode::SERVICE_UNAVAILABLE, format!("{error}; try again later"))
}

/// All lines of the job's items.jsonl and gone.jsonl.
async fn gather(call: &Call, name: &str) -> Result<File, Error> {
    let mut file =
        BufWriter::with_capacity(1 << 20, tokio::fs::File::from(tempfile::tempfile().map_err(unavailable)?));
    for is_gone in [false, true] {
        let mut cursor = String::new();
        loop {
            let reply = if is_gone {
                let request = ReadResultsRequest {
                    name: name.to_owned(),
                    cursor: cursor.clone(),
                    ..Default::default()
                };
                call.ask(request, async |api, request| {
                    GoneItemsClient::new(api.services.clone())
                        .max_decoding_message_size(MAX_RESULT_BYTES)
                        .read_gone(request)
                        .await
                })
                .await?
            } else {
                call.results(name, ResultKind::Items, &cursor).await?
            };
            if reply.missing_records > 0 {
                return Err(Error::new(
                    StatusCode::CONFLICT,
                    "some records were on nodes that have been removed; `dolomedes job items` says what is left",
                ));
            }
            if !reply.problems.is_empty() {
                return Err(unavailable(reply.problems.join("; ")));
            }
            for line in reply.lines {
                file.write_all(&line.json).await.map_err(unavailable)?;
                file.write_all(b"\n").await.map_err(unavailable)?;
                cursor = line.cursor;
            }
            if !reply.has_more {
                break;
            }
        }
    }
    file.flush().await.map_err(unavailable)?;
    Ok(file.into_inner().into_std().await)
}

pub(in crate::web::rest) async fn download(
    Extension(call): Extension<Call>,
    Checked(Path(name)): Checked<Path<String>>,
    Checked(Query(Wanted { q, error, rule, format })): Checked<Query<Wanted>>,
) -> Result<Response, Error> {
    let filter = Filter::new(Kind::Items, &q, error, rule)?;
    call.check_rule(&name, &filter.rule).await?;
    let (_, versions) = call.rules(call.job(&name).await?).await?;
    let _turn = call.api.downloads.acquire().await;
    let lines = gather(&call, &name).await?;
    let (table, media_type, extension) = format.describe();
    let attachment = format!("attachment; filename=\"{name}-current.{extension}\"");
    let build = move || {
        let mut items = CurrentItems::read(vec![(name.clone(), lines)], &mut |_| {})?;
        if !filter.is_empty() {
            items.retain(|line| filter.accepts(line))?;
        }
        let mut file = tempfile::tempfile()?;
        items.write(&mut file, table, &mut Default::default(), &name, versions.first())?;
        file.rewind()?;
        anyhow::Ok(file)
    };
    let file = tokio::task::spawn_blocking(build).await.map_err(unavailable)??;
    let body = Body::from_stream(ReaderStream::with_capacity(tokio::fs::File::from(file), 1 << 16));
    Ok(([(header::CONTENT_TYPE, media_type), (header::CONTENT_DISPOSITION, &attachment)], body)
        .into_response())
}
