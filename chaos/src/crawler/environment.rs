//! The environment of the simulated crawlers: the web, the politeness checker and the trace.

use std::collections::BTreeMap;

use dolomedes_raft::machine::read::QueueInfo;
use fastrand::Rng;

use super::{Expected, Sabotage, files::Files, web::Web};
use crate::invariant::{
    Violation,
    counters::Counters,
    politeness::{Moment, Politeness},
    records,
};

/// State shared by all crawlers of a simulation.
pub(crate) struct Environment {
    pub(crate) rng: Rng,
    pub(crate) sabotage: Sabotage,
    pub(crate) web: Web,
    /// The expected outcome of every reachable URL.
    pub(crate) truth: BTreeMap<String, Expected>,
    /// The politeness checker.
    pub(crate) politeness: Politeness,
    /// Results that were refused.
    pub(crate) refused: u64,
    /// How often a host moved to another worker.
    pub(crate) moves: u64,
    /// The last worker to fetch from each host.
    owners: BTreeMap<String, u64>,
    /// The trace of timestamped events.
    pub(crate) trace: Vec<(Moment, String)>,
}

impl Environment {
    pub(crate) fn new(rng: Rng, sabotage: Sabotage, web: Web, politeness: Politeness) -> Self {
        Self {
            rng,
            sabotage,
            truth: web.truth(),
            web,
            politeness,
            refused: 0,
            moves: 0,
            owners: BTreeMap::new(),
            trace: Vec::new(),
        }
    }

    /// Records a worker's request to a host.
    pub(super) fn asked(&mut self, host: &str, worker: u64) {
        let last = self.owners.insert(host.to_owned(), worker);
        self.moves += u64::from(last.is_some_and(|last| last != worker));
    }

    /// Checks the records and counters of a finished crawl.
    pub(crate) fn check(&self, found: &[(String, Expected)], job: &QueueInfo) -> Result<(), Violation> {
        records::at_end(found, &self.truth)?;
        let sizes = self.truth.values().filter_map(|expected| match expected {
            Expected::Fetched(bytes) => Some(*bytes),
            Expected::Refused | Expected::Failed => None,
        });
        let (units, bytes) = sizes.fold((0, 0), |(units, sum), bytes| (units + 1, sum + bytes));
        Counters::at_end(job, self.truth.len() as u64, units, bytes)
    }
}

/// The time, files and environment passed to each call of a crawler.
pub(crate) struct Context<'a> {
    pub(crate) at: Moment,
    /// The time on the crawler's own clock.
    pub(crate) now: u64,
    pub(crate) files: &'a mut Files,
    /// The maximum sync latency of `files`.
    pub(crate) sync_ms: u64,
    pub(crate) environment: &'a mut Environment,
}

impl Context<'_> {
    pub(super) fn trace(&mut self, what: String) {
        self.environment.trace.push((self.at, what));
    }
}
