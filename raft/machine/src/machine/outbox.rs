//! How messages and references pass between shards: through the sender's outbox, in order and exactly once.

use std::collections::BTreeMap;

use dolomedes_storage::{Result, engine::Family};

use super::{
    apply::ApplyContext,
    limits,
    put::is_valid,
    records::{Shard, take},
    shards::refuse,
};
use crate::command::{
    NewMessage, PutStatus, QueueId, Reply,
    shards::{Acknowledged, Batch, Delivery, owner, slot_of},
};

/// What a message adds to a batch beside its key and payload, at most.
const MESSAGE_OVERHEAD: usize = 48;

/// The messages of one put that belong to other shards.
pub(super) struct Outgoing {
    shard: Shard,
    /// By receiver: its batches, and the size of the last.
    batches: BTreeMap<u32, (Vec<Batch>, usize)>,
}

impl Outgoing {
    pub(super) fn new(shard: &Shard) -> Self {
        Self { shard: shard.clone(), batches: BTreeMap::new() }
    }

    /// `None` if the message stays in this shard. Otherwise it counts as a duplicate, since it adds no work here and need not
    /// be put again.
    pub(super) fn take(&mut self, message: &NewMessage) -> Option<PutStatus> {
        let to = owner(&self.shard.groups, slot_of(&message.key));
        if to == self.shard.group || !is_valid(message) {
            return None;
        }
        if self.shard.peers.get(&to).is_some_and(|peer| peer.bytes >= limits::OUTBOX_BYTES) {
            return Some(PutStatus::Full);
        }
        let (batches, bytes) = self.batches.entry(to).or_insert((Vec::new(), usize::MAX));
        if *bytes >= limits::BATCH_BYTES {
            batches.push(Batch::default());
            *bytes = 0;
        }
        batches.last_mut()?.messages.push(message.into());
        *bytes += message.key.len() + message.payload.len() + MESSAGE_OVERHEAD;
        Some(PutStatus::Duplicate)
    }

    pub(super) fn into_batches(self) -> impl Iterator<Item = (u32, Batch)> {
        self.batches
            .into_iter()
            .flat_map(|(to, (batches, _))| batches.into_iter().map(move |batch| (to, batch)))
    }
}

impl ApplyContext<'_, '_> {
    /// The shard that has `slot`, if this queue is another shard.
    pub(super) fn other_shard(&mut self, id: QueueId, slot: Option<u32>) -> Result<Option<u32>> {
        let found = self.existing(id)?.shard.as_ref().zip(slot);
        Ok(found.and_then(|(shard, slot)| Some(owner(&shard.groups, slot)).filter(|to| *to != shard.group)))
    }

    /// Appends a batch to a shard's outbox.
    pub(super) fn send(&mut self, id: QueueId, to: u32, batch: Batch) -> Result<()> {
        let queue = self.existing(id)?;
        let round = queue.round();
        let Some(shard) = &mut queue.shard else { return Ok(()) };
        let peer = shard.peers.entry(to).or_default();
        let sequence = peer.sent.saturating_add(1);
        let row = Batch { sequence, round, ..batch }.to_row();
        (peer.sent, peer.bytes) = (sequence, peer.bytes.saturating_add(row.len() as u64));
        self.store.rows.put(Family::State, self.tables.outbox(id, to, sequence), row);
        Ok(())
    }

    /// A delivery begins with the sender's oldest batch, so a gap in the numbers is only the trace of a restore.
    pub(super) fn deliver(&mut self, id: QueueId, Delivery { from, batches }: &Delivery) -> Result<Reply> {
        let queue = self.existing(id)?;
        let messages: u64 = batches.iter().map(|batch| batch.messages.len() as u64).sum();
        let is_ready = batches.len() <= limits::DELIVERY_BATCHES
            && batches
                .iter()
                .all(|batch| batch.round <= queue.round() && batch.messages.len() <= limits::PUT_MESSAGES)
            && queue.live().saturating_add(messages) <= queue.config.capacity;
        let Some(shard) = queue.shard.as_mut().filter(|shard| is_ready && shard.is_seeded) else {
            return refuse("the shard cannot take these batches yet");
        };
        let peer = shard.peers.entry(*from).or_default();
        let (received, mut accepted) = (peer.received, 0);
        peer.received = batches.last().map_or(received, |last| last.sequence.max(received));
        for batch in batches.iter().filter(|batch| batch.sequence > received) {
            if let Reply::Put(statuses) =
                self.put(id, &batch.messages.iter().map(NewMessage::from).collect::<Vec<_>>())?
            {
                accepted += statuses.iter().filter(|status| **status == PutStatus::Accepted).count() as u64;
            }
            self.retain_target(id, batch.retained.map(|target| (target, None)))?;
            self.release_target(id, batch.released.map(|target| (target, None)))?;
        }
        Ok(Reply::Redriven(accepted))
    }

    pub(super) fn acknowledge(&mut self, id: QueueId, acknowledged: &Acknowledged) -> Result<Reply> {
        for (&to, &upto) in &acknowledged.upto {
            let shard = self.existing(id)?.shard.as_ref();
            let Some(mut peer) = shard.and_then(|shard| shard.peers.get(&to)).copied() else { continue };
            let (from, end) = self.tables.batches(id, to, peer.acknowledged, upto);
            for (row, value) in
                self.store.rows.first(Family::State, (&from, &end), limits::DELIVERY_BATCHES)?
            {
                take(&mut peer.bytes, value.len() as u64, "bytes of an outbox")?;
                peer.acknowledged = Batch::from_row(value)?.sequence;
                self.store.rows.delete(Family::State, row);
            }
            self.existing(id)?.shard.iter_mut().for_each(|shard| _ = shard.peers.insert(to, peer));
        }
        Ok(Reply::Done)
    }
}
