//! One HTTP exchange with a stranger: [`Fetcher::fetch`] sends one request over HTTP/1.1, 2 or 3 and returns the
//! response whole, in bounds of time and size, or says in which way it failed. And what belongs to it: the guard
//! against private addresses, name resolution, TLS, content codings, cookies, and the headers that a crawler lives by.
//!
//! Not here: following redirects ([`redirect::location`] only says where one leads), trying again, pacing, robots.txt.
//!
//! | file | idea |
//! |---|---|
//! | `fetcher`, `exchange` | the exchange; what goes in and comes out |
//! | `send`, `read`, `deadline` | its two halves, each under deadlines |
//! | `budget`, `pool`, `transport` | the descriptor budget; the pool policy; HTTP/1.1 and HTTP/2 connections |
//! | `http3`, `alt_svc`, `https_record` | HTTP/3, and the two ways in which a server offers it |
//! | `phase`, `timings` | which phase it is in, although the HTTP library connects on its own |
//! | `guard` | which addresses, ports, schemes are refused (pure) |
//! | `names`, `static_names`, `failing_names`, `dns`, `failover` | from name to permitted addresses, and their order |
//! | `tls`, `trust`, `intermediates`, `tls_message` | trust, protocols offered, what was agreed |
//! | `tls_profile`, `client_identity` | what the ClientHello offers; the client certificate |
//! | `body`, `decode` | taking in a body under caps (no I/O) |
//! | `failure` | stable names for what went wrong |
//! | `redirect`, `retry_after`, `link_header` | reading those headers (pure) |
//! | `cookies` | the jar |

pub mod alt_svc;
mod body;
mod budget;
mod client_identity;
mod config;
pub mod cookies;
mod deadline;
mod decode;
mod dns;
mod exchange;
mod failing_names;
mod failover;
mod failure;
mod fetcher;
pub mod guard;
mod http3;
mod https_record;
mod intermediates;
pub mod link_header;
mod names;
mod phase;
mod pool;
mod read;
pub mod redirect;
pub mod retry_after;
mod send;
mod static_names;
mod timings;
mod tls;
mod tls_message;
mod tls_profile;
mod transport;
mod trust;
mod written;

pub use body::{Cut, Limits, MAX_CODINGS, decode_body};
pub use client_identity::{ClientIdentity, IdentityError};
pub use config::{ConfigError, Deadlines, FetcherConfig, Http3Mode, HttpVersions, MinRate, TransportOptions};
pub use decode::Coding;
pub use dns::DnsConfig;
pub use exchange::{Conditional, Fetched, Request};
pub use failure::{FailureKind, FetchFailure};
pub use fetcher::Fetcher;
pub use names::{Http3Lookup, Http3Record, Resolve, ResolveError, ResolveErrorKind, Resolving};
pub use read::LARGE_BODIES;
pub use static_names::{BadStaticName, StaticNames};
pub use timings::Timings;
pub use tls::{TlsInfo, tls_config};
pub use tls_profile::TlsProfile;
