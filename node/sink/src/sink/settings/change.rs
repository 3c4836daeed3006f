//! Changes the sinks of a job. A core.

use anyhow::{Context as _, ensure};
use dolomedes_options::JobOptions;

use super::spec::Spec;
use crate::sink::SinkConfig;

fn parse(options: &JobOptions, sinks: &[String]) -> anyhow::Result<Vec<Spec>> {
    Ok(SinkConfig::parse(&JobOptions { sink: sinks.to_vec(), ..options.clone() })?.specs)
}

fn names(specs: &[Spec]) -> String {
    if specs.is_empty() {
        return "it has none".to_owned();
    }
    Vec::from_iter(specs.iter().map(|spec| spec.name.as_str())).join(", ")
}

fn kind(spec: &Spec) -> &str {
    spec.name.split([':', '?']).next().unwrap_or_default()
}

/// The position of the sink that has the same data as `wanted`.
fn find(specs: &[Spec], wanted: &Spec) -> Option<usize> {
    let by_name = specs.iter().position(|spec| spec.name == wanted.name);
    by_name.or_else(|| specs.iter().position(|spec| spec.identity == wanted.identity))
}

/// The job's `--sink` values, with each of `changed` in place of the one that has the same data, and whether any is new. Unless
/// `adds_any`, a new one must be of a new kind, because it is more likely a mistyped address.
pub fn merge_sinks(
    options: &JobOptions,
    changed: &[String],
    adds_any: bool,
) -> anyhow::Result<(Vec<String>, bool)> {
    let old = parse(options, &options.sink)?;
    let mut sinks = options.sink.clone();
    let mut is_replaced = vec![false; old.len()];
    for (new, text) in parse(options, changed)?.iter().zip(changed) {
        let is_named = |at: &usize| old[*at].name == new.name;
        let Some(at) = find(&old, new).filter(|at| is_named(at) || !is_replaced[*at]) else {
            ensure!(
                adds_any || old.iter().all(|old| kind(old) != kind(new)),
                "--sink `{}` replaces none of the job's sinks ({}); its database or bucket and its prefix must stay the same, and \
                 so must its address if another sink has the same database; `job submit --apply` adds a second sink of one kind",
                new.name,
                names(&old)
            );
            sinks.push(text.clone());
            continue;
        };
        ensure!(
            (old[at].pages, old[at].items) == (new.pages, new.items),
            "--sink `{}`: `only` cannot change; give it as in `dolomedes job show --json`",
            new.name
        );
        sinks[at].clone_from(text);
        is_replaced[at] = true;
    }
    let has_new = sinks.len() > old.len();
    Ok((sinks, has_new))
}

/// Takes out the sink that `text` names. It needs no credentials.
pub fn remove_sink(options: &mut JobOptions, text: &str) -> anyhow::Result<()> {
    let old = parse(options, &options.sink)?;
    let wanted = Spec::parse(text, options)?;
    let at = old.iter().position(|spec| spec.name == wanted.name);
    let at = at.with_context(|| {
        format!("--remove-sink `{}` is none of the job's sinks ({})", wanted.name, names(&old))
    })?;
    options.sink.remove(at);
    Ok(())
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
            ("", "csv", Ok("csv")),
            ("csv clickhouse://a/db", "parquet", Ok("csv clickhouse://a/db parquet")),
        ] {
            let list = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
            let options =
                JobOptions { sink: list(stored), rules_text: Some(String::new()), ..JobOptions::default() };
            match (
                merge_sinks(&options, &list(changed), false).map_err(|error| format!("{error:#}")),
                expected,
            ) {
                (Ok((sinks, _)), Ok(expected)) => assert_eq!(sinks, list(expected)),
                (Err(error), Err(says)) => {
                    assert!(error.contains(says) && !error.contains("secret"), "{error}")
                }
                (found, _) => panic!("{stored} + {changed}: {found:?}"),
            }
        }
    }
}
