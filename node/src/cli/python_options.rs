//! Generates the keywords of the Python package from the clap definitions, and checks that the file is current.

use std::{fmt::Write as _, path::Path};

use clap::{Arg, ArgAction, CommandFactory as _};

const INTRODUCTION: &str = r#""""The options of `dolomedes crawl` as keywords.

Generated from the command's flags. Update with: UPDATE_DOCS=1 tests/run -E 'test(python_options)'
"""

from collections.abc import Mapping, Sequence
from datetime import timedelta
from os import PathLike
from typing import Any, Literal, TypedDict

Duration = str | timedelta | Literal[0]
Path = str | PathLike[str]
"#;
/// The package sets these itself, takes them in another form, or cannot use them.
const OWN: [&str; 10] = [
    "name",
    "requests",
    "prune",
    "help",
    "json",
    "parent",
    "strict",
    "allow_incomplete",
    "log_format",
    "urls",
];

fn annotation(arg: &Arg) -> String {
    if !arg.get_action().takes_values() {
        return "bool".into();
    }
    let name = arg.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str());
    let choices: Vec<String> =
        arg.get_possible_values().iter().map(|it| format!("{:?}", it.get_name())).collect();
    let single = match name {
        "DURATION" => "Duration".into(),
        "N" | "CODE" => "int".into(),
        "SIZE" | "ROUNDS|AGE" => "int | str".into(),
        "DIR" | "FILE" | "PEM" | "PATH" => "Path".into(),
        "YAML" => "str | Mapping[str, Any]".into(),
        _ if choices.is_empty() => "str".into(),
        _ => format!("Literal[{}]", choices.join(", ")),
    };
    match (arg.get_action(), name) {
        (ArgAction::Append, "NAME: VALUE" | "NAME=VALUE" | "NAME=ADDR") => {
            "str | Sequence[str] | Mapping[str, object]".into()
        }
        (ArgAction::Append, _) => format!("{single} | Sequence[{single}]"),
        _ => single,
    }
}

#[test]
fn the_python_options_are_current() {
    let command = super::Cli::command();
    let crawl = command.find_subcommand("crawl").unwrap();
    let mut classes = [String::new(), String::new(), String::new()];
    let mut kinds = String::new();
    let job_keys = dolomedes_options::file::job_keys();
    for arg in crawl.get_arguments().filter(|arg| !OWN.contains(&arg.get_id().as_str())) {
        let name = arg.get_id().as_str();
        let class = match job_keys.contains(&name.replace('_', "-")) {
            true if arg.get_help_heading() == Some("Cluster") => 2,
            true => 0,
            false => 1,
        };
        let help = arg.get_help().unwrap().to_string().replace('\\', "\\\\");
        writeln!(classes[class], "    {name}: {}\n    \"\"\"{help}.\"\"\"", annotation(arg)).unwrap();
        let value = arg.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str());
        let is_list = if matches!(arg.get_action(), ArgAction::Append) { "True" } else { "False" };
        let value = if arg.get_action().takes_values() { value } else { "" };
        writeln!(kinds, "    {name:?}: ({value:?}, {is_list}),").unwrap();
    }
    let [shared, local, job] = classes;
    let text = format!(
        "{INTRODUCTION}\n\nclass SharedOptions(TypedDict, total=False):\n{shared}\n\n\
         class CrawlOptions(SharedOptions, total=False):\n{local}\n\n\
         class JobOptions(SharedOptions, total=False):\n{job}\n\n\
         # The kind of each option's value, which is empty for a switch, and whether it can be repeated.\n\
         KINDS: dict[str, tuple[str, bool]] = {{\n{kinds}}}\n"
    );
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/dolomedes/_options.py");
    if std::env::var_os("UPDATE_DOCS").is_some_and(|value| value == "1") {
        std::fs::write(&path, &text).unwrap();
    }
    let is_current = std::fs::read_to_string(&path).unwrap() == text;
    assert!(is_current, "{} is out of date; run this test with UPDATE_DOCS=1", path.display());
}
