//! The payload of a frontier message: a URL and how it was discovered.

use std::io::Read as _;

use bytes::Bytes;
use dolomedes_document::url::AsWritten as _;
use dolomedes_raft::command::{MessageId, rounds::Recurring};
use dolomedes_rules::Request;
use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};
use flate2::{
    Compression,
    read::{DeflateDecoder, DeflateEncoder},
};
use prost::Message as _;
use url::{Position, Url};

use super::legacy::LegacyRevisit;
use crate::seal;

/// Redirects followed from one URL, as in the Fetch Standard.
pub const MAX_HOPS: usize = 20;

/// A decoded frontier message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeasedTask {
    /// The message's id in the frontier.
    pub id: MessageId,
    /// The delivery number, from 1.
    pub attempt: u32,
    /// How many attempts have failed before.
    pub failures: u32,
    /// How many attempts ended in a crash, whatever its cause.
    pub lost: u32,
    /// The decoded task.
    pub task: Task,
    /// The task's URL, parsed.
    pub url: Url,
}

/// A longer spelling is requested in canonical form.
const MAX_SPELLING_BYTES: usize = 8 << 10;
/// How the scope root in [`Task::referrer`] begins. A route begins with `#/` or `#!`, and has no further `#`.
const ROOT_START: &str = "#h";
/// Combined by XOR with an entry of [`Task::via`] whose URL was requested in another spelling.
pub(crate) const RESPELLED: u128 = 1;

/// The kind of resource expected at a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskKind {
    /// A page or any other resource that a link led to.
    Page,
    /// A sitemap, `nesting` sitemap indexes deep.
    Sitemap {
        /// 0 for one named in robots.txt.
        nesting: u8,
    },
}

/// One URL to fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// Canonical, unless a redirect requires another spelling.
    pub url: String,
    /// Links followed from a seed; redirects do not add to it.
    pub depth: u32,
    /// The expected kind of resource.
    pub kind: TaskKind,
    /// Fingerprints of the URLs that redirected here, first to last; at most [`MAX_HOPS`].
    pub via: Vec<u128>,
    /// The page on which it was found first; `None` for seeds.
    ///
    /// A fragment names the scope root: the seed that this task descends from, if that seed is not in the job's stored
    /// list (a redirect target, or a streamed seed). It follows the referring page's own route, if that has one. 0.1.0 can still read the task.
    pub referrer: Option<String>,
}

/// What a payload has beside its [`Task`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Details {
    /// See [`spelling`].
    #[prost(string, optional, tag = "1")]
    pub spelling: Option<String>,
    /// Never a plain one.
    #[prost(message, optional, tag = "2")]
    pub request: Option<Request>,
    /// In place of a large `request`, its encoding, deflated.
    #[prost(bytes = "vec", optional, tag = "3")]
    packed: Option<Vec<u8>>,
    /// In place of all other fields, their encoding, [sealed](seal).
    #[prost(bytes = "vec", optional, tag = "4")]
    sealed: Option<Vec<u8>>,
}

/// A request with a form's hidden state may be larger, and is packed.
pub(crate) const MAX_PLAIN_REQUEST: usize = 56 << 10;
const MAX_UNPACKED: u64 = 3 << 20;

impl Details {
    pub(crate) fn new(spelling: Option<&str>, request: &Request) -> Self {
        let mut details = Self { spelling: spelling.map(str::to_owned), ..Self::default() };
        if request.download.is_none() && request.encoded_len() > MAX_PLAIN_REQUEST {
            let mut packed = Vec::new();
            // Reading from memory cannot fail.
            let _ = DeflateEncoder::new(&request.encode_to_vec()[..], Compression::default())
                .read_to_end(&mut packed);
            details.packed = Some(packed);
        } else if !request.is_plain() {
            details.request = Some(request.clone());
        }
        details
    }

    /// Hides a request, which may have a password, from anyone who gets the frontier's files.
    pub(crate) fn seal(self) -> Self {
        if self.request.is_none() && self.packed.is_none() {
            return self;
        }
        Self { sealed: Some(seal::close(&self.encode_to_vec())), ..Self::default() }
    }

    fn unpack(bytes: &[u8]) -> Option<Self> {
        let mut details = Self::decode(bytes).ok()?;
        if let Some(sealed) = &details.sealed {
            let text = seal::open(sealed);
            details = Self::decode(&*text).ok().filter(|it| it.request.is_some() || it.packed.is_some())?;
        }
        if let Some(packed) = details.packed.take() {
            let mut encoded = Vec::new();
            DeflateDecoder::new(&packed[..]).take(MAX_UNPACKED).read_to_end(&mut encoded).ok()?;
            details.request = Some(Request::decode(&encoded[..]).ok()?);
        }
        Some(details)
    }
}

impl Task {
    /// A page `depth` links away from a seed.
    pub fn page(url: String, depth: u32) -> Self {
        Self { url, depth, kind: TaskKind::Page, via: Vec::new(), referrer: None }
    }

    /// Whether this is a seed or the target of a seed's redirect.
    pub(crate) fn is_seed(&self) -> bool {
        self.kind == TaskKind::Page && self.referrer.is_none()
    }

    /// The referring page, without the scope root.
    pub(crate) fn referrer_url(&self) -> Option<&str> {
        let referrer = self.referrer.as_deref()?;
        Some(referrer.find(ROOT_START).map_or(referrer, |at| &referrer[..at]))
    }

    /// See [`Task::referrer`].
    pub(crate) fn scope_root(&self) -> Option<&str> {
        let referrer = self.referrer.as_deref()?;
        Some(&referrer[referrer.find(ROOT_START)? + 1..])
    }

    /// The value of [`Task::referrer`] for a link on `page`.
    pub(crate) fn referrer_of(page: &str, scope_root: Option<&Url>) -> String {
        scope_root.map_or_else(|| page.to_owned(), |root| format!("{page}#{root}"))
    }

    /// A frontier priority that makes the crawl breadth-first: sitemaps and seeds first, then by depth. The lowest is left
    /// for links that may lead into a trap.
    pub fn priority(&self) -> u8 {
        match self.kind {
            TaskKind::Sitemap { .. } => 9,
            TaskKind::Page => 9u8.saturating_sub(u8::try_from(self.depth).unwrap_or(u8::MAX)).max(1),
        }
    }

    /// The message payload.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with(&Details::default())
    }

    pub(crate) fn encode_with(&self, details: &Details) -> Vec<u8> {
        let mut out = Encoder::versioned(1);
        out.str(&self.url).uint(u64::from(self.depth));
        match self.kind {
            TaskKind::Page => out.u8(0),
            TaskKind::Sitemap { nesting } => out.u8(1).u8(nesting),
        };
        out.list(&self.via, |out, &fingerprint| {
            out.u128(fingerprint);
        });
        out.option(self.referrer.as_deref(), |out, referrer| {
            out.str(referrer);
        });
        if *details != Details::default() {
            out.bytes(&details.encode_to_vec());
        }
        out.finish()
    }

    /// Reads a message payload.
    pub fn decode(payload: &[u8]) -> Result<Self, DecodeError> {
        Ok(Self::decode_with_details(payload)?.0)
    }

    pub(crate) fn decode_with_details(payload: &[u8]) -> Result<(Self, Details), DecodeError> {
        let granted =
            Recurring::is_one(payload).then(|| Recurring::of(&Bytes::copy_from_slice(payload))).flatten();
        let payload = granted.as_ref().map_or(payload, |granted| &granted.payload);
        let legacy = LegacyRevisit::from_payload(payload);
        let mut input = Decoder::new("crawl task", legacy.as_ref().map_or(payload, |legacy| &legacy.task));
        if input.u8()? != 1 {
            return Err(input.error("unknown format; a newer release wrote it"));
        }
        let url = input.str()?.to_owned();
        let depth = input.uint32()?;
        let kind = match input.u8()? {
            0 => TaskKind::Page,
            1 => TaskKind::Sitemap { nesting: input.u8()? },
            _ => return Err(input.error("unknown kind of task")),
        };
        let mut via = input.list(Decoder::u128)?;
        // A URL that has come due starts a chain of its own.
        let is_due = granted.as_ref().is_some_and(|granted| granted.scheduled);
        via.retain(|_| !is_due);
        let referrer = input.option(|input| Ok(input.str()?.to_owned()))?;
        let details = if input.remaining() > 0 { input.bytes()? } else { &[] };
        let mut details = Details::unpack(details).ok_or_else(|| {
            input.error("unreadable request; if the crawl has moved, bring its key or pass --fresh")
        })?;
        // The pages before it were those of an earlier round.
        let is_new_round = is_due && granted.as_ref().is_some_and(|granted| !granted.is_repeat);
        details.request.iter_mut().filter(|_| is_new_round).for_each(|request| request.paging = None);
        input.finish()?;
        Ok((Self { url, depth, kind, via, referrer }, details))
    }
}

/// The path and query of `written`, if they differ from those of its `canonical` form. They are what is requested.
pub(crate) fn spelling<'a>(written: &'a Url, canonical: &Url) -> Option<&'a str> {
    let tail = &written[Position::BeforePath..Position::AfterQuery];
    (tail != &canonical[Position::BeforePath..Position::AfterQuery] && tail.len() <= MAX_SPELLING_BYTES)
        .then_some(tail)
}

/// The inverse of [`spelling`].
pub(crate) fn respell(canonical: &Url, spelling: &str) -> Option<Url> {
    let written = Url::parse_as_written(
        &[&canonical[..Position::BeforePath], spelling, &canonical[Position::AfterQuery..]].concat(),
    )
    .ok()?;
    (written.origin() == canonical.origin()).then_some(written)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]
        #[test]
        fn survives_the_round_trip(url in ".{0,80}", depth: u32, nesting in proptest::option::of(any::<u8>()),
            via in proptest::collection::vec(any::<u128>(), 0..10),
            referrer in proptest::option::of(".{0,40}"))
        {
            let kind = nesting.map_or(TaskKind::Page, |nesting| TaskKind::Sitemap { nesting });
            let task = Task { url, depth, kind, via, referrer };
            prop_assert_eq!(Task::decode(&task.encode()).unwrap(), task.clone());
            let details = Details::new(Some("/%7e"), &Request { body: Some("a=b".into()), ..Request::default() });
            prop_assert_eq!(Task::decode_with_details(&task.encode_with(&details)).unwrap(), (task, details));
        }

        #[test]
        fn garbage_is_an_error_and_never_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            // A task starts with 1, and the forms that wrap one with 2 or 3.
            let is_error = Task::decode(&bytes).is_err();
            prop_assert!(is_error || matches!(bytes.first(), Some(1..=3)));
            let whole = Task::page(String::from_utf8_lossy(&bytes).into_owned(), 1).encode();
            for length in 0..whole.len() {
                prop_assert!(Task::decode(&whole[..length]).is_err(), "cut to {length} bytes");
            }
        }
    }

    #[test]
    fn nearer_pages_come_first() {
        let at = |depth| Task::page("http://a/".into(), depth).priority();
        assert_eq!([at(0), at(1), at(8), at(9), at(4_000)], [9, 8, 1, 1, 1]);
    }
}
