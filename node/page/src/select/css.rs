//! CSS selectors with Scrapy's `::text` and `::attr(name)`.

use scraper::selector::{Parser, Simple};
use selectors::matching::{
    self, MatchingContext, MatchingForInvalidation, MatchingMode, NeedsSelectorFlags, QuirksMode,
    SelectorCaches,
};
use selectors::parser::{Component, ParseRelative};
use selectors::{OpaqueElement, SelectorList};

use super::element::{Metered, Search};
use super::{Flow, Selector, Visit, structure};
use crate::document::{Document, Format, Node};
use crate::html;

#[derive(Debug)]
pub struct Css {
    /// The comma-separated parts, each with its own pseudo-element.
    parts: Vec<Part>,
    /// Whether matches can follow the context element, as in `:scope + dd`.
    reaches_siblings: bool,
}

#[derive(Debug)]
struct Part {
    selectors: SelectorList<Simple>,
    /// The tag name of every match, if there is one. Comparing it first skips most elements.
    tag: Option<html5ever::LocalName>,
    target: Target,
}

#[derive(Debug, PartialEq)]
enum Target {
    Element,
    Text,
    Attribute(String),
}

impl Css {
    pub fn compile(text: &str) -> Result<Self, String> {
        let commas = structure(text)?.into_iter().filter(|&(_, c, depth)| c == ',' && depth == 0);
        let (mut parts, mut start) = (Vec::new(), 0);
        for end in commas.map(|(at, ..)| at).chain([text.len()]) {
            let part = text[start..end].trim();
            parts.push(
                Part::compile(super::pseudo::rewrite(part)?.as_deref().unwrap_or(part))
                    .ok_or_else(|| invalid(text))?,
            );
            start = end + 1;
        }
        let reaches_siblings =
            text.split(":scope").skip(1).any(|rest| rest.trim_start().starts_with(['+', '~']));
        Ok(Self { parts, reaches_siblings })
    }
}

fn invalid(text: &str) -> String {
    let remedy = if text.starts_with('/') || text.starts_with("./") {
        "use `xpath:` for an XPath expression"
    } else if text.starts_with(['>', '+', '~']) {
        "put `:scope` before a leading combinator"
    } else {
        "check its syntax and quote attribute values; it may end in `::text` or `::attr(name)`"
    };
    format!("invalid CSS selector `{text}`; {remedy}")
}

impl Part {
    fn compile(text: &str) -> Option<Self> {
        let attribute = text.strip_suffix(')').and_then(|text| text.rsplit_once("::attr("));
        let (base, target) = match (text.strip_suffix("::text"), attribute) {
            (Some(base), _) => (base, Target::Text),
            (_, Some((base, name))) => {
                let name = name.trim().trim_matches(['"', '\'']).replace('\\', "");
                (base, (!name.is_empty()).then_some(Target::Attribute(name))?)
            }
            _ => (text, Target::Element),
        };
        let stem = base.trim_suffix('*');
        let css = if target == Target::Element {
            base.to_owned()
        } else if stem.is_empty() || stem.trim_end().ends_with(['>', '+', '~']) {
            format!("{stem}*")
        } else if stem.ends_with(char::is_whitespace) {
            // In Scrapy, `p ::text` and `p *::text` include the text of `p` itself.
            format!("{stem}, {stem}*")
        } else {
            base.to_owned()
        };
        let selectors =
            SelectorList::parse(&Parser, &mut cssparser::Parser::new(&css), ParseRelative::No).ok()?;
        let tag = match selectors.slice() {
            [only] => only.iter().find_map(|component| match component {
                Component::LocalName(tag) if tag.name == tag.lower_name => Some(tag.name.0.clone()),
                _ => None,
            }),
            _ => None,
        };
        Some(Self { selectors, tag, target })
    }
}

impl Selector for Css {
    fn reads(&self, format: Format) -> bool {
        format == Format::Html
    }

    fn select<'a>(
        &self,
        document: &'a Document<'a>,
        context: &Node<'a>,
        visit: Visit<'_, 'a>,
    ) -> Result<Flow, String> {
        let Some(scope) = document.as_html(context) else { return Ok(Flow::Continue) };
        let search = Search { outside: scope.parent().map(|parent| parent.id()), work: &document.work };
        let mut caches = SelectorCaches::default();
        let mut state = MatchingContext::new(
            MatchingMode::Normal,
            None,
            &mut caches,
            QuirksMode::NoQuirks,
            NeedsSelectorFlags::No,
            MatchingForInvalidation::No,
        );
        state.scope_element = scope.value().is_element().then(|| OpaqueElement::new(scope.value()));
        let mut matched = Vec::new();
        for root in std::iter::once(scope).chain(scope.next_siblings().take_while(|_| self.reaches_siblings))
        {
            for node in root.descendants() {
                document.work.spend(self.parts.len())?;
                matched.clear();
                for part in &self.parts {
                    let subject = match (&part.target, node.value()) {
                        (Target::Text, scraper::Node::Text(_)) => node.parent(),
                        (Target::Text, _) => None,
                        _ => Some(node),
                    };
                    let Some(subject) = subject.and_then(|node| Metered::new(node, &search)) else {
                        continue;
                    };
                    if part.tag.as_ref().is_some_and(|tag| tag != subject.tag())
                        || !matching::matches_selector_list(&part.selectors, &subject, &mut state)
                        || matched.contains(&&part.target)
                    {
                        continue;
                    }
                    // A match is unreliable if the budget ran out during it.
                    document.work.check()?;
                    if self.parts.len() > 1 {
                        matched.push(&part.target);
                    }
                    let found = match &part.target {
                        Target::Element => Some(Node::Html(node)),
                        Target::Text => node.value().as_text().map(|text| Node::Text((&**text).into())),
                        Target::Attribute(name) => {
                            html::attribute(node.value(), name).map(|value| Node::Text(value.into()))
                        }
                    };
                    if found.map(&mut *visit).transpose()? == Some(Flow::Stop) {
                        return Ok(Flow::Stop);
                    }
                }
            }
        }
        Ok(Flow::Continue)
    }
}
