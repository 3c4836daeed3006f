//! The cluster version: the newest set of commands, formats and job options that every member supports.
//!
//! The main formats that each version added are these. `raft/tests/pinned` has the bytes of the commands and rows.
//!
//! - 2: items in spool records, rows for remote sinks, and trace context in queue payloads.
//! - 3: puts without their duplicates, tracked messages, item keys, shards, placement and CA records.
//! - 4: shortfalls and inventories.
//! - 5: probes and tunnels between nodes, `Repeat`, large payloads, omissions, and the `base` of a job's checksums.
//! - 6: `SkipNumbers`, a job's `history` and `losses`, and the `generation` in a page's memory.
//! - 7: shortfalls and keys by site, streams, etcd's API, and the retries of queues.
//!
//! Some fields of host states, page memories and inventories are written at any version. An older node ignores them, and
//! drops them when it rewrites the value.

pub use dolomedes_machine::version::{FIRST_CLUSTER_VERSION, label, of_cluster, parse, supported};
pub use dolomedes_netproto::peer::{MAX_CLUSTER_VERSION, MIN_CLUSTER_VERSION};

/// From this version on, each site has its own keys, and its rounds wait for an audit. An older node would do neither.
pub const SITES_VERSION: u32 = 7;

const _: () = assert!(MAX_CLUSTER_VERSION == dolomedes_storage::watermark::MAX_FORMAT);
