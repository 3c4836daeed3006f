//! Where a remote sink delivers to, and the patterns with which an operator names such places.

use anyhow::{Context as _, ensure};
use dolomedes_options::{JobOptions, redact};

use super::spec::Spec;

/// The [`Address::credentials`] of a sink that chooses them itself.
pub(crate) const FILES: &str = "files";

/// A place on a server.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    /// The scheme and the server or bucket, in a normal form. TLS has its own scheme.
    pub server: String,
    /// What turns TLS off where the scheme does not.
    pub query: &'static str,
    pub user: Option<String>,
    /// The database, or the segments of a prefix.
    pub path: Vec<String>,
    /// The credentials that come from the process's environment and not from the sink, if any.
    pub credentials: Option<&'static str>,
}

/// A `--sink` on a server.
#[derive(Clone, Debug)]
pub struct RemoteSink {
    /// For display. Has no credentials.
    pub name: String,
    address: Address,
}

impl RemoteSink {
    /// Parses a `--sink` without regard to other options. `None` for a local one.
    pub fn parse(text: &str) -> anyhow::Result<Option<Self>> {
        let spec = Spec::parse(text, &JobOptions { warc: true, ..JobOptions::default() })?;
        Ok(spec.target.address().map(|address| {
            let user = address.user.as_ref().map_or("://".to_owned(), |user| format!("://{user}@"));
            let name = format!("{}/{}", address.server.replacen("://", &user, 1), address.path.join("/"));
            Self { name: name.escape_debug().to_string() + address.query, address }
        }))
    }

    /// Whether it reads files of this machine, or connects through a socket there.
    pub fn uses_files(&self) -> bool {
        self.address.credentials == Some(FILES)
    }

    /// Names the credentials of this machine that the sink presents, if any.
    pub fn credentials(&self) -> Option<&'static str> {
        self.address.credentials
    }
}

/// A server or bucket, which a user, database or prefix may narrow down.
#[derive(Clone, Debug)]
pub struct SinkPattern(Address);

impl SinkPattern {
    /// Reads the form of a `--sink`, without password and parameters.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        const FORM: &str = "expected clickhouse[s]://[USER@]HOST[:PORT][/DATABASE], the same with postgres://, or s3://BUCKET[/PREFIX], without \
            password, parameters or wildcards";
        let parse = || {
            // PostgreSQL has no scheme for TLS.
            let place = text
                .split_once("?sslmode=")
                .filter(|(_, mode)| !mode.contains('&'))
                .map_or(text, |(place, _)| place);
            let (_, rest) = place.split_once("://").context(FORM)?;
            let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
            let user = authority.rsplit_once('@').map(|(user, _)| user);
            ensure!(!place.contains(['?', '*']) && !user.is_some_and(|user| user.contains(':')), FORM);
            let mut address = RemoteSink::parse(text).ok().flatten().context(FORM)?.address;
            // A sink has defaults for the parts that a pattern leaves open.
            address.user = address.user.filter(|_| user.is_some());
            if path.trim_matches('/').is_empty() {
                address.path.clear();
            }
            Ok(Self(address))
        };
        parse().with_context(|| format!("`{}`", redact::excerpt(&super::spec::without_query(text))))
    }

    /// Whether `sink` delivers to this place, or below it.
    pub fn matches(&self, sink: &RemoteSink) -> bool {
        let (pattern, sink) = (&self.0, &sink.address);
        pattern.server == sink.server
            && pattern.query == sink.query
            && (pattern.user.is_none() || pattern.user == sink.user)
            && sink.path.starts_with(&pattern.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_only_its_own_place() {
        for (pattern, sink, matches) in [
            ("clickhouse://db", "clickhouse://u:p@DB:9000/web?prefix=a", true),
            ("clickhouse://db", "clickhouse://db:9001", false),
            ("clickhouse://db", "clickhouse://db.other.test", false),
            ("clickhouse://db", "clickhouse://db:9000@other.test", false),
            ("clickhouses://db", "clickhouse://db?secure=true", true),
            ("clickhouses://db", "clickhouse://db:9440", false),
            ("clickhouse://u@db/web", "clickhouse://u@db/web/", true),
            ("clickhouse://u@db/web", "clickhouse://db/web", false),
            ("clickhouse://u@db/web", "clickhouse://u@db/web2", false),
            ("clickhouse://u@db/web", "clickhouse://u@db", false),
            ("s3://b", " s3://b/x?format=jsonl,warc&only=items", true),
            ("postgres://db", "postgresql://u@DB:5432/web?sslmode=require", true),
            ("postgres://db", "postgres://db/web?sslmode=disable", false),
            ("postgres://db/web?sslmode=disable", "postgres://db/web?sslmode=disable", true),
            ("s3://b", "s3://b2", false),
            ("s3://b/x/", "s3://b/x/y", true),
            ("s3://b/x", "s3://b/xy", false),
            ("s3://b/x", "s3://b", false),
        ] {
            let parsed = RemoteSink::parse(sink).unwrap().unwrap();
            assert_eq!(SinkPattern::parse(pattern).unwrap().matches(&parsed), matches, "{pattern} {sink}");
        }
        assert!(RemoteSink::parse("s3://b/x/../y").is_err() && RemoteSink::parse("csv").unwrap().is_none());
        for pattern in ["csv", "clickhouse://u:hunter2@db", "clickhouse://db?password=hunter2", "s3://b/*"] {
            let error = format!("{:#}", SinkPattern::parse(pattern).unwrap_err());
            assert!(error.contains("expected") && !error.contains("hunter"), "{error}");
        }
    }
}
