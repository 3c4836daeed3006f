//! End-to-end tests of the real binary against the test kit's sites, with one module per topic.
//!
//! Each test has its own directories and servers, so tests can run in parallel. Timeouts only catch hangs, and are many
//! times the expected duration.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "these are tests")]

mod addresses;
mod api_compatibility;
mod bad_input;
mod bench;
mod budgets;
mod cluster;
mod conformance;
mod content;
mod cookbook;
mod costs;
mod documents;
mod extraction;
mod hosts;
mod http2;
mod http3;
mod job_input;
mod jobs;
mod kit;
mod layers;
mod locks;
mod middleware;
mod mini;
mod open_web;
mod operations;
mod politeness;
mod python;
mod queues;
mod resume;
mod security;
mod sharing;
mod sinks;
mod sites;
mod smoke;
mod snapshots;
mod spiders;
mod telemetry;
mod tutorial;
mod upgrade;
mod walkthroughs;
mod web;
mod zoo;
