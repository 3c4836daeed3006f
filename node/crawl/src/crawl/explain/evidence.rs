//! What the files of a crawl say about one URL. They are read from start to end, and may be growing.

use std::path::{Path, PathBuf};

use dolomedes_document::url::AsWritten as _;
use dolomedes_results::{Lines, Record};
use dolomedes_sink::{part::split_kept, record::SkippedLink, sink::SkipLog};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::links::actions;

/// The lines about one URL.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Evidence {
    /// The latest record, without its content.
    pub(super) record: Option<Value>,
    /// The last skipped link for each reason, the latest first.
    pub(super) skips: Vec<SkippedLink<'static>>,
    /// What could not be searched.
    pub gaps: Vec<String>,
}

impl Evidence {
    /// Searches one node's `records`, each from an offset, for the canonical `url`. `sinks` has the committed offsets.
    pub fn search(sinks: &Path, records: &[(PathBuf, u64)], url: &str) -> anyhow::Result<Self> {
        let mut found = Self::default();
        for (path, offset) in records {
            each_line(path, *offset, url, "", |line| {
                if let Ok(Value::Object(mut record)) = serde_json::from_slice(line) {
                    record.remove("content");
                    found.add_record(record.into());
                }
            })?;
        }
        // An action is stored without its tokens.
        let parsed = url::Url::parse_as_written(url).ok();
        let bare = url.split('?').next().unwrap_or_default();
        each_line(&SkipLog::path(sinks), 0, bare, "?", |line| {
            let skip = serde_json::from_slice::<SkippedLink<'static>>(line).ok();
            let wanted = |skip: &SkippedLink<'_>| {
                skip.url == url
                    || parsed.as_ref().is_some_and(|url| skip.url == actions::shown(url, skip.reason))
            };
            skip.filter(wanted).into_iter().for_each(|skip| found.add_skip(skip));
        })?;
        Ok(found)
    }

    /// Adds what another node has found.
    pub fn merge(&mut self, other: Self) {
        other.record.into_iter().for_each(|record| self.add_record(record));
        other.skips.into_iter().rev().for_each(|skip| self.add_skip(skip));
        self.gaps.extend(other.gaps);
    }

    fn add_record(&mut self, record: Value) {
        let rank = |record: &Value| Record::deserialize(record).ok().map(|record| record.event(0).rank);
        if self.record.as_ref().is_none_or(|last| rank(last) <= rank(&record)) {
            self.record = Some(record);
        }
    }

    fn add_skip(&mut self, skip: SkippedLink<'static>) {
        self.skips.retain(|known| known.reason != skip.reason);
        self.skips.insert(0, skip);
    }
}

/// Visits the lines whose first key is `url`, with the value `start` or one that continues with a character of `or_then`. A missing file has none.
fn each_line(
    path: &Path,
    offset: u64,
    start: &str,
    or_then: &str,
    mut visit: impl FnMut(&[u8]),
) -> anyhow::Result<()> {
    let mut prefix = format!(r#"{{"url":{}"#, Value::from(start));
    prefix.pop();
    if !path.try_exists()? {
        return Ok(());
    }

    let lines = Lines::open(path)?;
    let mut reader = lines.from(offset);
    while let Some(line) = reader.next_line()? {
        let (_, json) = split_kept(line.text);
        let next = json.strip_prefix(prefix.as_bytes()).and_then(|rest| rest.first());
        if next.is_some_and(|next| *next == b'"' || or_then.as_bytes().contains(next)) {
            visit(json);
        }
    }
    Ok(())
}
