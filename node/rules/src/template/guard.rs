//! Bounds the values that a template builds.
//!
//! The engine's fuel pays for what an instruction allocates. But a list can be lazy, hold another list many times, or contain
//! itself, and printing, comparing or dropping it then takes memory and stack that no fuel has paid for. So a check follows each
//! instruction that builds a list or an object, and every value that a template can reach is small when written out in full.

use std::collections::BTreeMap;

use minijinja::machinery::{Instruction, Instructions};
use minijinja::value::{Rest, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, ErrorKind, State, Value};

use super::MAX_DEPTH;

/// Of one value. A page's output has the same limit, so no field is larger.
const MAX_BYTES: usize = 16 << 20;
/// What an element adds to the size of a value, apart from its text.
const ELEMENT_BYTES: usize = 16;
/// How many elements one unit of fuel pays for.
const MEASURED_PER_FUEL: usize = 32;
const COPIED_PER_FUEL: usize = 8;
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
    environment.add_function(STORED, |state: &State<'_, '_>, value: &Value| {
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
        push_checked(&mut code, instruction.clone());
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

fn exceeded(cause: &'static str) -> Error {
    Error::new(ErrorKind::OutOfFuel, cause)
}

fn check_bytes(bytes: usize) -> Result<(), Error> {
    if bytes > MAX_BYTES {
        return Err(exceeded("a value is too large; the limit is 16 MiB"));
    }
    Ok(())
}

/// Checks a new value. A lazy one is replaced by its elements, because lazy values can wrap each other to any depth.
fn built(state: &State<'_, '_>, mut value: Value) -> Result<Value, Error> {
    if value.as_object().is_none() {
        return Ok(value);
    }
    match value.kind() {
        ValueKind::Iterable => {
            let elements = elements(state, &value)?;
            value = Value::make_object_iterable(elements, |elements| Box::new(elements.iter().cloned()));
        }
        ValueKind::Seq if !is_plain_list(&value) => value = elements(state, &value)?.into(),
        _ => {}
    }
    Size::of(state, &value)?;
    Ok(value)
}

fn elements(state: &State<'_, '_>, value: &Value) -> Result<Vec<Value>, Error> {
    check_bytes(value.len().unwrap_or(0).saturating_mul(ELEMENT_BYTES))?;
    let mut elements = Vec::new();
    for element in value.try_iter()? {
        elements.push(element);
        check_bytes(elements.len() * ELEMENT_BYTES)?;
    }
    state.consume_fuel((elements.len() / COPIED_PER_FUEL) as u64)?;
    Ok(elements)
}

fn is_plain_list(value: &Value) -> bool {
    let is_group = || value.get_attr("list").is_ok_and(|list| !list.is_undefined());
    value.downcast_object_ref::<Vec<Value>>().is_some() || value.is_tuple() || is_group()
}

/// Whether it is a namespace, a loop or a macro. These can change after they were measured, or refer to themselves.
fn is_mutable(value: &Value) -> bool {
    value.kind() == ValueKind::Map && value.downcast_object_ref::<BTreeMap<Value, Value>>().is_none()
}

/// The size of a value when it is written out, so a shared part counts each time.
#[derive(Default)]
struct Size {
    bytes: usize,
    elements: usize,
    /// The sum of the elements' depths.
    levels: usize,
}

impl Size {
    fn of(state: &State<'_, '_>, value: &Value) -> Result<Self, Error> {
        Self::at_depth(state, value, 0)
    }

    fn of_element(state: &State<'_, '_>, value: &Value) -> Result<Self, Error> {
        Self::at_depth(state, value, 1)
    }

    fn at_depth(state: &State<'_, '_>, value: &Value, depth: usize) -> Result<Self, Error> {
        let mut size = Self::default();
        size.add(value, depth)?;
        state.consume_fuel((size.elements / MEASURED_PER_FUEL) as u64)?;
        Ok(size)
    }

    fn add(&mut self, value: &Value, depth: usize) -> Result<(), Error> {
        self.bytes += ELEMENT_BYTES + value.as_str().map_or(0, str::len);
        self.elements += 1;
        self.levels += depth;
        check_bytes(self.bytes)?;
        let Some(object) = value.as_object() else { return Ok(()) };
        if depth > MAX_DEPTH {
            return Err(exceeded("a value is nested too deeply; the limit is 160 levels"));
        }
        if depth > 0 && is_mutable(value) {
            return Err(exceeded(
                "a namespace, loop or macro cannot be stored in another value; store its attributes",
            ));
        }
        if value.kind() == ValueKind::Map {
            for (key, member) in object.try_iter_pairs().into_iter().flatten() {
                self.add(&key, depth + 1)?;
                self.add(&member, depth + 1)?;
            }
        } else {
            for element in object.try_iter().into_iter().flatten() {
                self.add(&element, depth + 1)?;
            }
        }
        Ok(())
    }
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
    built(state, result)
}

/// An upper bound on what a filter adds to its input, for those that allocate it before the engine asks for fuel.
fn predicted_bytes(state: &State<'_, '_>, filter: &str, arguments: &[Value]) -> Result<usize, Error> {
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

fn sort_key_bytes(state: &State<'_, '_>, input: &Value, names: &str) -> Result<usize, Error> {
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
