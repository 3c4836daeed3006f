//! Keeps `-h` of the two commands with the most options to one screen. `--help` has them all.

use clap::Arg;

const COMMON: [&str; 11] = [
    "scope",
    "exclude",
    "max-pages",
    "max-depth",
    "delay",
    "allow-net",
    "extract",
    "rules",
    "content",
    "sink",
    "warc",
];
const OF_CRAWL: [&str; 8] = ["name", "save", "out", "data-dir", "refresh", "fresh", "quiet", "json"];
const OF_JOB: [&str; 7] = ["to", "name", "seed", "file", "wait", "schedule", "json"];

pub(super) fn for_crawl(arg: Arg) -> Arg {
    // `crawl` shares these with jobs, and parses them only to say that they need a cluster.
    if arg.get_help_heading() == Some("Cluster") {
        return arg.hide(true);
    }
    shorten(arg, &OF_CRAWL)
}

pub(super) fn for_job(arg: Arg) -> Arg {
    shorten(arg, &OF_JOB)
}

fn shorten(arg: Arg, own: &[&str]) -> Arg {
    let is_common = arg.get_long().is_none_or(|flag| COMMON.contains(&flag) || own.contains(&flag));
    arg.hide_short_help(!is_common)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn the_short_help_has_the_common_flags_and_the_long_one_all() {
        for (command, own) in [("crawl", &OF_CRAWL[..]), ("job submit", &OF_JOB)] {
            let help = |flag| {
                let line = format!("dolomedes {command} {flag}");
                Cli::try_parse_from(line.split(' ')).err().unwrap().to_string()
            };
            let short = help("-h");
            for flag in COMMON.iter().chain(own) {
                let is_listed =
                    short.contains(&format!("  --{flag} ")) || short.contains(&format!(", --{flag} "));
                assert!(is_listed, "{flag} is not in\n{short}");
            }
            assert!(short.contains("'--help'") && !short.contains("--tls-timeout"), "{short}");
            assert!(help("--help").contains("--tls-timeout"));
        }
    }
}
