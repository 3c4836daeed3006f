//! Recrawling one URL: what its last visit saw, the conditional request, and what changed. A core.
//!
//! A revisit is a frontier message of its own, deduplicated by URL and round, whose payload carries the last version.

use dolomedes_netproto::fetch::{Conditional, Cut};
use dolomedes_raft::command::NewMessage;
use dolomedes_sink::record::PageRecord;
use prost::Message as _;
use url::Url;

use crate::crawl::{
    parse::link_rules::{LinkRules, message},
    task::Task,
};

/// The first byte of a revisit's payload; a [`Revisit`] follows.
const FORMAT: u8 = 2;
/// Longer validators are not used.
const MAX_VALIDATOR_BYTES: usize = 512;

/// The version of a page at its last visit.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Version {
    /// The body's digest or the redirect's target; `None` if the page did not exist or was never reached.
    #[prost(string, optional, tag = "1")]
    content: Option<String>,
    #[prost(string, optional, tag = "2")]
    etag: Option<String>,
    #[prost(string, optional, tag = "3")]
    last_modified: Option<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Revisit {
    /// An encoded [`Task`].
    #[prost(bytes = "vec", tag = "1")]
    pub task: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub round: u64,
    #[prost(message, required, tag = "3")]
    pub last: Version,
}

impl Revisit {
    /// `None` if the payload is not that of a revisit.
    pub(crate) fn from_payload(payload: &[u8]) -> Option<Self> {
        Self::decode(payload.strip_prefix(&[FORMAT])?).ok()
    }

    /// The message that revisits `task` in `round`.
    pub(crate) fn message(
        rules: &LinkRules,
        url: &Url,
        task: &Task,
        round: u64,
        last: Version,
    ) -> NewMessage {
        let plain = message(url, task, rules.fingerprint(&format!("{} round {round}", task.url)));
        let revisit = Self { task: plain.payload.to_vec(), round, last };
        NewMessage { payload: [vec![FORMAT], revisit.encode_to_vec()].concat().into(), ..plain }
    }
}

impl Version {
    /// `None` if the record does not show what the URL holds, as after a timeout or a 403.
    pub(crate) fn of(record: &PageRecord) -> Option<Self> {
        let validator =
            |value: &Option<String>| value.clone().filter(|value| value.len() <= MAX_VALIDATOR_BYTES);
        match record.status? {
            404 | 410 => Some(Self::default()),
            _ if record.error.is_some() || record.cap.as_deref() == Some(Cut::Incomplete.as_str()) => None,
            200..=299 | 304 => Some(Self {
                content: record.digest.clone(),
                etag: validator(&record.etag),
                last_modified: validator(&record.last_modified),
            }),
            _ => Some(Self { content: record.redirect_to.clone(), ..Self::default() }),
        }
    }

    pub(crate) fn conditional(&self) -> Option<Conditional> {
        let [etag, last_modified] =
            [&self.etag, &self.last_modified].map(|value| value.as_ref()?.parse().ok());
        Some(Conditional { etag, last_modified }).filter(|conditional| *conditional != Conditional::default())
    }

    pub(crate) fn has_body(&self, body: &[u8]) -> bool {
        self.content.as_ref().is_some_and(|digest| *digest == dolomedes_sink::record::blake3_digest(body))
    }

    /// Completes the record of a 304, which has no body and need not repeat the validators.
    pub(crate) fn confirm(&self, record: &mut PageRecord) {
        record.digest.clone_from(&self.content);
        record.etag = record.etag.take().or_else(|| self.etag.clone());
        record.last_modified = record.last_modified.take().or_else(|| self.last_modified.clone());
    }

    /// The record's `change`.
    pub(crate) fn change_since(&self, last: &Self) -> &'static str {
        match (&last.content, &self.content) {
            (_, None) => "gone",
            (None, _) => "new",
            (old, new) if old == new => "unchanged",
            _ => "changed",
        }
    }
}
