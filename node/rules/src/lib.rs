//! Rule files: what they say, and the items, links and requests that they give on a page. `docs/rules.md` is the user's reference.
//!
//! [`RuleSet::parse`] compiles a rule file and [`extract`] applies it to a page. Both are pure. Extraction is
//! CPU-bound and needs a thread with an 8 MiB stack.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod body;
pub mod bound;
mod call;
pub mod compile;
mod evaluate;
mod expect;
mod fields;
mod follow;
mod listing;
mod output;
mod paging;
mod render;
mod request;
pub mod rule;
pub mod secrets;
mod template;
mod types;
pub mod yaml;

#[cfg(test)]
mod tests;

pub use call::{Answer, Asked, Call, DEFAULT_HANDLER, MAX_COUNTED_FIELDS, Object};
pub use chrono::NaiveDate;
pub use dolomedes_page::{
    content::{Content, ContentFormat, cleaned, filter, script_digits, tables},
    document::Page,
    file_kind::FileKind,
    metadata::Metadata,
    problem::Problem,
    select::{CssSelector, Headers},
    typed::{Extract, ValueType},
    xpath,
};
pub use evaluate::{Visit, extract, extract_visit};
pub use expect::{Bounds, Profile};
pub use listing::{Ending, Layout, ListingPage};
pub use output::{Data, Extraction, FieldError, Follow, Item, Results, RuleCounts, UNDECODABLE};
pub use render::{RenderMode, Rendering, Step, append_reply};
pub use request::{Download, Planned, Request, RequestRecord, form::Form};
pub use rule::{EXTRACTION_THREAD, RuleSet, STACK_BYTES};
pub use types::{FieldType, ItemTypes};
pub use yaml::{MAX_FILE, RuleError};

/// The JSON Schema of a rule file.
pub const SCHEMA: &str = include_str!("../../../docs/rules.schema.json");
