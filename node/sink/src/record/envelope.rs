//! The binary format of a record in the spool.

use std::{net::IpAddr, sync::Arc};

use bytes::Bytes;
use dolomedes_machine::command::{
    Completion, Consumer, LeaseRef, MessageId, MessageResult, Outcome, PolitenessUpdate, QueueId,
    rounds::Visit,
};
use dolomedes_storage::{
    codec::{DecodeError, Decoder, Encoder},
    spool::{NewAttachment, SpoolReader},
};
use prost::Message as _;

use super::{Attachment, LargeBody, StoredFile};
use crate::totals::Class;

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
    pub pace: Option<PolitenessUpdate>,
    /// The line of pages.jsonl, without its line feed. Empty if the record only has `gone` lines.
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
    /// Request line and headers, made by [`crate::sink::request_head`], and then the body if there is one.
    pub request_head: Bytes,
    /// Status line and headers, made by [`crate::sink::response_head`].
    pub response_head: Bytes,
    /// The body without transfer codings, but still with its content codings.
    pub body: Bytes,
    /// Why the body is incomplete.
    pub truncated: Option<Truncated>,
    /// [`super::PageRecord::digest`].
    pub decoded_digest: Option<String>,
    /// URL of the page that led here.
    pub via: Option<String>,
    /// Link depth from a seed.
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
/// The formats of records with extras: this byte, then [`Extended`]. Each has added fields to the one before.
const FIRST_EXTENDED: u8 = 2;
const EXTENDED: u8 = 6;

#[derive(prost::Message)]
struct Extended {
    /// In format 1.
    #[prost(bytes = "bytes", tag = "1")]
    envelope: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    items: Bytes,
    #[prost(message, optional, tag = "3")]
    visit: Option<Visit>,
    #[prost(message, optional, tag = "4")]
    capture: Option<Capture>,
    #[prost(bytes = "bytes", tag = "5")]
    skipped: Bytes,
    #[prost(message, optional, tag = "6")]
    file: Option<StoredFile>,
    /// Each as in format 1.
    #[prost(bytes = "bytes", repeated, tag = "7")]
    resources: Vec<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "8")]
    dom: Option<Bytes>,
    #[prost(bytes = "bytes", tag = "9")]
    gone: Bytes,
    #[prost(message, optional, tag = "10")]
    large_body: Option<LargeBody>,
    #[prost(bytes = "bytes", tag = "11")]
    links: Bytes,
}

/// What a spool record holds besides its [`Envelope`], so that all of it is committed together.
#[derive(Clone, Debug, Default)]
pub struct Extras {
    /// Lines of items.jsonl.
    pub items: Bytes,
    /// What its completion stores for the URL's next visit.
    pub visit: Option<Visit>,
    /// For a 304, the capture that it confirms. For another response, its own capture if a later 304 may confirm it.
    pub capture: Option<Capture>,
    /// Lines of skipped.jsonl.
    pub skipped: Bytes,
    /// A download or a screenshot.
    pub file: Option<StoredFile>,
    /// For the WARC.
    pub rendering: Rendering,
    /// Lines of gone.jsonl.
    pub gone: Bytes,
    /// Present if the bytes of the exchange's body and of `file` are in an attachment.
    pub large_body: Option<LargeBody>,
    /// An encoded log entry that puts the page's links, unless they were put before the record was spooled.
    pub links: Bytes,
    /// That attachment, until the record is in the spool.
    pub new_attachment: Option<Arc<NewAttachment>>,
}

impl Extras {
    /// The attachment of record `seq`, whose extras these are.
    pub(crate) fn attachment(&self, spool: &SpoolReader, seq: u64) -> Option<Attachment> {
        Some(Attachment { body: self.large_body.clone()?, path: spool.attachment(seq) })
    }
}

/// What a browser has requested for a page, and made of it.
#[derive(Clone, Debug, Default)]
pub struct Rendering {
    /// The exchanges that no earlier page has archived.
    pub resources: Vec<Exchange>,
    /// The HTML that the page's record was read from.
    pub dom: Option<Bytes>,
}

impl Rendering {
    /// The approximate size in memory; 0 only if it is empty.
    pub fn bytes(&self) -> usize {
        let resources = self.resources.iter().map(|it| it.url.len() + it.request_head.len() + it.body.len());
        resources.chain(self.dom.iter().map(|dom| dom.len() + 1)).sum()
    }
}

/// Identifies a response in the WARC files.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Capture {
    /// [`Exchange::url`].
    #[prost(string, tag = "1")]
    pub url: String,
    /// [`Exchange::fetched_at_ms`].
    #[prost(uint64, tag = "2")]
    pub fetched_at_ms: u64,
    /// The SHA-1 of [`Exchange::body`].
    #[prost(bytes = "vec", tag = "3")]
    pub digest: Vec<u8>,
}

impl Capture {
    /// The capture that archives `exchange`, whose body may be a `large` one.
    pub fn of(exchange: &Exchange, large: Option<&LargeBody>) -> Self {
        let digest = match large {
            Some(body) => body.sha1.clone(),
            None => <sha1::Sha1 as sha1::Digest>::digest(&exchange.body).to_vec(),
        };
        Self { url: exchange.url.clone(), fetched_at_ms: exchange.fetched_at_ms, digest }
    }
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

    fn encode_plain(&self) -> Vec<u8> {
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

    /// The bytes of a spool record.
    pub fn encode(
        &self,
        Extras { items, visit, capture, skipped, file, rendering, gone, large_body, links, .. }: Extras,
    ) -> Vec<u8> {
        let lines = items.len() + skipped.len() + gone.len() + links.len() + rendering.bytes();
        if lines == 0 && visit.is_none() && capture.is_none() && file.is_none() && large_body.is_none() {
            return self.encode_plain();
        }

        let encode = |exchange| {
            let mut out = Encoder::with_capacity(1024);
            encode_exchange(&mut out, exchange);
            out.finish().into()
        };
        let (resources, dom) = (rendering.resources.iter().map(encode).collect(), rendering.dom.clone());
        let record = Extended {
            envelope: self.encode_plain().into(),
            items,
            visit,
            capture,
            skipped,
            file,
            resources,
            dom,
            gone,
            large_body,
            links,
        };
        let mut bytes = Vec::with_capacity(1 + record.encoded_len());
        bytes.push(EXTENDED);
        record.encode_raw(&mut bytes);
        bytes
    }

    /// Reads a spool record and its extras. Large fields share `bytes` instead of copying it.
    pub fn decode(bytes: &Bytes) -> dolomedes_storage::Result<(Self, Extras)> {
        use dolomedes_storage::Error;
        const PLACE: &str = "a spool record";
        match bytes.first() {
            Some(&(FIRST_EXTENDED..=EXTENDED)) => {
                let record = Extended::decode(bytes.slice(1..));
                let record = record.map_err(|error| Error::corrupt(PLACE, error.to_string()))?;
                let decode = |bytes: &Bytes| {
                    decode_exchange(&mut Decoder::new("spool record", bytes), |part| bytes.slice_ref(part))
                };
                let resources = record.resources.iter().map(decode).collect::<Result<_, _>>()?;
                let extras = Extras {
                    items: record.items,
                    visit: record.visit,
                    capture: record.capture,
                    skipped: record.skipped,
                    file: record.file,
                    rendering: Rendering { resources, dom: record.dom },
                    gone: record.gone,
                    large_body: record.large_body,
                    links: record.links,
                    new_attachment: None,
                };
                Ok((Self::decode_plain(&record.envelope)?, extras))
            }
            Some(&found) if found > EXTENDED => {
                Err(Error::UnknownFormat { place: PLACE.into(), found: found.into(), known: EXTENDED.into() })
            }
            _ => Ok((Self::decode_plain(bytes)?, Extras::default())),
        }
    }

    fn decode_plain(bytes: &Bytes) -> Result<Self, DecodeError> {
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
                Ok(PolitenessUpdate {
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
            .prop_map(|(hold_ms, delay_ms, note)| PolitenessUpdate { hold_ms, delay_ms, note });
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
            let bytes = Bytes::from(envelope.encode(Extras::default()));
            prop_assert_eq!(&Envelope::decode(&bytes).unwrap().0, &envelope);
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
        std::assert_matches!(error, dolomedes_storage::Error::UnknownFormat { found: 9, known: 6, .. });
    }
}
