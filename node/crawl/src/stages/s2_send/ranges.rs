//! Continues a download that broke off, with `Range` and `If-Range` (RFC 9110, 13.1.5 and 14).

use bytes::BytesMut;
use dolomedes_netproto::fetch::{Cut, Fetched};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use tokio::sync::Semaphore;

use super::request::Requester;
use crate::middleware::{Call, Reply};

/// A request that gave less is not worth continuing; the whole page is retried instead.
const MIN_PART_BYTES: usize = 64 << 10;
/// Further requests in one attempt.
const MAX_PARTS: usize = 16;

/// Downloads of this process that are being continued. They hold their first parts outside the fetcher's bound on large bodies.
static CONTINUED: Semaphore = Semaphore::const_new(4);

/// Whether `reply` is a download that broke off and that the server lets us continue.
pub(crate) fn can_continue(reply: &Reply) -> bool {
    let Ok(response) = &reply.result else { return false };
    response.truncated == Some(Cut::Incomplete)
        && response.status == StatusCode::OK
        && response.body.len() >= MIN_PART_BYTES
        && response.encodings.is_empty()
        && reply.source.is_none()
        && validator(&response.headers).is_some()
        && response.headers.get(header::ACCEPT_RANGES).is_none_or(|units| units != "none")
}

/// Requests the rest of the response to `call`, and returns as much as arrives.
pub(crate) async fn continue_download(
    requester: &Requester,
    call: Call<'_>,
    mut reply: Reply,
    sent: &(dyn Fn() + Send + Sync),
) -> Reply {
    let Ok(first) = &mut reply.result else { return reply };
    let (Ok(_slot), Some(validator)) = (CONTINUED.try_acquire(), validator(&first.headers)) else {
        return reply;
    };
    if call.request.method != Method::GET {
        return reply;
    }
    // Each part needs a permit for a large body. Waiting for one while holding one could deadlock.
    first.room = None;
    first.wire = None;
    let mut body = BytesMut::from(std::mem::take(&mut first.body));
    let limit = usize::try_from(call.request.limits.wire_bytes).unwrap_or(usize::MAX);
    let mut room = None;
    for _ in 0..MAX_PARTS {
        drop(room.take());
        tokio::time::sleep(call.pause).await;
        let next = requester.send(ranged(call.clone(), body.len(), validator.clone()), sent).await;
        reply.cookies_changed |= next.cookies_changed;
        let Ok(part) = &next.result else { break };
        // The file has changed, or the server asks for a pause.
        if matches!(part.status.as_u16(), 200 | 429 | 500..) {
            return next;
        }
        let Some(total) = total_length(&first.headers, part, body.len()) else { break };
        room.clone_from(&part.room);
        body.extend_from_slice(&part.body);
        first.timings.total += part.timings.total;
        if body.len() > limit {
            body.truncate(limit);
            first.truncated = Some(Cut::WireSize);
        } else if body.len() == total {
            first.truncated = None;
        }
        if first.truncated != Some(Cut::Incomplete) || part.body.len() < MIN_PART_BYTES {
            break;
        }
    }
    first.room = room;
    first.wire_bytes = body.len() as u64;
    first.decoded_bytes = first.wire_bytes;
    first.body = body.freeze();
    first.wire = call.request.keep_wire.then(|| first.body.clone());
    reply
}

fn ranged(mut call: Call<'_>, from: usize, validator: HeaderValue) -> Call<'_> {
    call.request.conditional = None;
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
fn total_length(first: &HeaderMap, part: &Fetched, from: usize) -> Option<usize> {
    let is_intact = part.encodings.is_empty()
        && matches!(part.truncated, None | Some(Cut::Incomplete | Cut::WireSize | Cut::DecodedSize));
    if part.status != StatusCode::PARTIAL_CONTENT || !is_intact {
        return None;
    }
    matching_range(first, &part.headers, from).filter(|total| from + part.body.len() <= *total)
}

fn matching_range(first: &HeaderMap, part: &HeaderMap, from: usize) -> Option<usize> {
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
