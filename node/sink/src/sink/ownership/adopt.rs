//! Starts the ledger of an output directory that a release without one wrote, from what the data directory has recorded.

use std::path::Path;

use crate::sink::{
    Catalog, CommittedOffsets, Ledger, Result, files_below,
    pipeline::{batch::stream_tag, offset::Offset},
    warc,
};

/// Does nothing if `out` has a ledger. The caller holds its lock.
pub(crate) fn adopt_files(offsets: &CommittedOffsets, out: &Path) -> Result<()> {
    if Ledger::exists(out) {
        return Ok(());
    }
    let mut names = Vec::new();
    if let Some(committed) = offsets.load(warc::NAME)? {
        names = warc::later_files(out, &committed);
    }
    // All sinks of a crawl have the same stream.
    if let Some(offset) = Offset::load_all(offsets.dir())?.first() {
        let tag = stream_tag(offset.state.stream);
        let rules = Catalog::new(offsets.dir()).rules()?;
        let items = rules.iter().map(|rule| format!("parquet/items/{rule}"));
        for folder in items.chain(["parquet/pages".to_owned(), "rejected".to_owned()]) {
            let dir = out.join(&folder);
            for path in files_below(&dir)?.iter().filter(|path| path.parent() == Some(&dir)) {
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                if name.rsplit_once(&tag).is_some_and(|(_, rest)| is_end_of_batch_name(rest)) {
                    names.push(format!("{folder}/{name}"));
                }
            }
        }
    }
    Ledger::adopt(out, names)
}

/// Numbers and a version of the rules, or the name of a sink. A renamed copy has something else.
fn is_end_of_batch_name(rest: &str) -> bool {
    let is_number = |part: &str| part.bytes().all(|byte| byte.is_ascii_hexdigit());
    match rest.strip_suffix(".parquet") {
        Some(stem) => stem.trim_end_matches("-changes").split('-').all(is_number),
        None => rest.ends_with(".jsonl") && !rest.contains(' '),
    }
}
