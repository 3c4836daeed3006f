//! What the owner of a host leaves for the next one, kept as the key's note in the frontier: robots verdict, pace, and whom
//! the host turned away.
//! Bytes ↔ values only; a note that cannot be read counts as none, since all it holds can be found out again.

use dolomedes_storage::codec::{Decoder, Encoder};

use crate::{politeness::HostPace, robots::RobotsVerdict};

/// The parts of a note, still encoded where the reader has to add its own rules.
#[derive(Debug, Default)]
pub(super) struct HostNote<'a> {
    /// What robots.txt says.
    pub robots: Option<RobotsVerdict>,
    /// For [`HostPace::restore`].
    pub pace: Option<&'a [u8]>,
    /// Workers whom it refused or did not answer since it last answered anybody.
    pub turned_away: Vec<u64>,
    /// The run of an embedded crawl that wrote it; 0 in a cluster.
    pub run: u64,
}

impl<'a> HostNote<'a> {
    /// The note's bytes.
    pub(super) fn encode(
        robots: Option<&RobotsVerdict>,
        pace: &HostPace,
        turned_away: &[u64],
        run: u64,
    ) -> Vec<u8> {
        let mut out = Encoder::versioned(1);
        out.option(robots, |out, robots| {
            out.bytes(&robots.encode());
        });
        out.bytes(&pace.encode());
        out.list(turned_away, |out, worker| {
            out.uint(*worker);
        });
        out.uint(run);
        out.finish()
    }

    /// Reads a note as far as it can be read.
    pub(super) fn decode(bytes: &'a [u8]) -> Self {
        let mut input = Decoder::new("host note", bytes);
        let parts = (|| {
            if input.u8()? != 1 {
                return Err(input.error("unknown format"));
            }
            let (robots, pace) = (input.option(Decoder::bytes)?, input.bytes()?);
            // Notes of earlier releases end here.
            let turned_away = if input.remaining() > 0 { input.list(Decoder::uint)? } else { Vec::new() };
            let run = if input.remaining() > 0 { input.uint()? } else { 0 };
            Ok((robots, pace, turned_away, run))
        })();
        match parts {
            Ok((robots, pace, turned_away, run)) => Self {
                run,
                robots: robots.and_then(|robots| RobotsVerdict::decode(robots).ok()),
                pace: Some(pace),
                turned_away,
            },
            Err(_) => Self::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::politeness::PaceRules;

    #[test]
    fn notes_come_back_also_those_of_earlier_releases() {
        let pace = HostPace::new(PaceRules::default());
        let note = HostNote::encode(None, &pace, &[3, 1 << 63], 0);
        let read = HostNote::decode(&note);
        assert_eq!((read.pace, read.turned_away), (Some(&pace.encode()[..]), vec![3, 1 << 63]));
        let mut earlier = Encoder::versioned(1);
        earlier.option(None::<&[u8]>, |out, robots| _ = out.bytes(robots)).bytes(&pace.encode());
        let earlier = earlier.finish();
        let read = HostNote::decode(&earlier);
        assert_eq!((read.pace, read.turned_away), (Some(&pace.encode()[..]), Vec::new()));
        assert_eq!(HostNote::decode(b"garbage").pace, None);
    }
}
