//! Removes workers that vanished without leaving, such as killed pods.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dolomedes_raft::{
    cluster::{ClusterNode, META, worker::is_worker},
    command::Command,
    group::Group,
    machine::read::State,
};
use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::INTERVAL;
use crate::results::{Store, requeue};

/// Runs on every node, and acts while the node leads group 0.
pub async fn evict_workers(node: Arc<ClusterNode>, store: Arc<Store>, after: Duration) {
    let Some(meta) = node.group(META) else { return };
    // A worker's silence counts only from when this leader first saw it as a member.
    let mut first_seen = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let workers = workers(&meta).await.unwrap_or_default();
        first_seen.retain(|id, _| workers.contains(id));
        for id in workers {
            if node.silent(id).min(first_seen.entry(id).or_insert_with(Instant::now).elapsed()) < after {
                continue;
            }
            match evict(&meta, &store, id).boxed().await {
                Ok(requeued) => tracing::warn!(worker = id, requeued, "removed a silent worker"),
                Err(error) => tracing::error!(
                    error = format!("{error:#}"),
                    "evicting a silent worker failed; `dolomedes cluster remove {id}` completes it"
                ),
            }
        }
    }
}

/// Fails unless this node leads.
async fn workers(meta: &Group) -> anyhow::Result<Vec<u64>> {
    meta.linearizable().await?;
    let meta = meta.clone();
    let read = move || meta.view(|reader, generation| State::new(reader, META, generation).nodes());
    let nodes = tokio::task::spawn_blocking(read).await??;
    Ok(nodes.iter().filter(|node| is_worker(&node.version)).map(|node| node.node).collect())
}

/// Requeues before the removal, so that no job seems finished after it, and again in case the worker came back meanwhile.
async fn evict(meta: &Group, store: &Arc<Store>, node: u64) -> anyhow::Result<u64> {
    let _turn = store.copying.turn.lock().await;
    requeue::pages_of(store, meta, node).await?;
    meta.submit(Command::RemoveNode { node }).await?;
    requeue::pages_of(store, meta, node).await
}
