//! Lists of domains, with a name server and dead hosts, in namespaces of their own.

use std::process::Command;

use dolomedes_tests::process::{Finished, Process, binary};

use crate::mini::DEADLINE;

/// Runs the benchmark, which fails unless each live page has one record. Its summary has what the servers saw.
fn crawl(arguments: &str, flags: &str) -> Finished {
    let mut command = Command::new("python3");
    command.env("PYTHONDONTWRITEBYTECODE", "1");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/bench/open_web.py")).arg(binary());
    command.args(["--page-kb", "1"]).args(arguments.split(' '));
    command.arg(format!("--flags=--max-attempts 2 --connect-timeout 4s --first-byte-timeout 5s {flags}"));
    Process::start(command).wait(2 * DEADLINE).expect_code(0)
}

#[test]
fn concurrency_grows_without_the_flag_needs_root() {
    let done = crawl("--hosts 600", "");
    assert!(done.number("max_in_flight") > 64, "{}", done.diagnostics());
}

#[test]
fn one_address_and_the_flag_bound_the_concurrency_needs_root() {
    for (arguments, flags) in [("--hosts 300 --addresses 1", ""), ("--hosts 300", "--concurrency 64")] {
        let done = crawl(arguments, flags);
        assert!(done.number("max_in_flight") <= 64, "{}", done.diagnostics());
    }
}

#[test]
fn dead_seeds_get_a_count_and_their_retries_a_time_needs_root() {
    let done = crawl("--hosts 100", "--retry-delay 15s");
    let done = done.says(&["13 seeds could not be reached", "hosts that have never answered, about"]);
    assert_eq!(done.stderr.matches("cannot be reached").count(), 3, "{}", done.stderr);
}

#[test]
fn a_running_crawl_follows_a_changed_resolv_conf_needs_root() {
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "python3", "-B"]);
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/python/moved_name_server.py")).arg(binary());
    command.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/bench"));
    let done = Process::start(command).wait(DEADLINE).expect_code(0);
    assert_eq!(done.number("pages"), 1);
}
