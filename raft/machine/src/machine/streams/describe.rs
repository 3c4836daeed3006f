//! Describes streams, groups and consumers. A description is whole, or fails.

use bytes::Bytes;
use dolomedes_storage::{
    Result,
    codec::key::{KeyBuilder, KeyReader},
    engine::Family,
};
use prost::Message;

use super::{
    BUDGET, STEP, Streams,
    groups::{Consumer, Group},
    store::decode,
};
use crate::{
    command::streams::{ConsumerInfo, Fault, GroupInfo, Id, Outcome, Range},
    machine::{
        rows::Order,
        tables::{Table, under},
    },
};

const LAST: Range = Range { low: Id::MIN, high: Id::MAX, count: 1, is_reverse: true };

impl Streams<'_, '_> {
    fn unless_cut(&self, outcome: Outcome) -> Outcome {
        if self.is_spent() { Fault::TooLarge.into() } else { outcome }
    }

    /// The records whose keys are `prefix` and a name.
    fn named<M: Message + Default>(&mut self, prefix: KeyBuilder) -> Result<Vec<(Bytes, M)>> {
        let (from, to) = under(prefix.build());
        let mut found = Vec::new();
        self.rows.visit(Family::State, (&from, &to), Order::Ascending, |row, value| {
            let name = KeyReader::new(&row[from.len()..]).bytes()?;
            self.spent += STEP + name.len();
            found.push((name.into(), decode(value)?));
            Ok(self.spent < BUDGET)
        })?;
        Ok(found)
    }

    /// With `listed`, it has its consumers, and that many pending entries of each and of itself.
    fn group_info(&mut self, name: Bytes, group: &Group, listed: Option<u64>) -> Result<GroupInfo> {
        let mut info = GroupInfo {
            name,
            last_delivered: group.last_delivered,
            entries_read: group.entries_read,
            lag: group.lag(&self.open.state),
            pending_count: group.pending.count,
            consumer_count: group.consumers,
            ..GroupInfo::default()
        };
        let Some(range) = listed.map(Range::first) else { return Ok(info) };

        info.pending = self.list_pending(group, None, range, 0)?.pending;
        for (name, consumer) in self.named::<Consumer>(self.row_of(Table::StreamConsumer, group))? {
            info.consumers.push(ConsumerInfo {
                idle_ms: self.now.saturating_sub(consumer.seen_at),
                pending_count: consumer.pending.count,
                pending: self.list_pending(group, Some(&name), range, 0)?.pending,
                name,
            });
        }
        Ok(info)
    }

    pub(super) fn describe_group(&mut self, name: Bytes, group: &Group) -> Result<Outcome> {
        let mut outcome =
            Outcome { groups: vec![self.group_info(name, group, Some(0))?], ..Outcome::default() };
        for end in [Range::first(1), LAST] {
            outcome.ids.extend(self.list_pending(group, None, end, 0)?.pending.first().map(|it| it.id));
        }
        Ok(self.unless_cut(outcome))
    }

    pub(super) fn list_groups(&mut self, listed: Option<u64>) -> Result<Outcome> {
        let mut outcome = self.range(Range::first(listed.unwrap_or(0)))?;
        outcome.stream = Some(Box::new(self.open.state));
        for (name, group) in self.named::<Group>(self.row(Table::StreamGroup))? {
            outcome.groups.push(self.group_info(name, &group, listed)?);
        }
        Ok(self.unless_cut(outcome))
    }

    pub(super) fn describe(&mut self) -> Result<Outcome> {
        let mut outcome = self.range(Range::first(1))?;
        outcome.extend(self.range(LAST)?);
        outcome.stream = Some(Box::new(self.open.state));
        Ok(if outcome.cut_at.is_some() { Fault::TooLarge.into() } else { outcome })
    }
}
