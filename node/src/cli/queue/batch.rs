//! How many messages `queue take` claims at a time when it prints them. A core.
//!
//! Large claims need few commits, but a slow reader would keep their messages from other consumers. So they grow only while the
//! reader keeps up.

use std::time::Duration;

const MIN_MESSAGES: u64 = 16;
const MAX_MESSAGES: u64 = 1_024;
const GROWTH: u64 = 4;
/// A reader that takes longer for one claim is slow.
const SLOW: Duration = Duration::from_millis(100);

pub(super) struct BatchSize {
    messages: u64,
    /// The keys that are expected to have messages.
    keys: u64,
    /// Whether the last claim has found no more keys than those.
    has_all_keys: bool,
}

impl Default for BatchSize {
    fn default() -> Self {
        Self { messages: MIN_MESSAGES, keys: MIN_MESSAGES, has_all_keys: false }
    }
}

impl BatchSize {
    /// The keys of the next claim, and the messages of each. It takes at most `left` messages, which is at least 1.
    pub(super) fn shape(&self, left: u64) -> (u64, u64) {
        let messages = self.messages.min(left);
        // One more shows whether there are new keys. In the last claim, its share would be missing.
        let keys = messages.min(self.keys + u64::from(self.has_all_keys && messages < left)).max(1);
        (keys, messages / keys)
    }

    /// Notes that a claim has got `granted` of the keys that it `asked` for, and how long the reader has `taken`.
    pub(super) fn learn(&mut self, asked: u64, granted: u64, taken: Duration) {
        self.messages = if taken < SLOW { MAX_MESSAGES.min(self.messages * GROWTH) } else { MIN_MESSAGES };
        self.has_all_keys = granted < asked;
        self.keys = if self.has_all_keys { granted } else { asked * GROWTH };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_reader_needs_few_claims_however_the_messages_are_keyed() {
        for (keys, taken, max_claims, max_messages) in [
            (1, Duration::ZERO, 30, MAX_MESSAGES),
            (50, Duration::ZERO, 20, MAX_MESSAGES),
            (u64::MAX, Duration::ZERO, 15, MAX_MESSAGES),
            (u64::MAX, SLOW, 625, MIN_MESSAGES),
        ] {
            let (mut size, mut left, mut claims) = (BatchSize::default(), 10_000, 0);
            while left > 0 {
                let (asked, per_key) = size.shape(left);
                assert!((1..=max_messages.min(left)).contains(&(asked * per_key)));
                left -= asked.min(keys) * if keys == u64::MAX { 1 } else { per_key };
                claims += 1;
                size.learn(asked, asked.min(keys), taken);
            }
            assert!(claims <= max_claims, "{keys} keys: {claims} claims");
        }
    }
}
