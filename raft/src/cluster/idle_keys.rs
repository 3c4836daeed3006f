//! Finds the idle keys of queues in the groups that this node leads, and has the state machine forget them.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::node::Shared;
use crate::{
    command::{Command, QueueId},
    group::Group,
    machine::read::{QueueInfo, State},
};

const INTERVAL: Duration = Duration::from_secs(5);
/// Keys per command. Other writes of the group wait while it is applied.
const BATCH: usize = 512;
/// Fewer idle keys are not worth a scan.
const MIN_IDLE: u64 = 1_024;

pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        sleep(INTERVAL).await;
        for group in shared.groups.values() {
            if !group.watch().borrow().leads {
                continue;
            }
            for queue in read(group, |state| state.queues()).await.unwrap_or_default() {
                if is_mostly_idle(&queue) && sweep(group, queue.id).await.is_none() {
                    break;
                }
            }
        }
    }
}

/// At least half of the keys have no message, so a scan costs no more than twice what it frees.
fn is_mostly_idle(queue: &QueueInfo) -> bool {
    let counters = &queue.counters;
    queue.config.forgets_keys()
        && counters.keys >= 2 * (counters.ready + counters.delayed + counters.leased) + MIN_IDLE
}

/// Returns `None` if the group is no longer led here.
async fn sweep(group: &Group, queue: QueueId) -> Option<()> {
    let mut after: Option<Bytes> = None;
    loop {
        let started = Instant::now();
        let page = read(group, move |state| state.keys(queue, after.as_deref(), BATCH)).await?;
        after = page.get(BATCH - 1).map(|last| last.key.clone());
        let idle = page
            .into_iter()
            .filter(|key| (key.ready, key.delayed, key.hold_ms) == (0, 0, 0) && key.lease.is_none());
        let keys: Vec<Bytes> = idle.map(|key| key.key).collect();
        if !keys.is_empty() {
            group.submit(Command::ForgetKeys { queue, keys }).await.ok()?;
        }
        if after.is_none() {
            return Some(());
        }
        // Leaves at least half of the time to clients.
        sleep(started.elapsed()).await;
    }
}

/// Reads the local replica. A storage error ends the node elsewhere.
pub(super) async fn read<T: Send + 'static>(
    group: &Group,
    read: impl FnOnce(&State<'_>) -> dolomedes_storage::Result<T> + Send + 'static,
) -> Option<T> {
    let group = group.clone();
    let view = move || group.view(|reader, generation| read(&State::new(reader, group.number(), generation)));
    tokio::task::spawn_blocking(view).await.ok()?.ok()
}
