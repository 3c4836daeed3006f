//! The list of a key's leased messages. Their own rows stay in place until completion, so leasing writes no payload.

use std::collections::BTreeMap;

use dolomedes_storage::{Result, codec::Encoder};

use super::{Record, VERSION, open};
use crate::command::MessageId;

/// A leased message's attempt count, and the priority that locates its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::machine) struct Delivery {
    /// 0 to 9: part of the row's key.
    pub(in crate::machine) priority: u8,
    /// Number of deliveries, including this one.
    pub(in crate::machine) attempts: u32,
}

impl Delivery {
    /// Whether a result that names `attempt` is one of this delivery.
    pub(in crate::machine) fn is_named(self, attempt: u32) -> bool {
        attempt == 0 || attempt == self.attempts
    }
}

/// The leased messages of a key. Its row is there only while there are any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::machine) struct Leased(pub(in crate::machine) BTreeMap<MessageId, Delivery>);

impl Record for Leased {
    fn encode(&self) -> Vec<u8> {
        let mut to = Encoder::with_capacity(8 + 6 * self.0.len());
        to.u8(VERSION).uint(self.0.len() as u64);
        let mut before = 0;
        for (id, delivery) in &self.0 {
            // Ascending, so that the differences are small.
            to.uint(id.index.saturating_sub(before)).uint(id.ordinal.into());
            to.u8(delivery.priority).uint(delivery.attempts.into());
            before = id.index;
        }
        to.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let mut from = open("leased messages", bytes)?;
        let mut before = 0u64;
        let messages = from.list(|from| {
            before = before.checked_add(from.uint()?).ok_or_else(|| from.error("an index is too large"))?;
            let id = MessageId { index: before, ordinal: from.uint32()? };
            Ok((id, Delivery { priority: from.u8()?, attempts: from.uint32()? }))
        })?;
        from.finish()?;
        Ok(Self(messages.into_iter().collect()))
    }

    fn is_leased(&self) -> bool {
        !self.0.is_empty()
    }

    fn is_void(&self) -> bool {
        self.0.is_empty()
    }
}
