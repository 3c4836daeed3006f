//! The crawler and its program: crawl loop, robots.txt, scope, links, records, sinks, configuration and command line.
//! Log storage and elections belong to other crates.

mod api;
mod archive;
pub mod cli;
pub mod clock;
pub mod config;
pub mod crawl;
mod descriptors;
pub mod extract;
mod health;
mod items;
mod jobs;
mod keys;
pub mod middleware;
pub mod politeness;
pub mod record;
pub mod robots;
pub mod rules;
mod s3;
mod scaling;
pub mod seeds;
pub mod sink;
pub mod sitemap;
mod snapshot;
mod startup;
mod telemetry;
pub mod totals;
pub mod trap;
pub mod url;
mod web;

pub use items::EXTRACTION_THREAD;
