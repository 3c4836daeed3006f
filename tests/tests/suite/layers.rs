//! No module of these crates imports from a layer above its own, so they have no cycles.

use std::path::{Path, PathBuf};

use regex::Regex;

/// From the bottom to the top.
const CRAWL: &str = "seal politeness model frontier publication middleware config credentials seeds schedule status observe links \
    stages stages::s1_plan stages::s2_send stages::s3_judge stages::s4_render stages::s5_extract stages::s6_compare \
    stages::s7_commit reconcile crawl post";
const RESULTS: &str = "fault record state stored timeline publication lines log items feed retention";
const RECRAWL: &str = "contents pass stock reach walk listings tally sites baseline checks copy census absences item guard fate audit review";
const SERVER: &str =
    "keys service rpc health jobs results supervisor timetable snapshot scaling startup observe api";

fn height(layers: &str, path: &str) -> Option<usize> {
    Vec::from_iter(layers.split(' '))
        .iter()
        .rposition(|layer| format!("{path}::").starts_with(&format!("{layer}::")))
}

/// The paths within the crate that the source of `module` names, from the crate's root.
fn imports(module: &str, source: &str) -> Vec<String> {
    let source = Regex::new(r"//.*|mod tests \{(?s:.*)").unwrap().replace_all(source, "");
    let mut found = Vec::new();
    // The prefix that each open brace gives the paths in it.
    let mut braces = Vec::<String>::new();
    for token in Regex::new(r"[\w:]+::\{|[\w:]+|[{}]").unwrap().find_iter(&source).map(|it| it.as_str()) {
        let path = format!("{}{}", braces.last().map_or("", String::as_str), token.trim_end_matches('{'));
        match token {
            "}" => _ = braces.pop(),
            _ if token.ends_with('{') => braces.push(path),
            _ if path.contains("::") => found.push(resolve(module, &path)),
            _ => {}
        }
    }
    found
}

/// A path that starts with another crate or an imported name ends up below `module`, and so in its layer.
fn resolve(module: &str, path: &str) -> String {
    let mut resolved = Vec::from_iter(module.split("::"));
    for segment in path.split("::") {
        match segment {
            "crate" => resolved.clear(),
            "super" => _ = resolved.pop(),
            "self" => {}
            name => resolved.push(name),
        }
    }
    resolved.join("::")
}

fn upward(layers: &str, module: &str, source: &str) -> Vec<String> {
    let own = height(layers, module).unwrap_or_else(|| panic!("add `{module}` to the layers"));
    imports(module, source).into_iter().filter(|path| height(layers, path) > Some(own)).collect()
}

fn sources(dir: &Path) -> Vec<PathBuf> {
    let paths = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] }).collect()
}

#[test]
fn no_module_imports_upwards() {
    let mut faults = Vec::new();
    for (dir, layers) in [("crawl", CRAWL), ("server", SERVER), ("results", RESULTS), ("recrawl", RECRAWL)] {
        let dir = format!("../node/{dir}/src");
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(&dir);
        let files = sources(&root);
        assert!(files.len() > 10);
        for file in files {
            let name = file.strip_prefix(&root).unwrap().to_str().unwrap();
            if name == "lib.rs" || name.ends_with("tests.rs") {
                continue;
            }
            let module = name.trim_end_matches(".rs").trim_end_matches("/mod").replace('/', "::");
            for path in upward(layers, &module, &std::fs::read_to_string(&file).unwrap()) {
                faults.push(format!("{dir}/{name} imports `{path}`"));
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn every_form_of_path_is_seen() {
    for (layers, module, source, expected) in [
        (SERVER, "jobs::spec", "use crate::{keys::api, {api::{self, Api}}};", "api api::Api"),
        (SERVER, "jobs::spec", "fn f() { super::super::results::read(super::api) }", "results::read"),
        (SERVER, "jobs", "use super::{rpc, timetable}; // crate::api", "timetable"),
        (CRAWL, "stages", "struct A { b: s6_compare::B }", "stages::s6_compare::B"),
        (CRAWL, "stages::s2_send", "use super::{s1_plan, s3_judge::C};", "stages::s3_judge::C"),
    ] {
        assert_eq!(upward(layers, module, source).join(" "), expected, "{source}");
    }
}
