//! What a template does with its variables, read from its instructions. The engine itself looks up names only when a page needs
//! them, orders any text after any number, and multiplies a text by repeating it.

use minijinja::machinery::{Instruction, Instructions};
use minijinja::{Environment, ErrorKind};

/// A variable, and the attributes after it.
pub(crate) type Path = Vec<String>;

#[derive(Debug, Default)]
pub struct Usage {
    /// All that it reads.
    pub paths: Vec<Path>,
    /// The names that it defines itself, or that the engine does.
    pub locals: Vec<String>,
    /// Those that are compared with a number, or multiplied by one.
    pub numbers: Vec<Path>,
    pub has_slice: bool,
    /// Whether it has `<` or the like, or a chain of comparisons.
    pub orders: bool,
}

impl Usage {
    /// Fails for an unknown filter, test or method.
    pub(super) fn of(instructions: &Instructions<'_>, environment: &Environment<'_>) -> Result<Self, String> {
        use Instruction::{CompareAndPreserve, Eq, Gt, Gte, Lt, Lte, Mul, Ne};
        let code: Vec<_> = (0..).map_while(|at| instructions.get(at)).collect();
        let globals = environment.globals().map(|(name, _)| name).chain(["loop", "caller"]);
        let mut usage = Self { locals: globals.map(str::to_owned).collect(), ..Self::default() };
        let is_number =
            |at: usize| matches!(code.get(at), Some(Instruction::LoadConst(value)) if value.is_number());
        let needs_numbers = |at: usize| {
            matches!(code.get(at), Some(Eq | Ne | Gt | Gte | Lt | Lte | Mul | CompareAndPreserve(_)))
        };
        let (mut state, mut tests_type) = (environment.empty_state(), false);
        let is_unknown = |error: minijinja::Error| {
            matches!(error.kind(), ErrorKind::UnknownFilter | ErrorKind::UnknownTest)
        };
        for (at, instruction) in code.iter().enumerate() {
            match **instruction {
                Instruction::Lookup(name) => {
                    let attribute = |it: &&Instruction<'_>| {
                        if let Instruction::GetAttr(name) = **it { Some(name.to_owned()) } else { None }
                    };
                    let path: Path = [name.to_owned()]
                        .into_iter()
                        .chain(code[at + 1..].iter().map_while(attribute))
                        .collect();
                    let end = at + path.len();
                    if is_number(end) && needs_numbers(end + 1)
                        || is_number(at.wrapping_sub(1)) && needs_numbers(end)
                    {
                        usage.numbers.push(path.clone());
                    }
                    usage.paths.push(path);
                }
                Instruction::StoreLocal(name) => usage.locals.push(name.to_owned()),
                Gt | Gte | Lt | Lte | CompareAndPreserve(_) => usage.orders = true,
                Instruction::Slice => usage.has_slice = true,
                Instruction::ApplyFilter(name, ..)
                    if state.apply_filter(name, &[]).is_err_and(is_unknown) =>
                {
                    return Err(format!("unknown filter `{name}`; docs/rules.md lists the known ones"));
                }
                Instruction::PerformTest(name, ..)
                    if state.perform_test(name, &[]).is_err_and(is_unknown) =>
                {
                    return Err(format!(
                        "unknown test `{name}`; use one such as `defined`, `number` or `startingwith`"
                    ));
                }
                Instruction::PerformTest(name, ..) => {
                    tests_type |= matches!(name, "number" | "string" | "integer" | "float")
                }
                Instruction::CallMethod(name, _) if !matches!(name, "cycle" | "changed") => {
                    return Err(format!(
                        "values have no method `{name}`; use a filter, as in `value | trim`"
                    ));
                }
                // The checks of `guard` need to know its arguments.
                Instruction::CallMethod("changed", None) => {
                    return Err("`changed` takes a list as it is; remove the `*`".into());
                }
                Instruction::CallFunction(name, _) => usage.paths.push(vec![name.to_owned()]),
                _ => {}
            }
        }
        usage.numbers.retain(|_| !tests_type);
        usage.paths.sort_unstable();
        usage.paths.dedup();
        Ok(usage)
    }
}
