//! Finds the pages that have each broken link, from the `link_ids` of their records.

use std::collections::{HashMap, HashSet};

use dolomedes_sink::record::LinkIds;

use super::{
    List, Page,
    records::{JsonLines, Record, hash},
};

const MAX_HOPS: usize = 32;

/// Gives each of `broken` up to `limit` referrers. `latest` has the offsets of the records that count.
pub(super) fn add(
    broken: &mut [Page],
    file: &mut JsonLines,
    latest: &HashMap<u64, u64>,
    limit: usize,
) -> anyhow::Result<()> {
    if broken.is_empty() {
        return Ok(());
    }
    let rows: HashMap<u64, usize> = broken.iter().map(|page| hash(&page.url)).zip(0..).collect();
    let mut targets = Vec::new();
    let mut redirects = HashMap::new();
    file.each(|offset, record: Record| {
        let url = hash(&record.url);
        if latest.get(&record.key()) == Some(&offset)
            && (rows.contains_key(&url) || record.redirect_to.is_some())
        {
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

    file.each(|offset, record: Record| {
        if latest.get(&record.key()) != Some(&offset) {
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
