//! Reads the value of a selected node, before its conversion.

use std::{borrow::Cow, ops::Range};

use serde_json::Value;

use super::{
    content,
    convert::Type,
    document::{Document, Node},
    html,
    pattern::Regex,
    reading::Reading,
    select::{Flow, visit_all},
};
use crate::size::json_size;

/// Steps charged for converting one value.
pub const CONVERSION_STEPS: usize = 100;
const DATE_STEPS: usize = 1_000;

/// How a field reads its nodes.
#[derive(Clone, Copy)]
pub struct Reader<'r> {
    pub regex: Option<&'r Regex>,
    pub kind: Option<Type>,
    pub trim: Option<bool>,
}

impl Reader<'_> {
    /// Visits the value of a node, or the matches of the regex in it.
    pub fn read<'a>(
        self,
        document: &Document<'a>,
        node: &Node<'a>,
        mut visit: impl FnMut(Value) -> Result<Flow, String>,
    ) -> Result<Flow, String> {
        let Self { regex, kind, trim } = self;
        let mut visit = |value: Value| {
            document.work.spend(if kind == Some(Type::Date) { DATE_STEPS } else { CONVERSION_STEPS })?;
            let is_parsed = matches!(kind, Some(Type::Number | Type::Date | Type::Url | Type::Boolean));
            if is_parsed && value.as_str().is_some_and(|text| text.trim().is_empty()) {
                Ok(Flow::Continue)
            } else {
                visit(value)
            }
        };
        let element = document.as_html(node).filter(|node| node.value().is_element());
        let datetime = || node.attribute("datetime").filter(|_| kind == Some(Type::Date));
        let (text, collapse) = match (node, kind, element) {
            (Node::Json(value), ..) if regex.is_none() && value.as_str().is_none() => {
                let value = value.to_value();
                document.work.spend(json_size(&value))?;
                return visit(value.into_owned());
            }
            (Node::Computed(value), ..) if regex.is_none() => return visit(value.clone()),
            (_, Some(Type::Html), _) => (document.markup(node)?, false),
            (_, Some(kind @ (Type::Text | Type::Markdown)), _) => {
                (content::of_field(document, node, kind == Type::Markdown)?.into(), false)
            }
            (_, Some(Type::Url), _) => match html::reference(|name| node.attribute(name)) {
                Some(reference) => (reference, false),
                // The label of a disabled link is not a URL, but the text of RSS's `<link>` is.
                None if element.is_some() && regex.is_none() => {
                    return Ok(Flow::Continue);
                }
                None => (document.text(node)?, false),
            },
            (_, Some(Type::Boolean), Some(element)) if html::is_checkable(element.value()) => {
                return visit(node.attribute("checked").is_some().into());
            }
            (.., Some(element)) if trim != Some(false) && datetime().is_none() => {
                let reading = Reading::of(element, &document.work)?;
                // A regex that finds nothing here may be meant for a nested script.
                if regex.is_none_or(|regex| regex.is_match(&reading.text)) {
                    let is_marked = matches!(kind, Some(Type::Number | Type::Date));
                    let part = |range: Range<usize>| {
                        if is_marked { reading.marked(range) } else { reading.text[range].to_owned() }
                    };
                    return self.each_match(&reading.text, |range| visit(part(range).into()));
                }
                (document.text(node)?, true)
            }
            (_, Some(Type::Date), _) => (datetime().map_or_else(|| document.text(node), Ok)?, true),
            _ => (document.text(node)?, node.is_element()),
        };
        let text = if trim.unwrap_or(collapse) { Cow::Owned(collapse_whitespace(&text)) } else { text };
        self.each_match(&text, |range| visit(text[range].into()))
    }

    fn each_match(
        self,
        text: &str,
        mut visit: impl FnMut(Range<usize>) -> Result<Flow, String>,
    ) -> Result<Flow, String> {
        match self.regex {
            None if self.trim == Some(true) && text.is_empty() => Ok(Flow::Continue),
            None => visit(0..text.len()),
            Some(regex) => visit_all(regex.captures_iter(text), |groups| {
                let first_group = groups.iter().skip(1).flatten().next();
                let span = first_group.or(groups.get_group(0));
                span.map_or(Ok(Flow::Continue), |span| visit(span.range()))
            }),
        }
    }
}

pub fn collapse_whitespace(text: &str) -> String {
    let mut collapsed = String::new();
    for word in text.split_ascii_whitespace() {
        if !collapsed.is_empty() {
            collapsed.push(' ');
        }
        collapsed.push_str(word);
    }
    collapsed
}
