//! Continues a download that broke off, with `Range` and `If-Range` (RFC 9110, 13.1.5 and 14).

use std::io;

use bytes::{Bytes, BytesMut};
use dolomedes_fetch::{Cut, FailureKind, Fetched, OVERFLOW_BYTES, OVERFLOW_START_BYTES};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use tokio::sync::Semaphore;

use super::request::Requester;
use crate::{
    middleware::{Call, Reply},
    model::large_body::{Reads, StreamedBody, Streaming},
};

/// A request that gave less is not worth continuing; the whole page is retried instead.
const MIN_PART_BYTES: u64 = 64 << 10;
/// Further requests in one attempt. Those that give more than [`OVERFLOW_BYTES`] do not count.
const MAX_SMALL_PARTS: usize = 16;

/// Downloads of this process that are being continued in memory, outside the fetcher's bound on large bodies.
static CONTINUED: Semaphore = Semaphore::const_new(4);

/// Sends `call`, and continues its response as far as the server allows.
pub(crate) async fn send_whole<'a>(
    requester: &Requester,
    call: impl Fn() -> Call<'a>,
    sent: &(dyn Fn() + Send + Sync),
) -> Reply {
    let mut reply = requester.send(call(), sent).await;
    if can_continue(&reply) {
        reply = Box::pin(continue_download(requester, call(), reply, sent)).await.unwrap_or_else(not_stored);
    }
    let Some(body) = &mut reply.streamed else { return reply };
    if let Some(timeout) = body.timeout.take() {
        return Reply { result: Err(timeout), streamed: None, ..reply };
    }
    body.sync().map_or_else(not_stored, |()| reply)
}

fn not_stored(error: io::Error) -> Reply {
    Reply::unsent(FailureKind::InvalidRequest, error.to_string())
}

/// Whether `reply` is a download that broke off and that the server lets us continue.
fn can_continue(reply: &Reply) -> bool {
    let Ok(response) = &reply.result else { return false };
    response.truncated == Some(Cut::Incomplete)
        && response.status == StatusCode::OK
        && response.decoded_bytes >= MIN_PART_BYTES
        && response.encodings.is_empty()
        && reply.source.is_none()
        && validator(&response.headers).is_some()
        && response.headers.get(header::ACCEPT_RANGES).is_none_or(|units| units != "none")
}

/// The parts of a body so far.
struct Joined {
    /// All of them, or the start of `streamed`.
    bytes: BytesMut,
    streamed: Option<Box<StreamedBody>>,
    /// Present if the body may be streamed.
    streaming: Option<Streaming>,
}

impl Joined {
    fn add(&mut self, part: &Fetched, streamed: Option<Box<StreamedBody>>) -> io::Result<()> {
        let is_large = self.bytes.len() as u64 + part.decoded_bytes > OVERFLOW_BYTES;
        if let (None, Some(streaming), true) = (&self.streamed, &self.streaming, is_large) {
            self.streamed = Some(StreamedBody::create(streaming, &self.bytes)?);
            self.bytes = self.bytes[..self.bytes.len().min(OVERFLOW_START_BYTES)].into();
        }
        match (&mut self.streamed, streamed) {
            (Some(body), Some(mut part)) => {
                body.timeout = part.timeout.take();
                body.join(&part)
            }
            (Some(body), None) => {
                body.timeout = None;
                body.append(&part.body)
            }
            (None, _) => {
                self.bytes.extend_from_slice(&part.body);
                Ok(())
            }
        }
    }
}

/// Requests the rest of the response to `call`, and returns as much as arrives.
async fn continue_download(
    requester: &Requester,
    call: Call<'_>,
    mut reply: Reply,
    sent: &(dyn Fn() + Send + Sync),
) -> io::Result<Reply> {
    let Ok(first) = &mut reply.result else { return Ok(reply) };
    let Some(validator) = validator(&first.headers) else { return Ok(reply) };
    let mut slot = CONTINUED.try_acquire().ok();
    if call.request.method != Method::GET || slot.is_none() && reply.streamed.is_none() {
        return Ok(reply);
    }
    let mut streaming = call.streaming.clone();
    if reply.streamed.is_none() {
        streaming.take_if(|_| is_read(&call, first));
    }
    // Each part needs a permit for a large body. Waiting for one while holding one could deadlock.
    first.room = None;
    first.wire = None;
    let bytes = BytesMut::from(std::mem::take(&mut first.body));
    let mut body = Joined { bytes, streamed: reply.streamed.take(), streaming };
    let mut room = None;
    let mut small_parts = 0;
    while small_parts < MAX_SMALL_PARTS {
        drop(room.take());
        slot.take_if(|_| body.streamed.is_some());
        tokio::time::sleep(call.pause).await;
        let rest = ranged(call.clone(), first.decoded_bytes, validator.clone(), body.streaming.clone());
        let next = requester.send(rest, sent).await;
        reply.cookies_changed |= next.cookies_changed;
        let Ok(part) = &next.result else { break };
        // The server asks for a pause, or sends the whole file because it has changed.
        let is_replacement = part.status == StatusCode::OK
            && !matches!(part.truncated, Some(Cut::WireSize))
            && !(next.streamed.is_some() && is_read(&call, part));
        if is_replacement || matches!(part.status.as_u16(), 429 | 500..) {
            return Ok(next);
        }
        let Some(total) = total_length(&first.headers, part, first.decoded_bytes) else { break };
        room.clone_from(&part.room);
        body.add(part, next.streamed)?;
        first.decoded_bytes += part.decoded_bytes;
        first.timings.total += part.timings.total;
        if first.decoded_bytes == total {
            first.truncated = None;
        } else if first.decoded_bytes >= call.request.limits.wire_bytes {
            first.truncated = Some(Cut::WireSize);
        }
        if first.truncated != Some(Cut::Incomplete) || part.decoded_bytes < MIN_PART_BYTES {
            break;
        }
        small_parts += usize::from(part.decoded_bytes <= OVERFLOW_BYTES);
    }
    first.room = room;
    first.wire_bytes = first.decoded_bytes;
    first.body = body.bytes.freeze();
    let wire = if body.streamed.is_some() { Bytes::new() } else { first.body.clone() };
    first.wire = call.request.keep_wire.then_some(wire);
    if let Some(streamed) = &mut body.streamed {
        streamed.timeout.take_if(|_| first.truncated != Some(Cut::Incomplete));
    }
    Ok(Reply { streamed: body.streamed, ..reply })
}

/// Whether the stages need the whole body of `response` in memory.
fn is_read(call: &Call<'_>, response: &Fetched) -> bool {
    call.streaming
        .as_ref()
        .is_none_or(|it| it.reads.includes(&call.request.url, &response.headers, &response.body))
}

/// The call for the bytes from `from`. `streaming` is that of the whole body.
fn ranged(mut call: Call<'_>, from: u64, validator: HeaderValue, streaming: Option<Streaming>) -> Call<'_> {
    call.streaming = streaming.map(|it| Streaming { reads: Reads::Nothing, is_stored: true, ..it });
    call.request.conditional = None;
    let limits = &mut call.request.limits;
    limits.wire_bytes = limits.wire_bytes.saturating_sub(from);
    let headers = &mut call.request.headers;
    headers.extend(HeaderValue::try_from(format!("bytes={from}-")).ok().map(|range| (header::RANGE, range)));
    headers.insert(header::IF_RANGE, validator);
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    call
}

/// What `If-Range` may send: a strong `ETag`, or without any the time of change.
fn validator(headers: &HeaderMap) -> Option<HeaderValue> {
    match headers.get(header::ETAG) {
        Some(tag) => tag.as_bytes().starts_with(b"\"").then(|| tag.clone()),
        // A file that was changed in the second of the response may change again within it.
        None => {
            headers.get(header::LAST_MODIFIED).filter(|time| headers.get(header::DATE) != Some(time)).cloned()
        }
    }
}

/// The length of the file, if `part` continues at byte `from` the one whose response had the headers `first`.
fn total_length(first: &HeaderMap, part: &Fetched, from: u64) -> Option<u64> {
    let is_intact = part.encodings.is_empty()
        && matches!(part.truncated, None | Some(Cut::Incomplete | Cut::WireSize | Cut::DecodedSize));
    if part.status != StatusCode::PARTIAL_CONTENT || !is_intact {
        return None;
    }
    matching_range(first, &part.headers, from).filter(|total| from + part.decoded_bytes <= *total)
}

fn matching_range(first: &HeaderMap, part: &HeaderMap, from: u64) -> Option<u64> {
    let range = part.get(header::CONTENT_RANGE)?.to_str().ok()?.strip_prefix("bytes ")?;
    let (start, rest) = range.split_once('-')?;
    let (_, total) = rest.split_once('/')?;
    // Some servers ignore `If-Range`.
    let is_same_file = [header::ETAG, header::LAST_MODIFIED]
        .iter()
        .all(|name| part.get(name).is_none_or(|value| first.get(name).is_none_or(|own| own == value)));
    let is_same_length = first.get(header::CONTENT_LENGTH).is_none_or(|length| length == total);
    if start.parse() != Ok(from) || !is_same_file || !is_same_length {
        return None;
    }
    total.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &[(&'static str, &str)]) -> HeaderMap {
        lines.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_the_next_bytes_of_the_same_file_are_joined() {
        let first = headers(&[("etag", "\"1\""), ("content-length", "100")]);
        for (range, tag, expected) in [
            ("bytes 40-99/100", "\"1\"", Some(100)),
            ("bytes 40-59/100", "\"1\"", Some(100)),
            ("bytes 0-99/100", "\"1\"", None),
            ("bytes 40-100/101", "\"1\"", None),
            ("bytes 40-99/*", "\"1\"", None),
            ("bytes 40-99/100", "\"2\"", None),
            ("lines", "\"1\"", None),
        ] {
            let part = headers(&[("content-range", range), ("etag", tag)]);
            assert_eq!(matching_range(&first, &part, 40), expected, "{range} {tag}");
        }
    }

    #[test]
    fn a_weak_validator_is_none() {
        assert_eq!(validator(&headers(&[("etag", "W/\"1\""), ("last-modified", "then")])), None);
        assert_eq!(validator(&headers(&[("last-modified", "now"), ("date", "now")])), None);
        assert_eq!(validator(&headers(&[("last-modified", "then"), ("date", "now")])).unwrap(), "then");
    }
}
