//! The stages of a page, in their order, and the values that several of them share. A stage imports only from earlier ones.
//! `crawl::visit` runs all of them for a crawl, and `crawl::single` runs the second to the fifth for one page.

pub(crate) mod s1_plan;
pub(crate) mod s2_send;
pub(crate) mod s3_judge;
pub(crate) mod s4_render;
pub(crate) mod s5_extract;
pub(crate) mod s6_compare;
pub mod s7_commit;

use bytes::Bytes;
use dolomedes_fetch::{Cut, Fetched};
use dolomedes_raft::command::NewMessage;
use dolomedes_sink::record::{OptionalKeys, PageRecord, UrlOutcome, blake3_digest};

use crate::{
    links::skips::Skips,
    model::{
        diagnostics::Diagnostics,
        error_code::{ErrorCode, NotRequested},
        large_body::StreamedBody,
        shortfall::Kind,
    },
    politeness::FetchResult,
};

/// The output for one URL, to which each stage adds its part.
#[derive(Default)]
pub(crate) struct Draft {
    pub page: PageRecord,
    pub optional: OptionalKeys,
    /// Lines of items.jsonl.
    pub items: Bytes,
    pub skips: Skips,
    pub diagnostics: Diagnostics,
    pub evidence: crate::model::evidence::Evidence,
    /// Its error status only says that a listing has no further page.
    pub is_past_end: bool,
    /// Whether `--purpose` withholds its response.
    pub is_reserved: bool,
    /// Whether the site has set cookies for the page. Only a crawl whose refreshes walk from the start needs to know.
    pub has_cookies: bool,
    /// Present if the response holds only the start of its body.
    pub streamed: Option<Box<StreamedBody>>,
}

impl Draft {
    /// The `digest` of the whole body of `response`.
    pub(crate) fn digest(&self, response: &Fetched) -> String {
        match &self.streamed {
            Some(body) => format!("blake3:{}", body.digest().to_hex()),
            None => blake3_digest(&response.body),
        }
    }

    /// Whether the body has broken off before the end of its page.
    pub(crate) fn ended_early(&self) -> bool {
        self.diagnostics.has(Kind::Page(ErrorCode::Body(Cut::Incomplete)))
    }

    /// Whether the server says that the page does not exist.
    pub(crate) fn is_missing(&self) -> bool {
        self.is_past_end || matches!(self.page.status, Some(404 | 410))
    }
}

/// Where a URL leads.
#[derive(Default)]
pub(crate) struct Links {
    pub messages: Vec<NewMessage>,
    /// The fingerprints of the other links that it follows, if a rule has a key.
    pub known: Vec<u128>,
    /// The fingerprint of a redirect's target, or of a listing's next page.
    pub leads_to: Option<u128>,
    /// Whether they would differ at another depth.
    pub depend_on_depth: bool,
    /// Whether one must come before the URLs of the host that are leased already.
    pub go_first: bool,
}

/// How the visit of a URL ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// With the server's final answer, which may be an error.
    Answered(UrlOutcome, Option<ErrorCode>),
    /// As a dead letter.
    GivenUp(UrlOutcome, ErrorCode),
    /// Without a request or without its response, because it is not allowed.
    Refused(ErrorCode),
    /// Without a request, because a fresh crawl would no longer reach it.
    Retired,
}

impl End {
    pub(crate) fn outcome(self) -> UrlOutcome {
        match self {
            Self::Answered(outcome, _) | Self::GivenUp(outcome, _) => outcome,
            Self::Refused(_) | Self::Retired => UrlOutcome::Refused,
        }
    }

    /// Whether the URL has failed because neither it nor its robots.txt could be fetched.
    pub(crate) fn is_unreachable(self) -> bool {
        use NotRequested::{HostUnreachable, RobotsUnreachable};
        matches!(
            self.error(),
            Some(ErrorCode::Fetch(_) | ErrorCode::NotRequested(HostUnreachable | RobotsUnreachable))
        )
    }

    pub(crate) fn error(self) -> Option<ErrorCode> {
        match self {
            Self::Answered(_, error) => error,
            Self::GivenUp(_, code) | Self::Refused(code) => Some(code),
            Self::Retired => Some(ErrorCode::Unlinked),
        }
    }
}

/// A visit that leaves no record, and is repeated.
pub(crate) struct Again {
    pub reason: String,
    pub after_ms: u64,
    /// Whether it does not count as a failed attempt.
    pub is_free: bool,
    /// What has to be fetched in between.
    pub first: Vec<NewMessage>,
    /// Set if a request of the rendered page was told to slow down.
    pub throttle: Option<FetchResult>,
}

impl Again {
    /// At once, and for free.
    pub(crate) fn now(reason: &str) -> Self {
        Self { reason: reason.to_owned(), after_ms: 0, is_free: true, first: Vec::new(), throttle: None }
    }
}
