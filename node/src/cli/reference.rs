//! Generates docs/commands.md from the clap definitions and checks that the file is current.

use std::{
    collections::{BTreeMap, HashMap},
    fmt::Write as _,
    path::Path,
};

use clap::{Arg, Command, CommandFactory as _};

const INTRODUCTION: &str = "\
# Command reference

<!-- Generated from the clap definitions. Update with: UPDATE_DOCS=1 tests/run -E 'test(cli::reference)' -->

[Configuration](crawling.md#configuration) describes units and options files. Flags that several commands share are described at the first of them.
`[CONNECTION]` stands for `--to`, `--token`, `--data-dir` and `--insecure`, as in [rules publish](#dolomedes-rules-publish). `[--json]` prints the result as JSON.
";
/// Fewer flags are repeated, which is shorter than a reference to another command.
const MIN_SHARED: usize = 3;
const CONNECTION: [&str; 4] = ["to", "token", "data-dir", "insecure"];
/// Descriptions of `--json` that the introduction covers.
const PLAIN_JSON: [&str; 2] = ["Print one JSON object", "Print the result as JSON"];

/// The command that has each row of a list first.
type Described = HashMap<String, String>;

fn render(command: &mut Command, page: &mut String, described: &mut Described) {
    let usage = command.render_usage().to_string();
    let name = command.get_bin_name().unwrap_or(command.get_name());
    let level = if name.split(' ').count() > 2 { "###" } else { "##" };
    let about = command.get_long_about().or(command.get_about()).expect("every command has a description");
    writeln!(page, "\n{level} {name}\n\n{about}").unwrap();
    let shown = |arg: &&Arg| {
        !arg.is_hide_set() && arg.get_id() != "help" && !(arg.get_id() == "log_format" && name.contains(' '))
    };
    let mut arguments: Vec<&Arg> = command.get_arguments().filter(shown).collect();
    let options = take_common(&mut arguments, described);
    if !command.has_subcommands() {
        let usage = usage.trim_start_matches("Usage: ").replace("[OPTIONS]", &options);
        writeln!(page, "\n`{usage}`").unwrap();
    }
    render_arguments(name, &arguments, page, described);
    if let Some(notes) = command.get_after_help() {
        writeln!(page, "\n{notes}").unwrap();
    }
    for child in command.get_subcommands_mut().filter(|it| it.get_name() != "help" && !it.is_hide_set()) {
        render(child, page, described);
    }
}

/// Removes the arguments that the usage line explains, and returns the options for that line.
fn take_common(arguments: &mut Vec<&Arg>, described: &Described) -> String {
    let mut options = "[OPTIONS]".to_owned();
    let connects = |arg: &Arg| {
        arg.get_long().is_some_and(|flag| CONNECTION.contains(&flag)) && described.contains_key(&row(arg))
    };
    if arguments.iter().filter(|arg| connects(arg)).count() == CONNECTION.len() {
        arguments.retain(|arg| !connects(arg));
        options += " [CONNECTION]";
    }
    if let Some(index) = arguments.iter().position(|arg| PLAIN_JSON.contains(&help(arg).as_str())) {
        arguments.remove(index);
        options += " [--json]";
    }
    // "Job name" adds nothing to `job show <NAME>`.
    arguments.retain(|arg| {
        !(arg.is_positional() && matches!(help(arg).split_once(' '), None | Some((_, "name"))))
    });
    options
}

fn help(arg: &Arg) -> String {
    arg.get_help().unwrap_or_else(|| panic!("{arg} has no help")).to_string()
}

fn render_arguments(name: &str, arguments: &[&Arg], page: &mut String, described: &mut Described) {
    let mut shared = BTreeMap::<String, Vec<String>>::new();
    for arg in arguments {
        if let (Some(first), Some(flag)) = (described.get(&row(arg)), arg.get_long()) {
            shared.entry(first.clone()).or_default().push(format!("`--{flag}`"));
        }
    }
    shared.retain(|_, flags| flags.len() >= MIN_SHARED);
    let mut rows = String::new();
    for row in arguments.iter().map(|arg| row(arg)) {
        let first = described.entry(row.clone()).or_insert_with(|| name.to_owned());
        if !shared.contains_key(first) {
            rows += &row;
        }
    }
    if !rows.is_empty() {
        write!(page, "\n{rows}").unwrap();
    }
    for (first, flags) in shared {
        let anchor = first.replace(' ', "-");
        writeln!(
            page,
            "\nAs in [{}](#{anchor}): {}.",
            first.trim_start_matches("dolomedes "),
            flags.join(", ")
        )
        .unwrap();
    }
}

fn row(arg: &Arg) -> String {
    let mut help = help(arg);
    if arg.get_action().takes_values() {
        let values: Vec<_> = arg.get_possible_values().iter().map(|it| it.get_name().to_owned()).collect();
        let default = arg.get_default_values().iter().map(|it| it.display().to_string()).collect();
        let env = arg.get_env().map_or_default(|it| it.display().to_string());
        for (label, text) in [("values", values.join(", ")), ("default", default), ("env", env)] {
            if !text.is_empty() {
                write!(help, " [{label}: {text}]").unwrap();
            }
        }
    }
    let short = arg.get_short().map_or_default(|letter| format!("-{letter}, "));
    format!("- `{short}{arg}`: {help}\n")
}

#[test]
fn the_command_reference_is_current() {
    let (mut command, mut page) = (super::Cli::command(), INTRODUCTION.to_owned());
    command.build();
    render(&mut command, &mut page, &mut Described::new());
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/commands.md");
    if std::env::var_os("UPDATE_DOCS").is_some_and(|value| value == "1") {
        std::fs::write(&path, &page).unwrap();
    }
    let current = std::fs::read_to_string(&path).unwrap() == page;
    assert!(current, "docs/commands.md is out of date; run this test with UPDATE_DOCS=1");
}
