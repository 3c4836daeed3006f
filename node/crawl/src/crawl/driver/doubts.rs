//! Passes results to the [doubts](crate::schedule::doubts) about their hosts, and carries out the conclusions.

use dolomedes_raft::command::{Outcome, repeat::Repeat};
use url::Url;

use super::{Event, Run, TaskRef};
use crate::{
    model::shortfall::Kind,
    politeness::{FetchResult, Transition},
    schedule::{
        doubts::Conclusion,
        host_state::BlockedHost,
        scheduler::{Ending, HostId},
    },
    stages::s7_commit::record::Visited,
};

impl Run {
    /// Replaces a result that is not to be believed yet by a retry.
    pub(super) fn weigh(&mut self, host: HostId, work: &TaskRef, visited: &mut Visited, now: u64) {
        self.driver.scheduler.end_visit(
            host,
            work.id,
            visited.evidence.and_then(|evidence| evidence.bounces),
        );
        let (Some(url), Some(result), Some(evidence)) = (&work.url, visited.host, visited.evidence) else {
            return;
        };
        if let Some(probe) = work.probe {
            let change = self.driver.scheduler.handle_probe(host, probe, url, result, evidence.answer, now);
            return self.report_breaker(change, now);
        }
        if !work.is_deferred {
            self.update_breaker(
                host,
                (evidence.is_plain && !evidence.may_be_action).then_some(url),
                result,
                now,
            );
        }

        let ending = Ending {
            has_record: visited.record.is_some(),
            has_links: !visited.outlinks.is_empty(),
            is_unreachable: result == FetchResult::Failed && matches!(visited.outcome, Outcome::Dead { .. }),
            gateway: crate::schedule::doubts::referral::Gateway::of(result),
        };
        if self.driver.scheduler.handle_evidence(host, url, &evidence, &ending, now) {
            *visited = Visited { host: Some(result), ..Visited::given_back() };
        }
    }

    /// `url` is present if a probe may repeat the request.
    pub(super) fn update_breaker(&mut self, host: HostId, url: Option<&Url>, result: FetchResult, now: u64) {
        let change = self.driver.scheduler.handle_status(host, url.map_or("", Url::as_str), result, now);
        self.report_breaker(change, now);
    }

    fn report_breaker(&self, change: Option<(Transition, BlockedHost)>, now: u64) {
        if let Some((transition, blocked)) = change {
            self.driver.watch.on_breaker(&self.driver.stages.reporter.job, transition, blocked, now);
        }
    }

    pub(super) fn act_on_conclusions(&mut self, now: u64) {
        for (host, conclusion) in self.driver.scheduler.take_conclusions() {
            let host = String::from_utf8_lossy(&host).into_owned();
            let reporter = &self.driver.stages.reporter;
            let (frontier, queue) = (self.driver.frontier.clone(), self.driver.queue);
            match conclusion {
                Conclusion::Warning(text) => reporter.warn("repeated answers", text),
                Conclusion::Blame(node, symptom) => {
                    reporter.watch.blame(&reporter.job, node, symptom, host, now)
                }
                Conclusion::Shortfall { shortfall, has_ended } => self.conclude(async move {
                    frontier.set_shortfall(queue, &host, shortfall, has_ended).await;
                }),
                Conclusion::Repeat(messages) => {
                    let cause = format!(
                        "{} pages have a record with a notice in place of their content",
                        messages.len()
                    );
                    reporter.warn(
                        "notices",
                        format!(
                            "{host}: {cause}; they are requested again, so use the last record of each URL"
                        ),
                    );
                    self.conclude(async move {
                        if frontier.repeat(Repeat { queue, messages, links_of_kind: None }).await.is_none() {
                            frontier
                                .set_shortfall(queue, &host, Kind::SameAnswer.at(&host, &cause), false)
                                .await;
                        }
                    });
                }
            }
        }
    }

    fn conclude(&mut self, command: impl Future<Output = ()> + Send + 'static) {
        self.submitted += 1;
        self.ask(async move {
            command.await;
            Event::Concluded
        });
    }
}
