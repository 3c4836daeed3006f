//! A visit whose response comes from the crawl's own WARC files.

use dolomedes_fetch::{Fetched, Limits, decode_body};
use dolomedes_sink::{
    archive::MAX_BODY,
    record::UrlOutcome,
    replay::{Archived, Replay},
};
use http::StatusCode;

use super::{Finding, Stages};
use crate::{
    middleware::Reply,
    model::error_code::{ErrorCode, NotRequested},
    politeness::FetchResult,
    stages::{Draft, End, s1_plan::Plan, s7_commit::record::Visited},
};

impl Stages {
    pub(super) async fn answer_from(
        &self,
        replay: &Replay,
        plan: &mut Plan<'_>,
        draft: &mut Draft,
    ) -> Visited {
        let visited = match response(replay, plan, draft) {
            Ok(response) => self.run_stages(plan, Reply::new(Ok(response)), true, &mut None, draft).await,
            Err(end) => self.commit(plan, Finding::new(end, None), draft).await,
        };
        // No probe could settle a doubt about the host.
        draft.evidence = Default::default();
        Visited { host: Some(FetchResult::Abandoned), ..visited }
    }
}

fn response(replay: &Replay, plan: &Plan<'_>, draft: &mut Draft) -> Result<Fetched, End> {
    const MISSING: End = End::GivenUp(UrlOutcome::Failed, ErrorCode::NotArchived);
    let (status, headers, body, date) =
        match replay.get(&plan.work.task.url, draft.optional.request.as_deref(), plan.is_plain()) {
            Ok(Archived::Response { status, headers, body, date }) => (status, headers, body, date),
            Ok(Archived::Disallowed) => {
                return Err(End::Refused(ErrorCode::NotRequested(NotRequested::Robots)));
            }
            Ok(Archived::Reserved) => return Err(super::usage::RESERVED),
            Ok(Archived::Missing) => return Err(MISSING),
            Err(error) => {
                draft.diagnostics.note(format!("cannot read the archive: {error}"));
                return Err(MISSING);
            }
        };

    draft.diagnostics.note(format!("read from the archive, as it was at {date}"));
    let (body, truncated) = decode_body(
        &headers,
        body,
        Limits { wire_bytes: MAX_BODY, decoded_bytes: MAX_BODY, ..Limits::default() },
    );
    Ok(Fetched {
        status: StatusCode::from_u16(status).map_err(|_| MISSING)?,
        version: Default::default(),
        headers,
        decoded_bytes: body.len() as u64,
        body,
        wire: None,
        wire_bytes: 0,
        encodings: Vec::new(),
        truncated,
        timings: Default::default(),
        remote_addr: None,
        tls: None,
        request_head: None,
        response_head: None,
        room: None,
    })
}
