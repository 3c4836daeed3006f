//! Compiles the text of a template into instructions for the engine.

use std::collections::BTreeMap;
use std::fmt;

use minijinja::machinery::{self, CodeGenerator, Instructions, Token};
use minijinja::syntax::SyntaxConfig;
use minijinja::{AutoEscape, Environment, Error, ErrorKind, State, Value};

use super::usage::Usage;
use super::{describe, guard};

/// The engine's parser and compiler recurse once per operator and per `elif`, and have no limit for those.
const MAX_TOKENS: usize = 4_000;
const NAME: &str = "template";

static NO_BLOCKS: BTreeMap<&str, Instructions<'_>> = BTreeMap::new();

self_cell::self_cell!(
    /// A template's text, and its instructions with the checks of [`guard`] between them.
    pub(super) struct Code {
        owner: String,
        #[covariant]
        dependent: Instructions,
    }
);

impl Code {
    /// Compiles `source`, and reads what it does with its variables.
    pub(super) fn compile(source: String, environment: &Environment<'_>) -> Result<(Self, Usage), String> {
        let mut usage = Usage::default();
        let code = Self::try_new(source, |source| {
            let plain = instructions(source).map_err(|error| describe(&error))?;
            usage = Usage::of(&plain, environment)?;
            Ok::<_, String>(guard::insert(&plain))
        })?;
        Ok((code, usage))
    }

    /// Appends the template's text to `output`. The state has its variables and the fuel that is left.
    pub(super) fn run<'a>(
        &'a self,
        environment: &'a Environment<'a>,
        context: Value,
        output: &mut String,
    ) -> Result<State<'a, 'a>, Error> {
        let mut output = machinery::make_string_output(output);
        let instructions = self.borrow_dependent();
        let (_, state) =
            machinery::eval(environment, instructions, context, &NO_BLOCKS, &mut output, AutoEscape::None)?;
        Ok(state)
    }
}

impl fmt::Debug for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Code").field(self.borrow_owner()).finish()
    }
}

fn instructions(source: &str) -> Result<Instructions<'_>, Error> {
    check_length(source, false)?;
    let tree = machinery::parse(source, NAME, SyntaxConfig::default())?;
    let mut generator = CodeGenerator::new(NAME, source);
    generator.compile_stmt(&tree);
    Ok(generator.finish().0)
}

/// Fails unless `text` is exactly one expression.
pub(super) fn check_expression(text: &str) -> Result<(), Error> {
    check_length(text, true)?;
    machinery::parse_expr(text).map(drop)
}

/// Bounds the depth of the syntax tree by counting tokens. The elements of a list lie side by side in the tree, so only the
/// longest one counts, and a lookup table may be of any size.
fn check_length(source: &str, is_expression: bool) -> Result<(), Error> {
    struct Bracket {
        /// The count where it opened.
        start: usize,
        longest: usize,
    }
    let mut brackets: Vec<Bracket> = Vec::new();
    let mut branches = 0;
    let mut count = 0;
    // The parser stops at the same error, and reports it.
    for (token, _) in
        machinery::tokenize(source, is_expression, SyntaxConfig::default()).map_while(Result::ok)
    {
        count += 1;
        match token {
            Token::VariableStart | Token::BlockStart => {
                brackets.clear();
                count = branches;
            }
            Token::Ident("elif") => branches += 1,
            Token::ParenOpen | Token::BracketOpen | Token::BraceOpen => {
                brackets.push(Bracket { start: count, longest: count });
            }
            Token::Comma => {
                if let Some(bracket) = brackets.last_mut() {
                    bracket.longest = bracket.longest.max(count);
                    count = bracket.start;
                }
            }
            Token::ParenClose | Token::BracketClose | Token::BraceClose => {
                if let Some(bracket) = brackets.pop() {
                    count = count.max(bracket.longest);
                }
            }
            _ => {}
        }
        if count > MAX_TOKENS {
            let cause =
                "an expression has over 4,000 names, values and operators; split it over several fields";
            return Err(Error::new(ErrorKind::InvalidOperation, cause));
        }
    }
    Ok(())
}
