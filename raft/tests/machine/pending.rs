//! Listings of leased messages.

use bytes::Bytes;
use dolomedes_raft::command::{Command, Consumer, LeaseRef, NewMessage, Reply};

use super::harness::{Node, config};

#[test]
fn leased_messages_are_listed_with_consumer_and_idle_time() {
    let mut node = Node::new();
    let create = Command::CreateQueue { name: "q".into(), config: config(), spec: Bytes::new() };
    let Reply::Queue { queue, .. } = node.run(0, create) else { panic!("no queue") };
    let message = |key: &'static str| NewMessage {
        key: Bytes::from_static(key.as_bytes()),
        priority: 7,
        delay_ms: 0,
        fingerprint: None,
        payload: Bytes::new(),
    };
    node.run(0, Command::Put { queue, messages: vec![message("a"), message("b"), message("a")] });
    let consumer = |node| Consumer { node, epoch: 1 };
    for worker in [1, 2] {
        node.run(0, Command::Attach { node: worker });
        let claim = Command::Claim {
            queue,
            consumer: consumer(worker),
            keys: 1,
            per_key: 9,
            more: Vec::new(),
            ttl_ms: 1_000,
        };
        std::assert_matches!(node.run(100 * worker, claim), Reply::Claimed(_));
    }
    let told = |node: &Node| {
        let pending = node.state().pending(queue, None, usize::MAX).unwrap();
        let told = pending.iter().map(|message| {
            let key = String::from_utf8_lossy(&message.key).into_owned();
            (key, message.id.ordinal, message.consumer.node, message.idle_ms, message.left_ms)
        });
        told.collect::<Vec<_>>()
    };
    assert_eq!(
        told(&node),
        [("a".into(), 0, 1, 100, 900), ("a".into(), 2, 1, 100, 900), ("b".into(), 1, 2, 0, 1_000)]
    );
    let fence = node.state().pending_of(queue, 1, None, 1).unwrap()[0].fence;
    let leases = vec![LeaseRef { key: Bytes::from_static(b"a"), fence }];
    node.run(700, Command::Renew { queue, consumer: consumer(1), leases, ttl_ms: 2_000 });
    assert_eq!(
        told(&node),
        [("a".into(), 0, 1, 0, 2_000), ("a".into(), 2, 1, 0, 2_000), ("b".into(), 1, 2, 500, 500)]
    );
    // Expired, but not yet removed.
    node.run(5_000, Command::Attach { node: 3 });
    assert_eq!(told(&node)[2], ("b".into(), 1, 2, 4_800, 0));
    assert_eq!(node.state().pending_of(queue, 3, None, 9).unwrap(), []);
}
