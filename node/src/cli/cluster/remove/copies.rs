//! The copies on a node that is removed.

use std::time::Instant;

use anyhow::bail;
use dolomedes_netproto::wire::{
    Client,
    v1::{self, copies_client::CopiesClient},
};
use dolomedes_server::results::copies::{
    MAX_REPLY_BYTES,
    plan::{View, head},
};

use super::{POLL_INTERVAL, records::PROGRESS_INTERVAL};

/// The records of a part that are safe without `node`.
pub(super) fn elsewhere(part: &View, node: u64) -> u64 {
    let others = part.stored.iter().filter(|copy| copy.node != node).map(head);
    let kept = |head: v1::PartHead| match part.record.end {
        Some(end) if end.hash == head.hash => end.sequence,
        Some(end) => head.cut.min(end.sequence),
        None => head.cut,
    };
    others.map(kept).max().unwrap_or(0)
}

/// Whether `node` has records of a part that its sinks lack, so that its spool has to move too.
pub(super) fn has_spool(part: &View, node: u64) -> bool {
    part.original()
        .is_some_and(|copy| copy.node == node && !copy.is_writing && head(copy).cut < part.committed)
}

/// Waits until other nodes have the parts of the draining `node`, and returns those that it is still listed for.
pub(super) async fn evacuate(client: &Client, node: u64) -> anyhow::Result<Vec<View>> {
    let call = |connection| async move {
        CopiesClient::new(connection)
            .max_decoding_message_size(MAX_REPLY_BYTES)
            .evacuate(v1::EvacuateRequest { node })
            .await
    };
    let mut said = Instant::now();
    loop {
        let parts: Vec<View> =
            client.with_members(call).await?.into_inner().parts.into_iter().map(View::from).collect();
        let mut pending = 0;
        for part in parts.iter().filter(|part| !part.is_void() && !has_spool(part, node)) {
            let own = part.on(node).map(head);
            let has_all = |copy: &v1::StoredPart| {
                copy.node != node
                    && copy.damage.is_empty()
                    && own.is_some_and(|own| head(copy).cut >= own.cut && head(copy).sequence >= own.sequence)
            };
            let is_safe = own.is_some_and(|own| own.sequence == 0) || part.stored.iter().any(has_all);
            // The part of another writer may never stop growing.
            let is_growing = part.original().is_some_and(|copy| copy.node != node && copy.is_writing);
            if part.is_copying && !(is_safe && is_growing) {
                pending += 1;
            } else if !is_safe {
                bail!("job {}: {}", part.id().job, part.shortage(part.good().count()));
            }
        }
        if pending == 0 {
            return Ok(parts);
        }
        if said.elapsed() >= PROGRESS_INTERVAL {
            said = Instant::now();
            eprintln!("{pending} parts are still being copied from node {node}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
