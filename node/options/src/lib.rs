//! Options before validation: [`options`] (flags and file keys, which share names), the files that hold them, and their
//! units and secrets. Also the process's [`clock`].

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod clock;
pub mod cron;
pub mod declaration;
pub mod document;
mod extract;
pub mod file;
pub mod host_pattern;
pub mod location;
pub mod options;
pub mod proxy;
mod recrawl;
pub mod redact;
mod secret;
pub mod units;
pub mod versions;

pub use cron::Cron;
pub use options::{
    BrowserOptions, CrawlOptions, HttpChoice, JobOptions, NetworkOptions, PolitenessBy, RenderOptions, Switch,
};
pub use recrawl::{ChangeBy, Every, Keep};
pub use secret::SecretPem;

/// A usage error, as opposed to a runtime failure. The exit code is 2.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
pub struct Usage(pub anyhow::Error);
