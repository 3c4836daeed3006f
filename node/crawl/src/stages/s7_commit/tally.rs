//! What a record adds to the run's statistics. The driver may still discard the record, so the driver counts it.

use std::collections::BTreeMap;

use dolomedes_document::trap::SuspectedTrap;
use dolomedes_sink::record::{SkipCounts, UrlOutcome};

use crate::{
    stages::End,
    status::{reporter::Reporter, stats::Stats},
};

pub(crate) struct Tally {
    pub end: End,
    pub skips: SkipCounts,
    pub actions: BTreeMap<String, u64>,
    pub traps: Vec<SuspectedTrap>,
}

impl Tally {
    pub(crate) fn count(self, reporter: &Reporter) {
        let stats = reporter.stats();
        stats.count_skips(&self.skips);
        for (pattern, count) in self.actions {
            stats.count_actions(pattern, count);
        }
        for trap in self.traps {
            if stats.skip(&trap.pattern) {
                reporter.warn("traps", format!("{trap}; skipping its links (--traps off follows them)"));
            }
        }

        match self.end {
            End::Retired | End::Answered(_, None) => {}
            End::Answered(UrlOutcome::Sitemap, Some(_)) => stats.error("sitemap_unavailable"),
            End::Answered(_, Some(code)) | End::GivenUp(_, code) => {
                stats.error(&code.text());
                stats.run.lock().failed += 1;
            }
            End::Refused(code) => {
                stats.error(&code.text());
                *stats.run.lock().left_out.entry(code.text().into()).or_default() += 1;
            }
        }
        match self.end {
            End::Answered(UrlOutcome::Fetched, error) => {
                Stats::add(&stats.pages, 1);
                Stats::add(&stats.ok, u64::from(error.is_none()));
            }
            End::GivenUp(..) => Stats::add(&stats.failed, 1),
            _ => {}
        }
    }
}
