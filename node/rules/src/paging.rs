//! Decides how a listing goes on after a page.

use dolomedes_document::url::AsWritten as _;
use dolomedes_page::{document::Node, problem::Problem};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Ending, ListingPage, Planned,
    evaluate::{Evaluator, Found},
    fields::Members,
    request::paginate::{Counter, Next, Paging, Stated},
    rule::{Rule, Source},
    template::Variables,
};

impl<'a> Evaluator<'a> {
    /// Adds the request for the listing's next page to `found`, or drops what a page only repeats.
    pub(super) fn continue_listing(
        &self,
        rule: &Rule,
        root: Option<&Node<'a>>,
        variables: Variables<'_>,
        found: &mut Found,
    ) -> ListingPage {
        let has_pages = rule.has_pages();
        let unfiltered = root.filter(|_| has_pages).map_or_default(|root| self.unfiltered(rule, root));
        let links = found.requests.list.len().saturating_sub(found.requests.next_page.is_some().into());
        let selected = if rule.each.is_empty() { links } else { found.entries as usize };
        let entries = selected.max(unfiltered.len()) as u64;
        let mut page = self.listing_page(rule, root, entries);
        if !has_pages {
            return page;
        }
        let before = Paging::of(self.request, &rule.name);
        let number = |sources: &[Source], key: &str| {
            let number = root.and_then(|root| self.stated_number(sources, root));
            if number.is_none() && entries > 0 && !sources.is_empty() && self.request.paging.is_none() {
                self.report::<()>(rule, Err(format!("`{key}` finds no number on the first page")));
            }
            number
        };
        let ends_at_total = rule.paginate.as_ref().is_some_and(|paginate| paginate.ends_at_total);
        let stated = Stated {
            total: number(&rule.expect.total, if ends_at_total { "paginate.total" } else { "expect.total" }),
            pages: rule.paginate.as_ref().and_then(|paginate| number(&paginate.pages, "paginate.pages")),
            headers: self.document.headers,
        };
        page.total = stated.total.filter(|_| entries > 0);
        if ends_at_total && entries > 0 && before.has_shrunk_to(stated.total) {
            let cause = format!(
                "rule `{}`: the total has fallen while the listing was read, so entries may have moved to earlier pages",
                rule.name
            );
            self.document.note_as(Problem::Unexpected, &cause);
        }
        let mut state = before.clone();
        state.add(entries, &stated);
        let mut deficit = state.deficit();
        if let Some(paginate) = &rule.paginate {
            let hashes = if found.hashes.is_empty() { unfiltered } else { std::mem::take(&mut found.hashes) };
            let mut link = None;
            if let Counter::Link(relation) = &paginate.counter {
                self.document.depends_on_headers.set(true);
                link = stated.headers.and_then(|headers| headers.link(relation));
            }
            match paginate.next(state, hashes, link, &self.context(variables)) {
                Ok(Next::Page(next)) => {
                    found.requests.next_page = Some((*next).clone());
                    found.requests.add(*next);
                }
                Ok(Next::End(ending)) => page.ending = Some(ending),
                Err(error) => self.report::<()>(rule, Err(error)),
            }
        } else if !rule.expect.total.is_empty()
            && let Some(next) = &mut found.requests.next_page
        {
            next.request.paging = Some(state);
            let next = next.clone();
            found.requests.list.iter_mut().filter(|it| it.is_same(&next)).for_each(|it| it.clone_from(&next));
        }
        if matches!(page.ending, Some(Ending::Repeats | Ending::RepeatsFirst)) {
            *found = Found::default();
            page.layout = None;
            deficit = before.deficit();
        }
        if found.requests.next_page.is_none()
            && page.ending != Some(Ending::Max)
            && let Some(deficit) = deficit
        {
            self.document.note_as(Problem::Unexpected, &format!("rule `{}`: {deficit}", rule.name));
        }
        page
    }

    /// The warning for a listing whose `Link` header names a next page that is not among the `requests`.
    pub(super) fn unread_next_page(&self, rule: &str, requests: &[Planned]) -> Option<String> {
        let next = self.document.page.url.join_as_written(self.document.headers?.link("next")?).ok()?;
        if requests.iter().any(|planned| planned.url.path() == next.path()) {
            return None;
        }
        Some(format!(
            "rule `{rule}`: the `Link` header names a next page, which no rule requests; add `paginate: {{link: next}}`, with `max: 1` if one page is enough"
        ))
    }
}

/// The hashes of the links of a page's entries. A query often tracks the click, so it counts only if the paths are all alike.
pub(super) fn link_hashes(requests: &[Planned]) -> Vec<u64> {
    let urls: Vec<_> = requests.iter().filter(|it| it.is_link).map(|it| &it.url).collect();
    let needs_query = urls.len() > 1 && urls.iter().all(|url| url.path() == urls[0].path());
    urls.iter().map(|url| xxh3_64(if needs_query { url.as_str() } else { url.path() }.as_bytes())).collect()
}

/// The hash of the fields that come from the page. A template or header may hold the page's own number.
pub(super) fn selected_hash(rule: &Rule, members: &Members) -> u64 {
    let selected =
        rule.fields.iter().zip(members).filter(|(field, _)| !field.reads_page_url && !field.reads_headers());
    let values: Value = selected.map(|(_, (_, value))| serde_json::json!(value)).collect();
    xxh3_64(values.to_string().as_bytes())
}
