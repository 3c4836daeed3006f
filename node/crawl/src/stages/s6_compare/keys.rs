//! Claims the keys of a page's items in the frontier, so that the job has one item for each key in a round.

use dolomedes_document::url::{ScopeKind, registrable_domain};
use dolomedes_items::{Held, Missed, Output, RuleVersion};
use dolomedes_options::clock::{rfc3339_ms, wall_ms};
use dolomedes_raft::command::{
    Command, QueueId,
    inventory::Reach,
    item_keys::{ClaimItems, ItemClaim, KeyVerdict, KeyVerdicts, MAX_CLAIMS},
    reconcile::Step,
};
use dolomedes_results::publication::site_of;
use prost::Message as _;
use tokio::sync::oneshot;
use url::Url;

use crate::{
    frontier::{Answer, Frontier},
    politeness::FetchResult,
    schedule::scheduler::Feedback,
    stages::{Again, s1_plan::Plan},
};

/// The approximate size of one command.
const COMMAND_BYTES: usize = 1 << 20;

/// Only a page with a smaller body and a smaller command gives up its slot, because slots bound the memory in use.
pub(crate) const MAX_DEFERRED_BODY: usize = 256 << 10;
const MAX_DEFERRED_COMMAND: usize = 64 << 10;

/// The site within which a key is unique. A crawl of whole domains takes their hosts for one site.
pub(crate) fn key_site(url: &Url, scope: ScopeKind) -> &str {
    match scope {
        ScopeKind::Domain => registrable_domain(url).or(url.host_str()).unwrap_or_default(),
        _ => site_of(url.as_str()),
    }
}

/// A claim that the crawl loop sends with those of other pages.
pub(crate) struct DeferredClaim {
    pub command: Command,
    pub answer: oneshot::Sender<Answer>,
    /// What the host's next request must know of this one.
    pub result: FetchResult,
    pub feedback: Feedback,
    pub has_links: bool,
    pub is_plain: bool,
}

/// Lets a visit make one [`DeferredClaim`].
pub(crate) struct Deferral {
    pub sender: oneshot::Sender<Box<DeferredClaim>>,
    pub result: FetchResult,
    pub feedback: Feedback,
    pub has_links: bool,
    pub is_plain: bool,
}

impl Deferral {
    async fn submit(self, command: Command) -> Option<Answer> {
        let Self { sender, result, feedback, has_links, is_plain } = self;
        let (answer, answered) = oneshot::channel();
        sender
            .send(Box::new(DeferredClaim { command, answer, result, feedback, has_links, is_plain }))
            .ok()?;
        answered.await.ok()
    }
}

pub(crate) struct Keys {
    /// The job's own queue.
    pub head: (Frontier, QueueId),
    pub worker: u64,
    pub only_changes: bool,
}

impl Keys {
    fn command(&self, plan: &Plan<'_>, claims: &[ItemClaim]) -> Command {
        let claim = ClaimItems {
            page: plan.page().into(),
            round: plan.round(),
            attempt: plan.attempt(),
            is_weak: plan.reach() != Reach::Linked,
            follows_loss: plan.revisit.granted.lost,
            url: plan.work.task.url.clone(),
            worker: self.worker,
            wants_kept: true,
            claims: claims.to_vec(),
        };
        Step::Claim(claim).to_command(self.head.1)
    }

    /// One verdict for each claim. Fails if the frontier is closed or the job gone, which ends the run anyway.
    async fn verdicts(
        &self,
        plan: &Plan<'_>,
        claims: &[ItemClaim],
        deferral: &mut Option<Deferral>,
    ) -> Result<Vec<KeyVerdict>, Again> {
        let largest = claims.iter().map(ItemClaim::encoded_len).max().unwrap_or(1);
        let mut verdicts = Vec::new();
        for claims in claims.chunks((COMMAND_BYTES / largest).clamp(1, MAX_CLAIMS)) {
            let command = self.command(plan, claims);
            let answer = match deferral.take_if(|_| largest * claims.len() <= MAX_DEFERRED_COMMAND) {
                Some(deferral) => deferral.submit(command).await,
                None => Some(self.head.0.submit(command).await),
            };
            match answer.and_then(Result::ok).as_ref().and_then(KeyVerdicts::of) {
                Some(reply) if reply.verdicts.len() == claims.len() => verdicts.extend(reply.verdicts),
                _ => return Err(Again::now("given_back")),
            }
        }
        Ok(verdicts)
    }

    /// Takes the held items out of `output`, and returns those to write. `marks`: each says how it has changed.
    pub(crate) async fn claim(
        &self,
        plan: &Plan<'_>,
        rules: &RuleVersion,
        marks: bool,
        is_listing: bool,
        output: &mut Output,
        deferral: &mut Option<Deferral>,
    ) -> Result<Vec<Held>, Again> {
        let mut items = Vec::new();
        let mut claims = Vec::new();
        for item in std::mem::take(&mut output.held) {
            if let Some((key, rule)) = item.key.zip(rules.profile(&item.rule)) {
                if rule.has_each && is_listing && plan.reach() == Reach::Unlinked {
                    // The site has replaced this list.
                    output.duplicates.push(item.rule);
                    continue;
                }
                claims.push(ItemClaim {
                    key: key.into(),
                    digest: Some(item.digest()),
                    label: item.label(&rule.key),
                });
            }
            items.push(item);
        }
        let mut verdicts = self.verdicts(plan, &claims, deferral).await?.into_iter();
        let wants_unchanged = !self.only_changes && !plan.is_repeat() || plan.writes_all();
        let mut kept = Vec::with_capacity(items.len());
        for mut item in items {
            if let Some(verdict) = item.key.and_then(|_| verdicts.next()) {
                if !verdict.granted {
                    let other = verdict.kept.filter(|kept| !kept.is_empty() && *kept != item.digest());
                    // The item of a page that the site no longer links to is expected to be out of date.
                    if let Some(other) = other.filter(|_| plan.reach() == Reach::Linked) {
                        output.conflicts.push(item.rule.clone());
                        if rules
                            .profile(&item.rule)
                            .is_some_and(|rule| item.is_another_thing(&other, &rule.key))
                        {
                            output.collisions.push(item.rule.clone());
                        }
                    }
                    output.duplicates.push(item.rule);
                    continue;
                }
                item.turn = verdict.turn.try_into().ok();
                if marks {
                    item.version = Some(verdict.version);
                    // The key may have been gone since the request began. `new` must sort after that, also by time.
                    if self.only_changes && verdict.previous.is_none() && plan.round() > 0 {
                        item.set_time(rfc3339_ms(wall_ms()));
                    }
                    if !item.compare(verdict.previous.as_deref()) && !wants_unchanged {
                        continue;
                    }
                }
            }
            kept.push(item);
        }
        Ok(kept)
    }

    /// Hands the items that a page has lost to reconciliation.
    pub(crate) async fn report_missed(&self, plan: &Plan<'_>, missed: Vec<Missed>) -> Result<(), Again> {
        let claim = |item: Missed| ItemClaim { key: item.id.into(), digest: None, label: item.label };
        let claims = Vec::from_iter(missed.into_iter().map(claim));
        self.verdicts(plan, &claims, &mut None).await.map(drop)
    }
}
