//! Counts per rule, and warnings for rules that never match or have stopped working. A core.

use std::collections::BTreeMap;

use dolomedes_rules::{Extract, Profile, RuleCounts};

/// Matching pages over which a rule's success rate is measured.
const SAMPLE: u32 = 50;
/// Pages after which rules without a result are reported, before the end of the run.
const FIRST_REVIEW: u64 = 500;
/// The number of rules remembered across reloads. Beyond it, removed rules are forgotten.
const MAX_RULES: usize = 4_096;

/// Counts what each rule yields, to notice rules that stop matching.
#[derive(Debug, Default)]
pub struct Health {
    rules: BTreeMap<String, Rule>,
    /// Whether other nodes or earlier runs have pages that are not counted here.
    is_partial: bool,
}

#[derive(Debug, Default)]
struct Rule {
    /// Whether it is in the current version.
    active: bool,
    counts: RuleCounts,
    /// Pages fetched while it was active.
    offered: u64,
    /// Pages of the current sample, and those of them with a complete item.
    sampled: u32,
    successes: u32,
    /// The highest number of successes in a sample since the last warning.
    best: u32,
    has_uncounted_items: bool,
    may_be_idle: bool,
    needs_json: bool,
    /// Such a rule runs on every page, so its rate of success only follows the order of the crawl.
    extract: Option<Extract>,
    duplicates: u64,
    /// The duplicates with other values than the item that was kept.
    conflicts: u64,
}

impl Health {
    /// Sets the rules of the current version.
    pub fn set_rules<'a>(&mut self, profiles: impl IntoIterator<Item = &'a Profile>) {
        self.rules.values_mut().for_each(|rule| rule.active = false);
        for profile in profiles {
            let rule = self.rules.entry(profile.name.clone()).or_default();
            (rule.active, rule.extract, rule.needs_json) = (true, profile.extract, profile.needs_json);
        }
        if self.rules.len() > MAX_RULES {
            self.rules.retain(|_, rule| rule.active);
        }
    }

    /// Notes that the counts cover only a part of the job. A rule is then reported only if it fails on a whole sample of pages.
    pub fn set_partial(&mut self) {
        self.is_partial = true;
    }

    /// Does not report this rule for having had no page, as a callback may in a resumed run.
    pub fn allow_idle(&mut self, name: &str) {
        if let Some(rule) = self.rules.get_mut(name) {
            rule.may_be_idle = true;
        }
    }

    /// Counts a page with the results of the rules that matched it, and returns new warnings.
    pub fn count(&mut self, matched: &[(String, RuleCounts)]) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, page) in matched {
            warnings.extend(self.rules.get_mut(name).and_then(|rule| rule.count(name, page)));
        }
        for (name, rule) in self.rules.iter_mut().filter(|(_, rule)| rule.active) {
            rule.offered += 1;
            if rule.offered == FIRST_REVIEW {
                warnings.extend(rule.review(name, self.is_partial));
            }
        }
        warnings
    }

    /// Counts items that were dropped for their key, by the names of their rules.
    pub fn count_duplicates(&mut self, duplicates: &[String], conflicts: &[String]) {
        for name in duplicates {
            self.rules.get_mut(name).into_iter().for_each(|rule| rule.duplicates += 1);
        }
        for name in conflicts {
            self.rules.get_mut(name).into_iter().for_each(|rule| rule.conflicts += 1);
        }
    }

    /// A line for each rule that has dropped any.
    pub fn duplicates(&self) -> impl Iterator<Item = String> {
        let rules = self.rules.iter().filter(|(_, rule)| rule.duplicates > 0);
        rules.map(|(name, rule)| {
            let dropped = format!("rule {name}: {} items were dropped as duplicates by `key`", rule.duplicates);
            match rule.conflicts {
                0 => dropped,
                count => format!(
                    "{dropped}; {count} of them had other values than the item that was kept, so the key may need another field"
                ),
            }
        })
    }

    /// Notes that a page was not downloaded again, so that any rule may have results that are not counted.
    pub fn confirm(&mut self) {
        self.rules.values_mut().for_each(|rule| rule.has_uncounted_items = true);
    }

    /// Warnings for the rules that have had no result so far.
    pub fn review(&self) -> Vec<String> {
        self.rules
            .iter()
            .filter(|(_, rule)| rule.active)
            .filter_map(|(name, rule)| rule.review(name, self.is_partial))
            .collect()
    }

    /// The counts so far, by rule.
    pub fn counts(&self) -> BTreeMap<String, RuleCounts> {
        self.rules.iter().map(|(name, rule)| (name.clone(), rule.counts)).collect()
    }
}

impl Rule {
    fn count(&mut self, name: &str, page: &RuleCounts) -> Option<String> {
        self.counts.pages += page.pages;
        self.counts.items += page.items;
        self.counts.empty += page.empty;
        self.counts.missing_required += page.missing_required;
        self.counts.errors += page.errors;
        self.sampled += 1;
        self.successes += u32::from(page.items > page.missing_required);
        if self.sampled < SAMPLE {
            return None;
        }
        let (best, now) = (self.best, self.successes);
        let collapsed = self.extract.is_none() && best >= SAMPLE / 2 && now < best / 2;
        (self.sampled, self.successes, self.best) = (0, 0, if collapsed { now } else { best.max(now) });
        collapsed.then(|| format!(
            "rule `{name}` now succeeds on {now} of {SAMPLE} pages, down from {best}; check it with `dolomedes rules try`"
        ))
    }

    fn review(&self, name: &str, is_partial: bool) -> Option<String> {
        let RuleCounts { pages, items, empty, missing_required, .. } = self.counts;
        let symptom = match (pages, items) {
            _ if self.offered == 0 => return None,
            _ if is_partial && (pages < u64::from(SAMPLE) || self.extract.is_some()) => return None,
            (_, 0) if self.has_uncounted_items => return None,
            (0, _) if self.may_be_idle => return None,
            (0, _) if self.needs_json => Symptom::NoJson,
            (0, _) => Symptom::NoPage,
            _ if empty == pages => Symptom::NoItem,
            (_, 1..) if missing_required == items => Symptom::NoCompleteItem,
            _ => return None,
        };
        Some(symptom.describe(name, self.extract))
    }
}

/// How a rule has had no result.
#[derive(Clone, Copy, Debug)]
pub enum Symptom {
    /// It has matched no page.
    NoPage,
    /// It has matched no page, and runs only on JSON.
    NoJson,
    /// Its pages are all empty.
    NoItem,
    /// All of its items lack a required field.
    NoCompleteItem,
}

impl Symptom {
    /// The warning for the rule with this name.
    pub fn describe(self, name: &str, extract: Option<Extract>) -> String {
        if let (Self::NoItem, Some(extract)) = (self, extract) {
            return format!("no {} has been found on any page; {}", extract.noun(), Extract::REMEDY);
        }
        let problem = match self {
            Self::NoPage => "has matched no page; check its `match`",
            Self::NoJson => {
                "has matched no page; check its `match`, and if the server answers with HTML, pass --header 'Accept: application/json'"
            }
            Self::NoItem => "has produced no item; check its selectors",
            Self::NoCompleteItem => "lacks a required field in every item; see their `errors`",
        };
        format!("rule `{name}` {problem}")
    }
}

/// A rule's counts as one line.
pub fn describe(name: &str, counts: &RuleCounts) -> String {
    let RuleCounts { pages, items, empty, missing_required, errors, .. } = counts;
    format!(
        "rule {name}: {items} items from {pages} pages ({empty} empty), {errors} with errors, {missing_required} missing a required field"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The warnings after runs of (pages, items per page, incomplete items per page).
    fn warnings(runs: &[(usize, u64, u64)]) -> Vec<String> {
        warnings_of(Health::default(), runs)
    }

    fn warnings_of(mut health: Health, runs: &[(usize, u64, u64)]) -> Vec<String> {
        health.set_rules([&Profile { name: "a".into(), ..Profile::default() }]);
        let mut warnings = health.count(&[]);
        for &(pages, items, missing_required) in runs {
            let page =
                RuleCounts { pages: 1, items, empty: u64::from(items == 0), missing_required, errors: 0 };
            warnings.extend((0..pages).flat_map(|_| health.count(&[("a".into(), page)])));
        }
        [warnings, health.review()].concat()
    }

    #[test]
    fn each_problem_is_reported_once() {
        for (runs, expected) in [
            (&[][..], "matched no page"),
            (&[(3, 0, 0)], "no item"),
            (&[(3, 2, 2)], "required field"),
            (&[(100, 1, 0), (300, 0, 0)], "0 of 50 pages, down from 50"),
            (&[(100, 1, 0), (300, 1, 1)], "0 of 50 pages, down from 50"),
        ] {
            let found = warnings(runs);
            assert!(found.len() == 1 && found[0].contains(expected), "{runs:?}: {found:?}");
        }
        assert!(warnings(&[(100, 1, 0), (10, 0, 0), (100, 5, 1)]).is_empty());
        assert!(warnings(&[(5, 1, 0), (300, 0, 0)]).is_empty());
    }

    #[test]
    fn a_part_of_a_job_blames_a_rule_only_after_a_whole_sample() {
        for (runs, expected) in
            [(&[][..], 0), (&[(49, 0, 0)], 0), (&[(49, 2, 2)], 0), (&[(50, 0, 0)], 1), (&[(50, 2, 2)], 1)]
        {
            let mut health = Health::default();
            health.set_partial();
            assert_eq!(warnings_of(health, runs).len(), expected, "{runs:?}");
        }
    }
}
