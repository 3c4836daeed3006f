//! Listings and claims fit the 4 MiB that a gRPC client accepts by default.

use bytes::Bytes;
use dolomedes_netproto::wire::Client;
use dolomedes_netproto::wire::v1::{self, jobs_client::JobsClient, queues_client::QueuesClient};
use dolomedes_tests::cluster::Cluster;
use dolomedes_tests::site::Site;

use super::ok;
use crate::cluster::{options, runtime};

const ITEMS: usize = 70;

#[track_caller]
fn assert_fits(reply: &impl prost::Message) {
    assert!(reply.encoded_len() <= 4 << 20, "{} bytes", reply.encoded_len());
}

/// A client that knows only the node that leads nothing.
fn follower(cluster: &Cluster) -> Client {
    Client::new(std::slice::from_ref(&cluster.nodes[1].address), options(cluster)).unwrap()
}

#[test]
fn large_values_are_paged_by_size() {
    let cluster = Cluster::start(2);
    let value = Bytes::from(vec![b'x'; 64 << 10]);
    runtime().block_on(async {
        let client = follower(&cluster);
        client.create_queue("q", v1::QueueRules::default()).await.unwrap();
        for number in 0..ITEMS {
            let set =
                v1::SetKey { key: format!("k{number}").into(), value: value.clone(), ..Default::default() };
            let set = v1::Operation { operation: Some(v1::operation::Operation::Set(set)) };
            client.txn(Vec::new(), vec![set]).await.unwrap();
            client.set_checkpoint("c", Some(vec![b'x'; 125_000].into()), None, 100, None).await.unwrap();
            client
                .put("q", vec![v1::NewMessage { payload: value.clone(), ..Default::default() }])
                .await
                .unwrap();
        }
        assert_fits(&follower(&cluster).list_keys(v1::ListRequest::default()).await.unwrap());
        let versions = follower(&cluster).checkpoint_history("c", 0).await.unwrap();
        assert_fits(&v1::CheckpointHistoryReply { versions });
        let (mut watch, mut seen) = (follower(&cluster).watch_keys("k", 1).await.unwrap(), 0);
        while seen < ITEMS {
            let changes = watch.changes().await.unwrap();
            seen += changes.len();
            assert_fits(&v1::WatchReply { changes, next: u64::MAX });
        }
        cluster.command(&["queue", "take", "q", "--", "sh", "-c", "exit 65"]);
        let letters = client.dead_letters("q", None).await.unwrap();
        let rest = client.dead_letters("q", letters.last().unwrap().id).await.unwrap();
        assert_eq!(letters.len() + rest.len(), ITEMS);
        assert_fits(&v1::DeadReply { letters });
        let (mut after, mut versions) = (0, 0);
        while let page @ [.., last] = &client.checkpoint_history("c", after).await.unwrap()[..] {
            (after, versions) = (last.version, versions + page.len());
        }
        assert_eq!(versions, ITEMS - 1);
    });
    assert_eq!(ok(&cluster, "registry list k").stdout.lines().count(), ITEMS);
}

#[test]
fn a_list_of_large_jobs_names_them_all() {
    let (cluster, site) = (Cluster::start(1), Site::start());
    ok(&cluster, "cluster drain 1");
    let seed = |number| site.url("127.0.0.1", &format!("/{number}/{}", "x".repeat(1_500)));
    let seeds: Vec<String> = (0..480).map(seed).collect();
    runtime().block_on(async {
        let client = crate::cluster::client(&cluster);
        for name in 0..7 {
            let job =
                v1::SubmitJobRequest { name: name.to_string(), seeds: seeds.clone(), ..Default::default() };
            client.submit_job(job).await.unwrap();
        }
        let plain =
            |channel| async { JobsClient::new(channel).list_jobs(v1::ListJobsRequest::default()).await };
        assert_eq!(client.with_members(plain).await.unwrap().into_inner().jobs.len(), 7);
        assert!(client.list_jobs().await.unwrap().iter().all(|job| job.seeds.len() == seeds.len()));
    });
}

#[test]
fn many_queues_are_listed_in_pages() {
    const QUEUES: usize = 13_500;
    const TASKS: usize = 250;
    let cluster = Cluster::start(1);
    let name = |number| format!("{number:0255}");
    let large = u64::MAX / 2;
    let rules = v1::QueueRules {
        max_attempts: u32::MAX,
        capacity: large,
        retry_ms: large,
        key_delay_ms: large,
        retention_ms: large,
        key_concurrency: 4_096,
    };
    runtime().block_on(async {
        let client = crate::cluster::client(&cluster);
        let mut creating = tokio::task::JoinSet::new();
        for first in 0..TASKS {
            let client = client.clone();
            creating.spawn(async move {
                for number in (first..QUEUES).step_by(TASKS) {
                    client.create_queue(&name(number), rules).await.unwrap();
                }
            });
        }
        creating.join_all().await;
        let page = |cursor| {
            client.with_members(move |channel| async move {
                QueuesClient::new(channel).list_queues_page(v1::ListQueuesPageRequest { cursor }).await
            })
        };
        let first = page(0).await.unwrap().into_inner();
        assert_ne!(first.next, 0);
        let second = page(first.next).await.unwrap().into_inner();
        assert_eq!((first.queues.len() + second.queues.len(), second.next), (QUEUES, 0));
        let mut names: Vec<_> =
            client.list_queues().await.unwrap().into_iter().map(|queue| queue.name).collect();
        names.sort();
        assert!(names.into_iter().eq((0..QUEUES).map(name)));
    });
}

#[test]
fn large_claims_fit_and_deliver_every_message_once() {
    let cluster = Cluster::start(1);
    runtime().block_on(async {
        let client = crate::cluster::client(&cluster);
        for (queue, keys, count, size) in [("payloads", 2, 90, 64 << 10), ("keys", 4_096, 16_384, 150)] {
            client.create_queue(queue, v1::QueueRules::default()).await.unwrap();
            let message = |number: usize| v1::NewMessage {
                key: format!("{:0512}", number % keys).into(),
                payload: vec![b'x'; size].into(),
                ..Default::default()
            };
            for batch in (0..count).map(message).collect::<Vec<_>>().chunks(count / 15) {
                client.put(queue, batch.to_vec()).await.unwrap();
            }
            let consumer = client.attach(queue, 1).await.unwrap();
            let claim = v1::ClaimRequest {
                queue: queue.into(),
                consumer: Some(consumer),
                keys: 4_096,
                per_key: 4_096,
                ..Default::default()
            };
            let done = |message: v1::Message| {
                assert_eq!(message.attempt, 1);
                v1::Result {
                    id: message.id,
                    attempt: 1,
                    outcome: Some(v1::result::Outcome::Done(v1::Done {})),
                }
            };
            let complete = |grant: v1::Grant| v1::Completion {
                lease: grant.lease,
                results: grant.messages.into_iter().map(done).collect(),
                release: true,
                hold_ms: None,
            };
            for _ in 0..2 {
                let reply = client.claim(claim.clone()).await.unwrap();
                assert_fits(&reply);
                for grants in reply.grants.chunks(1_000) {
                    client
                        .complete(queue, consumer, grants.iter().cloned().map(complete).collect())
                        .await
                        .unwrap();
                }
            }
            assert_eq!(client.describe_queue(queue).await.unwrap().counts.unwrap().done, count as u64);
        }
    });
}
