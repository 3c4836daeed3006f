//! The compiled form of an expression. Without variables, the type of every subexpression is known statically.

use std::sync::Arc;

use super::axes::{Axis, NodeTest};
use super::compare::Comparison;
use super::functions::Function;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    Nodes,
    String,
    Number,
    Boolean,
}

#[derive(Debug, Clone)]
pub(super) enum Expr {
    Literal(String),
    Number(f64),
    Nodes(NodeSet),
    /// A comparison whose left side is a node-set or `position()`. Neither side is a boolean.
    Compare(Comparison, Box<[Expr; 2]>),
    Call(Function, Type, Vec<Expr>),
    Sxd(Arc<Program>),
}

#[derive(Debug, Clone)]
pub(super) enum NodeSet {
    Root,
    Context,
    Id(Box<Expr>),
    Union(Box<[NodeSet; 2]>),
    Filter(Box<NodeSet>, Vec<Expr>),
    Path(Box<NodeSet>, Vec<Step>),
    /// Independent of the context, so computed once per document. The key is unique in the process.
    Cached(u64, Box<NodeSet>),
}

#[derive(Debug, Clone)]
pub(super) struct Step {
    pub(super) axis: Axis,
    pub(super) test: NodeTest,
    /// The leading predicates that ignore positions, and so can be applied while the axis is walked.
    pub(super) filters: Vec<Expr>,
    /// The remaining predicates.
    pub(super) positional: Vec<Expr>,
}

/// An expression for sxd-xpath.
#[derive(Debug, Clone)]
pub(super) struct Program {
    /// Unique in the process.
    pub(super) key: u64,
    pub(super) source: String,
    pub(super) result: Type,
    /// What each `input(N)` in the source stands for.
    pub(super) inputs: Vec<Input>,
    /// The most work spent on the text of one input, in passes over it.
    pub(super) passes: usize,
}

#[derive(Debug, Clone)]
pub(super) struct Input {
    pub(super) number: u32,
    pub(super) expr: Expr,
    pub(super) convert_to: Type,
}

impl Expr {
    pub(super) fn result(&self) -> Type {
        match self {
            Self::Literal(_) => Type::String,
            Self::Number(_) => Type::Number,
            Self::Nodes(_) => Type::Nodes,
            Self::Compare(..) => Type::Boolean,
            Self::Call(_, result, _) => *result,
            Self::Sxd(program) => program.result,
        }
    }

    pub(super) fn is_position(&self) -> bool {
        matches!(self, Self::Call(Function::Position, ..))
    }

    /// Whether the expression reads the context position or size.
    pub(super) fn uses_position(&self) -> bool {
        match self {
            Self::Literal(_) | Self::Number(_) => false,
            Self::Call(Function::Position | Function::Last, ..) => true,
            Self::Call(_, _, arguments) => arguments.iter().any(Self::uses_position),
            Self::Nodes(nodes) => nodes.uses_position(),
            Self::Compare(_, sides) => sides.iter().any(Self::uses_position),
            Self::Sxd(program) => program.inputs.iter().any(|input| input.expr.uses_position()),
        }
    }

    /// An upper bound on the positions that this predicate accepts.
    pub(super) fn max_position(&self) -> usize {
        match self {
            Self::Number(position) => *position as usize,
            Self::Compare(Comparison::Equal | Comparison::Less | Comparison::LessOrEqual, sides) => {
                match &**sides {
                    [left, Self::Number(position)] if left.is_position() => *position as usize,
                    _ => usize::MAX,
                }
            }
            _ => usize::MAX,
        }
    }
}

impl NodeSet {
    fn uses_position(&self) -> bool {
        match self {
            Self::Root | Self::Context | Self::Cached(..) => false,
            Self::Id(argument) => argument.uses_position(),
            Self::Union(sides) => sides.iter().any(Self::uses_position),
            Self::Filter(start, _) | Self::Path(start, _) => start.uses_position(),
        }
    }

    /// Whether the node-set is known to be the same in every context.
    pub(super) fn is_absolute(&self) -> bool {
        match self {
            Self::Root | Self::Cached(..) => true,
            Self::Context => false,
            Self::Id(argument) => matches!(**argument, Expr::Literal(_)),
            Self::Union(sides) => sides.iter().all(Self::is_absolute),
            Self::Filter(start, _) | Self::Path(start, _) => start.is_absolute(),
        }
    }
}

impl Step {
    pub(super) fn new(axis: Axis, test: NodeTest, mut filters: Vec<Expr>) -> Self {
        let leading =
            filters.iter().take_while(|expr| expr.result() != Type::Number && !expr.uses_position()).count();
        let positional = filters.split_off(leading);
        Self { axis, test, filters, positional }
    }

    /// `axis::node()`.
    pub(super) fn any(axis: Axis) -> Self {
        Self::new(axis, NodeTest::default(), Vec::new())
    }
}
