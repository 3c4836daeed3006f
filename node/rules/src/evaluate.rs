//! Applies rules to a page.

use chrono::NaiveDate;
use dolomedes_document::url::action;
use dolomedes_page::{
    content::{self, Content},
    document::{Converted, Document, Format, Node, Page, Storage},
    metadata::Metadata,
    problem::Problem,
    select::{Flow, Headers},
    size::string_size,
};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Answer, Data, Ending, Extraction, Follow, Item, RuleCounts, RuleSet,
    body::{Reading, Syntax},
    fields::{Members, Outcome, without_helpers},
    follow::Requests,
    output::{Results, UNDECODABLE},
    paging::{link_hashes, selected_hash},
    request::{Planned, Request, start::globals},
    rule::{Rule, Source},
    template::{Template, Variables},
};

/// Output bytes reserved for an item's id, timestamp and keys.
const ITEM_OVERHEAD: usize = 128;

/// Extracts items, links and content from a page. Problems are reported in the result, on an item or as a note.
pub fn extract(page: &Page<'_>, rules: Option<&RuleSet>, content: Option<Content>) -> Extraction {
    let Results { mut extraction, requests, .. } =
        extract_visit(page, Visit::of(&Request::default()), rules, content, false);
    let plain = requests.into_iter().filter(|it| it.request.is_plain());
    extraction.follow.extend(plain.map(|it| Follow { url: it.url, priority: it.priority }));
    extraction.drop_routes();
    extraction
}

/// How a page was fetched.
#[derive(Clone, Copy)]
pub struct Visit<'a> {
    /// `None` for a saved page.
    pub headers: Option<&'a Headers>,
    /// What a rule has added to the request.
    pub request: &'a Request,
    /// The day of the round.
    pub today: Option<NaiveDate>,
    /// Why there is no page. Only rules with `keep-failed` then give an item.
    pub failure: Option<&'a str>,
    /// One for each of [`RuleSet::calls_for`].
    pub answers: &'a [Answer],
}

impl<'a> Visit<'a> {
    /// A saved response to `request`.
    pub fn of(request: &'a Request) -> Self {
        Self { headers: None, request, today: None, failure: None, answers: &[] }
    }
}

/// As [`extract`], for a response. Its links keep their routes. Reads the page's metadata if `wants_metadata`.
pub fn extract_visit(
    page: &Page<'_>,
    visit: Visit<'_>,
    rules: Option<&RuleSet>,
    content: Option<Content>,
    wants_metadata: bool,
) -> Results {
    let storage = Storage::default();
    let mut document = Document::new(*page, &storage);
    (document.headers, document.today) = (visit.headers, visit.today);
    document.wants_sample = wants_metadata;
    let mut results = rules.map_or_default(|rules| apply(&document, visit, rules));
    results.extraction.content = content.and_then(|content| content::render(&document, content));
    results.metadata = wants_metadata.then(|| Metadata::of(&document));
    results.problems = document.take_notes();
    results.extraction.notes = Problem::notes(&results.problems);
    if document.is_garbled()
        && let Some(part) = garbled_part(&results)
    {
        results.problems.push((Problem::Encoding, format!("{part}: {UNDECODABLE}")));
    }
    results
}

/// Runs the rules on the page, or on its body in the format that one of them asks for.
fn apply<'a>(
    document: &'a Document<'a>,
    Visit { request, failure, answers, .. }: Visit<'a>,
    set: &RuleSet,
) -> Results {
    if let Some(cause) = failure {
        return Evaluator { document, request, answers }.keep_failed(set, cause);
    }
    let conversion = set.reading(&document.page, request).map(|rule| convert(document, rule));
    let (format, converted) = match conversion {
        None | Some(Ok(None)) => return Evaluator { document, request, answers }.run(set),
        Some(Ok(Some(converted))) => converted,
        Some(Err(cause)) => {
            // As for an error page in a listing, another attempt may get the right body.
            document.note_as(
                if request.paging.is_some() { Problem::Unexpected } else { Problem::Document },
                &cause,
            );
            return Results::default();
        }
    };
    let storage = Storage::default();
    let mut own = Document::converted(document.page, &storage, format, converted);
    (own.headers, own.today) = (document.headers, document.today);
    let results = Evaluator { document: &own, request, answers }.run(set);
    for (problem, note) in own.take_notes() {
        document.note_as(problem, &note);
    }
    results
}

/// `None` for a script that the rule has not asked for and cannot read.
fn convert<'a>(document: &'a Document<'a>, rule: &Rule) -> Result<Option<(Format, Converted)>, String> {
    let reading = rule.reading.clone().unwrap_or(Reading { syntax: Syntax::Script, unzip: None });
    let mut converted = reading.convert(&document.page)?;
    if reading.syntax != Syntax::Script {
        return Ok(Some((reading.syntax.format(), converted)));
    }
    let embedded = document.embedded_json(&Node::Text(converted.text.into()))?;
    let mut sources = [&rule.within, &rule.each].into_iter().flatten().collect::<Vec<_>>();
    if sources.is_empty() {
        sources.extend(rule.fields.iter().flat_map(|field| &field.sources));
        sources.extend(rule.follow.iter().flat_map(|link| link.sources()));
    }
    let has_match = |value: &&'a serde_json::Value| {
        let select = |source: &&Source| {
            source.selector.select(document, &Node::of_json(value), &mut |_| Ok(Flow::Stop))
        };
        sources.iter().any(|source| select(source) == Ok(Flow::Stop))
    };
    let is_asked_for = rule.reading.is_some();
    // The last page of a listing has no match.
    let Some(value) =
        embedded.values.iter().find(has_match).or(embedded.values.first().filter(|_| is_asked_for))
    else {
        return if is_asked_for { Err(embedded.error.clone().unwrap_or_default()) } else { Ok(None) };
    };
    converted.text = value.to_string();
    Ok(Some((Format::Json, converted)))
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
    pub answers: &'a [Answer],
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
    pub filled: Vec<u32>,
    /// The names for `filled`, if the rule has no `fields`.
    pub names: Vec<String>,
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
        let root = if rules
            .iter()
            .all(|rule| rule.reads_nothing() && (rule.call.is_none() || rule.expect.page.is_empty()))
        {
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
        let globals = globals(document.today, &set.args);
        let globals = Variables { own: &globals, outer: None };
        let own = self.request.page_variables(document.page.url);
        let variables = globals.with(&own);
        let mut found: Vec<Found> = rules.iter().map(|_| Found::default()).collect();
        for (rule, found) in rules.iter().zip(&mut found) {
            if let Some(call) = &rule.call {
                self.report(rule, self.take_answer(set, rule, call, &variables, found));
            }
        }
        if let Some(root) = &root {
            // Links come first, so that a page whose items reach a limit does not end the pagination.
            for (rule, found) in rules.iter().zip(&mut found) {
                for link in rule.follow.iter().filter(|link| !link.per_item || rule.fields.is_empty()) {
                    self.report(rule, self.follow(link, [root, root], variables, &mut found.requests));
                }
                let links = found.requests.list.iter().filter(|_| rule.paginate.is_some());
                found.hashes = links.map(|link| xxh3_64(link.url.as_str().as_bytes())).collect();
            }
            for (rule, found) in rules
                .iter()
                .zip(&mut found)
                .filter(|(rule, _)| !rule.fields.is_empty() && rule.call.is_none())
            {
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
            if rule.call.is_some() {
                results.listings.push(self.called_listing(rule, &found));
            } else if rule.is_listing() {
                let page = self.continue_listing(rule, root.as_ref(), variables, &mut found);
                if matches!(page.ending, Some(Ending::Repeats | Ending::RepeatsFirst)) {
                    results.repeats = Some(rule.name.clone());
                }
                results.listings.push(page);
            }
            if found.requests.drops_carried
                && rule.follow.iter().all(|link| !link.plan.rules.contains(&rule.name))
            {
                let remedy = if rule.call.is_some() {
                    "give the requests `repeat`"
                } else {
                    "let this rule write its own items"
                };
                document.warn(&format!("rule `{}`: entries with different carried values lead to one page, which gets only the first; to keep them all, {remedy}", rule.name));
            }
            let wants_items = match rule.call {
                Some(_) => found.requests.list.is_empty(),
                None => !rule.fields.is_empty(),
            };
            let empty = u64::from(wants_items && found.entries == 0);
            results
                .extraction
                .counts
                .push((rule.name.clone(), RuleCounts { pages: 1, empty, ..found.counts }));
            results.left_out.push(found.entries.saturating_sub(found.items.len() as u32));
            results.filled.push(found.filled);
            results.field_names.push(found.names);
            results.extraction.items.append(&mut found.items);
            results.next_page = results.next_page.or(found.requests.next_page);
            found.requests.list.into_iter().for_each(|planned| _ = requests.add(planned));
        }
        if set.follow_only
            && !has_pages
            && self.answers.is_empty()
            && let Some(page) = results.listings.iter().find(|page| page.layout.is_some())
            && let Some(warning) = self.unread_next_page(&page.rule, &requests.list)
        {
            document.warn(&warning);
        }
        // A crawl with credentials requests an action only if it knows that a rule has built it.
        let is_link = |it: &Planned| it.request.is_plain() && (it.is_link || action::sign(&it.url).is_none());
        let (plain, built): (Vec<_>, _) = requests.list.into_iter().partition(is_link);
        results.extraction.follow =
            plain.into_iter().map(|it| Follow { url: it.url, priority: it.priority }).collect();
        results.requests = built;
        // The same body may give other results on another day.
        results.depends_on_headers =
            document.depends_on_headers.get() || set.uses_today && !results.filled.is_empty();
        results
    }

    /// The items of a request that has failed, which have only what it carries.
    fn keep_failed(&self, set: &RuleSet, cause: &str) -> Results {
        let url = self.document.page.url;
        let globals = globals(self.document.today, &set.args);
        let globals = Variables { own: &globals, outer: None };
        let own = self.request.page_variables(url);
        let variables = globals.with(&own);
        let mut found = Found::default();
        for rule in set.rules.iter().filter(|rule| rule.keeps_failed_request(url, self.request)) {
            let mut outcome = Outcome::default();
            outcome.fail("", format!("the page could not be fetched: {cause}"));
            let Ok(members) = self.object(&rule.fields, &Node::Text("".into()), &variables, &mut outcome)
            else {
                continue;
            };
            let holds =
                |when: &Template| when.holds(&variables.with(&members), &self.document.work) != Ok(false);
            if rule.emits && rule.when.as_ref().is_none_or(holds) {
                self.report(rule, self.emit(rule, (0, members), outcome, true, &mut found));
            }
        }
        let extraction = Extraction { items: found.items, ..Extraction::default() };
        Results { extraction, ..Results::default() }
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
        if rule.extract.is_some_and(|extract| self.document.typed_item(extract).is_none()) {
            return;
        }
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

    pub(super) fn emit(
        &self,
        rule: &Rule,
        (index, members): (u32, Members),
        mut outcome: Outcome,
        is_wanted: bool,
        found: &mut Found,
    ) -> Result<(), String> {
        let members = without_helpers(&rule.fields, members);
        if rule.fields.is_empty() {
            found.count_by_name(&members);
        } else if is_wanted {
            found.filled.resize(members.len(), 0);
            for (count, (_, value)) in found.filled.iter_mut().zip(&members) {
                *count += u32::from(value.is_filled());
            }
        }
        if is_wanted && (self.document.is_garbled() || rule.call.is_some()) {
            for (name, _) in members.iter().filter(|(_, value)| value.has_replacement()) {
                if self.document.has_invalid_bytes() {
                    outcome.fail(name, UNDECODABLE.into());
                }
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
