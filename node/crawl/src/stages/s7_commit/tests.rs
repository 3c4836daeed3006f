//! Ordering, batching and limits of the commit pipeline. The simulators test it under crashes.

use bytes::Bytes;
use dolomedes_raft::command::{
    Attached, Command, Completion, CompletionVerdict, Consumer, LeaseRef, MessageId, NewMessage, Outcome,
    PolitenessUpdate, PutStatus, Refusal, Reply,
};
use dolomedes_sink::totals::Class;

use super::{
    Effect, Finished, Pipeline, Recorded,
    pipeline::{BATCH_BYTES, BATCH_RESULTS},
    recovery,
};
use crate::schedule::scheduler::{LeaseUpdate, Returned};

const CONSUMER: Consumer = Consumer { node: 1, epoch: 1 };
const ID: MessageId = MessageId { index: 1, ordinal: 0 };

fn pipeline() -> Pipeline {
    Pipeline::new(1, CONSUMER, 10)
}

fn lease(host: usize) -> LeaseRef {
    LeaseRef { key: format!("host{host}").into(), fence: 1 }
}

fn pace(delay_ms: u64) -> PolitenessUpdate {
    PolitenessUpdate { hold_ms: 0, delay_ms, note: None }
}

fn record(bytes: usize) -> Option<Recorded> {
    let line = vec![b' '; bytes].into();
    Some(Recorded { trace_id: 0, class: Class::Ok, line, items: Bytes::new(), exchange: None, _room: None })
}

fn page(host: usize, pace: PolitenessUpdate) -> Finished {
    let update = LeaseUpdate { pace: Some(pace), release: false };
    Finished::new(lease(host), ID, 1, Outcome::Done { units: 1, bytes: 1 }, update).with_record(record(1))
}

fn links(fingerprints: impl IntoIterator<Item = u128>) -> Vec<NewMessage> {
    let link = |fingerprint| NewMessage {
        key: "a".into(),
        priority: 0,
        delay_ms: 0,
        fingerprint,
        payload: "b".into(),
    };
    fingerprints.into_iter().map(Some).map(link).collect()
}

/// A reply for completions that have one result each.
fn completed(accepted: &[bool]) -> Reply {
    let verdict = |&ok| CompletionVerdict {
        accepted: vec![ok],
        dead: vec![false],
        released: false,
        stands: ok,
        ready_left: 0,
    };
    Reply::Completed(accepted.iter().map(verdict).collect())
}

fn completions(command: Command) -> Vec<Completion> {
    let Command::Complete { completions, .. } = command else { panic!("{command:?}") };
    completions
}

fn effects(pipeline: &mut Pipeline, now: u64) -> String {
    let describe = |effect| match effect {
        Effect::Put(links) => format!("put {}", links.len()),
        Effect::Spool(records) => format!("spool {}", records.len()),
        Effect::Complete(command) => format!("complete {}", completions(command).len()),
        Effect::Deliver(verdicts) => format!("deliver {verdicts:?}"),
        Effect::Committed(batch) => format!("committed {}", batch.results),
    };
    std::iter::from_fn(|| pipeline.poll(now, 0)).map(describe).collect::<Vec<_>>().join("; ")
}

fn reply_to_put(pipeline: &mut Pipeline, statuses: &[PutStatus], now: u64) {
    pipeline.handle_put(Reply::Put(statuses.to_vec()), now, |_| {}).unwrap();
}

#[test]
fn stages_overlap_but_each_batch_passes_them_in_order() {
    let pipeline = &mut pipeline();
    pipeline.push(page(1, pace(0)).with_outlinks(links([1, 2])), 0);
    pipeline.push(page(2, pace(0)).with_outlinks(links([2])), 0);
    assert_eq!(effects(pipeline, 5), "put 2");
    reply_to_put(pipeline, &[PutStatus::Accepted; 2], 5);
    assert_eq!(effects(pipeline, 5), "spool 2");
    pipeline.push(page(3, pace(0)), 5);
    assert_eq!(effects(pipeline, 10), "");
    pipeline.push(page(4, pace(0)).with_outlinks(links([3])), 10);
    pipeline.handle_synced();
    assert_eq!(effects(pipeline, 15), "put 1; spool 1; complete 2");
    pipeline.handle_completed(completed(&[true, false])).unwrap();
    assert_eq!(effects(pipeline, 15), "deliver [(11, true), (12, false)]; committed 2");
}

#[test]
fn a_batch_lingers_as_long_as_its_most_urgent_host_allows() {
    for (delays, due) in [([0, 0], 5), ([1_000, 1_000], 31), ([1_000, 0], 5), ([60_000, u64::MAX], 50)] {
        let pipeline = &mut pipeline();
        delays.into_iter().for_each(|delay| pipeline.push(page(1, pace(delay)), 0));
        assert_eq!(effects(pipeline, due - 1), "");
        assert_eq!(pipeline.next_timeout(), Some(due));
        assert_eq!(effects(pipeline, due), "spool 2");
        assert_eq!(pipeline.next_timeout(), None);
    }
}

#[test]
fn a_full_batch_does_not_linger() {
    for (results, bytes) in [(BATCH_RESULTS, 1), (2, BATCH_BYTES / 2)] {
        let pipeline = &mut pipeline();
        (0..results).for_each(|host| pipeline.push(page(host, pace(1_000)).with_record(record(bytes)), 0));
        assert!(!pipeline.has_room());
        assert_eq!(effects(pipeline, 0), format!("spool {results}"));
    }
}

#[test]
fn a_slow_spool_applies_back_pressure_and_then_gets_one_merged_batch() {
    let pipeline = &mut pipeline();
    for expected in ["spool 1", "", ""] {
        assert!(pipeline.has_room());
        pipeline.push(page(1, pace(0)), 0);
        assert_eq!(effects(pipeline, 5), expected);
    }
    assert!(!pipeline.has_room());
    pipeline.handle_synced();
    assert_eq!(effects(pipeline, 5), "spool 2; complete 1");
    assert!(pipeline.has_room());
}

#[test]
fn a_record_waits_until_a_full_frontier_has_all_its_links() {
    let pipeline = &mut pipeline();
    pipeline.push(page(1, pace(0)).with_outlinks(links(0..4_097)), 0);
    assert_eq!(effects(pipeline, 5), "put 4096");
    let mut statuses = vec![PutStatus::Accepted; 4_096];
    statuses[7..9].fill(PutStatus::Full);
    reply_to_put(pipeline, &statuses, 10);
    assert_eq!(effects(pipeline, 259), "");
    assert_eq!(pipeline.next_timeout(), Some(260));
    std::assert_matches!(pipeline.poll(260, 0), Some(Effect::Put(retried)) if retried == links([7, 8, 4_096]));
    reply_to_put(pipeline, &[PutStatus::Duplicate; 3], 260);
    assert_eq!(effects(pipeline, 260), "spool 1");
}

#[test]
fn a_release_adds_no_result_and_keeps_earlier_host_state() {
    let pipeline = &mut pipeline();
    let with_state = |delay| PolitenessUpdate { note: Some("state".into()), ..pace(delay) };
    for (messages, pace, release) in [(vec![(ID, 3)], with_state(1), false), (vec![], pace(2), true)] {
        pipeline.push(Returned { lease: lease(1), messages, pace, release }.into(), 0);
    }
    let Some(Effect::Complete(command)) = pipeline.poll(5, 0) else { panic!("nothing was submitted") };
    let [completion] = completions(command).try_into().unwrap();
    assert_eq!((completion.pace, completion.release), (Some(with_state(2)), true));
    let [result] = completion.results.try_into().unwrap();
    std::assert_matches!(
        (result.attempt, result.sequence, result.outcome),
        (3, 0, Outcome::Retry { free: true, .. })
    );
}

#[test]
fn large_host_states_are_split_over_several_commands() {
    let pipeline = &mut pipeline();
    let large = PolitenessUpdate { note: Some(vec![0; 64 << 10].into()), ..pace(0) };
    (0..20).for_each(|host| pipeline.push(page(host, large.clone()).with_record(None), 0));
    for count in [15, 5] {
        assert_eq!(effects(pipeline, 5), format!("complete {count}"));
        pipeline.handle_completed(completed(&vec![true; count])).unwrap();
    }
    assert_eq!(effects(pipeline, 5), "committed 20");
}

#[test]
fn nothing_passes_a_stage_that_got_a_bad_reply() {
    for reply in [Reply::Refused(Refusal::Invalid("no".into())), Reply::Put(Vec::new()), completed(&[])] {
        let pipeline = &mut pipeline();
        pipeline.push(page(1, pace(0)), 0);
        assert_eq!(effects(pipeline, 5), "spool 1");
        pipeline.handle_synced();
        pipeline.push(page(2, pace(0)).with_outlinks(links([1])), 5);
        assert_eq!(effects(pipeline, 10), "put 1; complete 1");
        assert!(pipeline.handle_put(reply.clone(), 10, |_| {}).is_err());
        assert!(pipeline.handle_completed(reply).is_err());
        assert_eq!(effects(pipeline, 1_000), "");
    }
}

#[test]
fn recovery_resubmits_the_original_completions_of_each_incarnation() {
    let (mut spool, mut submitted) = (Vec::new(), Vec::new());
    for epoch in [1, 2] {
        let mut pipeline = Pipeline::new(1, Consumer { epoch, ..CONSUMER }, spool.len() as u64);
        (0..3).for_each(|host| pipeline.push(page(host, pace(7)), 0));
        let Some(Effect::Spool(records)) = pipeline.poll(5, 0) else { panic!("nothing was spooled") };
        spool.extend(records.into_iter().map(|record| Bytes::from(record.encode())));
        pipeline.handle_synced();
        let Some(Effect::Complete(command)) = pipeline.poll(5, 0) else { panic!("nothing was submitted") };
        submitted.push(command);
    }
    assert_eq!(recovery::resubmissions(recovery::undecided(0, 6).unwrap().zip(spool)).unwrap(), submitted);
    assert!(recovery::undecided(6, 6).unwrap().is_empty());
    assert!(recovery::undecided(7, 6).is_err());
}

#[test]
fn recovery_delivers_only_what_the_receipt_accepts() {
    let receipt = Attached { consumer: CONSUMER, judged_upto: 4, refused: vec![3], leases_ended: 0 };
    assert_eq!(recovery::verdicts(&receipt, 1, 5), [(2, true), (3, false), (4, true), (5, false)]);
}
