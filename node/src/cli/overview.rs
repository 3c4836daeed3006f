//! The groups of commands in `--help`, and the examples of each.

use clap::Command;

/// A command's name, and the arguments of its examples.
type Entry = (&'static str, &'static [&'static str]);

const GROUPS: &[(&str, &[Entry])] = &[
    (
        "Common tasks",
        &[
            (
                "scrape",
                &[
                    "https://example.com/post",
                    "https://example.com/ --as links",
                    "https://example.com/stats --table 1 -o stats.csv",
                ],
            ),
            ("map", &["https://example.com/", "https://example.com/ --quick"]),
            ("check", &["https://example.com/", "http://localhost:8000/ --allow-net 127.0.0.0/8 --delay 0"]),
            (
                "download",
                &[
                    "https://example.com/ -o copy",
                    "https://example.com/docs/ --scope prefix -o docs --as markdown",
                    "https://example.com/ -o papers --type pdf",
                ],
            ),
        ],
    ),
    (
        "Collect data",
        &[
            (
                "rules",
                &[
                    "init https://example.com/desks --example name=Oak --example price=19.99 > shop.yaml",
                    "try shop.yaml https://example.com/desks",
                ],
            ),
            (
                "crawl",
                &[
                    "https://example.com/ --name site --content markdown",
                    "https://example.com/desks --name shop --rules shop.yaml --save shop.xlsx",
                    "https://example.com/desks --name shop --rules shop.yaml --refresh",
                ],
            ),
            ("items", &["shop -o shop.sqlite"]),
            ("changes", &["shop", "shop --since 7d --field price", "shop --all -o history.csv"]),
            ("history", &["shop https://example.com/p/oak-desk"]),
            ("sites", &["shop", "shop --show example.com", "shop --accept example.com"]),
            ("extract", &["--rules shop.yaml shop/warc/*.warc.gz"]),
            ("wacz", &["shop -o shop.wacz"]),
        ],
    ),
    (
        "Investigate",
        &[
            ("fetch", &["https://example.com/"]),
            ("why", &["https://example.com/desks/7 --name shop"]),
            ("report", &["shop"]),
        ],
    ),
    ("Serve", &[("serve", &["--delay 2s"]), ("mcp", &["--render never"])]),
    (
        "Run a cluster",
        &[
            ("node", &["--data-dir node1 --listen 10.0.1.1:7001"]),
            ("cluster", &["status --data-dir node1"]),
            ("job", &["submit --name shop --seed https://example.com/ --data-dir node1"]),
            ("snapshot", &["save --into backups --data-dir node1"]),
            ("autoscale", &["--data-dir node1 -- ./scale.sh"]),
            ("bench", &["queue --data-dir node1"]),
        ],
    ),
    (
        "Coordinate your own programs",
        &[
            ("queue", &["list --data-dir node1"]),
            ("lock", &["run nightly --data-dir node1 -- ./import.sh"]),
            ("registry", &["set region eu --data-dir node1"]),
            ("checkpoint", &["get import --data-dir node1"]),
        ],
    ),
    (
        "Install",
        &[
            ("generate", &["completions bash"]),
            ("key", &["create bot.key --agent https://bot.example.com", "directory bot.key"]),
        ],
    ),
];

fn examples(command: &str) -> Vec<String> {
    let entries = GROUPS.iter().flat_map(|(_, entries)| *entries).filter(|(name, _)| *name == command);
    entries
        .flat_map(|(_, examples)| *examples)
        .map(|arguments| format!("dolomedes {command} {arguments}"))
        .collect()
}

/// Puts the examples first, because the options may fill several screens. Unlike other help, a template is not wrapped.
pub(super) fn with_examples(command: Command) -> Command {
    let examples = examples(command.get_name()).join("\n  ");
    let style = *command.get_styles().get_header();
    command.help_template(format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{style}Examples:{style:#}\n  {examples}\n\n{{all-args}}{{after-help}}"))
}

pub(super) fn with_groups(root: Command) -> Command {
    let style = *root.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, entries) in GROUPS {
        // clap lays out one list of commands, so each group is the help of a command of its own.
        let mut group = Command::new("").help_template("{subcommands}").disable_help_subcommand(true);
        for command in entries.iter().filter_map(|(name, _)| root.find_subcommand(name)) {
            group = group.subcommand(
                Command::new(format!("{:10}", command.get_name()))
                    .about(command.get_about().cloned().unwrap_or_default()),
            );
        }
        template += &format!("\n{style}{heading}:{style:#}\n{}", group.render_help().ansi());
    }
    root.help_template(template + &format!("\n{style}Options:{style:#}\n{{options}}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use crate::cli::Cli;

    #[test]
    fn every_command_has_a_group_and_examples_that_parse() {
        for command in Cli::command().get_subcommands() {
            let examples = super::examples(command.get_name());
            assert!(!examples.is_empty(), "{command}");
            for example in examples {
                let error = Cli::try_parse_from(example.split(' ').take_while(|word| *word != ">")).err();
                assert_eq!(error.map(|it| it.to_string()), None, "{example}");
            }
        }
    }
}
