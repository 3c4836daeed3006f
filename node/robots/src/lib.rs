//! robots.txt (RFC 9309): parsing and matching ([`rules`]), and the cached verdict for each fetch outcome
//! ([`verdict`]). No I/O and no clock. Meta robots directives are in `dolomedes_document::scan`.

#[cfg(test)]
mod conformance;
mod group;
mod literals;
pub mod rules;
pub mod usage;
pub mod verdict;

pub use rules::{BYTE_LIMIT, RobotsRules, product_token};
pub use verdict::{MAX_REDIRECTS, RobotsAnswer, RobotsPolicy, RobotsVerdict, VerdictKind};
