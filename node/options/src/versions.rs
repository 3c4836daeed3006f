//! The cluster version that introduced each job option. A node that predates an option would crawl without it, so a job
//! may only use the option once every node has it.

use dolomedes_rules::RuleSet;

use crate::declaration::Declaration;

/// The newest version that added an option.
pub fn latest() -> u32 {
    Declaration::all().map(|option| option.since).fold(1, u32::max)
}

/// The version that introduced `option`, or `None` if this release does not know it.
pub fn of(option: &str) -> Option<u32> {
    Some(Declaration::all().find(|known| known.name() == option)?.since)
}

/// The version that introduced `option` with this `value`, and how to name it in a message.
pub fn of_value(option: String, value: &serde_json::Value) -> Option<(u32, String)> {
    match (option.as_str(), value.as_str()) {
        ("http", Some(value @ ("3" | "tcp"))) => Some((2, format!("http {value}"))),
        ("rules-text", Some(text)) => match RuleSet::parse(text).map(|rules| rules.cluster_version()) {
            Ok(6) => Some((6, "extract".to_owned())),
            Ok(version @ 3..) => {
                Some((version, "rules with keys, selectors or types of this release".to_owned()))
            }
            _ => Some((of(&option)?, option)),
        },
        ("middleware", _) if has_step_with("encoding", value) => {
            Some((4, "middleware with an encoding".to_owned()))
        }
        ("middleware", _) if has_step_with("cookies", value) || has_step_with("pin-cookies", value) => {
            Some((4, "middleware that pins cookies".to_owned()))
        }
        ("sink", _) if value.as_array().is_some_and(|sinks| sinks.iter().any(has_libpq_form)) => {
            Some((5, "sink with the parameters or PG variables of libpq".to_owned()))
        }
        ("sink", _) if value.to_string().contains("exact=") => Some((4, "sink csv?exact".to_owned())),
        ("middleware", _) if has_step_with("login", value) => Some((3, "middleware with a login".to_owned())),
        ("sink", _) if value.as_array().is_some_and(|sinks| sinks.iter().any(is_postgres)) => {
            Some((4, "sink postgres://".to_owned()))
        }
        ("every", Some(_)) => Some((3, "every with a range".to_owned())),
        _ => Some((of(&option)?, option)),
    }
}

fn is_postgres(sink: &serde_json::Value) -> bool {
    sink.as_str().is_some_and(|sink| sink.trim().starts_with("postgres"))
}

fn has_libpq_form(sink: &serde_json::Value) -> bool {
    const EARLIER: [&str; 7] = [
        "prefix=",
        "only=",
        "batch-size=",
        "interval=",
        "sslmode=disable",
        "sslmode=require",
        "sslmode=verify",
    ];
    let hosts = sink.as_str().and_then(|base| base.split('/').nth(2)?.rsplit('@').next()).unwrap_or_default();
    let mut parameters = sink
        .as_str()
        .and_then(|text| text.split_once('?'))
        .into_iter()
        .flat_map(|(_, query)| query.split_terminator('&'));
    is_postgres(sink)
        && (hosts.contains(',') || parameters.any(|it| !EARLIER.iter().any(|start| it.starts_with(start))))
}

/// A step is a map, or the YAML text of one.
fn has_step_with(key: &str, steps: &serde_json::Value) -> bool {
    steps.as_array().into_iter().flatten().any(|step| {
        let parsed = step.as_str().and_then(|text| serde_saphyr::from_str::<serde_json::Value>(text).ok());
        parsed.as_ref().unwrap_or(step).get(key).is_some()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_option_has_exactly_one_version() {
        let defined = crate::file::job_keys();
        for option in &defined {
            assert!(
                of(option).is_some(),
                "mark `{option}` with `[since N]`, where N is the next cluster version"
            );
        }
        assert_eq!(Declaration::all().count(), defined.len());
    }
}
