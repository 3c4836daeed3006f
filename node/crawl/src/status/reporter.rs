//! How the stages count what happens, and tell the user.

use std::{fmt, sync::Arc};

use dolomedes_options::clock::Clock;
use dolomedes_sink::record::PageRecord;

use super::{stats::Stats, watch::Watch};
use crate::model::{cause::Cause, task::LeasedTask};

#[derive(Clone)]
pub(crate) struct Reporter {
    pub watch: Arc<Watch>,
    pub job: String,
    pub clock: Clock,
}

impl Reporter {
    pub(crate) fn stats(&self) -> &Stats {
        &self.watch.stats
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// See [`Watch::warn`].
    pub(crate) fn warn(&self, topic: &'static str, text: String) {
        self.watch.warn(topic, &self.job, self.now_ms(), text);
    }

    /// Warns about a problem with `work` if it is a seed.
    pub(crate) fn warn_of_seed(&self, work: &LeasedTask, problem: fmt::Arguments<'_>) {
        if work.task.is_seed() {
            self.warn("seeds", format!("seed {} {problem}", work.task.url));
        }
    }

    /// Warns that `work` got no response, if it is one of the first such seeds.
    pub(crate) fn warn_of_unreachable_seed(&self, work: &LeasedTask, cause: &Cause) {
        if !work.task.is_seed() || !self.watch.dead_seeds.names(&work.task.url) {
            return;
        }
        let advice =
            if cause.may_lack_tls(&work.url) { "; for a site without TLS, write http://" } else { "" };
        self.warn_of_seed(work, format_args!("cannot be reached: {cause}{advice}"));
    }

    /// Says how many seeds this run has given up.
    pub(crate) fn warn_of_dead_seeds(&self) {
        if let Some(text) = self.watch.dead_seeds.summary() {
            self.warn("dead seeds", text);
        }
    }

    /// Warns when none of a seed's links is followed.
    pub(crate) fn warn_of_dead_end(&self, work: &LeasedTask, record: &PageRecord) {
        if record.links.followed > 0 || record.links.out_of_scope == 0 {
            return;
        }
        match &record.redirect_to {
            Some(target) => self.warn_of_seed(work, format_args!(
                "redirects to another site, {target}, which is not followed; make that URL the seed to crawl it"
            )),
            None => self.warn_of_seed(work, format_args!(
                "has only links that are out of scope or skipped; see --scope, --include and --exclude, or ask `dolomedes why`"
            )),
        }
    }
}
