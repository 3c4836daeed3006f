//! Measures what the crawl loop spends its time waiting for.

use std::time::Instant;

use dolomedes_telemetry::metrics::process::cpu_seconds;

use super::{Driver, Run, headroom};
use crate::{
    frontier::Frontier,
    model::bottleneck::{self, Bottleneck, SlotTimes, Waits},
};

/// What the crawl has spent the last seconds on.
pub(super) struct Usage {
    pub bottleneck: Option<Bottleneck>,
    /// What visits have held their slots for.
    pub of_visits: Option<Bottleneck>,
    /// The process's share of all cores.
    pub cpu: f64,
}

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

    pub(super) fn review(&mut self, slots: &SlotTimes) -> Usage {
        self.set(self.current);
        let cpu = cpu_seconds().unwrap_or(0.0);
        let (before, cpu_before) = std::mem::replace(&mut self.reviewed, (self.since, cpu));
        let busy_cores = (cpu - cpu_before) / (self.since - before).as_secs_f64();
        let cpu = busy_cores / self.cores;
        let of_visits = slots.review();
        Usage { bottleneck: bottleneck::explain(self.waits.review(), of_visits, cpu), of_visits, cpu }
    }
}

impl Run {
    /// Adjusts the concurrency, and publishes what limits the crawl.
    pub(super) fn review_load(&mut self, lag_ms: u64, now: u64) {
        let Driver { scheduler, stages, watch, frontier, address_limit, .. } = &mut self.driver;
        // In a cluster, one node's waits say little about the job.
        let is_embedded = matches!(frontier, Frontier::Embedded(_));
        let addresses = address_limit.as_ref().filter(|_| scheduler.limit.needs_headroom());
        if is_embedded || addresses.is_some() {
            let usage = self.meter.review(&stages.slot_times);
            watch.set_bottleneck(usage.bottleneck.filter(|_| is_embedded));
            if let Some(addresses) = addresses {
                scheduler.limit.set_headroom(headroom::measure(&usage, addresses));
            }
        }

        scheduler.set_portion(watch.control().portion());
        let before = scheduler.slots();
        scheduler.review(lag_ms, now);
        let history = scheduler.limit.history();
        stages.overload.set_history(history);
        let slots = scheduler.slots();
        if slots != before {
            let congested = history.congested_at == Some(now);
            tracing::debug!(slots, before, lag_ms, congested, "concurrency changed");
        }
    }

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
