//! Tests of the public API against real servers on loopback.

#![allow(clippy::unwrap_used, reason = "a test that cannot set itself up has failed")]

mod calls;
mod claims;
mod peer;
mod peer_support;
mod trust;
