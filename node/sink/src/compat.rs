//! Deprecated names.

use std::sync::Arc;

use crate::sink::{CommittedOffsets, Delivery, DeliveryHandle, Result, SinkError};

/// The former name of [`CommittedOffsets`].
#[deprecated(note = "renamed to `CommittedOffsets`")]
pub type Marks = CommittedOffsets;

impl Delivery {
    /// The former name of [`decide`](Self::decide).
    #[deprecated(note = "renamed to `decide`")]
    pub fn judge(&mut self, seq: u64, accepted: bool) -> Result<()> {
        self.decide(seq, accepted)
    }
}

impl DeliveryHandle {
    /// The former name of [`decide`](Self::decide).
    #[deprecated(note = "renamed to `decide`")]
    pub fn judge(&self, verdicts: impl IntoIterator<Item = (u64, bool)>) -> Result<(), Arc<SinkError>> {
        self.decide(verdicts)
    }
}
