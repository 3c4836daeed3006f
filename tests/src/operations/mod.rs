//! Operational scenarios of any size. `dolomedes-operations` runs them at full size, and the suite runs the short ones small.

pub mod bucket;
pub mod changes;
pub mod disk;
pub mod scaling;
pub mod shards;

/// Job flags for crawling the test sites.
const LOOPBACK: &str = "--resolve *.test=127.0.0.1 --allow-net 127.0.0.0/8";
