//! Shrinks a failing seed by omitting faults for as long as the violation remains (delta debugging: Zeller and Hildebrandt,
//! Simplifying and Isolating Failure-Inducing Input, 2002).

use std::collections::BTreeSet;

/// The maximum number of simulations per shrink.
const MAX_TRIES: u32 = 200;

/// Which of a seed's faults are injected, numbered in order of occurrence. The default is all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults(Option<BTreeSet<u32>>);

impl Faults {
    /// Injects only these faults.
    pub fn only(numbers: impl IntoIterator<Item = u32>) -> Self {
        Self(Some(numbers.into_iter().collect()))
    }

    /// Whether this fault is injected.
    pub fn happens(&self, number: u32) -> bool {
        self.0.as_ref().is_none_or(|only| only.contains(&number))
    }
}

/// Reduces `0..faults` to a subset for which `breaks` still reports the violation, as it must for the full set. Unless the
/// simulation limit is reached, no single fault can be removed from the result.
pub fn shrink(faults: u32, mut breaks: impl FnMut(&Faults) -> bool) -> BTreeSet<u32> {
    let mut left: BTreeSet<u32> = (0..faults).collect();
    let mut chunk = left.len().div_ceil(2);
    let mut tries = 0;
    while !left.is_empty() {
        let before = left.len();
        let chunks: Vec<Vec<u32>> =
            left.iter().copied().collect::<Vec<_>>().chunks(chunk).map(<[u32]>::to_vec).collect();
        // Start at the end, where faults are least likely to be the cause.
        for chunk in chunks.iter().rev() {
            if tries == MAX_TRIES {
                return left;
            }
            tries += 1;
            let fewer: BTreeSet<u32> = left.iter().copied().filter(|fault| !chunk.contains(fault)).collect();
            if breaks(&Faults::only(fewer.iter().copied())) {
                left = fewer;
            }
        }
        if chunk == 1 && left.len() == before {
            break;
        }
        chunk = chunk.div_ceil(2);
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_is_sufficient_and_minimal() {
        for needed in [&[][..], &[0], &[39], &[3, 17, 18], &[0, 10, 20, 30, 39]] {
            let left = shrink(40, |faults| needed.iter().all(|&fault| faults.happens(fault)));
            assert_eq!(left, needed.iter().copied().collect());
        }
    }

    #[test]
    fn shrinking_a_flaky_failure_terminates() {
        let (mut asked, mut rng) = (0, fastrand::Rng::with_seed(7));
        let left = shrink(10_000, |_| {
            asked += 1;
            rng.u8(..9) == 0
        });
        assert!(left.len() < 10_000 && asked <= MAX_TRIES);
    }
}
