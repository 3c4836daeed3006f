//! What a crawl writes down about a URL: the line of pages.jsonl ([`PageRecord`]) and the envelope in which it lies in the
//! spool ([`Envelope`]), together with what a WARC needs ([`Exchange`]) and with what is needed to hand its completion in
//! again after a crash. Bytes only; where they go is the business of [`crate::sink`].

use std::{borrow::Cow, net::IpAddr, time::Duration};

use bytes::Bytes;
use dolomedes_raft::command::{
    Completion, Consumer, LeaseRef, MessageId, MessageResult, Outcome, Pace, QueueId,
};
use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};
use prost::Message as _;
use serde::{Deserialize, Serialize};

use crate::totals::Class;

/// A short, stable identifier that scripts can match on.
pub type Word = Cow<'static, str>;

/// One line of pages.jsonl. Every key is always present; unknown values are null.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PageRecord {
    /// The canonical URL that was requested.
    pub url: String,
    /// HTTP status; null where there was no response.
    pub status: Option<u16>,
    /// The final result: `fetched`, `redirected`, `failed`, `refused_robots`, `skipped` …
    pub outcome: Word,
    /// The error code, if it failed.
    pub error: Option<Word>,
    /// The attempt number, from 1.
    pub attempt: u32,
    /// Links between it and a seed.
    pub depth: u32,
    /// Redirects between it and the link that led here.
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
    /// When the request began, RFC 3339 in UTC with milliseconds; see [`rfc3339_ms`].
    pub fetched_at: String,
    /// Name of the job.
    pub job: String,
    /// 32 hexadecimal digits, the same for every attempt at a URL.
    pub trace_id: String,
}

/// Keys that only some lines of pages.jsonl have.
#[derive(Default, Serialize)]
pub(crate) struct OptionalKeys {
    /// The mirror URL that served the page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// In a recrawl: `new`, `changed`, `unchanged` or `gone`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<&'static str>,
    /// With `--content`; null if the page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<Option<String>>,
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
    pub fn to_line(&self) -> serde_json::Result<Vec<u8>> {
        let mut line = Vec::with_capacity(1024);
        serde_json::to_writer(&mut line, self)?;
        Ok(line)
    }

    /// As [`Self::to_line`], with optional keys.
    pub(crate) fn to_line_with(&self, optional: &OptionalKeys) -> serde_json::Result<Vec<u8>> {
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

/// Milliseconds since the UNIX epoch as RFC 3339 (2006-01-02T15:04:05.678Z).
pub fn rfc3339_ms(unix_ms: u64) -> String {
    let (seconds, ms) = (unix_ms / 1000, unix_ms % 1000);
    let (year, month, day) = civil_from_days(seconds / 86_400);
    let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
}

/// The Gregorian date so many days after 1970-01-01 (Howard Hinnant, "chrono-Compatible Low-Level Date Algorithms").
fn civil_from_days(days: u64) -> (u64, u64, u64) {
    let days = days + 719_468;
    let (era, day_of_era) = (days / 146_097, days % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
    let month = if shifted_month < 10 { shifted_month + 3 } else { shifted_month - 9 };
    (era * 400 + year_of_era + u64::from(month <= 2), month, day)
}

/// A spool record: the output for the sinks, and the data to resubmit its completion after a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The queue of the job.
    pub queue: QueueId,
    /// The incarnation that did the work.
    pub consumer: Consumer,
    /// The lease that it worked under.
    pub lease: LeaseRef,
    /// The URL's message in the frontier.
    pub message: MessageId,
    /// Its attempt, from 1.
    pub attempt: u32,
    /// The total that the record counts towards.
    pub class: Class,
    /// The outcome that its completion reports.
    pub outcome: Outcome,
    /// The host's politeness delay, hold and state.
    pub pace: Option<Pace>,
    /// The line of pages.jsonl, without its line feed.
    pub line: Bytes,
    /// The request and response, if they are archived.
    pub exchange: Option<Exchange>,
}

/// One HTTP exchange as a WARC describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exchange {
    /// The requested URL.
    pub url: String,
    /// When the request began, milliseconds since the UNIX epoch.
    pub fetched_at_ms: u64,
    /// How long it took, in milliseconds.
    pub took_ms: u64,
    /// The server.
    pub remote_ip: Option<IpAddr>,
    /// Protocols of the exchange, as named by the WARC-Protocol proposal: `h2`, `http/1.1`, `tls/1.3`.
    pub protocols: Vec<String>,
    /// Request line and headers, made by [`crate::sink::request_head`].
    pub request_head: Bytes,
    /// Status line and headers, made by [`crate::sink::response_head`].
    pub response_head: Bytes,
    /// The body without transfer codings, but still with its content codings.
    pub body: Bytes,
    /// Why the body is incomplete.
    pub truncated: Option<Truncated>,
    /// [`PageRecord::digest`].
    pub decoded_digest: Option<String>,
    /// URL of the page that led here.
    pub via: Option<String>,
    /// Links between it and a seed.
    pub depth: u32,
}

/// The reasons for a truncated body, from WARC 1.1 section 5.13.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Truncated {
    /// The size limit was reached.
    Length,
    /// The time limit was reached.
    Time,
    /// The connection ended early.
    Disconnect,
    /// Any other reason.
    Unspecified,
}

impl Truncated {
    /// The value of WARC-Truncated.
    pub fn word(self) -> &'static str {
        match self {
            Truncated::Length => "length",
            Truncated::Time => "time",
            Truncated::Disconnect => "disconnect",
            Truncated::Unspecified => "unspecified",
        }
    }
}

const FORMAT: u8 = 1;
/// The format of records with items: this byte, then [`WithItems`].
const ITEMS_FORMAT: u8 = 2;

#[derive(prost::Message)]
struct WithItems {
    /// In format 1.
    #[prost(bytes = "bytes", tag = "1")]
    envelope: Bytes,
    /// Lines of items.jsonl.
    #[prost(bytes = "bytes", tag = "2")]
    items: Bytes,
}

impl Envelope {
    /// The completion to resubmit for this record, whose sequence number is `sequence`.
    pub fn completion(&self, sequence: u64) -> Completion {
        let (id, attempt) = (self.message, self.attempt);
        let result = MessageResult { id, attempt, outcome: self.outcome.clone(), sequence };
        Completion {
            lease: self.lease.clone(),
            results: vec![result],
            pace: self.pace.clone(),
            release: false,
        }
    }

    /// The bytes of the spool record.
    pub fn encode(&self) -> Vec<u8> {
        let archived = self
            .exchange
            .as_ref()
            .map_or(0, |it| it.body.len() + it.request_head.len() + it.response_head.len() + it.url.len());
        let mut out = Encoder::with_capacity(256 + self.line.len() + archived);
        out.u8(FORMAT).uint(self.queue).uint(self.consumer.node).uint(self.consumer.epoch);
        out.bytes(&self.lease.key).uint(self.lease.fence);
        out.uint(self.message.index).uint(self.message.ordinal.into()).uint(self.attempt.into());
        out.u8(self.class.number());
        encode_outcome(&mut out, &self.outcome);
        out.option(self.pace.as_ref(), |out, pace| {
            out.uint(pace.hold_ms).uint(pace.delay_ms);
            out.option(pace.note.as_ref(), |out, note| {
                out.bytes(note);
            });
        });
        out.bytes(&self.line);
        out.option(self.exchange.as_ref(), encode_exchange);
        out.finish()
    }

    /// Decodes a spool record. Large fields share `bytes` instead of copying it.
    pub fn decode(bytes: &Bytes) -> dolomedes_storage::Result<Self> {
        Ok(Self::decode_with_items(bytes)?.0)
    }

    /// The bytes of a spool record that also holds the page's items, so that both are committed together.
    pub(crate) fn encode_with_items(&self, items: Bytes) -> Vec<u8> {
        if items.is_empty() {
            return self.encode();
        }
        [&[ITEMS_FORMAT][..], &WithItems { envelope: self.encode().into(), items }.encode_to_vec()].concat()
    }

    /// Reads a spool record and its items, if it has any.
    pub(crate) fn decode_with_items(bytes: &Bytes) -> dolomedes_storage::Result<(Self, Bytes)> {
        use dolomedes_storage::Error;
        const PLACE: &str = "a spool record";
        match bytes.first() {
            Some(&ITEMS_FORMAT) => {
                let record = WithItems::decode(bytes.slice(1..))
                    .map_err(|error| Error::corrupt(PLACE, error.to_string()))?;
                Ok((Self::decode_current(&record.envelope)?, record.items))
            }
            Some(&found) if found > ITEMS_FORMAT => Err(Error::UnknownFormat {
                place: PLACE.into(),
                found: found.into(),
                known: ITEMS_FORMAT.into(),
            }),
            _ => Ok((Self::decode_current(bytes)?, Bytes::new())),
        }
    }

    fn decode_current(bytes: &Bytes) -> Result<Self, DecodeError> {
        let mut from = Decoder::new("spool record", bytes);
        if from.u8()? != FORMAT {
            return Err(from.error("unknown format"));
        }
        let share = |part: &[u8]| bytes.slice_ref(part);
        let envelope = Self {
            queue: from.uint()?,
            consumer: Consumer { node: from.uint()?, epoch: from.uint()? },
            lease: LeaseRef { key: share(from.bytes()?), fence: from.uint()? },
            message: MessageId { index: from.uint()?, ordinal: from.uint32()? },
            attempt: from.uint32()?,
            class: Class::from_number(from.u8()?).ok_or_else(|| from.error("unknown class"))?,
            outcome: decode_outcome(&mut from)?,
            pace: from.option(|from| {
                Ok(Pace {
                    hold_ms: from.uint()?,
                    delay_ms: from.uint()?,
                    note: from.option(|from| Ok(share(from.bytes()?)))?,
                })
            })?,
            line: share(from.bytes()?),
            exchange: from.option(|from| decode_exchange(from, share))?,
        };
        from.finish()?;
        Ok(envelope)
    }
}

fn encode_outcome(out: &mut Encoder, outcome: &Outcome) {
    match outcome {
        Outcome::Done { units, bytes } => out.u8(0).uint((*units).into()).uint(*bytes),
        Outcome::Retry { after_ms, reason, free } => out.u8(1).uint(*after_ms).str(reason).bool(*free),
        Outcome::Dead { reason, units, bytes } => out.u8(2).str(reason).uint((*units).into()).uint(*bytes),
    };
}

fn decode_outcome(from: &mut Decoder<'_>) -> Result<Outcome, DecodeError> {
    Ok(match from.u8()? {
        0 => Outcome::Done { units: from.uint32()?, bytes: from.uint()? },
        1 => Outcome::Retry { after_ms: from.uint()?, reason: from.str()?.to_owned(), free: from.bool()? },
        2 => Outcome::Dead { reason: from.str()?.to_owned(), units: from.uint32()?, bytes: from.uint()? },
        _ => return Err(from.error("unknown outcome")),
    })
}

fn encode_exchange(out: &mut Encoder, exchange: &Exchange) {
    out.str(&exchange.url).uint(exchange.fetched_at_ms).uint(exchange.took_ms);
    out.option(exchange.remote_ip, |out, ip| {
        match ip {
            IpAddr::V4(ip) => out.bytes(&ip.octets()),
            IpAddr::V6(ip) => out.bytes(&ip.octets()),
        };
    });
    out.list(&exchange.protocols, |out, protocol| {
        out.str(protocol);
    });
    out.bytes(&exchange.request_head).bytes(&exchange.response_head).bytes(&exchange.body);
    out.u8(match exchange.truncated {
        None => 0,
        Some(Truncated::Length) => 1,
        Some(Truncated::Time) => 2,
        Some(Truncated::Disconnect) => 3,
        Some(Truncated::Unspecified) => 4,
    });
    for text in [&exchange.decoded_digest, &exchange.via] {
        out.option(text.as_deref(), |out, text| {
            out.str(text);
        });
    }
    out.uint(exchange.depth.into());
}

fn decode_exchange(from: &mut Decoder<'_>, share: impl Fn(&[u8]) -> Bytes) -> Result<Exchange, DecodeError> {
    Ok(Exchange {
        url: from.str()?.to_owned(),
        fetched_at_ms: from.uint()?,
        took_ms: from.uint()?,
        remote_ip: from.option(|from| {
            let bytes = from.bytes()?;
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
                .map_err(|_| from.error("an IP address must have 4 or 16 bytes"))
        })?,
        protocols: from.list(|from| Ok(from.str()?.to_owned()))?,
        request_head: share(from.bytes()?),
        response_head: share(from.bytes()?),
        body: share(from.bytes()?),
        truncated: match from.u8()? {
            0 => None,
            1 => Some(Truncated::Length),
            2 => Some(Truncated::Time),
            3 => Some(Truncated::Disconnect),
            4 => Some(Truncated::Unspecified),
            _ => return Err(from.error("unknown truncation reason")),
        },
        decoded_digest: from.option(|from| Ok(from.str()?.to_owned()))?,
        via: from.option(|from| Ok(from.str()?.to_owned()))?,
        depth: from.uint32()?,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn dates_are_formatted_as_rfc3339() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_868_800_000, "2000-03-01T00:00:00.000Z"),
            (1_709_164_800_001, "2024-02-29T00:00:00.001Z"),
            (1_796_083_200_000, "2026-12-01T00:00:00.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(rfc3339_ms(ms), text);
        }
    }

    #[test]
    fn a_line_has_all_keys_and_no_line_feed() {
        let record = PageRecord {
            url: "http://h/\u{7}".into(),
            outcome: "failed".into(),
            title: Some("two\nlines".into()),
            timings: Timings { total: Some(millis(Duration::from_nanos(1_234_567))), ..Timings::default() },
            ..PageRecord::default()
        };
        let line = record.to_line().unwrap();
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

    fn outcomes() -> impl Strategy<Value = Outcome> {
        prop_oneof![
            (any::<u32>(), any::<u64>()).prop_map(|(units, bytes)| Outcome::Done { units, bytes }),
            (any::<u64>(), ".*", any::<bool>()).prop_map(|(after_ms, reason, free)| Outcome::Retry {
                after_ms,
                reason,
                free
            }),
            (".*", any::<u32>(), any::<u64>()).prop_map(|(reason, units, bytes)| Outcome::Dead {
                reason,
                units,
                bytes
            }),
        ]
    }

    fn blobs() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(any::<u8>(), 0..50).prop_map(Bytes::from)
    }

    fn exchanges() -> impl Strategy<Value = Exchange> {
        let truncated = prop::option::of(prop::sample::select(vec![
            Truncated::Length,
            Truncated::Time,
            Truncated::Disconnect,
            Truncated::Unspecified,
        ]));
        let small =
            (".*", any::<u64>(), any::<u64>(), any::<Option<IpAddr>>(), any::<Vec<String>>(), any::<u32>());
        let optional = (any::<Option<String>>(), any::<Option<String>>(), truncated);
        (small, blobs(), blobs(), blobs(), optional).prop_map(
            |(small, request_head, response_head, body, optional)| {
                let (url, fetched_at_ms, took_ms, remote_ip, protocols, depth) = small;
                let (decoded_digest, via, truncated) = optional;
                Exchange {
                    url,
                    fetched_at_ms,
                    took_ms,
                    remote_ip,
                    protocols,
                    request_head,
                    response_head,
                    body,
                    truncated,
                    decoded_digest,
                    via,
                    depth,
                }
            },
        )
    }

    fn envelopes() -> impl Strategy<Value = Envelope> {
        let pace = (any::<u64>(), any::<u64>(), prop::option::of(blobs()))
            .prop_map(|(hold_ms, delay_ms, note)| Pace { hold_ms, delay_ms, note });
        let numbers = (any::<[u64; 5]>(), any::<u32>(), any::<u32>(), 0u8..6);
        (numbers, blobs(), outcomes(), prop::option::of(pace), blobs(), prop::option::of(exchanges()))
            .prop_map(|((numbers, ordinal, attempt, class_number), key, outcome, pace, line, exchange)| {
                Envelope {
                    queue: numbers[0],
                    consumer: Consumer { node: numbers[1], epoch: numbers[2] },
                    lease: LeaseRef { key, fence: numbers[3] },
                    message: MessageId { index: numbers[4], ordinal },
                    attempt,
                    class: Class::from_number(class_number).unwrap(),
                    outcome,
                    pace,
                    line,
                    exchange,
                }
            })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn envelopes_round_trip(envelope in envelopes(), cut in any::<prop::sample::Index>()) {
            let bytes = Bytes::from(envelope.encode());
            prop_assert_eq!(&Envelope::decode(&bytes).unwrap(), &envelope);
            let short = bytes.slice(..cut.index(bytes.len()));
            prop_assert!(Envelope::decode(&short).is_err());
        }

        #[test]
        fn decoding_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let mut bytes = bytes;
            bytes.insert(0, FORMAT);
            let _ = Envelope::decode(&Bytes::from(bytes));
        }
    }

    #[test]
    fn a_newer_format_is_named() {
        let error = Envelope::decode(&Bytes::from_static(&[9, 1])).unwrap_err();
        assert!(matches!(error, dolomedes_storage::Error::UnknownFormat { found: 9, known: 2, .. }));
    }
}
