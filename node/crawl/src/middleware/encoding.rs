//! Middleware that replaces the charset which a site declares.

use std::str::FromStr;

use dolomedes_document::scan::{ContentType, DocumentKind};
use encoding_rs::Encoding;
use http::{HeaderMap, header::CONTENT_TYPE};

use super::{BoxFuture, Call, Middleware, Next, Reply};

/// The encoding that a user has set.
#[derive(Clone, Copy, Debug)]
pub struct SetEncoding(&'static Encoding);

/// A name that the Encoding Standard does not have.
#[derive(Debug, thiserror::Error)]
#[error("unknown encoding; use a name such as utf-8, windows-1251, gbk or shift_jis")]
pub struct UnknownEncoding;

impl FromStr for SetEncoding {
    type Err = UnknownEncoding;

    fn from_str(name: &str) -> Result<Self, UnknownEncoding> {
        let named = |name: &str| Encoding::for_label_no_replacement(name.as_bytes());
        // Python writes `latin-1` and `euc_kr`.
        let found = named(name)
            .or_else(|| named(&name.replace('_', "-")))
            .or_else(|| named(&name.replace(['-', '_'], "")));
        found.map(Self).ok_or(UnknownEncoding)
    }
}

impl SetEncoding {
    /// Writes it into the `Content-Type` of a text.
    pub fn apply(self, headers: &mut HeaderMap, body: &[u8]) {
        let declared = ContentType::of(headers);
        let kind = DocumentKind::of(declared.as_ref(), body);
        let essence = match (&declared, kind) {
            _ if body.is_empty() => return,
            (Some(it), _) if kind != DocumentKind::Other || it.essence.ends_with("json") => {
                it.essence.as_str()
            }
            (_, DocumentKind::Other) => return,
            (_, DocumentKind::Html) => "text/html",
            (_, DocumentKind::Text) => "text/plain",
            _ => "application/xml",
        };
        // A site in a legacy encoding has its sitemaps and APIs in UTF-8 all the same.
        let is_utf8 = !body.is_ascii() && std::str::from_utf8(body).is_ok();
        let name = if is_utf8 { "UTF-8" } else { self.0.name() };
        if let Ok(value) = format!("{essence}; charset={name}").parse() {
            headers.insert(CONTENT_TYPE, value);
        }
    }
}

impl Middleware for SetEncoding {
    fn handle<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        Box::pin(async move {
            let mut reply = next.run(call).await;
            if let Ok(response) = &mut reply.result {
                self.apply(&mut response.headers, &response.body);
            }
            reply
        })
    }
}
