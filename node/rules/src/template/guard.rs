//! Bounds the values that a template builds.
//!
//! The engine's fuel pays for what an instruction allocates. But a list can be lazy, hold another list many times, or contain
//! itself, and printing, comparing or dropping it then takes memory and stack that no fuel has paid for. So a check follows each
//! instruction that builds a list or an object, and every value that a template can reach is small when written out in full.

use minijinja::machinery::{Instruction, Instructions};
use minijinja::value::{Rest, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, ErrorKind, State, Value};

use super::MAX_DEPTH;
use super::size::{ELEMENT_BYTES, Size, check_bytes, evaluated};

/// The engine charges nothing for the tuples that `zip` and `items` make. This many of their elements cost one unit of fuel.
const TUPLE_ELEMENTS_PER_FUEL: usize = 8;
/// The indentation of `pprint`.
const PRETTY_INDENT: usize = 4;

/// The functions that the checks call. No template can write these names.
const BUILT: &str = "$built";
const STORED: &str = "$stored";
const CYCLE: &str = "$cycle";
/// Each wraps the filter of its name. The others return a text, a number or a part of their input.
const FILTERS: [&str; 16] = [
    "$batch",
    "$chain",
    "$dictsort",
    "$format",
    "$groupby",
    "$items",
    "$lines",
    "$map",
    "$pprint",
    "$reverse",
    "$slice",
    "$sort",
    "$split",
    "$sum",
    "$tojson",
    "$zip",
];

/// Adds what the instructions from [`insert`] call.
pub(super) fn register(environment: &mut Environment<'static>) {
    environment.add_function(BUILT, built);
    environment.add_function(STORED, |state: &mut State<'_, '_>, value: &Value| {
        Size::of_element(state, value).map(drop)
    });
    // The engine divides by the number of arguments, of which the first is the loop.
    environment.add_function(CYCLE, |count: usize| {
        if count < 2 {
            return Err(Error::new(ErrorKind::MissingArgument, "`cycle` needs at least one value"));
        }
        Ok(())
    });
    environment.add_function("range", range);
    for wrapper in FILTERS {
        environment.add_filter(wrapper, move |state: &mut State<'_, '_>, arguments: Rest<ValueOrKwargs>| {
            apply_filter(state, &wrapper[1..], arguments.into_values())
        });
    }
}

/// The same program with the checks. Each costs at most as much fuel as the code that it checks.
pub(super) fn insert<'s>(plain: &Instructions<'s>) -> Instructions<'s> {
    let mut code = Vec::new();
    // Where the replacement of each instruction starts, and where the last one ends.
    let mut starts = Vec::new();
    while let Some(instruction) = plain.get(starts.len() as u32) {
        starts.push(code.len() as u32);
        // `loop.cycle(*list)` passes the loop in a list of its own. Any value that holds that list is still refused.
        if matches!(
            (code.last(), instruction),
            (Some(Instruction::Lookup("loop")), Instruction::BuildList(Some(1)))
        ) {
            code.push(instruction.clone());
        } else {
            code.extend(super::operands::check(instruction, &code).into_iter().flatten());
            push_checked(&mut code, instruction.clone());
        }
    }
    starts.push(code.len() as u32);

    let mut guarded = Instructions::new(plain.name(), plain.source());
    for mut instruction in code {
        if let Instruction::Iterate(target)
        | Instruction::Jump(target)
        | Instruction::JumpIfFalse(target)
        | Instruction::JumpIfFalseOrPop(target)
        | Instruction::JumpIfTrueOrPop(target)
        | Instruction::BuildMacro(_, target, _) = &mut instruction
            && let Some(start) = starts.get(*target as usize)
        {
            *target = *start;
        }
        guarded.add(instruction);
    }
    guarded
}

fn push_checked<'s>(code: &mut Vec<Instruction<'s>>, instruction: Instruction<'s>) {
    use Instruction::*;
    let call = |name| CallFunction(name, Some(1));
    let inspect_top = |name| [DupTop, call(name), DiscardTop];
    match instruction {
        Add | Mul | Slice | BuildList(_) | BuildTuple(_) | BuildMap(_) | CallFunction(..) | CallObject(_) => {
            code.extend([instruction, call(BUILT)]);
        }
        ApplyFilter(name, count, id) => code.push(ApplyFilter(wrapper_of(name).unwrap_or(name), count, id)),
        // The namespace is on top of the stack, and the new value below it.
        SetAttr(_) => {
            code.push(Swap);
            code.extend(inspect_top(STORED));
            code.push(Swap);
            code.extend([call(BUILT), instruction]);
        }
        // A loop keeps these arguments. As one list they compare the same, and are checked like any list.
        CallMethod("changed", Some(count)) => {
            let arguments = usize::from(count).saturating_sub(1);
            code.extend([
                BuildList(Some(arguments)),
                call(BUILT),
                CallMethod("changed", Some(2)),
                call(BUILT),
            ]);
        }
        CallMethod(name, count) => {
            if name == "cycle" {
                match count {
                    Some(count) => code.extend([LoadConst(count.into()), call(CYCLE), DiscardTop]),
                    // With `*list`, the count is on top of the stack.
                    None => code.extend(inspect_top(CYCLE)),
                }
            }
            code.extend([instruction, call(BUILT)]);
        }
        _ => code.push(instruction),
    }
}

fn wrapper_of(filter: &str) -> Option<&'static str> {
    FILTERS.into_iter().find(|wrapper| wrapper[1..] == *filter)
}

/// Checks a new value.
fn built(state: &mut State<'_, '_>, value: Value) -> Result<Value, Error> {
    let value = evaluated(state, value)?;
    Size::of(state, &value)?;
    Ok(value)
}

fn apply_filter(state: &mut State<'_, '_>, name: &str, mut arguments: Vec<Value>) -> Result<Value, Error> {
    check_bytes(predicted_bytes(state, name, &arguments)?)?;
    if name == "map" {
        // Each `map` among the arguments is one level of recursion.
        if arguments.len() > MAX_DEPTH {
            return Err(ErrorKind::TooManyArguments.into());
        }
        if let Some(filter) = arguments.get_mut(1)
            && let Some(wrapper) = filter.as_str().and_then(wrapper_of)
        {
            *filter = wrapper.into();
        }
    }
    let mut result = state.apply_filter(name, &arguments)?;
    // `chain` gives a lazy view of its objects.
    if name == "chain" && result.kind() == ValueKind::Map {
        let pairs = result.as_object().and_then(|object| object.try_iter_pairs());
        result = Value::from_pairs(pairs.into_iter().flatten());
    }
    let result = built(state, result)?;
    if name == "zip" || name == "items" {
        let width = arguments.len().max(2);
        state.consume_fuel((result.len().unwrap_or(0) * width / TUPLE_ELEMENTS_PER_FUEL) as u64)?;
    }
    Ok(result)
}

/// An upper bound on what a filter adds to its input, for those that allocate it before the engine asks for fuel.
fn predicted_bytes(state: &mut State<'_, '_>, filter: &str, arguments: &[Value]) -> Result<usize, Error> {
    let Some(input) = arguments.first() else { return Ok(0) };
    let text = input.as_str().unwrap_or_default();
    let positional = |at: usize| arguments.get(at).filter(|value| !value.is_kwargs() && !value.is_none());
    let named = |name: &str| arguments.last().filter(|last| last.is_kwargs())?.get_attr(name).ok();
    Ok(match filter {
        "tojson" => {
            let mut indent = 0;
            for given in [positional(1).cloned(), named("indent")].into_iter().flatten() {
                indent = indent.max(given.as_usize().unwrap_or(0));
            }
            Size::of(state, input)?.levels.saturating_mul(indent)
        }
        "pprint" => Size::of(state, input)?.levels * PRETTY_INDENT,
        "format" => {
            let mut bytes = 0;
            for argument in &arguments[1..] {
                bytes += Size::of(state, argument)?.bytes;
                check_bytes(bytes)?;
            }
            // Only a named value can appear more than once.
            bytes.saturating_mul(text.matches("%(").count().max(1))
        }
        // With several attributes, it copies each of them.
        "sort" => match named("attribute").as_ref().and_then(Value::as_str) {
            Some(names) if names.contains(',') => sort_key_bytes(state, input, names)?,
            _ => 0,
        },
        "lines" => text.lines().count() * ELEMENT_BYTES,
        "split" => {
            let pieces = match positional(1).and_then(Value::as_str) {
                Some(separator) => text.split(separator).count(),
                None => text.split_whitespace().count(),
            };
            let max_splits = positional(2).and_then(Value::as_usize).unwrap_or(usize::MAX);
            pieces.min(max_splits) * ELEMENT_BYTES
        }
        // These keep all their arguments, or a copy of them.
        "chain" | "zip" | "sum" => {
            let mut bytes = 0;
            for argument in arguments {
                bytes += Size::of(state, argument)?.bytes;
                check_bytes(bytes)?;
            }
            bytes
        }
        _ => 0,
    })
}

fn sort_key_bytes(state: &mut State<'_, '_>, input: &Value, names: &str) -> Result<usize, Error> {
    let names: Vec<&str> = names.split(',').take(MAX_DEPTH + 1).map(str::trim).collect();
    if names.len() > MAX_DEPTH {
        return Err(ErrorKind::TooManyArguments.into());
    }
    let mut most_repeats = 0;
    for name in &names {
        most_repeats = most_repeats.max(names.iter().filter(|other| *other == name).count());
    }
    let slots = input.len().unwrap_or(0).saturating_mul(names.len() * ELEMENT_BYTES);
    Ok(slots.max(Size::of(state, input)?.bytes * most_repeats))
}

/// The engine's `range`, whose arithmetic overflows for huge bounds.
fn range(lower: isize, upper: Option<isize>, step: Option<isize>) -> Result<Value, Error> {
    const MAX: usize = 1 << 61;
    if [Some(lower), upper, step].into_iter().flatten().any(|number| number.unsigned_abs() > MAX) {
        return Err(Error::new(ErrorKind::InvalidOperation, "a bound of `range` is too large"));
    }
    minijinja::functions::range(lower, upper, step)
}
