//! Reads the options file: TOML with flag names as keys. An unknown key is an error with a hint, so that a
//! misspelt budget is never silently ignored.

use std::path::Path;

use anyhow::{Context as _, bail};
use clap::Args as _;

use super::{
    document::{Document, read_text},
    options::{CrawlOptions, JobOptions},
    redact,
};

/// Largest options file that is read, in bytes.
const MAX_FILE: u64 = 1 << 20;
/// Flags that are not allowed in a file.
const FLAGS_ONLY: [&str; 7] = ["config", "fresh", "refresh", "retry-failed", "json", "quiet", "hosts"];

/// The options in the TOML file `path`, and the document for locating later errors.
pub fn load(path: &Path) -> anyhow::Result<(CrawlOptions, Document)> {
    let place = path.display();
    let text =
        read_text(path, MAX_FILE).with_context(|| format!("cannot read the options file `{place}`"))?;
    parse(&text).with_context(|| format!("in the options file `{place}`"))
}

fn parse(text: &str) -> anyhow::Result<(CrawlOptions, Document)> {
    let document = Document::toml(text)?;
    let known = known_keys(CrawlOptions::augment_args(clap::Command::new("crawl")));
    let options = document.parse(|key| {
        if FLAGS_ONLY.contains(&key) {
            bail!("`{key}` can only be given as a flag, --{key}");
        }
        check_key(key, &known)
    })?;
    Ok((options, document))
}

/// The names of all job options.
pub fn job_keys() -> Vec<String> {
    known_keys(JobOptions::augment_args(clap::Command::new("job")))
}

/// Refuses a key that is not in `known`, and suggests the closest one.
pub fn check_key(key: &str, known: &[String]) -> anyhow::Result<()> {
    if known.iter().any(|name| name == key) {
        return Ok(());
    }
    let key = redact::excerpt(key);
    let nearest = known
        .iter()
        .map(|name| (strsim::jaro_winkler(name, &key.to_lowercase().replace('_', "-")), name))
        .filter(|(likeness, _)| *likeness > 0.75)
        .max_by(|a, b| a.0.total_cmp(&b.0));
    match nearest {
        Some((_, name)) => bail!("unknown key `{key}`; did you mean `{name}`?"),
        None => bail!("unknown key `{key}`; the keys are: {}", known.join(", ")),
    }
}

fn known_keys(of: clap::Command) -> Vec<String> {
    of.get_arguments()
        .map(|arg| arg.get_long().map_or_else(|| arg.get_id().to_string(), str::to_owned))
        .filter(|name| !FLAGS_ONLY.contains(&name.as_str()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{JobOptions, MergeDefaults as _};

    #[test]
    fn reads_the_names_of_the_flags() {
        let (options, _) = parse("urls = ['http://a/']\nmax-pages = 7\nscope = 'domain'\nallow-net = ['10.0.0.0/8']\nhttp = '2'\nresolve = ['*.x=127.0.0.1']").unwrap();
        assert_eq!(options.job.max_pages, Some(7));
        assert_eq!(options.urls, ["http://a/"]);
        assert_eq!(options.job.network.resolve[0].pattern, "*.x");
    }

    #[test]
    fn unknown_keys_are_refused_with_a_hint() {
        for (text, hint) in [
            ("max-page = 1", "did you mean `max-pages`?"),
            ("max_pages = 1", "did you mean `max-pages`?"),
            ("zzz = 1", "the keys are: urls, data-dir"),
            ("fresh = true", "only be given as a flag"),
            ("max-pages = 'many'", "invalid type"),
            ("max-pages = -1", "invalid value"),
            ("= 3", "TOML parse error"),
        ] {
            let message = format!("{:#}", parse(text).unwrap_err());
            assert!(message.contains(hint), "{text}: {message}");
        }
    }

    #[test]
    fn flags_override_the_file() {
        let (file, _) = parse("max-pages = 7\nper-host = 3\ninclude = ['a']").unwrap();
        let job = JobOptions { max_pages: Some(1), include: vec!["b".into()], ..Default::default() };
        let both = CrawlOptions { job, ..Default::default() }.or_else_from(file).job;
        assert_eq!((both.max_pages, both.per_host, both.include), (Some(1), Some(3), vec!["b".to_owned()]));
    }

    #[test]
    fn units_quoted_numbers_and_single_items_are_accepted() {
        let typed = "delay = '2s'\nmax-body = '1KiB'\nwarc-size = '2GiB'\nmax-pages = '7'\nhttp = 2\ninclude = 'a'\ntraps = false";
        let plain = "delay = 2000\nmax-body = 1024\nwarc-size = 2048\nmax-pages = 7\nhttp = '2'\ninclude = ['a']\ntraps = 'off'";
        assert_eq!(parse(typed).unwrap().0, parse(plain).unwrap().0);
    }
}
