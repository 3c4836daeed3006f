//! The results of extraction.

use std::sync::Arc;

use dolomedes_page::{metadata::Metadata, problem::Problem};
use serde::{Serialize, Serializer};
use serde_json::Value;
use url::Url;

use super::{ListingPage, Planned};

/// The error of a field with bytes that are invalid in the page's encoding.
pub const UNDECODABLE: &str = "it has bytes that are invalid in the page's charset";

/// An [`Extraction`], and what else a crawl needs to know of the page.
#[derive(Debug, Default)]
pub struct Results {
    /// Its `follow` has the plain links.
    pub extraction: Extraction,
    /// The requests that are more than a plain link.
    pub requests: Vec<Planned>,
    /// The one among those and the plain links that continues a listing.
    pub next_page: Option<Planned>,
    /// The rule whose results were dropped, because the page only repeats earlier pages of its listing.
    pub repeats: Option<String>,
    /// If it was asked for.
    pub metadata: Option<Metadata>,
    /// All that the user should know. The notes of `extraction` derive from this list.
    pub problems: Vec<(Problem, String)>,
    /// One for each rule that has read entries or links.
    pub listings: Vec<ListingPage>,
    /// For each rule in the `counts` of `extraction`, how many of its items have a value in each field.
    pub filled: Vec<Vec<u32>>,
    /// For each of those rules, the names of these fields if it does not declare them.
    pub field_names: Vec<Vec<String>>,
    /// For each of those rules, its matches that `when` has left out.
    pub left_out: Vec<u32>,
    /// Whether a rule has used the response's headers, or the day.
    pub depends_on_headers: bool,
}

/// Everything extracted from one page.
#[derive(Clone, Debug, Default)]
pub struct Extraction {
    /// Items in rule order, then in document order.
    pub items: Vec<Item>,
    /// Links selected by `follow`, each URL once.
    pub follow: Vec<Follow>,
    /// Counters for each rule that matched the page.
    pub counts: Vec<(String, RuleCounts)>,
    /// The page's content, if it was requested and the page is textual.
    pub content: Option<String>,
    /// Limits that were reached and documents that could not be parsed.
    pub notes: Vec<String>,
}

/// One extracted record.
#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    /// The name of the rule.
    pub rule: String,
    /// Position among the rule's matches on the page, from 0.
    pub index: u32,
    /// The fields.
    pub data: Data,
    /// Fields that failed, or are required and missing.
    pub errors: Vec<FieldError>,
}

/// A JSON value whose objects keep the field order of the rule file.
#[derive(Clone, Debug, PartialEq)]
pub enum Data {
    /// A selected or default value.
    Value(Value),
    /// The values of a field with `all`.
    List(Vec<Data>),
    /// Named fields.
    Object(Vec<(Arc<str>, Data)>),
}

impl Data {
    /// Whether it is more than null, empty text or an empty list.
    pub fn is_filled(&self) -> bool {
        match self {
            Self::Value(value) => !value.is_null() && value != "",
            Self::List(values) => !values.is_empty(),
            Self::Object(fields) => fields.iter().any(|(_, value)| value.is_filled()),
        }
    }

    /// Whether any text in it has U+FFFD.
    pub(super) fn has_replacement(&self) -> bool {
        serde_json::to_string(self).is_ok_and(|text| text.contains(char::REPLACEMENT_CHARACTER))
    }

    /// The text of a field in an item's key, unless it is missing. `7` and `"7"` are the same.
    pub(super) fn key_part(&self, name: &str) -> Option<String> {
        let Self::Object(fields) = self else { return None };
        match &fields.iter().find(|(own, _)| **own == *name)?.1 {
            Self::Value(Value::Null) => None,
            Self::Value(Value::String(text)) => Some(text.clone()).filter(|text| !text.trim().is_empty()),
            Self::List(values) if values.is_empty() => None,
            other => serde_json::to_string(other).ok(),
        }
    }
}

impl Serialize for Data {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Value(value) => value.serialize(serializer),
            Self::List(values) => values.serialize(serializer),
            Self::Object(fields) => serializer.collect_map(fields.iter().map(|(name, value)| (name, value))),
        }
    }
}

/// Why a field has no value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FieldError {
    /// The field's name, with dots for nested fields: `offers.price`.
    pub field: String,
    /// The cause.
    pub message: String,
}

/// A link to crawl.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follow {
    /// An absolute HTTP or HTTPS URL without a fragment.
    pub url: Url,
    /// The priority from 0 to 9, if the rule states one.
    pub priority: Option<u8>,
}

/// Counters of one rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RuleCounts {
    /// Pages that matched.
    pub pages: u64,
    /// Items emitted.
    pub items: u64,
    /// Pages that matched but gave no item. Always 0 for a rule without fields.
    pub empty: u64,
    /// Items that lack a required field.
    pub missing_required: u64,
    /// Items with any error.
    pub errors: u64,
}
