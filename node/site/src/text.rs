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
        let path = index.out.join(body.file.as_deref().unwrap_or_default());
        let bytes = std::fs::read(&path)
            .with_context(|| format!("cannot read `{}`; pass --fresh to start over", path.display()))?;
        let Decoded { text, encoding, source, replaced } =
            scan::decode(&bytes, CharsetHints { header: body.charset.as_deref(), ..CharsetHints::default() });
        let base = match syntax {
            Some(syntax) => scan::resolve::base_of(
                &scan::scan(&text, &ScanOptions { syntax, max_links: 0, ..ScanOptions::default() }),
                &body.url,
            ),
            None => body.url.clone(),
        };
        Ok(Some(Self {
            decoded: Decoded { text: text.into_owned().into(), encoding, source, replaced },
            syntax,
            base,
        }))
    }

    pub(crate) fn resolve(&self, reference: &str) -> Result<Url, url::ParseError> {
        scan::resolve::join(reference, &self.base, self.decoded.encoding)
    }

    /// Its links and resources, as they are written.
    pub(crate) fn references(&self) -> Vec<String> {
        let text = &self.decoded.text;
        let Some(syntax) = self.syntax else { return css::style_sheet(text) };
        let page = scan::scan(text, &ScanOptions { syntax, assets: true, ..ScanOptions::default() });
        let mut all = css::page(text, syntax);
        all.extend(page.links.into_iter().map(|link| link.href.into_owned()));
        all.extend(page.refresh.map(|refresh| refresh.href.into_owned()));
        all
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
