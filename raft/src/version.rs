//! The cluster version: the newest set of commands, formats and job options that every member supports.

pub use dolomedes_machine::version::{FIRST_CLUSTER_VERSION, label, of_cluster, parse, supported};
pub use dolomedes_netproto::peer::{MAX_CLUSTER_VERSION, MIN_CLUSTER_VERSION};

/// From this version on, each site has its own keys, and its rounds wait for an audit. An older node would do neither.
pub const SITES_VERSION: u32 = 7;

const _: () = assert!(MAX_CLUSTER_VERSION == dolomedes_storage::watermark::MAX_FORMAT);
