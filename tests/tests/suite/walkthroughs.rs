//! Runs the walk-throughs of the manual as written.
//!
//! Every `sh` code block in README.md and docs/ runs in one shell, which stops at the first failed command. Tag a block `shell`
//! if it is only an illustration. The shell has its own network and PID namespaces, so fixed ports are free, no other host is
//! reachable, and background processes end with the test.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use dolomedes_tests::process::{Finished, Process, binary};

const TIMEOUT: Duration = Duration::from_secs(220);
const SITE_PAGE: &str = "docs/crawling.md";

/// A fenced code block.
#[derive(Debug, PartialEq)]
struct Block {
    line: usize,
    code: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(page: &str) -> String {
    fs::read_to_string(root().join(page)).unwrap()
}

fn blocks(markdown: &str, language: &str) -> Vec<Block> {
    let mut found = Vec::new();
    let mut lines = markdown.lines().zip(1..);
    while let Some((text, line)) = lines.next() {
        let Some((indent, tag)) = text.split_once("```").filter(|(indent, _)| indent.trim().is_empty())
        else {
            continue;
        };
        let body = lines.by_ref().map(|(text, _)| text).take_while(|text| text.trim() != "```");
        let code = body.flat_map(|text| [text.trim_prefix(indent), "\n"]).collect();
        if tag.trim() == language {
            found.push(Block { line, code });
        }
    }
    found
}

/// All pages, in the order in which their examples depend on each other.
fn pages() -> Vec<String> {
    let files = fs::read_dir(root().join("docs")).unwrap().map(|entry| entry.unwrap().file_name());
    let docs = files.map(|name| format!("docs/{}", name.display())).filter(|page| page.ends_with(".md"));
    let mut pages: Vec<String> = docs.chain(["README.md".to_owned()]).collect();
    pages.sort();
    pages.sort_by_key(|page| match page.as_str() {
        SITE_PAGE => 0,
        "docs/cluster.md" => 1,
        // Switches the shell's token to the restored cluster.
        "docs/operations.md" => 3,
        _ => 2,
    });
    pages
}

/// Runs a script in `dir`, with `dolomedes` on its path and stdout and stderr in one stream.
fn run_isolated(dir: &Path, script: &str) -> Finished {
    let path =
        format!("{}:{}:/usr/sbin", binary().parent().unwrap().display(), std::env::var("PATH").unwrap());
    let setup = "exec 2>&1; trap 'echo \"failed: $BASH_COMMAND\"' ERR; ip link set lo up";
    let mut command = Command::new("unshare");
    command.args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command.args(["bash", "-euo", "pipefail", "-c", &format!("{setup}\n{script}")]);
    command.current_dir(dir).env_clear().env("PATH", path).env("HOME", dir);
    Process::start(command).wait(TIMEOUT)
}

#[test]
fn the_manual_works_as_written_needs_root() {
    let mut script = Vec::new();
    for page in pages() {
        for Block { line, code } in blocks(&read(&page), "sh") {
            script.push(format!("echo '==> {page}:{line}'\n{code}"));
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let Finished { code, stdout, stderr, .. } = run_isolated(dir.path(), &script.concat());
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    assert_eq!(stdout.matches("==> ").count(), script.len(), "not every block ran:\n{stdout}");

    assert!(stdout.contains("alice: hello"), "{stdout}");
    for out in ["dolomedes-out", "out"] {
        let records = fs::read_to_string(dir.path().join(out).join("pages.jsonl")).unwrap();
        for title in ["Home", "About", "News"] {
            assert_eq!(records.matches(&format!("\"title\":\"{title}\"")).count(), 1, "{out}: {records}");
        }
    }
}

#[test]
fn the_quick_start_prints_what_the_readme_shows_needs_root() {
    let (readme, dir) = (read("README.md"), tempfile::tempdir().unwrap());
    fs::write(dir.path().join("links.yaml"), &blocks(&readme, "yaml")[0].code).unwrap();
    let mut script = blocks(&read(SITE_PAGE), "sh").remove(0).code;
    let session = blocks(&readme, "console").remove(0).code;
    script.extend(session.split_inclusive('\n').filter_map(|line| line.strip_prefix("$ ")));

    let output = run_isolated(dir.path(), &script).expect_code(0).stdout;
    let mut printed = output.lines();
    for shown in session.lines().filter(|line| !line.starts_with("$ ") && line.trim() != "…") {
        assert!(printed.any(|line| line == shown), "`{shown}` is missing from:\n{output}");
    }
}

#[test]
fn a_failed_command_stops_a_walkthrough_needs_root() {
    let dir = tempfile::tempdir().unwrap();
    let script = "dolomedes no-such-command | cat\necho unreachable";
    assert!(!run_isolated(dir.path(), script).expect_code(2).stdout.contains("unreachable"));
}

#[test]
fn only_blocks_with_the_exact_tag_are_selected() {
    let markdown = "```shell\na\n```\n```sh\nb\n```\n- item\n  ```sh\n  c\n    d\n  ```\n";
    let expected = [(4, "b\n"), (8, "c\n  d\n")].map(|(line, code)| Block { line, code: code.to_owned() });
    assert_eq!(blocks(markdown, "sh"), expected);
}
