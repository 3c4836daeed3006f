//! A group's log time ([`crate::stamp`]) by this node's clock.

use parking_lot::Mutex;

use super::Clock;
use crate::{command::LogTime, stamp::Stamps};

/// A thread-safe wrapper of [`Stamps`] that supplies the clock.
pub(super) struct Stamper {
    clock: Clock,
    stamps: Mutex<Stamps>,
}

impl Stamper {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock, stamps: Mutex::default() }
    }

    pub(super) fn clock_ms(&self) -> u64 {
        (self.clock)()
    }

    pub(super) fn stamp(&self) -> LogTime {
        let clock_ms = (self.clock)();
        self.stamps.lock().stamp(clock_ms)
    }

    pub(super) fn now(&self) -> LogTime {
        let clock_ms = (self.clock)();
        self.stamps.lock().now(clock_ms)
    }

    pub(super) fn tell(&self) -> Option<LogTime> {
        let clock_ms = (self.clock)();
        self.stamps.lock().tell(clock_ms)
    }

    pub(super) fn hear(&self, log_time: Option<LogTime>) {
        let clock_ms = (self.clock)();
        self.stamps.lock().hear(log_time, clock_ms);
    }

    pub(super) fn begin(&self, newest: LogTime, others_vote: bool) {
        let clock_ms = (self.clock)();
        self.stamps.lock().begin(newest, clock_ms, others_vote);
    }

    pub(super) fn end(&self) {
        self.stamps.lock().end();
    }
}
