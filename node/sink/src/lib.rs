//! The output of a crawl: records and items, and their delivery to files, databases and object stores.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod archive;
pub mod part;
pub mod record;
pub mod replay;
pub mod s3;
pub mod sink;
pub mod totals;
pub mod wacz;
