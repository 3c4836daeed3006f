//! Turns the draft of a visit into its spool record and its outcome in the frontier.

use bytes::Bytes;
use dolomedes_fetch::Cut;
use dolomedes_raft::command::{
    NewMessage, Outcome, QueueId,
    shards::slot_of,
    shortfalls::{MAX_PER_VISIT, Shortfall},
};
use dolomedes_sink::{
    record::{Exchange, Extras, PageRecord, UrlOutcome},
    totals::Class,
};

use super::{Recorded, tally::Tally};
use crate::{
    frontier::Frontier,
    model::{
        error_code::ErrorCode,
        evidence::Evidence,
        exchange_times::ExchangeTimes,
        shortfall::{self, Kind},
    },
    observe,
    politeness::FetchResult,
    schedule::scheduler::Feedback,
    stages::{Again, Draft, End, Links, s1_plan::Plan, s6_compare::Compared},
    status::reporter::Reporter,
};

/// The result of a visit, for the scheduler and the finisher.
pub(crate) struct Visited {
    pub outcome: Outcome,
    pub outlinks: Vec<NewMessage>,
    pub record: Option<Recorded>,
    pub tally: Option<Box<Tally>>,
    pub extras: Option<Box<Extras>>,
    /// The result for the host throttle, or `None` if no request was due.
    pub host: Option<FetchResult>,
    pub feedback: Option<Feedback>,
    pub times: Option<ExchangeTimes>,
    /// `None` if it was cancelled.
    pub evidence: Option<Evidence>,
    /// See [`Links::go_first`].
    pub yields_host: bool,
}

impl Visited {
    fn new(outcome: Outcome, outlinks: Vec<NewMessage>) -> Self {
        Self {
            outcome,
            outlinks,
            record: None,
            tally: None,
            extras: None,
            host: None,
            feedback: None,
            times: None,
            evidence: None,
            yields_host: false,
        }
    }

    /// A visit that was cancelled by shutdown.
    pub(crate) fn given_back() -> Self {
        Self { host: Some(FetchResult::Abandoned), ..Again::now("given_back").into() }
    }
}

impl From<Again> for Visited {
    fn from(Again { reason, after_ms, is_free, first, throttle }: Again) -> Self {
        Self { host: throttle, ..Self::new(Outcome::Retry { after_ms, reason, free: is_free }, first) }
    }
}

/// All parts of a visit's result but its draft.
pub(crate) struct Parts {
    pub end: End,
    pub links: Links,
    pub compared: Compared,
    pub exchange: Option<Exchange>,
    /// With the file and the rendering.
    pub extras: Box<Extras>,
}

pub(crate) struct Recorder {
    pub frontier: Frontier,
    pub queue: QueueId,
    pub reporter: Reporter,
}

impl Recorder {
    pub(crate) fn record(&self, plan: &Plan<'_>, parts: Parts, draft: &mut Draft) -> Visited {
        let Parts { end, links, compared, exchange, mut extras } = parts;
        let Compared { mut visit, capture, confirmed, is_dispensable, .. } = compared;
        let mut outcome = outcome(plan, end, draft);
        if let Some(code) = end.error().filter(|code| !shortfall::is_intended(*code)) {
            draft.diagnostics.add_error(code);
        }
        if !is_dispensable {
            let is_retryable = matches!(outcome, Outcome::Dead { .. });
            draft.optional.shortfalls = draft.diagnostics.shortfalls(&draft.page.url, is_retryable);
        } else if let Outcome::Dead { units, bytes, .. } = outcome {
            outcome = Outcome::Done { units, bytes };
        }
        draft.optional.shortfalls.extend(confirmed);
        if !draft.optional.shortfalls.is_empty() {
            visit.shortfalls.clone_from(&draft.optional.shortfalls);
            visit.shortfalls.truncate(MAX_PER_VISIT);
        }
        draft.optional.shortfalls.retain(Shortfall::is_loss);
        if links.leads_to.is_some() {
            // The target may be in another shard.
            let target = links.messages.iter().find(|link| link.fingerprint == links.leads_to);
            visit.leads_to_slot = target.map(|link| slot_of(&link.key));
        }
        extras.visit = Some(visit);
        extras.capture = capture;
        let skips = std::mem::take(&mut draft.skips);
        if skips.is_cut {
            draft.diagnostics.note("its skipped links exceed 16 MiB; the rest are only counted");
        }
        extras.skipped = skips.lines.into();
        draft.optional.skips.clone_from(&skips.counts);
        draft.page.notes = draft.diagnostics.notes();
        self.report(plan, end, draft);
        // The end of a redirect is no failure.
        let class = if end == End::Retired {
            Class::Redirect
        } else {
            Class::of(end.outcome(), end.error().is_some())
        };
        if let Frontier::Cluster(shared) = &self.frontier {
            draft.optional.node = Some(shared.node.number());
            draft.optional.zone = shared.zone.to_string();
        }
        let line = line(draft);
        Visited {
            record: Some(Recorded {
                trace_id: plan.identity,
                class,
                line,
                items: std::mem::take(&mut draft.items),
                exchange,
                _room: None,
            }),
            tally: Some(Box::new(Tally {
                end,
                skips: skips.counts,
                actions: skips.actions,
                traps: skips.traps,
            })),
            extras: Some(extras),
            yields_host: links.go_first,
            ..Visited::new(outcome, links.messages)
        }
    }

    /// Ends a visit that only read the links of a page again. It has a record already.
    pub(crate) async fn keep_links(&self, plan: &Plan<'_>, end: End, links: Links) -> Visited {
        if let Some(error) = end.error().filter(|error| *error != ErrorCode::Reserved) {
            let url = &plan.work.task.url;
            let cause = format!(
                "cannot read the links of {url} again after a shorter path to it was found ({}), so pages within --max-depth \
                 may be missing; a refresh adds them",
                error.text()
            );
            self.frontier.set_shortfall(self.queue, url, Kind::Links.at(url, &cause), false).await;
            self.reporter.stats().error("links_unread");
            self.reporter.warn("the depth limit", cause);
        }
        Visited {
            yields_host: links.go_first,
            ..Visited::new(Outcome::Done { units: 0, bytes: 0 }, links.messages)
        }
    }

    fn report(&self, plan: &Plan<'_>, end: End, draft: &Draft) {
        observe::recorded(&draft.page);
        self.reporter.watch.activity().record(&draft.page, &draft.items);
        if let End::Answered(UrlOutcome::Failed, Some(code)) = end {
            self.reporter.warn_of_seed(
                plan.work,
                format_args!("has a broken redirect ({}); inspect it with `dolomedes fetch`", code.text()),
            );
        }
    }
}

/// A URL becomes a dead letter, which `--retry-failed` reaches, if another attempt could give more.
fn outcome(plan: &Plan<'_>, end: End, draft: &Draft) -> Outcome {
    // A redrive would write the page's items a second time.
    if draft.diagnostics.has(Kind::Listing)
        && draft.items.is_empty()
        && end.error().is_none_or(shortfall::is_intended)
    {
        let units = u32::from(end.outcome() == UrlOutcome::Fetched);
        return Outcome::Dead { reason: Kind::Listing.name().into(), units, bytes: draft.page.bytes_decoded };
    }
    let mut units = 0;
    let mut bytes = 0;
    let reason = match end {
        End::Answered(outcome, error) => {
            units = u32::from(outcome == UrlOutcome::Fetched);
            bytes = draft.page.bytes_decoded;
            let ended_early = draft.ended_early().then_some(ErrorCode::Body(Cut::Incomplete));
            error.filter(|code| code.may_pass()).or(ended_early)
        }
        End::GivenUp(_, code) => Some(code),
        // The budgets also limit the requests whose responses are withheld.
        End::Refused(ErrorCode::Reserved) => {
            units = u32::from(draft.page.status.is_some());
            bytes = draft.page.bytes_decoded;
            None
        }
        End::Refused(_) | End::Retired => None,
    };
    match reason {
        // The retry of an item's first failed file also requests its later ones, and writes it again.
        Some(code)
            if plan
                .request()
                .download
                .as_ref()
                .is_none_or(|it| !dolomedes_items::Held::has_failed_before(&it.id)) =>
        {
            Outcome::Dead { reason: code.text().into(), units, bytes }
        }
        _ => Outcome::Done { units, bytes },
    }
}

fn line(draft: &Draft) -> Bytes {
    match draft.page.to_line(&draft.optional) {
        Ok(line) => line.into(),
        Err(reason) => {
            tracing::error!(url = draft.page.url, %reason, "cannot serialize a record as JSON");
            let outcome = UrlOutcome::Failed.as_str().into();
            PageRecord { url: draft.page.url.clone(), outcome, ..PageRecord::default() }
                .to_line(&Default::default())
                .unwrap_or_default()
                .into()
        }
    }
}
