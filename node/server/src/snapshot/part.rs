//! Divides the groups of a snapshot among the nodes that restore it. A core.

use std::{cmp::Reverse, str::FromStr};

use dolomedes_raft::cluster::META;

/// The value of `snapshot restore --part`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// From 1 to `count`.
    pub number: u32,
    /// The number of parts.
    pub count: u32,
}

impl FromStr for Part {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers = text.split_once('/');
        let part = numbers.and_then(|(number, count)| {
            Some(Self { number: number.parse().ok()?, count: count.parse().ok()? })
        });
        part.filter(|part| (1..=part.count).contains(&part.number))
            .ok_or("expected I/N with I from 1 to N, such as 2/3")
    }
}

impl Part {
    pub(super) const WHOLE: Self = Self { number: 1, count: 1 };

    /// The queue groups of this part, ascending, given the size of every group. The largest group goes to the part that has
    /// the least, and so on. All releases must agree on this, because the parts are restored separately.
    pub(super) fn groups(self, sizes: impl Iterator<Item = (u32, u64)>) -> Vec<u32> {
        let mut sizes: Vec<(u32, u64)> = sizes.filter(|(group, _)| *group != META).collect();
        sizes.sort_by_key(|(group, bytes)| (Reverse(*bytes), *group));
        let mut parts = vec![(0_u64, Vec::new()); sizes.len().min(self.count as usize)];
        for (group, bytes) in sizes {
            if let Some((total, groups)) =
                parts.iter_mut().min_by_key(|(total, groups)| (*total, groups.len()))
            {
                *total = total.saturating_add(bytes);
                groups.push(group);
            }
        }
        let (_, mut own) = parts.into_iter().nth(self.number as usize - 1).unwrap_or_default();
        own.sort_unstable();
        own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_queue_group_is_in_one_part_and_the_sizes_are_even() {
        for (sizes, expected) in [
            (&[9, 5, 5, 5, 5][..], &[&[1, 2, 3, 4][..]][..]),
            (&[9, 1, 1, 100, 1], &[&[3], &[1, 2, 4]]),
            (&[9, 0, 0, 0, 0], &[&[1, 4], &[2], &[3]]),
            (&[9, 4, 3, 2, 1], &[&[1, 4], &[2, 3]]),
        ] {
            let count = expected.len() as u32;
            let parts =
                (1..=count).map(|number| Part { number, count }.groups((0..).zip(sizes.iter().copied())));
            assert_eq!(parts.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn only_a_part_within_its_count_parses() {
        assert_eq!("2/3".parse(), Ok(Part { number: 2, count: 3 }));
        for text in ["", "2", "0/3", "4/3", "1/0", "a/b", "1/2/3", "-1/2"] {
            assert!(text.parse::<Part>().is_err(), "{text}");
        }
    }
}
