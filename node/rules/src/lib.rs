//! Data extraction: rule files, selectors and page content. `docs/extraction.md` is the user's reference.
//!
//! [`RuleSet::parse`] compiles a rule file and [`extract`] applies it to a page. Both are pure. Extraction is
//! CPU-bound and needs a thread with an 8 MiB stack.
//!
//! This crate is internal and may change in any release. Programs use the `dolomedes` crate.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod body;
pub mod bound;
mod budget;
mod call;
mod compile;
mod content;
mod convert;
mod declared;
mod document;
mod draft;
mod embedded;
mod evaluate;
mod expect;
mod fields;
mod file_kind;
mod follow;
mod html;
mod json;
mod listing;
mod metadata;
mod output;
mod paging;
mod pattern;
mod reading;
mod render;
mod request;
mod rule;
pub mod secrets;
mod select;
mod shown;
mod template;
mod typed;
mod types;
mod values;
pub mod xpath;
mod yaml;

#[cfg(test)]
mod tests;

pub use call::{Answer, Asked, Call, DEFAULT_HANDLER, MAX_COUNTED_FIELDS, Object};
pub use chrono::NaiveDate;
pub use content::{Content, ContentFormat, cleaned, filter, script_digits, tables};
pub use document::Page;
pub use draft::{
    repair::{Repair, Sample, repair},
    spider::{Draft, Tried},
};
pub use evaluate::{Visit, extract, extract_response, extract_visit};
pub use expect::{Bounds, Profile};
pub use file_kind::FileKind;
pub use listing::{Ending, Layout, ListingPage};
pub use metadata::Metadata;
pub use output::{Data, Extraction, FieldError, Follow, Item, Problem, Results, RuleCounts, UNDECODABLE};
pub use render::{RenderMode, Rendering, Step, append_reply};
pub use request::{
    Download, Planned, Request, RequestRecord,
    form::{CssSelector, Form},
};
pub use rule::{EXTRACTION_THREAD, RuleSet, STACK_BYTES};
pub use select::Headers;
pub use typed::Extract;
pub use types::{FieldType, ItemTypes, ValueType};
pub use yaml::{MAX_FILE, RuleError};

/// The JSON Schema of a rule file.
pub const SCHEMA: &str = include_str!("../../../docs/rules.schema.json");
