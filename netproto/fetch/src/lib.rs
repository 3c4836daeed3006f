//! The HTTP client for untrusted servers. [`Fetcher::fetch`] sends one request over HTTP/1.1, 2 or 3, within
//! time and size limits, and returns the buffered response or a classified failure.
//!
//! The caller handles redirects ([`redirect::location`] only parses the target), retries, politeness and
//! robots.txt.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `fetcher`, `exchange` | One exchange; request and response types |
//! | `send`, `read`, `deadline` | Sending and receiving, with timeouts |
//! | `budget`, `pool`, `transport` | Descriptor budget; pool policy; HTTP/1.1 and HTTP/2 connections |
//! | `address_limit`, `window` | Requests per address; flow-control windows |
//! | `http3`, `alt_svc`, `https_record` | HTTP/3 and its discovery |
//! | `phase`, `timings` | Tracking connection phases inside the HTTP library |
//! | `guard` | Refused addresses, ports and schemes (pure) |
//! | `names`, `static_names`, `failing_names`, `dns`, `failover` | Name resolution and address order |
//! | `tls`, `trust`, `intermediates`, `tls_message` | TLS setup, certificate verification, error messages |
//! | `tls_profile`, `client_identity` | ClientHello profiles; the client certificate |
//! | `body`, `decode` | Body decoding within size limits (no I/O) |
//! | `overflow` | Bodies that do not stay in memory |
//! | `failure` | Stable failure names |
//! | `redirect`, `retry_after`, `link_header` | Header parsers (pure) |
//! | `cookies` | The cookie jar |

mod address_limit;
pub mod alt_svc;
mod bare_certificate;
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
mod overflow;
mod phase;
mod pool;
mod read;
pub mod redirect;
pub mod retry_after;
mod send;
mod shortage;
mod static_names;
mod timings;
mod tls;
mod tls_message;
mod tls_profile;
mod transport;
mod trust;
mod window;
mod written;

pub use address_limit::{AddressLimit, AddressLoad};
pub use body::{Cut, Limits, MAX_CODINGS, decode_body};
pub use budget::reserve_descriptors;
pub use client_identity::{ClientIdentity, IdentityError};
pub use config::{ConfigError, Deadlines, FetcherConfig, Http3Mode, HttpVersions, MinRate, TransportOptions};
pub use decode::Coding;
pub use dns::DnsConfig;
pub use exchange::{Conditional, Fetched, Request};
pub use failure::{FailureKind, FetchFailure};
pub use fetcher::Fetcher;
pub use names::{Http3Lookup, Http3Record, Resolve, ResolveError, ResolveErrorKind, Resolving};
pub use overflow::{OVERFLOW_BYTES, OVERFLOW_START_BYTES, Overflow};
pub use read::LARGE_BODIES;
pub use static_names::StaticNames;
pub use timings::Timings;
pub use tls::{TlsInfo, tls_config};
pub use tls_profile::TlsProfile;
pub use transport::spare_requests;
