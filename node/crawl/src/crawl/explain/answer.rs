//! Turns what is known about a URL into an answer with a remedy. A core.

use std::{fmt, time::Duration};

use dolomedes_document::url::AsWritten as _;
use dolomedes_raft::{
    command::{QueueState, shortfalls::Shortfall},
    machine::read::Place,
};
use dolomedes_sink::record::{SkipReason, SkippedLink};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::Url;

use super::{Evidence, Facts};
use crate::model::{error_code::ErrorCode, shortfall};

const ROBOTS_REMEDY: &str = "start over with --ignore-robots if the site is yours";

/// What works on the queue, which decides the remedies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Runner<'a> {
    Crawl,
    StoppedCrawl,
    Job(&'a str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum State {
    Fetched,
    Queued,
    Failed,
    Skipped,
    NotLinked,
}

#[derive(Debug, Serialize, Deserialize)]
struct Verdict {
    state: State,
    /// A stable code.
    reason: Option<String>,
    explanation: String,
    remedy: Option<String>,
}

impl Verdict {
    fn new(state: State, reason: &str, explanation: impl Into<String>, remedy: &str) -> Self {
        let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Self { state, reason: text(reason), explanation: explanation.into(), remedy: text(remedy) }
    }
}

/// What happened to a URL. docs/completeness.md describes its JSON form.
#[derive(Debug, Serialize, Deserialize)]
pub struct Answer {
    url: String,
    duplicate_of: Option<String>,
    #[serde(flatten)]
    verdict: Verdict,
    allowed: Option<bool>,
    referrers: Vec<String>,
    notes: Vec<String>,
    /// Those of the record.
    #[serde(default)]
    shortfalls: Vec<Shortfall>,
    record: Option<Value>,
}

pub(super) fn compose(
    facts: Facts,
    Evidence { record, skips, gaps }: Evidence,
    runner: Runner<'_>,
) -> Answer {
    let (mut notes, mut referrers) = (Vec::new(), facts.referrers.clone());
    let is_queued = matches!(facts.place, Some(Place::Ready { .. } | Place::Leased | Place::Delayed { .. }));
    let verdict = match (&record, &facts.place, skips.first()) {
        (Some(record), ..) if !is_queued || record["error"].is_null() => {
            notes.extend(is_queued.then(|| "it is queued for another visit".to_owned()));
            let remarks = record["notes"].as_array().into_iter().flatten();
            notes.extend(remarks.filter_map(|note| Some(note.as_str()?.to_owned())));
            notes.extend(record["requested_url"].as_str().map(|url| format!("it was requested as {url}")));
            let method = record["request"]["method"].as_str();
            notes.extend(
                method.map(|it| format!("a rule made this {it} request; of several, this is the latest")),
            );
            notes.extend(
                record["cap"]
                    .as_str()
                    .map(|cap| format!("its body is incomplete ({cap}), so links and text may be missing")),
            );
            if referrers.is_empty() {
                referrers.extend(record["referrer"].as_str().map(str::to_owned));
            }
            recorded(&facts, record, runner)
        }
        (_, Some(place), _) if is_queued => queued(&facts, place, runner),
        (_, Some(Place::Dead { reason }), _) => failed(reason, format!("it failed with `{reason}`"), runner),
        _ if facts.is_known && facts.disallowed_by.is_some() => disallowed(&facts, State::Skipped),
        _ if facts.is_known => Verdict::new(
            State::Fetched,
            "",
            "it was visited, but its record is not in the output yet, or has been removed, as by --keep",
            "",
        ),
        (.., Some(skip)) => {
            referrers = vec![skip.referrer.to_string()];
            notes.extend(
                skips.iter().skip(1).map(|other| format!("also on {}: {}", other.referrer, cause(other))),
            );
            let scope = facts.out_of_scope.filter(|scope| skips.iter().all(|skip| skip.reason != *scope));
            notes.extend(scope.map(|scope| format!("besides, {}", scope.cause())));
            Verdict::new(State::Skipped, skip.reason.as_str(), cause(skip), skip.reason.remedy())
        }
        _ => not_linked(&facts, &mut notes),
    };
    if !facts.is_known {
        notes.extend(facts.similar.iter().map(|url| format!("the crawl knows the similar URL {url}")));
    }
    if facts.is_recrawl && !referrers.is_empty() {
        notes.push("the links may be from an earlier round, and may since have been removed".into());
    }
    notes.extend(gaps);
    let is_forbidden = facts.disallowed_by.is_some() || !facts.is_known && facts.out_of_scope.is_some();
    let shortfalls = record.as_ref().and_then(|record| Vec::deserialize(&record["shortfalls"]).ok());
    Answer {
        shortfalls: shortfalls.unwrap_or_default(),
        duplicate_of: (facts.asked != facts.url).then(|| facts.url.to_string()),
        url: facts.asked.into(),
        verdict,
        allowed: (is_forbidden || facts.knows_robots).then_some(!is_forbidden),
        referrers,
        notes,
        record,
    }
}

fn cause(skip: &SkippedLink<'_>) -> String {
    let cause = skip.reason.cause();
    skip.detail.as_ref().map_or_else(|| cause.to_owned(), |detail| format!("{cause} ({detail})"))
}

fn disallowed(facts: &Facts, state: State) -> Verdict {
    let line = facts.disallowed_by.as_ref().map_or_else(String::new, |line| format!(" with `{line}`"));
    Verdict::new(state, "robots", format!("robots.txt disallows it{line}"), ROBOTS_REMEDY)
}

fn recorded(facts: &Facts, record: &Value, runner: Runner<'_>) -> Verdict {
    let at = record["fetched_at"].as_str().unwrap_or_default();
    let status = record["status"]
        .as_u64()
        .map_or_else(|| "no response".to_owned(), |status| format!("status {status}"));
    match record["error"].as_str() {
        None => {
            let target = record["redirect_to"].as_str().map(|target| format!("; it redirects to {target}"));
            Verdict::new(State::Fetched, "", format!("{status} at {at}{}", target.unwrap_or_default()), "")
        }
        Some("robots") => disallowed(facts, State::Skipped),
        Some("excluded") => Verdict::new(
            State::Skipped,
            "exclude",
            "it matches an --exclude that was added after it was queued",
            "remove that --exclude with `job update`, and refresh the job",
        ),
        Some("action") => {
            Verdict::new(State::Skipped, "action", SkipReason::Action.cause(), SkipReason::Action.remedy())
        }
        Some("reserved") => {
            let (cause, remedy) = shortfall::describe(ErrorCode::Reserved);
            Verdict::new(State::Skipped, "reserved", format!("{cause}: {}", record["usage"]), remedy)
        }
        Some("unlinked") => {
            Verdict::new(State::Skipped, "unlinked", "no redirect leads to it any more", "add it as a seed")
        }
        Some(error) => {
            let verdict = failed(
                error,
                format!("`{error}` at {at}, with {status} in attempt {}", record["attempt"]),
                runner,
            );
            // A release without rounds has forgotten the URL, unless it is a dead letter.
            let status = record["status"].as_u64().and_then(|status| status.try_into().ok());
            let is_dead_request =
                record["request"].is_object() && status.is_none_or(|it| ErrorCode::Status(it).may_pass());
            let is_final = facts
                .place
                .as_ref()
                .map_or(record["outcome"] == "fetched" && !is_dead_request, |place| *place == Place::Done);
            let remedy =
                "the server's answer is final; correct the link, or refresh the crawl once the page is back";
            if is_final { Verdict { remedy: Some(remedy.into()), ..verdict } } else { verdict }
        }
    }
}

fn failed(error: &str, explanation: String, runner: Runner<'_>) -> Verdict {
    let retry = if let Runner::Job(name) = runner {
        format!("run `queue redrive job/{name}`")
    } else {
        "resume with --retry-failed".to_owned()
    };
    Verdict::new(
        State::Failed,
        error,
        explanation,
        &format!("inspect it with `dolomedes fetch`, then {retry}"),
    )
}

fn queued(facts: &Facts, place: &Place, runner: Runner<'_>) -> Verdict {
    let about = |ms: u64| humantime::format_duration(Duration::from_secs(ms.div_ceil(1_000)));
    let raise = if matches!(runner, Runner::Job(_)) {
        "raise it with `job update`"
    } else {
        "resume with a higher limit"
    };
    let waits = |reason, explanation: &str, remedy| Verdict::new(State::Queued, reason, explanation, remedy);
    let (hold_ms, delay_ms) = facts.host.as_ref().map_or((0, 0), |host| (host.hold_ms, host.delay_ms));
    let blocked = facts.blocked.as_deref().unwrap_or_default();
    match (facts.job_state, place) {
        _ if facts.disallowed_by.is_some() => disallowed(facts, State::Skipped),
        (QueueState::Cancelled, _) => {
            Verdict::new(State::Skipped, "cancelled", "the job was cancelled first", "submit a new job")
        }
        _ if facts.host.as_ref().is_some_and(|host| host.exhausted) => {
            let explanation = "its host has reached --max-pages-per-host or --max-bytes-per-host";
            Verdict::new(State::Skipped, "host_budget", explanation, raise)
        }
        (QueueState::BudgetReached, _) => {
            Verdict::new(State::Skipped, "budget", "the crawl has reached --max-pages or --max-bytes", raise)
        }
        (QueueState::Paused, _) if matches!(runner, Runner::Job(_)) => {
            waits("paused", "the job is paused", "run `job resume`")
        }
        _ if runner == Runner::StoppedCrawl => {
            waits("stopped", "the crawl is not running", "run the same command to resume it")
        }
        _ if !blocked.is_empty() => waits(
            "host_blocked",
            &format!(
                "its host rejects the crawler ({blocked}); the next probe is in about {}",
                about(hold_ms)
            ),
            "raise --delay, or ask the site's owner for access",
        ),
        _ if hold_ms > delay_ms.max(1_000) => waits(
            "host_paused",
            &format!("its host has failed or asked for a pause, which ends in about {}", about(hold_ms)),
            "",
        ),
        (_, Place::Delayed { wait_ms }) => {
            waits("retry", &format!("its next attempt is in about {}", about(*wait_ms)), "")
        }
        (_, Place::Ready { ahead }) => waits(
            "turn",
            &format!("{ahead} URLs of its host come first, with {delay_ms} ms between requests"),
            "",
        ),
        _ => waits(
            "leased",
            &format!("it is among the next URLs of its host, with {delay_ms} ms between requests"),
            "",
        ),
    }
}

fn not_linked(facts: &Facts, notes: &mut Vec<String>) -> Verdict {
    let has_same_path =
        |url: &str| Url::parse_as_written(url).is_ok_and(|url| url.path() == facts.url.path());
    if facts.folds_twins
        && let Some(twin) = facts.similar.iter().find(|url| has_same_path(url))
    {
        return Verdict::new(State::Skipped, "twin", format!("--fold-twins has replaced it by {twin}"), "");
    }
    if facts.job_state == QueueState::BudgetReached {
        notes.push("the crawl has stopped at its budget, and a page beyond that may link to it".into());
    } else if facts.job_state != QueueState::Finished {
        notes.push("the crawl has not finished, so a page may still link to it".into());
    }
    notes.push(
        if facts.assets {
            "links that scripts add are not seen"
        } else {
            "links that scripts add are not seen, nor are images, styles and scripts without --assets"
        }
        .into(),
    );
    notes.push(
        "nor are links past a limit, such as --max-body; `dolomedes report OUT` counts the incomplete pages of a crawl or an exported job"
            .into(),
    );
    let (reason, outlook, remedy) = match facts.out_of_scope {
        Some(scope) => (
            scope.as_str().to_owned(),
            format!("a link would be skipped, because {}", scope.cause()),
            scope.remedy(),
        ),
        None if facts.disallowed_by.is_some() => {
            ("robots".to_owned(), disallowed(facts, State::NotLinked).explanation, ROBOTS_REMEDY)
        }
        None if facts.knows_robots => (String::new(), "it would be allowed".to_owned(), "add it as a seed"),
        None => (
            String::new(),
            "it is in scope, but its host's robots.txt has not been read".to_owned(),
            "add it as a seed",
        ),
    };
    Verdict::new(State::NotLinked, &reason, format!("no fetched page links to it; {outlook}"), remedy)
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Verdict { state, explanation, remedy, .. } = &self.verdict;
        let state = match state {
            State::Fetched => "fetched",
            State::Queued => "queued",
            State::Failed => "failed",
            State::Skipped => "skipped",
            State::NotLinked => "not linked",
        };
        let mut lines = vec![self.url.clone()];
        lines.extend(
            self.duplicate_of.iter().map(|url| format!("  a duplicate of {url}, which is described here")),
        );
        lines.push(format!("  {state}: {explanation}"));
        lines.extend(remedy.iter().map(|remedy| format!("  remedy: {remedy}")));
        for Shortfall { kind, cause, remedy, .. } in &self.shortfalls {
            lines.push(format!("  shortfall {kind}: {cause}; {remedy}"));
        }
        lines.extend((!self.referrers.is_empty()).then(|| "  found through:".to_owned()));
        lines.extend(self.referrers.iter().map(|url| format!("    {url}")));
        lines.extend(self.notes.iter().map(|note| format!("  note: {note}")));
        // Parts come from servers.
        lines.iter_mut().for_each(|line| line.retain(|c| !c.is_control()));
        f.write_str(&lines.join("\n"))
    }
}
