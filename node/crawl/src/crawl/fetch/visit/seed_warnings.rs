//! Warns the user about a seed that fails or leaves nothing to crawl.

use std::fmt;

use dolomedes_netproto::fetch::{FetchFailure, Fetched};
use dolomedes_sink::record::PageRecord;

use super::Visitor;
use crate::crawl::{fetch::cause::Cause, schedule::scheduler::LeasedTask};

impl Visitor {
    /// Warns about a problem with `work` if it is a seed.
    pub(crate) fn warn_of_seed(&self, work: &LeasedTask, problem: fmt::Arguments<'_>) {
        if work.task.is_seed() {
            self.watch.warn(
                "seeds",
                &self.job,
                self.clock.now_ms(),
                format!("seed {} {problem}", work.task.url),
            );
        }
    }

    pub(super) fn report_seed_failure(&self, work: &LeasedTask, exchange: &Result<Fetched, FetchFailure>) {
        match exchange.as_ref().map(|response| response.status.as_u16()) {
            Err(failure) => self.warn_of_seed(work, format_args!("cannot be reached: {}", Cause::of(failure))),
            Ok(401) => self.warn_of_seed(work, format_args!(
                "has status 401; run again with --retry-failed and a valid login in the URL or in --header, and name hosts other than the seed's with --credentials-host"
            )),
            Ok(status @ 400..) => self.warn_of_seed(work, format_args!("has status {status}")),
            Ok(_) => {}
        }
    }

    /// Warns when none of a seed's links is in scope.
    pub(super) fn report_dead_end(&self, work: &LeasedTask, record: &PageRecord) {
        if record.links.followed > 0 || record.links.out_of_scope == 0 {
            return;
        }
        match &record.redirect_to {
            Some(target) => self.warn_of_seed(work, format_args!(
                "redirects to another site, {target}, which is not followed; add that URL as a seed to crawl it"
            )),
            None => self.warn_of_seed(work, format_args!("has only links that are out of scope or skipped; see --scope, --include and --exclude, or ask `dolomedes why`")),
        }
    }
}
