//! Refuses a text where an operator needs a number. The engine would repeat it, or order it by its letters.

use minijinja::machinery::Instruction;
use minijinja::{Environment, Error, Value};

use super::invalid;

/// No template can write these names. Each function gives its two arguments back as a list.
const PRODUCT: &str = "$product";
const ORDER: &str = "$order";
const EQUALITY: &str = "$equality";
const MEMBER: &str = "$member";

pub(super) fn register(environment: &mut Environment<'static>) {
    let mut add = |name, find: fn(&Value, &Value) -> bool| {
        environment.add_function(name, move |left: Value, right: Value| {
            let Some(text) = [(&left, &right), (&right, &left)].into_iter().find(|(a, b)| find(a, b)) else {
                return Ok::<_, Error>(vec![right, left]);
            };
            let text: String = text.0.to_string().chars().take(40).collect();
            Err(invalid(format!(
                "`{text}` is a text, but is used as a number; give its field `type: number`"
            )))
        });
    };
    // A line of dashes is meant to be repeated.
    add(PRODUCT, |text, _| {
        text.as_str().is_some_and(|text| text.is_empty() || text.contains(char::is_alphanumeric))
    });
    add(ORDER, |text, other| match (text.as_str(), number_in(text), number_in(other)) {
        (_, Some(own), Some(number)) => own.partial_cmp(&number) != text.partial_cmp(other),
        (text, ..) => text.is_some() && other.is_number(),
    });
    add(EQUALITY, |text, other| number_in(text).is_some() && other.is_number());
    add(MEMBER, |text, list| {
        let has_only_numbers =
            || list.len() > Some(0) && list.try_iter().is_ok_and(|mut all| all.all(|it| it.is_number()));
        number_in(text).is_some() && has_only_numbers()
    });
}

fn number_in(text: &Value) -> Option<f64> {
    text.as_str()?.trim().parse().ok().filter(|number: &f64| number.is_finite())
}

/// The instructions that check the operands of `operator`. `before` are those that lead up to it.
pub(super) fn check<'s>(
    operator: &Instruction<'s>,
    before: &[Instruction<'s>],
) -> Option<[Instruction<'s>; 2]> {
    use Instruction::*;
    let name = match operator {
        Mul if before
            .iter()
            .rev()
            .take(2)
            .any(|it| matches!(it, LoadConst(value) if value.as_str().is_some())) =>
        {
            return None;
        }
        Mul => PRODUCT,
        Gt | Gte | Lt | Lte => ORDER,
        Eq | Ne | CompareAndPreserve(_) => EQUALITY,
        In => MEMBER,
        _ => return None,
    };
    Some([CallFunction(name, Some(2)), UnpackList(2)])
}
