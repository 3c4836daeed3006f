//! Limits that both ends of a connection enforce. They are in one place because they depend on each other.

use std::time::Duration;

/// The oldest cluster version that this binary works in, which is that of 0.1.3.
pub const MIN_CLUSTER_VERSION: u32 = 6;

/// The newest cluster version that this binary supports.
pub const MAX_CLUSTER_VERSION: u32 = 7;

/// Maximum payload of a frame, in bytes. A batch of appends or a snapshot chunk fits easily.
pub const MAX_FRAME: usize = 8 << 20;

/// Maximum protobuf overhead per payload: two tags, a length and a checksum.
pub(super) const FRAME_OVERHEAD: usize = 32;

/// Streams that one client keeps open to one peer: one per group, of which there are at most 64.
pub(super) const STREAMS_PER_PEER: usize = 64;

/// Concurrent calls to one peer on the control lane. Further calls wait until their deadline.
pub(super) const CONTROL_CALLS: usize = 128;

/// The same on the snapshot lane, where each may be a whole [`MAX_FRAME`].
pub(super) const SNAPSHOT_CALLS: usize = 4;

/// A server allows this multiple of the three limits above, because requests on the old connection may outlive a
/// reconnect.
pub(super) const SERVER_SLACK: usize = 2;

/// Connections accepted from one peer: five lanes, plus dead connections that have not been detected yet.
pub(super) const CONNECTIONS_PER_PEER: usize = 32;

/// HTTP/2 flow-control window of a stream, in bytes.
pub(super) const STREAM_WINDOW: u32 = 512 << 10;

/// Flow-control window of a connection. It covers all streams, so a stalled stream blocks no other.
pub(super) const CONNECTION_WINDOW: u32 = 32 << 20;

/// HTTP/2 frame size: large payloads need few frames, yet other streams can interleave.
pub(super) const HTTP2_FRAME: u32 = 64 << 10;

/// How long a caller waits for data before it sends a ping.
pub(super) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The silence after which a caller closes its connection to a frozen or partitioned peer.
pub(super) const MAX_SILENCE: Duration = Duration::from_secs(4);
/// A server's pings keep an idle connection from falling silent, and its entry in a NAT table from expiring.
pub(super) const SERVER_PING_INTERVAL: Duration = Duration::from_secs(2);
/// Long, because the answer may wait behind a transfer. A dead connection costs a server only memory.
pub(super) const SERVER_PING_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum length of an error message, in bytes.
pub(super) const MAX_REASON: usize = 512;
