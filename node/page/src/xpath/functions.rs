//! The signatures of all functions, and those that read nodes or that sxd-xpath lacks or gets wrong.

use std::ops::RangeInclusive;
use std::rc::Rc;

use super::eval::{ALL, Evaluator, Focus, Scalar};
use super::expr::{Expr, Type};
use super::tree::{Node, qualified};
use super::{Result, is_space};
use crate::pattern::{Patterns, Regex};

#[derive(Debug, Clone)]
pub(super) enum Function {
    Last,
    Position,
    Count,
    Sum,
    Name,
    LocalName,
    NamespaceUri,
    String,
    Number,
    Boolean,
    Lang,
    HasClass,
    /// EXSLT's `re:test()`.
    Test(Regex),
    /// sxd-xpath rounds tiny negative numbers to -1.
    Round,
    /// The start of a `substring()` without a length, where sxd-xpath mishandles negative infinity.
    SubstringStart,
}

/// The arity, parameter type and result type of a function, and its implementation if that is in this file.
pub(super) fn signature(name: &str) -> Option<(RangeInclusive<usize>, Type, Type, Option<Function>)> {
    use Type::{Boolean, Nodes, Number, String};
    Some(match name {
        "last" => (0..=0, Number, Number, Some(Function::Last)),
        "position" => (0..=0, Number, Number, Some(Function::Position)),
        "count" => (1..=1, Nodes, Number, Some(Function::Count)),
        "sum" => (1..=1, Nodes, Number, Some(Function::Sum)),
        "name" => (0..=1, Nodes, String, Some(Function::Name)),
        "local-name" => (0..=1, Nodes, String, Some(Function::LocalName)),
        "namespace-uri" => (0..=1, Nodes, String, Some(Function::NamespaceUri)),
        "string" => (0..=1, String, String, Some(Function::String)),
        "number" => (0..=1, Number, Number, Some(Function::Number)),
        "boolean" => (1..=1, Boolean, Boolean, Some(Function::Boolean)),
        "lang" => (1..=1, String, Boolean, Some(Function::Lang)),
        "has-class" => (1..=usize::MAX, String, Boolean, Some(Function::HasClass)),
        "round" => (1..=1, Number, Number, Some(Function::Round)),
        "id" => (1..=1, String, Nodes, None),
        "concat" => (2..=usize::MAX, String, String, None),
        "starts-with" | "contains" => (2..=2, String, Boolean, None),
        "substring-before" | "substring-after" => (2..=2, String, String, None),
        "substring" => (2..=3, String, String, None),
        "string-length" => (0..=1, String, Number, None),
        "normalize-space" => (0..=1, String, String, None),
        "translate" => (3..=3, String, String, None),
        "not" => (1..=1, Boolean, Boolean, None),
        "true" | "false" => (0..=0, Boolean, Boolean, None),
        "floor" | "ceiling" => (1..=1, Number, Number, None),
        _ => return None,
    })
}

/// Compiles `re:test(text, pattern, flags)`.
pub(super) fn regex_test(mut arguments: Vec<Expr>, patterns: &Patterns) -> Result<Expr, String> {
    let (pattern, flags) = match &arguments[..] {
        [_, Expr::Literal(pattern)] => (pattern, ""),
        [_, Expr::Literal(pattern), Expr::Literal(flags)] => (pattern, &**flags),
        _ => return Err("re:test() takes a string, a pattern in quotes, and optional flags in quotes".into()),
    };
    let flags = flags.replace('g', "");
    let regex = patterns.compile(&if flags.is_empty() {
        pattern.to_string()
    } else {
        format!("(?{flags}){pattern}")
    })?;
    arguments.truncate(1);
    Ok(Expr::Call(Function::Test(regex), Type::Boolean, arguments))
}

impl Evaluator {
    /// The arguments were checked against the signature at compile time.
    pub(super) fn call<'a>(
        self: &'a Rc<Self>,
        function: &Function,
        arguments: &'a [Expr],
        focus: Focus,
    ) -> Result<Scalar<'a>> {
        let tree = &self.tree;
        let nodes = |limit| match &arguments[0] {
            Expr::Nodes(nodes) => self.nodes(nodes, focus, limit),
            _ => Ok(Vec::new()),
        };
        // Like an empty node-set, the root has no name.
        let first = || nodes(1).map(|nodes| nodes.first().copied().unwrap_or(Node::ROOT));
        let number = || self.number(&arguments[0], focus);
        Ok(match function {
            Function::Last => Scalar::Number(focus.size as f64),
            Function::Position => Scalar::Number(focus.position as f64),
            Function::Count => Scalar::Number(nodes(ALL)?.len() as f64),
            Function::Sum => {
                let add = |sum, node| self.text(node).map(|text| sum + parse_number(text));
                Scalar::Number(nodes(ALL)?.into_iter().try_fold(0.0, add)?)
            }
            Function::Name => Scalar::String(qualified(&tree.entry(first()?).name)),
            Function::LocalName => Scalar::String((&*tree.entry(first()?).name.local).into()),
            Function::NamespaceUri => Scalar::String(tree.namespace_uri(first()?).into()),
            Function::String => Scalar::String(self.string(&arguments[0], focus)?),
            Function::Number => Scalar::Number(number()?),
            Function::Boolean => Scalar::Boolean(self.boolean(&arguments[0], focus)?),
            Function::Lang => Scalar::Boolean(self.lang(&self.string(&arguments[0], focus)?, focus.node)?),
            Function::HasClass => Scalar::Boolean(self.has_class(arguments, focus)?),
            Function::Test(regex) => {
                let text = self.string(&arguments[0], focus)?;
                self.charge(text.len())?;
                Scalar::Boolean(regex.is_match(text.as_bytes()))
            }
            Function::Round => Scalar::Number(round(number()?)),
            Function::SubstringStart => Scalar::Number(round(number()?).clamp(1.0, f64::INFINITY)),
        })
    }

    pub(super) fn id(self: &Rc<Self>, argument: &Expr, focus: Focus) -> Result<Vec<Node>> {
        let mut elements = std::collections::BTreeSet::new();
        for text in self.strings(argument, focus)? {
            self.charge(text.len())?;
            elements.extend(
                text.split(is_space).filter(|id| !id.is_empty()).filter_map(|id| self.tree.element_by_id(id)),
            );
        }
        Ok(elements.into_iter().collect())
    }

    fn attribute(&self, node: Node, name: &str) -> Result<Option<&str>> {
        self.charge(1 + self.tree.start_tag(node).len())?;
        Ok(self.tree.attribute(node, name))
    }

    fn lang(&self, wanted: &str, node: Node) -> Result<bool> {
        let names: &[&str] = if self.tree.is_html { &["xml:lang", "lang"] } else { &["xml:lang"] };
        for node in self.tree.ancestors_or_self(node) {
            for name in names {
                if let Some(language) = self.attribute(node, name)? {
                    return Ok(language.split_at_checked(wanted.len()).is_some_and(|(start, rest)| {
                        start.eq_ignore_ascii_case(wanted) && (rest.is_empty() || rest.starts_with('-'))
                    }));
                }
            }
        }
        Ok(false)
    }

    fn has_class(self: &Rc<Self>, names: &[Expr], focus: Focus) -> Result<bool> {
        let Some(classes) = self.attribute(focus.node, "class")? else { return Ok(false) };
        for name in names {
            self.charge(classes.len() / 4)?;
            let name = self.string(name, focus)?;
            if !classes.split_ascii_whitespace().any(|class| class == name) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Rounds ties toward positive infinity and keeps the sign of zero.
fn round(number: f64) -> f64 {
    if number.fract() == -0.5 { number.ceil() } else { number.round() }
}

/// XPath numbers have no exponent, plus sign or names such as `inf`.
pub(super) fn parse_number(text: &str) -> f64 {
    let text = text.trim_matches(is_space);
    if text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'-')) {
        text.parse().unwrap_or(f64::NAN)
    } else {
        f64::NAN
    }
}

pub(super) fn format_number(number: f64) -> String {
    // Adding zero turns -0 into 0.
    sxd_xpath::Value::Number(number + 0.0).into_string()
}
