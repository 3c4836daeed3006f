//! Under a login, the links of a new pattern are *on trial*: they are requested one at a time. A link that changes something
//! usually *bounces*, which is to redirect back to a known page. A pattern whose first links all bounce is stopped for good.

use xxhash_rust::xxh3::xxh3_64;

use super::push_bounded;

/// One may be the link to something that was deleted.
const BOUNCES_TO_STOP: usize = 2;

const MAX_PATTERNS: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    OnTrial,
    Harmless,
    Stopped,
}

/// Each list has its most recently used pattern last.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Trials {
    #[prost(fixed32, repeated, tag = "1")]
    harmless: Vec<u32>,
    /// A pattern is here once for each bounce.
    #[prost(fixed32, repeated, tag = "2")]
    bounced: Vec<u32>,
}

pub(crate) fn key(pattern: &str) -> u32 {
    xxh3_64(pattern.as_bytes()) as u32
}

impl Trials {
    pub(crate) fn standing(&mut self, pattern: u32) -> Standing {
        if let Some(at) = self.harmless.iter().rposition(|known| *known == pattern) {
            self.harmless[at..].rotate_left(1);
            return Standing::Harmless;
        }
        let bounces = self.bounced.iter().filter(|known| **known == pattern).count();
        if bounces >= BOUNCES_TO_STOP { Standing::Stopped } else { Standing::OnTrial }
    }

    pub(crate) fn on_result(&mut self, pattern: u32, bounces: bool) {
        push_bounded(if bounces { &mut self.bounced } else { &mut self.harmless }, pattern, MAX_PATTERNS);
    }
}
