//! Tells a path from a start URL without a scheme, so that `README.md` is not taken for a host in Moldova.

use std::path::Path;

use anyhow::anyhow;

use super::Usage;

/// Whether an argument names a file or a directory of this machine.
pub(super) fn is_path(argument: &str) -> bool {
    let path = Path::new(argument);
    if argument.contains("://") || argument.starts_with("//") {
        return false;
    }
    if ["/", "./", "../"].iter().any(|start| argument.starts_with(start)) || path.is_file() {
        return true;
    }

    // People name the directory of a crawl or a copy after its site.
    let first = argument.split('/').next().unwrap_or_default();
    let may_be_host = first == "localhost" || first.contains(['.', ':']) && !first.starts_with('.');
    let is_copy = Path::new(first).join(".dolomedes").exists();
    path.is_dir() && (!may_be_host || !is_copy && path.join("index.html").exists())
}

/// For the commands that read no files.
pub(super) fn refuse(arguments: &[String]) -> Result<(), Usage> {
    for argument in arguments {
        if is_path(argument) {
            return Err(Usage(anyhow!(
                "`{0}` is a path, but a URL is needed; write https:// before a host name, pass a list of URLs with --seeds, or check a built site with `dolomedes check {0}`",
                argument.escape_debug()
            )));
        }
        if !argument.contains("://") && Path::new(argument).is_dir() {
            dolomedes_telemetry::notice!(
                "note: `{argument}` is read as https://{argument}, although a directory has that name"
            );
        }
    }
    Ok(())
}
