//! What one pass of the tokenizer finds in a page, and what it cannot read. A core.

use std::collections::HashSet;

use dolomedes_document::url::AsWritten as _;
use dolomedes_document::{
    scan::{self, CharsetHints, ContentType, Decoded, DocumentKind, PageScan, ScanOptions, Syntax},
    url::route,
};
use dolomedes_items::Input;
use dolomedes_rules::UNDECODABLE;
use url::Url;

use crate::model::{diagnostics::Diagnostics, shortfall::Kind};

/// The title and links of a single page, which has no scope to filter them.
#[derive(Default)]
pub struct Outline {
    /// The text of `<title>`.
    pub title: Option<String>,
    /// The declared language.
    pub lang: Option<String>,
    /// Absolute URLs, each once.
    pub links: Vec<String>,
}

impl Outline {
    pub(crate) fn of(input: &Input, wants_links: bool, diagnostics: &mut Diagnostics) -> Self {
        let kind = DocumentKind::of(input.content_type.as_ref(), &input.body);
        if !matches!(kind, DocumentKind::Html | DocumentKind::Xhtml) {
            return Self::default();
        }

        let hints = charset_hints(&input.url, input.content_type.as_ref(), kind);
        let text = scan::decode(&input.body, hints);
        let syntax = if hints.is_xml { Syntax::Xml } else { Syntax::Html };
        let page = scan::scan(&text.text, &ScanOptions { syntax, ..ScanOptions::default() });
        review(&text, hints, &page, wants_links, diagnostics);

        let base = scan::resolve::base_of(&page, &input.url);
        if let Some(refresh) = &page.refresh
            && let Ok(target) = base.join_as_written(&refresh.href)
            && target != input.url
        {
            diagnostics.note(format!("the page refreshes to {target}, which was not fetched"));
        }

        let mut links = Vec::new();
        let mut seen = HashSet::new();
        for link in page.links.iter().filter(|link| wants_links && !link.kind.is_asset()) {
            let Ok(mut url) = scan::resolve::join(&link.href, &base, text.encoding) else { continue };
            let route = route::of(&url).map(str::to_owned);
            url.set_fragment(route.as_deref());
            if url.scheme().starts_with("http") && seen.insert(url.clone()) {
                links.push(url.into());
            }
        }
        Self { title: page.title.clone(), lang: page.lang.as_deref().map(str::to_owned), links }
    }
}

pub(crate) fn charset_hints<'a>(
    url: &'a Url,
    content_type: Option<&'a ContentType>,
    kind: DocumentKind,
) -> CharsetHints<'a> {
    CharsetHints {
        header: content_type.and_then(|parsed| parsed.charset.as_deref()),
        tld: url.host_str().and_then(|host| host.rsplit('.').next()),
        is_xml: kind == DocumentKind::Xhtml,
    }
}

/// Reports what the decoder and the tokenizer have replaced or skipped.
pub(super) fn review(
    text: &Decoded<'_>,
    hints: CharsetHints<'_>,
    page: &PageScan<'_>,
    wants_links: bool,
    diagnostics: &mut Diagnostics,
) {
    if let Some(note) = text.correction(hints.header) {
        diagnostics.note(note);
    }

    if text.replaced {
        diagnostics.note("bytes that are invalid in the page's charset were replaced");
        let is_garbled = |part: &str| part.contains(char::REPLACEMENT_CHARACTER);
        if page.title.as_deref().is_some_and(is_garbled) {
            diagnostics.summarize(Kind::Encoding, format!("the title: {UNDECODABLE}"));
        }
        if wants_links && page.links.iter().any(|link| is_garbled(&link.href)) {
            diagnostics.summarize(Kind::Encoding, format!("a link: {UNDECODABLE}"));
        }
    }

    if page.capped.links {
        const CAUSE: &str = "the page has too many links; the rest were ignored";
        if wants_links { diagnostics.lose(Kind::Links, CAUSE) } else { diagnostics.note(CAUSE) }
    }

    // Such attributes are inline images and junk, and no URLs that a server would accept.
    if page.capped.attributes {
        diagnostics.note("a tag has too many attributes; the rest were ignored");
    }
    if page.capped.values {
        diagnostics.note("an attribute longer than 64 KiB was ignored");
    }
}
