//! Runs programs in sxd-xpath, whose types cannot leave their thread.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use sxd_xpath::context::Evaluation;
use sxd_xpath::{Context, Factory, Value, function};

use super::eval::{Evaluator, Focus, Scalar};
use super::expr::{Program, Type};
use super::tree::MAX_TEXT_BYTES;
use super::{Result, XPathError};

const MAX_CACHED_PROGRAMS: usize = 4096;

thread_local! {
    static ENGINE: Engine = Engine::new();
}

struct Engine {
    context: Context<'static>,
    /// An empty document: sxd-xpath requires a context node, which programs never read.
    package: sxd_document::Package,
    compiled: RefCell<HashMap<String, Rc<sxd_xpath::XPath>>>,
    /// The running programs, innermost last. Registered functions are `'static`, so they cannot borrow this state.
    frames: RefCell<Vec<Frame>>,
}

#[derive(Clone)]
struct Frame {
    evaluator: Rc<Evaluator>,
    program: Arc<Program>,
    focus: Focus,
    /// String bytes passed to this program and those around it.
    bytes: usize,
    /// Why an input failed; sxd-xpath's errors are opaque.
    error: Option<XPathError>,
}

fn failed(cause: impl ToString) -> XPathError {
    XPathError::Evaluation(cause.to_string())
}

pub(super) fn run(
    evaluator: &Rc<Evaluator>,
    program: &Arc<Program>,
    focus: Focus,
) -> Result<Scalar<'static>> {
    evaluator.charge(16 + program.source.len())?;
    ENGINE.with(|engine| {
        let compiled = engine.compile(&program.source)?;
        let bytes = engine.frames.borrow().last().map_or(0, |frame| frame.bytes);
        let frame =
            Frame { evaluator: evaluator.clone(), program: program.clone(), focus, bytes, error: None };
        engine.frames.borrow_mut().push(frame);
        let result = compiled.evaluate(&engine.context, engine.package.as_document().root());
        let input_error = engine.frames.borrow_mut().pop().and_then(|frame| frame.error);
        Ok(match result.map_err(|error| input_error.unwrap_or_else(|| failed(error)))? {
            Value::Boolean(value) => Scalar::Boolean(value),
            Value::Number(value) => Scalar::Number(value),
            value => Scalar::String(value.into_string().into()),
        })
    })
}

impl Engine {
    fn new() -> Self {
        let mut context = Context::new();
        context.set_function("input", InputFunction);
        Self {
            context,
            package: sxd_document::Package::new(),
            compiled: RefCell::default(),
            frames: RefCell::default(),
        }
    }

    fn compile(&self, source: &str) -> Result<Rc<sxd_xpath::XPath>> {
        let mut cache = self.compiled.borrow_mut();
        if let Some(compiled) = cache.get(source) {
            return Ok(compiled.clone());
        }
        if cache.len() >= MAX_CACHED_PROGRAMS {
            cache.clear();
        }
        let compiled =
            Factory::new().build(source).map_err(failed)?.ok_or_else(|| failed("empty program"))?;
        Ok(cache.entry(source.into()).or_insert(Rc::new(compiled)).clone())
    }

    fn input(&self, number: u32) -> Option<Value<'static>> {
        // The input may run other programs, so the stack must not stay borrowed.
        let mut frame = self.frames.borrow().last()?.clone();
        let value = frame.input(number).map_err(|error| frame.error = Some(error));
        *self.frames.borrow_mut().last_mut()? = frame;
        value.ok()
    }
}

impl Frame {
    fn input(&mut self, number: u32) -> Result<Value<'static>> {
        let found = self.program.inputs.binary_search_by_key(&number, |input| input.number);
        let input = &self.program.inputs[found.map_err(|_| failed("unknown input"))?];
        Ok(match input.convert_to {
            Type::Boolean => self.evaluator.boolean(&input.expr, self.focus)?.into(),
            Type::Number => self.evaluator.number(&input.expr, self.focus)?.into(),
            Type::String | Type::Nodes => {
                let text = self.evaluator.string(&input.expr, self.focus)?;
                self.bytes += text.len();
                if self.bytes > MAX_TEXT_BYTES {
                    let limit = MAX_TEXT_BYTES >> 20;
                    return Err(XPathError::Limit(format!(
                        "the expression combines more than {limit} MiB of text; select less"
                    )));
                }
                self.evaluator.charge(text.len() * self.program.passes / 8)?;
                text.into_owned().into()
            }
        })
    }
}

/// `input(N)`: evaluates an input of the running program on demand, so `and` and `or` still short-circuit.
struct InputFunction;

impl function::Function for InputFunction {
    fn evaluate<'d>(
        &self,
        _: &Evaluation<'_, 'd>,
        arguments: Vec<Value<'d>>,
    ) -> Result<Value<'d>, function::Error> {
        let number = function::Args(arguments).pop_number()? as u32;
        ENGINE
            .with(|engine| engine.input(number))
            .ok_or_else(|| function::Error::Other("an input failed".into()))
    }
}
