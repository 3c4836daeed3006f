//! Reads changes from the files of a crawl, or from a cluster.

use std::path::Path;

use dolomedes_netproto::{
    call,
    wire::{
        Client, ClientError,
        v1::{ReadChangesRequest, history_client::HistoryClient},
    },
};
use dolomedes_results::{ItemLog, feed::Feed, publication::Publication, timeline::Span};
use tonic::Code;

use super::output::Output;
use crate::cli::{items, progress::counter};

/// A failure that a follower waits out.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Unavailable(String);

pub(super) enum Source<'a> {
    Crawl(&'a Path),
    /// Read it on a blocking thread of a runtime.
    Job(&'a Client),
}

impl Source<'_> {
    /// `job` is only read for a job. Blocks.
    pub(super) fn publication(&self, job: &str) -> anyhow::Result<Option<Publication>> {
        match self {
            Self::Crawl(out) => Publication::open(out),
            Self::Job(client) => {
                tokio::runtime::Handle::current().block_on(items::publication_of_job(client, job))
            }
        }
    }

    /// Passes on what is published now, and moves the request's cursor behind each change. Blocks.
    pub(super) fn read(
        &self,
        request: &mut ReadChangesRequest,
        output: &mut Output<'_>,
    ) -> anyhow::Result<()> {
        match self {
            Self::Crawl(out) => read_files(out, request, output),
            Self::Job(client) => {
                tokio::runtime::Handle::current().block_on(read_job(client, request, output))
            }
        }
    }
}

fn read_files(out: &Path, request: &mut ReadChangesRequest, output: &mut Output<'_>) -> anyhow::Result<()> {
    // A follower mostly finds nothing new, and should not read a million sites for that.
    let timeline = Publication::open_timeline(out)?;
    let span = timeline.select(request)?;
    if span.steps.is_empty() && !timeline.steps.is_empty() {
        request.cursor = span.end;
        return Ok(());
    }

    let log = items::log_in(out)?;
    if Publication::open_timeline(out)?.steps.first() != log.timeline().steps.first() {
        return Err(Unavailable("the output has changed while it was opened".to_owned()).into());
    }
    read_log(&log, log.timeline().select(request)?, request, output)
}

pub(super) fn read_log(
    log: &ItemLog,
    span: Span,
    request: &mut ReadChangesRequest,
    output: &mut Output<'_>,
) -> anyhow::Result<()> {
    let mut feed = Feed::open(log, span, request.clone(), &mut counter("lines read"))?;
    while let Some((entry, cursor)) = feed.next(log)? {
        output.add(entry, &cursor.to_string())?;
    }
    feed.end().clone_into(&mut request.cursor);
    Ok(())
}

async fn read_job(
    client: &Client,
    request: &mut ReadChangesRequest,
    output: &mut Output<'_>,
) -> anyhow::Result<()> {
    while !read_stream(client, request, output).await? {}
    Ok(())
}

/// Returns whether it has come to the end. A node ends the stream of a slow reader while others wait.
async fn read_stream(
    client: &Client,
    request: &mut ReadChangesRequest,
    output: &mut Output<'_>,
) -> anyhow::Result<bool> {
    let mut stream = match client.read(|to| call!(to, HistoryClient.read_changes(request.clone()))).await {
        Ok(stream) => stream.into_inner(),
        Err(error @ ClientError::NoAnswer { .. }) => return Err(Unavailable(error.to_string()).into()),
        Err(error) => return Err(error.into()),
    };

    loop {
        let batch = match stream.message().await {
            Ok(Some(batch)) => batch,
            Ok(None) => return Ok(false),
            Err(status) if matches!(status.code(), Code::InvalidArgument | Code::FailedPrecondition) => {
                anyhow::bail!("{}", status.message())
            }
            Err(status) => return Err(Unavailable(status.message().to_owned()).into()),
        };
        for line in batch.lines {
            output.add(serde_json::from_slice(&line.json)?, &line.cursor)?;
            (request.cursor, request.last_round) = (line.cursor, false);
        }
        if let Some(end) = batch.end {
            request.cursor = end;
            return Ok(true);
        }
    }
}
