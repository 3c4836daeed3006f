//! Configuration: [`options`] (flags and file keys, which share names), [`file`] (TOML) and [`resolve`]
//! (defaults and validation).

pub(crate) mod document;
pub mod file;
pub(crate) mod host_pattern;
pub mod options;
pub(crate) mod redact;
pub mod resolve;
pub(crate) mod transport;
mod types;
pub(crate) mod units;

pub use options::{CrawlOptions, HttpChoice, JobOptions, NetworkOptions, PolitenessBy, Switch};
pub use resolve::{CrawlConfig, JobSpec};
pub use transport::SecretPem;

/// A usage error, as opposed to a runtime failure. The exit code is 2.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
pub(crate) struct Usage(pub(crate) anyhow::Error);
