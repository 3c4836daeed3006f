//! Turns the outcomes of a request into the reply that Redis gives. Pure.

use core::fmt::NumBuffer;

use bytes::Bytes;
use dolomedes_raft::command::streams::{
    Action, Entry, Fault, GroupInfo, Id, Op, Outcome, Pending, Stream, decode_fields,
};
use resp_rs::resp3::Frame;

use crate::{
    arguments::Error,
    output::{Replies, list, number, status, text},
    parse::{Request, Shape},
};

const TOO_LARGE: &str =
    "ERR the reply would be too large; ask for fewer entries with COUNT, and outside a transaction";
const IDS_EXHAUSTED: &str = "ERR The stream has exhausted the last possible ID, unable to add more items";

fn id(id: Id) -> Frame {
    text(id.to_string())
}

/// The error of an operation, unless its fault is an ordinary result of the request.
fn error(shape: &Shape, op: &Op, outcome: &Outcome) -> Option<Error> {
    use Shape::*;
    if outcome.fault() == Fault::None && outcome.cut_at.is_none() {
        return None;
    }
    let (key, group) = (String::from_utf8_lossy(&op.key), String::from_utf8_lossy(op.group()));
    Some(match (outcome.fault(), shape) {
        (Fault::None, Range { .. } | Pending) => TOO_LARGE.into(),
        (Fault::None | Fault::OtherMark | Fault::Skipped, _) => return None,
        (Fault::TooLarge, _) => TOO_LARGE.into(),
        (Fault::GroupExists, _) => "BUSYGROUP Consumer Group name already exists".into(),
        (Fault::IdTooSmall, _) => "ERR The ID specified in XADD is equal or smaller than the target stream top item".into(),
        (Fault::NoStream, GroupDone | GroupCount | GroupDeleted) => {
            "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option \
             to create an empty stream automatically."
                .into()
        }
        (Fault::NoStream, Stream | WholeStream | Groups | Consumers) => "ERR no such key".into(),
        (_, GroupDone | GroupCount | Consumers) => {
            format!("NOGROUP No such consumer group '{group}' for key name '{key}'").into()
        }
        (_, Read { checks: 1.., .. }) => {
            format!("NOGROUP No such key '{key}' or consumer group '{group}' in XREADGROUP with GROUP option").into()
        }
        (_, PendingSummary | Pending | Claimed { .. } | AutoClaimed { .. }) => {
            format!("NOGROUP No such key '{key}' or consumer group '{group}'").into()
        }
        _ => return None,
    })
}

/// The streams that the reply to a read lists.
pub(crate) fn answered<'a>(
    ops: &'a [Op],
    outcomes: &'a [Outcome],
) -> impl Iterator<Item = (&'a Op, &'a Outcome)> {
    let is_history = |op: &Op| matches!(op.action, Some(Action::Redeliver(_)));
    ops.iter().zip(outcomes).filter(move |(op, outcome)| !outcome.entries.is_empty() || is_history(op))
}

impl Replies {
    /// `wall_ms` turns idle times into dates.
    pub(crate) fn answer(&mut self, Request { ops, shape }: &Request, outcomes: &[Outcome], wall_ms: u64) {
        if let Some(error) = ops.iter().zip(outcomes).find_map(|(op, outcome)| error(shape, op, outcome)) {
            return self.error(&error);
        }
        let Some(first) = outcomes.first() else { return self.error("ERR the cluster has not answered") };
        let exists = first.fault() == Fault::None;

        let frame = match shape {
            Shape::Added if first.fault() == Fault::NoStream => self.no_text(),
            Shape::Added => return self.added(ops, first),
            Shape::Count | Shape::GroupCount | Shape::GroupDeleted => {
                number(outcomes.iter().map(|it| it.count).sum())
            }
            Shape::Exists => number(outcomes.iter().filter(|it| it.fault() == Fault::None).count() as u64),
            Shape::Type => status(if exists { "stream" } else { "none" }),
            Shape::Keys(pattern) => {
                let keys = first.keys.iter().filter(|key| pattern.as_ref().is_none_or(|it| it.is_match(key)));
                list([text(first.count.to_string()), list(keys.cloned().map(text))])
            }
            Shape::Range { is_empty: true } if exists => self.no_list(),
            Shape::Range { .. } => return self.entries(&first.entries, false),
            Shape::Read { .. } => return self.read(ops, outcomes),
            Shape::GroupDone => status("OK"),
            Shape::PendingSummary => self.pending_summary(first),
            Shape::Pending => return self.pending(&first.pending),
            Shape::Claimed { just_id } => return self.entries(&first.entries, *just_id),
            Shape::AutoClaimed { just_id } => {
                self.start_list(3);
                self.put(&id(first.id));
                self.entries(&first.entries, *just_id);
                list(first.ids.iter().copied().map(id))
            }
            Shape::Stream => self.stream(first),
            Shape::WholeStream => self.whole_stream(first, wall_ms),
            Shape::Groups => list(first.groups.iter().map(|group| self.group(group))),
            Shape::Consumers => {
                list(first.groups.iter().flat_map(|group| &group.consumers).map(|consumer| {
                    let name = text(consumer.name.clone());
                    self.map([
                        ("name", name),
                        ("pending", number(consumer.pending_count)),
                        ("idle", number(consumer.idle_ms)),
                    ])
                }))
            }
        };
        self.put(&frame);
    }

    /// One reply for each command that the operation has absorbed.
    fn added(&mut self, ops: &[Op], outcome: &Outcome) {
        let [Op { action: Some(Action::Add(add)), .. }] = ops else { return };
        let mut ids = outcome.id.onwards();
        for _ in 0..=add.more.len() {
            match ids.next() {
                Some(id) if outcome.fault() == Fault::None => self.id(id),
                _ => self.error(IDS_EXHAUSTED),
            }
        }
    }

    fn id(&mut self, id: Id) {
        let (mut ms, mut sequence) = (NumBuffer::new(), NumBuffer::new());
        self.text(&[id.ms.format_into(&mut ms), "-", id.sequence.format_into(&mut sequence)]);
    }

    fn entry(&self, entry: &Entry) -> Frame {
        let parts = entry.fields.as_ref().and_then(|fields| decode_fields(fields).ok());
        list([id(entry.id), parts.map_or(self.no_list(), |parts| list(parts.into_iter().map(text)))])
    }

    fn entries(&mut self, entries: &[Entry], just_id: bool) {
        self.start_list(entries.len());
        for entry in entries {
            if just_id {
                self.id(entry.id);
                continue;
            }

            self.start_list(2);
            self.id(entry.id);
            match entry.fields.as_ref().map(decode_fields) {
                Some(Ok(parts)) => {
                    self.start_list(parts.len());
                    parts.iter().for_each(|part| self.text(&[part]));
                }
                _ => self.put(&self.no_list()),
            }
        }
    }

    fn read(&mut self, ops: &[Op], outcomes: &[Outcome]) {
        match answered(ops, outcomes).count() {
            0 => self.put(&self.no_list()),
            count if self.is_resp3 => self.start_map(count),
            count => self.start_list(count),
        }
        for (op, outcome) in answered(ops, outcomes) {
            if !self.is_resp3 {
                self.start_list(2);
            }
            self.put(&text(op.key.clone()));
            self.entries(&outcome.entries, false);
        }
    }

    fn pending(&mut self, pending: &[Pending]) {
        self.start_list(pending.len());
        for it in pending {
            self.put(&list([
                id(it.id),
                text(it.consumer.clone()),
                number(it.idle_ms),
                number(it.deliveries),
            ]));
        }
    }

    fn pending_summary(&self, outcome: &Outcome) -> Frame {
        let ([group], [first, last]) = (&outcome.groups[..], &outcome.ids[..]) else {
            return list([number(0), self.no_text(), self.no_text(), self.no_list()]);
        };
        let owners = group.consumers.iter().filter(|consumer| consumer.pending_count > 0);
        let owners =
            owners.map(|it| list([it.name.clone(), Bytes::from(it.pending_count.to_string())].map(text)));
        list([number(group.pending_count), id(*first), id(*last), list(owners)])
    }

    fn stream(&self, outcome: &Outcome) -> Frame {
        let stream = outcome.stream.as_deref().copied().unwrap_or_default();
        let entry = |entry: Option<&Entry>| entry.map_or(self.no_text(), |entry| self.entry(entry));
        self.map(stream_fields(&stream).into_iter().chain([
            ("groups", number(stream.groups)),
            ("first-entry", entry(outcome.entries.first())),
            ("last-entry", entry(outcome.entries.last())),
        ]))
    }

    fn group(&self, group: &GroupInfo) -> Frame {
        let name = text(group.name.clone());
        let counts = [
            ("name", name),
            ("consumers", number(group.consumer_count)),
            ("pending", number(group.pending_count)),
        ];
        self.map(counts.into_iter().chain(self.position(group)))
    }

    fn position(&self, group: &GroupInfo) -> [(&'static str, Frame); 3] {
        [
            ("last-delivered-id", id(group.last_delivered)),
            ("entries-read", group.entries_read.map_or(self.no_text(), number)),
            ("lag", group.lag.map_or(self.no_text(), number)),
        ]
    }

    fn whole_stream(&self, outcome: &Outcome, wall_ms: u64) -> Frame {
        let time = |idle_ms| number(wall_ms.saturating_sub(idle_ms));
        let groups = outcome.groups.iter().map(|group| {
            let consumers = group.consumers.iter().map(|consumer| {
                let pending = consumer
                    .pending
                    .iter()
                    .map(|it| list([id(it.id), time(it.idle_ms), number(it.deliveries)]));
                self.map([
                    ("name", text(consumer.name.clone())),
                    ("seen-time", time(consumer.idle_ms)),
                    ("pel-count", number(consumer.pending_count)),
                    ("pending", list(pending)),
                ])
            });
            let pending = group.pending.iter();
            let pending = pending.map(|it| {
                list([id(it.id), text(it.consumer.clone()), time(it.idle_ms), number(it.deliveries)])
            });
            self.map([("name", text(group.name.clone()))].into_iter().chain(self.position(group)).chain([
                ("pel-count", number(group.pending_count)),
                ("pending", list(pending)),
                ("consumers", list(consumers)),
            ]))
        });

        let entries = list(outcome.entries.iter().map(|entry| self.entry(entry)));
        let stream = stream_fields(&outcome.stream.as_deref().copied().unwrap_or_default());
        self.map(stream.into_iter().chain([("entries", entries), ("groups", list(groups))]))
    }
}

fn stream_fields(stream: &Stream) -> [(&'static str, Frame); 7] {
    [
        ("length", number(stream.length)),
        // There is no such tree, but clients expect the fields.
        ("radix-tree-keys", number(0)),
        ("radix-tree-nodes", number(0)),
        ("last-generated-id", id(stream.last)),
        ("max-deleted-entry-id", id(stream.max_deleted)),
        ("entries-added", number(stream.added)),
        ("recorded-first-entry-id", id(stream.first)),
    ]
}
