//! The JSON record of a URL: one line of pages.jsonl.

use std::{borrow::Cow, time::Duration};

use dolomedes_document::usage::Usage;
use serde::{Deserialize, Serialize};

/// A short, stable identifier that scripts can match on.
pub type Word = Cow<'static, str>;

/// One line of pages.jsonl. Every key is always present; unknown values are null.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PageRecord {
    /// The canonical URL that was requested.
    pub url: String,
    /// HTTP status; null where there was no response.
    pub status: Option<u16>,
    /// The final result: `fetched`, `redirected`, `sitemap`, `refused` or `failed`.
    pub outcome: Word,
    /// The error code, if it failed.
    pub error: Option<Word>,
    /// The attempt number, from 1.
    pub attempt: u32,
    /// Link depth from a seed.
    pub depth: u32,
    /// The number of redirects that led to this URL.
    pub hops: u32,
    /// Text of the first title element, white space collapsed.
    pub title: Option<String>,
    /// The media type from the response, without parameters, in lower case.
    pub content_type: Option<String>,
    /// WHATWG name of the encoding that the page was decoded with.
    pub charset: Option<String>,
    /// Language that the page declares.
    pub lang: Option<String>,
    /// URL that the page names as its canonical one.
    pub canonical: Option<String>,
    /// `HTTP/1.1`, `HTTP/2` …
    pub protocol: Option<Word>,
    /// `blake3:` and the hexadecimal digest of the decoded body.
    pub digest: Option<String>,
    /// Target of the redirect.
    pub redirect_to: Option<String>,
    /// Body bytes received, before decompression.
    pub bytes_wire: u64,
    /// Body bytes after decompression.
    pub bytes_decoded: u64,
    /// Whether the body is incomplete.
    pub truncated: bool,
    /// The name of the limit that was reached.
    pub cap: Option<Word>,
    /// The duration of each phase of the request.
    pub timings: Timings,
    /// Counts of the page's links.
    pub links: LinkCounts,
    /// The page's robots directives.
    pub robots: RobotsFlags,
    /// Header `etag`.
    pub etag: Option<String>,
    /// Header `last-modified`.
    pub last_modified: Option<String>,
    /// Human-readable remarks, such as `trap suspected: …`.
    pub notes: Vec<String>,
    /// URL of the page with the first link to it; null for seeds.
    pub referrer: Option<String>,
    /// Address and port of the server.
    pub remote_addr: Option<String>,
    /// When the request began, RFC 3339 in UTC with milliseconds.
    pub fetched_at: String,
    /// Name of the job.
    pub job: String,
    /// 32 hexadecimal digits, the same for every attempt at a URL.
    pub trace_id: String,
}

/// Keys that only some lines of pages.jsonl have.
#[derive(Default, Serialize)]
pub struct OptionalKeys {
    /// The mirror URL that served the page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The URL as it was requested, if that differs from its canonical form.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requested_url: Option<String>,
    /// What a rule has added to the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<Box<dolomedes_rules::RequestRecord>>,
    /// Where a downloaded file is stored, below OUT.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// In the records of `download`: the name that the server gives the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file_name: Option<String>,
    /// In those of `download` and `check`: the URL is outside the scope.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub external: bool,
    /// The page's links that were not yet known to work.
    #[serde(skip_serializing_if = "super::LinkIds::is_empty")]
    pub link_ids: super::LinkIds,
    /// From the second round on, its number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round: Option<u64>,
    /// If the page was read from a browser's DOM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub render: Option<Box<RenderRecord>>,
    /// Items that were dropped because another has their key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duplicate_items: Option<usize>,
    /// The page's links that were not followed.
    #[serde(skip_serializing_if = "super::SkipCounts::is_empty")]
    pub skips: super::SkipCounts,
    /// What the page's result lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shortfalls: Vec<dolomedes_machine::command::shortfalls::Shortfall>,
    /// Set in a recrawl.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<super::Change>,
    /// Its earlier record was lost with a node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refetched: bool,
    /// In a cluster: the node that fetched it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// That node's zone.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// What the site allows it to be used for.
    #[serde(skip_serializing_if = "Usage::is_empty")]
    pub usage: Usage,
    /// With `--metadata`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<dolomedes_rules::Metadata>,
    /// With `--content`; null if the page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<Option<String>>,
}

/// How a page was rendered.
#[derive(Clone, Debug, Serialize)]
pub struct RenderRecord {
    /// Milliseconds in the browser.
    pub ms: f64,
    /// The page's own requests, with those that the cache answered.
    pub requests: u32,
    /// Those that were refused, failed or had an error status.
    pub failed: u32,
    /// The page's address, if a script has changed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// How often each step acted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<u32>,
    /// The PNG, below OUT.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub screenshot: Option<String>,
}

/// Milliseconds spent on each phase; null where it did not happen (a reused connection has no `connect`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Timings {
    /// DNS lookup.
    pub dns: Option<f64>,
    /// TCP connect.
    pub connect: Option<f64>,
    /// TLS handshake.
    pub tls: Option<f64>,
    /// Request sent to first byte of the response.
    pub first_byte: Option<f64>,
    /// The whole request.
    pub total: Option<f64>,
}

/// Converts a duration to the unit of [`Timings`]: milliseconds with three decimals.
pub fn millis(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1000.0
}

/// Links of a page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkCounts {
    /// All links.
    pub found: u32,
    /// Sent to the frontier.
    pub followed: u32,
    /// Skipped because the page or the link is marked nofollow.
    pub nofollow: u32,
    /// Skipped by scope or patterns.
    pub out_of_scope: u32,
    /// Skipped as part of a crawler trap.
    pub trap: u32,
}

/// Directives from meta robots and X-Robots-Tag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RobotsFlags {
    /// `noindex` or `none`.
    pub noindex: bool,
    /// `nofollow` or `none`.
    pub nofollow: bool,
    /// `noarchive`.
    pub noarchive: bool,
}

impl PageRecord {
    /// Serialises the record, without a trailing newline.
    pub fn to_line(&self, optional: &OptionalKeys) -> serde_json::Result<Vec<u8>> {
        #[derive(Serialize)]
        struct Both<'a> {
            #[serde(flatten)]
            record: &'a PageRecord,
            #[serde(flatten)]
            optional: &'a OptionalKeys,
        }
        let mut line = Vec::with_capacity(1024);
        serde_json::to_writer(&mut line, &Both { record: self, optional })?;
        Ok(line)
    }
}

/// The value of [`PageRecord::digest`] for a decoded body.
pub fn blake3_digest(body: &[u8]) -> String {
    format!("blake3:{}", blake3::hash(body).to_hex())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_all_keys_and_no_line_feed() {
        let record = PageRecord {
            url: "http://h/\u{7}".into(),
            outcome: "failed".into(),
            title: Some("two\nlines".into()),
            timings: Timings { total: Some(millis(Duration::from_nanos(1_234_567))), ..Timings::default() },
            ..PageRecord::default()
        };
        let line = record.to_line(&Default::default()).unwrap();
        assert!(!line.contains(&b'\n'));
        let value: serde_json::Value = serde_json::from_slice(&line).unwrap();
        for key in [
            "url",
            "status",
            "title",
            "depth",
            "content_type",
            "charset",
            "protocol",
            "digest",
            "attempt",
            "error",
            "outcome",
        ] {
            assert!(value.get(key).is_some(), "{key}");
        }
        assert_eq!(value["status"], serde_json::Value::Null);
        assert_eq!(value["timings"]["total"], 1.234);
        assert_eq!(serde_json::from_slice::<PageRecord>(&line).unwrap(), record);
    }
}
