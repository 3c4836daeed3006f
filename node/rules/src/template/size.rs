//! Measures the lists and objects that a template builds, and replaces lazy ones by their elements.

use std::any::Any;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use minijinja::value::{Enumerator, Object, ObjectExt as _, ObjectRepr, ValueKind};
use minijinja::{Error, ErrorKind, State, Value};

use super::MAX_DEPTH;

/// Of one value. A page's output has the same limit, so no field is larger.
const MAX_BYTES: usize = 16 << 20;
/// What an element adds to the size of a value, apart from its text.
pub(super) const ELEMENT_BYTES: usize = 16;
/// The elements of all copies that exist at one time. The engine charges no fuel for them.
const MAX_COPIED: usize = 2 << 20;
const VISITS_PER_FUEL: usize = 64;

type Map = BTreeMap<Value, Value>;

fn exceeded(cause: &'static str) -> Error {
    Error::new(ErrorKind::OutOfFuel, cause)
}

pub(super) fn check_bytes(bytes: usize) -> Result<(), Error> {
    if bytes > MAX_BYTES {
        return Err(exceeded("a value is too large; the limit is 16 MiB"));
    }
    Ok(())
}

/// The size of a value when it is written out, so a shared part counts each time.
#[derive(Clone, Copy)]
pub(super) struct Size {
    pub bytes: usize,
    /// With the value itself.
    elements: usize,
    /// The sum of the elements' depths.
    pub levels: usize,
    height: usize,
}

impl Size {
    pub(super) fn of(state: &mut State<'_, '_>, value: &Value) -> Result<Self, Error> {
        Self::at_depth(state, value, 0)
    }

    /// For a value that is about to become part of another.
    pub(super) fn of_element(state: &mut State<'_, '_>, value: &Value) -> Result<Self, Error> {
        Self::at_depth(state, value, 1)
    }

    fn at_depth(state: &mut State<'_, '_>, value: &Value, depth: usize) -> Result<Self, Error> {
        if value.as_object().is_none() {
            return Ok(Self::without_elements(value));
        }
        let meter = state.get_or_insert_extension_with(Meter::default);
        let size = meter.measure(value, depth)?;
        let visits = std::mem::take(&mut meter.visits);
        state.consume_fuel((visits / VISITS_PER_FUEL) as u64)?;
        Ok(size)
    }

    fn without_elements(value: &Value) -> Self {
        Self { bytes: ELEMENT_BYTES + value.as_str().map_or(0, str::len), elements: 1, levels: 0, height: 0 }
    }

    fn add(&mut self, element: Self) -> Result<(), Error> {
        self.bytes += element.bytes;
        self.elements += element.elements;
        self.levels += element.levels + element.elements;
        self.height = self.height.max(element.height + 1);
        check_bytes(self.bytes)
    }
}

/// What one evaluation has measured and copied.
#[derive(Default)]
struct Meter {
    /// By address, so that a loop does not measure the same list again. The weak pointer keeps the address from being reused.
    known: HashMap<usize, (Weak<dyn Any + Send + Sync>, Size)>,
    /// Those that no fuel has paid for yet.
    visits: usize,
    copied: Arc<AtomicUsize>,
}

impl Meter {
    fn measure(&mut self, value: &Value, depth: usize) -> Result<Size, Error> {
        self.visits += 1;
        let mut size = Size::without_elements(value);
        let Some(object) = value.as_object() else { return Ok(size) };
        let immutable = immutable(value);
        let address = immutable.as_ref().map(|object| Arc::as_ptr(object).addr());
        if let Some((_, known)) = address.and_then(|address| self.known.get(&address)) {
            check_depth(depth + known.height)?;
            return Ok(*known);
        }
        check_depth(depth)?;
        if value.kind() == ValueKind::Map {
            // Such an object can change after it was measured, or come to hold itself.
            if depth > 0 && immutable.is_none() {
                return Err(exceeded(
                    "a namespace, loop or macro cannot be stored in another value; store its attributes",
                ));
            }
            for (key, member) in object.try_iter_pairs().into_iter().flatten() {
                size.add(self.measure(&key, depth + 1)?)?;
                size.add(self.measure(&member, depth + 1)?)?;
            }
        } else {
            for element in object.try_iter().into_iter().flatten() {
                size.add(self.measure(&element, depth + 1)?)?;
            }
        }
        if let Some((address, object)) = address.zip(immutable) {
            self.known.insert(address, (Arc::downgrade(&object), size));
        }
        Ok(size)
    }
}

fn check_depth(depth: usize) -> Result<(), Error> {
    if depth > MAX_DEPTH {
        return Err(exceeded("a value is nested too deeply; the limit is 160 levels"));
    }
    Ok(())
}

/// The plain list or object, or the copy, behind a value.
fn immutable(value: &Value) -> Option<Arc<dyn Any + Send + Sync>> {
    if let Some(map) = value.downcast_object::<Map>() {
        return Some(map);
    }
    if let Some(list) = value.downcast_object::<Vec<Value>>() {
        return Some(list);
    }
    Some(value.downcast_object::<Copied>()?)
}

/// Replaces a lazy list by its elements, because lazy lists can wrap each other to any depth.
pub(super) fn evaluated(state: &mut State<'_, '_>, value: Value) -> Result<Value, Error> {
    let is_group = || value.get_attr("list").is_ok_and(|list| !list.is_undefined());
    match value.kind() {
        ValueKind::Iterable if immutable(&value).is_none() => {
            let elements = elements(&value)?;
            let total = state.get_or_insert_extension_with(Meter::default).copied.clone();
            if total.fetch_add(elements.len(), Relaxed) + elements.len() > MAX_COPIED {
                return Err(exceeded("its lists have over 2 million elements in all"));
            }
            Ok(Value::from_object(Copied { elements, total }))
        }
        ValueKind::Seq if immutable(&value).is_none() && !value.is_tuple() && !is_group() => {
            Ok(elements(&value)?.into())
        }
        _ => Ok(value),
    }
}

fn elements(value: &Value) -> Result<Vec<Value>, Error> {
    let length = value.len().unwrap_or(0);
    check_bytes(length.saturating_mul(ELEMENT_BYTES))?;
    let mut elements = Vec::with_capacity(length);
    for element in value.try_iter()? {
        elements.push(element);
        check_bytes(elements.len() * ELEMENT_BYTES)?;
    }
    Ok(elements)
}

/// The elements of a lazy list. Templates still see an iterable.
#[derive(Debug)]
struct Copied {
    elements: Vec<Value>,
    /// See [`MAX_COPIED`].
    total: Arc<AtomicUsize>,
}

impl Object for Copied {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Iterable
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        self.mapped_enumerator(|copied| Box::new(copied.elements.iter().cloned()))
    }
}

impl Drop for Copied {
    fn drop(&mut self) {
        self.total.fetch_sub(self.elements.len(), Relaxed);
    }
}
