//! The cluster version that introduced each job option. A node that predates an option would crawl without it, so a job
//! may only use the option once every node has it.

/// The cluster version that introduced the AddSeeds call.
pub(crate) const ADD_SEEDS: u32 = 2;

/// Every job option, by version, in ascending order.
const OPTIONS: &[(u32, &[&str])] = &[
    (1, &["warc", "warc-size", "delay", "per-host", "concurrency", "ignore-robots", "max-crawl-delay"]),
    (1, &["scope", "include", "exclude", "assets", "no-sitemaps", "keep-tracking", "sort-query"]),
    (1, &["max-pages", "max-depth", "max-bytes", "max-pages-per-host", "max-bytes-per-host"]),
    (1, &["max-attempts", "retry-delay", "min-rate", "max-body"]),
    (1, &["user-agent", "allow-net", "ca-file", "proxy", "resolve", "http", "header"]),
    (1, &["dns-timeout", "connect-timeout", "tls-timeout", "first-byte-timeout"]),
    (1, &["idle-timeout", "total-timeout"]),
    (2, &["sink", "spool-size"]),
    (2, &["send-traceparent"]),
    (2, &["traps", "politeness-by", "credentials-host", "every"]),
    (2, &["middleware", "breaker-threshold", "breaker-cooldown", "breaker-probes"]),
    (2, &["early-data", "tls-profile", "client-cert", "client-key", "client-pem"]),
    (2, &["rules", "rules-text", "content", "main-content"]),
];

/// The newest version that added an option.
pub(super) const LATEST: u32 = OPTIONS[OPTIONS.len() - 1].0;

/// The version that introduced `option`, or `None` if this release does not know it.
pub(super) fn of(option: &str) -> Option<u32> {
    OPTIONS.iter().find(|(_, names)| names.contains(&option)).map(|(version, _)| *version)
}

/// The version that introduced `option` with this `value`, and how to name it in a message.
pub(super) fn of_value(option: String, value: &serde_json::Value) -> Option<(u32, String)> {
    match (option.as_str(), value.as_str()) {
        ("http", Some(value @ ("3" | "tcp"))) => Some((2, format!("http {value}"))),
        _ => Some((of(&option)?, option)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_option_has_exactly_one_version() {
        let mut listed: Vec<&str> = OPTIONS.iter().flat_map(|(_, names)| *names).copied().collect();
        let mut defined = crate::config::file::job_keys();
        listed.sort_unstable();
        defined.sort_unstable();
        assert_eq!(listed, defined, "add new options to OPTIONS under the next cluster version");
        assert!(OPTIONS.is_sorted_by_key(|(version, _)| version));
    }
}
