//! A job file: YAML with `name`, `seeds`, and the names of the flags as keys.

use std::path::Path;

use anyhow::{Context as _, bail};
use dolomedes_options::{
    JobOptions,
    document::{Document, read_text},
    file::{check_key, job_keys},
};
use serde::Deserialize;

/// Largest job file that is read, in bytes: room for 100,000 seeds.
const MAX_FILE: u64 = 16 << 20;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct JobFile {
    pub name: Option<String>,
    pub seeds: Vec<String>,
    #[serde(flatten)]
    pub options: JobOptions,
    /// For locating later errors.
    #[serde(skip)]
    pub document: Document,
}

/// Reads the job file `path`.
pub(super) fn read(path: &Path) -> anyhow::Result<JobFile> {
    let place = path.display();
    let text = read_text(path, MAX_FILE).with_context(|| format!("cannot read the job file `{place}`"))?;
    parse(&text).with_context(|| format!("in the job file `{place}`"))
}

fn parse(text: &str) -> anyhow::Result<JobFile> {
    // To YAML, these characters start an alias or are reserved.
    let is_bare =
        |line: &str| line.strip_prefix("schedule:").is_some_and(|value| value.trim().starts_with(['*', '@']));
    if let Some(line) = text.lines().position(is_bare) {
        bail!("line {}: put the schedule in quotes, as in `schedule: '*/5 * * * *'`", line + 1);
    }
    let document = Document::yaml(text)?;
    let known = [vec!["name".to_owned(), "seeds".to_owned()], job_keys()].concat();
    let file = document.parse(|key| check_key(key, &known))?;
    Ok(JobFile { document, ..file })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_file_has_a_name_seeds_and_the_names_of_the_flags() {
        let file = parse(
            "name: docs\nseeds:\n  - http://a/\n  - b.test\nmax-depth: 3\nexclude: ['\\.pdf$']\nwarc: true\n",
        )
        .unwrap();
        assert_eq!((file.name.as_deref(), file.seeds.len()), (Some("docs"), 2));
        assert_eq!((file.options.max_depth, file.options.warc), (Some(3), true));
        assert_eq!(file.options.exclude, [r"\.pdf$"]);
    }

    #[test]
    fn mistakes_are_named() {
        for (text, says) in [
            ("max-dept: 3", "did you mean `max-depth`?"),
            ("out: x", "unknown key `out`"),
            ("seeds: 7", "`seeds`"),
            ("max-pages: many", "invalid type"),
            ("- a", "expected"),
            ("a: [", "line 1"),
            ("name: x\nschedule: */5 * * * *", "line 2: put the schedule in quotes"),
            ("name: x\n\ndelay: soon", "line 3, key `delay`"),
            ("name: x\nseed: a", "line 2: unknown key `seed`; did you mean `seeds`?"),
            ("header:\n  - Cookie: secret", "quoted strings"),
            ("header: ['Cookie: secret']\nwarc: [", "line 2"),
        ] {
            let error = format!("{:#}", parse(text).unwrap_err());
            assert!(error.contains(says) && !error.contains("secret"), "{text}: {error}");
        }
    }

    #[test]
    fn units_and_switches_are_accepted() {
        let options =
            parse("delay: \"0\"\nretry-delay: 3s\nmax-bytes: 2 kB\ntraps: off\nexclude:\n").unwrap().options;
        assert_eq!(
            (options.delay, options.retry_delay, options.max_bytes),
            (Some(0), Some(3_000), Some(2_000))
        );
        assert_eq!(options.traps, Some(dolomedes_options::Switch::Off));
    }
}
