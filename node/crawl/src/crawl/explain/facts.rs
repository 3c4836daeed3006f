//! What the frontier knows about one URL.

use anyhow::Context as _;
use bytes::Bytes;
use dolomedes_document::url::{
    AsWritten as _, CanonicalRules, OutReason, Verdict, fingerprint, host_key, route::page_url,
};
use dolomedes_raft::{
    command::{QueueId, QueueState},
    machine::read::{KeyInfo, Place, State},
};
use dolomedes_sink::record::SkipReason;
use url::Url;

use crate::{
    config::JobSpec,
    links::rules::{scope_of, skip_reason},
    model::task::{RESPELLED, Task, TaskKind},
    robots::VerdictKind,
    schedule::host_state::HostState,
};

/// The longest chain of referrers that is shown.
const MAX_REFERRERS: usize = 100;

/// What the frontier knows about one URL.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The canonical form.
    pub url: Url,
    /// As the user wrote it, without credentials and fragment.
    pub(super) asked: Url,
    /// Whether it was ever queued. A release without rounds has forgotten the `place` of a completed URL.
    pub(super) is_known: bool,
    pub(super) place: Option<Place>,
    /// From a seed to the page that links or redirects to it.
    pub(super) referrers: Vec<String>,
    pub(super) job_state: QueueState,
    pub(super) host: Option<KeyInfo>,
    /// Why the host's circuit breaker is open.
    pub(super) blocked: Option<String>,
    /// The line of robots.txt that disallows it.
    pub(super) disallowed_by: Option<String>,
    /// Whether robots.txt could be checked, or does not matter.
    pub(super) knows_robots: bool,
    pub(super) out_of_scope: Option<SkipReason>,
    /// Known URLs that differ in the scheme, `www.` or a trailing slash.
    pub(super) similar: Vec<String>,
    pub(super) assets: bool,
    pub(super) folds_twins: bool,
    /// Whether the crawl has had more than one round.
    pub(super) is_recrawl: bool,
}

struct Lookup<'a> {
    state: &'a State<'a>,
    queue: QueueId,
    hash_seed: u64,
    elsewhere: &'a dyn Fn(u128) -> Option<Bytes>,
}

impl Facts {
    /// Reads them from the state of the job `spec`. `elsewhere` finds the payload of a URL that has ended in another shard.
    pub fn read(
        state: &State<'_>,
        queue: QueueId,
        spec: &JobSpec,
        asked: &Url,
        elsewhere: &dyn Fn(u128) -> Option<Bytes>,
    ) -> anyhow::Result<Self> {
        let rules = CanonicalRules::for_options(spec.keep_tracking, spec.sort_query);
        let url = page_url(asked.clone(), &rules, spec.renders).context("this URL cannot be crawled")?;
        let mut asked = asked.clone();
        // Neither can fail on an http URL.
        let _ = (asked.set_username(""), asked.set_password(None), asked.set_fragment(url.fragment()));

        let (lookup, key) = (Lookup { state, queue, hash_seed: spec.hash_seed, elsewhere }, host_key(&url));
        let (is_known, found) = (lookup.is_known(&url)?, lookup.find(&url)?);
        // A request that a rule has built has another fingerprint than its URL.
        let found = if is_known { found } else { lookup.queued(&url)? };
        let referrers = found.as_ref().map(|(_, payload)| lookup.referrers(&url, payload)).transpose()?;
        let mut similar = Vec::new();
        for other in similar_to(&url) {
            similar.extend(lookup.is_known(&other)?.then(|| other.into()));
        }
        let (host, note) =
            (state.key(queue, key.as_bytes())?, state.note(queue, key.as_bytes())?.unwrap_or_default());
        let HostState { robots, session, .. } = HostState::decode(&note);
        let out_of_scope = match scope_of(spec, &rules)?.check(&url) {
            // A seed that is not in the stored list, or has moved, brings its own scope.
            Verdict::Out(OutReason::Host | OutReason::Domain) if host.is_some() => None,
            Verdict::Out(reason) => Some(skip_reason(reason)),
            Verdict::In => None,
        };
        Ok(Self {
            asked,
            is_known: is_known || found.is_some(),
            place: found.map(|(place, _)| place),
            referrers: referrers.unwrap_or_default(),
            job_state: state.queue(queue)?.context("the job no longer exists")?.state,
            host,
            blocked: session.breaker.is_tripped().then(|| session.breaker.reason()),
            knows_robots: spec.ignore_robots
                || robots.as_ref().is_some_and(|it| it.kind() != VerdictKind::Unreachable),
            disallowed_by: robots
                .filter(|_| !spec.ignore_robots)
                .and_then(|robots| robots.disallowing_line(&url)),
            out_of_scope,
            similar,
            assets: spec.assets,
            folds_twins: spec.fold_twins,
            is_recrawl: state.rounds(queue)?.is_some_and(|rounds| rounds.round > 0),
            url,
        })
    }
}

impl Lookup<'_> {
    fn is_known(&self, url: &Url) -> anyhow::Result<bool> {
        Ok(self.state.has_seen(self.queue, fingerprint(url.as_str(), self.hash_seed))?)
    }

    fn find(&self, url: &Url) -> anyhow::Result<Option<(Place, Bytes)>> {
        let ended = self.state.find_ended(self.queue, fingerprint(url.as_str(), self.hash_seed))?;
        if ended.is_some() || !self.is_known(url)? {
            return Ok(ended);
        }
        self.queued(url)
    }

    fn queued(&self, url: &Url) -> anyhow::Result<Option<(Place, Bytes)>> {
        let matches = |payload: &Bytes| Task::decode(payload).is_ok_and(|task| task.url == url.as_str());
        Ok(self.state.find_queued(self.queue, host_key(url).as_bytes(), matches)?)
    }

    fn ended_task(&self, fingerprint: u128) -> anyhow::Result<Option<Task>> {
        let here = self.state.find_ended(self.queue, fingerprint)?.map(|(_, payload)| payload);
        Ok(here.or_else(|| (self.elsewhere)(fingerprint)).and_then(|payload| Task::decode(&payload).ok()))
    }

    fn referrers(&self, url: &Url, payload: &Bytes) -> anyhow::Result<Vec<String>> {
        let (mut chain, mut next) = (Vec::new(), Task::decode(payload).ok());
        while let Some(task) = next.take().filter(|_| chain.len() < MAX_REFERRERS) {
            for hop in task.via.iter().rev() {
                chain.extend(self.ended_task(*hop)?.or(self.ended_task(hop ^ RESPELLED)?).map(|hop| hop.url));
            }
            match task.referrer_url() {
                Some(referrer) if referrer == url.as_str() || chain.iter().any(|it| it == referrer) => {}
                Some(referrer) => {
                    chain.push(referrer.to_owned());
                    // In a recrawl, it may be queued again.
                    let found = Url::parse_as_written(referrer)
                        .ok()
                        .map(|url| self.find(&url))
                        .transpose()?
                        .flatten();
                    let found = found.map(|(_, payload)| payload);
                    let found = found.or_else(|| (self.elsewhere)(fingerprint(referrer, self.hash_seed)));
                    next = found.and_then(|payload| Task::decode(&payload).ok());
                }
                None if task.kind != TaskKind::Page => chain.push("robots.txt".to_owned()),
                None => {}
            }
        }
        chain.reverse();
        Ok(chain)
    }
}

fn similar_to(url: &Url) -> Vec<Url> {
    let mut with_slash = url.clone();
    with_slash
        .set_path(&url.path().strip_suffix('/').map_or_else(|| format!("{}/", url.path()), str::to_owned));
    let mut all = vec![url.clone(), with_slash];
    all.extend(all.clone().iter().filter_map(dolomedes_document::url::host_key::www_twin));
    for mut other in all.clone() {
        if other.set_scheme(if url.scheme() == "http" { "https" } else { "http" }).is_ok() {
            all.push(other);
        }
    }
    all.sort();
    all.dedup();
    all.retain(|other| other != url);
    all
}
