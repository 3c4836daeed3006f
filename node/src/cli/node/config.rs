//! `node --config`: a TOML file whose keys are the command's flags. Its entries become arguments, so clap validates both
//! alike and every new flag is a key too.

use std::{
    error::Error as _,
    ffi::OsString,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use clap::{Arg, ArgAction, ArgMatches, Command, parser::ValueSource};
use dolomedes_options::{
    document::{Document, read_text},
    file::check_key,
};
use serde_json::{Map, Value};

const MAX_BYTES: u64 = 1 << 20;

/// The process's arguments, followed by those from the file of `node --config`. `cli` builds the program's grammar.
pub(in crate::cli) fn arguments(cli: fn() -> Command) -> Result<Vec<OsString>, clap::Error> {
    let mut arguments = crate::cli::arguments::GIVEN.clone();
    if !arguments.iter().any(|argument| argument == "node") {
        return Ok(arguments);
    }
    // The file may supply required arguments. The second parse reports any other mistake.
    let mut cli = cli().ignore_errors(true);
    let matches = cli.try_get_matches_from_mut(&arguments)?;
    if let Some((given, node)) = matches.subcommand_matches("node").zip(cli.find_subcommand("node"))
        && let Some(path) = given.get_one::<PathBuf>("config")
    {
        let flags = read(path, node, given).map_err(|error| {
            let text = format!("in the config file `{}`: {error:#}\n", path.display());
            clap::Error::raw(clap::error::ErrorKind::InvalidValue, text)
        })?;
        arguments.extend(flags.into_iter().map(OsString::from));
    }
    Ok(arguments)
}

fn read(path: &Path, node: &Command, given: &ArgMatches) -> anyhow::Result<Vec<String>> {
    let document = Document::toml(&read_text(path, MAX_BYTES)?)?;
    let names = node.get_arguments().filter_map(Arg::get_long);
    let known: Vec<String> =
        names.filter(|name| !["config", "help"].contains(name)).map(str::to_owned).collect();
    let values: Map<String, Value> = document.parse(|key| check_key(key, &known))?;
    let flags_of = |key: &str| {
        let arg = node.get_arguments().find(|arg| arg.get_long() == Some(key));
        let (arg, value) =
            arg.zip(values.get(key)).with_context(|| format!("key `{key}` has no usable value"))?;
        match given.value_source(arg.get_id().as_str()) {
            Some(ValueSource::CommandLine | ValueSource::EnvVariable) => Ok(Vec::new()),
            _ => flags(key, arg, value).with_context(|| format!("key `{key}`")),
        }
    };
    // The document adds the line number to an error.
    document.parse::<Value>(|key| flags_of(key).map(drop))?;
    Ok(values.keys().map(|key| flags_of(key)).collect::<anyhow::Result<Vec<_>>>()?.concat())
}

fn flags(key: &str, arg: &Arg, value: &Value) -> anyhow::Result<Vec<String>> {
    let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    ensure!(
        items.len() == 1 || matches!(arg.get_action(), ArgAction::Append),
        "expected one value, not a list"
    );
    let mut flags = Vec::new();
    for item in items {
        let text = match item {
            Value::String(text) => text.trim().to_owned(),
            Value::Number(_) | Value::Bool(_) => item.to_string(),
            _ => bail!("expected a string, a number, true or false"),
        };
        if arg.get_action().takes_values() {
            check_value(arg, &text)?;
            flags.push(format!("--{key}={text}"));
        } else if text.parse::<bool>().ok().context("expected true or false")? {
            flags.push(format!("--{key}"));
        }
    }
    Ok(flags)
}

fn check_value(arg: &Arg, text: &str) -> anyhow::Result<()> {
    let probe = Command::new("node").arg(Arg::new("value").value_parser(arg.get_value_parser().clone()));
    let Err(error) = probe.try_get_matches_from(["node", "--", text]) else { return Ok(()) };
    match error.source() {
        Some(cause) => bail!("{cause}"),
        None => bail!("invalid value; see `dolomedes node --help`"),
    }
}
