//! Finds the pages that have each broken link, from the `link_ids` of their records.

use std::collections::{HashMap, HashSet};

use dolomedes_results::{Lines, States, record::LinkIds};

use super::{List, Page, hash, is_answer};

const MAX_HOPS: usize = 32;

/// Gives each of `broken` up to `limit` referrers.
pub(super) fn add(broken: &mut [Page], file: &Lines, latest: &States, limit: usize) -> anyhow::Result<()> {
    if broken.is_empty() {
        return Ok(());
    }
    let rows: HashMap<u64, usize> = broken.iter().map(|page| hash(&page.url)).zip(0..).collect();
    let mut targets = Vec::new();
    let mut redirects = HashMap::new();
    file.each_record(|place, record| {
        let url = hash(&record.url);
        if is_answer(latest, place, &record) && (rows.contains_key(&url) || record.redirect_to.is_some()) {
            targets.extend(LinkIds::id_of(&record.trace_id).map(|id| (id, url)));
            redirects.extend(record.redirect_to.map(|target| (url, hash(&target))));
        }
    })?;

    let mut row_of_id = HashMap::new();
    for (id, url) in targets {
        let mut chain = std::iter::successors(Some(url), |url| redirects.get(url).copied()).take(MAX_HOPS);
        if let Some(row) = chain.find_map(|url| rows.get(&url)) {
            row_of_id.insert(id, *row);
        }
    }

    file.each_record(|place, record| {
        if !is_answer(latest, place, &record) {
            return;
        }
        for row in record.link_ids.iter().filter_map(|id| row_of_id.get(id)).collect::<HashSet<_>>() {
            let list = broken[*row].referrers.get_or_insert_with(|| List { total: 0, rows: Vec::new() });
            list.total += 1;
            if list.rows.len() < limit {
                list.rows.push(record.url.clone());
            }
        }
    })?;
    Ok(())
}
