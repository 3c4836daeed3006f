//! A stored page or style sheet, with its references and anchors.

use anyhow::Context as _;
use dolomedes_document::scan::{
    self, CharsetHints, Decoded, ScanOptions, Syntax, css, element::ElementSet, tokenizer::Tokenizer,
};
use url::Url;

use crate::index::{Body, Index};

pub(crate) struct Text {
    pub decoded: Decoded<'static>,
    /// `None` for a style sheet.
    pub syntax: Option<Syntax>,
    pub base: Url,
    /// The target of its refresh, as written.
    pub refresh: Option<String>,
    /// As written.
    pub canonical: Option<String>,
}

impl Text {
    /// `None` for any other kind of file.
    pub(crate) fn read(index: &Index, body: &Body) -> anyhow::Result<Option<Self>> {
        let syntax = match body.extension() {
            "html" => Some(Syntax::Html),
            "xhtml" => Some(Syntax::Xml),
            "css" => None,
            _ => return Ok(None),
        };
        let bytes = index.bodies.read(body.file.as_deref().unwrap_or_default()).with_context(|| {
            format!("cannot read the stored body of {}; pass --fresh to start over", body.url)
        })?;
        Ok(Some(Self::new(&bytes, syntax, body.charset.as_deref(), &body.url)))
    }

    pub(crate) fn new(bytes: &[u8], syntax: Option<Syntax>, charset: Option<&str>, url: &Url) -> Self {
        let Decoded { text, encoding, source, replaced } =
            scan::decode(bytes, CharsetHints { header: charset, ..CharsetHints::default() });
        let (mut base, mut refresh, mut canonical) = (url.clone(), None, None);
        if let Some(syntax) = syntax {
            let page = scan::scan(&text, &ScanOptions { syntax, max_links: 0, ..ScanOptions::default() });
            base = scan::resolve::base_of(&page, url);
            canonical = page.canonical.map(String::from);
            refresh = page.refresh.map(|refresh| refresh.href.into_owned());
        }
        Self {
            decoded: Decoded { text: text.into_owned().into(), encoding, source, replaced },
            syntax,
            base,
            refresh,
            canonical,
        }
    }

    pub(crate) fn resolve(&self, reference: &str) -> Result<Url, url::ParseError> {
        scan::resolve::join(reference, &self.base, self.decoded.encoding)
    }

    /// Its resources, and its links if they are wanted, as they are written.
    fn scan(&self, with_links: bool) -> Vec<String> {
        let text = &self.decoded.text;
        let Some(syntax) = self.syntax else { return css::style_sheet(text) };
        let page = scan::scan(
            text,
            &ScanOptions { syntax, assets: true, max_links: usize::MAX, ..ScanOptions::default() },
        );
        let mut all = css::page(text, syntax);
        let links = page.links.into_iter().filter(|link| with_links || link.kind.is_asset());
        all.extend(links.map(|link| link.href.into_owned()));
        if with_links {
            all.extend(self.refresh.clone());
            all.extend(scan::related::references(text, syntax));
        }
        all.sort_unstable();
        all.dedup();
        all
    }

    pub(crate) fn references(&self) -> Vec<String> {
        self.scan(true)
    }

    pub(crate) fn assets(&self) -> Vec<String> {
        self.scan(false)
    }

    /// The places that a fragment can name.
    pub(crate) fn anchors(&self, syntax: Syntax) -> Vec<String> {
        let mut all = Vec::new();
        let mut tags = Tokenizer::new(&self.decoded.text, syntax, ElementSet::ALL, ElementSet::default());
        while let Some(tag) = tags.next_tag() {
            for attribute in tags.attributes() {
                let is = |name| attribute.raw_name.eq_ignore_ascii_case(name);
                if is("id") || is("name") && tag.element == scan::element::Element::A {
                    all.push(attribute.value().into_owned());
                }
            }
        }
        all
    }
}
