//! Finds the lines on which a file has a reference. A core.

use std::{borrow::Cow, collections::HashMap};

use aho_corasick::AhoCorasick;
use dolomedes_document::scan::{
    element::{Element, ElementSet},
    tokenizer::Tokenizer,
};

use crate::text::Text;

pub(super) struct Places<'t> {
    /// The lines of the attributes that are one reference, by their value.
    whole: HashMap<String, Vec<usize>>,
    /// Styles and lists, each with its first line.
    compound: Vec<(usize, Cow<'t, str>)>,
}

fn newlines(text: &str) -> usize {
    memchr::memchr_iter(b'\n', text.as_bytes()).count()
}

impl<'t> Places<'t> {
    pub(super) fn of(text: &'t Text) -> Self {
        let source = &*text.decoded.text;
        let Some(syntax) = text.syntax else {
            return Self { whole: HashMap::new(), compound: vec![(1, source.into())] };
        };

        // The parts are slices of the source, in its order.
        let (mut line, mut counted) = (1, 0);
        let mut line_of = |part: &str| {
            let at = part.as_ptr().addr().wrapping_sub(source.as_ptr().addr());
            if let Some(passed) = source.get(counted..at) {
                (line, counted) = (line + newlines(passed), at);
            }
            line
        };

        let mut places = Self { whole: HashMap::new(), compound: Vec::new() };
        let mut tags = Tokenizer::new(source, syntax, ElementSet::ALL, ElementSet::default());
        while let Some(tag) = tags.next_tag() {
            for attribute in tags.attributes() {
                let name = attribute.name();
                if name.ends_with("srcset") || name == "style" || name == "content" {
                    places.compound.push((line_of(attribute.raw_value), attribute.value()));
                } else if name.ends_with("href")
                    || name.starts_with("data")
                    || name == "src"
                    || name == "poster"
                {
                    let value = attribute.value().trim().to_owned();
                    places.whole.entry(value).or_default().push(line_of(attribute.raw_name));
                }
            }
            if tag.element == Element::Style {
                let styles = tags.raw_text();
                places.compound.push((line_of(styles), styles.into()));
            }
        }
        places
    }

    /// The lines of each of the `references`. There are none if only a script has it.
    pub(super) fn lines_of(&self, references: &[String]) -> Vec<Vec<usize>> {
        let mut lines =
            Vec::from_iter(references.iter().map(|it| self.whole.get(it).cloned().unwrap_or_default()));
        if self.compound.is_empty() {
            return lines;
        }
        // A file has at most 256 MiB, which is far below the limits of an automaton.
        let Ok(finder) = AhoCorasick::new(references) else { return lines };

        let is_border = |it: char| it.is_whitespace() || "\"'=(),".contains(it);
        for (first, text) in &self.compound {
            // The matches come in the order of their ends.
            let (mut line, mut counted) = (*first, 0);
            for found in finder.find_overlapping_iter(&**text).filter(|found| !found.is_empty()) {
                let (before, after) = (&text[..found.start()], &text[found.end()..]);
                if before.chars().next_back().is_none_or(is_border)
                    && after.chars().next().is_none_or(is_border)
                {
                    (line, counted) = (line + newlines(&text[counted..found.end()]), found.end());
                    lines[found.pattern().as_usize()].push(line - newlines(&text[found.range()]));
                }
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use dolomedes_document::scan::Syntax;

    use super::*;

    #[test]
    fn only_references_have_lines() {
        let html = "<a\nhref=x.png>\n<!-- <a href=x.png> -->\n<img alt=x.png>\n<img srcset='ax.png 1x,\nx.png 2x'>\n\
            <style>\np{b:url(x.png)}</style><script>a='x.png'</script>\n<a href='caf&eacute;'>";
        let text = Text::new(html.as_bytes(), Some(Syntax::Html), None, &"http://a.test/".parse().unwrap());
        let places = Places::of(&text);
        assert_eq!(
            places.lines_of(&["x.png", "café", "", "ax.png"].map(String::from)),
            [vec![2, 6, 8], vec![9], vec![], vec![5]]
        );
    }
}
