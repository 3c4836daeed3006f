//! Checks function calls and splits an expression into programs for sxd-xpath and their inputs.
//!
//! Every type conversion becomes an input, because sxd-xpath reads `inf` and `+1` as numbers and prints `-0`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::axes::Axis;
use super::compare::Comparison;
use super::expr::{Expr, Input, NodeSet, Program, Step, Type};
use super::functions::{Function, signature};
use crate::pattern::Patterns;

#[derive(Default)]
pub(super) struct Rewriter {
    inputs: u32,
}

impl Rewriter {
    pub(super) fn negate(&mut self, operand: Expr) -> Expr {
        self.program("(-", "", [(operand, Type::Number)], Type::Number)
    }

    pub(super) fn binary(&mut self, operator: &str, left: Expr, right: Expr) -> Expr {
        let result = match Comparison::named(operator) {
            Some(comparison) => return self.comparison(operator, comparison, [left, right]),
            None if matches!(operator, "and" | "or") => Type::Boolean,
            None => Type::Number,
        };
        self.program("(", operator, [(left, result), (right, result)], result)
    }

    /// Section 3.4 of the specification.
    fn comparison(&mut self, operator: &str, comparison: Comparison, mut sides: [Expr; 2]) -> Expr {
        let types = sides.each_ref().map(Expr::result);
        match types {
            [Type::Nodes, Type::Boolean] | [Type::Boolean, Type::Nodes] => {
                sides = sides.map(|side| Expr::Call(Function::Boolean, Type::Boolean, vec![side]));
            }
            [Type::Nodes, _] => return Expr::Compare(comparison, Box::new(sides)),
            [_, Type::Nodes] => {
                sides.reverse();
                return Expr::Compare(comparison.mirrored(), Box::new(sides));
            }
            // Kept visible so that `[position() < 3]` can end the walk along an axis.
            [_, Type::Number] if sides[0].is_position() => return Expr::Compare(comparison, Box::new(sides)),
            _ => {}
        }
        let operands = match types {
            [Type::Boolean, _] | [_, Type::Boolean] if comparison.is_equality() => Type::Boolean,
            [Type::String, Type::String] if comparison.is_equality() => Type::String,
            _ => Type::Number,
        };
        self.program("(", operator, sides.map(|side| (side, operands)), Type::Boolean)
    }

    pub(super) fn call(
        &mut self,
        name: &str,
        mut arguments: Vec<Expr>,
        patterns: &Patterns,
    ) -> Result<Expr, String> {
        if name == "re:test" {
            return super::functions::regex_test(arguments, patterns);
        }
        let (arity, parameter, result, function) = signature(name).ok_or_else(|| {
            format!(
                "unknown function {name}(); the XPath 1.0 functions, has-class() and re:test() are available"
            )
        })?;
        if !arity.contains(&arguments.len()) {
            let expected = match arity.into_inner() {
                (1, 1) => "1 argument".into(),
                (min, usize::MAX) => format!("{min} or more arguments"),
                (min, max) if min == max => format!("{min} arguments"),
                (min, max) => format!("{min} or {max} arguments"),
            };
            return Err(format!("{name}() takes {expected}, not {}", arguments.len()));
        }
        if arguments.is_empty() && arity.contains(&1) {
            arguments.push(Expr::Nodes(NodeSet::Context));
        }
        if parameter == Type::Nodes && arguments.iter().any(|argument| argument.result() != Type::Nodes) {
            return Err(format!("{name}() takes a node-set"));
        }
        Ok(match (function, name) {
            (Some(function), _) => Expr::Call(function, result, arguments),
            (None, "id") => nodes(NodeSet::Id(Box::new(arguments.remove(0)))),
            (None, "substring") => {
                let round = if arguments.len() == 2 { Function::SubstringStart } else { Function::Round };
                let text = (arguments.remove(0), Type::String);
                let bounds = arguments
                    .into_iter()
                    .map(|bound| (Expr::Call(round.clone(), Type::Number, vec![bound]), Type::Number));
                self.program("substring(", ",", std::iter::once(text).chain(bounds), result)
            }
            (None, _) => self.program(
                &format!("{name}("),
                ",",
                arguments.into_iter().map(|expr| (expr, parameter)),
                result,
            ),
        })
    }

    /// Joins operands, each converted to its type, between `opening` and a closing parenthesis.
    fn program(
        &mut self,
        opening: &str,
        separator: &str,
        operands: impl IntoIterator<Item = (Expr, Type)>,
        result: Type,
    ) -> Expr {
        let (mut sources, mut inputs, mut passes) = (Vec::new(), Vec::new(), 0);
        for operand in operands {
            sources.push(match operand {
                (Expr::Literal(text), Type::String) if text.contains('"') => format!("'{text}'"),
                (Expr::Literal(text), Type::String) => format!("\"{text}\""),
                (Expr::Number(number), Type::Number) if number.is_finite() => number.to_string(),
                (Expr::Sxd(program), wanted) if program.result == wanted => {
                    let program = Arc::unwrap_or_clone(program);
                    inputs.extend(program.inputs);
                    passes = passes.max(program.passes);
                    program.source
                }
                (expr, convert_to) => {
                    self.inputs += 1;
                    inputs.push(Input { number: self.inputs, expr, convert_to });
                    format!("input({})", self.inputs)
                }
            });
        }
        // translate() hashes every character.
        passes += if opening == "translate(" { 8 } else { usize::from(result == Type::String) };
        inputs.sort_by_key(|input| input.number);
        let source = format!("{opening}{})", sources.join(&format!(" {separator} ")));
        Expr::Sxd(Arc::new(Program { key: unique_key(), source, result, inputs, passes }))
    }
}

fn unique_key() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// Makes a node-set an expression, cached if it does not depend on the context.
pub(super) fn nodes(nodes: NodeSet) -> Expr {
    if nodes.is_absolute() {
        return Expr::Nodes(NodeSet::Cached(unique_key(), Box::new(nodes)));
    }
    Expr::Nodes(nodes)
}

/// Expands `//step`, if possible without collecting every descendant first.
pub(super) fn descend(step: Option<Step>) -> Vec<Step> {
    match step {
        Some(step) if step.axis == Axis::Child && step.positional.is_empty() => {
            vec![Step { axis: Axis::Descendant, ..step }]
        }
        // Positions count among siblings, so go through the parents of the candidates.
        Some(step) if step.axis == Axis::Child => {
            vec![Step::new(Axis::Descendant, step.test.clone(), Vec::new()), Step::any(Axis::Parent), step]
        }
        step => std::iter::once(Step::any(Axis::DescendantOrSelf)).chain(step).collect(),
    }
}
