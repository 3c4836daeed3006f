//! Runs the README's example and docs/tutorial.md, and compares their output with what the pages show.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use dolomedes_tests::process::{Process, binary, python_with};

/// Longer than the script's own timeout, so that the script reports a hang and ends its processes.
const TIMEOUT: Duration = Duration::from_secs(220);

#[test]
fn the_readme_and_the_tutorial_work_as_written_needs_python() {
    let mut program = Command::new(python_with("http.server"));
    program.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tutorial.py")).arg(binary());
    let ended = Process::start(program).wait(TIMEOUT).expect_code(0);
    assert_eq!(ended.stdout.matches("commands passed").count(), 2, "{}", ended.diagnostics());
}
