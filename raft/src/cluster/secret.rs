//! Distributes an opaque secret that the leader of group 0 needs to enrol nodes. Members of group 0 store it on disk
//! and fetch it from each other. It never enters the log, which is copied and exposed too widely.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    heartbeat,
    node::{META, Shared},
    wire::{NodeRequest, NodeResponse},
};

/// Interval between checks for a missing secret.
const INTERVAL: Duration = Duration::from_millis(500);

/// Keeps the secret of a cluster on a node's disk.
pub trait SecretStore: Send + Sync + 'static {
    /// The secret, if this node has it.
    fn secret(&self) -> Option<Bytes>;

    /// Stores the secret durably. May block.
    ///
    /// # Errors
    /// If it is not this cluster's secret, or cannot be written.
    fn keep(&self, secret: &[u8]) -> Result<(), String>;
}

/// A secret in transit, redacted in debug output.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Secret(pub(super) Bytes);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Gives the secret to a node that votes in group 0 or is about to.
pub(super) fn hand_over(shared: &Shared, to: u64) -> Result<Secret, String> {
    let keeper = shared.options.secret.as_ref().ok_or("this cluster has no secret")?;
    if !is_member(shared, to) {
        return Err(format!(
            "node {to} is not a member of group {META}, as far as node {} knows",
            shared.number
        ));
    }
    keeper.secret().map(Secret).ok_or_else(|| format!("node {} has no secret either", shared.number))
}

/// Fetches the secret from another member whenever this node is in group 0 and lacks it. A store drops its secret
/// when that is replaced.
pub(super) async fn fetch(shared: Arc<Shared>) {
    let Some(keeper) = shared.options.secret.clone() else { return };
    let mut every = crate::timer::interval(INTERVAL);
    let mut turn = 0_usize;
    loop {
        every.tick().await;
        if keeper.secret().is_some() || !is_member(&shared, shared.number) {
            continue;
        }
        let mut others: Vec<u64> = members(&shared).filter(|node| *node != shared.number).collect();
        // The leader is the most likely to have it.
        let leader = shared.leader(META);
        others.sort_unstable_by_key(|node| (Some(*node) != leader, *node));
        let Some(&from) = others.get(turn % others.len().max(1)) else { continue };
        turn = turn.wrapping_add(1);
        match heartbeat::ask(&shared, from, NodeRequest::Secret).await {
            Ok(NodeResponse::Secret(Secret(secret))) => {
                let keeper = keeper.clone();
                match tokio::task::spawn_blocking(move || keeper.keep(&secret)).await {
                    Ok(Ok(())) => {}
                    Ok(Err(reason)) => {
                        tracing::error!(from, reason, "cannot store the cluster secret");
                    }
                    Err(_) => return,
                }
            }
            Ok(_) => tracing::warn!(from, "unexpected response to a request for the cluster secret"),
            Err(error) => tracing::debug!(%error, "cannot fetch the cluster secret yet"),
        }
    }
}

fn is_member(shared: &Shared, node: u64) -> bool {
    members(shared).any(|member| member == node)
}

/// Voters and learners of group 0, as this node knows them.
fn members(shared: &Shared) -> impl Iterator<Item = u64> + use<> {
    let metrics = shared.meta().map(|meta| meta.metrics());
    metrics.into_iter().flat_map(|metrics| metrics.voters.into_iter().chain(metrics.learners))
}
