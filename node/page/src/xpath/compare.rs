//! Comparisons with node-sets, which hold if any pair of values satisfies them. All take linear time.

use std::collections::HashSet;
use std::rc::Rc;

use super::Result;
use super::eval::{ALL, Evaluator, Focus};
use super::expr::{Expr, Type};
use super::functions::parse_number;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Comparison {
    pub(super) fn named(operator: &str) -> Option<Self> {
        Some(match operator {
            "=" => Self::Equal,
            "!=" => Self::NotEqual,
            "<" => Self::Less,
            "<=" => Self::LessOrEqual,
            ">" => Self::Greater,
            ">=" => Self::GreaterOrEqual,
            _ => return None,
        })
    }

    pub(super) fn is_equality(self) -> bool {
        matches!(self, Self::Equal | Self::NotEqual)
    }

    /// The same comparison with its sides swapped.
    pub(super) fn mirrored(self) -> Self {
        match self {
            Self::Equal | Self::NotEqual => self,
            Self::Less => Self::Greater,
            Self::LessOrEqual => Self::GreaterOrEqual,
            Self::Greater => Self::Less,
            Self::GreaterOrEqual => Self::LessOrEqual,
        }
    }

    fn holds<T: PartialOrd>(self, left: T, right: T) -> bool {
        match self {
            Self::Equal => left == right,
            Self::NotEqual => left != right,
            Self::Less => left < right,
            Self::LessOrEqual => left <= right,
            Self::Greater => left > right,
            Self::GreaterOrEqual => left >= right,
        }
    }
}

impl Evaluator {
    pub(super) fn compare(
        self: &Rc<Self>,
        comparison: Comparison,
        [left, right]: &[Expr; 2],
        focus: Focus,
    ) -> Result<bool> {
        let Expr::Nodes(nodes) = left else {
            return Ok(comparison.holds(self.number(left, focus)?, self.number(right, focus)?));
        };
        let any = |accept: &dyn Fn(&str) -> bool| {
            for node in self.nodes(nodes, focus, ALL)? {
                if accept(self.text(node)?) {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        let bound = match right.result() {
            Type::String if comparison.is_equality() => {
                let right = self.string(right, focus)?;
                return any(&|text| comparison.holds(text, &right));
            }
            Type::Nodes if comparison.is_equality() => {
                let mut sides = [self.strings(left, focus)?, self.strings(right, focus)?];
                sides.sort_by_key(Vec::len);
                let [fewer, more] = sides;
                return Ok(match (fewer.as_slice(), comparison) {
                    ([], _) => false,
                    ([only], _) => more.iter().any(|text| comparison.holds(text, only)),
                    ([first, ..], Comparison::NotEqual) => {
                        fewer.iter().chain(&more).any(|text| text != first)
                    }
                    _ => {
                        self.charge(4 * more.len())?;
                        let set: HashSet<_> = fewer.iter().collect();
                        more.iter().any(|text| set.contains(text))
                    }
                });
            }
            Type::Nodes => {
                let easiest = if matches!(comparison, Comparison::Less | Comparison::LessOrEqual) {
                    f64::max
                } else {
                    f64::min
                };
                self.strings(right, focus)?.iter().map(|text| parse_number(text)).fold(f64::NAN, easiest)
            }
            _ => self.number(right, focus)?,
        };
        any(&|text| comparison.holds(parse_number(text), bound))
    }
}
