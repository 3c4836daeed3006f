//! What a crawl reads from URLs and documents: canonical URLs and scope, links, sitemaps and traps. All of it is pure.
//!
//! This crate is internal and may change in any release. Programs use the `dolomedes` crate.

#[allow(deprecated, reason = "defines the deprecated items")]
pub mod compat;
pub mod outline;
pub mod scan;
pub mod sitemap;
pub mod trap;
pub mod url;
mod visible;
