//! Measures what the crawl loop spends its time waiting for.

use std::time::Instant;

use dolomedes_telemetry::metrics::process::cpu_seconds;

use super::Run;
use crate::model::bottleneck::{self, Bottleneck, SlotTimes, Waits};

pub(super) struct Meter {
    waits: Waits,
    current: Option<Bottleneck>,
    since: Instant,
    /// The time of the last review, and the process's CPU seconds then.
    reviewed: (Instant, f64),
    cores: f64,
}

impl Meter {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
        Self {
            waits: Waits::default(),
            current: None,
            since: now,
            reviewed: (now, cpu_seconds().unwrap_or(0.0)),
            cores,
        }
    }

    pub(super) fn set(&mut self, cause: Option<Bottleneck>) {
        let now = Instant::now();
        self.waits.add(self.current, now - self.since);
        self.current = cause;
        self.since = now;
    }

    pub(super) fn review(&mut self, slots: &SlotTimes) -> Option<Bottleneck> {
        self.set(self.current);
        let cpu = cpu_seconds().unwrap_or(0.0);
        let (before, cpu_before) = std::mem::replace(&mut self.reviewed, (self.since, cpu));
        let busy_cores = (cpu - cpu_before) / (self.since - before).as_secs_f64();
        bottleneck::explain(self.waits.review(), slots.review(), busy_cores / self.cores)
    }
}

impl Run {
    /// What the next request waits for at this moment.
    pub(super) fn bottleneck(&self, now: u64) -> Option<Bottleneck> {
        let driver = &self.driver;
        if driver.watch.control().is_paused() {
            return None;
        }
        let commit = if driver.finisher.awaits_sink() { Bottleneck::Sink } else { Bottleneck::Disk };
        if !self.may_start() {
            return Some(commit);
        }
        match driver.scheduler.bottleneck(now) {
            Some(cause) => Some(cause),
            None if self.outstanding > 0 || self.submitted > 0 || !self.keys.is_empty() => Some(commit),
            None => (driver.watch.counters().delayed > 0).then_some(Bottleneck::Retries),
        }
    }
}
