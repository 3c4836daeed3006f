//! Decides which links a job follows: canonical form, scope, traps and depth. A pure core.

mod built;

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};
use dolomedes_document::{
    trap::{Detector, TrapRules},
    url::{
        canonical::{self, CanonicalError, CanonicalRules},
        fingerprint::fingerprint,
        host_key::host_key,
        route,
        scope::{OutReason, Scope, ScopeError, ScopeKind, SeedIndex, Verdict},
    },
};
use dolomedes_options::host_pattern;
use dolomedes_raft::{
    command::{NewMessage, rounds::Recurring},
    machine::limits::PAYLOAD_BYTES,
};
use dolomedes_rules::Request;
use dolomedes_sink::record::SkipReason;
use url::Url;

use super::{
    actions::ActionGuard,
    hsts::Hsts,
    prefix::{self, SeedDirectories},
};
use crate::{
    config::{CrawlConfig, JobSpec},
    credentials,
    model::{
        known::{self, KnownCache},
        task::{self, Details, LeasedTask, Task, TaskKind},
    },
};

/// Maximum size in bytes of the cache of known URLs.
const KNOWN_BYTES: usize = 32 << 20;
/// Size in bytes of the cache of out-of-scope URLs.
const FOREIGN_BYTES: usize = 1 << 20;
/// Size in bytes of the cache of skipped links that were logged.
const LOGGED_BYTES: usize = 8 << 20;
const CONFIRMED_BYTES: usize = 4 << 20;
/// Leaves room for what the frontier adds.
pub(crate) const MAX_PAYLOAD_BYTES: usize = PAYLOAD_BYTES - (1 << 10);

static PLAIN: std::sync::LazyLock<Request> = std::sync::LazyLock::new(Request::default);

/// A job's compiled link rules and their caches.
#[derive(Debug)]
pub(crate) struct LinkRules {
    /// The canonicalization rules.
    pub canonical: CanonicalRules,
    /// The crawl's scope.
    scope: Scope,
    scope_kind: ScopeKind,
    /// Present with `--scope prefix`.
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
    /// Present if the crawl has credentials.
    pub actions: Option<ActionGuard>,
    /// Fingerprints of the links that asked for confirmation. An earlier run may have queued them.
    pub confirmed: KnownCache,
    /// Whether the frontier has rounds, and so reads [`Recurring`] payloads.
    pub has_rounds: bool,
    /// Whether visits have inventories, which needs rules and cluster version 4.
    pub is_reconciled: bool,
    /// The fingerprints of the rules' `start` in this run.
    pub starts: std::collections::HashSet<u128>,
    /// Whether a sitemap's `lastmod` makes a URL due.
    uses_lastmod: bool,
    /// Whether the frontier passes it on to the URL's visits, which needs cluster version 4.
    pub reports_lastmod: bool,
    /// Fingerprints of canonical URLs that the frontier knows.
    pub known: KnownCache,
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

/// The scope of a job. Invalid seeds are skipped here, and reported when they are enqueued.
pub(crate) fn scope_of(job: &JobSpec, canonical: &CanonicalRules) -> Result<Scope, ScopeError> {
    let seeds: Vec<Url> = job
        .seeds
        .iter()
        .filter_map(|seed| canonical::parse(seed, canonical).ok())
        .flat_map(|seed| [www_twin(&seed), Some(seed)])
        .flatten()
        .collect();
    Scope::new(job.scope, &seeds, &job.include, &job.exclude)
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
            (SkipReason::Scope, job.scope != ScopeKind::Any),
            (SkipReason::Include, !job.include.is_empty()),
            (SkipReason::Exclude, !job.exclude.is_empty()),
        ];
        Ok(Self {
            actions: credentials::are_in_crawl(config).then(|| ActionGuard::new(config)),
            scope: scope_of(job, &canonical)?,
            canonical,
            scope_kind: job.scope,
            seed_directories: (job.scope == ScopeKind::Prefix).then(|| SeedDirectories::new(&job.seeds)),
            front_pages: (job.seeds.iter().flat_map(|seed| Url::parse(seed)).filter(is_front_page))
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
            has_rounds: false,
            is_reconciled: false,
            starts: Default::default(),
            uses_lastmod: config.run.every_max_ms.is_some(),
            reports_lastmod: false,
            known: KnownCache::with_bytes(KNOWN_BYTES),
            foreign: KnownCache::with_bytes(FOREIGN_BYTES),
            foreign_reasons: foreign_reasons
                .into_iter()
                .filter_map(|(it, applies)| applies.then_some(it))
                .collect(),
            logged: (!config.run.skipped).then(|| KnownCache::with_bytes(LOGGED_BYTES)),
        })
    }

    /// Why a discovered URL must not be requested under the crawl's login.
    pub(crate) fn action(&self, url: &Url) -> Option<SkipReason> {
        self.actions.as_ref()?.check(url)
    }

    /// The canonical form of a page's URL.
    pub(crate) fn page_url(&self, url: Url) -> Result<Url, CanonicalError> {
        route::page_url(url, &self.canonical, self.renders)
    }

    /// The same for a link.
    pub(crate) fn parse(&self, link: &str) -> Result<Url, CanonicalError> {
        let url = canonical::parse(link, &self.canonical)?;
        match self.renders && link.contains('#') {
            true => Url::parse(link).map_or(Ok(url), |link| self.page_url(link)),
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

    /// Whether the crawl of the host of `work` starts at its front page.
    pub(crate) fn starts_at_front_page(&self, work: &LeasedTask) -> bool {
        work.task.is_seed() && is_front_page(&work.url)
            || self.front_pages.contains(host_key(&work.url).as_ref())
    }

    /// The [`Recurring::rank`] of a URL at `depth`. Only a depth limit makes it matter which link is the shortest path.
    pub(crate) fn rank(&self, depth: u32) -> u32 {
        self.max_depth.map_or(0, |_| depth.saturating_add(1))
    }

    /// Whether to log this occurrence of a skipped link. The spool can hold such lines only from cluster version 3.
    pub(crate) fn logs_skip(&self, link: &str, reason: SkipReason) -> bool {
        let is_first = |logged: &KnownCache| {
            let entry = known::entry(self.fingerprint(link), reason as u32);
            let is_first = !logged.contains(entry);
            if is_first {
                logged.insert(entry);
            }
            is_first
        };
        self.has_rounds && self.logged.as_ref().is_none_or(is_first)
    }

    /// Whether `--assets-host` lets in an out-of-scope URL.
    pub(crate) fn is_on_assets_host(&self, url: &Url) -> bool {
        self.assets_hosts.iter().any(|pattern| host_pattern::matches(pattern, url))
            && !self.scope.is_excluded(url)
    }

    /// The scope root that `url` needs as a seed: `None` if the job's stored seeds cover it.
    pub(crate) fn own_root(&self, url: &Url) -> Option<Url> {
        let outside = matches!(
            self.scope.check(url),
            Verdict::Out(OutReason::Host | OutReason::Domain | OutReason::Prefix)
        );
        outside.then(|| canonical::join(url, "./", &self.canonical).ok()).flatten()
    }

    /// Whether `work` is the target of a seed's redirect, and its directory would widen `--scope prefix`.
    fn would_widen_prefix(&self, work: &LeasedTask) -> bool {
        !work.task.via.is_empty()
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

    /// The message of a seed.
    pub(crate) fn seed(&self, seed: &str) -> Result<NewMessage, CanonicalError> {
        let url = canonical::parse(seed, &self.canonical)?;
        crate::seeds::spelled_message(
            Url::parse(seed).unwrap_or(url),
            &self.canonical,
            self.hash_seed,
            self.has_rounds,
            self.renders,
        )
    }
}

/// A URL as the source of links: the job's rules, with the scope that the URL inherits from its seed.
pub(crate) struct Source<'a> {
    pub rules: &'a LinkRules,
    pub url: &'a Url,
    /// `url` as it was requested, which is the base of its links.
    pub requested: &'a Url,
    pub task: &'a Task,
    /// What a rule has added to the request.
    pub request: &'a Request,
    pub now_ms: u64,
    /// The round of the visit.
    pub round: u64,
    /// See [`Task::referrer`].
    root: Option<Url>,
    root_scope: Option<SeedIndex>,
}

impl<'a> Source<'a> {
    pub(crate) fn new(rules: &'a LinkRules, work: &'a LeasedTask, now_ms: u64) -> Self {
        let LeasedTask { url, task, .. } = work;
        let root = if task.is_seed() && rules.would_widen_prefix(work) {
            prefix::below(url)
        } else if task.is_seed() {
            rules.own_root(url)
        } else {
            task.scope_root().and_then(|root| Url::parse(root).ok())
        };
        let root_scope = root.as_ref().map(|root| {
            let seeds: Vec<Url> = www_twin(root).into_iter().chain([root.clone()]).collect();
            SeedIndex::new(rules.scope_kind, &seeds)
        });
        Self { rules, url, requested: url, task, request: &PLAIN, now_ms, round: 0, root, root_scope }
    }

    /// Sets the round of the visit, the URL's other spelling if that was requested, and the request.
    pub(crate) fn visited(self, round: u64, written: Option<&'a Url>, request: &'a Request) -> Self {
        Self { round, request, requested: written.unwrap_or(self.url), ..self }
    }

    /// The frontier message of a task for `url`, deduplicated by `fingerprint` and requested as `written`.
    pub(crate) fn message(
        &self,
        url: &Url,
        written: Option<&Url>,
        task: &Task,
        fingerprint: u128,
    ) -> NewMessage {
        self.message_with(url, written, task, &PLAIN, fingerprint)
    }

    /// The same for any request.
    pub(crate) fn message_with(
        &self,
        url: &Url,
        written: Option<&Url>,
        task: &Task,
        request: &Request,
        fingerprint: u128,
    ) -> NewMessage {
        let spelling =
            written.filter(|_| self.rules.has_rounds).and_then(|written| task::spelling(written, url));
        detailed_message(url, &Details::new(spelling, request), task, fingerprint)
    }

    /// Marks the message of a redirect's target, which is revisited only when a redirect leads there again. `subject`: the URL
    /// that it is another request for.
    pub(crate) fn dependent(&self, message: NewMessage, subject: Option<u128>) -> NewMessage {
        if !self.rules.has_rounds {
            return message;
        }
        let (subject, rank) = (subject.map(Into::into), self.rules.rank(self.task.depth));
        let hints = Recurring {
            dependent: true,
            round: self.round,
            subject,
            rank,
            ..Recurring::wrap(&message.payload)
        };
        NewMessage { payload: hints.to_payload(), ..message }
    }

    /// Whether a link from here to a canonical URL is in scope.
    pub(crate) fn scope(&self, url: &Url) -> Verdict {
        self.rules.scope.check_with(url, self.root_scope.as_ref())
    }

    /// Classifies the absolute URL `link`, to be fetched at `depth`.
    ///
    /// Most links are already canonical and known, so the fast path does not parse them. `lastmod` comes from a sitemap.
    pub(crate) fn link(&self, link: &str, depth: u32, kind: TaskKind, lastmod: Option<&str>) -> LinkVerdict {
        self.classify(link, depth, kind, lastmod, false)
    }

    /// The same for a resource of this page, to which the prefix and `--include` do not apply.
    pub(crate) fn asset(&self, link: &str) -> LinkVerdict {
        self.classify(link, self.task.depth.saturating_add(1), TaskKind::Page, None, true)
    }

    /// Why a link is skipped that the page may not follow because of `reason`. `None` if that costs nothing, as far as this node
    /// knows.
    pub(crate) fn withheld(&self, link: &str, reason: SkipReason) -> Option<SkipReason> {
        let (known, as_written) = (&self.rules.known, self.rules.fingerprint(link));
        if known.contains(as_written) {
            return None;
        }
        // Every page repeats the site's navigation, which need not be parsed each time.
        let entry = known::entry(as_written, SkipReason::FollowOnly as u32);
        let cacheable = self.root.is_none();
        if cacheable && self.rules.foreign.contains(entry) {
            return Some(reason);
        }
        match self.admit(link, as_written, true, false) {
            Ok(url) if url.as_str() == link => {
                if cacheable {
                    self.rules.foreign.insert(entry);
                }
                Some(reason)
            }
            Ok(url) => (!known.contains(self.rules.fingerprint(url.as_str()))).then_some(reason),
            Err(other) => other,
        }
    }

    /// The canonical form of a link that may be followed. The error has no reason if it is not an HTTP URL.
    fn admit(
        &self,
        link: &str,
        as_written: u128,
        is_page: bool,
        is_asset: bool,
    ) -> Result<Url, Option<SkipReason>> {
        let rules = self.rules;
        let cacheable = is_page && !is_asset && self.root.is_none();
        let entry = |reason: SkipReason| known::entry(as_written, reason as u32);
        if cacheable
            && let Some(reason) = rules.foreign_reasons.iter().find(|it| rules.foreign.contains(entry(**it)))
        {
            return Err(Some(*reason));
        }
        let url = rules.parse(link).map_err(|error| {
            matches!(error, CanonicalError::TooLong { .. }).then_some(SkipReason::TooLong)
        })?;
        crate::observe::saw_url(&url);
        let skipped = match self.scope(&url) {
            Verdict::In => None,
            Verdict::Out(reason @ (OutReason::Excluded | OutReason::Scheme)) => Some(skip_reason(reason)),
            Verdict::Out(_) if is_asset && rules.scope.is_excluded(&url) => Some(SkipReason::Exclude),
            Verdict::Out(OutReason::Prefix | OutReason::NotIncluded) if is_asset => None,
            Verdict::Out(_) if is_asset => (!rules.is_on_assets_host(&url)).then_some(SkipReason::AssetsHost),
            // A site may keep its sitemaps anywhere, under any name.
            Verdict::Out(reason) => is_page.then(|| skip_reason(reason)),
        };
        if let Some(reason) = skipped {
            if cacheable {
                rules.foreign.insert(entry(reason));
            }
            return Err(skipped);
        }
        Ok(rules.hsts.upgrade(url, self.now_ms))
    }

    fn classify(
        &self,
        link: &str,
        depth: u32,
        kind: TaskKind,
        lastmod: Option<&str>,
        is_asset: bool,
    ) -> LinkVerdict {
        let rules = self.rules;
        // The frontier must hear of a link once for each rank, and of every time of change.
        let rank = if rules.has_rounds { rules.rank(depth) } else { 0 };
        let lastmod = lastmod.filter(|_| (rules.uses_lastmod || rules.reports_lastmod) && rules.has_rounds);
        let modified_ms = lastmod.and_then(|text| modified_ms(text, self.now_ms)).unwrap_or(0);
        let is_known =
            |fingerprint| modified_ms == 0 && rules.known.contains(known::entry(fingerprint, rank));
        let as_written = rules.fingerprint(link);
        if is_known(as_written) {
            return LinkVerdict::Known(as_written);
        }
        let url = match self.admit(link, as_written, kind == TaskKind::Page, is_asset) {
            Ok(url) => url,
            Err(reason) => return reason.map_or(LinkVerdict::Unusable, LinkVerdict::Skipped),
        };
        let identity = rules.fingerprint(url.as_str());
        if identity != as_written && is_known(identity) {
            return LinkVerdict::Known(identity);
        }
        let written = (identity != as_written).then(|| Url::parse(link).ok()).flatten();
        if let Some(reason) = rules.action(written.as_ref().unwrap_or(&url)) {
            return LinkVerdict::Skipped(reason);
        }
        let referrer = Some(Task::referrer_of(&self.task.url, self.root.as_ref()));
        let task = Task { kind, referrer, ..Task::page(url.as_str().to_owned(), depth) };
        let mut message = self.message(&url, written.as_ref(), &task, identity);
        if self.task.kind == TaskKind::Page
            && rules.traps.as_ref().is_some_and(|traps| traps.should_wait(self.url, &url))
        {
            message.priority = 0;
        }
        // A seed's links are queued before the sitemap is read, and only a wrapped message can take its date then.
        let awaits_date =
            rules.reports_lastmod && rules.sitemaps && self.task.is_seed() && self.root.is_none();
        if rank > 0 || modified_ms > 0 || awaits_date {
            message.payload = Recurring {
                rank,
                modified_ms,
                reports_modified: rules.reports_lastmod && modified_ms > 0,
                ..Recurring::wrap(&message.payload)
            }
            .to_payload();
        }
        LinkVerdict::New(message)
    }

    /// The messages for the sitemaps named by the robots.txt of this URL's host.
    pub(crate) fn robots_sitemaps(&self, sitemaps: Vec<Url>) -> Vec<NewMessage> {
        let rules = self.rules;
        // A host that only stores one of our sitemaps has others that are not ours.
        if !rules.sitemaps
            || matches!(self.scope(self.url), Verdict::Out(OutReason::Host | OutReason::Domain))
        {
            return Vec::new();
        }
        let referrer = self
            .root
            .as_ref()
            .map(|root| Task::referrer_of(&format!("{}/robots.txt", host_key(self.url)), Some(root)));
        let to_message = |written: Url| {
            let url = canonical::canonicalize(written.clone(), &rules.canonical).ok()?;
            let kind = TaskKind::Sitemap { nesting: 0 };
            let task = Task { kind, referrer: referrer.clone(), ..Task::page(url.to_string(), 0) };
            Some(self.message(&url, Some(&written), &task, rules.fingerprint(url.as_str())))
        };
        sitemaps.into_iter().filter_map(to_message).collect()
    }
}

/// The time of a sitemap's or feed's entry, unless it is unreadable or more than a day ahead.
fn modified_ms(text: &str, now_ms: u64) -> Option<u64> {
    let text = text.trim();
    let date = || {
        NaiveDate::parse_from_str(text.get(..10)?, "%F")
            .ok()
            .map(|day| day.and_time(NaiveTime::MIN).and_utc())
    };
    let time = DateTime::parse_from_rfc3339(text)
        .or_else(|_| DateTime::parse_from_str(text, "%FT%R%#z"))
        .or_else(|_| DateTime::parse_from_rfc2822(text));
    let time =
        time.map(|time| time.to_utc()).or_else(|_| text.parse().map(|time: NaiveDateTime| time.and_utc()));
    u64::try_from(time.ok().or_else(date)?.timestamp_millis())
        .ok()
        .filter(|ms| *ms <= now_ms.saturating_add(86_400_000))
}

/// The seed with `www.` added or removed. Most sites treat the two as one and redirect between them.
pub(crate) fn www_twin(seed: &Url) -> Option<Url> {
    let host = seed.domain()?;
    let twin = match host.strip_prefix("www.") {
        Some(bare) => bare.to_owned(),
        None => format!("www.{host}"),
    };
    let mut url = seed.clone();
    url.set_host(Some(&twin)).ok()?;
    Some(url)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lastmod_is_read_in_the_forms_that_sites_use() {
        const HOUR: u64 = 3_600_000;
        for (text, hours) in [
            ("1970-01-02", Some(24)),
            (" 1970-01-02T03:00:00+01:00\n", Some(26)),
            ("1970-01-02T03:00Z", Some(27)),
            ("1970-01-02T03:00:00", Some(27)),
            ("1970-01-02 03:00", Some(24)),
            ("Fri, 02 Jan 1970 03:00:00 GMT", Some(27)),
            ("1970-01-04", None),
            ("1969-01-01", None),
            ("gesternfrüh", None),
        ] {
            assert_eq!(modified_ms(text, 24 * HOUR), hours.map(|hours| hours * HOUR), "{text}");
        }
    }
}
