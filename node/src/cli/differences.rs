//! Shows what a change does to a crawl or job.

use std::io::Write as _;

use anyhow::Context as _;
use dolomedes_crawl::config::difference::Difference;

use super::Exit;

/// A paragraph for each option.
pub(super) fn text(differences: &[Difference]) -> String {
    if differences.is_empty() {
        return "no difference".to_owned();
    }
    Vec::from_iter(differences.iter().map(Difference::to_string)).join("\n")
}

/// The result of `--dry-run`.
pub(super) fn print(differences: &[Difference], json: bool) -> anyhow::Result<Exit> {
    let output = if json {
        serde_json::json!({"dry_run": true, "differences": differences}).to_string()
    } else {
        text(differences) + "\nnothing was changed, because of --dry-run"
    };
    writeln!(std::io::stdout(), "{output}").context("cannot write to standard output")?;
    Ok(Exit::Done)
}
