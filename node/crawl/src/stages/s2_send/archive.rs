//! The raw request and response for a WARC file. A core.

use bytes::Bytes;
use dolomedes_fetch::{Cut, Fetched};
use dolomedes_sink::record::{Exchange, Truncated};

use super::{masking, request::Requester};

/// The exchange that ended at `ended_ms`, if its bytes were kept.
pub(crate) fn exchange(
    requester: &Requester,
    response: Fetched,
    url: &str,
    request_body: &[u8],
    ended_ms: u64,
) -> Option<Exchange> {
    let protocol = response.protocol().to_owned();
    let tls = response.tls.as_ref().and_then(|tls| tls.version).and_then(|version| match version {
        "TLSv1.2" => Some("tls/1.2".to_owned()),
        "TLSv1.3" => Some("tls/1.3".to_owned()),
        _ => None,
    });
    let took_ms = u64::try_from(response.timings.total.as_millis()).unwrap_or(0);
    Some(Exchange {
        url: url.to_owned(),
        fetched_at_ms: ended_ms.saturating_sub(took_ms),
        took_ms,
        remote_ip: response.remote_addr.map(|address| address.ip()),
        protocols: std::iter::once(protocol).chain(tls).collect(),
        request_head: masking::request(&response.request_head?, request_body, |name| {
            requester.is_private(name)
        }),
        response_head: match response.response_head? {
            head if requester.has_credentials() => masking::response_head(&head),
            head => head,
        },
        body: response.wire?,
        truncated: response.truncated.map(|cut| match cut {
            Cut::WireSize | Cut::DecodedSize | Cut::Ratio => Truncated::Length,
            Cut::Incomplete => Truncated::Disconnect,
            _ => Truncated::Unspecified,
        }),
        decoded_digest: None,
        via: None,
        depth: 0,
    })
}

/// Makes `response` that of a body which is archived without its content codings, apart from the exchange. As in Common Crawl's
/// files, the headers that no longer fit are renamed.
pub(crate) fn detach_body(response: &mut Fetched) {
    let (Some(wire), Some(head)) = (&mut response.wire, &mut response.response_head) else { return };
    *wire = Bytes::new();
    if response.encodings.is_empty() {
        return;
    }
    let mut renamed = Vec::new();
    for line in head.split_inclusive(|byte| *byte == b'\n') {
        if line.starts_with(b"content-encoding:") || line.starts_with(b"content-length:") {
            renamed.extend_from_slice(b"x-crawler-");
        }
        renamed.extend_from_slice(line);
    }
    *head = renamed.into();
}
