//! The leader keeps known duplicates out of the log.

use dolomedes_raft::{
    command::{Command, NewMessage, PutStatus, QueueConfig, Reply},
    group::GroupOptions,
    machine::read::State,
};

use super::nodes::Cluster;
use crate::group_harness::GROUP;

const PAYLOAD: usize = 1_000;

#[tokio::test(start_paused = true)]
async fn duplicates_are_counted_and_answered_but_not_logged() {
    let cluster = Cluster::new(3, GroupOptions::default()).await;
    let group = cluster.group(cluster.leader().await);
    let config = QueueConfig { capacity: 1_000, ..crate::machine::harness::config() };
    let create = Command::CreateQueue { name: "q".into(), config, spec: Default::default() };
    let Reply::Queue { queue, .. } = group.submit(create).await.unwrap() else { panic!("no queue") };
    let put = |fingerprints: std::ops::Range<u128>| {
        let message = |fingerprint| NewMessage {
            key: "k".into(),
            priority: 5,
            delay_ms: 0,
            fingerprint: Some(fingerprint),
            payload: vec![7; PAYLOAD].into(),
        };
        Command::Put { queue, messages: fingerprints.map(message).collect() }
    };
    group.submit(put(1..100)).await.unwrap();
    group.submit(Command::OpenClient { client: 9 }).await.unwrap();

    let before = group.metrics().log_bytes;
    let mut expected = vec![PutStatus::Duplicate; 101];
    (expected[0], expected[100]) = (PutStatus::Accepted, PutStatus::Accepted);
    // The retry finds only duplicates, but gets the first reply.
    let request = Command::Once { client: 9, sequence: 1, command: Box::new(put(0..101)) };
    for _ in 0..2 {
        assert_eq!(group.submit(request.clone()).await.unwrap(), Reply::Put(expected.clone()));
    }
    assert!(group.metrics().log_bytes - before < 3 * PAYLOAD as u64);

    let info = group.view(|reader, generation| State::new(reader, GROUP, generation).queue(queue)).unwrap();
    let counters = info.unwrap().counters;
    assert_eq!((counters.accepted, counters.duplicates), (101, 99));

    // A caller that stops polling, like a stream whose client has frozen, holds up no later command.
    let mut stalled = Box::pin(group.submit(put(0..102)));
    let _ = futures_util::FutureExt::now_or_never(&mut stalled);
    let later = tokio::time::timeout(std::time::Duration::from_secs(60), group.submit(put(101..102)));
    assert_eq!(later.await.unwrap().unwrap(), Reply::Put(vec![PutStatus::Duplicate]));
    cluster.agree().await;
}
