//! Stage 1: decides whether a leased URL is requested, in which spelling, and with which validators.

pub(crate) mod large_sitemaps;
mod repeats;

use std::sync::{Arc, LazyLock};

use dolomedes_document::url::{CanonicalRules, canonicalize};
use dolomedes_fetch::{Conditional, Fetched};
use dolomedes_items::RuleVersion;
use dolomedes_options::redact::is_credential;
use dolomedes_raft::command::inventory::{Attempt, Reach};
use dolomedes_rules::Request;
use dolomedes_sink::record::SkipReason;
use http::{StatusCode, header};
use prost::Message as _;
use url::{Position, Url};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::repeats::{Reason, Repeat, Repeats};
use crate::{
    config::CrawlConfig,
    links::rules::{LinkRules, Source},
    model::{
        memory::{Body, Memory},
        revisit::Revisit,
        task::LeasedTask,
        validators::{Doubt, usual_max_age_ms},
    },
};

/// All that is known about a visit before its request.
pub(crate) struct Plan<'a> {
    pub work: &'a LeasedTask,
    pub revisit: Revisit,
    /// The fingerprint of the request.
    pub identity: u128,
    /// What the last visit found.
    pub memory: Memory,
    /// The validators to send.
    pub conditional: Option<Conditional>,
    /// Why none are sent, although the page has some.
    pub doubt: Option<Doubt>,
    /// A spelling of the URL that is not used, because it has failed.
    pub failed_spelling: Option<String>,
    /// See [`History::generation`](crate::config::History::generation).
    pub generation: u32,
    /// The hash of all but the rules that decides what a body yields.
    options: u64,
}

impl Plan<'_> {
    /// What a rule has added to the request.
    pub(crate) fn request(&self) -> &Arc<Request> {
        static PLAIN: LazyLock<Arc<Request>> = LazyLock::new(Arc::default);
        self.revisit.request.as_ref().unwrap_or(&PLAIN)
    }

    /// Whether it is a GET that does not show the result of a POST.
    pub(crate) fn is_repeatable(&self) -> bool {
        self.request().method.is_none() && self.request().after.is_empty()
    }

    /// Whether a probe can make the same request.
    pub(crate) fn is_plain(&self) -> bool {
        self.is_repeatable() && self.request().headers.is_empty()
    }

    /// The URL as it is requested.
    pub(crate) fn requested(&self) -> &Url {
        self.revisit.written.as_ref().unwrap_or(&self.work.url)
    }

    pub(crate) fn round(&self) -> u64 {
        self.revisit.granted.round
    }

    /// Whether the page has a record, and is read again only because a shorter path to it was found.
    pub(crate) fn is_links_only(&self) -> bool {
        self.revisit.granted.links_only
    }

    /// The fingerprint of its message, which is not `identity` if a redirect chain has returned to the URL.
    pub(crate) fn page(&self) -> u128 {
        self.revisit.granted.fingerprint.map_or(self.identity, u128::from)
    }

    pub(crate) fn attempt(&self) -> Attempt {
        Attempt {
            after: self.revisit.granted.ended_at,
            message: self.work.id.index,
            number: self.work.attempt,
        }
    }

    /// As of the last reconciliation.
    pub(crate) fn reach(&self) -> Reach {
        self.revisit.granted.reach()
    }

    /// Whether the page is visited a second time in its round, because its result is in doubt.
    pub(crate) fn is_repeat(&self) -> bool {
        self.revisit.granted.is_repeat
    }

    /// Whether the output may lack what the last visit found, so that unchanged items are written too.
    pub(crate) fn writes_all(&self) -> bool {
        self.memory.body.as_ref().map_or(0, |body| body.generation) < self.generation
    }

    /// Whether the frontier is about to forget the URL.
    pub(crate) fn is_last(&self) -> bool {
        self.revisit.granted.last
    }

    /// Whether a redirect chain has returned to the URL, so that the memory is that of the chain's start.
    pub(crate) fn returns(&self) -> bool {
        self.revisit.granted.subject.is_some()
    }

    pub(crate) fn source<'a>(&'a self, rules: &'a LinkRules, now_ms: u64) -> Source<'a> {
        Source::new(rules, self.work, now_ms).visited(
            self.round(),
            self.revisit.written.as_ref(),
            self.request(),
        )
    }

    /// The hash of all that decides what a body yields.
    pub(crate) fn context(&self, rules: Option<&RuleVersion>) -> u64 {
        xxh3_64_with_seed(rules.map_or("", |rules| &rules.id).as_bytes(), self.options)
    }

    /// The last body, if it was processed under the same options and `rules`.
    pub(crate) fn processed(&self, rules: Option<&RuleVersion>) -> Option<&Body> {
        let body = self.memory.current_body(self.returns())?;
        // A revisit of cluster version 2 has no context, and that release trusted it.
        let is_legacy = self.revisit.legacy.is_some() && self.revisit.granted.memory.is_empty();
        (is_legacy || body.context == Some(self.context(rules))).then_some(body)
    }
}

pub(crate) struct Planner {
    links: Arc<LinkRules>,
    options_hash: u64,
    generation: u32,
    max_validator_age_ms: Option<u64>,
    repeats: Repeats,
    replays: bool,
}

impl Planner {
    /// `seeds` are those that define the scope.
    pub(crate) fn new(
        config: &CrawlConfig,
        seeds: &[String],
        generation: u32,
        links: Arc<LinkRules>,
    ) -> Self {
        // A 304 cannot confirm a visit that had no inventory.
        let options_hash = options_hash(config, seeds) ^ u64::from(links.is_reconciled) << 62;
        Self {
            links,
            options_hash: options_hash ^ u64::from(generation) << 24,
            generation,
            max_validator_age_ms: config.run.max_validator_age_ms,
            repeats: Repeats::default(),
            replays: config.run.replays,
        }
    }

    pub(crate) fn plan<'a>(
        &self,
        work: &'a LeasedTask,
        mut revisit: Revisit,
        rules: Option<&RuleVersion>,
        now_ms: u64,
    ) -> Plan<'a> {
        self.links.enter_round(revisit.granted.round);
        let failed_spelling = self.choose_spelling(work, &mut revisit);
        let memory = match &revisit.legacy {
            Some(legacy) if revisit.granted.memory.is_empty() => legacy.last.to_memory(&self.links.canonical),
            // Unreadable memory only makes the page count as new.
            _ => Memory::decode(revisit.granted.memory.clone()).unwrap_or_default(),
        };
        // The request knows the page before it as that was. Its entries may since have moved here, and keys drop true repeats.
        if (revisit.granted.lost || revisit.granted.is_repeat)
            && let Some(request) = &mut revisit.request
            && let Some(paging) = &mut Arc::make_mut(request).paging
            && rules.and_then(|rules| rules.profile(paging.rule())).is_some_and(|rule| !rule.key.is_empty())
        {
            paging.forget_previous_page();
        }
        let identity = match &revisit.request {
            Some(request) => self.links.identity(&work.task.url, request),
            None => self.links.fingerprint(&work.task.url),
        };
        let seed = self.options_hash ^ u64::from(self.links.rank(work.task.depth));
        let options = xxh3_64_with_seed(work.task.scope_root().unwrap_or_default().as_bytes(), seed);
        let mut plan = Plan {
            work,
            revisit,
            identity,
            memory,
            conditional: None,
            doubt: None,
            failed_spelling,
            generation: self.generation,
            options,
        };
        if !plan.request().depends_on_page()
            && !plan.is_repeat()
            && !self.replays
            && let Some(body) = plan.processed(rules)
            && let Some(conditional) = body.conditional()
        {
            plan.doubt = self.doubt(&plan, body, now_ms);
            plan.conditional = plan.doubt.is_none().then_some(conditional);
        }
        plan
    }

    fn doubt(&self, plan: &Plan<'_>, body: &Body, now_ms: u64) -> Option<Doubt> {
        let age_ms = now_ms.saturating_sub(body.downloaded_ms.unwrap_or(0));
        if self.repeats.contains(Repeat::new(Reason::Contradicted, plan.identity, plan.round())) {
            Some(Doubt::Contradicted)
        } else if self.max_validator_age_ms.is_some_and(|max| age_ms >= max) {
            Some(Doubt::Expired)
        } else if plan.revisit.trust.is_lost {
            Some(Doubt::Host)
        } else if self.max_validator_age_ms.is_none()
            && body.downloaded_ms.is_some()
            && age_ms >= usual_max_age_ms(plan.identity)
        {
            Some(Doubt::Sampled)
        } else {
            body.doubt(plan.revisit.granted.modified_ms, now_ms)
        }
    }

    /// Whether the response is a 304 for another version, so that the page is requested again without validators.
    pub(crate) fn repeats_in_full(&self, plan: &Plan<'_>, response: &Fetched) -> bool {
        let text = |name| response.headers.get(name)?.to_str().ok();
        response.status == StatusCode::NOT_MODIFIED
            && plan.conditional.is_some()
            && plan
                .memory
                .body
                .as_ref()
                .is_some_and(|body| body.is_contradicted(text(header::ETAG), text(header::LAST_MODIFIED)))
            && self.repeats.allow(plan.work, Repeat::new(Reason::Contradicted, plan.identity, plan.round()))
    }

    /// Why a URL is not requested. An earlier release has queued it, or a run without credentials.
    pub(crate) fn queued_action(&self, plan: &Plan<'_>) -> Option<SkipReason> {
        let request = plan.request();
        let is_built = request.is_deliberate || request.method.is_some() || request.download.is_some();
        if plan.work.task.is_seed() || is_built {
            return None;
        }
        if plan.round() > 0 && self.links.confirmed.contains(plan.identity) {
            return Some(SkipReason::Action);
        }
        self.links.action(plan.requested())
    }

    /// Whether to try the canonical form after this status. Another link may have had that form, and counts as a duplicate.
    pub(crate) fn repeats_canonical(&self, plan: &Plan<'_>, status: u16) -> bool {
        plan.revisit.written.is_some()
            && plan.request().method.is_none()
            && (400..500).contains(&status)
            && self.repeats.allow(plan.work, self.spelling_repeat(plan.work, plan.round()))
    }

    /// Whether a page that set a cookie and led to itself gets another request that does not count as an attempt.
    pub(crate) fn repeats_with_cookie(&self, plan: &Plan<'_>) -> bool {
        self.repeats.allow(plan.work, Repeat::new(Reason::Cookie, plan.identity, plan.round()))
    }

    /// Drops a spelling that has failed, and returns it. Also drops the session id of an earlier round.
    fn choose_spelling(&self, work: &LeasedTask, revisit: &mut Revisit) -> Option<String> {
        let written = revisit.written.as_ref()?;
        if self.repeats.contains(self.spelling_repeat(work, revisit.granted.round)) {
            return revisit.written.take().map(String::from);
        }
        if revisit.granted.scheduled {
            let keeping = CanonicalRules { strip_session_ids: false, ..self.links.canonical.clone() };
            if let Ok(url) = canonicalize(written.clone(), &keeping)
                && url[Position::BeforePath..] != work.url[Position::BeforePath..]
            {
                revisit.written = None;
            }
        }
        None
    }

    fn spelling_repeat(&self, work: &LeasedTask, round: u64) -> Repeat {
        Repeat::new(Reason::Spelling, self.links.fingerprint(&work.task.url), round)
    }
}

/// The hash of the options that decide what a body yields. `seeds` are those that define the scope.
fn options_hash(config: &CrawlConfig, seeds: &[String]) -> u64 {
    let CrawlConfig { run, network, extract, .. } = config;
    let content = extract.content.map(|content| (content.format as u8, content.main));
    let change_by = run.change_by.unwrap_or_default() as u8;
    let agent = crate::robots::product_token(&network.user_agent);
    // A token may be renewed for every run.
    let headers: Vec<_> = network.headers.iter().filter(|(name, _)| !is_credential(name)).collect();
    let options = serde_json::json!([
        content,
        extract.metadata,
        change_by,
        run.traps,
        run.follow_logout,
        run.assets_hosts,
        run.skipped,
        network.max_body,
        agent,
        headers,
        seeds
    ]);
    let mut hash = xxh3_64(options.to_string().as_bytes());
    // A page that was read without the guard is read again, for the markup of its links.
    hash ^= u64::from(crate::credentials::are_in_crawl(config)) << 63;
    for text in run
        .follow_actions
        .patterns()
        .iter()
        .chain(run.safe_links.patterns())
        .chain(&network.middleware.encodings)
        .chain(&network.middleware.pins)
    {
        hash = xxh3_64_with_seed(text.as_bytes(), hash);
    }
    if let Some(preset) = &run.reach.preset {
        hash = xxh3_64_with_seed(serde_json::json!(preset).to_string().as_bytes(), hash);
    }
    match config.render.is_enabled {
        true => xxh3_64_with_seed(config.render.selection().as_bytes(), hash),
        false => hash,
    }
}
