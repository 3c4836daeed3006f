//! Decides which links a job follows: canonical form, scope, traps and depth. A pure core.

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};
use dolomedes_document::{
    trap::{Detector, TrapRules},
    url::{
        canonical::{self, CanonicalError, CanonicalRules},
        fingerprint::fingerprint,
        host_key::host_key,
        scope::{OutReason, Scope, ScopeError, ScopeKind, SeedIndex, Verdict},
    },
};
use dolomedes_options::{host_pattern, redact};
use dolomedes_raft::command::{NewMessage, rounds::Recurring};
use url::Url;

use crate::{
    config::CrawlConfig,
    crawl::{
        commit::known::KnownCache,
        fetch::{hsts::Hsts, login},
        schedule::scheduler::LeasedTask,
        task::{Task, TaskKind},
    },
};

/// Maximum size in bytes of the cache of known URLs.
const KNOWN_BYTES: usize = 32 << 20;
/// Size in bytes of the cache of out-of-scope URLs.
const FOREIGN_BYTES: usize = 1 << 20;

/// A job's compiled link rules and their caches.
#[derive(Debug)]
pub(crate) struct LinkRules {
    /// The canonicalization rules.
    pub canonical: CanonicalRules,
    /// The crawl's scope.
    scope: Scope,
    scope_kind: ScopeKind,
    /// `None` with `--traps off`.
    pub traps: Option<Detector>,
    /// Hosts that require https.
    pub hsts: Hsts,
    /// Maximum link depth from a seed.
    pub max_depth: Option<u32>,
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
    /// Whether the user has given a login, token or cookies.
    pub has_credentials: bool,
    pub skips_logout: bool,
    /// Whether the frontier has rounds, and so reads [`Recurring`] payloads.
    pub has_rounds: bool,
    /// Whether a sitemap's `lastmod` makes a URL due.
    uses_lastmod: bool,
    /// Fingerprints of canonical URLs that the frontier knows.
    pub known: KnownCache,
    /// Fingerprints of out-of-scope absolute URLs, before canonicalization.
    foreign: KnownCache,
}

/// The decision about a link.
#[derive(Debug)]
pub(crate) enum LinkVerdict {
    /// Already in the frontier.
    Known,
    /// To be enqueued.
    New(NewMessage),
    /// Out of scope.
    OutOfScope,
    /// An asset on an out-of-scope host that `--assets-host` does not name.
    ForeignAsset(Url),
    /// It would probably end the crawl's session.
    Logout(Url),
    /// Not a URL that can be crawled.
    Unusable(CanonicalError),
}

impl LinkRules {
    /// Compiles the rules of a job whose fingerprints are keyed with `hash_seed`. `year` is the current year.
    pub(crate) fn new(config: &CrawlConfig, hash_seed: u64, year: u16) -> Result<Self, ScopeError> {
        let job = &config.job;
        let canonical = CanonicalRules::for_options(job.keep_tracking, job.sort_query);
        // Invalid seeds are reported when they are enqueued. Here they are skipped.
        let seeds: Vec<Url> = job
            .seeds
            .iter()
            .filter_map(|seed| canonical::parse(seed, &canonical).ok())
            .flat_map(|seed| [www_twin(&seed), Some(seed)])
            .flatten()
            .collect();
        let has_credentials = config.network.headers.iter().any(|(name, _)| redact::is_credential(name))
            || config.network.middleware.has_credentials
            || job
                .seeds
                .iter()
                .filter_map(|seed| Url::parse(seed).ok())
                .any(|seed| redact::has_credentials(&seed));
        Ok(Self {
            has_credentials,
            skips_logout: has_credentials && !config.run.follow_logout,
            scope: Scope::new(job.scope, &seeds, &job.include, &job.exclude)?,
            canonical,
            scope_kind: job.scope,
            hsts: Hsts::default(),
            traps: config.run.traps.then(|| Detector::new(TrapRules::new(year))),
            max_depth: job.max_depth,
            assets: job.assets,
            assets_hosts: config.run.assets_hosts.clone(),
            ignore_robots: job.ignore_robots,
            sitemaps: job.sitemaps,
            agent: crate::robots::product_token(&config.network.user_agent).to_owned(),
            hash_seed,
            has_rounds: false,
            uses_lastmod: config.run.every_max_ms.is_some(),
            known: KnownCache::with_bytes(KNOWN_BYTES),
            foreign: KnownCache::with_bytes(FOREIGN_BYTES),
        })
    }

    /// Identity of a canonical URL in this job.
    pub(crate) fn fingerprint(&self, canonical: &str) -> u128 {
        fingerprint(canonical, self.hash_seed)
    }

    /// The [`Recurring::rank`] of a URL at `depth`. Only a depth limit makes it matter which link is the shortest path.
    pub(crate) fn rank(&self, depth: u32) -> u32 {
        self.max_depth.map_or(0, |_| depth.saturating_add(1))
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

    /// The message of a seed.
    pub(crate) fn seed(&self, seed: &str) -> Result<NewMessage, CanonicalError> {
        crate::seeds::message(canonical::parse(seed, &self.canonical)?, &self.canonical, self.hash_seed)
    }
}

/// A URL as the source of links: the job's rules, with the scope that the URL inherits from its seed.
pub(crate) struct Source<'a> {
    pub rules: &'a LinkRules,
    pub url: &'a Url,
    pub task: &'a Task,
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
        let root = if task.is_seed() {
            rules.own_root(url)
        } else {
            task.scope_root().and_then(|root| Url::parse(root).ok())
        };
        let root_scope = root.as_ref().map(|root| {
            let seeds: Vec<Url> = www_twin(root).into_iter().chain([root.clone()]).collect();
            SeedIndex::new(rules.scope_kind, &seeds)
        });
        Self { rules, url, task, now_ms, round: 0, root, root_scope }
    }

    pub(crate) fn in_round(self, round: u64) -> Self {
        Self { round, ..self }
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

    fn classify(
        &self,
        link: &str,
        depth: u32,
        kind: TaskKind,
        lastmod: Option<&str>,
        is_asset: bool,
    ) -> LinkVerdict {
        let rules = self.rules;
        let rank = if self.round > 0 { rules.rank(depth) } else { 0 };
        let lastmod = lastmod.filter(|_| rules.uses_lastmod && rules.has_rounds);
        let modified_ms = lastmod.and_then(|text| modified_ms(text, self.now_ms)).unwrap_or(0);
        // With either, the frontier must hear of a link that it knows.
        let is_plain = rank == 0 && modified_ms == 0;
        let as_written = rules.fingerprint(link);
        if is_plain && rules.known.contains(as_written) {
            return LinkVerdict::Known;
        }
        let is_page = kind == TaskKind::Page;
        let cacheable = is_page && !is_asset && self.root.is_none();
        if cacheable && rules.foreign.contains(as_written) {
            return LinkVerdict::OutOfScope;
        }
        let written = match canonical::parse(link, &rules.canonical) {
            Ok(url) => url,
            Err(error) => return LinkVerdict::Unusable(error),
        };
        crate::observe::saw_url(&written);
        let wanted = match self.scope(&written) {
            Verdict::In => true,
            Verdict::Out(OutReason::Excluded | OutReason::Scheme) => false,
            Verdict::Out(OutReason::Prefix | OutReason::NotIncluded) if is_asset => {
                !rules.scope.is_excluded(&written)
            }
            Verdict::Out(OutReason::Host | OutReason::Domain)
                if is_asset && !rules.scope.is_excluded(&written) =>
            {
                if !rules.is_on_assets_host(&written) {
                    return LinkVerdict::ForeignAsset(written);
                }
                true
            }
            // A site may keep its sitemaps anywhere, under any name.
            Verdict::Out(_) => !is_page,
        };
        if !wanted {
            if cacheable {
                rules.foreign.insert(as_written);
            }
            return LinkVerdict::OutOfScope;
        }
        if rules.skips_logout && !is_asset && login::is_logout(&written) {
            return LinkVerdict::Logout(written);
        }
        let url = rules.hsts.upgrade(written, self.now_ms);
        let identity = rules.fingerprint(url.as_str());
        if is_plain && rules.known.contains(identity) {
            return LinkVerdict::Known;
        }
        let referrer = Some(Task::referrer_of(&self.task.url, self.root.as_ref()));
        let mut message =
            message(&url, &Task { kind, referrer, ..Task::page(url.as_str().to_owned(), depth) }, identity);
        if self.task.kind == TaskKind::Page
            && rules.traps.as_ref().is_some_and(|traps| traps.is_suspicious(&url))
        {
            message.priority = 0;
        }
        if !is_plain {
            message.payload =
                Recurring { rank, modified_ms, ..Recurring::wrap(&message.payload) }.to_payload();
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
        let to_message = |url: Url| {
            let kind = TaskKind::Sitemap { nesting: 0 };
            let task = Task { kind, referrer: referrer.clone(), ..Task::page(url.to_string(), 0) };
            message(&url, &task, rules.fingerprint(url.as_str()))
        };
        sitemaps
            .into_iter()
            .filter_map(|url| canonical::canonicalize(url, &rules.canonical).ok())
            .map(to_message)
            .collect()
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
fn www_twin(seed: &Url) -> Option<Url> {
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
    NewMessage {
        key: bytes::Bytes::from(host_key(url).into_owned()),
        priority: task.priority(),
        delay_ms: 0,
        fingerprint: Some(fingerprint),
        payload: bytes::Bytes::from(task.encode()),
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
