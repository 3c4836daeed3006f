//! What a crawl reads from URLs and documents: canonical URLs and scope, links, sitemaps and traps. All of it is pure.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

#[allow(deprecated, reason = "defines the deprecated items")]
pub mod outline;
pub mod scan;
pub mod sitemap;
pub mod trap;
pub mod url;
pub mod usage;
mod visible;
