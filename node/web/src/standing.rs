//! How a job is doing, in the words that the dashboard shows. A core.

use dolomedes_crawl::status::completeness::stops_at_budget;
use dolomedes_netproto::wire::v1::{self, JobState};
use dolomedes_server::{
    health::problems::{NO_SEED, SINK, SITE, describe},
    jobs::display::state_name,
};
use serde::Serialize;

use super::findings::Findings;

/// The name of a colour in the style sheet.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Tone {
    Bad,
    Warn,
    Info,
    Good,
    Plain,
}

#[derive(Debug, PartialEq, Serialize)]
struct Label {
    tone: Tone,
    text: &'static str,
}

#[derive(Serialize)]
pub(super) struct Standing {
    /// What the job does, or what keeps it from that.
    status: Label,
    /// What its result is worth.
    verdict: Label,
    /// Why the status is not the job's plain state.
    obstacle: Option<String>,
    /// The main reason for the verdict.
    cause: Option<String>,
}

impl Standing {
    /// `problems` are the job's own.
    pub(super) fn of(job: &v1::Job, problems: &[v1::Problem], findings: &Findings) -> Self {
        let (tone, text, obstacle) = status(job, problems, findings);
        let status = Label { tone, text };
        let (tone, text, cause) = verdict(job, findings.completeness.as_ref());
        Self { status, verdict: Label { tone, text }, obstacle, cause }
    }
}

type Decision = (Tone, &'static str, Option<String>);

fn status(job: &v1::Job, problems: &[v1::Problem], findings: &Findings) -> Decision {
    for (kind, text) in [(NO_SEED, "reached no seed"), (SINK, "waiting for a sink"), (SITE, "site failing")] {
        if let Some(problem) = problems.iter().find(|problem| problem.kind == kind) {
            return (Tone::Bad, text, Some(describe(problem)));
        }
    }

    let other = problems.first().map(describe);
    match job.state() {
        JobState::Failed => (Tone::Bad, "failed", findings.trouble.clone().or(other)),
        JobState::Running => running(findings, other),
        JobState::Paused => (Tone::Warn, "paused", other),
        JobState::Finished if job.budget_reached => (Tone::Info, "budget reached", other),
        JobState::Finished => (Tone::Info, "finished", other),
        _ => (Tone::Plain, state_name(job), other),
    }
}

fn running(findings: &Findings, problem: Option<String>) -> Decision {
    if let Some(v1::OpenBreaker { host, reason, .. }) = &findings.blocked {
        return (Tone::Bad, "site failing", Some(format!("{host} rejects requests with {reason}")));
    }
    match &findings.idle {
        Some((state, reason)) if state == "sleeping" => {
            (Tone::Info, "sleeping", problem.or(Some(reason.clone())))
        }
        Some((_, reason)) => (Tone::Warn, "waiting", Some(reason.clone())),
        None if problem.is_some() => (Tone::Warn, "running", problem),
        None => (Tone::Good, "running", None),
    }
}

fn verdict(job: &v1::Job, list: Option<&v1::ShortfallList>) -> Decision {
    let Some(list) = list else { return (Tone::Plain, "unknown", None) };
    if let Some(v1::SiteShortfall { site, cause, .. }) = list.sites.iter().find(|site| site.state == "held") {
        return (Tone::Bad, "site held", Some(format!("{site} keeps its last good rows: {cause}")));
    }

    let cause = list.shortfalls.first().map(|shortfall| shortfall.cause.clone());
    match list.complete {
        None if cause.is_some() => (Tone::Warn, "incomplete so far", cause),
        None => (Tone::Plain, "no shortfall so far", None),
        Some(true) => (Tone::Good, "complete", None),
        Some(false) if stops_at_budget(list) => (Tone::Info, "incomplete", cause),
        Some(false) => {
            let stopped = || format!("the job was {} before its end", state_name(job));
            (Tone::Warn, "incomplete", Some(cause.unwrap_or_else(stopped)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(state: JobState) -> v1::Job {
        v1::Job { state: state.into(), ..Default::default() }
    }

    #[test]
    fn a_running_job_is_green_only_if_nothing_holds_it_up() {
        let idle = |state: &str| Findings { idle: Some((state.into(), "why".into())), ..Findings::default() };
        let blocked = Findings { blocked: Some(Default::default()), ..Findings::default() };
        for (kind, findings, tone, text) in [
            (None, Findings::default(), Tone::Good, "running"),
            (Some(SITE), Findings::default(), Tone::Bad, "site failing"),
            (Some(SINK), idle("waiting"), Tone::Bad, "waiting for a sink"),
            (Some("copies"), Findings::default(), Tone::Warn, "running"),
            (None, blocked, Tone::Bad, "site failing"),
            (None, idle("waiting"), Tone::Warn, "waiting"),
            (None, idle("sleeping"), Tone::Info, "sleeping"),
        ] {
            let problems =
                Vec::from_iter(kind.map(|kind| v1::Problem { kind: kind.into(), ..Default::default() }));
            let standing = Standing::of(&job(JobState::Running), &problems, &findings);
            assert_eq!(standing.status, Label { tone, text });
            assert_eq!(standing.obstacle.is_none(), tone == Tone::Good, "{text}");
        }
    }

    #[test]
    fn every_state_has_a_verdict() {
        for (state, complete, kind, site, tone, text) in [
            (JobState::Running, None, None, None, Tone::Plain, "no shortfall so far"),
            (JobState::Paused, None, Some("dns"), None, Tone::Warn, "incomplete so far"),
            (JobState::Finished, Some(true), None, None, Tone::Good, "complete"),
            (JobState::Finished, Some(false), Some("budget_reached"), None, Tone::Info, "incomplete"),
            (JobState::Finished, Some(false), Some("dns"), Some("incomplete"), Tone::Warn, "incomplete"),
            (JobState::Finished, Some(false), Some("field_empty"), Some("held"), Tone::Bad, "site held"),
            (JobState::Cancelled, Some(false), None, None, Tone::Warn, "incomplete"),
        ] {
            let shortfall = |kind: &str| v1::Shortfall { kind: kind.into(), ..Default::default() };
            let site = site.map(|state| v1::SiteShortfall { state: state.into(), ..Default::default() });
            let list = v1::ShortfallList {
                complete,
                shortfalls: Vec::from_iter(kind.map(shortfall)),
                sites: Vec::from_iter(site),
            };
            let (found_tone, found_text, _) = verdict(&job(state), Some(&list));
            assert_eq!((found_tone, found_text), (tone, text));
        }
    }
}
