//! Works out what `job update` and `job submit --apply` do to a job's spec. A core.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use dolomedes_crawl::{
    config::{
        difference::{Difference, EXCLUSION_REMOVED, SINK_ADDED, SINK_REMOVED, without},
        resolve,
        retired::retire,
    },
    middleware::spec::refuse_files,
};
use dolomedes_document::url::scope::{Scope, ScopeKind};
use dolomedes_netproto::wire::ext::ChangeJobRequest;
use dolomedes_options::{JobOptions, declaration::updatable, redact};
use dolomedes_sink::sink::{merge_sinks, remove_sink};
use serde_json::{Map, Value};

use super::spec::{Spec, format_of, set_options};

/// The options that cannot be unset: sinks and exclusions are removed one by one, and the default of copies depends on the cluster.
pub const NOT_UNSETTABLE: [&str; 3] = ["sink", "exclude", "copies"];

/// Changed options by name. A null restores the default.
pub struct Changes(Map<String, Value>);

impl Changes {
    /// Reads a JSON object, and refuses the options that cannot be updated.
    pub fn parse(json: &str) -> anyhow::Result<Self> {
        let changes: Map<String, Value> =
            serde_json::from_str(json).context("the options are not a JSON object")?;
        let names = Vec::from_iter(updatable().map(|(name, _)| name));
        for (key, value) in &changes {
            ensure!(
                names.contains(key),
                "`{}` cannot be updated; these options can: {}",
                redact::excerpt(key),
                names.join(", ")
            );
            ensure!(
                !(value.is_null() && NOT_UNSETTABLE.contains(&key.as_str())),
                "`{key}` cannot be unset; give another value, or use --remove-sink or --remove-exclude"
            );
            ensure!(
                key == "exclude" || !value.to_string().contains("REDACTED"),
                "`{key}` contains REDACTED, which only hides a secret in the output; give the real value"
            );
        }
        Ok(Self(changes))
    }

    /// The changed options alone.
    pub fn given(&self) -> anyhow::Result<JobOptions> {
        let mut given = self.0.clone();
        given.retain(|_, value| !value.is_null());
        Spec::options(&serde_json::to_string(&given)?)
    }

    /// Sinks and headers replace their counterparts, because a user cannot read the secrets of the others to repeat them.
    /// Exclusions are added. Any other option is replaced.
    fn apply(&self, old: &JobOptions) -> anyhow::Result<JobOptions> {
        let given = self.given()?;
        refuse_files(&given.network.middleware)?;
        let mut merged = set_options(old)?;
        merged.extend(self.0.clone());
        merged.retain(|_, value| !value.is_null());
        let mut new = Spec::options(&serde_json::to_string(&merged)?)?;

        new.sink = merge_sinks(old, &given.sink, false)?.0;
        new.exclude = [old.exclude.clone(), without(&given.exclude, &old.exclude)].concat();
        if !given.network.header.is_empty() {
            let name = |line: &str| line.split(':').next().unwrap_or_default().trim().to_ascii_lowercase();
            let is_kept = |line: &&String| given.network.header.iter().all(|given| name(given) != name(line));
            new.network.header =
                old.network.header.iter().filter(is_kept).chain(&given.network.header).cloned().collect();
        }
        Ok(new)
    }
}

/// A job's spec after a request, and what that changes.
pub(crate) struct Change {
    pub spec: Spec,
    pub differences: Vec<Difference>,
    /// The cluster version that it needs, and what needs it.
    pub since: Option<(u32, String)>,
}

impl Change {
    pub(crate) fn new(old: &Spec, request: &ChangeJobRequest) -> anyhow::Result<Self> {
        let mut spec = if request.is_whole { replaced(old, request)? } else { edited(old, request)? };
        let mut removed = without(&old.seeds, &spec.seeds);
        for seed in &request.remove_seeds {
            removed.push(resolve::seed(seed)?.into());
        }
        let removed = without(&removed, &spec.seeds);
        removed.iter().for_each(|seed| retire(&mut spec.history.retired, seed));
        ensure!(
            !spec.roots().is_empty(),
            "the job would have no seed left; add another, or pause or delete the job"
        );

        let mut change = Self { spec, differences: Vec::new(), since: None };
        let added = without(&change.spec.seeds, &old.seeds);
        let mut seeds = Difference::of_seeds(&removed, &added, &change.spec.retired());
        // It may still be a seed that was added later, or the target of a seed's redirect.
        let known = Vec::from_iter(old.roots().iter().map(|seed| redact::url(seed)));
        if let Some(unknown) = seeds.removed.iter().find(|seed| !request.is_whole && !known.contains(seed)) {
            seeds
                .notes
                .push(format!("{unknown} is none of the seeds that `job show` lists; check its spelling"));
        }
        change.add(seeds);
        if change.spec.ca != old.ca {
            let notes = vec!["the certificates change".to_owned()];
            change.add(Difference { option: "ca-file".to_owned(), notes, ..Default::default() });
        }
        change.compare_options(old)?;

        let spec = &mut change.spec;
        spec.version = format_of(&spec.options)?;
        Ok(change)
    }

    fn add(&mut self, difference: Difference) {
        if !difference.is_empty() {
            self.differences.push(difference);
        }
    }

    fn compare_options(&mut self, old: &Spec) -> anyhow::Result<()> {
        let (before, after) = (set_options(&old.options)?, set_options(&self.spec.options)?);
        let shown = |spec: &Spec| set_options(&spec.clone().redacted().options);
        let (shown_before, shown_after) = (shown(old)?, shown(&self.spec)?);

        let mut refused = Vec::new();
        for name in BTreeSet::from_iter(before.keys().chain(after.keys())) {
            if before.get(name) == after.get(name) {
                continue;
            }
            let Some((_, since)) = updatable().find(|(option, _)| option == name) else {
                refused.push(format!("--{}", name.trim_end_matches("-text")));
                continue;
            };

            let mut difference =
                Difference::between(name, &values(shown_before.get(name)), &values(shown_after.get(name)));
            if difference.is_empty() {
                difference.notes.push("a secret in it changes, or the order of its values".to_owned());
            }
            let consequences = self.follow_lists(name, &old.options)?;
            difference.notes.extend(consequences.into_iter().map(str::to_owned));
            self.add(difference);
            self.since = self.since.take().max(Some((since, name.clone())));
        }
        ensure!(
            refused.is_empty(),
            "{} cannot change in a job that exists, so nothing was changed; repeat what `dolomedes job show --json` has, or choose \
             another --name",
            refused.join(", ")
        );
        Ok(())
    }

    /// Returns what a sink that is added or removed, or an exclusion that is removed, leads to.
    fn follow_lists(&mut self, option: &str, old: &JobOptions) -> anyhow::Result<Vec<&'static str>> {
        let new = &self.spec.options;
        let mut notes = Vec::new();
        if option == "exclude" && !without(&old.exclude, &new.exclude).is_empty() {
            notes.push(EXCLUSION_REMOVED);
            self.spec.history.write_again();
        } else if option == "sink" {
            let (all, has_new) = merge_sinks(old, &new.sink, true)?;
            if all.len() > new.sink.len() {
                notes.push(SINK_REMOVED);
            }
            if has_new {
                notes.push(SINK_ADDED);
                self.spec.history.write_again();
            }
        }
        Ok(notes)
    }

    pub(crate) fn has(&self, option: &str) -> bool {
        self.differences.iter().any(|difference| difference.option == option)
    }

    /// Whether only the place and lifetime of the results change.
    pub(crate) fn only_output(&self) -> bool {
        const OUTPUT: [&str; 7] =
            ["sink", "copies", "expire-after", "keep", "notify", "notify-on", "changes-to"];
        self.differences.iter().all(|difference| OUTPUT.contains(&difference.option.as_str()))
    }
}

/// The spec as `job submit --apply` states it.
fn replaced(old: &Spec, request: &ChangeJobRequest) -> anyhow::Result<Spec> {
    let Spec { seeds, mut options, ca, .. } =
        Spec::new(&request.seeds, Spec::options(&request.options)?, request.ca.clone())?;
    options.copies = options.copies.or(old.options.copies);
    if options.rules_text.is_some() && old.options.rules_text.is_some() {
        options.rules_text.clone_from(&old.options.rules_text);
    }
    Ok(Spec { seeds, options, ca, ..old.clone() })
}

/// The spec after the flags of `job update`.
fn edited(old: &Spec, request: &ChangeJobRequest) -> anyhow::Result<Spec> {
    let mut spec = old.clone();
    for sink in &request.remove_sinks {
        remove_sink(&mut spec.options, sink)?;
    }
    for pattern in &request.remove_excludes {
        let known = &mut spec.options.exclude;
        ensure!(
            known.contains(pattern),
            "--remove-exclude `{pattern}` is none of the job's patterns: {known:?}"
        );
        known.retain(|other| other != pattern);
    }
    spec.options = Changes::parse(&request.options)?.apply(&spec.options)?;

    for seed in &request.remove_seeds {
        let seed = String::from(resolve::seed(seed)?);
        let is_named =
            |known: &str| [known, &redact::url(known), &redact::url_and_query(known)].contains(&&*seed);
        spec.seeds.retain(|known| !is_named(known));
    }
    exclude_seeds(&mut spec, old)?;
    ensure!(
        !request.seeds.iter().any(|seed| seed.contains(redact::MASK)),
        "a new seed contains REDACTED, which only hides a secret in the output; give the real value"
    );
    if !request.seeds.is_empty() {
        spec.seeds.extend(without(&resolve::seeds(&request.seeds)?, &spec.seeds));
    }
    Ok(spec)
}

/// Refuses a new exclusion that would not hold for a seed, and retires the seeds of the sites that `--drop-excluded` gives up.
fn exclude_seeds(spec: &mut Spec, old: &Spec) -> anyhow::Result<()> {
    let added = without(&spec.options.exclude, &old.options.exclude);
    let scope = Scope::new(ScopeKind::Any, &[], &[], &added)?;
    let mut kept = Vec::new();
    for seed in std::mem::take(&mut spec.seeds) {
        let url = resolve::seed(&seed)?;
        let is_site_excluded = scope.excludes_site(&url);
        ensure!(
            is_site_excluded || !scope.is_excluded(&url),
            "--exclude matches the seed {}, so nothing was changed; add --remove-seed for it, or to keep requesting it, \
             name both in `job submit --apply`",
            redact::url(&seed)
        );
        if !is_site_excluded || !spec.options.drop_excluded {
            kept.push(seed);
        }
    }
    spec.seeds = kept;
    Ok(())
}

/// An option's value, or each of a list.
fn values(value: Option<&Value>) -> Vec<String> {
    match value {
        None => Vec::new(),
        Some(Value::Array(list)) => list.iter().flat_map(|value| values(Some(value))).collect(),
        Some(Value::String(text)) => vec![text.clone()],
        Some(other) => vec![other.to_string()],
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn changed(stored: &Value, changes: &Value) -> anyhow::Result<Value> {
        let request = ChangeJobRequest { options: changes.to_string(), ..Default::default() };
        Ok(serde_json::from_str(&Change::new(&spec(stored)?, &request)?.spec.options_json()?)?)
    }

    fn spec(options: &Value) -> anyhow::Result<Spec> {
        let seeds = ["http://a/".into(), "http://u:secret@b/x".into()];
        Spec::new(&seeds, Spec::options(&options.to_string())?, String::new())
    }

    #[test]
    fn a_whole_job_replaces_the_stored_one() {
        let stored =
            spec(&json!({"exclude": ["x"], "sink": ["csv"], "header": ["Cookie: a=secret"], "copies": 2}))
                .unwrap();
        let apply = |options: Value| {
            let seeds = vec!["http://a/".into(), "http://c/".into()];
            Change::new(
                &stored,
                &ChangeJobRequest {
                    options: options.to_string(),
                    seeds,
                    is_whole: true,
                    ..Default::default()
                },
            )
        };

        let change = apply(json!({"sink": ["parquet"], "header": ["Cookie: a=secret2"]})).unwrap();
        let options = Vec::from_iter(change.differences.iter().map(|it| it.option.as_str()));
        assert_eq!(options, ["seeds", "exclude", "header", "sink"]);
        assert_eq!(change.spec.history.retired, ["http://b/"]);
        assert!(change.spec.history.generation > 0 && change.spec.options.copies == Some(2));
        assert!(
            change
                .differences
                .iter()
                .all(|it| !it.to_string().contains("secret@") && !it.to_string().contains("=secret"))
        );

        let error = apply(json!({"max-depth": 1, "warc": true})).err().unwrap().to_string();
        assert!(error.starts_with("--max-depth, --warc cannot change"), "{error}");
    }

    #[test]
    fn an_exclusion_removes_a_seed_only_with_its_host_and_its_items() {
        for (changes, seeds) in [
            (json!({"exclude": ["//a/"], "drop-excluded": true}), Some(1)),
            (json!({"exclude": ["//a/"]}), Some(2)),
            (json!({"exclude": ["/y"], "drop-excluded": true}), Some(2)),
            (json!({"exclude": ["/x"], "drop-excluded": true}), None),
        ] {
            let request = ChangeJobRequest { options: changes.to_string(), ..Default::default() };
            let change = Change::new(&spec(&json!({})).unwrap(), &request);
            assert_eq!(change.ok().map(|change| change.spec.seeds.len()), seeds, "{changes}");
        }
    }

    #[test]
    fn each_option_is_merged_in_its_own_way() {
        for (key, stored, given, expected) in [
            ("header", json!(["A: 1", "B: 2"]), json!(["a: 3", "C: 4"]), json!(["B: 2", "a: 3", "C: 4"])),
            ("header", json!(["A: 1"]), Value::Null, Value::Null),
            ("exclude", json!(["a"]), json!(["b", "a"]), json!(["a", "b"])),
            ("exclude", json!(["a"]), json!([]), json!(["a"])),
            ("allow-net", json!(["10.0.0.0/8"]), json!(["127.0.0.0/8"]), json!(["127.0.0.0/8"])),
            ("proxy", json!("http://a:1"), Value::Null, Value::Null),
            (
                "sink",
                json!(["csv", "clickhouse://a/d"]),
                json!(["clickhouse://b/d"]),
                json!(["csv", "clickhouse://b/d"]),
            ),
            ("sink", json!(["csv"]), json!([]), json!(["csv"])),
        ] {
            let options = changed(&json!({key: stored, "max-depth": 2}), &json!({key: given})).unwrap();
            assert_eq!((&options[key], &options["max-depth"]), (&expected, &json!(2)), "{key}");
        }
    }

    #[test]
    fn changes_that_would_lose_something_are_refused() {
        for (changes, says) in [
            (json!({"max-depth": 1}), "cannot be updated"),
            (json!({"middleware": ["cookies-file: /etc/passwd"]}), "cookies-file"),
            (json!({"sink": null}), "cannot be unset"),
            (json!({"exclude": null}), "cannot be unset"),
            (json!({"header": ["Cookie: REDACTED"]}), "real value"),
        ] {
            let error = changed(&json!({}), &changes).unwrap_err().to_string();
            assert!(error.contains(says), "{changes}: {error}");
        }
    }
}
