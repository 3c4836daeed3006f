//! Reads one page: its document, selectors, content, metadata and typed items. It knows nothing of rule files.
//!
//! Everything here is pure and CPU-bound, and needs a thread with an 8 MiB stack.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![expect(missing_docs, reason = "some names say it all")]

pub mod budget;
pub mod content;
pub mod convert;
pub mod declared;
pub mod document;
mod embedded;
pub mod file_kind;
pub mod html;
pub mod json;
pub mod metadata;
pub mod pattern;
pub mod problem;
pub mod reading;
pub mod select;
mod shown;
pub mod size;
pub mod spelling;
pub mod typed;
pub mod values;
pub mod weigh;
pub mod xpath;
