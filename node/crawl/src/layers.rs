//! Checks that no module imports from a layer above its own.

use std::path::{Path, PathBuf};

use regex::Regex;

/// From the bottom to the top.
const LAYERS: &str = "politeness robots model frontier middleware config credentials seeds schedule status observe links \
    stages s1_plan s2_send s3_judge s4_render s5_extract s6_compare s7_commit reconcile crawl compat";

fn height(name: &str) -> Option<usize> {
    LAYERS.split(' ').position(|layer| layer == name)
}

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in dir.read_dir().unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { sources(&path, found) } else { found.push(path) }
    }
}

#[test]
fn no_module_imports_upwards() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let comments_and_tests = Regex::new(r"//.*|mod tests \{(?s:.*)").unwrap();
    let paths = Regex::new(r"use crate::[^;]*|crate::[\w:]*|super::s\d\w*").unwrap();
    let mut files = Vec::new();
    sources(&root, &mut files);
    let mut checked = 0;
    for file in files {
        let name = file.strip_prefix(&root).unwrap().to_str().unwrap();
        if ["lib.rs", "layers.rs"].contains(&name) || name.ends_with("tests.rs") {
            continue;
        }
        let own = name.split(['/', '.']).filter_map(height).max().expect("add the new module to LAYERS");
        let text = std::fs::read_to_string(&file).unwrap();
        for path in paths.find_iter(&comments_and_tests.replace_all(&text, "")) {
            for word in path.as_str().split(|c: char| !c.is_alphanumeric() && c != '_') {
                assert!(height(word) <= Some(own), "{name} imports from `{word}`");
            }
            checked += 1;
        }
    }
    assert!(checked > 50);
}
