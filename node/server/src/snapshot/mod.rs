//! Cluster snapshots in a directory or an S3 bucket: saving, retention and restore. Rows are opaque here.
//!
//! Each snapshot is a folder named after its UTC time. It holds files of compressed chunks ([`file`]) and
//! `MANIFEST` ([`manifest`]), which is written last. A folder without a manifest is incomplete.

mod file;
mod manifest;
pub mod part;
mod restore;
mod results;
mod retention;
pub mod save;
pub mod schedule;
mod store;
mod take;

pub use self::{
    manifest::Manifest,
    part::Part,
    restore::{RestoreOptions, Restored, restore},
    results::Results,
    save::save,
    store::SnapshotStore,
    take::{Snapshotter, Source},
};
