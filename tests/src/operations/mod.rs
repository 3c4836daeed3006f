//! Operational scenarios of any size. The suite runs them small, and `dolomedes-operations` at full size.

pub mod bucket;
pub mod disk;
pub mod scaling;

/// Job flags for crawling the test sites.
const LOOPBACK: &str = "--resolve *.test=127.0.0.1 --allow-net 127.0.0.0/8";
