//! What the audits have published. The lines of items are only a staging area: each site has a mark, and readers see its lines up
//! to that version. A site that fails its audit keeps its mark. A core.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead, Write},
};

use anyhow::{Context as _, ensure};
use dolomedes_machine::command::shortfalls::Shortfall;
use serde::{Deserialize, Serialize};

use crate::{
    stored::Item,
    timeline::{Step, Timeline},
};

/// The format of the stored form.
const FORMAT: u32 = 7;

/// The host of a canonical URL without `www.`, and its port unless that is the default.
pub fn site_of(url: &str) -> &str {
    let rest = url.split_once("://").map_or("", |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    authority.rsplit('@').next().unwrap_or_default().trim_prefix("www.")
}

/// The site that a user means by a host or a URL.
pub fn site_named(text: &str) -> String {
    let text = text.to_lowercase();
    let name = if text.contains("://") { site_of(&text) } else { text.trim_prefix("www.") };
    name.trim_suffix("/").to_owned()
}

/// The result of the last audit of a crawl or job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Publication {
    /// Rises with each audit, and is 0 before the first.
    pub number: u64,
    /// The highest version that it knows of.
    pub upto: u64,
    /// Present for a standalone crawl.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipe: Option<Recipe>,
    /// This publication and the earlier ones.
    pub timeline: Timeline,
    /// By name. The lines of any other site are provisional: it has no rows yet that they could harm.
    #[serde(skip)]
    pub sites: BTreeMap<String, Site>,
}

/// What decides which rows a standalone crawl gives, so that `--fresh` can tell whether it repeats that crawl.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Recipe {
    /// A digest of the scope and the rules.
    pub options: String,
    /// By site, a digest of each seed.
    pub seeds: BTreeMap<String, BTreeSet<String>>,
    /// The limits on pages and bytes.
    pub budgets: [Option<u64>; 4],
    /// The site whose keys are hashed without its name, which decides the ids. `None` if all are, as in 0.1.3.
    pub first_site: Option<String>,
}

impl Recipe {
    /// Whether it leads to all the rows that `last` has given for a site.
    pub fn covers(&self, last: &Self, site: &str) -> bool {
        // Any seed may lead to a site that has none.
        let is_seeded = last.seeds.contains_key(site);
        let mut needed = last.seeds.iter().filter(|(name, _)| !is_seeded || *name == site);
        let has_seeds =
            needed.all(|(name, seeds)| self.seeds.get(name).is_some_and(|own| own.is_superset(seeds)));
        let has_budgets = self
            .budgets
            .iter()
            .zip(last.budgets)
            .all(|(own, last)| own.unwrap_or(u64::MAX) >= last.unwrap_or(u64::MAX));
        let has_ids = last.first_site.is_some() || self.seeds.len() <= 1;
        self.options == last.options && has_seeds && has_budgets && has_ids
    }
}

/// The end of a hold.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Release {
    /// The site's [`mark`](Site::mark) until then.
    pub mark: Option<u64>,
    /// The time of the step that has published the lines above it.
    pub at_ms: u64,
}

/// One site in a [`Publication`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Site {
    /// Readers see its lines up to this version. `None` from `--fresh` until it passes an audit.
    pub mark: Option<u64>,
    /// The same before the round of its last audit.
    pub mark_before: Option<u64>,
    /// That round.
    pub round: u64,
    /// Whether readers also see its rows from before `--fresh`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_earlier: bool,
    /// The rows that readers see.
    pub rows: u64,
    /// When it last passed an audit, in Unix milliseconds.
    pub published_ms: u64,
    /// What the next audit compares with.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub counts: Vec<RuleCounts>,
    /// When those were counted.
    pub counted_ms: u64,
    /// Present if it has failed its last audit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<Box<Hold>>,
    /// Those that the timeline still has, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<Release>,
    /// The pages that the last round could not read.
    pub failed_pages: u64,
    /// Why it is held, or else what it lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Shortfall>,
}

/// Why readers do not see the last round of a site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Hold {
    /// The first audit in a row that it has failed, in Unix milliseconds.
    pub since_ms: u64,
    /// The round of that audit.
    pub round: u64,
    /// Those of the round that is held.
    pub counts: Vec<RuleCounts>,
    /// The published rows that it has not found. They get no `gone` lines while it is held.
    #[serde(default)]
    pub vanished: u64,
    /// The ids of some of them.
    #[serde(default)]
    pub vanished_ids: Vec<String>,
    /// Whether the user has said that this round is right.
    pub is_accepted: bool,
}

/// The rows of one rule on one site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleCounts {
    /// Its name.
    pub rule: String,
    /// Without duplicates.
    pub rows: u64,
    /// The items whose fields were counted.
    pub items: u64,
    /// Empty for very few items.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<FieldCounts>,
    /// That of most prices, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub currency: String,
    /// Their geometric mean.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub typical_price: Option<f32>,
}

/// The values of one field.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FieldCounts {
    /// Its name.
    pub name: String,
    /// The items that have a value.
    pub filled: u64,
    /// A lower bound on its different values.
    pub distinct: u32,
    /// The lowest and the highest share of items with a value in any published round, from 0 to 1.
    pub shares: (f32, f32),
}

/// What users are told about a site.
#[derive(Serialize)]
pub struct SiteView<'a> {
    /// Its name.
    pub site: &'a str,
    /// See [`Site::state`].
    pub state: &'static str,
    /// Those that readers see.
    pub rows: u64,
    /// The round of its last audit, counted from 1.
    pub round: u64,
    /// RFC 3339.
    pub published_at: String,
    /// RFC 3339.
    pub held_since: Option<String>,
    /// The rows of the round that is held.
    pub held_rows: Option<u64>,
    /// See [`Site::failed_pages`].
    pub failed_pages: u64,
    /// See [`Site::findings`].
    pub findings: &'a [Shortfall],
}

/// The first line of the stored form. Each further line has a name and a [`Site`].
#[derive(Serialize, Deserialize)]
struct Head<P> {
    format: u32,
    sites: usize,
    #[serde(flatten)]
    publication: P,
}

impl Site {
    /// `published`, `incomplete`, `held` or `accepted`.
    pub fn state(&self) -> &'static str {
        match &self.hold {
            Some(hold) if hold.is_accepted => "accepted",
            Some(_) => "held",
            None if self.findings.is_empty() => "published",
            None => "incomplete",
        }
    }

    /// Whether the user has accepted the round that is held.
    pub fn is_accepted(&self) -> bool {
        self.hold.as_ref().is_some_and(|hold| hold.is_accepted)
    }
}

impl Publication {
    /// Whether the line of an item was published before the round of the last audit, so that it replaces the older ones for good.
    pub fn is_settled(&self, item: &Item<'_>) -> bool {
        let site = self.sites.get(site_of(&item.url));
        site.is_none_or(|site| site.mark_before >= Some(item.version.unwrap_or(0)))
    }

    /// The position of the step that has published the line of an item, which was fetched at `time_ms`.
    pub fn step_of(&self, item: &Item<'_>, time_ms: u64) -> Option<usize> {
        let first = self.timeline.first_with(item.version, time_ms)?;
        let Some(site) = self.sites.get(site_of(&item.url)) else { return Some(first) };
        let version = Some(item.version.unwrap_or(0));
        if site.mark < version {
            return None;
        }
        let release = site.releases.iter().rfind(|release| release.mark < version);
        Some(release.map_or(first, |release| first.max(self.timeline.count_before(release.at_ms))))
    }

    /// Merges the outdated steps of the timeline into one.
    pub fn trim(&mut self, is_outdated: impl Fn(&Step) -> bool) {
        self.timeline.trim(is_outdated);
        let start_ms = self.timeline.steps.first().map_or(u64::MAX, |step| step.at_ms);
        for site in self.sites.values_mut() {
            site.releases.retain(|release| release.at_ms > start_ms);
        }
    }

    /// Each site as users see it.
    pub fn views(&self) -> impl Iterator<Item = SiteView<'_>> {
        self.sites.iter().map(|(name, site)| SiteView {
            site: name,
            state: site.state(),
            rows: site.rows,
            round: site.round + 1,
            published_at: rfc3339(site.published_ms),
            held_since: site.hold.as_ref().map(|hold| rfc3339(hold.since_ms)),
            held_rows: site.hold.as_ref().map(|hold| hold.counts.iter().map(|counts| counts.rows).sum()),
            failed_pages: site.failed_pages,
            findings: &site.findings,
        })
    }

    /// The rules that give items on other sites than this one.
    pub fn rules_of_others(&self, site: &str) -> Vec<String> {
        let others = self.sites.iter().filter(|(name, _)| *name != site);
        let rules = others.flat_map(|(_, site)| &site.counts).map(|counts| &counts.rule);
        std::collections::BTreeSet::from_iter(rules).into_iter().cloned().collect()
    }

    /// The site with this name, or that of this URL.
    pub fn find(&self, wanted: &str) -> anyhow::Result<&str> {
        let name = site_named(wanted);
        let found = self.sites.get_key_value(&name);
        Ok(found.with_context(|| format!("there is no site `{name}`; `sites` lists them"))?.0)
    }

    /// Makes the held round of a site the one that the next audit compares with.
    pub fn accept(&mut self, wanted: &str) -> anyhow::Result<()> {
        let name = self.find(wanted)?.to_owned();
        let hold = self.sites.get_mut(&name).and_then(|site| site.hold.as_mut());
        hold.with_context(|| format!("`{name}` is not held, so there is nothing to accept"))?.is_accepted =
            true;
        Ok(())
    }

    /// Writes the stored form.
    pub fn write_to(&self, out: &mut impl Write) -> std::io::Result<()> {
        serde_json::to_writer(
            &mut *out,
            &Head { format: FORMAT, sites: self.sites.len(), publication: self },
        )?;
        for entry in &self.sites {
            out.write_all(b"\n")?;
            serde_json::to_writer(&mut *out, &entry)?;
        }
        out.write_all(b"\n")
    }

    fn read_head(input: &mut impl BufRead) -> anyhow::Result<Head<Self>> {
        let head: Head<Self> = serde_json::from_str(&input.lines().next().context("it is empty")??)?;
        ensure!(head.format == FORMAT, "it has format {}, which this release does not know", head.format);
        Ok(head)
    }

    /// Reads only the timeline from the start of the stored form.
    pub fn read_timeline(mut input: impl BufRead) -> anyhow::Result<Timeline> {
        Ok(Self::read_head(&mut input)?.publication.timeline)
    }

    /// Reads the stored form.
    pub fn read_from(mut input: impl BufRead) -> anyhow::Result<Self> {
        let Head { sites, mut publication, .. } = Self::read_head(&mut input)?;
        for line in input.lines() {
            let (name, site) = serde_json::from_str(&line?)?;
            publication.sites.insert(name, site);
        }
        ensure!(publication.sites.len() == sites, "it lacks some of its {sites} sites");
        Ok(publication)
    }
}

fn rfc3339(unix_ms: u64) -> String {
    let time = chrono::DateTime::from_timestamp_millis(unix_ms.cast_signed()).unwrap_or_default();
    time.to_rfc3339_opts(chrono::SecondsFormat::Secs, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_is_a_host_with_its_port() {
        for (url, site) in [
            ("https://www.shop.example/p?next=http://other/", "shop.example"),
            ("http://me:a%40b@shop.example:8080/@me", "shop.example:8080"),
            ("http://[::1]:80?x", "[::1]:80"),
            ("", ""),
        ] {
            assert_eq!(site_of(url), site);
        }
    }

    #[test]
    fn a_recipe_covers_the_sites_whose_seeds_it_has_kept() {
        let recipe = |seeds: &str, max_pages| {
            let mut recipe = Recipe {
                budgets: [max_pages, None, None, None],
                first_site: Some("a".into()),
                ..Recipe::default()
            };
            for seed in seeds.split(' ') {
                recipe.seeds.entry(seed[..1].to_owned()).or_default().insert(seed.to_owned());
            }
            recipe
        };
        let last = recipe("a1 a2 b1", Some(10));
        for (seeds, max_pages, covered) in [
            ("b1 a2 a1", Some(10), "abx"),
            ("a1 a2 b1 b2 c1", None, "abx"),
            ("a1 b1", Some(20), "b"),
            ("a1 a2", Some(10), "a"),
            ("a1 a2 b1", Some(9), ""),
        ] {
            let sites =
                ["a", "b", "x"].into_iter().filter(|site| recipe(seeds, max_pages).covers(&last, site));
            assert_eq!(String::from_iter(sites), covered, "{seeds}");
        }
    }

    #[test]
    fn the_stored_form_is_read_whole_or_not_at_all() {
        let site = Site { mark: Some(u64::MAX), hold: Some(Box::default()), ..Site::default() };
        let sites = [("a".to_owned(), site), ("b".to_owned(), Site::default())].into();
        let publication = Publication { number: 2, upto: u64::MAX, sites, ..Publication::default() };
        let mut bytes = Vec::new();
        publication.write_to(&mut bytes).unwrap();
        assert_eq!(Publication::read_from(&bytes[..]).unwrap(), publication);
        for end in 0..bytes.len() - 1 {
            assert!(Publication::read_from(&bytes[..end]).is_err(), "{end}");
        }
    }
}
