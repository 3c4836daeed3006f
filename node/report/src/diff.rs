//! Diffs of texts. The library's code is generic and large, so it is compiled here alone.

use std::time::Duration;

use similar::TextDiff;

/// After this time, the diff of a page is no longer the shortest possible.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// A unified diff without a header, and with one line of context.
pub(crate) fn of_pages(old: &str, new: &str) -> String {
    TextDiff::configure()
        .timeout(PAGE_TIMEOUT)
        .diff_lines(old, new)
        .unified_diff()
        .context_radius(1)
        .to_string()
}

/// A unified diff, as `patch` reads it.
pub fn of_files(old_name: &str, old: &str, new_name: &str, new: &str) -> String {
    TextDiff::from_lines(old, new).unified_diff().header(old_name, new_name).to_string()
}
