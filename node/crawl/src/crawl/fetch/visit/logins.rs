//! The parts of a visit that only a crawl with credentials has.

use dolomedes_document::url::action;
use dolomedes_netproto::fetch::{FetchFailure, Fetched};
use dolomedes_sink::record::{SkipReason, UrlOutcome};

use super::{Visited, Visitor, record::Draft};
use crate::{
    crawl::{ErrorCode, LeasedTask, fetch::actions, status::summary::LOGIN_REFUSED},
    middleware::LoginFailure,
};

impl Visitor {
    /// Why a queued URL is not requested. An earlier release has queued it, or a run without credentials.
    pub(super) fn queued_action(&self, work: &LeasedTask, record: &Draft) -> Option<SkipReason> {
        let request = record.tracking.request();
        let is_built = request.is_deliberate || request.method.is_some() || request.download.is_some();
        if work.task.is_seed() || is_built {
            return None;
        }
        if record.tracking.round() > 0 && self.rules.confirmed.contains(record.tracking.identity) {
            return Some(SkipReason::Action);
        }
        self.rules.action(record.tracking.written().unwrap_or(&work.url))
    }

    pub(super) fn refuse_action(&self, work: &LeasedTask, mut record: Draft, reason: SkipReason) -> Visited {
        let warning = actions::warning(&work.url, reason);
        record.page.notes.push(warning.clone());
        self.watch.warn("actions", &self.job, self.clock.now_ms(), warning);
        if reason == SkipReason::Action {
            self.watch.stats.count_actions(action::pattern(&work.url), 1);
        }
        self.refuse(work, record, ErrorCode::Action)
    }

    pub(super) fn fail_login(
        &self,
        work: &LeasedTask,
        record: Draft,
        exchange: Result<Fetched, FetchFailure>,
        failure: LoginFailure,
    ) -> Visited {
        self.watch.stats.error(&ErrorCode::Login.text());
        if let (LoginFailure::Refused, Err(FetchFailure { message, .. })) = (failure, &exchange) {
            self.watch.stats.error(LOGIN_REFUSED);
            let text = format!("{message}; then use --retry-failed, or `queue redrive` for a job");
            self.watch.warn("logins", &self.job, self.clock.now_ms(), text);
        }
        self.fail(work, record, exchange, UrlOutcome::Failed, ErrorCode::Login)
    }
}
