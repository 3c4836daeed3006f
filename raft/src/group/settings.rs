//! openraft's settings, with the reason for each one that differs from the default.

use std::{sync::Arc, time::Duration};

use openraft::{Config, SnapshotPolicy};

/// Heartbeat and election timeouts. Each heartbeat grants the leader a lease of `election_max`. After it expires, each
/// follower waits a random time between `election_min` and `election_max`, then campaigns. With the defaults, that is 1
/// to 1.6 seconds after the last heartbeat (about 1.2 with two followers), plus a pre-vote and a vote round.
///
/// A leader whose process exits is replaced sooner (see `rpc::failover`), so these timeouts cover only power loss,
/// partitions and overload. On two saturated cores a thread can wait half a second, which must not depose a leader.
/// Pre-votes stop an isolated node from disrupting the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupTimeouts {
    /// The heartbeat interval. It is twice as long while no heartbeat is missed.
    pub heartbeat: Duration,
    /// Minimum election timeout, counted from the end of the leader's lease.
    pub election_min: Duration,
    /// Maximum election timeout, and the length of the lease.
    pub election_max: Duration,
}

impl Default for GroupTimeouts {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(250),
            election_max: Duration::from_millis(800),
        }
    }
}

impl GroupTimeouts {
    /// The default timeouts, scaled to this `election_max`.
    pub fn scaled_to(election_max: Duration) -> Self {
        let default = Self::default();
        let factor = election_max.div_duration_f64(default.election_max);
        let (heartbeat, election_min) =
            (default.heartbeat.mul_f64(factor), default.election_min.mul_f64(factor));
        Self { heartbeat, election_min, election_max }
    }

    /// Long timeouts for a standalone node, where they only determine how often a thread wakes.
    pub(super) fn alone() -> Self {
        Self {
            heartbeat: Duration::from_millis(250),
            election_min: Duration::from_secs(1),
            election_max: Duration::from_secs(2),
        }
    }
}

/// How long an installation of a snapshot may take, in milliseconds.
pub(super) const INSTALL_MS: u64 = 60_000;

/// Checked settings for a group.
///
/// # Errors
/// If they contradict each other.
pub(super) fn settings(group: u32, times: GroupTimeouts) -> Result<Arc<Config>, openraft::ConfigError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: format!("group-{group}"),
        heartbeat_interval: millis(times.heartbeat),
        election_timeout_min: millis(times.election_min),
        election_timeout_max: millis(times.election_max),
        // A follower that has just acknowledged entries needs no heartbeat. Short, because it adds to the gap between
        // two heartbeats.
        heartbeat_min_interval: Some(millis(times.heartbeat) / 5),
        enable_pre_vote: Some(true),
        // Followers acknowledge entries before they are durable here. A leader that restarted in its old term after
        // losing such entries would reuse their log ids, so it must win a new term instead.
        enable_leader_restore: Some(false),
        // Never accept that a node's log went backwards: a lost disk is a new node.
        allow_log_reversion: Some(false),
        // A leader without a quorum pauses its heartbeats and appends for this long, so that others can elect. This is the minimum
        // allowed.
        quorum_loss_probe_interval: Some(millis(times.election_max) * 2),
        // An unreachable peer is retried soon, because the next quorum may need it.
        backoff: Some("100ms".to_owned()),
        install_snapshot_timeout: INSTALL_MS,
        // Bounded by bytes in the log's reads.
        max_payload_entries: 512,
        // Few proposals are in flight. The rest wait in the group's own bounded queue.
        api_channel_size: Some(1024),
        // Snapshots and purges are decided by bytes of log (see `retention`), not by counts of entries.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1000,
        ..Config::default()
    };
    config.validate().map(Arc::new)
}
