//! Parses a fetched page or sitemap into a record and outlinks: decodes the charset, extracts the title,
//! links and directives in one pass, and classifies each link. A pure core, and the hot path of a crawl.

mod assets;
mod header_links;
mod refresh;
mod sitemap;

use std::collections::{HashMap, HashSet};

use dolomedes_document::{
    outline,
    scan::{
        self, CharsetHints, ContentType, DocumentKind, LinkKind, MetaRobots, ScanOptions, Syntax,
        action_links::Mark,
    },
    sitemap::{after_notices, is_sitemap},
    trap,
    url::{AsWritten as _, action, canonical::doubtful_session_id, route},
};
use dolomedes_fetch::Fetched;
use dolomedes_raft::command::NewMessage;
use dolomedes_rules::{Follow, Planned, RuleSet};
use dolomedes_sink::record::{LinkIds, PageRecord, RobotsFlags, SkipReason};
use http::{HeaderMap, header};
use url::Url;

use super::outline::{charset_hints, review};
use crate::{
    links::{
        actions,
        rules::{LinkRules, LinkVerdict, Source},
        skips::Skips,
    },
    model::{
        diagnostics::Diagnostics,
        evidence::Evidence,
        omission::Omission,
        shortfall::Kind,
        task::{Task, TaskKind},
    },
    stages::{Draft, Links},
};

/// Different session ids in the links of one page to one URL that suggest that they are something else.
const SESSION_IDS: usize = 3;
/// Maximum total size of one page's outlink messages.
const OUTLINK_BYTES: usize = 8 << 20;

/// The approximate size of an outlink message.
pub(crate) fn message_bytes(message: &NewMessage) -> usize {
    size_of::<NewMessage>() + message.key.len() + message.payload.len()
}

/// The links and other results of parsing a response.
pub(crate) struct Parsed {
    pub links: Links,
    /// False for a sitemap that robots.txt or an index named.
    pub is_page: bool,
}

/// What extraction rules found on a page.
#[derive(Clone, Copy, Default)]
pub(crate) struct RuleResults<'a> {
    pub links: &'a [Follow],
    pub requests: &'a [Planned],
    /// The entry of `requests` that continues a listing.
    pub next_page: Option<&'a Planned>,
    /// Whether a rule requests the pages of this listing, so that the header's links to them would only repeat those.
    pub paginates: bool,
    /// The rules, if other links are not followed.
    pub only: Option<&'a RuleSet>,
    /// The rules in any case.
    pub rules: Option<&'a RuleSet>,
    pub data_hash: Option<u64>,
    /// The last visit processed the same body under the same options, which does not indicate a trap.
    pub unchanged: bool,
    /// The page is read again for its links, so the trap detector has seen it.
    pub links_only: bool,
    /// Where a script tried to take the browser.
    pub navigation: Option<&'a Url>,
    /// The assets that the browser has asked for.
    pub requested: &'a [Url],
    /// The page is withheld, so only its links to other pages are wanted.
    pub is_reserved: bool,
    /// The page has nothing but its refresh.
    pub is_stub: bool,
    /// The page has given its product, and the rules read nothing else.
    pub is_product: bool,
    /// Whether [`Links::known`] is wanted.
    pub lists_known: bool,
}

/// Parses the response to `source`: fills the record's content fields and returns the links to queue.
pub(crate) fn parse_response(
    source: &Source<'_>,
    response: &Fetched,
    follow: RuleResults<'_>,
    draft: &mut Draft,
) -> Parsed {
    let Source { rules, requested: url, task, .. } = *source;
    let Fetched { headers, body, .. } = response;
    draft.page.digest = Some(draft.digest(response));
    let mut basket = LinkCollector {
        follow,
        followed_by_rules: follow
            .links
            .iter()
            .map(|link| link.url.as_str())
            .chain(follow.requests.iter().map(|planned| planned.url.as_str()))
            .filter(|_| follow.only.is_some() || !rules.actions.is_anonymous)
            .collect(),
        marked_actions: HashMap::new(),
        source,
        rules,
        task,
        record: &mut draft.page,
        link_ids: &mut draft.optional.link_ids,
        diagnostics: &mut draft.diagnostics,
        evidence: &mut draft.evidence,
        outlinks: Vec::new(),
        known: Vec::new(),
        skips: &mut draft.skips,
        has_links: false,
        outlink_room: OUTLINK_BYTES,
        nofollow_page: false,
        leads_to: None,
        go_first: false,
    };
    let content_type = ContentType::of(headers);
    basket.describe(response, content_type.as_ref());
    let charset = content_type.as_ref().and_then(|parsed| parsed.charset.as_deref());
    let mut robots = MetaRobots::default();
    for value in headers.get_all("x-robots-tag") {
        robots.add_header(&String::from_utf8_lossy(value.as_bytes()), &rules.agent);
    }
    let kind = DocumentKind::of(content_type.as_ref(), body);
    // Skip an error page's links: they are either known navigation or junk.
    let readable = response.status.is_success();
    let labelled_html = matches!(kind, DocumentKind::Html | DocumentKind::Xhtml);
    let body = match task.kind {
        TaskKind::Sitemap { .. } => after_notices(body),
        TaskKind::Page if kind == DocumentKind::Feed => after_notices(body),
        TaskKind::Page => &body[..],
    };
    // Scripts often serve sitemaps and feeds as text/html.
    let is_sitemap = readable
        && !(labelled_html && DocumentKind::of(None, body) == DocumentKind::Html)
        && is_sitemap(body);
    let is_html = readable && labelled_html && !is_sitemap;
    // A URL is fetched once, so a page that was announced as a sitemap still has to be read as a page.
    let is_page = task.kind == TaskKind::Page || is_html && source.scope(source.url).is_in();
    if readable && is_page && task.kind != TaskKind::Page {
        basket.diagnostics.note("it was announced as a sitemap, but is an HTML page; its links were read");
    }
    match task.kind {
        _ if source.request.download.is_some() => {}
        TaskKind::Sitemap { .. } if !readable => {}
        TaskKind::Sitemap { nesting } if !is_page => basket.sitemap(url, body, charset, nesting),
        _ if is_html => basket.page(url, body, content_type.as_ref(), kind, headers, robots),
        _ => {
            basket.directives(robots);
            if readable {
                let digest = basket.record.digest.clone().unwrap_or_default();
                if follow.data_hash.is_some() && charset.is_some() {
                    let hints =
                        CharsetHints { header: charset, tld: None, is_xml: kind != DocumentKind::Text };
                    if let Some(note) = scan::decode(body, hints).correction(charset) {
                        basket.diagnostics.note(note);
                    }
                }
                basket.rule_links();
                basket.header_links(url, headers);
                if let Some(content_type) = &content_type {
                    basket.assets_of_file(url, &content_type.essence, body);
                }
                if task.is_seed() && !is_sitemap && url.path().ends_with("/llms.txt") {
                    basket.llms_txt(url, body, charset);
                }
                basket.skip_traps(&digest, false);
                basket.refresh(None, headers);
            }
            let is_labelled_feed = readable
                && content_type.as_ref().is_some_and(|it| {
                    matches!(&*it.essence, "application/rss+xml" | "application/feed+json")
                });
            if (is_sitemap || is_labelled_feed) && (task.is_seed() || rules.sitemaps) {
                basket.sitemap(url, body, charset, 0);
            }
        }
    }
    // With links, it may be the site's index page. One that an index names may be any page.
    if is_html && task.kind == (TaskKind::Sitemap { nesting: 0 }) && basket.record.links.found == 0 {
        basket
            .diagnostics
            .lose(Kind::Sitemap, "robots.txt names it as a sitemap, but it is a page without links");
    }
    basket.built_requests();
    let links = Links {
        messages: basket.outlinks,
        known: basket.known,
        leads_to: basket.leads_to,
        depend_on_depth: basket.has_links,
        go_first: basket.go_first,
    };
    Parsed { links, is_page }
}

/// See [`trap::is_secondary`].
pub(crate) fn is_secondary(url: &Url, record: &PageRecord) -> bool {
    trap::is_secondary(url, record.robots.noindex, record.canonical.as_deref())
}

fn is_picture(link: &str) -> bool {
    let extension =
        link.rsplit_once('.').filter(|_| !link.contains('?')).map_or("", |(_, extension)| extension);
    ["jpg", "jpeg", "png", "gif", "webp", "avif"].iter().any(|it| it.eq_ignore_ascii_case(extension))
}

fn header_text<'a>(headers: &'a HeaderMap, name: &header::HeaderName) -> Option<&'a str> {
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

struct LinkCollector<'a> {
    follow: RuleResults<'a>,
    /// With `follow-only` or credentials, the links that rules selected.
    followed_by_rules: HashSet<&'a str>,
    /// The links whose markup shows an action.
    marked_actions: HashMap<String, (SkipReason, Mark)>,
    source: &'a Source<'a>,
    rules: &'a LinkRules,
    task: &'a Task,
    record: &'a mut PageRecord,
    link_ids: &'a mut LinkIds,
    outlinks: Vec<NewMessage>,
    known: Vec<u128>,
    skips: &'a mut Skips,
    diagnostics: &'a mut Diagnostics,
    evidence: &'a mut Evidence,
    has_links: bool,
    /// Bytes left for outlinks.
    outlink_room: usize,
    nofollow_page: bool,
    leads_to: Option<u128>,
    go_first: bool,
}

impl LinkCollector<'_> {
    fn describe(&mut self, response: &Fetched, content_type: Option<&ContentType>) {
        let text = |name| header_text(&response.headers, &name).map(str::to_owned);
        self.record.content_type = content_type.map(|parsed| parsed.essence.clone());
        self.record.etag = text(header::ETAG);
        self.record.last_modified = text(header::LAST_MODIFIED);
    }

    /// Reports links that are dropped. That is a loss unless they would not have been followed anyway.
    fn lose_links(&mut self, cause: &str) {
        if self.nofollow_page || self.withheld().is_some() {
            self.diagnostics.note(cause);
        } else {
            self.diagnostics.lose(Kind::Links, cause);
        }
    }

    fn directives(&mut self, robots: MetaRobots) {
        self.record.robots =
            RobotsFlags { noindex: robots.noindex, nofollow: robots.nofollow, noarchive: robots.noarchive };
        self.nofollow_page = robots.nofollow && !self.rules.ignore_robots && !self.rules.checks();
    }

    fn page(
        &mut self,
        url: &Url,
        body: &[u8],
        content_type: Option<&ContentType>,
        kind: DocumentKind,
        headers: &HeaderMap,
        robots: MetaRobots,
    ) {
        let hints = charset_hints(url, content_type, kind);
        let text = scan::decode(body, hints);
        self.record.charset = Some(text.encoding.name().to_ascii_lowercase());
        let options = ScanOptions {
            syntax: if hints.is_xml { Syntax::Xml } else { Syntax::Html },
            assets: self.rules.assets,
            agent: &self.rules.agent,
            ..ScanOptions::default()
        };
        let page = scan::scan(&text.text, &options);
        self.record.title.clone_from(&page.title);
        self.record.lang = page.lang.as_deref().map(str::to_owned);
        let base = scan::resolve::base_of(&page, url);
        let absolute = |href: &str| scan::resolve_one(href, &base, text.encoding);
        self.record.canonical = page.canonical.as_deref().and_then(absolute).map(String::from);
        self.directives(robots.union(page.robots));
        if self.rules.reach.preset.is_some() && self.source.is_external() {
            return;
        }
        let wants_links = !self.nofollow_page && self.withheld().is_none();
        review(&text, hints, &page, wants_links, self.diagnostics);
        self.record.links.found = u32::try_from(page.links_seen).unwrap_or(u32::MAX);
        let guard = &self.rules.actions;
        if page.may_have_actions || !guard.is_anonymous {
            for (href, mark) in scan::action_links::find(&text.text, options.syntax) {
                let Some(url) = absolute(&href) else { continue };
                let Some(reason) = guard.check_marked(&url, mark) else { continue };
                let link = &url[..url::Position::AfterQuery];
                // A rule that selects a button says that it leads to a page.
                if matches!(mark, Mark::Button | Mark::Order) && self.followed_by_rules.contains(link) {
                    continue;
                }
                self.marked_actions.insert(link.to_owned(), (reason, mark));
                if mark == Mark::Confirmation
                    && let Ok(canonical) = self.rules.parse(link)
                {
                    self.rules.confirmed.insert(self.rules.fingerprint(canonical.as_str()));
                }
            }
        }
        self.rule_links();
        let (links, withheld) = (scan::resolve(&page, url, text.encoding), self.withheld());
        if links.counts.too_long > 0 {
            *self.skips.counts.entry(SkipReason::TooLong).or_default() += links.counts.too_long as u64;
            self.lose_links("links longer than 8 KiB were ignored");
        }
        if wants_links
            && (links.counts.other_scheme > 0
                || memchr::memmem::find(text.text.as_bytes(), b"onclick").is_some())
            && self.follow.requests.is_empty()
            && outline::has_script_pager(&text.text)
        {
            // A step may have clicked it, and beyond the depth limit its pages are not wanted.
            if self.rules.renders || withheld.is_some() {
                self.diagnostics.omit(Omission::ScriptPager);
            } else {
                self.diagnostics
                    .lose(Kind::ScriptPager, "the pager needs a script, so its later pages are not followed");
            }
        }

        let mut session_ids = HashMap::<String, HashSet<&str>>::new();
        for link in links.iter().filter(|link| !link.kind.is_asset()) {
            if !self.wants_other_forms() && (link.kind == LinkKind::Data || is_picture(link.url)) {
                continue;
            }
            if withheld.is_none()
                && self.rules.canonical.strip_session_ids
                && let Some(id) = doubtful_session_id(link.url)
                && let ids = session_ids.entry(link.url.replacen(id, "", 1)).or_default()
                && ids.insert(id)
                && ids.len() == SESSION_IDS
                && self.rules.parse(link.url).is_ok_and(|url| self.source.scope(&url).is_in())
            {
                let name = id.split('=').next().unwrap_or_default();
                let cause = format!(
                    "links that differ only in `{name}` count as one URL, but this page has several values of it"
                );
                self.diagnostics.lose(Kind::SessionIds, cause);
            }
            let shuns = link.rel.nofollow && !self.rules.ignore_robots && link.kind != LinkKind::Canonical;
            self.link(link.url, shuns, withheld);
        }
        if self.rules.renders {
            self.routes(&page, &base, &text.text, withheld);
        }
        self.header_links(url, headers);
        if self.wants_assets() {
            let mut further = scan::css::page(&text.text, options.syntax);
            if self.rules.checks() {
                further.extend(scan::related::references(&text.text, options.syntax));
            }
            let scanned = page.links.iter().filter(|link| link.kind.is_asset()).map(|link| &*link.href);
            let named = scanned.chain(further.iter().map(String::as_str)).filter_map(absolute);
            self.assets(further.len(), named.chain(self.follow.requested.iter().cloned()));
        }
        self.skip_traps(&text.text, true);
        let meta =
            || page.refresh.as_ref().and_then(|refresh| Some((refresh.delay, absolute(&refresh.href)?)));
        self.refresh(self.follow.navigation.map(|target| (0, target.clone())).or_else(meta), headers);
    }

    /// A product's enlarged pictures, its feed and its JSON would cost the shop several requests, and give no row.
    fn wants_other_forms(&self) -> bool {
        !self.follow.is_product || self.rules.assets
    }

    /// Takes the links to routes. The other links are resolved without their fragments.
    fn routes(&mut self, page: &scan::PageScan<'_>, base: &Url, html: &str, withheld: Option<SkipReason>) {
        let mut taken = HashSet::new();
        for link in page.links.iter().filter(|link| !link.kind.is_asset() && link.href.contains('#')) {
            let Ok(url) = base.join_as_written(&link.href) else { continue };
            if route::of(&url).is_some()
                && taken.insert(&link.href)
                && !route::is_anchor(&url, self.source.url, html)
            {
                self.link(url.as_str(), link.rel.nofollow && !self.rules.ignore_robots, withheld);
            }
        }
    }

    /// Takes the links that rules selected. They go first, so that their priority wins over a plain link's.
    fn rule_links(&mut self) {
        let withheld = self.at_last_depth().then_some(SkipReason::Depth);
        for link in self.follow.links {
            let position = self.outlinks.len();
            self.record.links.found = self.record.links.found.saturating_add(1);
            if self.nofollow_page && self.follow.only.is_some() && withheld.is_none() {
                self.forbid(self.source.link(link.url.as_str(), self.task.depth + 1, TaskKind::Page, None));
            }
            self.link(link.url.as_str(), false, withheld);
            if let Some((message, priority)) = self.outlinks.get_mut(position).zip(link.priority) {
                message.priority = priority;
            }
        }
    }

    /// Takes the requests that rules built. They are no trap, and go first, so that a listing's state wins over a plain link.
    fn built_requests(&mut self) {
        if self.follow.requests.is_empty() {
            return;
        }
        let links = std::mem::take(&mut self.outlinks);
        for planned in self.follow.requests {
            let link = planned.url.as_str();
            self.record.links.found = self.record.links.found.saturating_add(1);
            self.has_links |= !self.nofollow_page;
            let is_next = self.follow.next_page.is_some_and(|next| next.is_same(planned));
            if self.nofollow_page {
                self.nofollow(link);
                if !self.at_last_depth() {
                    self.forbid(self.source.built(planned, is_next));
                }
            } else if self.at_last_depth() {
                self.skips.add(self.source, link, SkipReason::Depth, None);
            } else {
                let verdict = self.source.built(planned, is_next);
                let verdict = if planned.is_link { self.unless_marked(link, verdict) } else { verdict };
                if let (true, LinkVerdict::New(message)) = (is_next, &verdict) {
                    self.leads_to = self.leads_to.or(message.fingerprint);
                }
                self.take(link, verdict);
            }
        }
        self.outlinks.extend(links);
    }

    /// Reports a rule's link that the page's `nofollow` stops, if it would have been queued.
    fn forbid(&mut self, verdict: LinkVerdict) {
        if matches!(verdict, LinkVerdict::New(_)) {
            let cause = "the page is marked `nofollow`, so the links of its rules were not followed";
            self.diagnostics.lose(Kind::Nofollow, cause);
        }
    }

    /// Passes the page to the trap detector and removes the links that only lead further into a trap.
    fn skip_traps(&mut self, content: &str, is_html: bool) {
        if self.follow.unchanged {
            // The first visit has queued or skipped each of them.
            if self.follow.lists_known {
                self.known.extend(self.outlinks.iter().filter_map(|link| link.fingerprint));
            }
            return self.outlinks.clear();
        }
        let traps = self.rules.traps.as_ref().filter(|_| !self.follow.links_only);
        let (Some(traps), Some(referrer)) = (traps, self.task.referrer_url()) else { return };
        let title = self.record.title.as_deref().unwrap_or_default();
        let reproduction =
            trap::reproduces(referrer, self.source.url.as_str()).map(|link| self.rules.fingerprint(&link));
        let page = trap::Page {
            reproduces: reproduction.is_some()
                && self.outlinks.iter().any(|link| link.fingerprint == reproduction),
            leads_on: !self.outlinks.is_empty(),
            url: self.source.url,
            referrer,
            depth: self.task.depth,
            title,
            content,
            is_html,
            data: self.follow.data_hash,
            is_secondary: is_secondary(self.source.url, self.record),
        };
        let stale = traps.observe(&page);
        self.evidence.wants_second_fetch = page.leads_on && traps.wants_second_fetch(page.url);
        let target =
            |message: &NewMessage| Url::parse_as_written(&Task::decode(&message.payload).ok()?.url).ok();
        if self.task.kind == TaskKind::Page && traps.has_spent_patterns() {
            for message in &mut self.outlinks {
                if message.priority > 0 && target(message).is_some_and(|link| traps.is_spent(&link)) {
                    message.priority = 0;
                }
            }
        }
        let Some(stale) = stale else { return };
        let Some(links) = self.outlinks.iter().map(target).collect::<Option<Vec<Url>>>() else { return };
        let reasons = traps.check(&page, &stale, &links);
        for ((message, reason), link) in
            std::mem::take(&mut self.outlinks).into_iter().zip(reasons).zip(&links)
        {
            match reason {
                None => self.outlinks.push(message),
                Some(reason) => {
                    self.record.links.followed -= 1;
                    self.record.links.trap += 1;
                    self.diagnostics.note(reason.to_string());
                    let detail = format!("{}: {}", reason.kind, reason.pattern);
                    self.skips.add(self.source, link.as_str(), SkipReason::Trap, Some(&detail));
                    self.skips.traps.push(reason);
                }
            }
        }
    }

    fn at_last_depth(&self) -> bool {
        self.rules.max_depth.is_some_and(|most| self.task.depth >= most)
    }

    /// Why the page may not follow its ordinary links.
    fn withheld(&self) -> Option<SkipReason> {
        self.at_last_depth().then_some(SkipReason::Depth).or(self.follow.only.map(|_| SkipReason::FollowOnly))
    }

    fn withhold(&mut self, link: &str, reason: SkipReason) {
        let is_followed = reason == SkipReason::FollowOnly && self.followed_by_rules.contains(link);
        if !is_followed && let Some(reason) = self.source.withheld(link, reason) {
            self.skips.add(self.source, link, reason, None);
        }
    }

    fn nofollow(&mut self, link: &str) {
        self.record.links.nofollow += 1;
        let place = if self.nofollow_page { "meta robots or X-Robots-Tag" } else { "rel attribute" };
        self.skips.add(self.source, link, SkipReason::Nofollow, Some(place));
    }

    fn link(&mut self, link: &str, nofollow: bool, withheld: Option<SkipReason>) {
        // Such a target leads nowhere, so neither the depth nor the link's `nofollow` applies.
        if self.rules.reach.preset.as_ref().is_some_and(|preset| preset.wants_link(link))
            && !self.nofollow_page
            && Url::parse_as_written(link).is_ok_and(|url| !self.source.scope(&url).is_in())
        {
            return self.take(link, self.unless_marked(link, self.source.asset(link)));
        }
        // For `check`, the mark is advice to search engines. But sites also put it on links that change something.
        let looks_harmless = || Url::parse_as_written(link).is_ok_and(|url| action::sign(&url).is_none());
        let is_marked = nofollow || self.record.robots.nofollow && !self.rules.ignore_robots;
        if is_marked && !(self.rules.checks() && looks_harmless()) {
            return self.nofollow(link);
        }
        self.has_links = true;
        match withheld.or_else(|| self.excluded(link)) {
            Some(reason) => self.withhold(link, reason),
            None => {
                let verdict = self.source.link(link, self.task.depth + 1, TaskKind::Page, None);
                if matches!(verdict, LinkVerdict::New(_)) {
                    self.report_wanted_button(link);
                }
                self.take(link, self.unless_marked(link, verdict));
            }
        }
    }

    /// A button is skipped on weak evidence, so the result is incomplete if a rule would have read its page.
    fn report_wanted_button(&mut self, link: &str) {
        if let Some((_, Mark::Button)) = self.marked_actions.get(link)
            && let Some(rules) = self.follow.rules
            && let Ok(url) = Url::parse_as_written(link)
            && rules.expects_item(&url, &dolomedes_rules::Request::default())
        {
            let pattern = action::link_pattern(&url, self.source.url.path());
            let cause =
                format!("a rule wants links like {pattern}, but they are buttons that may change the site");
            self.diagnostics.lose(Kind::Withheld, cause);
        }
    }

    fn excluded(&self, link: &str) -> Option<SkipReason> {
        self.follow.rules?.excludes(link).then_some(SkipReason::Exclude)
    }

    fn unless_marked(&self, link: &str, verdict: LinkVerdict) -> LinkVerdict {
        match (verdict, self.marked_actions.get(link)) {
            (LinkVerdict::New(_), Some((reason, _))) => LinkVerdict::Skipped(*reason),
            (verdict, _) => verdict,
        }
    }

    /// Lists a link of an HTML page in its record, in case it turns out to be broken.
    fn list_link(&mut self, fingerprint: Option<u128>) {
        if let Some(target) = fingerprint
            && self.record.charset.is_some()
            && !self.rules.working.contains(target)
        {
            self.link_ids.push(target);
        }
    }

    fn take(&mut self, link: &str, verdict: LinkVerdict) {
        let reason = match verdict {
            LinkVerdict::Unusable => return,
            LinkVerdict::Known(fingerprint) => {
                self.list_link(Some(fingerprint));
                if self.follow.lists_known {
                    self.known.push(fingerprint);
                }
                return self.record.links.followed += 1;
            }
            // Short links resolved against a long base URL can be far larger than the page itself.
            LinkVerdict::New(message) if message_bytes(&message) > self.outlink_room => SkipReason::TooMany,
            LinkVerdict::New(message) => {
                self.outlink_room -= message_bytes(&message);
                self.list_link(message.fingerprint);
                self.record.links.followed += 1;
                return self.outlinks.push(message);
            }
            LinkVerdict::Skipped(reason) => reason,
        };
        self.skips.add(self.source, link, reason, None);
        match reason {
            SkipReason::TooMany => {
                return self
                    .diagnostics
                    .lose(Kind::Links, "the page's links exceed 8 MiB; the rest were ignored");
            }
            SkipReason::TooLong => {
                const CAUSE: &str =
                    "link skipped: it is over the limit of 4096 bytes, or its request is too large";
                if Url::parse_as_written(link).is_ok_and(|url| self.source.scope(&url).is_in()) {
                    return self.diagnostics.lose(Kind::Links, CAUSE);
                }
                return self.diagnostics.note(CAUSE);
            }
            SkipReason::AssetsHost => {
                let url = Url::parse_as_written(link).ok();
                let host = url.as_ref().and_then(Url::host_str).unwrap_or_default();
                self.diagnostics.warn(
                    "assets",
                    format!("the assets on {host} are left out; --assets-host {host} fetches them"),
                );
            }
            SkipReason::Logout | SkipReason::Action => {
                if let Ok(url) = dolomedes_document::url::canonical::parse(link, &self.rules.canonical) {
                    self.diagnostics.warn("actions", actions::warning(&url, reason));
                }
            }
            _ => {}
        }
        self.record.links.out_of_scope += 1;
    }
}
