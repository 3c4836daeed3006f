//! Learns the selectors of a rule again after a redesign, with the items from before as examples.
//!
//! A wrong selector is worse than none. So one is learnt from half of the pages, must also give the old values on the other
//! half, and must be the only reading that does.

use std::collections::HashSet;

use dolomedes_page::{convert::Type, document::Page};
use dolomedes_rules::{
    RuleSet,
    compile::SOURCE_KEYS,
    rule::{Field, Rule},
    yaml::Yaml,
};
use serde::Serialize;
use serde_json::{Map, Value};

use super::{
    candidates::{self, Candidate, Rank, Wanted, is_same, names_former},
    confine::Confiner,
    css,
    outline::{quote, split_css},
    rewrite::{self, flow},
    trial::{MAX_CANDIDATES, Trial, is_missing, with_root},
};

/// Pages that a rule needs, and old values that are looked for on one.
const MIN_PAGES: usize = 2;
const EXAMPLES_PER_PAGE: usize = 2;
const LEARNING_PAGES: usize = 3;
/// Items of one page whose prices are examined.
const MAX_COMPARED: usize = 50;
/// In percent of the old values. Prices change, and entries leave a list.
const MIN_AGREEMENT: usize = 80;

/// A page as it is now, with the items that a rule gave on it before.
pub struct Sample<'a> {
    /// The name of the rule.
    pub rule: &'a str,
    /// The page.
    pub page: Page<'a>,
    /// The `data` of each item.
    pub items: &'a [Map<String, Value>],
}

/// The result for a part of a rule that no longer gives the old values.
#[derive(Debug, Serialize)]
pub struct Repair {
    /// The name of the rule.
    pub rule: String,
    /// The name of the field, or `each`, `follow` or `expect.page`.
    pub field: String,
    /// Otherwise it is left as it was.
    pub repaired: bool,
    /// The evidence, or why there is none.
    pub reason: String,
}

impl Repair {
    pub(super) fn new(rule: &Rule, field: &str, outcome: Result<String, String>) -> Self {
        let (rule, field, repaired) = (rule.name.clone(), field.to_owned(), outcome.is_ok());
        Self { rule, field, repaired, reason: outcome.unwrap_or_else(|reason| reason) }
    }
}

/// The repaired text of a rule file, and what has been done. The `others` are pages that had no item. Needs the same stack as
/// [`dolomedes_rules::extract`].
pub fn repair(
    text: &str,
    samples: &[Sample<'_>],
    others: &[Page<'_>],
) -> Result<(String, Vec<Repair>), String> {
    let set = RuleSet::parse(text).map_err(|error| error.to_string())?;
    let file = Yaml::parse(text).map_err(|error| error.to_string())?;
    let mut repaired = text.to_owned();
    let mut results = Vec::new();
    for (position, (rule, yaml)) in
        set.rules.iter().zip(file.list_at("rules").unwrap_or_default()).enumerate()
    {
        let samples: Vec<_> = samples.iter().filter(|sample| sample.rule == rule.name).collect();
        if samples.is_empty() {
            continue;
        }
        let pages = Vec::from_iter(samples.iter().map(|sample| sample.page));
        let settings = settings_of(&file, yaml);
        let each = yaml.get("each").map(keys_of);
        let confiner = each.is_none().then_some(Confiner {
            position,
            rule,
            yaml,
            settings: &settings,
            pages: &pages,
            others,
        });
        let mut learner = Learner { rule, yaml, settings: &settings, each, samples };
        let mut outcomes = learner.run();
        if let Some(confiner) = &confiner {
            let learnt = outcomes
                .iter_mut()
                .filter_map(|(name, outcome)| Some(((*name)?, &mut outcome.as_mut().ok()?.0)));
            confiner.bind(learnt.collect());
        }

        let mut learnt = Vec::new();
        for (field, outcome) in outcomes {
            let path = if field.is_none() { vec!["each"] } else { vec!["fields", field.unwrap_or_default()] };
            let outcome = outcome.and_then(|(keys, evidence)| {
                write(&mut repaired, position, &path, &keys)?;
                learnt.push(keys);
                Ok(evidence)
            });
            results.push(Repair::new(rule, field.unwrap_or("each"), outcome));
        }
        results.extend(widen_marks(&mut repaired, (position, rule, yaml), &learnt, &pages));
        if let Some(confiner) = &confiner {
            confiner.exclude_others(&mut repaired, &mut results);
        }
        if learner.has_lost_links() {
            let reason = "it selects no link on these pages; check it by hand".to_owned();
            results.push(Repair::new(rule, "follow", Err(reason)));
        }
    }
    Ok((repaired, results))
}

/// The keys of a rule and its file that a [`Trial`] of its selectors needs.
pub(super) fn settings_of(file: &Yaml, rule: &Yaml) -> String {
    let mut settings = String::new();
    for key in ["locale", "namespaces", "read", "unzip"] {
        settings
            .extend(rule.get(key).or(file.get(key)).map(|value| format!("{key}: {}, ", flow(&value.json()))));
    }
    settings
}

/// Replaces the mapping at `path` in the rule at `position`, unless that would spoil the file.
pub(super) fn write(text: &mut String, position: usize, path: &[&str], keys: &str) -> Result<(), String> {
    match rewrite::replace(text, position, path, &format!("{{{keys}}}")) {
        Some(edited) if RuleSet::parse(&edited).is_ok() => *text = edited,
        _ => return Err(format!("write {{{keys}}} there by hand")),
    }
    Ok(())
}

/// If `expect.page` takes all these pages for error pages, it also gets a selector that was `learnt` from them.
pub(super) fn widen_marks(
    text: &mut String,
    (position, rule, yaml): (usize, &Rule, &Yaml),
    learnt: &[String],
    pages: &[Page<'_>],
) -> Option<Repair> {
    let marks = yaml.get("expect")?.get("page")?.json();
    let old = marks["css"].as_str().filter(|_| marks.as_object().is_some_and(|keys| keys.len() == 1))?;
    let selects = |css: &str, page: &Page<'_>| {
        let found = with_root(page, |document, root| {
            document.as_html(&root).is_some_and(|root| !css::select(document, root, css).is_empty())
        });
        found == Some(true)
    };
    if pages.iter().any(|page| selects(old, page)) {
        return None;
    }

    // An error page has a heading too.
    let mut selectors = learnt.iter().filter_map(|keys| Some(split_css(keys)?.0));
    let outcome = match selectors
        .find(|css| !css.contains("h1") && pages.iter().all(|page| selects(css, page)))
    {
        Some(new) => {
            write(text, position, &["expect", "page"], &format!("css: {}", quote(&format!("{old}, {new}"))))
                .map(|()| "it now also accepts the new design".to_owned())
        }
        None => Err("it selects nothing on these pages, so they give no items; change it by hand".to_owned()),
    };
    Some(Repair::new(rule, "expect.page", outcome))
}

/// The entries of a mapping, or of a list of fallbacks.
pub(super) fn keys_of(yaml: &Yaml) -> String {
    if yaml.is_list() {
        return format!("first-of: {}", yaml.json());
    }
    yaml.entries()
        .map(|(key, value)| format!("{key}: {}", flow(&value.json())))
        .collect::<Vec<_>>()
        .join(", ")
}

/// The keys that work, with the evidence; or why there are none.
type Outcome = Result<(String, String), String>;

/// How the values of a selector compare with the old ones.
#[derive(Clone, Copy, Default)]
struct Score {
    old: usize,
    same: usize,
    /// Values where there was another, or none.
    other: usize,
}

impl Score {
    fn is_filled(self) -> bool {
        100 * (self.same + self.other) >= MIN_AGREEMENT * self.old
    }

    fn agrees(self) -> bool {
        self.old > 0 && 100 * self.same >= MIN_AGREEMENT * self.old
    }
}

struct Learner<'l> {
    rule: &'l Rule,
    yaml: &'l Yaml,
    settings: &'l str,
    each: Option<String>,
    samples: Vec<&'l Sample<'l>>,
}

impl<'l> Learner<'l> {
    /// The outcome for each broken field, and for `each` without a name.
    fn run(&mut self) -> Vec<(Option<&'l str>, Outcome)> {
        let has_values =
            |field: &&Field| self.samples.iter().any(|sample| old_values(sample, field).next().is_some());
        let selects = |field: &&Field| !field.sources.is_empty() && !field.download && !field.reads_headers();
        let fields: Vec<&'l Field> = self.rule.written_fields().filter(selects).filter(has_values).collect();
        let mut outcomes = Vec::new();
        if !self.rule.within.is_empty() {
            return vec![(None, Err("a rule with `within` is not checked; use `rules try`".into()))];
        }
        if self.each.is_some() && fields.iter().all(|field| !self.works(field)) {
            let anchor =
                fields.iter().max_by_key(|field| (self.distinct(field), field.conversion.kind.is_none()));
            match anchor.map(|anchor| self.learn_each(anchor)) {
                Some(Ok(None)) | None => {}
                Some(Ok(Some(each))) => {
                    self.each = Some(each.clone());
                    outcomes.push((None, Ok((each, "its blocks hold the old items".into()))));
                }
                Some(Err(reason)) => return vec![(None, Err(reason))],
            }
        }
        for field in fields.into_iter().filter(|field| !self.works(field)) {
            outcomes.push((Some(&*field.name), self.learn(field)));
        }
        outcomes
    }

    fn field_yaml(&self, field: &Field) -> Option<&'l Yaml> {
        self.yaml.get("fields")?.get(&field.name)
    }

    fn distinct(&self, field: &Field) -> usize {
        self.samples
            .iter()
            .flat_map(|sample| old_values(sample, field))
            .map(Value::to_string)
            .collect::<HashSet<_>>()
            .len()
    }

    /// For each sample and each of `fields`, its values.
    fn columns(&self, each: Option<&str>, fields: &[String]) -> Option<Vec<Vec<Vec<Value>>>> {
        let trial = Trial::new(self.settings, each, fields)?;
        let mut pages = Vec::new();
        for sample in &self.samples {
            let rows = trial.rows(&sample.page);
            let column =
                |at: usize| rows.iter().map(|row| row[at].clone()).filter(|it| !is_missing(it)).collect();
            pages.push((0..fields.len()).map(column).collect());
        }
        Some(pages)
    }

    /// The scores of the selector at `at` on the pages that are learnt from, and on the others.
    fn scores(&self, field: &Field, pages: &[Vec<Vec<Value>>], at: usize) -> [Score; 2] {
        let mut scores = [Score::default(); 2];
        for (number, (sample, columns)) in self.samples.iter().zip(pages).enumerate() {
            let score = &mut scores[number % 2];
            let mut new: Vec<&Value> =
                columns[at].iter().filter(|value| Some(*value) != field.default.as_ref()).collect();
            for old in old_values(sample, field) {
                score.old += 1;
                if let Some(found) = new.iter().position(|value| is_same(value, old)) {
                    new.swap_remove(found);
                    score.same += 1;
                }
            }
            score.other += new.len();
        }
        scores
    }

    /// `None` for a field that uses others, and cannot be tried alone.
    fn present_score(&self, field: &Field) -> Option<Score> {
        let pages = self.columns(self.each.as_deref(), &[keys_of(self.field_yaml(field)?)])?;
        let [a, b] = self.scores(field, &pages, 0);
        Some(Score { old: a.old + b.old, same: a.same + b.same, other: a.other + b.other })
    }

    /// Whether the field still gives values, and half of them are the old ones.
    fn works(&self, field: &Field) -> bool {
        self.present_score(field).is_none_or(|score| score.is_filled() && 2 * score.same >= score.old)
    }

    fn has_rival_price(&self, field: &Field) -> bool {
        let Some(scoped) = Trial::new(self.settings, self.each.as_deref(), &["template: x".to_owned()])
        else {
            return false;
        };
        for sample in self
            .samples
            .iter()
            .filter(|_| field.conversion.kind == Some(Type::Number) || field.conversion.kind.is_none())
        {
            let found = with_root(&sample.page, |document, root| {
                let scopes = scoped.scopes(document, root);
                let mut values =
                    old_values(sample, field).take(MAX_COMPARED).map(|old| Self::wanted(field, old));
                values.any(|wanted| {
                    scopes
                        .iter()
                        .take(MAX_COMPARED)
                        .any(|it| candidates::has_rival_price(document, it, &wanted))
                })
            });
            if found == Some(true) {
                return true;
            }
        }
        false
    }

    fn wanted<'v>(field: &Field, value: &'v Value) -> Wanted<'v> {
        let value = value.as_array().and_then(|values| values.first()).unwrap_or(value);
        Wanted { value, kind: field.conversion.kind, locale: field.conversion.locale }
    }

    fn learning(&self) -> impl Iterator<Item = &&'l Sample<'l>> {
        self.samples.iter().step_by(2)
    }

    /// The keys of the field that say how to convert what is selected.
    fn options(&self, field: &Field, keeps_regex: bool) -> String {
        let mut options = String::new();
        for (key, value) in self.field_yaml(field).into_iter().flat_map(Yaml::entries) {
            if key == "regex" && keeps_regex || key != "first-of" && !SOURCE_KEYS.contains(&key) {
                options += &format!(", {key}: {}", flow(&value.json()));
            }
        }
        options
    }

    /// The selectors to try for a field, each with its keys.
    fn candidates(&self, field: &Field, each: Option<&str>) -> (Vec<Candidate>, Vec<String>) {
        let mut all = Vec::new();
        let scoped = Trial::new(self.settings, each, &["template: x".to_owned()]);
        let with_values = self.learning().filter(|sample| old_values(sample, field).next().is_some());
        for (sample, scoped) in
            with_values.take(LEARNING_PAGES).filter_map(|sample| Some((sample, scoped.as_ref()?)))
        {
            with_root(&sample.page, |document, root| {
                let scopes = scoped.scopes(document, root);
                for old in old_values(sample, field).take(EXAMPLES_PER_PAGE) {
                    let mut proposals =
                        scopes.iter().map(|it| candidates::propose(document, it, &Self::wanted(field, old)));
                    all.extend(proposals.find(|found| !found.is_empty()).unwrap_or_default());
                }
            });
        }
        all.sort_by_cached_key(Candidate::order);
        all.dedup();
        all.truncate(MAX_CANDIDATES);
        let mut keys: Vec<_> =
            all.iter().map(|it| format!("{}{}", it.selector, self.options(field, false))).collect();
        if self.field_yaml(field).is_some_and(|yaml| yaml.get("regex").is_some()) {
            for candidate in all.clone().into_iter().filter(|it| !it.has_regex) {
                keys.push(format!("{}{}", candidate.selector, self.options(field, true)));
                all.push(candidate);
            }
        }
        (all, keys)
    }

    fn learn(&self, field: &Field) -> Outcome {
        if !field.fields.is_empty() {
            return Err("nested fields are not learnt; repair it by hand".into());
        }
        if field.conversion.kind == Some(Type::Number)
            && self.present_score(field).is_some_and(Score::is_filled)
        {
            return Err("it still gives numbers, but other ones; if these have changed on the site, it needs no repair".into());
        }
        if self.has_rival_price(field) {
            return Err("its old values stand next to other prices, and either may be the current one; choose by hand".into());
        }
        if self.samples.len() < MIN_PAGES {
            return Err("there is no second page to check a selector on".into());
        }
        if self.distinct(field) < 2 {
            return Err(
                "its old values are all the same, so they cannot tell one element from another".into()
            );
        }
        let each = self.each.as_deref();
        let (candidates, keys) = self.candidates(field, each);
        let trial = Trial::new(self.settings, each, &keys);
        let (Some(trial), Some(pages)) = (trial, self.columns(each, &keys)) else {
            return Err("its old values are not on the pages".into());
        };
        let mut is_former = vec![false; keys.len()];
        for sample in self.samples.iter().filter(|_| !names_former(&field.name)) {
            for (flag, selects) in is_former.iter_mut().zip(trial.selects_former(&sample.page, &candidates)) {
                *flag |= selects;
            }
        }
        let may_change = each.is_some() || field.conversion.kind == Some(Type::Number);
        let mut fitting = Vec::new();
        for at in (0..keys.len()).filter(|at| !is_former[*at]) {
            let [learnt, checked] = self.scores(field, &pages, at);
            let (same, other) = (learnt.same + checked.same, learnt.other + checked.other);
            let is_clean = other == 0 || may_change && 100 * other <= (100 - MIN_AGREEMENT) * (same + other);
            if learnt.agrees() && checked.agrees() && is_clean {
                // A further value is often that of a related product, on a page that has none of its own.
                fitting.push(((std::cmp::Reverse(same), other), at, checked));
            }
        }
        // The headline price and the net price in a table of properties may be equal today, so a field keeps its kind of place.
        let was_css = self.field_yaml(field).is_some_and(|yaml| yaml.get("css").is_some());
        let moves = |at: usize| was_css && candidates[at].rank == Rank::Label;
        let is_weak = |at: usize| candidates[at].rank >= Rank::Hidden || candidates[at].has_regex;
        fitting.sort_by_key(|(same, at, _)| (*same, is_weak(*at), moves(*at), *at));
        let Some(&(most, best, checked)) = fitting.first() else {
            let rest = if is_former.contains(&true) { ", other than struck-out ones" } else { "" };
            return Err(format!("no selector gives its old values on all pages{rest}"));
        };
        let differs = |at: usize| pages.iter().any(|columns| columns[at] != columns[best]);
        if let Some((_, rival, _)) = fitting.iter().find(|(same, at, _)| *same == most && differs(*at)) {
            return Err(format!(
                "{{{}}} and {{{}}} fit equally, but give different values; choose one",
                keys[best], keys[*rival]
            ));
        }
        Ok((
            keys[best].clone(),
            format!(
                "it gives {} of {} old values on pages that it was not learnt from",
                checked.same, checked.old
            ),
        ))
    }

    /// The blocks that have one old value of `anchor` each. `None` if the present ones do.
    fn learn_each(&self, anchor: &Field) -> Result<Option<String>, String> {
        let fits = |each: &str| {
            let (_, keys) = self.candidates(anchor, Some(each));
            let Some(pages) = self.columns(Some(each), &keys) else { return false };
            let blocks = self.columns(Some(each), &["template: x".to_owned()]).unwrap_or_default();
            let blocks: usize = blocks.iter().map(|columns| columns[0].len()).sum();
            let items: usize = self.samples.iter().map(|sample| sample.items.len()).sum();
            let is_one_each = 100 * items >= MIN_AGREEMENT * blocks || self.rule.when.is_some();
            is_one_each
                && (0..keys.len())
                    .any(|at| self.scores(anchor, &pages, at).iter().all(|score| score.agrees()))
        };
        if self.each.as_deref().is_some_and(fits) {
            return Ok(None);
        }
        let mut lists = Vec::new();
        for sample in self.learning().take(1) {
            for old in old_values(sample, anchor).take(EXAMPLES_PER_PAGE) {
                let wanted = Self::wanted(anchor, old);
                lists.extend(
                    with_root(&sample.page, |document, root| {
                        candidates::propose_each(document, &root, &wanted)
                    })
                    .unwrap_or_default(),
                );
            }
        }
        let each = lists.into_iter().find(|each| fits(each));
        each.map(Some).ok_or_else(|| "no repeated block has the old items, on at least two pages".into())
    }

    fn has_lost_links(&self) -> bool {
        let links = self.yaml.list_at("follow").unwrap_or_default().iter();
        let selectors =
            links.filter_map(|link| Some(format!("css: {}, all: true, type: url", link.get("css")?.json())));
        let selectors: Vec<_> = selectors.collect();
        let Some(pages) = self.columns(None, &selectors) else { return false };
        (0..selectors.len()).any(|at| pages.iter().all(|columns| columns[at].is_empty()))
    }
}

fn old_values<'s>(sample: &'s Sample<'_>, field: &'s Field) -> impl Iterator<Item = &'s Value> {
    let values = sample.items.iter().filter_map(|item| item.get(&*field.name));
    values.filter(|value| !is_missing(value) && Some(*value) != field.default.as_ref())
}
