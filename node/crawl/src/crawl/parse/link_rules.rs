//! Decides which links a job follows: canonical form, scope, traps and depth. A pure core.

use dolomedes_document::{
    trap::{Detector, TrapRules},
    url::{
        canonical::{self, CanonicalError, CanonicalRules},
        fingerprint::fingerprint,
        host_key::host_key,
        scope::{OutReason, Scope, ScopeError, ScopeKind, SeedIndex, Verdict},
    },
};
use dolomedes_raft::command::NewMessage;
use url::Url;

use crate::{
    config::CrawlConfig,
    crawl::{
        commit::known::KnownCache,
        fetch::hsts::Hsts,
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
    /// Whether robots.txt, meta robots and nofollow are disregarded.
    pub ignore_robots: bool,
    /// Whether sitemaps are read.
    pub sitemaps: bool,
    /// Product token looked for in robots rules.
    pub agent: String,
    /// Key of the fingerprint hash.
    pub hash_seed: u64,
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
        Ok(Self {
            scope: Scope::new(job.scope, &seeds, &job.include, &job.exclude)?,
            canonical,
            scope_kind: job.scope,
            hsts: Hsts::default(),
            traps: config.run.traps.then(|| Detector::new(TrapRules::new(year))),
            max_depth: job.max_depth,
            assets: job.assets,
            ignore_robots: job.ignore_robots,
            sitemaps: job.sitemaps,
            agent: crate::robots::product_token(&config.network.user_agent).to_owned(),
            hash_seed,
            known: KnownCache::with_bytes(KNOWN_BYTES),
            foreign: KnownCache::with_bytes(FOREIGN_BYTES),
        })
    }

    /// Identity of a canonical URL in this job.
    pub(crate) fn fingerprint(&self, canonical: &str) -> u128 {
        fingerprint(canonical, self.hash_seed)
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
        Self { rules, url, task, now_ms, root, root_scope }
    }

    /// Whether a link from here to a canonical URL is in scope.
    pub(crate) fn scope(&self, url: &Url) -> Verdict {
        self.rules.scope.check_with(url, self.root_scope.as_ref())
    }

    /// Classifies the absolute URL `link`, to be fetched at `depth`.
    ///
    /// Most links are already canonical and known, so the fast path does not parse them.
    pub(crate) fn link(&self, link: &str, depth: u32, kind: TaskKind) -> LinkVerdict {
        let rules = self.rules;
        let as_written = rules.fingerprint(link);
        if rules.known.contains(as_written) {
            return LinkVerdict::Known;
        }
        let is_page = kind == TaskKind::Page;
        let cacheable = is_page && self.root.is_none();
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
            // A site may keep its sitemaps anywhere, under any name.
            Verdict::Out(_) => !is_page,
        };
        if !wanted {
            if cacheable {
                rules.foreign.insert(as_written);
            }
            return LinkVerdict::OutOfScope;
        }
        let url = rules.hsts.upgrade(written, self.now_ms);
        let identity = rules.fingerprint(url.as_str());
        if rules.known.contains(identity) {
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
