//! Recognises the pages that bot protection serves in place of a site's content. A pure core.

use std::sync::LazyLock;

use dolomedes_document::scan::{ContentType, DocumentKind};
use http::HeaderMap;
use memchr::{memmem::Finder, memrchr2};

/// Vendor, header and value.
const HEADERS: [(&str, &str, &str); 4] = [
    ("Cloudflare", "cf-mitigated", "challenge"),
    ("AWS WAF", "x-amzn-waf-action", "challenge"),
    ("AWS WAF", "x-amzn-waf-action", "captcha"),
    ("Vercel", "x-vercel-mitigated", "challenge"),
];
/// Vendor, element, and text inside its start tag. Ordinary pages of a protected site load other scripts of the same vendors, and
/// an article may quote the text, so the element matters.
const TAGS: [(&str, &str, &str); 4] = [
    ("Anubis", "script", "id=\"anubis_challenge\""),
    ("DataDome", "script", "//ct.captcha-delivery.com/"),
    ("Imperva", "iframe", "/_Incapsula_Resource?"),
    ("Amazon", "form", "/errors/validateCaptcha"),
];
static FINDERS: LazyLock<[Finder<'static>; 4]> = LazyLock::new(|| TAGS.map(|(.., text)| Finder::new(text)));
/// Larger bodies are content.
const MAX_BODY: usize = 32 << 10;

/// Whose challenge or CAPTCHA a response is, if it is one.
pub fn vendor(headers: &HeaderMap, body: &[u8]) -> Option<&'static str> {
    let has_header = |name: &str, value: &str| headers.get(name).is_some_and(|found| found == value);
    if let Some((vendor, ..)) = HEADERS.into_iter().find(|(_, name, value)| has_header(name, value)) {
        return Some(vendor);
    }
    if body.len() > MAX_BODY {
        return None;
    }
    let mut tags = TAGS.into_iter().zip(&*FINDERS);
    let ((vendor, ..), _) = tags.find(|((_, element, _), text)| is_in_tag(body, element, text))?;
    matches!(DocumentKind::of(ContentType::of(headers).as_ref(), body), DocumentKind::Html).then_some(vendor)
}

/// Whether the first occurrence of `text` is inside a start tag of `element`.
fn is_in_tag(body: &[u8], element: &str, text: &Finder<'_>) -> bool {
    let Some(at) = text.find(body) else { return false };
    let tag = memrchr2(b'<', b'>', &body[..at]).and_then(|start| body[start..at].strip_prefix(b"<"));
    let name = tag.and_then(|tag| tag.split(u8::is_ascii_whitespace).next());
    name.is_some_and(|name| name.eq_ignore_ascii_case(element.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenges_are_told_from_pages_that_mention_them() {
        const HTML: (&str, &str) = ("content-type", "text/html");
        const ANUBIS: &str = r#"<script id="anubis_challenge" type="application/json">{}</script>"#;
        for ((name, value), body, expected) in [
            (("cf-mitigated", "challenge"), "", Some("Cloudflare")),
            (("x-amzn-waf-action", "captcha"), "", Some("AWS WAF")),
            (("x-vercel-mitigated", "deny"), "", None),
            (HTML, ANUBIS, Some("Anubis")),
            (HTML, "<p>a<SCRIPT\nsrc='https://ct.captcha-delivery.com/c.js'>", Some("DataDome")),
            (HTML, "<iframe id=a src=\"/_Incapsula_Resource?x=1\">", Some("Imperva")),
            (HTML, "<form method=get action=\"/errors/validateCaptcha\">", Some("Amazon")),
            (HTML, "<script src=\"/_Incapsula_Resource?x=1\">", None),
            (HTML, "<form action=/a>Post to /errors/validateCaptcha", None),
            (HTML, &ANUBIS.replace('<', "&lt;"), None),
            (HTML, &format!("{ANUBIS}{}", "text ".repeat(7_000)), None),
            (("content-type", "application/javascript"), ANUBIS, None),
        ] {
            let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
            assert_eq!(vendor(&headers, body.as_bytes()), expected, "{name} {body:.80}");
        }
    }
}
