//! The default sinks: the files in the output directory, and their committed offsets.

pub(super) mod added;
pub(super) mod append;
pub(super) mod committed;
pub(super) mod destination;
pub(super) mod downloads;
pub(super) mod lines;
pub(super) mod offset_file;
pub(super) mod pages;
pub(super) mod skip_log;
