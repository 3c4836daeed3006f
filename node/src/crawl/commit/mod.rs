//! Stage 4: makes results durable, exactly once, and hands them to the sinks.

pub(super) mod deliver;
pub(super) mod finisher;
pub(super) mod known;
