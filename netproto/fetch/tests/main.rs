//! Tests of the public API against real servers on loopback.

#![allow(clippy::unwrap_used, reason = "a test that cannot set itself up has failed")]

mod addresses;
mod certificates;
mod client_tls;
mod codings;
mod connections;
mod cookies;
mod deadlines;
mod framing;
mod guard;
mod headers;
mod http2;
mod http3;
mod protocols;
mod proxies;
mod sending;
mod support;
