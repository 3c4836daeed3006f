//! Records and items as they are read back. They may come from any release, so most keys are optional. A core.

use std::borrow::Cow;

use dolomedes_machine::command::shortfalls::Shortfall;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    record::{Change, LinkCounts, LinkIds, RobotsFlags, SkipCounts, Timings, UrlOutcome},
    state::{Event, Observation, Rank},
};

/// A line of pages.jsonl.
#[derive(Deserialize)]
#[expect(missing_docs, reason = "`PageRecord` and `OptionalKeys` describe them")]
pub struct Record {
    pub url: String,
    pub requested_url: Option<String>,
    pub outcome: UrlOutcome,
    pub status: Option<u16>,
    pub error: Option<String>,
    pub change: Option<Change>,
    pub round: Option<u64>,
    pub fetched_at: String,
    pub job: Option<String>,
    pub title: Option<String>,
    pub content_type: Option<String>,
    pub charset: Option<String>,
    pub lang: Option<String>,
    pub canonical: Option<String>,
    pub digest: Option<String>,
    pub redirect_to: Option<String>,
    pub referrer: Option<String>,
    pub file: Option<String>,
    pub file_name: Option<String>,
    pub content: Option<String>,
    pub metadata: Option<Box<RawValue>>,
    pub render: Option<IgnoredAny>,
    #[serde(default)]
    pub trace_id: String,
    #[serde(default)]
    pub depth: u32,
    #[serde(default)]
    pub hops: u32,
    #[serde(default)]
    pub bytes_wire: u64,
    #[serde(default)]
    pub bytes_decoded: u64,
    #[serde(default)]
    pub truncated: bool,
    #[serde(default)]
    pub external: bool,
    #[serde(default)]
    pub refetched: bool,
    #[serde(default)]
    pub timings: Timings,
    #[serde(default)]
    pub links: LinkCounts,
    #[serde(default)]
    pub link_ids: LinkIds,
    #[serde(default)]
    pub robots: RobotsFlags,
    #[serde(default)]
    pub notes: Vec<String>,
    #[serde(default)]
    pub shortfalls: Vec<Shortfall>,
    /// A later release may have further reasons.
    skips: Option<Box<RawValue>>,
    request: Option<Request>,
}

#[derive(Deserialize)]
struct Request {
    id: Option<String>,
    body: Option<IgnoredAny>,
}

/// The key of the page at a URL.
pub fn page_key(url: &str) -> u128 {
    xxh3_128(url.as_bytes())
}

/// In Unix milliseconds. A line with a damaged time is older than all others.
fn time_ms(fetched_at: &str) -> u64 {
    let time = chrono::DateTime::parse_from_rfc3339(fetched_at);
    time.map_or(0, |time| time.timestamp_millis().max(0).unsigned_abs())
}

impl Record {
    /// Its `fetched_at` in Unix milliseconds.
    pub fn time_ms(&self) -> u64 {
        time_ms(&self.fetched_at)
    }

    /// Its `skips`, which earlier releases did not write.
    pub fn skips(&self) -> Option<SkipCounts> {
        serde_json::from_str(self.skips.as_ref()?.get()).ok()
    }

    /// The id of the request that a rule has built, or nothing.
    pub fn request_id(&self) -> &str {
        self.request.as_ref().and_then(|request| request.id.as_deref()).unwrap_or_default()
    }

    /// Whether its request had a body.
    pub fn is_post(&self) -> bool {
        self.request.as_ref().is_some_and(|request| request.body.is_some())
    }

    /// Whether it is a page that was read without an error, or that a 304 has confirmed.
    pub fn is_fetched(&self) -> bool {
        self.outcome == UrlOutcome::Fetched && self.error.is_none()
    }

    /// Identifies its page. Each POST to a URL is a page of its own.
    pub fn key(&self) -> u128 {
        if self.is_post() {
            page_key(&format!("{} {}", self.url, self.request_id()))
        } else {
            page_key(&self.url)
        }
    }

    /// What it says about its page. The PostgreSQL sink's retention has the same in SQL.
    pub fn observation(&self) -> Observation {
        let is_withheld = self.error.as_deref() == Some("reserved");
        if self.change == Some(Change::Gone) || matches!(self.status, Some(404 | 410)) || is_withheld {
            return Observation::Gone;
        }
        if self.error.is_some() {
            return Observation::Failure;
        }
        match self.status {
            Some(301 | 308) => Observation::Moved,
            Some(304) => Observation::Confirmation,
            Some(300..400) => Observation::Detour,
            _ if self.change == Some(Change::Unchanged) => Observation::Repeat,
            _ => Observation::Version,
        }
    }

    /// Its part in the state of its page.
    pub fn event(&self, place: u64) -> Event {
        let rank = Rank::new(self.round.unwrap_or(0), self.time_ms(), place);
        Event { key: self.key(), rank, observation: self.observation() }
    }

    /// Its part in the state of its request. Rules can make several requests for one page, and each is retried on its own.
    pub fn request_event(&self, place: u64) -> Event {
        Event { key: page_key(&format!("{} {}", self.url, self.trace_id)), ..self.event(place) }
    }
}

/// A line of items.jsonl or gone.jsonl.
#[derive(Deserialize)]
#[expect(missing_docs, reason = "docs/rules.md describes them")]
pub struct Item<'a> {
    #[serde(borrow)]
    pub id: Cow<'a, str>,
    #[serde(borrow, default)]
    pub url: Cow<'a, str>,
    #[serde(borrow, default)]
    pub rule: Cow<'a, str>,
    #[serde(borrow, default)]
    pub rules_version: Cow<'a, str>,
    pub fetched_at: &'a str,
    pub change: Option<Change>,
    pub version: Option<u64>,
    #[serde(borrow)]
    pub data: Option<&'a RawValue>,
    #[serde(default)]
    pub errors: Vec<IgnoredAny>,
}

impl<'a> Item<'a> {
    /// Reads a line.
    pub fn parse(line: &'a [u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(line)
    }

    /// Whether it says that the item has disappeared.
    pub fn is_gone(&self) -> bool {
        self.change == Some(Change::Gone)
    }

    /// Its fields in a map of the caller's choice.
    pub fn fields<T: Deserialize<'a> + Default>(&self) -> serde_json::Result<T> {
        self.data.map_or(Ok(T::default()), |data| serde_json::from_str(data.get()))
    }

    /// Its part in the state of its item. Each line has all the fields, so an unchanged one is a version too.
    pub fn event(&self, place: u64) -> Event {
        Event {
            key: xxh3_128(self.id.as_bytes()),
            rank: Rank::new(self.version.unwrap_or(0), time_ms(self.fetched_at), place),
            observation: if self.is_gone() { Observation::Gone } else { Observation::Version },
        }
    }
}
