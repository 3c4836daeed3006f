//! Data extraction: rule files, selectors and page content. `docs/extraction.md` is the user's reference.
//!
//! [`RuleSet::parse`] compiles a rule file and [`extract`] applies it to a page. Both are pure. Extraction is
//! CPU-bound and needs a thread with an 8 MiB stack.
//!
//! This crate is internal and may change in any release. Programs use the `dolomedes` crate.

mod budget;
mod compile;
mod content;
mod convert;
mod document;
mod embedded;
mod evaluate;
mod html;
mod json;
mod metadata;
mod output;
mod reading;
mod rule;
mod select;
mod types;
mod values;
pub mod xpath;
mod yaml;

#[cfg(test)]
mod tests;

pub use content::{Content, ContentFormat};
pub use document::Page;
pub use evaluate::{extract, extract_with_metadata};
pub use metadata::Metadata;
pub use output::{Data, Extraction, FieldError, Follow, Item, RuleCounts};
pub use rule::RuleSet;
pub use types::{FieldType, ItemTypes, ValueType};
pub use yaml::MAX_FILE;
pub use yaml::RuleError;
