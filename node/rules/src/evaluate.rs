//! Applies rules to a page.

use dolomedes_document::url::action;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Content, Data, Ending, Extraction, Follow, Headers, Item, Metadata, Problem, RuleCounts, RuleSet,
    content,
    document::{Document, Format, Node, Page, Storage},
    fields::{Members, Outcome},
    follow::Requests,
    output::{Results, UNDECODABLE, string_size},
    paging::{link_hashes, selected_hash},
    request::{Planned, Request},
    rule::{Rule, Source},
    select::Flow,
    template::Variables,
};

/// Output bytes reserved for an item's id, timestamp and keys.
const ITEM_OVERHEAD: usize = 128;

/// Extracts items, links and content from a page. Problems are reported in the result, on an item or as a note.
pub fn extract(page: &Page<'_>, rules: Option<&RuleSet>, content: Option<Content>) -> Extraction {
    let Results { mut extraction, requests, .. } =
        extract_response(page, None, &Request::default(), rules, content, false);
    let plain = requests.into_iter().filter(|it| it.request.is_plain());
    extraction.follow.extend(plain.map(|it| Follow { url: it.url, priority: it.priority }));
    extraction.drop_routes();
    extraction
}

/// As [`extract`], for the response to `request`. Its links keep their routes. Reads the page's metadata if `wants_metadata`.
pub fn extract_response(
    page: &Page<'_>,
    headers: Option<&Headers>,
    request: &Request,
    rules: Option<&RuleSet>,
    content: Option<Content>,
    wants_metadata: bool,
) -> Results {
    let storage = Storage::default();
    let mut document = Document::new(*page, &storage);
    document.headers = headers;
    let mut results =
        rules.map(|rules| Evaluator { document: &document, request }.run(rules)).unwrap_or_default();
    results.extraction.content = content.and_then(|content| content::render(&document, content));
    results.remark = document.remark.get();
    results.metadata = wants_metadata.then(|| Metadata::of(&document));
    results.problems = document.take_notes();
    results.extraction.notes = results.problems.iter().map(|(_, note)| note.clone()).collect();
    results.depends_on_headers = document.depends_on_headers.get();
    if document.is_garbled()
        && let Some(part) = garbled_part(&results)
    {
        results.problems.push((Problem::Encoding, format!("{part}: {UNDECODABLE}")));
    }
    results
}

/// Names the first result that has undecodable text.
fn garbled_part(results: &Results) -> Option<String> {
    for item in &results.extraction.items {
        if let Some(error) = item.errors.iter().find(|error| error.message == UNDECODABLE) {
            return Some(format!("rule `{}`, field `{}`", item.rule, error.field));
        }
    }
    if results
        .extraction
        .content
        .as_ref()
        .is_some_and(|content| content.contains(char::REPLACEMENT_CHARACTER))
    {
        return Some("the content".into());
    }
    serde_json::to_string(&results.metadata)
        .ok()?
        .contains(char::REPLACEMENT_CHARACTER)
        .then(|| "the metadata".into())
}

pub(super) struct Evaluator<'a> {
    pub document: &'a Document<'a>,
    pub request: &'a Request,
}

/// What one rule has found on the page.
#[derive(Default)]
pub(super) struct Found {
    items: Vec<Item>,
    pub requests: Requests,
    counts: RuleCounts,
    /// With `paginate`, one for each item and link.
    pub hashes: Vec<u64>,
    /// Its items, including those that are left out.
    pub entries: u32,
    filled: Vec<u32>,
}

impl<'a> Evaluator<'a> {
    fn run(&self, set: &RuleSet) -> Results {
        let document = self.document;
        let applies = |rule: &&Rule| rule.applies(&document.page, document.format, self.request);
        let mut rules: Vec<_> = set.rules.iter().filter(applies).collect();
        // An empty page ends a listing, but an error page in another format must not do so in silence.
        let listing = self.request.paging.as_ref().filter(|_| !document.page.body.trim_ascii().is_empty());
        let meant = self.request.rules.iter().map(String::as_str).chain(listing.map(|paging| paging.rule()));
        for name in meant.filter(|name| !rules.iter().any(|rule| rule.name == *name)) {
            document.note_as(
                if listing.is_some() { Problem::Unexpected } else { Problem::Rule },
                &format!(
                    "the page was requested for rule `{name}`, which {}",
                    if set.names().any(|known| known == name) {
                        "cannot read it or does not `match` it"
                    } else {
                        "no longer exists"
                    }
                ),
            );
        }
        let root = if rules.iter().all(|rule| rule.reads_nothing()) {
            Some(Node::Text("".into()))
        } else {
            (!document.page.body.trim_ascii().is_empty())
                .then(|| document.root(&set.projection).inspect_err(|error| document.note(error)).ok())
                .flatten()
        };
        rules.retain(|rule| {
            let is_expected = self.is_expected(rule, root.as_ref());
            if !is_expected {
                document.note_as(
                    Problem::Unexpected,
                    &format!("rule `{}`: the page has no match of `expect.page`", rule.name),
                );
            }
            is_expected
        });
        let own = self.request.page_variables(document.page.url);
        let variables = Variables { own: &own, outer: None };
        let mut found: Vec<Found> = rules.iter().map(|_| Found::default()).collect();
        if let Some(root) = &root {
            // Links come first, so that a page whose items reach a limit does not end the pagination.
            for (rule, found) in rules.iter().zip(&mut found) {
                for link in rule.follow.iter().filter(|link| !link.per_item || rule.fields.is_empty()) {
                    self.report(rule, self.follow(link, [root, root], variables, &mut found.requests));
                }
                let links = found.requests.list.iter().filter(|_| rule.paginate.is_some());
                found.hashes = links.map(|link| xxh3_64(link.url.as_str().as_bytes())).collect();
            }
            for (rule, found) in rules.iter().zip(&mut found).filter(|(rule, _)| !rule.fields.is_empty()) {
                let of_page = found.requests.list.len();
                self.items(rule, root, &variables, found);
                // Without a key, entries may differ only in where they lead.
                if rule.paginate.is_some() && rule.key.is_empty() {
                    found.hashes.extend(link_hashes(&found.requests.list[of_page..]));
                }
                self.report(rule, self.follow_outside_items(rule, root, variables, &mut found.requests));
            }
        }
        let (mut results, mut requests) = (Results::default(), Requests::default());
        let has_pages = rules.iter().any(|rule| rule.has_pages());
        for (rule, mut found) in rules.into_iter().zip(found) {
            if rule.is_listing() {
                let page = self.continue_listing(rule, root.as_ref(), variables, &mut found);
                if matches!(page.ending, Some(Ending::Repeats | Ending::RepeatsFirst)) {
                    results.repeats = Some(rule.name.clone());
                }
                results.listings.push(page);
            }
            if found.requests.drops_carried
                && rule.follow.iter().all(|link| !link.plan.rules.contains(&rule.name))
            {
                results.warnings.push(format!("rule `{}`: entries with different carried values lead to one page, which gets only the first; to keep them all, let this rule write its own items", rule.name));
            }
            let empty = u64::from(!rule.fields.is_empty() && found.entries == 0);
            results
                .extraction
                .counts
                .push((rule.name.clone(), RuleCounts { pages: 1, empty, ..found.counts }));
            results.left_out.push(found.entries.saturating_sub(found.items.len() as u32));
            results.filled.push(found.filled);
            results.extraction.items.append(&mut found.items);
            results.next_page = results.next_page.or(found.requests.next_page);
            found.requests.list.into_iter().for_each(|planned| _ = requests.add(planned));
        }
        if set.follow_only
            && !has_pages
            && let Some(page) = results.listings.iter().find(|page| page.layout.is_some())
        {
            results.warnings.extend(self.unread_next_page(&page.rule, &requests.list));
        }
        // A crawl with credentials requests an action only if it knows that a rule has built it.
        let is_link = |it: &Planned| it.request.is_plain() && (it.is_link || action::sign(&it.url).is_none());
        let (plain, built): (Vec<_>, _) = requests.list.into_iter().partition(is_link);
        results.extraction.follow =
            plain.into_iter().map(|it| Follow { url: it.url, priority: it.priority }).collect();
        results.requests = built;
        results
    }

    pub(super) fn report<T>(&self, rule: &Rule, result: Result<T, String>) {
        if let Err(error) = result {
            self.document.note_as(Problem::Rule, &format!("rule `{}`: {error}", rule.name));
        }
    }

    /// Visits the matches of the first source that has any, or else `node` itself if there are no sources. `position` counts
    /// the empty matches too.
    fn each(
        &self,
        rule: &Rule,
        sources: &[Source],
        node: &Node<'a>,
        position: &mut u32,
        visit: &mut dyn FnMut(&Node<'a>, u32) -> Result<(), String>,
    ) {
        if sources.is_empty() {
            *position += 1;
            return self.report(rule, visit(node, *position - 1));
        }
        let first = *position;
        for source in sources {
            let mut found = false;
            *position = first;
            let result = source.selector.select(self.document, node, &mut |node| {
                *position += 1;
                if !node.is_empty() {
                    found = true;
                    visit(&node, *position - 1)?;
                    self.document.work.check()?;
                }
                Ok(Flow::Continue)
            });
            self.report(rule, result);
            if found {
                break;
            }
        }
    }

    fn items(&self, rule: &Rule, root: &Node<'a>, page: &Variables<'_>, found: &mut Found) {
        let mut position = 0;
        self.each(rule, &rule.within, root, &mut 0, &mut |enclosing, _| {
            let mut inherited = Outcome::default();
            let parent = self.object(&rule.parent_fields, enclosing, page, &mut inherited)?;
            let parent = [("parent".into(), Data::Object(parent))];
            let variables = page.with(&parent);
            self.each(rule, &rule.each, enclosing, &mut position, &mut |node, index| {
                let mut outcome = inherited.clone();
                let members = self.object(&rule.fields, node, &variables, &mut outcome)?;
                let is_page = rule.each.is_empty() && !rule.reads_nothing();
                if is_page
                    && !outcome.found
                    && (self.document.format == Format::Json || outcome.errors.is_empty())
                {
                    return Ok(());
                }
                found.entries += 1;
                if rule.paginate.is_some() {
                    found.hashes.push(selected_hash(rule, &members));
                }
                let own = variables.with(&members);
                let when = rule.when.as_ref().map_or(Ok(true), |when| when.holds(&own, &self.document.work));
                // An item is not dropped on a guess.
                let is_kept = when.unwrap_or_else(|error| {
                    outcome.fail("when", error);
                    true
                });
                // An error page may match a field or two, but has no key, and is not an item that was left out.
                if is_page
                    && !is_kept
                    && members
                        .iter()
                        .any(|(name, value)| rule.key.iter().any(|key| **key == **name) && !value.is_filled())
                {
                    found.entries -= 1;
                }
                for link in rule.follow.iter().filter(|link| is_kept && link.per_item) {
                    self.report(rule, self.follow(link, [root, node], own, &mut found.requests));
                }
                self.emit(rule, (index, members), outcome, is_kept && rule.emits, found)
            });
            Ok(self.document.work.check()?)
        });
    }

    fn emit(
        &self,
        rule: &Rule,
        (index, members): (u32, Members),
        mut outcome: Outcome,
        is_wanted: bool,
        found: &mut Found,
    ) -> Result<(), String> {
        if is_wanted {
            found.filled.resize(members.len(), 0);
            for (count, (name, value)) in found.filled.iter_mut().zip(&members) {
                if self.document.is_garbled() && value.has_replacement() {
                    outcome.fail(name, UNDECODABLE.into());
                }
                *count += u32::from(value.is_filled());
            }
        }
        let data = Data::Object(members);
        if let Some(name) = rule.key.iter().find(|name| is_wanted && data.key_part(name).is_none()) {
            outcome.fail(name, "the key field is missing, so this item is not deduplicated".into());
        }
        let errors = outcome.errors;
        if let Some(error) = errors.first().filter(|_| !is_wanted) {
            self.report::<()>(
                rule,
                Err(format!("`{}` of an item that is left out: {}", error.field, error.message)),
            );
        }
        if is_wanted {
            let error_bytes: usize =
                errors.iter().map(|it| it.field.len() + string_size(&it.message) + 24).sum();
            let url_bytes = self.document.page.url.as_str().len();
            self.document.output.spend(ITEM_OVERHEAD + url_bytes + rule.name.len() + error_bytes)?;
            found.counts.items += 1;
            found.counts.missing_required += u64::from(outcome.missing_required);
            found.counts.errors += u64::from(!errors.is_empty());
            found.items.push(Item { rule: rule.name.clone(), index, data, errors });
        }
        Ok(())
    }
}
