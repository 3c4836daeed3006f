//! `/v1/jobs/NAME/changes`: the changes of a job's published items, as a stream that can be resumed.

use std::{collections::VecDeque, convert::Infallible, num::NonZeroUsize, time::Duration};

use axum::response::{IntoResponse, Response};
use dolomedes_netproto::wire::v1::{
    ChangeBatch, ReadChangesRequest, ResultLine, history_client::HistoryClient,
};
use dolomedes_options::units;
use dolomedes_results::record::Change;
use http::{StatusCode, header};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use tonic::Streaming;

use super::{
    Call, ask,
    error::{Error, Name, Query},
};

const POLL: Duration = Duration::from_millis(500);
const CHUNK_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    New,
    Changed,
    Gone,
}

impl Kind {
    fn name(self) -> String {
        let change = match self {
            Self::New => Change::New,
            Self::Changed => Change::Changed,
            Self::Gone => Change::Gone,
        };
        change.as_str().to_owned()
    }
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Wanted {
    pub cursor: String,
    pub round: Option<u64>,
    pub last_round: bool,
    pub since: Option<String>,
    pub until: Option<String>,
    pub without_first: bool,
    pub site: String,
    pub rule: String,
    pub field: String,
    pub item: String,
    pub change: Option<Kind>,
    pub follow: bool,
    pub limit: Option<NonZeroUsize>,
}

/// Gives the changes one by one.
pub(super) struct Changes {
    call: Call,
    request: ReadChangesRequest,
    stream: Option<Streaming<ChangeBatch>>,
    ready: VecDeque<ResultLine>,
    /// The cursor behind those, if no more are published.
    end: Option<String>,
}

impl Changes {
    pub(super) fn new(call: Call, name: String, wanted: Wanted) -> Result<Self, Error> {
        let Wanted {
            cursor,
            round,
            last_round,
            since,
            until,
            without_first,
            site,
            rule,
            field,
            item,
            change,
            ..
        } = wanted;
        let time = |text: Option<String>| text.as_deref().map(units::time).transpose().map_err(Error::bad);
        let (since_ms, until_ms) = (time(since)?, time(until)?);
        let request = ReadChangesRequest {
            name,
            cursor,
            round,
            last_round,
            since_ms,
            until_ms,
            without_first,
            site,
            rule,
            field,
            item,
            change: change.map_or_default(Kind::name),
        };
        Ok(Self { call, request, stream: None, ready: VecDeque::new(), end: None })
    }

    /// That behind the changes so far.
    pub(super) fn cursor(&self) -> &str {
        &self.request.cursor
    }

    /// `None` once all that is published has been given. After that, or after an error, it asks again.
    pub(super) async fn next(&mut self) -> Result<Option<ResultLine>, Error> {
        while self.ready.is_empty() && self.end.is_none() {
            let call = &self.call;
            let mut stream = match self.stream.take() {
                Some(stream) => stream,
                None => ask!(call, HistoryClient.read_changes(self.request.clone())).await?,
            };
            // The node has given this turn to another reader.
            let Some(batch) = stream.message().await? else { continue };
            (self.ready, self.end) = (batch.lines.into(), batch.end);
            self.stream = self.end.is_none().then_some(stream);
        }

        let line = self.ready.pop_front();
        self.request.cursor =
            line.as_ref().map_or_else(|| self.end.take().unwrap_or_default(), |line| line.cursor.clone());
        self.request.last_round = false;
        Ok(line)
    }
}

/// The body of a reply.
struct Lines {
    changes: Changes,
    follows: bool,
    left: usize,
    has_ended: bool,
}

impl Lines {
    async fn chunk(&mut self) -> Result<Vec<u8>, Error> {
        let mut chunk = Vec::new();
        loop {
            let before = self.changes.cursor().to_owned();
            let Some(line) = self.changes.next().await? else {
                if !self.follows {
                    chunk.extend(self.end(false, None));
                } else if self.changes.cursor() != before {
                    chunk.extend(format!("{}\n", json!({"cursor": self.changes.cursor()})).into_bytes());
                } else if chunk.is_empty() {
                    tokio::time::sleep(POLL).await;
                }
                return Ok(chunk);
            };

            chunk.extend(
                [br#"{"cursor":""#, line.cursor.as_bytes(), br#"","data":"#, &line.json, b"}\n"].concat(),
            );
            self.left -= 1;
            if self.left == 0 {
                chunk.extend(self.end(true, None));
            }
            // Only a change that is ready cannot fail, which would lose this chunk.
            if self.has_ended || chunk.len() >= CHUNK_BYTES || self.changes.ready.is_empty() {
                return Ok(chunk);
            }
        }
    }

    fn end(&mut self, has_more: bool, problem: Option<String>) -> Vec<u8> {
        self.has_ended = true;
        let end = json!({"more": has_more, "problems": problem.as_slice()});
        format!("{}\n", json!({"cursor": self.changes.cursor(), "end": end})).into_bytes()
    }

    /// The same after the status has been sent.
    async fn later_chunk(&mut self) -> Vec<u8> {
        match self.chunk().await {
            Ok(chunk) => chunk,
            Err(error) if error.status != StatusCode::SERVICE_UNAVAILABLE => {
                self.end(false, Some(error.text))
            }
            Err(error) if !self.follows => self.end(true, Some(error.text)),
            Err(_) => {
                tokio::time::sleep(POLL).await;
                Vec::new()
            }
        }
    }
}

pub(super) async fn stream(
    call: Call,
    Name(name): Name,
    Query(wanted): Query<Wanted>,
) -> Result<Response, Error> {
    call.become_transfer()?;
    let (follows, left) = (wanted.follow, wanted.limit.map_or(usize::MAX, usize::from));
    let mut lines = Lines { changes: Changes::new(call, name, wanted)?, follows, left, has_ended: false };
    // Before the status is sent, so that a wrong name or cursor gets its own.
    let first = lines.chunk().await?;
    let chunks = futures_util::stream::unfold((Some(first), lines), async |(first, mut lines)| {
        let chunk = match first {
            Some(first) => first,
            None if lines.has_ended => return None,
            None => lines.later_chunk().await,
        };
        Some((Ok::<_, Infallible>(chunk), (None, lines)))
    });
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], axum::body::Body::from_stream(chunks))
        .into_response())
}
