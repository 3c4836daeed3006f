//! Divides a read into calls that each take a few seconds at most, so that a slow link shows progress and a failure loses little. A core.

use std::{collections::VecDeque, time::Duration};

use dolomedes_netproto::wire::v1::FileRange;

pub(super) const MIN_BYTES: u64 = 64 << 10;
const MAX_BYTES: u64 = 8 << 20;
/// Several round trips of the slowest link, which idles between two calls.
const TARGET_TIME: Duration = Duration::from_secs(3);
const MAX_GROWTH: f64 = 4.0;

/// The size for the next call, after one of up to `limit` has brought `bytes`.
pub(super) fn next_limit(limit: u64, bytes: u64, took: Duration) -> u64 {
    let fitting = (bytes as f64 * TARGET_TIME.div_duration_f64(took).min(MAX_GROWTH)) as u64;
    let next = if took > TARGET_TIME { fitting } else { fitting.max(limit) };
    next.clamp(MIN_BYTES, MAX_BYTES)
}

/// Takes up to `limit` bytes from the front of the numbered ranges.
pub(super) fn take(
    ranges: &mut VecDeque<(usize, FileRange)>,
    mut limit: u64,
) -> (Vec<usize>, Vec<FileRange>) {
    let mut taken = Vec::new();
    while limit > 0
        && let Some((number, mut range)) = ranges.pop_front()
    {
        if range.bytes > limit {
            let rest = FileRange {
                file: range.file.clone(),
                offset: range.offset.saturating_add(limit),
                bytes: range.bytes - limit,
            };
            ranges.push_front((number, rest));
            range.bytes = limit;
        }
        limit -= range.bytes;
        taken.push((number, range));
    }
    taken.into_iter().unzip()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_settle_at_what_the_link_carries_in_three_seconds() {
        let mut limit = MIN_BYTES;
        for (rate, expected) in [(1e9, MAX_BYTES), (62_500.0, 187_500), (1e3, MIN_BYTES), (1e6, 3_000_000)] {
            for _ in 0..5 {
                limit = next_limit(limit, limit, Duration::from_secs_f64(limit as f64 / rate));
            }
            assert!(limit.abs_diff(expected) < 10, "{limit} at {rate}");
        }
    }

    #[test]
    fn slices_cover_each_range_once() {
        let range = |offset, bytes| FileRange { file: "a".to_owned(), offset, bytes };
        let mut ranges = [range(0, 3), range(3, 0), range(10, 7)].into_iter().enumerate().collect();
        assert_eq!(take(&mut ranges, 5), (vec![0, 1, 2], vec![range(0, 3), range(3, 0), range(10, 2)]));
        assert_eq!(take(&mut ranges, 5), (vec![2], vec![range(12, 5)]));
        assert!(ranges.is_empty());
    }
}
