//! Replaces the references in a page or a style sheet, and leaves all else as it is written. A core.

use std::ops::Range;

use super::{
    css::{self, LAZY_SOURCES, SOURCE_SETS},
    element::{Element, ElementSet},
    refresh, srcset,
    tokenizer::{Attribute, Syntax, Tokenizer},
};

/// Gives the replacement of a reference, or `None` to keep it.
pub type Relink<'r> = &'r mut dyn FnMut(&str) -> Option<String>;

const SOURCES: [&str; 4] = ["href", "xlink:href", "src", "poster"];
/// With these, a browser refuses a local or a rewritten file.
const CHECKS: [&str; 2] = ["integrity", "crossorigin"];

/// A text whose parts are replaced from left to right.
struct Edited<'t> {
    source: &'t str,
    copied: usize,
    result: String,
}

impl<'t> Edited<'t> {
    fn new(source: &'t str) -> Self {
        Self { source, copied: 0, result: String::with_capacity(source.len()) }
    }

    /// The place of a slice of the source.
    fn place(&self, part: &str) -> Range<usize> {
        let start = part.as_ptr().addr().saturating_sub(self.source.as_ptr().addr());
        start..start.saturating_add(part.len())
    }

    fn replace(&mut self, place: Range<usize>, text: &str) {
        if let Some(before) = self.source.get(self.copied..place.start)
            && self.source.is_char_boundary(place.end)
        {
            self.result.extend([before, text]);
            self.copied = place.end;
        }
    }

    fn set_value(&mut self, attribute: &Attribute<'_>, value: &str) {
        let place = self.place(attribute.raw_value);
        let is_quoted = self.source.get(..place.start).is_some_and(|before| before.ends_with(['"', '\'']));
        let escaped =
            value.replace('&', "&amp;").replace('"', "&quot;").replace('\'', "&#39;").replace('<', "&lt;");
        self.replace(place, &if is_quoted { escaped } else { format!("\"{escaped}\"") });
    }

    fn finish(self) -> String {
        self.result + &self.source[self.copied..]
    }
}

/// Rewrites `url()`, `@import` and `image-set()`.
pub fn style_sheet(text: &str, relink: Relink<'_>) -> String {
    let mut edited = Edited::new(text);
    css::visit_references(text, &mut |reference, place| {
        let Some(new) = relink(reference) else { return };
        let mut quoted = String::new();
        // Writing to a string cannot fail.
        let _ = cssparser::serialize_string(&new, &mut quoted);
        let is_string = text[place.clone()].starts_with(['"', '\'']);
        edited.replace(place, &if is_string { quoted } else { format!("url({quoted})") });
    });
    edited.finish()
}

/// Rewrites links, resources and styles. The page's `base` is disabled, so `relink` must take it into account.
pub fn page(html: &str, syntax: Syntax, relink: Relink<'_>) -> String {
    let mut edited = Edited::new(html);
    let mut tags = Tokenizer::new(html, syntax, ElementSet::ALL, ElementSet::default());
    while let Some(tag) = tags.next_tag() {
        let is_refresh = tag.element == Element::Meta
            && tags.attributes().any(|it| it.raw_value.eq_ignore_ascii_case("refresh"));
        for attribute in tags.attributes() {
            let is = |name: &str| attribute.raw_name.eq_ignore_ascii_case(name);
            if CHECKS.into_iter().any(is) || tag.element == Element::Base && is("href") {
                edited.replace(edited.place(attribute.raw_name), &format!("data-{}", attribute.raw_name));
                continue;
            }

            let value = if attribute.raw_value.is_empty() {
                None
            } else if SOURCES.into_iter().chain(LAZY_SOURCES).any(is)
                || tag.element == Element::Object && is("data")
            {
                relink(&attribute.value())
            } else if is("srcset") || SOURCE_SETS.into_iter().any(is) {
                let set = attribute.value();
                Some(with_parts(&set, srcset::urls(&set), relink))
            } else if is("style") {
                Some(style_sheet(&attribute.value(), relink))
            } else if is_refresh && is("content") {
                let content = attribute.value();
                Some(with_parts(&content, refresh::parse(&content).and_then(|(_, url)| url), relink))
            } else {
                None
            };
            if let Some(value) = value.filter(|value| value != attribute.raw_value) {
                edited.set_value(&attribute, &value);
            }
        }
        if tag.element == Element::Style
            && let styles = tags.raw_text()
            && !styles.is_empty()
        {
            edited.replace(edited.place(styles), &style_sheet(styles, relink));
        }
    }
    edited.finish()
}

fn with_parts<'t>(
    text: &'t str,
    references: impl IntoIterator<Item = &'t str>,
    relink: Relink<'_>,
) -> String {
    let mut edited = Edited::new(text);
    for reference in references {
        if let Some(new) = relink(reference) {
            edited.replace(edited.place(reference), &new);
        }
    }
    edited.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_references_change() {
        for (html, expected) in [
            ("<a HREF=a title=a>a</a><a href>", r#"<a HREF="x/a" title=a>a</a><a href>"#),
            ("<a href='a&amp;&#39;'>", "<a href='x/a&amp;&#39;'>"),
            ("<img srcset='a 1x, b 2x'>", "<img srcset='x/a 1x, x/b 2x'>"),
            ("<base href=/><link crossorigin>", "<base data-href=/><link data-crossorigin>"),
            ("<p style='b: url(a)'>", "<p style='b: url(&quot;x/a&quot;)'>"),
            (
                "<style>@import /**/'a'; [é]{b: url( 'c' )}</style>",
                r#"<style>@import /**/"x/a"; [é]{b: url( "x/c" )}</style>"#,
            ),
            (
                "<meta content='0; url=a' http-equiv=refresh>",
                "<meta content='0; url=x/a' http-equiv=refresh>",
            ),
            ("<script>'<a href=a>'</script>", "<script>'<a href=a>'</script>"),
        ] {
            assert_eq!(page(html, Syntax::Html, &mut |it| Some(format!("x/{it}"))), expected);
        }
    }
}
