//! What a rule file takes from outside: the values of `--arg`, and the CSV files of `for`.
//!
//! They are appended to its text as a comment. So they reach every node with the text, count towards its version, and no
//! node ever opens a path that a rule file names.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::yaml::Yaml;

const MARK: &str = "\n# Added by dolomedes: ";

/// The values and files of one rule file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Bound {
    /// As they were typed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub args: BTreeMap<String, String>,
    /// The text of each, by the name that the rule file gives it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
    /// If the file's secrets are masked, the version of the original.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub masks: Option<String>,
}

impl Bound {
    /// The text that the user wrote, and what has been added to it.
    pub fn split(text: &str) -> (&str, Self) {
        let added =
            text.rsplit_once(MARK).and_then(|(own, json)| Some((own, serde_json::from_str(json).ok()?)));
        added.unwrap_or((text, Self::default()))
    }

    /// The inverse of [`Self::split`].
    pub fn join(&self, own: &str) -> String {
        if *self == Self::default() {
            return own.to_owned();
        }
        let mut text = format!("{own}{MARK}");
        // YAML allows neither control characters nor further line breaks in a comment.
        for char in serde_json::to_string(self).unwrap_or_default().chars() {
            if char.is_control()
                || matches!(char, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
            {
                text += &format!("\\u{:04x}", u32::from(char));
            } else {
                text.push(char);
            }
        }
        text + "\n"
    }
}

/// The CSV files that a rule file names. None if it is not valid YAML.
pub fn file_names(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    let Some(file) = text.contains("csv").then(|| Yaml::parse(text).ok()).flatten() else { return names };
    for start in file.list_at("start").unwrap_or_default() {
        for (_, values) in start.get("for").into_iter().flat_map(Yaml::entries) {
            names.extend(values.string_at("csv").ok().flatten());
        }
    }
    names
}
