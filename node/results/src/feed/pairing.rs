//! Finds the rows that a round has only given another id: those of products that were renamed or moved, or of rules that have got
//! a new name or key.

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;

use super::compare::Delta;
use crate::{Item, Lines, page_key, publication::site_of};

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
    /// Its position among the deltas.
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
pub(super) fn pair(lines: &Lines, deltas: &mut [Delta]) -> anyhow::Result<()> {
    if deltas.iter().all(|delta| delta.old.is_some()) || deltas.iter().all(|delta| delta.new.is_some()) {
        return Ok(());
    }
    let (mut gone, mut new) = (Vec::new(), Vec::new());
    for (at, delta) in deltas.iter().enumerate() {
        match (delta.old, delta.new) {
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
                deltas[new.at].old = deltas[old.at].old.take();
            }
        }
        gone.retain(|old| deltas[old.at].old.is_some());
        new.retain(|new| deltas[new.at].old.is_none());
    }
    Ok(())
}
