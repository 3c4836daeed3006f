//! Applies the changes of `job update` to a job's spec. A core.

use anyhow::{Context as _, ensure};
use dolomedes_crawl::middleware::spec::refuse_files;
use dolomedes_options::{JobOptions, declaration::updatable, redact};
use dolomedes_sink::sink::replace_sinks;
use serde_json::{Map, Value};

use super::spec::{Spec, newest_option, set_options};

/// The options without a default to return to: sinks would lose records, excluded links are forgotten, and that of copies
/// depends on the cluster.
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
                "`{key}` cannot be unset; submit a new job"
            );
            ensure!(
                key == "exclude" || !value.to_string().contains("REDACTED"),
                "`{key}` contains REDACTED, which only hides a secret in the output; give the real value"
            );
        }
        Ok(Self(changes))
    }

    /// The cluster version that the changes need, and the option that needs it.
    pub(crate) fn since(&self) -> Option<(u32, String)> {
        updatable().filter(|(name, _)| self.has(name)).map(|(name, since)| (since, name)).max()
    }

    pub(crate) fn has(&self, option: &str) -> bool {
        self.0.contains_key(option)
    }

    /// Whether only the place and lifetime of the results change.
    pub(crate) fn only_output(&self) -> bool {
        self.0.keys().all(|key| {
            ["sink", "copies", "expire-after", "keep", "notify", "notify-on"].contains(&key.as_str())
        })
    }

    /// The changed options alone.
    pub fn given(&self) -> anyhow::Result<JobOptions> {
        let mut given = self.0.clone();
        given.retain(|_, value| !value.is_null());
        Spec::options(&serde_json::to_string(&given)?)
    }

    /// Sinks and headers replace their counterparts, because a user cannot read the secrets of the others to repeat them.
    /// Exclusions are added. Any other option is replaced.
    pub(crate) fn apply(&self, spec: &mut Spec) -> anyhow::Result<()> {
        let (old, given) = (&spec.options, self.given()?);
        refuse_files(&given.network.middleware)?;
        let mut merged = set_options(old)?;
        merged.extend(self.0.clone());
        merged.retain(|_, value| !value.is_null());
        let mut new = Spec::options(&serde_json::to_string(&merged)?)?;

        new.sink = if given.sink.is_empty() { old.sink.clone() } else { replace_sinks(old, &given.sink)? };
        new.exclude.clone_from(&old.exclude);
        new.exclude.extend(given.exclude.into_iter().filter(|pattern| !old.exclude.contains(pattern)));
        if !given.network.header.is_empty() {
            let name = |line: &str| line.split(':').next().unwrap_or_default().trim().to_ascii_lowercase();
            let is_kept = |line: &&String| given.network.header.iter().all(|given| name(given) != name(line));
            new.network.header =
                old.network.header.iter().filter(is_kept).chain(&given.network.header).cloned().collect();
        }
        spec.version = newest_option(&new)?.map_or(1, |(version, _)| version).max(spec.version);
        spec.options = new;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn changed(stored: &Value, changes: &Value) -> anyhow::Result<Value> {
        let mut spec = Spec::new(&["http://a/".into()], Spec::options(&stored.to_string())?, String::new())?;
        Changes::parse(&changes.to_string())?.apply(&mut spec)?;
        Ok(serde_json::from_str(&spec.options_json()?)?)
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
