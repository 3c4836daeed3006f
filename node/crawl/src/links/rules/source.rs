//! Classifies the links of one page, under the scope that it inherits from its seed.

use std::sync::LazyLock;

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};
use dolomedes_document::url::{
    AsWritten as _,
    canonical::{self, CanonicalError},
    host_key::{host_key, www_twin},
    scope::{OutReason, SeedIndex, Verdict},
};
use dolomedes_raft::{
    command::{NewMessage, rounds::Recurring},
    machine::limits::TOP_PRIORITY,
};
use dolomedes_rules::Request;
use dolomedes_sink::record::SkipReason;
use url::Url;

use super::{LinkRules, LinkVerdict, detailed_message, skip_reason};
use crate::{
    config::Preset,
    links::{fold, prefix},
    model::{
        known,
        task::{self, LeasedTask, Task, TaskKind},
    },
    schedule::outside::OwnSites,
};

const USUAL_SITEMAP: &str = "/sitemap.xml";

static PLAIN: LazyLock<Request> = LazyLock::new(Request::default);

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
    pub(super) root: Option<Url>,
    root_scope: Option<SeedIndex>,
}

impl OwnSites for LinkRules {
    fn covers(&self, work: &LeasedTask) -> bool {
        let verdict = Source::new(self, work, 0).scope(&work.url);
        work.task.is_seed() || !matches!(verdict, Verdict::Out(OutReason::Host | OutReason::Domain))
    }
}

impl<'a> Source<'a> {
    pub(crate) fn new(rules: &'a LinkRules, work: &'a LeasedTask, now_ms: u64) -> Self {
        let LeasedTask { url, task, .. } = work;
        let root = if task.is_seed() && rules.would_widen_prefix(work) {
            prefix::below(url)
        } else if task.is_seed() {
            rules.moved_section(work).or_else(|| rules.own_root(url)).or_else(|| rules.moved_root(url))
        } else {
            task.scope_root().and_then(|root| Url::parse_as_written(root).ok())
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
        let spelling = written.and_then(|written| task::spelling(written, url));
        detailed_message(url, &self.rules.details(spelling, request), task, fingerprint)
    }

    /// Marks the message of a redirect's target, which is revisited only when a redirect leads there again. `subject`: the URL
    /// that it is another request for.
    pub(crate) fn dependent(&self, message: NewMessage, subject: Option<u128>) -> NewMessage {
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
        let scope = &self.rules.scope;
        let verdict = match scope.check_with(url, self.root_scope.as_ref()) {
            Verdict::Out(OutReason::Host | OutReason::Domain | OutReason::Prefix)
                if self.rules.streamed_sites.covers(url) =>
            {
                scope.check_with(url, Some(&SeedIndex::Any))
            }
            verdict => verdict,
        };
        let Some(path) = self.rules.reach.below_path.as_ref().filter(|_| verdict.is_in()) else {
            return verdict;
        };
        // A seed that has moved takes the path with it.
        let is_moved = self
            .root
            .as_ref()
            .is_some_and(|root| prefix::is_section(root) && prefix::is_below(url, root.path()));
        if is_moved || prefix::is_below(url, path) { verdict } else { Verdict::Out(OutReason::Prefix) }
    }

    /// Whether this URL is outside the scope, and only requested for a page inside it.
    pub(crate) fn is_external(&self) -> bool {
        !self.task.is_seed() && !self.scope(self.url).is_in()
    }

    /// Whether `--external-links` lets a link from here leave the site. `is_redirect`: it is where this URL redirects.
    pub(crate) fn may_leave_for(&self, url: &Url, is_redirect: bool) -> bool {
        let is_foreign = |url| matches!(self.scope(url), Verdict::Out(OutReason::Host | OutReason::Domain));
        self.rules.reach.has_external_links
            && self.task.kind == TaskKind::Page
            && !self.rules.scope.is_excluded(url)
            && if is_redirect {
                is_foreign(url) || is_foreign(self.url)
            } else {
                is_foreign(url) && !is_foreign(self.url)
            }
    }

    /// Whether this is a sitemap that `--try-sitemap` has guessed, which names itself as its referrer.
    pub(crate) fn is_guess(&self) -> bool {
        self.task.kind == (TaskKind::Sitemap { nesting: 0 })
            && self.task.referrer_url().is_some_and(|referrer| referrer.ends_with(USUAL_SITEMAP))
    }

    /// With `--fold-twins`, a canonical URL under the name that its site has in this crawl.
    fn fold(&self, url: Url) -> Url {
        let Some(seeds) = &self.rules.seed_origins else { return url };
        let mut origins = self.root.iter().chain(seeds.of(&url)).chain([self.url]);
        origins.find_map(|origin| fold::onto(origin, &url)).unwrap_or(url)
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
    pub(super) fn admit(
        &self,
        link: &str,
        as_written: u128,
        is_page: bool,
        is_asset: bool,
    ) -> Result<Url, Option<SkipReason>> {
        let rules = self.rules;
        let cacheable = is_page && !is_asset && self.root.is_none() && !rules.reach.has_external_links;
        // Further seeds may bring a link into scope.
        let sites = rules.streamed_sites.generation() << 8;
        let entry = |reason: SkipReason| known::entry(as_written, reason as u32 | sites);
        if cacheable
            && let Some(reason) = rules.foreign_reasons.iter().find(|it| rules.foreign.contains(entry(**it)))
        {
            return Err(Some(*reason));
        }
        let url = rules.parse(link).map_err(|error| {
            matches!(error, CanonicalError::TooLong { .. }).then_some(SkipReason::TooLong)
        })?;
        let url = self.fold(url);
        crate::observe::saw_url(&url);
        let skipped = match self.scope(&url) {
            Verdict::In => None,
            Verdict::Out(reason @ (OutReason::Excluded | OutReason::Scheme)) => Some(skip_reason(reason)),
            Verdict::Out(_) if is_asset && rules.scope.is_excluded(&url) => Some(SkipReason::Exclude),
            Verdict::Out(OutReason::Prefix | OutReason::NotIncluded) if is_asset => None,
            Verdict::Out(reason) if is_asset && rules.reach.is_offline => Some(skip_reason(reason)),
            Verdict::Out(_) if is_asset => (!rules.is_on_assets_host(&url)).then_some(SkipReason::AssetsHost),
            Verdict::Out(_) if self.may_leave_for(&url, false) => None,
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
        let rank = rules.rank(depth);
        let modified_ms = lastmod.and_then(|text| modified_ms(text, self.now_ms)).unwrap_or(0);
        let is_known =
            |fingerprint| modified_ms == 0 && rules.known.contains(known::entry(fingerprint, rank));
        let as_written = rules.fingerprint(link);
        if is_known(as_written) {
            return LinkVerdict::Known(as_written);
        }
        let mut url = match self.admit(link, as_written, kind == TaskKind::Page, is_asset) {
            Ok(url) => url,
            Err(reason) => return reason.map_or(LinkVerdict::Unusable, LinkVerdict::Skipped),
        };
        if rules.reach.ignores_query && kind == TaskKind::Page && !is_asset {
            url.set_query(None);
        }
        let identity = rules.fingerprint(url.as_str());
        if identity != as_written && is_known(identity) {
            return LinkVerdict::Known(identity);
        }
        let written = (identity != as_written).then(|| Url::parse_as_written(link).ok()).flatten();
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
        // A copy that ends early must have the assets of its pages.
        if rules.reach.preset == Some(Preset::Copy) && kind == TaskKind::Page {
            message.priority = if is_asset { TOP_PRIORITY } else { message.priority.min(TOP_PRIORITY - 1) };
        }
        // A seed's links are queued before the sitemap is read, and only a wrapped message can take its date then.
        let awaits_date = rules.sitemaps && self.task.is_seed() && self.root.is_none();
        if rank > 0 || modified_ms > 0 || awaits_date {
            message.payload = Recurring {
                rank,
                modified_ms,
                reports_modified: modified_ms > 0,
                ..Recurring::wrap(&message.payload)
            }
            .to_payload();
        }
        LinkVerdict::New(message)
    }

    /// The messages for the sitemaps named by the robots.txt of this URL's host, which `allows` URLs.
    pub(crate) fn robots_sitemaps(
        &self,
        mut sitemaps: Vec<Url>,
        allows: impl Fn(&Url) -> bool,
    ) -> Vec<NewMessage> {
        let rules = self.rules;
        // A host that only stores one of our sitemaps has others that are not ours.
        if !rules.sitemaps
            || matches!(self.scope(self.url), Verdict::Out(OutReason::Host | OutReason::Domain))
        {
            return Vec::new();
        }
        let mut referrer = self
            .root
            .as_ref()
            .map(|root| Task::referrer_of(&format!("{}/robots.txt", host_key(self.url)), Some(root)));
        if sitemaps.is_empty()
            && rules.reach.tries_sitemap
            && let Some(usual) =
                self.url.join(USUAL_SITEMAP).ok().filter(|usual| usual != self.url && allows(usual))
        {
            referrer = Some(Task::referrer_of(usual.as_str(), self.root.as_ref()));
            sitemaps.push(usual);
        }
        let to_message = |written: Url| {
            let url = self.fold(canonical::canonicalize(written.clone(), &rules.canonical).ok()?);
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
