//! A *part* is all that one node has written for one job. Its *checksum log* lists the committed bytes of its files, block by
//! block. The log only grows, so a position in it is the committed offset of a copy.
//!
//! A [`Reader`] takes each line and block from the first source that has it intact. Exports, copies, repairs and backups all read
//! through one.

pub(crate) mod base;
mod disk;
pub(crate) mod log;
mod reader;
mod release;
#[cfg(test)]
mod tests;

pub use self::{
    base::{Base, split_kept, split_lines},
    disk::Disk,
    log::{Block, Entry, LOG, OUT},
    reader::{Reader, Source, Unreadable},
};
