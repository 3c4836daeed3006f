//! An item that is not a line yet, because its key must be claimed or its files fetched first. A core.

use std::io::{Read as _, Write as _};

use bytes::Bytes;
use dolomedes_machine::command::item_keys::{Label, MAX_DIGEST_BYTES};
use dolomedes_results::record::Change;
use dolomedes_rules::{Data, FieldError, Item};
use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, value::RawValue};
use xxhash_rust::xxh3::xxh3_64;

use super::Line;

/// In a digest, the hash of a field's name and that of its value.
const NAME_BYTES: usize = 4;
const FIELD_BYTES: usize = NAME_BYTES + 8;
/// The first byte of a stored item. A larger one than `PLAIN_BYTES` is compressed.
const PLAIN: u8 = 0;
const DEFLATED: u8 = 1;
const PLAIN_BYTES: usize = 4 << 10;
/// A larger one would not fit in a message even then.
const MAX_BYTES: usize = 1 << 20;
const AFTER_FAILURE: &str = " !";
/// A `gone` line leaves out a larger key.
const MAX_KEY_BYTES: usize = 4 << 10;

/// An item with the keys of its line. It is stored in the frontier while it waits for a file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Held {
    /// The hash of its rule and key, if it has a key.
    #[serde(skip)]
    pub key: Option<u128>,
    /// The name of its rule.
    pub rule: String,
    /// Its `version`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// Tells its files from those of an item with the same key that it replaces within a round.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<std::num::NonZeroU32>,
    pub(super) id: String,
    pub(super) url: String,
    pub(super) rules_version: String,
    pub(super) fetched_at: String,
    pub(super) change: Option<Change>,
    pub(super) changed_fields: Option<Vec<String>>,
    fields: Vec<(String, Box<RawValue>)>,
    errors: Vec<(String, String)>,
    files: Vec<File>,
    /// How many of `files` have a result.
    settled: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct File {
    field: usize,
    url: String,
    path: Option<String>,
}

struct Fields(Vec<(String, Box<RawValue>)>);

impl Serialize for Fields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

fn raw(value: &impl Serialize) -> Box<RawValue> {
    serde_json::value::to_raw_value(value).unwrap_or_default()
}

impl Held {
    /// `downloads` are the positions of the fields that name files.
    pub(super) fn of(item: Item, downloads: impl Iterator<Item = usize>) -> Self {
        let fields = if let Data::Object(fields) = item.data { fields } else { Vec::new() };
        let urls = |field: usize| {
            let value = fields.get(field).map_or_default(|(_, value)| serde_json::json!(value));
            let values = if let Value::Array(values) = value { values } else { vec![value] };
            let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            values.into_iter().filter(|it| !it.is_null()).map(move |it| File {
                field,
                url: text(it),
                path: None,
            })
        };
        Self {
            rule: item.rule,
            files: downloads.flat_map(urls).collect(),
            fields: fields.iter().map(|(name, value)| (name.to_string(), raw(value))).collect(),
            errors: item.errors.into_iter().map(|error| (error.field, error.message)).collect(),
            ..Self::default()
        }
    }

    /// What its `gone` line would say. `key` names its key fields.
    pub fn label(&self, key: &[String]) -> Label {
        let fields = Fields(self.fields.iter().filter(|(name, _)| key.contains(name)).cloned().collect());
        let key =
            serde_json::to_string(&fields).ok().filter(|key| key.len() <= MAX_KEY_BYTES).unwrap_or_default();
        Label { rule: self.rule.clone(), rules_version: self.rules_version.clone(), key, missed_in: None }
    }

    /// What the next round compares the item with.
    pub fn digest(&self) -> Bytes {
        let mut digest = Vec::with_capacity(self.fields.len() * FIELD_BYTES);
        for (name, value) in &self.fields {
            digest.extend_from_slice(&xxh3_64(name.as_bytes()).to_le_bytes()[..NAME_BYTES]);
            digest.extend_from_slice(&xxh3_64(value.get().as_bytes()).to_le_bytes());
        }
        if digest.len() > MAX_DIGEST_BYTES { xxh3_64(&digest).to_le_bytes().to_vec() } else { digest }.into()
    }

    /// Sets `change` from the digest of the previous round, and returns whether the item is new or differs.
    pub fn compare(&mut self, previous: Option<&[u8]>) -> bool {
        let now = self.digest();
        let differs = previous != Some(&now);
        self.change = Some(previous.map_or(Change::New, |_| Change::if_differs(differs)));
        let has_fields = |digest: &[u8]| !digest.is_empty() && digest.len().is_multiple_of(FIELD_BYTES);
        self.changed_fields =
            previous.filter(|old| differs && has_fields(old) && has_fields(&now)).map(|old| {
                let fields = self.fields.iter().zip(now.chunks(FIELD_BYTES));
                let differing = fields.filter(|(_, new)| old.chunks(FIELD_BYTES).all(|old| old != *new));
                differing.map(|((name, _), _)| name.clone()).collect()
            });
        differs
    }

    /// Whether most values outside its `key` differ from those in the `digest` of another item with that key. One product in two
    /// categories differs in one field or two.
    pub fn is_another_thing(&self, digest: &[u8], key: &[String]) -> bool {
        let own = self.digest();
        if own.len() != digest.len() || !digest.len().is_multiple_of(FIELD_BYTES) {
            return false;
        }

        let empty = ["null", "\"\"", "[]"].map(|json| xxh3_64(json.as_bytes()).to_le_bytes());
        let is_filled = |field: &[u8]| empty.iter().all(|hash| field[NAME_BYTES..] != *hash);
        let (mut compared, mut differing) = (0, 0);
        let pairs = own.chunks(FIELD_BYTES).zip(digest.chunks(FIELD_BYTES));
        for ((name, _), (own, other)) in self.fields.iter().zip(pairs) {
            if !key.contains(name) && is_filled(own) && is_filled(other) {
                compared += 1;
                differing += usize::from(own != other);
            }
        }
        differing >= 2 && differing > compared / 2
    }

    /// Replaces its `fetched_at`.
    pub fn set_time(&mut self, time: String) {
        self.fetched_at = time;
    }

    /// The URL of the next file that it needs, and an id of that need.
    pub fn next_file(&self) -> Option<(&str, String)> {
        let turn = self.turn.map_or_default(|turn| format!(" {turn}"));
        // The retry of a failed file must not find the requests for the next ones made already.
        let lacks_one = self.files.iter().take(self.settled).any(|file| file.path.is_none());
        let mark = if lacks_one { AFTER_FAILURE } else { "" };
        Some((&self.files.get(self.settled)?.url, format!("{} {}{turn}{mark}", self.id, self.settled)))
    }

    /// Whether the item that has the need with this id lacks an earlier file.
    pub fn has_failed_before(id: &str) -> bool {
        id.ends_with(AFTER_FAILURE)
    }

    /// Takes the path of the next file, or why there is none.
    pub fn settle_file(&mut self, result: Result<String, String>) {
        let Some(file) = self.files.get_mut(self.settled) else { return };
        self.settled += 1;
        match result {
            Ok(path) => file.path = Some(path),
            Err(cause) => {
                let field = self.fields.get(file.field).map_or_default(|(name, _)| name.clone());
                self.errors.push((
                    field,
                    format!("cannot download {}: {cause}", &file.url[..file.url.floor_char_boundary(500)]),
                ));
            }
        }
    }

    /// Appends its line. Fields whose files are settled have their paths, and the others keep their URLs.
    pub fn append_to(self, lines: &mut Vec<u8>) {
        let mut fields = self.fields;
        for files in self.files.get(..self.settled).unwrap_or_default().chunk_by(|a, b| a.field == b.field) {
            let Some((_, value)) = files.first().and_then(|file| fields.get_mut(file.field)) else {
                continue;
            };
            let paths: Vec<&String> = files.iter().flat_map(|file| &file.path).collect();
            *value = if value.get().starts_with('[') { raw(&paths) } else { raw(&paths.first()) };
        }
        let errors: Vec<_> =
            self.errors.into_iter().map(|(field, message)| FieldError { field, message }).collect();
        let line = Line {
            id: &self.id,
            url: &self.url,
            rule: &self.rule,
            rules_version: &self.rules_version,
            fetched_at: &self.fetched_at,
            data: &Fields(fields),
            errors: &errors,
            change: self.change,
            changed_fields: self.changed_fields.as_deref(),
            version: self.version,
            key: None,
        };
        line.append_to(lines);
    }

    /// The stored form.
    pub fn encode(&self) -> Vec<u8> {
        let json = serde_json::to_vec(self).unwrap_or_default();
        if !(PLAIN_BYTES..=MAX_BYTES).contains(&json.len()) {
            return [&[PLAIN], &json[..]].concat();
        }
        let mut encoder = DeflateEncoder::new(vec![DEFLATED], Compression::default());
        encoder.write_all(&json).and_then(|()| encoder.finish()).unwrap_or_default()
    }

    /// The inverse of [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut inflated = Vec::new();
        let json = match bytes.split_first()? {
            (&PLAIN, json) => json,
            (&DEFLATED, rest) => {
                DeflateDecoder::new(rest).take(MAX_BYTES as u64).read_to_end(&mut inflated).ok()?;
                &inflated
            }
            _ => return None,
        };
        serde_json::from_slice(json).ok()
    }
}
