//! Remembers the results of tests on one attribute, such as `contains(@class, 'price')`.
//!
//! They are the most common predicates, a page repeats few distinct values, and a lookup is much cheaper than sxd-xpath.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use super::axes::Axis;
use super::eval::{Evaluator, Focus, Scalar};
use super::expr::{Expr, Input, NodeSet, Program, Type};
use super::{Result, sxd};

const MAX_BYTES: usize = 1 << 20;
const ENTRY_OVERHEAD: usize = 64;

#[derive(Default)]
pub(super) struct Memo {
    /// By program key and attribute value.
    results: BTreeMap<u64, HashMap<String, bool>>,
    bytes: usize,
}

/// The only input of a boolean program, if that is the text of an attribute of the context node.
fn tested_attribute(program: &Program) -> Option<&Expr> {
    let [Input { expr, convert_to: Type::String, .. }] = program.inputs.as_slice() else { return None };
    let Expr::Nodes(NodeSet::Path(start, steps)) = expr else { return None };
    let (NodeSet::Context, [step]) = (&**start, steps.as_slice()) else { return None };
    let is_plain = step.axis == Axis::Attribute && step.filters.is_empty() && step.positional.is_empty();
    (is_plain && program.result == Type::Boolean).then_some(expr)
}

impl Evaluator {
    pub(super) fn run_program(
        self: &Rc<Self>,
        program: &Arc<Program>,
        focus: Focus,
    ) -> Result<Scalar<'static>> {
        let Some(attribute) = tested_attribute(program) else { return sxd::run(self, program, focus) };
        let value = self.string(attribute, focus)?;
        if let Some(&known) =
            self.memo.borrow().results.get(&program.key).and_then(|known| known.get(&*value))
        {
            return Ok(Scalar::Boolean(known));
        }
        let result = sxd::run(self, program, focus)?;
        let mut memo = self.memo.borrow_mut();
        let bytes = memo.bytes + value.len() + ENTRY_OVERHEAD;
        if let Scalar::Boolean(result) = result
            && bytes <= MAX_BYTES
        {
            memo.bytes = bytes;
            memo.results.entry(program.key).or_default().insert(value.into_owned(), result);
        }
        Ok(result)
    }
}
