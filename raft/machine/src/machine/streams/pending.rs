//! The entries of a group that are delivered but not acknowledged. Each has a row by its id, and an empty one by its consumer.

use bytes::Bytes;
use dolomedes_storage::{Error, Result, codec::key::KeyReader, engine::Family};

use super::{
    BUDGET, STEP, Streams,
    groups::{Consumer, Group, OpenGroup},
    store::decode,
};
use crate::{
    command::streams::{AutoClaim, Claim, Entry, Id, Outcome, Pending, Range},
    machine::{
        records::take,
        rows::Order,
        tables::{Table, under},
    },
};

/// An automatic claim examines this many pending entries for each that it may take.
const ATTEMPTS: u64 = 10;
/// It lists them in pages of this size, since it mostly takes the first.
const PAGE: u64 = 128;

/// The row of a pending entry.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Delivery {
    #[prost(bytes = "bytes", tag = "1")]
    pub consumer: Bytes,
    #[prost(uint64, tag = "2")]
    pub at: u64,
    #[prost(uint64, tag = "3")]
    pub count: u64,
}

impl Streams<'_, '_> {
    fn pending_row(&self, group: &Group, owner: Option<&Bytes>, id: Id) -> Vec<u8> {
        let start = match owner {
            Some(name) => self.row_of(Table::StreamOwned, group).bytes(name),
            None => self.row_of(Table::StreamPending, group),
        };
        start.u128(id.into()).build()
    }

    pub(super) fn delivery(&self, group: &Group, id: Id) -> Result<Option<Delivery>> {
        if group.pending.may_have(id) { self.load(&self.pending_row(group, None, id)) } else { Ok(None) }
    }

    /// Makes an entry pending, in place of its delivery `before`.
    pub(super) fn assign(
        &mut self,
        group: &mut OpenGroup,
        id: Id,
        before: Option<Delivery>,
        delivery: &Delivery,
    ) -> Result<()> {
        if let Some(before) = before {
            self.release(group, id, &before.consumer)?;
        }
        let consumer = self.consumer(group, &delivery.consumer)?;
        consumer.seen_at = self.now;
        consumer.pending.add(id);
        group.state.pending.add(id);
        self.save(self.pending_row(&group.state, None, id), delivery);
        self.rows.put(
            Family::State,
            self.pending_row(&group.state, Some(&delivery.consumer), id),
            Vec::new(),
        );
        Ok(())
    }

    pub(super) fn release(&mut self, group: &mut OpenGroup, id: Id, owner: &Bytes) -> Result<()> {
        take(&mut self.consumer(group, owner)?.pending.count, 1, "pending entries of a consumer")?;
        take(&mut group.state.pending.count, 1, "pending entries of a group")?;
        for owner in [None, Some(owner)] {
            self.rows.delete(Family::State, self.pending_row(&group.state, owner, id));
        }
        Ok(())
    }

    pub(super) fn acknowledge(&mut self, group: &mut OpenGroup, ids: &[Id]) -> Result<Outcome> {
        let before = group.state.pending.count;
        for &id in ids {
            if let Some(delivery) = self.delivery(&group.state, id)? {
                self.release(group, id, &delivery.consumer)?;
            }
        }
        self.spent += STEP * ids.len();
        Ok(Outcome::counted(before - group.state.pending.count))
    }

    pub(super) fn list_pending(
        &mut self,
        group: &Group,
        owner: Option<&Bytes>,
        range: Range,
        min_idle_ms: u64,
    ) -> Result<Outcome> {
        let extent = match owner {
            Some(name) => self.load::<Consumer>(&self.consumer_row(group, name))?.unwrap_or_default().pending,
            None => group.pending,
        };
        let mut outcome = Outcome::default();
        if extent.count == 0 || range.count == 0 {
            return Ok(outcome);
        }

        let from = self.pending_row(group, owner, range.low.max(extent.low));
        let (_, to) = under(self.pending_row(group, owner, range.high.min(extent.high)));
        let order = if range.is_reverse { Order::Descending } else { Order::Ascending };
        let mut spent = self.spent;
        self.rows.visit(Family::State, (&from, &to), order, |row, value| {
            let id = KeyReader::new(&row[row.len().saturating_sub(16)..]).u128()?.into();
            if spent >= BUDGET {
                outcome.cut_at = Some(id);
                return Ok(false);
            }
            let delivery = if owner.is_some() { self.delivery(group, id)? } else { Some(decode(value)?) };
            let Delivery { consumer, at, count } =
                delivery.ok_or_else(|| Error::corrupt("stream record", "a pending entry is missing"))?;
            spent += STEP + consumer.len();
            let idle_ms = self.now.saturating_sub(at);
            if idle_ms >= min_idle_ms {
                outcome.pending.push(Pending { id, consumer, idle_ms, deliveries: count });
            }
            Ok((outcome.pending.len() as u64) < range.count)
        })?;
        self.spent = spent;
        Ok(outcome)
    }

    /// The next few pending entries from `low` on, whatever is left of the budget.
    fn page(&mut self, group: &Group, owner: Option<&Bytes>, low: Id, count: u64) -> Result<Vec<Pending>> {
        let spent = std::mem::take(&mut self.spent);
        let page = self.list_pending(group, owner, Range { low, ..Range::first(count.min(PAGE)) }, 0)?;
        self.spent += spent;
        Ok(page.pending)
    }

    pub(super) fn redeliver(&mut self, group: &mut OpenGroup, name: &Bytes, range: Range) -> Result<Outcome> {
        self.consumer(group, name)?.seen_at = self.now;
        let mut outcome = Outcome::default();
        let mut next = Some(range.low);
        while let Some(low) = next.take() {
            let wanted = range.count - outcome.entries.len() as u64;
            for Pending { id, consumer, deliveries, .. } in
                self.page(&group.state, Some(name), low, wanted)?
            {
                if self.is_spent() {
                    return Ok(Outcome { cut_at: Some(id), ..outcome });
                }
                let fields = self.find(id)?;
                if let Some(fields) = &fields {
                    self.spent += fields.len();
                    let delivery = Delivery { consumer, at: self.now, count: deliveries.saturating_add(1) };
                    self.save(self.pending_row(&group.state, None, id), &delivery);
                }
                outcome.entries.push(Entry { id, fields });
                next = id.next();
            }
        }
        Ok(outcome)
    }

    /// Claims one entry. Returns false if it has been deleted, and is therefore no longer pending.
    fn claim_one(
        &mut self,
        group: &mut OpenGroup,
        (name, claim): (&Bytes, &Claim),
        id: Id,
        claimed: &mut Vec<Entry>,
    ) -> Result<bool> {
        self.spent += STEP;
        let before = self.delivery(&group.state, id)?;
        let Some(fields) = self.find(id)? else {
            if let Some(before) = before {
                self.release(group, id, &before.consumer)?;
            }
            return Ok(false);
        };
        let is_due = |before: &Delivery| self.now.saturating_sub(before.at) >= claim.min_idle_ms;
        if !before.as_ref().map_or(claim.force, is_due) {
            return Ok(true);
        }

        let idle_ms = claim.time_ms.map_or(claim.idle_ms, |time_ms| self.wall_ms.saturating_sub(time_ms));
        let count = before.as_ref().map_or(1, |before| before.count).saturating_add((!claim.just_id).into());
        let delivery = Delivery {
            consumer: name.clone(),
            at: self.now.saturating_sub(idle_ms),
            count: claim.deliveries.unwrap_or(count),
        };
        self.assign(group, id, before, &delivery)?;
        let fields = (!claim.just_id).then_some(fields);
        self.spent += fields.as_ref().map_or(0, Bytes::len);
        claimed.push(Entry { id, fields });
        Ok(true)
    }

    /// The outcome counts the ids that it has dealt with.
    pub(super) fn claim(&mut self, group: &mut OpenGroup, name: &Bytes, claim: &Claim) -> Result<Outcome> {
        group.state.last_delivered = group.state.last_delivered.max(claim.last_id);
        let mut outcome = Outcome::default();
        for &id in &claim.ids {
            if self.is_spent() {
                return Ok(Outcome { cut_at: Some(id), ..outcome });
            }
            self.claim_one(group, (name, claim), id, &mut outcome.entries)?;
            outcome.count += 1;
        }
        Ok(outcome)
    }

    pub(super) fn auto_claim(
        &mut self,
        group: &mut OpenGroup,
        name: &Bytes,
        auto: AutoClaim,
    ) -> Result<Outcome> {
        let claim = Claim { min_idle_ms: auto.min_idle_ms, just_id: auto.just_id, ..Claim::default() };
        let mut outcome = Outcome::default();
        let mut attempts = auto.count.saturating_mul(ATTEMPTS);
        let mut next = Some(auto.start);
        while let Some(low) = next.take() {
            let page = self.page(&group.state, None, low, auto.count.saturating_add(1))?;
            if let Some(first) = page.first().filter(|_| low <= group.state.pending.low) {
                group.state.pending.low = first.id;
            }
            for Pending { id, .. } in page {
                let taken = outcome.entries.len() + outcome.ids.len();
                if attempts == 0 || taken as u64 >= auto.count || self.is_spent() {
                    return Ok(Outcome { id, ..outcome });
                }
                attempts -= 1;
                if !self.claim_one(group, (name, &claim), id, &mut outcome.entries)? {
                    outcome.ids.push(id);
                }
                next = id.next();
            }
        }
        Ok(outcome)
    }
}
