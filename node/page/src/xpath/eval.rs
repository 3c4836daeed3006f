//! Evaluates compiled expressions against one document and counts the work.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;

use html5ever::LocalName;

use super::axes::NameIndex;
use super::expr::{Expr, NodeSet, Step, Type};
use super::functions::{format_number, parse_number};
use super::memo::Memo;
use super::tree::{MAX_NODES, Node, Tree};
use super::{Result, Value, XPathError};

/// In steps: one is a node visited or eight bytes of text read.
const MAX_EVALUATION_WORK: usize = 100_000_000;
/// Larger, so that one runaway expression leaves work for the others.
const MAX_DOCUMENT_WORK: usize = 500_000_000;

/// No limit on the number of nodes selected.
pub(super) const ALL: usize = usize::MAX;

/// The context node, position and size.
#[derive(Clone, Copy)]
pub(super) struct Focus {
    pub(super) node: Node,
    pub(super) position: usize,
    pub(super) size: usize,
}

impl Focus {
    fn on(node: Node) -> Self {
        Self { node, position: 1, size: 1 }
    }
}

pub(super) enum Scalar<'a> {
    String(Cow<'a, str>),
    Number(f64),
    Boolean(bool),
}

pub(super) struct Evaluator {
    pub(super) tree: Tree,
    /// Built on first use, by local name and whether the index is grouped by parent.
    pub(super) by_name: RefCell<HashMap<(LocalName, bool), NameIndex>>,
    pub(super) memo: RefCell<Memo>,
    /// Results of [`NodeSet::Cached`], by key and limit.
    cache: RefCell<HashMap<(u64, usize), Vec<Node>>>,
    cached_nodes: Cell<usize>,
    pub(super) work: Cell<usize>,
    /// The value of `work` at which the current evaluation stops.
    work_limit: Cell<usize>,
}

impl Evaluator {
    pub(super) fn new(tree: Tree) -> Rc<Self> {
        let (by_name, memo, cache, cached_nodes, work, work_limit) = Default::default();
        Rc::new(Self { tree, by_name, memo, cache, cached_nodes, work, work_limit })
    }

    pub(super) fn run(self: &Rc<Self>, expr: &Expr, node: Node) -> Result<Value> {
        self.work_limit.set(MAX_DOCUMENT_WORK.min(self.work.get() + MAX_EVALUATION_WORK));
        if let Expr::Nodes(nodes) = expr {
            return self.nodes(nodes, Focus::on(node), ALL).map(Value::Nodes);
        }
        Ok(match self.scalar(expr, Focus::on(node))? {
            Scalar::String(text) => Value::String(text.into_owned()),
            Scalar::Number(number) => Value::Number(number),
            Scalar::Boolean(value) => Value::Boolean(value),
        })
    }

    #[inline]
    pub(super) fn charge(&self, steps: usize) -> Result<()> {
        self.work.set(self.work.get() + steps);
        if self.work.get() <= self.work_limit.get() { Ok(()) } else { Err(self.out_of_work()) }
    }

    #[cold]
    fn out_of_work(&self) -> XPathError {
        self.work.set(self.work_limit.get());
        let (subject, limit) = match self.work_limit.get() {
            MAX_DOCUMENT_WORK => ("the expressions on this document need", MAX_DOCUMENT_WORK),
            _ => ("the expression needs", MAX_EVALUATION_WORK),
        };
        XPathError::Limit(format!(
            "{subject} more than {limit} steps; use narrower paths, especially in predicates"
        ))
    }

    pub(super) fn text(&self, node: Node) -> Result<&str> {
        let text = self.tree.text(node);
        self.charge(1 + text.len() / 8).map(|()| text)
    }

    /// Evaluates an expression; a node-set gives the string-value of its first node.
    fn scalar<'a>(self: &'a Rc<Self>, expr: &'a Expr, focus: Focus) -> Result<Scalar<'a>> {
        let value = match expr {
            Expr::Literal(text) => Scalar::String(text.into()),
            Expr::Number(number) => Scalar::Number(*number),
            Expr::Nodes(nodes) => Scalar::String(
                self.nodes(nodes, focus, 1)?.first().map_or("", |&node| self.tree.text(node)).into(),
            ),
            Expr::Compare(comparison, sides) => Scalar::Boolean(self.compare(*comparison, sides, focus)?),
            Expr::Call(function, _, arguments) => self.call(function, arguments, focus)?,
            Expr::Sxd(program) => self.run_program(program, focus)?,
        };
        self.charge(if let Scalar::String(text) = &value { 1 + text.len() / 8 } else { 1 })?;
        Ok(value)
    }

    pub(super) fn string<'a>(self: &'a Rc<Self>, expr: &'a Expr, focus: Focus) -> Result<Cow<'a, str>> {
        Ok(match self.scalar(expr, focus)? {
            Scalar::String(text) => text,
            Scalar::Number(number) => format_number(number).into(),
            Scalar::Boolean(value) => value.to_string().into(),
        })
    }

    /// The string-value of each node of a node-set, or any other value as one string.
    pub(super) fn strings<'a>(self: &'a Rc<Self>, expr: &'a Expr, focus: Focus) -> Result<Vec<Cow<'a, str>>> {
        let Expr::Nodes(nodes) = expr else { return Ok(vec![self.string(expr, focus)?]) };
        self.nodes(nodes, focus, ALL)?.into_iter().map(|node| self.text(node).map(Cow::from)).collect()
    }

    pub(super) fn number(self: &Rc<Self>, expr: &Expr, focus: Focus) -> Result<f64> {
        Ok(match self.scalar(expr, focus)? {
            Scalar::String(text) => parse_number(&text),
            Scalar::Number(number) => number,
            Scalar::Boolean(value) => value.into(),
        })
    }

    pub(super) fn boolean(self: &Rc<Self>, expr: &Expr, focus: Focus) -> Result<bool> {
        if let Expr::Nodes(nodes) = expr {
            return Ok(!self.nodes(nodes, focus, 0)?.is_empty());
        }
        Ok(match self.scalar(expr, focus)? {
            Scalar::String(text) => !text.is_empty(),
            Scalar::Number(number) => number != 0.0 && !number.is_nan(),
            Scalar::Boolean(value) => value,
        })
    }

    /// Selects the first `limit` nodes in document order. A limit of 0 tests for existence: it selects any one node.
    pub(super) fn nodes(self: &Rc<Self>, set: &NodeSet, focus: Focus, limit: usize) -> Result<Vec<Node>> {
        let mut nodes = match set {
            NodeSet::Root => vec![Node::ROOT],
            NodeSet::Context => vec![focus.node],
            NodeSet::Id(argument) => self.id(argument, focus)?,
            NodeSet::Union(sides) => {
                let mut nodes = self.nodes(&sides[0], focus, limit)?;
                nodes.extend(self.nodes(&sides[1], focus, limit)?);
                self.sort(&mut nodes)?;
                nodes
            }
            NodeSet::Filter(start, predicates) => {
                let mut nodes =
                    self.nodes(start, focus, predicates.first().map_or(ALL, Expr::max_position))?;
                self.filter(&mut nodes, 0, predicates)?;
                nodes
            }
            NodeSet::Path(start, steps) => {
                let context = [focus.node];
                let mut nodes = match **start {
                    NodeSet::Context => Cow::Borrowed(&context[..]),
                    _ => self.nodes(start, focus, ALL)?.into(),
                };
                for (step, number) in steps.iter().zip(1..) {
                    nodes = self.step(step, &nodes, if number == steps.len() { limit } else { ALL })?.into();
                }
                nodes.into_owned()
            }
            NodeSet::Cached(key, set) => self.cached(*key, set, limit)?,
        };
        self.charge(2 + nodes.len() / 16)?;
        nodes.truncate(limit.max(1));
        Ok(nodes)
    }

    fn cached(self: &Rc<Self>, key: u64, set: &NodeSet, limit: usize) -> Result<Vec<Node>> {
        if let Some(nodes) = self.cache.borrow().get(&(key, limit)) {
            return Ok(nodes.clone());
        }
        let nodes = self.nodes(set, Focus::on(Node::ROOT), limit)?;
        let total = self.cached_nodes.get() + nodes.len() + 1;
        if total <= MAX_NODES {
            self.cached_nodes.set(total);
            self.cache.borrow_mut().insert((key, limit), nodes.clone());
        }
        Ok(nodes)
    }

    fn step(self: &Rc<Self>, step: &Step, origins: &[Node], limit: usize) -> Result<Vec<Node>> {
        self.charge(1 + origins.len())?;
        let (origins, per_origin) = match step.positional.first() {
            Some(predicate) => (origins.into(), predicate.max_position()),
            None => (
                step.axis.covering(&self.tree, origins),
                if step.axis.is_reverse() && limit > 0 { ALL } else { limit },
            ),
        };
        let mut selected = Vec::new();
        for &origin in origins.iter() {
            let start = selected.len();
            self.walk(step.axis, &step.test, origin, &mut |node| {
                for filter in &step.filters {
                    if !self.boolean(filter, Focus::on(node))? {
                        return Ok(true);
                    }
                }
                selected.push(node);
                Ok(selected.len() - start < per_origin)
            })?;
            self.filter(&mut selected, start, &step.positional)?;
            if limit == 0 && !selected.is_empty() {
                break;
            }
            // Overlapping axes pile up duplicates.
            if selected.len() > 2 * MAX_NODES {
                self.sort(&mut selected)?;
            }
        }
        self.sort(&mut selected).map(|()| selected)
    }

    /// Applies predicates to `nodes[start..]`, which is in axis order.
    fn filter(self: &Rc<Self>, nodes: &mut Vec<Node>, start: usize, predicates: &[Expr]) -> Result<()> {
        for predicate in predicates {
            self.charge(1)?;
            let (size, mut kept) = (nodes.len() - start, start);
            for position in 1..=size {
                let focus = Focus { node: nodes[start + position - 1], position, size };
                let keep = match predicate.result() {
                    Type::Number => self.number(predicate, focus)? == position as f64,
                    _ => self.boolean(predicate, focus)?,
                };
                nodes[kept] = focus.node;
                kept += usize::from(keep);
            }
            nodes.truncate(kept);
        }
        Ok(())
    }

    /// Restores document order and removes duplicates.
    fn sort(&self, nodes: &mut Vec<Node>) -> Result<()> {
        self.charge(nodes.len())?;
        // The stable sort merges runs that are already in order.
        nodes.sort();
        nodes.dedup();
        // Only namespace nodes can outnumber the document's entries.
        if nodes.len() > MAX_NODES {
            return Err(XPathError::Limit(format!(
                "the expression selects more than {MAX_NODES} nodes; select fewer"
            )));
        }
        Ok(())
    }
}
