//! Reads the HTTP responses in WARC 1.0 and 1.1 files, gzipped or not, including those that other crawlers wrote.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::Path,
};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use dolomedes_document::url::AsWritten as _;
use flate2::bufread::MultiGzDecoder;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use url::Url;

/// Largest WARC or HTTP header section, in bytes and in fields.
const MAX_HEAD_BYTES: u64 = 1 << 20;
const MAX_FIELDS: usize = 1_024;
/// Bytes of a body that are read.
pub const MAX_BODY: u64 = 64 << 20;

/// Our extension field for the canonical form of a URL that was requested in another.
pub(crate) const CANONICAL_URI: &str = "Dolomedes-Canonical-URI";
/// Our extension field for the `request` of a page's record.
pub(crate) const REQUEST: &str = "Dolomedes-Request";
/// Our extension field that marks a browser's `input`, which is a rendered page or one of its resources, and its `output`.
pub(crate) const RENDERING: &str = "Dolomedes-Rendering";

/// A `response` or `revisit` record, or the `conversion` record of a rendered DOM.
pub struct Capture {
    /// The requested URL, in canonical form if the record has that.
    pub url: Url,
    /// What a rule has added to the request.
    pub request: Option<dolomedes_rules::RequestRecord>,
    /// Whether it only served to render a page, whose DOM is another capture.
    pub is_rendering_input: bool,
    /// When it was fetched, as the archive states it.
    pub date: String,
    /// `WARC-Payload-Digest`, by which a revisit names its original.
    pub digest: String,
    /// Whether the body is incomplete.
    pub truncated: bool,
    /// The response's status.
    pub status: u16,
    /// The response's headers.
    pub headers: HeaderMap,
    /// With its content codings, at most one byte over [`MAX_BODY`]; `None` for a revisit.
    pub body: Option<Bytes>,
}

/// Reads the captures of a WARC file in order.
pub struct Reader(Box<dyn BufRead>);

impl Reader {
    /// Opens a WARC file, which may be gzipped.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut file = BufReader::new(File::open(path)?);
        let gzipped = file.fill_buf()?.starts_with(&[0x1f, 0x8b]);
        Ok(Self(if gzipped { Box::new(BufReader::new(MultiGzDecoder::new(file))) } else { Box::new(file) }))
    }

    /// The next capture of an HTTP URL. One whose response cannot be parsed has status 0.
    pub fn next_capture(&mut self) -> anyhow::Result<Option<Capture>> {
        while let Some((version, fields)) = head(&mut self.0)? {
            ensure!(version.starts_with("WARC/"), "no WARC record found; pass .warc or .warc.gz files");
            let field = |name: &str| {
                fields.get(name).map_or_default(|value| String::from_utf8_lossy(value.as_bytes()))
            };
            let length = field("content-length").parse().context("a record has no valid Content-Length")?;
            let mut block = self.0.by_ref().take(length);
            let url = Url::parse_as_written(&field(CANONICAL_URI))
                .or_else(|_| Url::parse_as_written(field("warc-target-uri").trim_matches(['<', '>'])))
                .ok();
            let capture = match (url.filter(|url| url.scheme().starts_with("http")), &*field("warc-type")) {
                (Some(url), kind @ ("response" | "revisit")) => {
                    let (start, headers) = head(&mut block)?.unwrap_or_default();
                    let is_304 = field("warc-profile").ends_with("/server-not-modified");
                    Some(Capture {
                        url,
                        request: serde_json::from_str(&field(REQUEST)).ok(),
                        is_rendering_input: field(RENDERING) == "input",
                        truncated: fields.contains_key("warc-truncated"),
                        date: field("warc-date").into_owned(),
                        digest: field("warc-payload-digest").into_owned(),
                        status: start
                            .split_whitespace()
                            .nth(1)
                            .and_then(|code| code.parse().ok())
                            .unwrap_or(if is_304 { 304 } else { 0 }),
                        body: (kind == "response").then(|| body(&mut block, &headers)).transpose()?,
                        headers,
                    })
                }
                (Some(url), "conversion") if field(RENDERING) == "output" => Some(Capture {
                    url,
                    request: serde_json::from_str(&field(REQUEST)).ok(),
                    is_rendering_input: false,
                    truncated: false,
                    date: field("warc-date").into_owned(),
                    digest: String::new(),
                    status: 200,
                    body: Some(body(&mut block, &HeaderMap::new())?),
                    headers: fields
                        .get(header::CONTENT_TYPE)
                        .map(|it| (header::CONTENT_TYPE, it.clone()))
                        .into_iter()
                        .collect(),
                }),
                _ => None,
            };
            io::copy(&mut block, &mut io::sink())?;
            ensure!(
                block.limit() == 0,
                "the file ends inside a record; if a crawl is writing it, wait for that to stop"
            );
            if capture.is_some() {
                return Ok(capture);
            }
        }
        Ok(None)
    }
}

/// A start line and the valid fields after it; `None` at the end of the input.
pub(crate) fn head(input: &mut impl BufRead) -> io::Result<Option<(String, HeaderMap)>> {
    let (mut start, mut fields) = (None, HeaderMap::new());
    for line in input.take(MAX_HEAD_BYTES).split(b'\n') {
        match (line?.trim_ascii(), &start) {
            ([], None) => {}
            ([], Some(_)) => break,
            (line, None) => start = Some(String::from_utf8_lossy(line).into_owned()),
            (line, Some(_)) => {
                if let Some(colon) = memchr::memchr(b':', line).filter(|_| fields.len() < MAX_FIELDS)
                    && let Ok(name) = HeaderName::from_bytes(&line[..colon])
                    && let Ok(value) = HeaderValue::from_bytes(line[colon + 1..].trim_ascii())
                {
                    fields.append(name, value);
                }
            }
        }
    }
    Ok(start.map(|start| (start, fields)))
}

fn body(block: &mut impl Read, headers: &HeaderMap) -> io::Result<Bytes> {
    let mut body = Vec::new();
    block.take(MAX_BODY + 1).read_to_end(&mut body)?;
    let chunked = headers
        .get(header::TRANSFER_ENCODING)
        .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"chunked"));
    // Some writers remove the framing but keep the header.
    Ok(chunked.then(|| join_chunks(&body)).flatten().unwrap_or(body).into())
}

fn join_chunks(mut framed: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    while let httparse::Status::Complete((start, size @ 1..)) = httparse::parse_chunk_size(framed).ok()? {
        let rest = framed.get(start..)?;
        let (chunk, rest) = rest.split_at(usize::try_from(size).ok()?.min(rest.len()));
        body.extend_from_slice(chunk);
        framed = rest.get(2..).unwrap_or_default();
    }
    Some(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(body: &str) -> String {
        let block = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{body}");
        format!(
            "WARC/1.0\r\nWARC-Type: response\r\nWARC-Target-URI: <http://a.test/>\r\nContent-Length: {}\r\n\r\n{block}\r\n\r\n",
            block.len()
        )
    }

    fn first(file: &str) -> anyhow::Result<Option<Capture>> {
        Reader(Box::new(io::Cursor::new(file.to_owned()))).next_capture()
    }

    #[test]
    fn chunked_bodies_are_read_with_or_without_framing() {
        for body in ["3\r\n<p>\r\n2;x\r\nhi\r\n0\r\n\r\n", "<p>hi"] {
            let capture = first(&record(body)).unwrap().unwrap();
            assert_eq!(
                (capture.url.as_str(), capture.status, capture.body),
                ("http://a.test/", 200, Some("<p>hi".into()))
            );
        }
    }

    #[test]
    fn a_truncated_file_is_an_error() {
        let file = record("<p>hi");
        for length in 1..file.len() - 4 {
            assert!(first(&file[..length]).is_err(), "{length}");
        }
    }
}
