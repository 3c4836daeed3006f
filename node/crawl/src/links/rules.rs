//! Decides which links a job follows: canonical form, scope, traps and depth. A pure core.

mod built;
mod source;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use dolomedes_document::{
    trap::{Detector, TrapRules},
    url::{
        AsWritten as _,
        canonical::{self, CanonicalError, CanonicalRules},
        fingerprint::fingerprint,
        host_key::{host_key, www_twin},
        route,
        scope::{OutReason, Scope, ScopeError, ScopeKind, Verdict},
    },
};
use dolomedes_options::host_pattern;
use dolomedes_raft::{
    command::{NewMessage, rounds::Recurring},
    machine::limits::{LARGE_PAYLOAD_BYTES, PAYLOAD_BYTES},
};
use dolomedes_rules::Request;
use dolomedes_sink::record::SkipReason;
use url::Url;

pub(crate) use self::source::Source;
use super::{
    actions::ActionGuard,
    fold::SeedOrigins,
    hsts::Hsts,
    prefix::{self, SeedDirectories},
};
use crate::{
    config::{CrawlConfig, JobSpec, Preset, Reach, retired::Retired},
    model::{
        contents::short,
        known::{self, KnownCache},
        task::{Details, LeasedTask, Task},
    },
    seeds::sites::Sites,
};

/// Maximum size in bytes of the cache of known URLs.
const KNOWN_BYTES: usize = 32 << 20;
/// Size in bytes of the cache of out-of-scope URLs.
const FOREIGN_BYTES: usize = 1 << 20;
/// Size in bytes of the cache of skipped links that were logged.
const LOGGED_BYTES: usize = 8 << 20;
const CONFIRMED_BYTES: usize = 4 << 20;
/// Leaves room for what the frontier adds.
const PAYLOAD_MARGIN: usize = 1 << 10;

/// A job's compiled link rules and their caches.
#[derive(Debug)]
pub(crate) struct LinkRules {
    /// The canonicalization rules.
    pub canonical: CanonicalRules,
    /// The crawl's scope.
    scope: Scope,
    scope_kind: ScopeKind,
    pub reach: Reach,
    /// What the seeds that are not stored with the job add to the scope.
    pub streamed_sites: Sites,
    pub retired: Arc<Retired>,
    /// Present with `--fold-twins`.
    seed_origins: Option<SeedOrigins>,
    /// Present with `--scope prefix` or `--below-path`.
    seed_directories: Option<SeedDirectories>,
    /// The host keys of the seeds that are front pages.
    front_pages: std::collections::HashSet<String>,
    /// `None` with `--traps off`.
    pub traps: Option<Detector>,
    /// Hosts that require https.
    pub hsts: Hsts,
    /// Maximum link depth from a seed.
    pub max_depth: Option<u32>,
    /// Whether routes are pages of their own.
    pub renders: bool,
    /// Whether embedded resources are wanted.
    pub assets: bool,
    assets_hosts: Vec<String>,
    /// Whether robots.txt, meta robots and nofollow are disregarded.
    pub ignore_robots: bool,
    /// Whether sitemaps are read.
    pub sitemaps: bool,
    /// Product token looked for in robots rules.
    pub agent: String,
    /// Key of the fingerprint hash.
    pub hash_seed: u64,
    pub actions: ActionGuard,
    /// Whether the requests of rules have secrets that the frontier must not show.
    seals_requests: bool,
    /// Fingerprints of the links that asked for confirmation. An earlier run may have queued them.
    pub confirmed: KnownCache,
    /// Whether visits have inventories, which needs rules.
    pub is_reconciled: bool,
    /// Whether a refresh goes from link to link as the first round does, because a page may depend on the requests before it.
    pub walks: bool,
    /// The round whose links `known` has, if it does.
    walked_round: AtomicU64,
    /// The fingerprints of the rules' `start` in this run.
    starts: parking_lot::RwLock<std::collections::HashSet<u128>>,
    /// Fingerprints of canonical URLs that the frontier knows.
    pub known: KnownCache,
    /// The fingerprints of the pages that this run has fetched without an error.
    pub working: KnownCache,
    /// Fingerprints of out-of-scope absolute URLs, before canonicalization, each with its reason. With `FollowOnly`:
    /// canonical URLs in scope that a page was not allowed to follow.
    foreign: KnownCache,
    /// The reasons that `foreign` can hold.
    foreign_reasons: Vec<SkipReason>,
    /// The same for skipped links that were logged. `None` with `--skipped`, which logs every occurrence.
    logged: Option<KnownCache>,
}

/// The decision about a link.
#[derive(Debug)]
pub(crate) enum LinkVerdict {
    /// Already in the frontier, under this fingerprint.
    Known(u128),
    /// To be enqueued.
    New(NewMessage),
    /// Not to be followed.
    Skipped(SkipReason),
    /// Not an HTTP URL.
    Unusable,
}

/// The scope of a job.
pub(crate) fn scope_of(job: &JobSpec, canonical: &CanonicalRules) -> Result<Scope, ScopeError> {
    Scope::new(job.scope, &scope_seeds(job, canonical), &job.include, &job.exclude)
}

/// The stored seeds and their twins. Invalid seeds are skipped here, and reported when they are enqueued.
pub(crate) fn scope_seeds(job: &JobSpec, canonical: &CanonicalRules) -> Vec<Url> {
    let mut seeds = Vec::new();
    for seed in job.seeds.iter().flat_map(|seed| canonical::parse(seed, canonical)) {
        seeds.extend(www_twin(&seed));
        seeds.push(seed);
    }
    seeds
}

/// The name of an out-of-scope verdict in the output.
pub(crate) fn skip_reason(reason: OutReason) -> SkipReason {
    match reason {
        OutReason::NotIncluded => SkipReason::Include,
        OutReason::Excluded => SkipReason::Exclude,
        OutReason::Scheme | OutReason::Host | OutReason::Domain | OutReason::Prefix => SkipReason::Scope,
    }
}

impl LinkRules {
    /// Compiles the rules of a job whose fingerprints are keyed with `hash_seed`. `year` is the current year.
    pub(crate) fn new(config: &CrawlConfig, hash_seed: u64, year: u16) -> Result<Self, ScopeError> {
        let job = &config.job;
        let canonical = CanonicalRules::for_options(job.keep_tracking, job.sort_query);
        let foreign_reasons = [
            (SkipReason::Scope, job.scope != ScopeKind::Any || config.run.reach.below_path.is_some()),
            (SkipReason::Include, !job.include.is_empty()),
            (SkipReason::Exclude, !job.exclude.is_empty()),
        ];
        Ok(Self {
            actions: ActionGuard::new(config),
            seals_requests: config.seals_state()
                && config.extract.rules.as_deref().is_some_and(dolomedes_rules::secrets::are_in_rules),
            scope: scope_of(job, &canonical)?,
            canonical,
            scope_kind: job.scope,
            reach: config.run.reach.clone(),
            streamed_sites: Sites::new(job.scope, hash_seed),
            retired: Arc::new(Retired::new(job.scope, &job.history.retired, &job.seeds)),
            seed_origins: job.fold_twins.then(|| SeedOrigins::new(&job.seeds)),
            seed_directories: (job.scope == ScopeKind::Prefix || config.run.reach.below_path.is_some())
                .then(|| SeedDirectories::new(&job.seeds)),
            front_pages: (job
                .seeds
                .iter()
                .flat_map(|seed| Url::parse_as_written(seed))
                .filter(is_front_page))
            .flat_map(|seed| [www_twin(&seed), Some(seed)])
            .filter_map(|seed| Some(host_key(&seed?).into_owned()))
            .collect(),
            hsts: Hsts::default(),
            traps: config.run.traps.then(|| Detector::new(TrapRules::new(year))),
            max_depth: job.max_depth,
            renders: config.render.is_enabled,
            assets: job.assets,
            assets_hosts: config.run.assets_hosts.clone(),
            ignore_robots: job.ignore_robots,
            sitemaps: job.sitemaps,
            agent: crate::robots::product_token(&config.network.user_agent).to_owned(),
            hash_seed,
            confirmed: KnownCache::with_bytes(CONFIRMED_BYTES),
            is_reconciled: false,
            walks: false,
            walked_round: AtomicU64::new(0),
            starts: Default::default(),
            known: KnownCache::with_bytes(KNOWN_BYTES),
            working: KnownCache::with_bytes(4 << 20),
            foreign: KnownCache::with_bytes(FOREIGN_BYTES),
            foreign_reasons: foreign_reasons
                .into_iter()
                .filter_map(|(it, applies)| applies.then_some(it))
                .collect(),
            logged: (!config.run.skipped).then(|| KnownCache::with_bytes(LOGGED_BYTES)),
        })
    }

    /// Why a discovered URL must not be requested.
    pub(crate) fn action(&self, url: &Url) -> Option<SkipReason> {
        self.actions.check(url)
    }

    /// The canonical form of a page's URL.
    pub(crate) fn page_url(&self, url: Url) -> Result<Url, CanonicalError> {
        route::page_url(url, &self.canonical, self.renders)
    }

    /// The same for a link.
    pub(crate) fn parse(&self, link: &str) -> Result<Url, CanonicalError> {
        let url = canonical::parse(link, &self.canonical)?;
        match self.renders && link.contains('#') {
            true => Url::parse_as_written(link).map_or(Ok(url), |link| self.page_url(link)),
            false => Ok(url),
        }
    }

    /// Identity of a canonical URL in this job.
    pub(crate) fn fingerprint(&self, canonical: &str) -> u128 {
        fingerprint(canonical, self.hash_seed)
    }

    /// Identity of a request for a canonical URL. No URL contains a space.
    pub(crate) fn identity(&self, canonical: &str, request: &Request) -> u128 {
        match request.identity() {
            own if own.is_empty() => self.fingerprint(canonical),
            own => self.fingerprint(&format!("{canonical} {own}")),
        }
    }

    pub(crate) fn starts(&self) -> parking_lot::RwLockReadGuard<'_, std::collections::HashSet<u128>> {
        self.starts.read()
    }

    pub(crate) fn set_starts(&self, requests: impl Iterator<Item = dolomedes_rules::Planned>) {
        let starts = requests.filter_map(|planned| self.start(&planned).ok()?.fingerprint).collect();
        *self.starts.write() = starts;
    }

    pub(crate) fn add_starts(&self, messages: &[NewMessage]) {
        self.starts.write().extend(messages.iter().filter_map(|it| it.fingerprint));
    }

    /// In a walk, the frontier must hear of each link once in every round.
    pub(crate) fn enter_round(&self, round: u64) {
        if self.walks && self.walked_round.fetch_max(round, Ordering::Relaxed) < round {
            self.known.clear();
        }
    }

    fn details(&self, spelling: Option<&str>, request: &Request) -> Details {
        let details = Details::new(spelling, request);
        if self.seals_requests { details.seal() } else { details }
    }

    /// `None` if the frontier cannot hold the message.
    pub(crate) fn fit(&self, message: NewMessage) -> Option<NewMessage> {
        let bytes = message.payload.len() + PAYLOAD_MARGIN;
        if bytes <= PAYLOAD_BYTES {
            return Some(message);
        }
        let payload = Recurring { is_large: true, ..Recurring::wrap(&message.payload) }.to_payload();
        (self.is_reconciled && bytes <= LARGE_PAYLOAD_BYTES).then_some(NewMessage { payload, ..message })
    }

    /// Whether the crawl of the host of `work` starts at its front page.
    pub(crate) fn starts_at_front_page(&self, work: &LeasedTask) -> bool {
        work.task.is_seed() && is_front_page(&work.url)
            || self.front_pages.contains(host_key(&work.url).as_ref())
    }

    /// The `Recurring::rank` of a URL at `depth`. Only a depth limit makes it matter which link is the shortest path.
    pub(crate) fn rank(&self, depth: u32) -> u32 {
        self.max_depth.map_or(0, |_| depth.saturating_add(1))
    }

    /// Whether to log this occurrence of a skipped link.
    pub(crate) fn logs_skip(&self, link: &str, reason: SkipReason) -> bool {
        let is_first = |logged: &KnownCache| {
            let entry = known::entry(self.fingerprint(link), reason as u32);
            let is_first = !logged.contains(entry);
            if is_first {
                logged.insert(entry);
            }
            is_first
        };
        self.logged.as_ref().is_none_or(is_first)
    }

    /// Whether `work` is a seed, or on a site that the seeds have brought into scope. Where a seed redirects does not count.
    pub(crate) fn is_users_site(&self, work: &LeasedTask) -> bool {
        let is_foreign =
            matches!(self.scope.check(&work.url), Verdict::Out(OutReason::Host | OutReason::Domain));
        !is_foreign
            || work.task.is_seed() && work.task.via.is_empty()
            || self.streamed_sites.covers(&work.url)
    }

    pub(crate) fn is_excluded(&self, url: &Url) -> bool {
        self.scope.is_excluded(url)
    }

    /// Whether the crawl is that of `check`.
    pub(crate) fn checks(&self) -> bool {
        self.reach.preset == Some(Preset::Check)
    }

    /// Whether `--assets-host` lets in an out-of-scope URL.
    pub(crate) fn is_on_assets_host(&self, url: &Url) -> bool {
        (self.reach.preset.is_some() && !self.reach.is_offline
            || self.assets_hosts.iter().any(|pattern| host_pattern::matches(pattern, url)))
            && !self.scope.is_excluded(url)
    }

    /// The scope root that `url` needs as a seed: `None` if the job's stored seeds cover it.
    pub(crate) fn own_root(&self, url: &Url) -> Option<Url> {
        let outside = matches!(
            self.scope.check(url),
            Verdict::Out(OutReason::Host | OutReason::Domain | OutReason::Prefix)
        );
        let outside =
            outside || self.reach.below_path.as_ref().is_some_and(|path| !prefix::is_below(url, path));
        outside.then(|| canonical::join(url, "./", &self.canonical).ok()).flatten()
    }

    /// With `--fold-twins`, the scope root of a seed that has redirected to its twin. Links are then folded onto that.
    fn moved_root(&self, url: &Url) -> Option<Url> {
        let origin = self.seed_origins.as_ref()?.of(url)?;
        (origin.origin() != url.origin()).then(|| canonical::join(url, "./", &self.canonical).ok()).flatten()
    }

    /// The scope root of a seed that has redirected from `--below-path` to the top directory of a host.
    fn moved_section(&self, work: &LeasedTask) -> Option<Url> {
        let path = self.reach.below_path.as_ref()?;
        let has_left = !work.task.via.is_empty() && !prefix::is_below(&work.url, path);
        self.seed_directories.as_ref().filter(|_| has_left)?.moved_section(&work.url)
    }

    /// Whether `work` is the target of a seed's redirect, and its directory would widen `--scope prefix`.
    fn would_widen_prefix(&self, work: &LeasedTask) -> bool {
        self.scope_kind == ScopeKind::Prefix
            && !work.task.via.is_empty()
            && self.seed_directories.as_ref().is_some_and(|seeds| seeds.is_above_one(&work.url))
            && self.own_root(&work.url).is_some()
    }

    /// What the user should know about the prefix that a seed gives. `redirect` is where it redirects.
    pub(crate) fn prefix_warning(&self, work: &LeasedTask, redirect: Option<&Url>) -> Option<String> {
        if self.scope_kind != ScopeKind::Prefix || !work.task.is_seed() || self.max_depth == Some(0) {
            return None;
        }
        if work.task.via.is_empty() {
            return prefix::missing_slash(&work.url, redirect);
        }
        // A site that only drops the slash stays within the prefix.
        let is_same_prefix = prefix::below(&work.url).is_some_and(|root| self.own_root(&root).is_none());
        (redirect.is_none() && !is_same_prefix && self.would_widen_prefix(work)).then(|| {
            format!(
                "a seed redirects to {}, which does not widen --scope prefix; add that URL as a seed to crawl its directory",
                work.url
            )
        })
    }

    /// The seeds of this run, as far as it knows them.
    pub(crate) fn seed_ids(&self, config: &CrawlConfig) -> std::collections::HashSet<u64> {
        let given = config.job.seeds.iter().filter_map(|seed| self.seed(seed).ok()?.fingerprint);
        given.map(short).collect()
    }

    /// The message of a seed.
    pub(crate) fn seed(&self, seed: &str) -> Result<NewMessage, CanonicalError> {
        let url = canonical::parse(seed, &self.canonical)?;
        crate::seeds::message(
            Url::parse_as_written(seed).unwrap_or(url),
            &self.canonical,
            self.hash_seed,
            self.renders,
        )
    }
}

/// The frontier message of a task, deduplicated by `fingerprint`.
pub(crate) fn message(url: &Url, task: &Task, fingerprint: u128) -> NewMessage {
    detailed_message(url, &Details::default(), task, fingerprint)
}

fn is_front_page(url: &Url) -> bool {
    url.path() == "/" && url.query().is_none()
}

fn detailed_message(url: &Url, details: &Details, task: &Task, fingerprint: u128) -> NewMessage {
    NewMessage {
        key: bytes::Bytes::from(host_key(url).into_owned()),
        priority: task.priority(),
        delay_ms: 0,
        fingerprint: Some(fingerprint),
        payload: task.encode_with(details).into(),
    }
}
