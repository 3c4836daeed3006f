//! Dead, Pending and Redrive for a job with shards. Listings go shard by shard, and a message's id names its shard.

use dolomedes_netproto::wire::v1::{self, queues_server::Queues as _};
use dolomedes_raft::command::shards::{HeadReport, LedgerEntry, shard_name};
use tonic::{Request, Status};

use super::{QueueService, or, rows::MAX_ROWS};
use crate::{api::page, jobs::frontiers::settle};

/// The shard's place is above this bit of an id's ordinal. A log entry has fewer messages than that.
const SHARD_BIT: u32 = 24;

/// Takes the place of the shard out of an id.
fn take_place(id: Option<&mut v1::MessageId>) -> usize {
    let Some(id) = id else { return 0 };
    let place = id.ordinal >> SHARD_BIT;
    id.ordinal &= (1 << SHARD_BIT) - 1;
    place as usize
}

fn add_place(id: &mut Option<v1::MessageId>, place: u32) {
    id.iter_mut().for_each(|id| id.ordinal |= place << SHARD_BIT);
}

/// The shards that exist, with their places, from the place `first`.
fn shards(head: &HeadReport, first: usize) -> impl Iterator<Item = (u32, &LedgerEntry)> {
    (0..).zip(&head.state.ledger).skip(first).filter(|(_, entry)| entry.summary.queue > 0)
}

impl QueueService {
    pub(super) async fn dead_in_shards(
        &self,
        head: HeadReport,
        mut request: v1::DeadRequest,
    ) -> Result<v1::DeadReply, Status> {
        let (limit, mut letters) = (page_limit(request.limit), Vec::new());
        for (place, entry) in shards(&head, take_place(request.after.as_mut())) {
            let (queue, mut after) = (shard_name(&request.queue, entry.group), request.after.take());
            // A shard's page may end early because of its size.
            loop {
                let one =
                    v1::DeadRequest { queue: queue.clone(), after, limit: (limit - letters.len()) as u32 };
                let mut found = self.dead(Request::new(one)).await?.into_inner().letters;
                let Some(last) = found.last() else { break };
                after = last.id;
                found.iter_mut().for_each(|letter| add_place(&mut letter.id, place));
                letters.append(&mut found);
                let (count, mut bytes) = (letters.len(), 0);
                letters.retain(|letter| {
                    bytes += page::size(letter);
                    bytes <= page::PAGE_BYTES
                });
                if count >= limit || letters.len() < count {
                    return Ok(v1::DeadReply { letters });
                }
            }
        }
        Ok(v1::DeadReply { letters })
    }

    pub(super) async fn pending_in_shards(
        &self,
        head: HeadReport,
        mut request: v1::PendingRequest,
    ) -> Result<v1::PendingReply, Status> {
        let (limit, mut messages) = (page_limit(request.limit), Vec::new());
        for (place, entry) in
            shards(&head, take_place(request.after.as_mut().and_then(|last| last.id.as_mut())))
        {
            let one = v1::PendingRequest {
                queue: shard_name(&request.queue, entry.group),
                after: request.after.take(),
                limit: (limit - messages.len()) as u32,
                consumer: request.consumer,
            };
            let mut found = self.pending(Request::new(one)).await?.into_inner().messages;
            found.iter_mut().for_each(|message| add_place(&mut message.id, place));
            messages.append(&mut found);
            if messages.len() >= limit {
                break;
            }
        }
        Ok(v1::PendingReply { messages })
    }

    /// Each shard's group remembers its own reply to the operation, so a repeated call adds up the same numbers.
    pub(super) async fn redrive_in_shards(
        &self,
        head: HeadReport,
        request: v1::RedriveRequest,
    ) -> Result<v1::RedriveReply, Status> {
        let (limit, mut redriven) = (or(request.limit.into(), MAX_ROWS.into()), 0);
        // The client may be new to a shard's group.
        let operation =
            request.operation.clone().map(|operation| v1::OperationId { opening: true, ..operation });
        for (_, entry) in shards(&head, 0) {
            if redriven < limit {
                let (queue, limit) = (shard_name(&request.queue, entry.group), (limit - redriven) as u32);
                let one =
                    v1::RedriveRequest { queue, limit, operation: operation.clone(), ..request.clone() };
                redriven += self.redrive(Request::new(one)).await?.into_inner().redriven;
            }
        }
        if redriven > 0 {
            settle(&self.0.node, &request.queue).await;
        }
        Ok(v1::RedriveReply { redriven })
    }
}

fn page_limit(limit: u32) -> usize {
    or(limit.into(), MAX_ROWS.into()).min(MAX_ROWS.into()) as usize
}
