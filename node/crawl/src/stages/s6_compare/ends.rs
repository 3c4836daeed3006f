//! Judges a page that should belong to a listing but has no entries: is it the end, or is the listing broken?

use std::sync::Arc;

use dolomedes_items::{Output, RuleVersion};
use dolomedes_raft::command::inventory::Reach;
use dolomedes_rules::{Ending, Problem};
use lru::LruCache;
use parking_lot::Mutex;
use url::Url;

use crate::{
    links::rules::{LinkRules, LinkVerdict, Source},
    model::{memory::Listed, shortfall::Kind},
    stages::{Draft, Links, s1_plan::Plan},
};

/// Beyond it, and after a restart, a new page is judged without the layout of the page before it.
const MAX_AWAITED: usize = 16_384;

/// What the page before it says about a page.
#[derive(Clone)]
pub(crate) struct Awaited {
    pub listed: Listed,
    promise: Promise,
}

/// How the site has said that a page exists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Promise {
    None,
    Cursor,
    /// By a link to the next page, in this round.
    Link(u64),
}

pub(crate) struct Ends {
    links: Arc<LinkRules>,
    pub accepts_gone: bool,
    /// By fingerprint, and by whether a redirect leads there.
    awaited: Mutex<LruCache<(u128, bool), Awaited>>,
}

/// The path of a URL without a page number.
fn stem(url: &Url) -> &str {
    let path = url.path().trim_end_matches(".html").trim_end_matches(|c: char| !c.is_alphabetic());
    path.trim_end_matches("page").trim_end_matches(|c: char| !c.is_alphabetic())
}

/// The number in `?page=2`, `/page/2/` or `page-2.html`.
fn page_number(url: &Url) -> Option<u64> {
    let (_, rest) = url[url::Position::BeforePath..].rsplit_once("page")?;
    rest.trim_start_matches(['d', '=', '/', '-', '_'])
        .split(|c: char| !c.is_ascii_digit())
        .next()?
        .parse()
        .ok()
}

fn differs_in_one_parameter(page: &Url, link: &Url) -> bool {
    let others = link.query_pairs().filter(|pair| page.query_pairs().all(|own| own != *pair));
    page.path() == link.path() && others.count() == 1
}

/// Whether the link is the page's URL with one number raised by one, as from `/list/2` to `/list/3`.
fn counts_on(page: &Url, link: &Url) -> bool {
    fn runs(url: &Url) -> Vec<&[u8]> {
        url.as_str().as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()).collect()
    }
    let number = |digits| str::from_utf8(digits).ok()?.parse::<u64>().ok();
    let (page, link) = (runs(page), runs(link));
    let differing = Vec::from_iter(page.iter().zip(&link).filter(|(own, other)| own != other));
    let [(own, other)] = differing[..] else { return false };
    page.len() == link.len()
        && number(own).zip(number(other)).is_some_and(|(own, other)| other.checked_sub(own) == Some(1))
}

/// Whether a quoted attribute ends with this text.
fn has_link(body: &[u8], end: &str) -> bool {
    !end.is_empty()
        && body.split(|byte| matches!(byte, b'"' | b'\'')).any(|value| value.ends_with(end.as_bytes()))
}

fn is_meant(rule: &str, plan: &Plan<'_>, rules: &RuleVersion) -> bool {
    rules.rules.meant_for(&plan.work.url, plan.request()).iter().any(|(name, _)| *name == rule)
}

/// Whether `status` confirms that a listing has ended before this page. A refusal or an outage says nothing about that.
pub(crate) fn is_past_end(plan: &Plan<'_>, status: u16) -> bool {
    matches!(status, 400 | 404 | 406 | 410 | 412 | 416 | 422)
        && plan.request().paging.as_ref().is_some_and(|paging| paging.is_past_end())
}

impl Ends {
    pub(crate) fn new(links: Arc<LinkRules>, accepts_gone: bool) -> Self {
        Self { links, accepts_gone, awaited: Mutex::new(LruCache::unbounded()) }
    }

    pub(crate) fn awaited(&self, plan: &Plan<'_>) -> Option<Awaited> {
        // A listing may redirect to any page, which is then not visited for it.
        self.awaited.lock().get(&(plan.page(), !plan.work.task.via.is_empty())).cloned()
    }

    fn await_page(&self, page: (u128, bool), awaited: Awaited) {
        let mut all = self.awaited.lock();
        all.put(page, awaited);
        if all.len() > MAX_AWAITED {
            all.pop_lru();
        }
    }

    /// What the page had at an earlier visit, unless the user has since changed the rules or accepted its new look.
    fn remembered<'p>(&self, plan: &'p Plan<'_>, rules: &RuleVersion) -> Option<&'p Listed> {
        let is_settled = |it: &Listed| it.was_broken && (self.accepts_gone || it.rules_version != rules.id);
        let applies = |it: &Listed| it.rules_version == rules.id || is_meant(&it.rule, plan, rules);
        plan.memory.listed.as_ref().filter(|it| applies(it) && !is_settled(it))
    }

    /// What the page should look like.
    pub(crate) fn expected(&self, plan: &Plan<'_>, rules: &RuleVersion) -> Option<Listed> {
        let awaited = self.awaited(plan).map(|it| it.listed).filter(|it| it.rules_version == rules.id);
        let numbered =
            || Some(Listed { rule: plan.request().paging.as_ref()?.rule().to_owned(), ..Listed::default() });
        awaited.or_else(|| self.remembered(plan, rules).cloned()).or_else(numbered)
    }

    /// Adds a problem to `output` if the page breaks its listing. Returns its look if it has entries.
    pub(crate) fn judge(
        &self,
        plan: &Plan<'_>,
        rules: &RuleVersion,
        body: &[u8],
        output: &mut Output,
    ) -> Option<Listed> {
        let named = &plan.request().rules;
        if plan.revisit.granted.scheduled
            && !named.is_empty()
            && named.iter().all(|name| rules.profile(name).is_none())
        {
            // The user has renamed or removed its rules, and the request is only repeated because it is known.
            for (problem, _) in output.found.problems.iter_mut().filter(|(it, _)| *it == Problem::Rule) {
                *problem = Problem::Partial;
            }
        } else if plan.reach() == Reach::Unlinked {
            // Nothing that depends on a replaced page is wanted.
            output.found.requests.retain(|planned| !planned.request.depends_on_page());
            output.found.next_page = None;
        } else if let Some(cause) = self.fault(plan, rules, body, output) {
            output.missed.clear();
            if let Some(last) = plan.memory.body.as_ref().and_then(|body| body.items.as_ref()) {
                output.digests.keep_missing(last);
            }
            output.found.problems.push((Problem::Unexpected, cause));
        }
        // A menu may be on every page, so a rule with items or further pages says more.
        let lists = output.found.listings.iter().rev().filter(|page| page.is_list && page.layout.is_some());
        let page = lists.max_by_key(|page| rules.profile(&page.rule).is_some_and(|rule| rule.has_each))?;
        let mut listed = Listed {
            next_link: String::new(),
            rule: page.rule.clone(),
            rules_version: rules.id.clone(),
            layout: page.layout.clone()?,
            was_broken: false,
        };
        if let Some(link) = self.await_next_pages(plan, rules, &listed, output) {
            listed.next_link = link;
        } else if let Some(last) = self
            .remembered(plan, rules)
            .filter(|last| last.rules_version == rules.id && has_link(body, &last.next_link))
        {
            let cause = format!(
                "rule `{}` no longer selects the link to the next page, which the page still has",
                listed.rule
            );
            output.found.problems.push((Problem::Unexpected, cause));
            listed.next_link.clone_from(&last.next_link);
            listed.was_broken = true;
        }
        Some(listed)
    }

    fn fault(&self, plan: &Plan<'_>, rules: &RuleVersion, body: &[u8], output: &Output) -> Option<String> {
        if body.trim_ascii().is_empty() {
            if let Some(paging) = &plan.request().paging {
                return paging.deficit();
            }
            // An empty reply ends a numbered listing, but is no evidence elsewhere.
            let had_items = plan
                .memory
                .body
                .as_ref()
                .and_then(|body| body.items.as_ref())
                .is_some_and(|items| !items.is_empty());
            let is_suspect = !self.accepts_gone && (had_items || plan.memory.listed.is_some());
            return is_suspect.then(|| "the page had items or entries, but is now empty".to_owned());
        }
        let expected = self.expected(plan, rules)?;
        let paging = plan.request().paging.as_ref();
        let is_at_end = paging.is_some_and(|it| it.is_past_end());
        let page = output.found.listings.iter().find(|page| page.rule == expected.rule);
        let cause = match page {
            _ if output.found.problems.iter().any(|(problem, _)| *problem == Problem::Unexpected) => {
                return None;
            }
            Some(page) if page.layout.is_some() => {
                paging.filter(|it| it.is_probe)?;
                "the page before it has lost its entries, although the listing goes on"
            }
            Some(page) if matches!(page.ending, Some(Ending::Repeats | Ending::RepeatsFirst)) => return None,
            _ if output.found.problems.iter().any(|(problem, _)| *problem == Problem::Document) => {
                "it cannot be read"
            }
            _ if is_at_end => return None,
            Some(page) => page.difference(&expected.layout)?,
            None if plan.memory.listed.is_none() && !is_meant(&expected.rule, plan, rules) => {
                return None;
            }
            None => "the rule cannot read it",
        };
        Some(format!("rule `{}` expects a page of a listing, but {cause}", expected.rule))
    }

    /// Returns the value for [`Listed::next_link`], if there is a next page.
    fn await_next_pages(
        &self,
        plan: &Plan<'_>,
        rules: &RuleVersion,
        listed: &Listed,
        output: &Output,
    ) -> Option<String> {
        let plain = dolomedes_rules::Request::default();
        let add = |url: &Url, request, promise| {
            if let Ok(url) = self.links.page_url(url.clone()) {
                self.await_page(
                    (self.links.identity(url.as_str(), request), false),
                    Awaited { listed: listed.clone(), promise },
                );
            }
        };
        if let Some(next) = &output.found.next_page {
            add(
                &next.url,
                &next.request,
                if next.request.paging.is_none() { Promise::Cursor } else { Promise::None },
            );
            return Some(String::new());
        }
        let mut found = None;
        let links = output.found.extraction.follow.iter().map(|link| (&link.url, &plain));
        let links =
            Vec::from_iter(links.chain(output.found.requests.iter().map(|it| (&it.url, &it.request))));
        // A rule that follows nothing else names the next page, whatever that calls its position.
        if let [(url, request)] = links[..]
            && (differs_in_one_parameter(&plan.work.url, url) || counts_on(&plan.work.url, url))
            && rules.rules.meant_for(url, request).iter().any(|(name, _)| *name == listed.rule)
        {
            add(url, request, Promise::Link(plan.round()));
            found = Some(String::new());
        }
        for (url, request) in links {
            let is_for_rule = request.rules.is_empty() || request.rules.contains(&listed.rule);
            if is_for_rule
                && url[url::Position::BeforePath..].contains("page")
                && stem(url) == stem(&plan.work.url)
            {
                let is_next = page_number(url) == page_number(&plan.work.url).unwrap_or(1).checked_add(1);
                add(url, request, if is_next { Promise::Link(plan.round()) } else { Promise::None });
                found = url.as_str().rfind("page").map(|at| url.as_str()[at..].to_owned());
            }
        }
        found
    }

    /// Ends a visit that found no entries. Requests the page behind one that has lost them, and returns the page's next memory.
    pub(crate) fn conclude(
        &self,
        source: &Source<'_>,
        plan: &Plan<'_>,
        rules: &RuleVersion,
        links: &mut Links,
        draft: &mut Draft,
    ) -> Option<Listed> {
        let is_missing = draft.is_missing();
        let is_redirect = draft.page.redirect_to.is_some();
        if let Some(target) =
            links.leads_to.filter(|_| is_redirect && !matches!(draft.page.status, Some(301 | 308)))
            && let Some(listed) = self.expected(plan, rules)
            && plan.reach() != Reach::Unlinked
        {
            self.await_page((target, true), Awaited { listed, promise: Promise::None });
        }
        if is_missing {
            // Some pagers always link to a page behind the last. So a link counts only if its failure is news.
            let is_news = plan.round() == 0 || plan.memory.listed.as_ref().is_some_and(|it| !it.was_broken);
            let promised = self
                .awaited(plan)
                .filter(|it| {
                    it.promise == Promise::Cursor || (is_news && it.promise == Promise::Link(plan.round()))
                })
                .map(|_| "the page that the listing names as a further one does not exist".to_owned());
            if let Some(cause) = promised.or_else(|| plan.request().paging.as_ref()?.deficit()) {
                draft.diagnostics.lose(Kind::Listing, cause);
            }
        }
        let remembered = self.remembered(plan, rules)?;
        let seems_to_end = (is_missing || draft.page.error.is_none()) && !draft.diagnostics.hide_content();
        if seems_to_end
            && !is_redirect
            && let Some(probe) = rules.rules.probe_after(&plan.work.url, plan.request())
            && let LinkVerdict::New(message) = source.built(&probe, true)
        {
            if let Some(page) = message.fingerprint {
                self.await_page(
                    (page, false),
                    Awaited { listed: self.expected(plan, rules)?, promise: Promise::None },
                );
            }
            links.leads_to = message.fingerprint;
            links.messages.push(message);
        }
        Some(Listed { was_broken: is_redirect || draft.diagnostics.has(Kind::Listing), ..remembered.clone() })
    }
}
