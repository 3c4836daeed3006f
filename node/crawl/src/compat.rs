//! Deprecated names.

use crate::{
    model::task::LeasedTask,
    politeness::{HostThrottle, PolitenessRules},
    schedule::{
        scheduler::{HostScheduler, LeaseUpdate, SchedulerLimits},
        weight::WeightChange,
    },
};

/// The former name of [`LeaseUpdate`].
#[deprecated(note = "renamed to `LeaseUpdate`")]
pub type AfterResult = LeaseUpdate;

/// The former name of [`WeightChange`].
#[deprecated(note = "renamed to `WeightChange`")]
pub use crate::schedule::weight::WeightChange as WeightNews;

/// The former name of [`HostScheduler`].
#[deprecated(note = "renamed to `HostScheduler`")]
pub type Window = HostScheduler;

/// The former name of [`SchedulerLimits`].
#[deprecated(note = "renamed to `SchedulerLimits`")]
pub type WindowLimits = SchedulerLimits;

/// The former name of [`LeasedTask`].
#[deprecated(note = "renamed to `LeasedTask`")]
pub type Work = LeasedTask;

/// The former name of [`HostThrottle`].
#[deprecated(note = "renamed to `HostThrottle`")]
pub type HostPace = HostThrottle;

/// The former name of [`PolitenessRules`].
#[deprecated(note = "renamed to `PolitenessRules`")]
pub type PaceRules = PolitenessRules;

impl HostScheduler {
    /// The former name of [`Self::take_change`].
    #[deprecated(note = "renamed to `take_change`")]
    pub fn take_news(&mut self) -> Option<WeightChange> {
        self.take_change()
    }
}
