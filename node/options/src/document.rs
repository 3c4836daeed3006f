//! A TOML, YAML or JSON document of options. Each key is checked separately, so that errors name the key and its line.
//! Errors never quote source lines, which may hold credentials.

use std::{collections::BTreeMap, fs::File, io::Read as _, path::Path};

use anyhow::{Context as _, anyhow, bail, ensure};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::{JobOptions, redact};

/// Keys whose values are left out of type errors.
const SECRET_KEYS: [&str; 5] = ["middleware", "header", "proxy", "urls", "seeds"];

/// The checks that [`Document::locate`] repeats on each entry.
pub struct Validator {
    /// Checks a start URL.
    pub seed: fn(&str) -> anyhow::Result<()>,
    /// Checks job options.
    pub job: fn(&JobOptions) -> anyhow::Result<()>,
}

/// The entries of a document, in the order of their lines.
#[derive(Debug, Default)]
pub struct Document {
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    key: String,
    line: Option<u64>,
    value: Value,
}

/// Reads a text file of at most `limit` bytes, in UTF-8 or in UTF-16 with a BOM.
pub fn read_text(path: &Path, limit: u64) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= limit, "it is larger than {limit} bytes; pass long URL lists with --seeds");
    let (text, _, malformed) = encoding_rs::UTF_8.decode(&bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let is_damaged = |line: &str| line.contains('\u{fffd}') && !line.trim_start().starts_with('#');
    if malformed && let Some(index) = text.lines().position(is_damaged) {
        bail!("line {} is not valid UTF-8; save the file as UTF-8", index + 1);
    }
    Ok(text)
}

impl Document {
    /// Parses TOML.
    pub fn toml(text: &str) -> anyhow::Result<Self> {
        let breaks: Vec<usize> = memchr::memchr_iter(b'\n', text.as_bytes()).collect();
        let line = |offset: usize| breaks.partition_point(|at| *at < offset) as u64 + 1;
        let table: BTreeMap<toml::Spanned<String>, Value> = toml::from_str(text).map_err(|error| {
            let line = line(error.span().map_or(0, |span| span.start));
            anyhow!("{}: TOML parse error: {}", syntax_position(text, line, '='), error.message())
        })?;
        Ok(Self::new(table.into_iter().map(|(key, value)| Entry {
            line: Some(line(key.span().start)),
            key: key.into_inner(),
            value,
        })))
    }

    /// Parses YAML.
    pub fn yaml(text: &str) -> anyhow::Result<Self> {
        let map: BTreeMap<String, serde_saphyr::Spanned<Value>> =
            serde_saphyr::from_str(text).map_err(|error| {
                let line = error.location().map_or(1, |location| location.line());
                anyhow!("{}: YAML parse error: {}", syntax_position(text, line, ':'), error.without_snippet())
            })?;
        Ok(Self::new(map.into_iter().map(|(key, spanned)| Entry {
            key,
            line: Some(spanned.referenced.line()),
            value: spanned.value,
        })))
    }

    /// Parses a JSON object. Its entries have no line numbers.
    pub fn json(text: &str) -> anyhow::Result<Self> {
        const EXPECTED: &str = "the options are not a JSON object";
        let Value::Object(map) = serde_json::from_str(text).context(EXPECTED)? else { bail!(EXPECTED) };
        Ok(Self::new(map.into_iter().map(|(key, value)| Entry { key, line: None, value })))
    }

    fn new(entries: impl Iterator<Item = Entry>) -> Self {
        let mut entries: Vec<Entry> = entries.collect();
        entries.sort_by_key(|entry| entry.line);
        Self { entries }
    }

    /// Deserializes the document into `T`, whose fields must all be optional. `check_key` refuses unknown keys.
    pub fn parse<T: DeserializeOwned>(
        &self,
        check_key: impl Fn(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<T> {
        let mut map = Map::new();
        for entry in &self.entries {
            check_key(&entry.key).map_err(|error| match entry.line {
                Some(line) => error.context(format!("line {line}")),
                None => error,
            })?;
            if !entry.value.is_null() {
                map.insert(entry.key.clone(), entry.coerce::<T>().with_context(|| entry.position())?);
            }
        }
        Ok(serde_json::from_value(map.into())?)
    }

    /// Adds the file, line and key to an error from validating the merged options, if an entry causes it. Entries are
    /// not validated up front, because a flag may override them.
    pub fn locate(&self, error: anyhow::Error, path: &Path, validator: &Validator) -> anyhow::Error {
        let causes =
            |entry: &&Entry| entry.validate(validator).is_err_and(|own| own.to_string() == error.to_string());
        match self.entries.iter().find(causes) {
            Some(entry) => error.context(format!("in `{}`: {}", path.display(), entry.position())),
            None => error,
        }
    }
}

impl Entry {
    fn position(&self) -> String {
        match self.line {
            Some(line) => format!("line {line}, key `{}`", self.key),
            None => format!("key `{}`", self.key),
        }
    }

    /// Returns the value in a form that `T` accepts: numbers and booleans may be quoted, and a list of one item may be
    /// written without brackets.
    fn coerce<T: DeserializeOwned>(&self) -> anyhow::Result<Value> {
        let check = |value: &Value| serde_json::from_value::<T>(json!({ &self.key: value }));
        let Err(error) = check(&self.value) else { return Ok(self.value.clone()) };
        let alternatives = match &self.value {
            Value::String(text) => [Some(json!([text])), serde_json::from_str(text).ok()],
            Value::Object(map) => [Some(json!([map])), None],
            Value::Number(number) => [Some(json!(number.to_string())), None],
            _ => [None, None],
        };
        if let Some(value) = alternatives.into_iter().flatten().find(|it| !it.is_null() && check(it).is_ok())
        {
            return Ok(value);
        }
        let is_list = check(&json!([])).is_ok();
        match self.key.as_str() {
            "seeds" if !is_list => bail!("expected the path of a seed file; list start URLs under `urls`"),
            key if SECRET_KEYS.contains(&key) && is_list => bail!("expected a list of quoted strings"),
            key if SECRET_KEYS.contains(&key) => bail!("expected a quoted string"),
            _ if is_list && self.value.is_string() => {
                Err(check(&json!([self.value])).err().unwrap_or(error).into())
            }
            _ => bail!(
                "{}",
                error.to_string().replace("u64", "a whole number").replace("u32", "a whole number")
            ),
        }
    }

    fn validate(&self, validator: &Validator) -> anyhow::Result<()> {
        if matches!(self.key.as_str(), "urls" | "seeds") {
            let urls = self.value.as_array().map_or(std::slice::from_ref(&self.value), Vec::as_slice);
            return urls.iter().filter_map(Value::as_str).try_for_each(validator.seed);
        }
        let options = serde_json::from_value(json!({ &self.key: self.coerce::<JobOptions>()? }))?;
        (validator.job)(&options)
    }
}

/// Names a line that cannot be parsed, and its key if it starts with one.
fn syntax_position(text: &str, line: u64, separator: char) -> String {
    let source = text.lines().zip(1..).find(|(_, number)| *number == line);
    let key = source.and_then(|(source, _)| source.split_once(separator)).map(|(key, _)| key.trim());
    let invisible = source.is_some_and(|(source, _)| source.contains('\u{a0}'));
    let hint = if invisible { " (replace its non-breaking space with a plain one)" } else { "" };
    match key.filter(|key| !key.is_empty() && key.bytes().all(|b| b.is_ascii_lowercase() || b == b'-')) {
        Some(key) => format!("line {line}, key `{}`{hint}", redact::excerpt(key)),
        None => format!("line {line}{hint}"),
    }
}
