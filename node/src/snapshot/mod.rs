//! Cluster snapshots in a directory or an S3 bucket: saving, retention and restore. Rows are opaque here.
//!
//! Each snapshot is a folder named after its UTC time. It holds files of compressed chunks ([`file`]) and
//! `MANIFEST` ([`manifest`]), which is written last. A folder without a manifest is incomplete.

mod file;
mod manifest;
mod restore;
mod retention;
mod save;
pub(crate) mod schedule;
mod store;
mod take;

pub(crate) use self::{
    manifest::Manifest,
    restore::{RestoreOptions, restore},
    save::save,
    store::SnapshotStore,
    take::{Snapshotter, Source},
};
