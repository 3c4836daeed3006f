//! Deprecated names.

use crate::{RobotsAnswer, RobotsPolicy, RobotsVerdict};

impl RobotsVerdict {
    /// The former name of [`Self::from_answer`].
    #[deprecated(note = "renamed to `from_answer`")]
    pub fn judge(
        answer: RobotsAnswer<'_>,
        policy: &RobotsPolicy,
        previous: Option<&Self>,
        now_ms: u64,
    ) -> Self {
        Self::from_answer(answer, policy, previous, now_ms)
    }
}
