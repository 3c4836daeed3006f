//! Rendering in a real Chromium. The cases are in tests/python/render.

use std::process::Command;
use std::time::Duration;

use dolomedes_tests::process::{self, Process, python_with};

const DEADLINE: Duration = Duration::from_secs(220);

/// Runs a script that takes the binary, with a Python that has `module`.
pub(crate) fn run(module: &str, script: &str) {
    let mut command = Command::new(python_with(module));
    command.arg(format!("{}/{script}", env!("CARGO_MANIFEST_DIR"))).arg(process::binary());
    Process::start(command).wait(DEADLINE).expect_code(0);
}

#[test]
fn pages_from_public_bug_reports_end_needs_python_needs_servers() {
    run("warcio", "python/render/situations.py");
}

#[test]
fn no_channel_escapes_the_guard_needs_python_needs_servers() {
    run("warcio", "python/render/guards.py");
}

#[test]
fn rendering_works_with_the_other_features_needs_python_needs_servers() {
    run("warcio", "python/render/features.py");
}

#[test]
fn applications_give_all_their_items_needs_python_needs_servers() {
    run("warcio", "python/render/applications.py");
}
