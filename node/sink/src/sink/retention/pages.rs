//! Finds the cutoff in pages.jsonl, and the earlier records that still count.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap},
    io::{BufRead as _, Write as _},
};

use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_128;

use super::{Keep, Log, Progress, Staged, unix_ms};

#[derive(Deserialize)]
struct Record<'a> {
    #[serde(borrow)]
    url: Cow<'a, str>,
    /// Tells the requests to one URL apart.
    trace_id: &'a str,
    status: Option<u16>,
    error: Option<&'a str>,
    change: Option<&'a str>,
    fetched_at: &'a str,
    /// The first has no number.
    round: Option<u64>,
}

/// The line numbers of a request's latest records, or 0. The PostgreSQL sink keeps the same rows.
#[derive(Default)]
struct Latest {
    any: u64,
    /// A 304 refers to it.
    served: u64,
    /// It has the content, which an `unchanged` record or a temporary redirect may lack.
    changed: u64,
    /// While the request still fails, the report compares this with the changes of its referrer.
    first_failure: u64,
}

impl Latest {
    fn add(&mut self, number: u64, record: &Record<'_>) {
        if record.error.is_some() && self.first_failure == 0 {
            self.first_failure = number;
        }
        if record.change == Some("gone") {
            *self = Self { first_failure: self.first_failure, ..Self::default() };
        } else if matches!(record.status, Some(404 | 410)) {
            self.any = 0;
        } else {
            self.any = number;
            if record.error.is_none() && record.status != Some(304) {
                self.served = number;
                if record.change != Some("unchanged") && !matches!(record.status, Some(302 | 303 | 307)) {
                    self.changed = number;
                }
            }
        }
    }
}

/// The start of the oldest round that stays; `None` if that is the first.
pub(super) fn cutoff(
    log: &Log,
    keep: Keep,
    now_ms: u64,
    progress: Progress<'_>,
) -> anyhow::Result<Option<u64>> {
    let mut rounds = BTreeMap::new();
    for (number, line) in (1..).zip(log.read(log.len())?.split(b'\n')) {
        let line = line?;
        let record: Record<'_> = log.parse(number, &line)?;
        let time = unix_ms(record.fetched_at)?;
        let (start, end) = rounds.entry(record.round.unwrap_or(1)).or_insert((time, time));
        *start = time.min(*start);
        *end = time.max(*end);
        progress(number);
    }

    let last = rounds.keys().next_back().copied().unwrap_or(0);
    rounds.retain(|round, (_, end)| match keep {
        Keep::Rounds(count) => last - round < count.get(),
        Keep::Age(age_ms) => *round == last || now_ms.saturating_sub(*end) <= age_ms,
    });
    if rounds.contains_key(&1) {
        return Ok(None);
    }
    Ok(rounds.values().map(|(start, _)| *start).min())
}

pub(super) fn stage<'l>(log: &'l Log, old_bytes: u64, progress: Progress<'_>) -> anyhow::Result<Staged<'l>> {
    let mut requests = HashMap::<u128, Latest>::new();
    let mut kept = Vec::new();
    let mut offset = 0;
    for (number, line) in (1..).zip(log.read(log.len())?.split(b'\n')) {
        let line = line?;
        let record: Record<'_> = log.parse(number, &line)?;
        let key = xxh3_128([record.trace_id, &record.url].concat().as_bytes());
        if offset < old_bytes {
            requests.entry(key).or_default().add(number, &record);
        } else if record.error.is_some()
            && let Some(latest) = requests.get_mut(&key).filter(|it| it.first_failure > 0)
        {
            kept.push(std::mem::take(&mut latest.first_failure));
        }
        offset += line.len() as u64 + 1;
        progress(number);
    }
    kept.extend(requests.into_values().flat_map(|it| [it.any, it.served, it.changed]));
    kept.sort_unstable();

    log.stage(old_bytes, |out| {
        for (number, line) in (1..).zip(log.read(old_bytes)?.split(b'\n')) {
            let line = line?;
            if kept.binary_search(&number).is_ok() {
                out.write_all(&line)?;
                out.write_all(b"\n")?;
            }
        }
        Ok(())
    })
}
