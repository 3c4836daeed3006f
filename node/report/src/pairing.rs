//! Finds the rows that a round has only given another id: those of products that were renamed or moved, or of rules that have got
//! a new name or key.

use std::collections::{BTreeMap, HashMap};

use dolomedes_results::{Item, Lines, page_key, publication::site_of};
use serde_json::Value;

/// The places of a row's old and new line.
type Version = (Option<u64>, Option<u64>);

/// What two lines may have in common, the strongest first.
#[derive(Clone, Copy, PartialEq)]
enum Evidence {
    Field(&'static str),
    PageAndName,
    /// A listing may lose one entry and gain another, so this counts only after a change of the rules.
    Page,
}

const EVIDENCE: [Evidence; 4] =
    [Evidence::Field("sku"), Evidence::Field("gtin"), Evidence::PageAndName, Evidence::Page];

/// A row that is gone or new.
struct Candidate {
    /// Its position among the versions.
    at: usize,
    /// The hashes of its rule, of the version of the rules, and of each piece of [`EVIDENCE`].
    rule: u64,
    rules_version: u64,
    evidence: [Option<u64>; 4],
}

fn hash(text: &str) -> u64 {
    page_key(text) as u64
}

impl Candidate {
    fn read(lines: &Lines, at: usize, place: u64) -> anyhow::Result<Self> {
        let text = lines.text_at(place)?;
        let item = Item::parse(&text)?;
        let fields: BTreeMap<String, Value> = item.fields()?;
        let field = |name: &str| fields.get(name).filter(|value| !value.is_null() && *value != "");
        let evidence = EVIDENCE.map(|evidence| {
            Some(hash(&match evidence {
                Evidence::Field(name) => format!("{} {}", site_of(&item.url), field(name)?),
                Evidence::PageAndName => format!("{} {}", item.url, field("name").or(field("title"))?),
                Evidence::Page => item.url.to_string(),
            }))
        });
        Ok(Self { at, rule: hash(&item.rule), rules_version: hash(&item.rules_version), evidence })
    }
}

/// By their `nth` evidence, the candidates that are the only ones with it. Any other has `None`.
fn unique(candidates: &[Candidate], nth: usize) -> HashMap<u64, Option<&Candidate>> {
    let mut found = HashMap::new();
    for candidate in candidates {
        if let Some(evidence) = candidate.evidence[nth] {
            found.entry(evidence).and_modify(|only| *only = None).or_insert(Some(candidate));
        }
    }
    found
}

/// Joins each row that is gone with the new one that takes its place, if there is exactly one.
pub(crate) fn pair(lines: &Lines, versions: &mut [Version]) -> anyhow::Result<()> {
    if !versions.iter().any(|(old, _)| old.is_none()) || !versions.iter().any(|(_, new)| new.is_none()) {
        return Ok(());
    }
    let (mut gone, mut new) = (Vec::new(), Vec::new());
    for (at, version) in versions.iter().enumerate() {
        match *version {
            (Some(place), None) => gone.push(Candidate::read(lines, at, place)?),
            (None, Some(place)) => new.push(Candidate::read(lines, at, place)?),
            _ => {}
        }
    }

    for (nth, evidence) in EVIDENCE.into_iter().enumerate() {
        let successors = unique(&new, nth);
        for (shared, old) in unique(&gone, nth) {
            let (Some(old), Some(Some(new))) = (old, successors.get(&shared)) else { continue };
            let has_new_rules = old.rules_version != new.rules_version;
            let has_other_sku = old.evidence[0].zip(new.evidence[0]).is_some_and(|(old, new)| old != new);
            if has_new_rules || old.rule == new.rule && evidence != Evidence::Page && !has_other_sku {
                versions[new.at].0 = versions[old.at].0.take();
            }
        }
        gone.retain(|old| versions[old.at].0.is_some());
        new.retain(|new| versions[new.at].0.is_none());
    }
    Ok(())
}
