//! Gives the sinks of a job new addresses, credentials or batch settings. A core.

use anyhow::{Context as _, ensure};
use dolomedes_options::JobOptions;

use super::spec::Spec;
use crate::sink::SinkConfig;

/// The job's `--sink` values, with each of `changed` in place of the one that has the same data. The set of sinks cannot
/// change, because a new one would lack the earlier records and a removed one the later ones.
pub fn replace_sinks(options: &JobOptions, changed: &[String]) -> anyhow::Result<Vec<String>> {
    let parse = |sink: &[String]| SinkConfig::parse(&JobOptions { sink: sink.to_vec(), ..options.clone() });
    let (old, mut sinks) = (parse(&options.sink)?.specs, options.sink.clone());
    let names = || old.iter().map(|spec| spec.name.as_str()).collect::<Vec<_>>().join(", ");
    ensure!(!old.is_empty(), "the job has no --sink, and none can be added; submit a new job");
    for (new, text) in parse(changed)?.specs.iter().zip(changed) {
        let find = |same: fn(&Spec, &Spec) -> bool| old.iter().position(|old| same(old, new));
        let at = find(|old, new| old.name == new.name)
            .or_else(|| find(|old, new| old.identity == new.identity))
            .with_context(|| {
                format!(
                    "--sink `{}` replaces none of the job's sinks ({}); its database or bucket and its prefix must stay \
                     the same, and so must its address if another sink has the same database",
                    new.name,
                    names()
                )
            })?;
        ensure!(
            (old[at].pages, old[at].items) == (new.pages, new.items),
            "--sink `{}`: `only` cannot change; give it as in `dolomedes job show --json`",
            new.name
        );
        sinks[at].clone_from(text);
    }
    Ok(sinks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sink_replaces_the_one_with_the_same_data() {
        for (stored, changed, expected) in [
            ("csv clickhouse://u:old@a/db", "clickhouse://u:new@b/db", Ok("csv clickhouse://u:new@b/db")),
            ("s3://b/p csv", "s3://b/p?interval=1s", Ok("s3://b/p?interval=1s csv")),
            (
                "clickhouse://a/db clickhouse://b/db",
                "clickhouse://u:p@b/db",
                Ok("clickhouse://a/db clickhouse://u:p@b/db"),
            ),
            ("clickhouse://a/db clickhouse://b/db", "clickhouse://c/db", Err("replaces none")),
            ("clickhouse://a/db", "clickhouse://u:secret@a/other", Err("replaces none")),
            ("clickhouse://a/db", "clickhouse://a/db?only=pages", Err("`only` cannot change")),
            ("", "csv", Err("has no --sink")),
        ] {
            let list = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
            let options =
                JobOptions { sink: list(stored), rules_text: Some(String::new()), ..JobOptions::default() };
            match (replace_sinks(&options, &list(changed)).map_err(|error| format!("{error:#}")), expected) {
                (Ok(sinks), Ok(expected)) => assert_eq!(sinks, list(expected)),
                (Err(error), Err(says)) => {
                    assert!(error.contains(says) && !error.contains("secret"), "{error}")
                }
                (found, _) => panic!("{stored} + {changed}: {found:?}"),
            }
        }
    }
}
