//! What a built request puts on the wire.

use std::borrow::Cow;

use dolomedes_document::url::AsWritten as _;
use percent_encoding::percent_decode_str;
use url::Url;
use xxhash_rust::xxh3::xxh3_128;

use super::{Request, is_json};

impl Request {
    /// The body as it is sent.
    pub fn wire_body(&self) -> Cow<'_, [u8]> {
        let body = self.body.as_deref().unwrap_or_default();
        let Some(boundary) = self.boundary() else { return body.as_bytes().into() };
        let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).collect::<Vec<u8>>();
        let mut parts = Vec::new();
        for (name, value) in body.split('&').filter_map(|pair| pair.split_once('=')) {
            parts.extend(format!("--{boundary}\r\nContent-Disposition: form-data; name=\"").bytes());
            for byte in decode(name) {
                match byte {
                    b'"' | b'\r' | b'\n' => parts.extend(format!("%{byte:02X}").bytes()),
                    _ => parts.push(byte),
                }
            }
            parts.extend(b"\"\r\n\r\n");
            parts.extend(decode(value));
            parts.extend(b"\r\n");
        }
        parts.extend(format!("--{boundary}--\r\n").bytes());
        parts.into()
    }

    /// No value can contain a hash of itself.
    fn boundary(&self) -> Option<String> {
        let body = self.body.as_ref().filter(|_| self.is_multipart)?;
        Some(format!("{:032x}", xxh3_128(body.as_bytes())))
    }

    /// The headers for a request to `target`. Of two with one name, the later counts.
    pub fn wire_headers(&self, target: &Url) -> Vec<(&str, Cow<'_, str>)> {
        let mut headers = Vec::new();
        if let Some(body) = &self.body {
            let media_type = match self.boundary() {
                Some(boundary) => format!("multipart/form-data; boundary={boundary}").into(),
                None if is_json(body) => "application/json".into(),
                None => "application/x-www-form-urlencoded".into(),
            };
            headers.push(("content-type", media_type));
        }
        // The default referrer policy of browsers.
        if let Ok(page) = Url::parse_as_written(&self.form_page) {
            let origin = page.origin().ascii_serialization();
            let is_downgrade = page.scheme() == "https" && target.scheme() == "http";
            if page.origin() == target.origin() {
                headers.push(("referer", self.form_page.as_str().into()));
            } else if !is_downgrade {
                headers.push(("referer", format!("{origin}/").into()));
            }
            if self.method.is_some() {
                headers.push(("origin", if is_downgrade { "null".into() } else { origin.into() }));
            }
        }
        headers.extend(self.headers.iter().map(|(name, value)| (name.as_str(), value.into())));
        headers
    }
}
