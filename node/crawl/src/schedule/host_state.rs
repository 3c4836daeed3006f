//! Encoding of the host state, which the frontier stores with the host's key for its next owner: robots rules,
//! throttle, cookies and rejections. Unreadable state counts as empty, since the crawl can rebuild it.
//!
//! The crawl loop has its own monotonic clock. Its timestamps survive a restart only in the host state, and are clamped on
//! load. A lease lost in a crash holds its host for one delay.

use bytes::Bytes;
use dolomedes_fetch::cookies::CookieJar;
use dolomedes_raft::{
    command::{Grant, rounds::Recurring},
    machine::limits::KEY_STATE_BYTES,
};
use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};
use prost::Message as _;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    config::NetworkConfig,
    model::validators::HostTrust,
    politeness::{HostThrottle, RejectionBreaker},
    robots::{RobotsVerdict, product_token, usage::UsageRules},
    seal,
};

/// A host that gets no requests because it rejects the crawler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedHost {
    /// Scheme and authority.
    pub host: String,
    /// When it is probed next, in milliseconds since 1970.
    pub until_ms: u64,
    /// For example `status 403`.
    pub reason: String,
}

/// Hashes of the options that a host's stored state depends on.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Identity {
    /// The product token that selected the robots.txt rules.
    #[prost(fixed64, tag = "1")]
    agent: u64,
    /// The user's Cookie headers, if there are any.
    #[prost(fixed64, optional, tag = "2")]
    cookie: Option<u64>,
}

impl Identity {
    pub(crate) fn of(network: &NetworkConfig) -> Self {
        let cookies = network.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case("cookie"));
        // A cookie that a site has set before it was pinned has to go too.
        let cookies = cookies.map(|(_, value)| value).chain(&network.middleware.pins);
        Self {
            agent: xxh3_64(product_token(&network.user_agent).to_ascii_lowercase().as_bytes()),
            cookie: cookies
                .fold(None, |hash, value| Some(xxh3_64_with_seed(value.as_bytes(), hash.unwrap_or(0)))),
        }
    }
}

/// The cookies of a host, its 403/429 circuit breaker, the trust in its 304s, and the doubts about its answers.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Session {
    #[prost(message, required, tag = "1")]
    pub breaker: RejectionBreaker,
    /// As the cookie jar exports them, and perhaps [sealed](seal).
    #[prost(bytes = "bytes", tag = "2")]
    pub cookies: Bytes,
    /// `None` if an earlier release wrote the state.
    #[prost(message, optional, tag = "3")]
    pub identity: Option<Identity>,
    /// The last refresh that has fetched robots.txt.
    #[prost(uint64, tag = "4")]
    pub refreshes: u64,
    #[prost(message, optional, tag = "5")]
    pub trust: Option<HostTrust>,
    #[prost(message, required, tag = "6")]
    pub doubts: super::doubts::Doubts,
}

impl Session {
    /// Continues under `identity`. Drops the cookies if the user gives new ones, and returns whether the robots.txt verdict
    /// still applies.
    pub(crate) fn continue_as(&mut self, identity: Identity) -> bool {
        let before = self.identity.replace(identity);
        if identity.cookie.is_some() && before.is_some_and(|before| before.cookie != identity.cookie) {
            self.cookies.clear();
        }
        before.is_some_and(|before| before.agent == identity.agent)
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("breaker", &self.breaker).finish_non_exhaustive()
    }
}

/// Decoded host state.
#[derive(Debug, Default)]
pub(crate) struct HostState<'a> {
    /// The robots.txt verdict.
    pub robots: Option<RobotsVerdict>,
    /// For [`HostThrottle::restore`].
    pub pace: Option<&'a [u8]>,
    /// Workers that got a rejection or no response since the host last responded.
    pub rejected_workers: Vec<u64>,
    /// The run of an embedded crawl that wrote it; 0 in a cluster.
    pub run: u64,
    pub session: Session,
}

impl<'a> HostState<'a> {
    /// Encodes within the frontier's size limit.
    pub(crate) fn encode(
        robots: Option<&RobotsVerdict>,
        pace: &HostThrottle,
        rejected_workers: &[u64],
        run: u64,
        session: &Session,
    ) -> Vec<u8> {
        Self::encode_parts(robots, &pace.encode(), rejected_workers, run, session)
    }

    fn encode_parts(
        robots: Option<&RobotsVerdict>,
        pace: &[u8],
        rejected_workers: &[u64],
        run: u64,
        session: &Session,
    ) -> Vec<u8> {
        let mut out = Encoder::versioned(1);
        out.option(robots, |out, robots| {
            out.bytes(&robots.encode());
        });
        out.bytes(pace);
        out.list(rejected_workers, |out, worker| {
            out.uint(*worker);
        });
        out.uint(run).bytes(&session.encode_to_vec());
        if let Some(usage) = robots.and_then(|robots| robots.usage().encode()) {
            out.bytes(&usage);
        }
        let note = out.finish();
        if note.len() > KEY_STATE_BYTES && robots.is_some() {
            // robots.txt can be fetched again; cookies cannot.
            return Self::encode_parts(None, pace, rejected_workers, run, session);
        }
        if note.len() > KEY_STATE_BYTES && session.doubts.notices != Default::default() {
            // Their URLs can be long, and the next pages raise the same suspicion again.
            let mut smaller = session.clone();
            smaller.doubts.notices = Default::default();
            return Self::encode_parts(None, pace, rejected_workers, run, &smaller);
        }
        note
    }

    /// Decodes what is readable.
    pub(crate) fn decode(bytes: &'a [u8]) -> Self {
        let (robots, note) = Self::split(bytes).unwrap_or_default();
        Self { robots: robots.and_then(EncodedRobots::decode), ..note }
    }

    /// Reads the session without the cost of compiling the robots rules.
    pub(crate) fn session(bytes: &'a [u8]) -> Session {
        Self::split(bytes).unwrap_or_default().1.session
    }

    /// The encoded robots verdict, and the rest.
    fn split(bytes: &'a [u8]) -> Result<(Option<EncodedRobots<'a>>, Self), DecodeError> {
        let mut input = Decoder::new("host note", bytes);
        if input.u8()? != 1 {
            return Err(input.error("unknown format"));
        }
        let (robots, pace) = (input.option(Decoder::bytes)?, input.bytes()?);
        // The following fields are optional.
        let rejected_workers = if input.remaining() > 0 { input.list(Decoder::uint)? } else { Vec::new() };
        let run = if input.remaining() > 0 { input.uint()? } else { 0 };
        let session =
            Session::decode(if input.remaining() > 0 { input.bytes()? } else { &[] }).unwrap_or_default();
        let usage = if input.remaining() > 0 { Some(input.bytes()?) } else { None };
        let robots = robots.map(|verdict| EncodedRobots { verdict, usage });
        Ok((robots, Self { robots: None, pace: Some(pace), rejected_workers, run, session }))
    }
}

struct EncodedRobots<'a> {
    verdict: &'a [u8],
    usage: Option<&'a [u8]>,
}

impl EncodedRobots<'_> {
    fn decode(self) -> Option<RobotsVerdict> {
        let mut verdict = RobotsVerdict::decode(self.verdict).ok()?;
        if let Some(usage) = self.usage {
            *verdict.usage_mut() = UsageRules::decode(usage)?;
        }
        Some(verdict)
    }
}

/// Drops a host's cookies at its first grant in a refresh. A spider that walks from its start makes its own session, and the
/// choices of the last round must not reach its first pages.
pub(crate) fn end_last_session(grant: &mut Grant) {
    let Some(note) = &grant.note else { return };
    let mut session = HostState::session(note);
    let mut revisits = grant.messages.iter().filter_map(|message| Recurring::of(&message.payload));
    if session.cookies.is_empty() || !revisits.any(|it| it.refreshes > session.refreshes) {
        return;
    }

    // A run that stays open between rounds still has them in its jar, on this node or another.
    let deletions = CookieJar::deletions(&seal::open(&session.cookies));
    session.cookies =
        if seal::is_closed(&session.cookies) { seal::close(&deletions) } else { deletions }.into();
    let HostState { robots, pace, rejected_workers, run, .. } = HostState::decode(note);
    grant.note = Some(
        HostState::encode_parts(robots.as_ref(), pace.unwrap_or_default(), &rejected_workers, run, &session)
            .into(),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::politeness::PolitenessRules;

    #[test]
    fn host_state_decodes_with_and_without_optional_fields() {
        let pace = HostThrottle::new(PolitenessRules::default());
        let note = HostState::encode(None, &pace, &[3, 1 << 63], 0, &Session::default());
        let read = HostState::decode(&note);
        assert_eq!((read.pace, read.rejected_workers), (Some(&pace.encode()[..]), vec![3, 1 << 63]));
        let mut earlier = Encoder::versioned(1);
        earlier.option(None::<&[u8]>, |out, robots| _ = out.bytes(robots)).bytes(&pace.encode());
        let earlier = earlier.finish();
        let read = HostState::decode(&earlier);
        assert_eq!((read.pace, read.rejected_workers), (Some(&pace.encode()[..]), Vec::new()));
        assert_eq!(HostState::decode(b"garbage").pace, None);
    }
}
