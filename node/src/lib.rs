//! The crawler and the program around it: crawl loop, robots, scope, links, records, sinks, configuration, command
//! line. Knows nothing of how a log entry is stored or a vote is taken.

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
