//! Deprecated names.

/// The former name of [`MergeDefaults`](crate::config::options::MergeDefaults).
#[deprecated(note = "renamed to `MergeDefaults`")]
pub use dolomedes_options::options::MergeDefaults as OrElseFrom;
