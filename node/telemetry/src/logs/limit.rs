//! The rate limit on log lines. A core.

use std::{collections::HashMap, time::Duration};

const WINDOW: Duration = Duration::from_secs(60);
/// Identical lines per window.
const MAX_REPEATS: u32 = 3;
/// Different lines per window. An election in each of the 65 possible groups fits.
const MAX_DISTINCT: usize = 100;

/// The limit of one log statement.
#[derive(Default)]
pub(super) struct Limit {
    window_start: Duration,
    /// Lines written in this window, by hash.
    written: HashMap<u64, u32>,
    suppressed: u64,
}

impl Limit {
    /// If the line may be written, returns how many were suppressed before it.
    pub(super) fn admit(&mut self, line: u64, now: Duration) -> Option<u64> {
        if now.saturating_sub(self.window_start) >= WINDOW {
            self.window_start = now;
            self.written.clear();
        }
        if self.written.len() >= MAX_DISTINCT || self.written.get(&line) == Some(&MAX_REPEATS) {
            self.suppressed += 1;
            return None;
        }
        *self.written.entry(line).or_default() += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_and_floods_are_cut_and_counted() {
        let mut limit = Limit::default();
        let admitted = [7, 7, 7, 7, 7, 8].map(|line| limit.admit(line, Duration::ZERO));
        assert_eq!(admitted, [Some(0), Some(0), Some(0), None, None, Some(2)]);
        assert_eq!((0..1_000).filter_map(|line| limit.admit(line, WINDOW)).count(), 100);
        assert_eq!(limit.admit(7, WINDOW * 2), Some(900));
    }
}
