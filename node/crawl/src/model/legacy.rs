//! Revisits as cluster version 2 has them: a message per URL and round, whose payload carries the last version. They are only
//! read. A core.

use dolomedes_document::url::CanonicalRules;
use dolomedes_fetch::Cut;
use dolomedes_sink::record::PageRecord;
use prost::Message as _;

use super::memory::{Body, Memory, redirect_key};

/// The first byte of the payload; a [`LegacyRevisit`] follows.
const FORMAT: u8 = 2;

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
pub(crate) struct LegacyRevisit {
    /// An encoded task.
    #[prost(bytes = "vec", tag = "1")]
    pub task: Vec<u8>,
    #[prost(message, required, tag = "3")]
    pub last: Version,
}

impl LegacyRevisit {
    /// `None` if the payload has another format.
    pub(crate) fn from_payload(payload: &[u8]) -> Option<Self> {
        Self::decode(payload.strip_prefix(&[FORMAT])?).ok()
    }
}

impl Version {
    /// `None` if the record does not show what the URL holds, as after a timeout or a 403.
    pub(crate) fn of(record: &PageRecord) -> Option<Self> {
        let validator = |value| Body::validator(value).filter(|_| !record.truncated);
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

    /// It does not say under which options the body was processed, so the result has no context.
    pub(crate) fn to_memory(&self, canonical: &CanonicalRules) -> Memory {
        let Some(content) = &self.content else { return Memory::default() };
        let (etag, last_modified) = (self.etag.clone(), self.last_modified.clone());
        match Body::parse_digest(content) {
            Some(digest) => Memory {
                body: Some(Body { digest, etag, last_modified, ..Body::default() }),
                ..Memory::default()
            },
            None => Memory { redirect: Some(redirect_key(content, canonical)), ..Memory::default() },
        }
    }
}
