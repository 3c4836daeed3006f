//! The path that a URL would like to have in a copy. A core.
//!
//! No part of such a path is hidden, leads upwards or is too long.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use url::{Position, Url};
use xxhash_rust::xxh3::xxh3_64;

const MAX_NAME_BYTES: usize = 150;
const MAX_DIRECTORY_BYTES: usize = 700;
/// The directory for other hosts than that of the start page.
const HOSTS: &str = "_hosts";
const IN_LINKS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');

pub(super) struct Name {
    pub directories: Vec<String>,
    stem: String,
    /// With its dot.
    extension: String,
}

fn safe(text: &str) -> String {
    let mut name = text.replace(|c: char| c.is_control() || r#"/\:*?"<>|"#.contains(c), "_");
    if name.is_empty() || name.starts_with(['.', '-']) {
        name.insert(0, '_');
    }
    if name.len() > MAX_NAME_BYTES {
        name.truncate(name.floor_char_boundary(MAX_NAME_BYTES));
        name += &format!("-{:08x}", xxh3_64(text.as_bytes()) as u32);
    }
    name
}

impl Name {
    /// A file with this name, which gets the `extension` of its type unless it has that.
    pub(super) fn file(name: &str, query: Option<&str>, extension: &str) -> Self {
        let (stem, own) = name.rsplit_once('.').unwrap_or((name, ""));
        let (stem, extension) = match (&*own.to_ascii_lowercase(), extension) {
            ("", _) => (stem, extension),
            (same, _) if same == extension => (stem, own),
            ("htm", "html") | ("jpeg", "jpg") | ("mjs", "js") => (stem, own),
            ("html" | "htm" | "xhtml" | "php", "md") => (stem, extension),
            _ => (name, extension),
        };
        let mut stem = if stem.is_empty() { "index" } else { stem }.to_owned();
        if let Some(query) = query {
            stem += &format!("@{}", percent_decode_str(query).decode_utf8_lossy());
        }
        let extension = if extension.is_empty() { String::new() } else { format!(".{}", safe(extension)) };
        Self { directories: Vec::new(), stem: safe(&stem), extension }
    }

    /// The same in the directories of its URL.
    pub(super) fn of(url: &Url, start: Option<&Url>, extension: &str) -> Self {
        let mut parts =
            Vec::from_iter(url.path().split('/').map(|part| percent_decode_str(part).decode_utf8_lossy()));
        let mut name = Self::file(&parts.pop().unwrap_or_default(), url.query(), extension);
        let host = |url: &Url| safe(&url[Position::BeforeHost..Position::AfterPort]);
        if start.map(host) != Some(host(url)) {
            name.directories = vec![HOSTS.to_owned(), host(url)];
        }
        let mut bytes = 0;
        for part in parts.iter().filter(|part| !part.is_empty()).map(|part| safe(part)) {
            bytes += part.len() + 1;
            if bytes <= MAX_DIRECTORY_BYTES {
                name.directories.push(part);
            }
        }
        name
    }

    /// The file's name, with a `suffix` that tells it from another.
    pub(super) fn with(&self, suffix: &str) -> String {
        [&self.stem, suffix, &self.extension].concat()
    }
}

/// The relative link between two paths.
pub(super) fn link(mut from: &str, mut to: &str) -> String {
    while let (Some((one, from_rest)), Some((other, to_rest))) = (from.split_once('/'), to.split_once('/'))
        && one == other
    {
        (from, to) = (from_rest, to_rest);
    }
    format!("{}{}", "../".repeat(from.matches('/').count()), utf8_percent_encode(to, IN_LINKS))
}
