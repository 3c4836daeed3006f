//! Tells a page from a *stub*: a document without content of its own, which refreshes at once. A core.

use std::sync::LazyLock;

use dolomedes_document::url::AsWritten as _;
use dolomedes_document::{
    outline,
    scan::{self, CharsetHints, ContentType, DocumentKind, ScanOptions},
};
use http::{HeaderMap, header};
use regex::bytes::Regex;
use url::{Position, Url};

use super::Verdict;
use crate::model::error_code::ErrorCode;

/// Seconds up to which a refresh is a redirect. A later one, such as a session timeout, is an ordinary link.
pub(crate) const MAX_REDIRECT_DELAY: u32 = 10;
/// A short page that reloads less often than every so many seconds is there to be read, like a score.
const MAX_RELOAD_DELAY: u32 = 1;
/// A larger body has content, if only in its scripts.
const MAX_STUB_BYTES: usize = 32 << 10;

/// A successful response, or its DOM.
#[derive(Clone, Copy)]
pub struct Document<'a> {
    /// As it was requested.
    pub url: &'a Url,
    /// A refresh makes a GET, so after another method its own URL is another page.
    pub is_get: bool,
    /// Those of the response.
    pub headers: &'a HeaderMap,
    /// Decompressed.
    pub body: &'a [u8],
    /// Where a script tried to take the browser.
    pub navigation: Option<&'a Url>,
}

/// `may_repeat`: whether a page that sets a cookie and reloads may be requested again.
pub fn judge(document: Document<'_>, may_repeat: bool) -> Verdict {
    let Document { url, is_get, headers, body, navigation } = document;
    let may_repeat = may_repeat && headers.contains_key(header::SET_COOKIE);
    if body.len() > MAX_STUB_BYTES && !may_repeat {
        return Verdict::Page;
    }
    if navigation.is_none() && !headers.contains_key(header::REFRESH) && !may_have_refresh(body) {
        return Verdict::Page;
    }
    let content_type = ContentType::of(headers);
    let kind = DocumentKind::of(content_type.as_ref(), body);
    let is_html = matches!(kind, DocumentKind::Html | DocumentKind::Xhtml);
    let hints = CharsetHints {
        header: content_type.as_ref().and_then(|it| it.charset.as_deref()),
        tld: url.host_str().and_then(|host| host.rsplit('.').next()),
        is_xml: kind == DocumentKind::Xhtml,
    };
    let html = scan::decode(if is_html { body } else { &[] }, hints);
    let has_data = html.text.contains("application/json") || html.text.contains("application/ld+json");
    let mut is_stub = body.trim_ascii().is_empty()
        || is_html && body.len() <= MAX_STUB_BYTES && !has_data && outline::is_bare(&html.text);

    let mut refresh = refresh_header(url, headers).or(navigation.map(|target| (0, target.clone())));
    if refresh.is_none() {
        let page = scan::scan(&html.text, &ScanOptions::default());
        if let Some(meta) = &page.first_refresh {
            // For a browser with scripts, this is the page.
            is_stub &= !meta.in_noscript;
            let target = match page.refresh {
                Some(_) => scan::resolve_one(&meta.href, &scan::resolve::base_of(&page, url), html.encoding),
                // A reload would repeat any other method, which is never done.
                None => is_get.then(|| url.clone()),
            };
            refresh = target.map(|target| (meta.delay, target));
        }
    }
    let Some((delay @ ..=MAX_REDIRECT_DELAY, target)) = refresh else { return Verdict::Page };
    if !matches!(target.scheme(), "http" | "https") {
        return Verdict::Page;
    }
    let reloads = is_get && target[..Position::AfterQuery] == url[..Position::AfterQuery];
    if reloads && may_repeat {
        Verdict::Repeat(ErrorCode::RedirectLoop)
    } else if reloads && is_stub && delay <= MAX_RELOAD_DELAY {
        Verdict::Fail(ErrorCode::RedirectLoop)
    } else if !reloads && is_stub {
        Verdict::Follow(target)
    } else {
        Verdict::Page
    }
}

/// The delay and the target of a `Refresh` header.
pub(crate) fn refresh_header(url: &Url, headers: &HeaderMap) -> Option<(u32, Url)> {
    let text = str::from_utf8(headers.get(header::REFRESH)?.as_bytes()).ok()?;
    let (delay, href) = scan::refresh::parse(text)?;
    Some((delay, url.join_as_written(href.unwrap_or_default()).ok()?))
}

/// Spares most pages a second pass of the tokenizer.
fn may_have_refresh(body: &[u8]) -> bool {
    static ATTRIBUTE: LazyLock<Option<Regex>> =
        LazyLock::new(|| Regex::new(r#"(?i-u)-equiv\s*=["'\s]*refresh"#).ok());
    ATTRIBUTE.as_ref().is_none_or(|attribute| attribute.is_match(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_immediate_refresh_without_content_is_a_stub() {
        let url = Url::parse("http://a.test/").unwrap();
        let follow = Verdict::Follow(url.join("/b").unwrap());
        let meta = |content| format!("<META HTTP-EQUIV = 'Refresh' content='{content}'>Please wait");
        let article = "<p>Many words".repeat(50);
        for (header, body, expected) in [
            ("a: b", meta("0;url=/b"), follow.clone()),
            ("a: b", meta("5;url=/b"), follow.clone()),
            ("refresh: 0;url=/b", String::new(), follow),
            ("a: b", meta("300;url=/b"), Verdict::Page),
            ("a: b", meta("0;url=/b") + &article, Verdict::Page),
            ("a: b", meta("0;url=/b") + "<script type=application/json>1</script>", Verdict::Page),
            ("a: b", format!("<noscript>{}</noscript>", meta("0;url=/b")), Verdict::Page),
            ("a: b", meta("0;url=app://open"), Verdict::Page),
            ("a: b", meta("5;url=/"), Verdict::Page),
            ("a: b", meta("0;url=/"), Verdict::Fail(ErrorCode::RedirectLoop)),
            ("set-cookie: a=b", meta("0;url=/") + &article, Verdict::Repeat(ErrorCode::RedirectLoop)),
            ("set-cookie: a=b", meta("300;url=/"), Verdict::Page),
        ] {
            let pairs = [header.split_once(": ").unwrap(), ("content-type", "text/html")];
            let headers = HeaderMap::from_iter(
                pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())),
            );
            let document = Document {
                url: &url,
                is_get: true,
                headers: &headers,
                body: body.as_bytes(),
                navigation: None,
            };
            assert_eq!(judge(document, true), expected, "{header} {body:.90}");
        }
    }
}
