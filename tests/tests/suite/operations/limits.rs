//! Listings fit the 4 MiB that a gRPC client accepts by default.

use bytes::Bytes;
use dolomedes_netproto::wire::Client;
use dolomedes_netproto::wire::v1::{self, jobs_client::JobsClient};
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
