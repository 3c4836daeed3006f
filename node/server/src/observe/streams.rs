//! The gauges of streams and their groups.

use bytes::Bytes;
use dolomedes_raft::{
    command::streams::{Action, Batch, Op, Outcome, Scan},
    group::Group,
    machine::read::State,
};
use dolomedes_telemetry::metrics::sampler::Samples;
use opentelemetry::KeyValue;

/// The streams that have series, and the groups of each.
const MAX_STREAMS: u64 = 100;
const MAX_GROUPS: usize = 20;

/// Only the leader counts, so that a sum over the nodes has each stream once.
pub(super) fn gauges(samples: &mut Samples, group: &Group) {
    let is_leader = group.watch().borrow().heard;
    let streams = group.view(|reader, generation| read(&State::new(reader, group.number(), generation)));
    for (key, outcome) in streams.unwrap_or_default() {
        let label = |name, text: &[u8]| KeyValue::new(name, String::from_utf8_lossy(text).into_owned());
        let mut gauge = |name, help, labels: &[KeyValue], value: u64| {
            samples.gauge(name, help, labels, if is_leader { value as f64 } else { 0.0 });
        };
        let Some(length) = outcome.stream.map(|stream| stream.length) else { continue };
        gauge("crawler_stream_length", "Entries in a stream", &[label("stream", &key)], length);

        for group in outcome.groups.iter().take(MAX_GROUPS) {
            let labels = [label("stream", &key), label("consumer_group", &group.name)];
            let lag = group.lag.unwrap_or(length).min(length);
            gauge("crawler_stream_lag", "Entries that a group has yet to get, at most", &labels, lag);
            gauge(
                "crawler_stream_pending",
                "Entries that a group has not acknowledged",
                &labels,
                group.pending_count,
            );
        }
    }
}

fn read(state: &State<'_>) -> dolomedes_storage::Result<Vec<(Bytes, Outcome)>> {
    let run = |key, action| {
        let outcomes = state.streams(&Batch { wall_ms: 0, ops: vec![Op::new(key, action)] });
        outcomes.map(|mut outcomes| outcomes.list.pop().unwrap_or_default())
    };
    let keys = run(Bytes::new(), Action::Scan(Scan { cursor: 0, count: MAX_STREAMS }))?.keys;
    keys.into_iter().map(|key| Ok((key.clone(), run(key, Action::ListGroups(()))?))).collect()
}
