//! Snapshots of a whole cluster in a directory or an S3 bucket: taking them, keeping the newest ones, and making a new
//! cluster of one. What the rows mean is not known here.
//!
//! Layout: one folder for each, named by its time in UTC; in it files of packed pieces ([`file`]), and last of all `MANIFEST`
//! ([`manifest`]). A folder without that is no snapshot.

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
