//! What is made from the records and stored bodies of a crawl: a link check, and a copy of the site in a folder.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod bodies;
pub mod check;
pub mod copy;
mod index;
mod text;

pub use index::Index;

/// Takes the number of pages that are done.
pub type Progress<'a> = &'a mut dyn FnMut(u64);
