//! What the owner of a host leaves for the next one, kept as the key's note in the frontier: robots verdict, pace, cookies, and whom
//! the host turned away.
//! Bytes ↔ values only; a note that cannot be read counts as none, since all it holds can be found out again.

use bytes::Bytes;
use dolomedes_raft::machine::limits::KEY_STATE_BYTES;
use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};
use prost::Message as _;

use crate::{
    politeness::{HostThrottle, RejectionBreaker},
    robots::RobotsVerdict,
};

/// The crawler's standing with a host.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Session {
    #[prost(message, required, tag = "1")]
    pub breaker: RejectionBreaker,
    /// As the cookie jar exports them.
    #[prost(bytes = "bytes", tag = "2")]
    pub cookies: Bytes,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("breaker", &self.breaker).finish_non_exhaustive()
    }
}

/// The parts of a note, still encoded where the reader has to add its own rules.
#[derive(Debug, Default)]
pub(crate) struct HostState<'a> {
    /// What robots.txt says.
    pub robots: Option<RobotsVerdict>,
    /// For [`HostThrottle::restore`].
    pub pace: Option<&'a [u8]>,
    /// Workers whom it refused or did not answer since it last answered anybody.
    pub turned_away: Vec<u64>,
    /// The run of an embedded crawl that wrote it; 0 in a cluster.
    pub run: u64,
    pub session: Session,
}

impl<'a> HostState<'a> {
    /// The note's bytes.
    pub(crate) fn encode(
        robots: Option<&RobotsVerdict>,
        pace: &HostThrottle,
        turned_away: &[u64],
        run: u64,
        session: &Session,
    ) -> Vec<u8> {
        let mut out = Encoder::versioned(1);
        out.option(robots, |out, robots| {
            out.bytes(&robots.encode());
        });
        out.bytes(&pace.encode());
        out.list(turned_away, |out, worker| {
            out.uint(*worker);
        });
        out.uint(run).bytes(&session.encode_to_vec());
        let note = out.finish();
        if note.len() > KEY_STATE_BYTES && robots.is_some() {
            // robots.txt can be fetched again; cookies cannot.
            return Self::encode(None, pace, turned_away, run, session);
        }
        note
    }

    /// Reads a note as far as it can be read.
    pub(crate) fn decode(bytes: &'a [u8]) -> Self {
        let (robots, note) = Self::split(bytes).unwrap_or_default();
        Self { robots: robots.and_then(|robots| RobotsVerdict::decode(robots).ok()), ..note }
    }

    /// Reads the session without the cost of compiling the robots rules.
    pub(crate) fn session(bytes: &'a [u8]) -> Session {
        Self::split(bytes).unwrap_or_default().1.session
    }

    /// The encoded robots verdict, and the rest.
    fn split(bytes: &'a [u8]) -> Result<(Option<&'a [u8]>, Self), DecodeError> {
        let mut input = Decoder::new("host note", bytes);
        if input.u8()? != 1 {
            return Err(input.error("unknown format"));
        }
        let (robots, pace) = (input.option(Decoder::bytes)?, input.bytes()?);
        // Notes of earlier releases end here.
        let turned_away = if input.remaining() > 0 { input.list(Decoder::uint)? } else { Vec::new() };
        let run = if input.remaining() > 0 { input.uint()? } else { 0 };
        let session =
            Session::decode(if input.remaining() > 0 { input.bytes()? } else { &[] }).unwrap_or_default();
        Ok((robots, Self { robots: None, pace: Some(pace), turned_away, run, session }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::politeness::PolitenessRules;

    #[test]
    fn notes_come_back_also_those_of_earlier_releases() {
        let pace = HostThrottle::new(PolitenessRules::default());
        let note = HostState::encode(None, &pace, &[3, 1 << 63], 0, &Session::default());
        let read = HostState::decode(&note);
        assert_eq!((read.pace, read.turned_away), (Some(&pace.encode()[..]), vec![3, 1 << 63]));
        let mut earlier = Encoder::versioned(1);
        earlier.option(None::<&[u8]>, |out, robots| _ = out.bytes(robots)).bytes(&pace.encode());
        let earlier = earlier.finish();
        let read = HostState::decode(&earlier);
        assert_eq!((read.pace, read.turned_away), (Some(&pace.encode()[..]), Vec::new()));
        assert_eq!(HostState::decode(b"garbage").pace, None);
    }
}
