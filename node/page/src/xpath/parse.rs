//! The XPath 1.0 grammar. sxd-xpath keeps its syntax tree private, so rewriting needs a parser of its own.

use std::collections::BTreeMap;

use html5ever::{Namespace, ns};

use super::axes::{Axis, NodeTest};
use super::expr::{Expr, NodeSet, Step};
use super::rewrite::{self, Rewriter};
use super::tree::Kind;
use super::{Result, XPathError, is_space};
use crate::pattern::Patterns;

const MAX_BYTES: usize = 8192;
// Together, these two bound all recursion over an expression, here and in sxd-xpath.
pub(super) const MAX_NESTING: usize = 32;
pub(super) const MAX_OPERATORS: usize = 256;

/// Binary operators, from the lowest precedence to the highest.
const OPERATORS: [&[&str]; 6] =
    [&["or"], &["and"], &["=", "!="], &["<=", "<", ">=", ">"], &["+", "-"], &["*", "div", "mod"]];

pub(super) fn parse(
    source: &str,
    namespaces: &BTreeMap<String, String>,
    patterns: &Patterns,
) -> Result<Expr> {
    check_limit(source.len(), MAX_BYTES, "bytes")?;
    let rest = source.trim_start_matches(is_space);
    let mut parser = Parser {
        source,
        rest,
        namespaces,
        patterns,
        nesting: 0,
        operators: 0,
        rewriter: Rewriter::default(),
    };
    let expr = parser.binary(0)?;
    if parser.rest.is_empty() { Ok(expr) } else { Err(parser.expected("an operator")) }
}

fn check_limit(count: usize, limit: usize, unit: &str) -> Result<()> {
    if count > limit {
        return Err(XPathError::Limit(format!("the expression has more than {limit} {unit}; split it up")));
    }
    Ok(())
}

/// The NCName at the start of `text`, or the empty string.
fn leading_name(text: &str) -> &str {
    use sxd_document::XmlChar;
    if !text.starts_with(char::is_ncname_start_char) {
        return "";
    }
    &text[..text.find(|c: char| !c.is_ncname_char()).unwrap_or(text.len())]
}

fn node_type(name: &str) -> Option<NodeTest> {
    let kind = match name {
        "node" => None,
        "text" => Some(Kind::Text),
        "comment" => Some(Kind::Comment),
        "processing-instruction" => Some(Kind::Instruction),
        _ => return None,
    };
    Some(NodeTest { kind, ..NodeTest::default() })
}

struct Parser<'a> {
    source: &'a str,
    /// The unread input, without leading white space.
    rest: &'a str,
    namespaces: &'a BTreeMap<String, String>,
    patterns: &'a Patterns,
    nesting: usize,
    operators: usize,
    rewriter: Rewriter,
}

impl<'a> Parser<'a> {
    fn error_at(&self, rest: &str, message: impl Into<String>) -> XPathError {
        let position = self.source[..self.source.len() - rest.len()].chars().count() + 1;
        XPathError::Expression { position, message: message.into() }
    }

    fn expected(&self, what: &str) -> XPathError {
        let found = if self.rest.is_empty() { "the end".into() } else { format!("`{:.20}`", self.rest) };
        self.error_at(self.rest, format!("expected {what}, found {found}"))
    }

    fn advance(&mut self, bytes: usize) {
        self.rest = self.rest[bytes..].trim_start_matches(is_space);
    }

    fn eat(&mut self, token: &str) -> bool {
        let found = self.rest.starts_with(token) && leading_name(self.rest).len() <= token.len();
        if found {
            self.advance(token.len());
        }
        found
    }

    fn require(&mut self, token: &str) -> Result<()> {
        if self.eat(token) { Ok(()) } else { Err(self.expected(&format!("`{token}`"))) }
    }

    /// The next name with its prefix, if `token` follows it.
    fn name_before(&self, token: &str) -> Option<&'a str> {
        let first = leading_name(self.rest).len();
        let second = self.rest[first..].strip_prefix(':').map_or(0, |rest| leading_name(rest).len());
        let (name, after) = self.rest.split_at(if second == 0 { first } else { first + 1 + second });
        (first > 0 && after.trim_start_matches(is_space).starts_with(token)).then_some(name)
    }

    fn operator(&mut self, choices: &[&'static str]) -> Result<Option<&'static str>> {
        let found = choices.iter().copied().find(|operator| self.eat(operator));
        self.operators += usize::from(found.is_some());
        check_limit(self.operators, MAX_OPERATORS, "operators").map(|()| found)
    }

    fn nested(&mut self) -> Result<Expr> {
        self.nesting += 1;
        check_limit(self.nesting, MAX_NESTING, "levels of nesting")?;
        let expr = self.binary(0);
        self.nesting -= 1;
        expr
    }

    fn binary(&mut self, level: usize) -> Result<Expr> {
        let Some(operators) = OPERATORS.get(level) else { return self.unary() };
        let mut left = self.binary(level + 1)?;
        while let Some(operator) = self.operator(operators)? {
            let right = self.binary(level + 1)?;
            left = self.rewriter.binary(operator, left, right);
        }
        Ok(left)
    }

    fn unary(&mut self) -> Result<Expr> {
        if self.operator(&["-"])?.is_some() {
            return self.unary().map(|operand| self.rewriter.negate(operand));
        }
        let start = self.rest;
        let mut left = self.path()?;
        while self.operator(&["|"])?.is_some() {
            let (right_start, right) = (self.rest, self.path()?);
            let sides = [self.node_set(left, start)?, self.node_set(right, right_start)?];
            left = rewrite::nodes(NodeSet::Union(Box::new(sides)));
        }
        Ok(left)
    }

    fn node_set(&self, expr: Expr, start: &str) -> Result<NodeSet> {
        match expr {
            Expr::Nodes(nodes) => Ok(nodes),
            _ => Err(self.error_at(start, "`/`, `|` and predicates apply only to node-sets")),
        }
    }

    fn path(&mut self) -> Result<Expr> {
        let start = self.rest;
        let mut steps = Vec::new();
        let origin = if let Some(primary) = self.primary()? {
            if !self.rest.starts_with(['[', '/']) {
                return Ok(primary);
            }
            let (nodes, predicates) = (self.node_set(primary, start)?, self.predicates()?);
            if predicates.is_empty() { nodes } else { NodeSet::Filter(Box::new(nodes), predicates) }
        } else if let Some(after) = self.rest.strip_prefix('/') {
            let next = after.trim_start_matches(is_space);
            if !next.starts_with(['/', '.', '@', '*']) && leading_name(next).is_empty() {
                self.advance(1);
            }
            NodeSet::Root
        } else {
            steps.extend(self.step()?);
            NodeSet::Context
        };
        loop {
            if self.eat("//") {
                steps.extend(rewrite::descend(self.step()?));
            } else if self.eat("/") {
                steps.extend(self.step()?);
            } else {
                return Ok(rewrite::nodes(if steps.is_empty() {
                    origin
                } else {
                    NodeSet::Path(Box::new(origin), steps)
                }));
            }
        }
    }

    /// `None` stands for `.`, which changes nothing.
    fn step(&mut self) -> Result<Option<Step>> {
        let axis = if self.eat("..") {
            return Ok(Some(Step::any(Axis::Parent)));
        } else if self.eat(".") {
            return Ok(None);
        } else if self.eat("@") {
            Axis::Attribute
        } else if let Some(name) = self.name_before("::") {
            let axis = Axis::named(name)
                .ok_or_else(|| self.error_at(self.rest, format!("unknown axis `{name}`")))?;
            self.advance(name.len());
            self.require("::")?;
            axis
        } else {
            Axis::Child
        };
        Ok(Some(Step::new(axis, self.node_test(axis)?, self.predicates()?)))
    }

    fn node_test(&mut self, axis: Axis) -> Result<NodeTest> {
        if let Some(name) = self.name_before("(") {
            let mut test = node_type(name).ok_or_else(|| {
                self.error_at(
                    self.rest,
                    format!("a function cannot be a step in XPath 1.0; write {name}(PATH)"),
                )
            })?;
            self.advance(name.len());
            self.require("(")?;
            if test.kind == Some(Kind::Instruction) {
                test.local = self.literal()?.map(Into::into);
            }
            return self.require(")").map(|()| test);
        }
        let (kind, namespace) = (Some(axis.principal_kind()), self.prefix()?);
        if self.eat("*") {
            return Ok(NodeTest { kind, namespace, local: None });
        }
        let name = leading_name(self.rest);
        if name.is_empty() {
            return Err(self.expected("a name or an expression"));
        }
        self.advance(name.len());
        Ok(NodeTest { kind, namespace: namespace.or(Some(ns!())), local: Some(name.into()) })
    }

    fn prefix(&mut self) -> Result<Option<Namespace>> {
        let prefix = leading_name(self.rest);
        if prefix.is_empty() || !self.rest[prefix.len()..].starts_with(':') {
            return Ok(None);
        }
        let uri = match self.namespaces.get(prefix) {
            Some(uri) => uri.as_str().into(),
            None if prefix == "xml" => ns!(xml),
            None => {
                return Err(
                    self.error_at(self.rest, format!("unknown prefix `{prefix}`; add it to `namespaces`"))
                );
            }
        };
        self.advance(prefix.len() + 1);
        Ok(Some(uri))
    }

    fn predicates(&mut self) -> Result<Vec<Expr>> {
        let mut predicates = Vec::new();
        while self.eat("[") {
            predicates.push(self.nested()?);
            self.require("]")?;
        }
        Ok(predicates)
    }

    fn literal(&mut self) -> Result<Option<&'a str>> {
        let Some(body) = self.rest.strip_prefix(['"', '\'']) else { return Ok(None) };
        let length = body
            .find(&self.rest[..1])
            .ok_or_else(|| self.error_at(self.rest, "the string has no closing quote"))?;
        self.advance(length + 2);
        Ok(Some(&body[..length]))
    }

    fn primary(&mut self) -> Result<Option<Expr>> {
        let digits = self.rest.bytes().take_while(|byte| matches!(byte, b'0'..=b'9' | b'.')).count();
        if let Ok(number) = self.rest[..digits].parse() {
            self.advance(digits);
            Ok(Some(Expr::Number(number)))
        } else if let Some(text) = self.literal()? {
            Ok(Some(Expr::Literal(text.into())))
        } else if self.eat("(") {
            let expr = self.nested()?;
            self.require(")").map(|()| Some(expr))
        } else if self.rest.starts_with('$') {
            Err(self.error_at(self.rest, "no variables are defined; write the value in the expression"))
        } else {
            self.name_before("(")
                .filter(|name| node_type(name).is_none())
                .map(|name| self.call(name))
                .transpose()
        }
    }

    fn call(&mut self, name: &str) -> Result<Expr> {
        let start = self.rest;
        self.advance(name.len());
        self.require("(")?;
        let mut arguments = Vec::new();
        while !self.eat(")") {
            if !arguments.is_empty() && !self.eat(",") {
                return Err(self.expected("`,` or `)`"));
            }
            arguments.push(self.nested()?);
        }
        self.rewriter.call(name, arguments, self.patterns).map_err(|message| self.error_at(start, message))
    }
}
