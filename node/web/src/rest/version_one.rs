//! Rewrites the options of Firecrawl's version 1 as those of version 2. A core.

use serde_json::{Value, json};

use super::{error::Error, options::Options};

/// No site has deeper paths, and the pattern for them would be large.
const MAX_PATH_DEPTH: u64 = 50;

pub(super) fn rename_options(options: &mut Options) -> Result<(), Error> {
    let skips = options.flag("ignoreSitemap")?;
    if options.flag("sitemapOnly")? {
        options.0.insert("sitemap".into(), "only".into());
    } else if skips {
        options.0.insert("sitemap".into(), "skip".into());
    }
    if options.flag("allowBackwardLinks")? {
        options.0.insert("crawlEntireDomain".into(), Value::Bool(true));
    }
    // It counts the segments of a path, and not links.
    if let Some(depth) = options.take::<u64>("maxDepth")?.filter(|depth| *depth < MAX_PATH_DEPTH) {
        let origin =
            if options.0.get("regexOnFullURL") == Some(&Value::Bool(true)) { "https?://[^/]+" } else { "" };
        let mut patterns = options.list("excludePaths")?;
        patterns.push(format!("^{origin}(/[^/?]+){{{}}}", depth + 1));
        options.0.insert("excludePaths".into(), json!(patterns));
    }
    Ok(())
}
