//! Serializes WARC records. A deterministic core, so a record that is rewritten after a crash has the same id.

use std::borrow::Cow;

use dolomedes_options::clock::rfc3339_ms;
use sha1::{Digest as _, Sha1};

use super::{
    cdxj::{self, Entry},
    seen::{Digest, Original, SeenPayloads},
};
use crate::{
    record::{Attachment, Capture, Envelope, Exchange, Payload, Rendering},
    sink::Record,
};

const REVISIT: &str = "http://netpreserve.org/warc/1.1/revisit/identical-payload-digest";
const NOT_MODIFIED: &str = "http://netpreserve.org/warc/1.1/revisit/server-not-modified";
const CONFORMS_TO: &str = "http://iipc.github.io/warc-specifications/specifications/warc-format/warc-1.1/";

/// What is archived of one page.
pub(super) struct Fetch {
    /// Without its exchange.
    envelope: Envelope,
    pub(super) exchange: Exchange,
    capture: Option<Capture>,
    rendering: Rendering,
    attachment: Option<Attachment>,
}

impl Fetch {
    /// `None` if the record has no exchange. The bodies are shared, not copied.
    pub(super) fn of(record: &Record) -> Option<Self> {
        let mut envelope = record.envelope.clone();
        let exchange = envelope.exchange.take()?;
        Some(Self {
            envelope,
            exchange,
            capture: record.capture.clone(),
            rendering: record.rendering.clone(),
            attachment: record.attachment.clone(),
        })
    }

    /// A generous estimate of the size of its records.
    pub(super) fn bytes(&self) -> u64 {
        const WARC_HEADERS: usize = 4 << 10;
        let mut bytes = self.envelope.line.len() + self.rendering.dom.as_ref().map_or(0, |dom| dom.len());
        for it in [&self.exchange].into_iter().chain(&self.rendering.resources) {
            bytes += WARC_HEADERS
                + 8 * it.url.len()
                + it.request_head.len()
                + it.response_head.len()
                + it.body.len();
        }
        bytes as u64 + self.attachment.as_ref().map_or(0, |attachment| attachment.body.length)
    }

    /// That of the page's body. The crawl may have computed it already.
    pub(super) fn payload_digest(&self) -> Digest {
        let exchange = &self.exchange;
        let own = self
            .capture
            .as_ref()
            .filter(|it| it.fetched_at_ms == exchange.fetched_at_ms && it.url == exchange.url);
        let known = match &self.attachment {
            Some(attachment) => Some(&attachment.body.sha1),
            None => own.map(|it| &it.digest),
        };
        known.and_then(|it| it[..].try_into().ok()).unwrap_or_else(|| sha1(&[&exchange.body]))
    }
}

/// A record that only lacks [the end of its header](Self::end_header).
pub(super) struct WarcRecord<'a> {
    header: Vec<u8>,
    block: Block<'a>,
    /// Present if the record is indexed.
    pub(super) entry: Option<Entry<'a>>,
}

enum Block<'a> {
    Own(Vec<u8>),
    Shared(&'a [u8], &'a [u8]),
    Attached(&'a [u8], &'a Attachment),
}

impl WarcRecord<'_> {
    /// Adds the block's digest. That is optional, and would take another pass over an attachment.
    pub(super) fn end_header(&mut self) {
        if self.attachment().is_none() {
            let digest = sha1(&self.parts()[1..3]);
            push(&mut self.header, "WARC-Block-Digest", sha1_text(&digest));
        }
        self.header.extend_from_slice(b"\r\n");
    }

    /// Its bytes. The [attachment](Self::attachment) belongs before the last part.
    pub(super) fn parts(&self) -> [&[u8]; 4] {
        match &self.block {
            Block::Own(bytes) => [&self.header, bytes, &[], b"\r\n\r\n"],
            Block::Shared(head, body) => [&self.header, head, body, b"\r\n\r\n"],
            Block::Attached(head, _) => [&self.header, head, &[], b"\r\n\r\n"],
        }
    }

    pub(super) fn attachment(&self) -> Option<&Attachment> {
        match self.block {
            Block::Attached(_, attachment) => Some(attachment),
            _ => None,
        }
    }
}

/// The first record of a file, and its id. It has the date of the first fetch, because sinks have no clock.
pub(super) fn warcinfo(
    file_name: &str,
    first: &Exchange,
    info: &[(String, String)],
) -> (String, WarcRecord<'static>) {
    let mut block = Vec::new();
    push(&mut block, "software", concat!("dolomedes/", env!("CARGO_PKG_VERSION")));
    push(&mut block, "format", "WARC File Format 1.1");
    push(&mut block, "conformsTo", CONFORMS_TO);
    for (name, value) in info {
        push(&mut block, &one_line(name), one_line(value));
    }
    let id = urn(&uuid(&[file_name.as_bytes(), first.url.as_bytes(), &first.fetched_at_ms.to_be_bytes()]));
    let mut header = begin("warcinfo", &id, &rfc3339_ms(first.fetched_at_ms));
    push(&mut header, "WARC-Filename", file_name);
    describe_block(&mut header, "application/warc-fields", block.len() as u64);
    (id, WarcRecord { header, block: Block::Own(block), entry: None })
}

/// The records of one page: response or revisit, request and metadata, then the same for each resource that a browser has
/// requested, then the DOM.
pub(super) fn fetch<'a>(
    Fetch { envelope, exchange, capture, rendering, attachment }: &'a Fetch,
    payload: Digest,
    info_id: Option<&str>,
    seen: &mut SeenPayloads,
) -> Vec<WarcRecord<'a>> {
    let (mut records, mut dom) = (Vec::with_capacity(3), None);
    for (position, exchange) in [exchange].into_iter().chain(&rendering.resources).enumerate() {
        let is_page = position == 0;
        let id_of = |kind: &str| {
            // A page may request one URL twice in a millisecond.
            let kind = if is_page { Cow::Borrowed(kind) } else { format!("{kind} {position}").into() };
            uuid(&[
                kind.as_bytes(),
                &envelope.queue.to_be_bytes(),
                &envelope.message.index.to_be_bytes(),
                &envelope.message.ordinal.to_be_bytes(),
                &envelope.attempt.to_be_bytes(),
                &exchange.fetched_at_ms.to_be_bytes(),
                exchange.url.as_bytes(),
            ])
        };
        let (response_id, line) = (id_of("response"), is_page.then_some(&envelope.line));
        let about = CommonHeaders {
            exchange,
            body: Payload::of(&exchange.body, attachment.as_ref().filter(|_| is_page)),
            payload: if is_page { payload } else { sha1(&[&exchange.body]) },
            url: escape_url(&exchange.url),
            canonical: line.and_then(|line| canonical_url(line, &exchange.url)),
            request: line.and_then(|line| built_request(line)),
            is_rendering_input: !is_page || rendering.dom.is_some(),
            date: rfc3339_ms(exchange.fetched_at_ms),
            ip: exchange.remote_ip.map(|ip| ip.to_string()),
            info_id,
            response: urn(&response_id),
        };
        let (request_id, capture) = (urn(&id_of("request")), capture.as_ref().filter(|_| is_page));
        let response = match capture {
            Some(original) if cdxj::status(&exchange.response_head) == "304" => {
                not_modified(&about, &request_id, original)
            }
            _ => response(&about, response_id, &request_id, capture, seen),
        };
        records.extend([response, request(&about, &request_id), metadata(&about, &urn(&id_of("metadata")))]);
        if let Some(html) = rendering.dom.as_ref().filter(|_| is_page) {
            dom = Some(conversion(&about, &urn(&id_of("conversion")), html));
        }
    }
    records.extend(dom);
    records
}

/// The record of a rendered DOM. It is not indexed, because replay tools run the page's scripts themselves.
fn conversion<'a>(about: &CommonHeaders<'a, '_>, id: &str, html: &'a [u8]) -> WarcRecord<'a> {
    let mut header = about.begin("conversion", id);
    push(&mut header, crate::archive::RENDERING, "output");
    push(&mut header, "WARC-Refers-To", &about.response);
    describe_block(&mut header, "text/html; charset=utf-8", html.len() as u64);
    WarcRecord { header, block: Block::Shared(html, &[]), entry: None }
}

/// The `url` of a record's line, unless that is what was `requested`.
fn canonical_url(line: &[u8], requested: &str) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Line {
        url: String,
    }
    let rest = line.strip_prefix(br#"{"url":""#)?.strip_prefix(requested.as_bytes());
    if rest.is_some_and(|rest| rest.starts_with(b"\"")) {
        return None;
    }
    let Line { url } = serde_json::from_slice(line).ok()?;
    (url != requested).then(|| escape_url(&url))
}

/// The `request` of a record's line, as one line of JSON.
fn built_request(line: &[u8]) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Line {
        request: Box<serde_json::value::RawValue>,
    }
    memchr::memmem::find(line, br#","request":{"#)?;
    Some(one_line(serde_json::from_slice::<Line>(line).ok()?.request.get()).into_owned())
}

/// The header values that the records of one fetch share.
struct CommonHeaders<'a, 'b> {
    exchange: &'a Exchange,
    body: Payload<'a>,
    payload: Digest,
    url: String,
    canonical: Option<String>,
    request: Option<String>,
    is_rendering_input: bool,
    date: String,
    ip: Option<String>,
    info_id: Option<&'b str>,
    response: String,
}

impl CommonHeaders<'_, '_> {
    fn begin(&self, kind: &str, id: &str) -> Vec<u8> {
        let mut header = begin(kind, id, &self.date);
        push(&mut header, "WARC-Target-URI", &self.url);
        if let Some(canonical) = &self.canonical {
            push(&mut header, crate::archive::CANONICAL_URI, canonical);
        }
        if let Some(request) =
            self.request.as_ref().filter(|_| matches!(kind, "response" | "revisit" | "conversion"))
        {
            push(&mut header, crate::archive::REQUEST, request);
        }
        if self.is_rendering_input && matches!(kind, "response" | "revisit") {
            push(&mut header, crate::archive::RENDERING, "input");
        }
        if let Some(ip) = self.ip.as_ref().filter(|_| kind != "conversion") {
            push(&mut header, "WARC-IP-Address", ip);
        }
        if let Some(id) = self.info_id {
            push(&mut header, "WARC-Warcinfo-ID", id);
        }
        header
    }

    fn protocols(&self, header: &mut Vec<u8>) {
        for protocol in &self.exchange.protocols {
            push(header, "WARC-Protocol", one_line(protocol));
        }
    }
}

/// The record of a 304. Its block is empty, because replay tools would serve the headers that it holds, with their status.
fn not_modified<'a>(about: &CommonHeaders<'a, '_>, request_id: &str, original: &Capture) -> WarcRecord<'a> {
    let mut header = about.begin("revisit", &about.response);
    about.protocols(&mut header);
    let digest = sha1_text(&original.digest);
    push(&mut header, "WARC-Concurrent-To", request_id);
    push(&mut header, "WARC-Profile", NOT_MODIFIED);
    push(&mut header, "WARC-Refers-To-Target-URI", escape_url(&original.url));
    push(&mut header, "WARC-Refers-To-Date", rfc3339_ms(original.fetched_at_ms));
    push(&mut header, "WARC-Payload-Digest", &digest);
    describe_block(&mut header, "application/http; msgtype=response", 0);
    let (url, fetched_at_ms) = (about.url.clone(), about.exchange.fetched_at_ms);
    let entry = Entry { url, fetched_at_ms, request: &[], response_head: &[], digest, revisit: true };
    WarcRecord { header, block: Block::Own(Vec::new()), entry: Some(entry) }
}

/// With its own `capture`, a later 304 may name this response. Replay tools then look for the payload under this URL only.
fn response<'a>(
    about: &CommonHeaders<'a, '_>,
    id: [u8; 16],
    request_id: &str,
    capture: Option<&Capture>,
    seen: &mut SeenPayloads,
) -> WarcRecord<'a> {
    let exchange = about.exchange;
    let payload = about.payload;
    // Truncated payloads may differ in their missing part, and deduplicating an empty one saves nothing.
    // Replay tools find an original by its URL alone.
    let is_get = exchange.request_head.is_empty() || exchange.request_head.starts_with(b"GET ");
    let comparable = exchange.truncated.is_none() && about.body.len() > 0 && is_get;
    let original =
        seen.get(&payload).filter(|it| comparable && (capture.is_none() || *it.url == about.url)).cloned();
    let mut header = about.begin(if original.is_some() { "revisit" } else { "response" }, &about.response);
    about.protocols(&mut header);
    push(&mut header, "WARC-Concurrent-To", request_id);
    let digest = sha1_text(&payload);
    push(&mut header, "WARC-Payload-Digest", &digest);
    let body = if original.is_some() { Payload::Inline(&[]) } else { about.body };
    let block = match body {
        Payload::Inline(bytes) => Block::Shared(&exchange.response_head, bytes),
        Payload::Attached(attachment) => Block::Attached(&exchange.response_head, attachment),
    };
    match &original {
        Some(original) => {
            push(&mut header, "WARC-Profile", REVISIT);
            push(&mut header, "WARC-Refers-To", urn(&original.record_id));
            push(&mut header, "WARC-Refers-To-Target-URI", &original.url);
            push(&mut header, "WARC-Refers-To-Date", rfc3339_ms(original.fetched_at_ms));
        }
        None if comparable => {
            let url = about.url.as_str().into();
            let fetched_at_ms = exchange.fetched_at_ms;
            seen.insert(payload, Original { record_id: id, url, fetched_at_ms });
        }
        None => {}
    }
    if let Some(reason) = exchange.truncated {
        push(&mut header, "WARC-Truncated", reason.word());
    }
    describe_block(
        &mut header,
        "application/http; msgtype=response",
        exchange.response_head.len() as u64 + body.len(),
    );
    let entry = Entry {
        url: about.url.clone(),
        fetched_at_ms: exchange.fetched_at_ms,
        request: &exchange.request_head,
        response_head: &exchange.response_head,
        digest,
        revisit: original.is_some(),
    };
    WarcRecord { header, block, entry: Some(entry) }
}

fn request<'a>(about: &CommonHeaders<'a, '_>, id: &str) -> WarcRecord<'a> {
    let head: &'a [u8] = &about.exchange.request_head;
    let mut header = about.begin("request", id);
    about.protocols(&mut header);
    push(&mut header, "WARC-Concurrent-To", &about.response);
    describe_block(&mut header, "application/http; msgtype=request", head.len() as u64);
    WarcRecord { header, block: Block::Shared(head, &[]), entry: None }
}

fn metadata<'a>(about: &CommonHeaders<'a, '_>, id: &str) -> WarcRecord<'a> {
    let exchange = about.exchange;
    let mut block = Vec::with_capacity(256);
    if let Some(via) = &exchange.via {
        push(&mut block, "via", one_line(via));
    }
    push(&mut block, "depth", exchange.depth.to_string());
    push(&mut block, "fetchTimeMs", exchange.took_ms.to_string());
    if let Some(digest) = &exchange.decoded_digest {
        push(&mut block, "decodedDigest", one_line(digest));
    }
    let mut header = about.begin("metadata", id);
    push(&mut header, "WARC-Concurrent-To", &about.response);
    describe_block(&mut header, "application/warc-fields", block.len() as u64);
    WarcRecord { header, block: Block::Own(block), entry: None }
}

fn begin(kind: &str, id: &str, date: &str) -> Vec<u8> {
    let mut header = Vec::with_capacity(768);
    header.extend_from_slice(b"WARC/1.1\r\n");
    push(&mut header, "WARC-Type", kind);
    push(&mut header, "WARC-Record-ID", id);
    push(&mut header, "WARC-Date", date);
    header
}

fn describe_block(header: &mut Vec<u8>, content_type: &str, length: u64) {
    push(header, "Content-Type", content_type);
    push(header, "Content-Length", length.to_string());
}

fn push(out: &mut Vec<u8>, name: &str, value: impl AsRef<str>) {
    for part in [name, ": ", value.as_ref(), "\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
}

/// Replaces control characters, including line breaks, so that the text is a valid field value.
fn one_line(text: &str) -> Cow<'_, str> {
    if is_printable_word(text) {
        return text.into();
    }
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Escapes a URL for a header field or an index line. Canonical URLs pass unchanged.
fn escape_url(url: &str) -> String {
    if is_printable_word(url) {
        return url.to_owned();
    }
    let mut word = String::with_capacity(url.len());
    for c in url.chars() {
        match c {
            c if c.is_control() || c.is_whitespace() => {
                let mut utf8 = [0; 4];
                c.encode_utf8(&mut utf8).bytes().for_each(|byte| word.push_str(&format!("%{byte:02X}")));
            }
            c => word.push(c),
        }
    }
    word
}

fn is_printable_word(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn sha1(parts: &[&[u8]]) -> Digest {
    let mut hasher = Sha1::new();
    parts.iter().for_each(|part| hasher.update(part));
    hasher.finalize().into()
}

fn sha1_text(digest: &[u8]) -> String {
    ["sha1:", &data_encoding::BASE32.encode(digest)].concat()
}

/// A version 8 UUID (RFC 9562) hashed from the length-prefixed parts.
fn uuid(parts: &[&[u8]]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new_derive_key("dolomedes 2026-12 WARC record ids");
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let mut id = [0; 16];
    hasher.finalize_xof().fill(&mut id);
    id[6] = id[6] & 0x0f | 0x80;
    id[8] = id[8] & 0x3f | 0x80;
    id
}

fn urn(id: &[u8; 16]) -> String {
    let hex = data_encoding::HEXLOWER.encode(id);
    ["<urn:uuid:", &hex[..8], "-", &hex[8..12], "-", &hex[12..16], "-", &hex[16..20], "-", &hex[20..], ">"]
        .concat()
}
