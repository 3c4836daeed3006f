//! A linearizable read is confirmed only by replies to requests that were sent after it began.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use dolomedes_netproto::peer::{Lane, PeerError, PeerStream, Pending, STREAM_DEPTH, Transport};
use dolomedes_raft::group::{GroupOptions, GroupTimeouts, SubmitError};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};

use super::nodes::Cluster;
use crate::group_harness::{count, start};

/// A transport on whose streams the replies of some nodes are held back.
#[derive(Debug)]
struct Holding {
    inner: Arc<dyn Transport>,
    held: watch::Receiver<BTreeSet<u64>>,
}

impl Transport for Holding {
    fn call(
        &self,
        to: u64,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> Pending<Result<Bytes, PeerError>> {
        self.inner.call(to, lane, request, deadline)
    }

    fn is_gone(&self, node: u64) -> Pending<bool> {
        self.inner.is_gone(node)
    }

    fn open(&self, to: u64, opening: Bytes) -> Pending<Result<PeerStream, PeerError>> {
        let (opening, mut held) = (self.inner.open(to, opening), self.held.clone());
        Box::pin(async move {
            let PeerStream { sender, mut frames } = opening.await?;
            let (release, released) = mpsc::channel(STREAM_DEPTH);
            tokio::spawn(async move {
                while let Some(frame) = frames.recv().await
                    && held.wait_for(|held| !held.contains(&to)).await.is_ok()
                    && release.send(frame).await.is_ok()
                {}
            });
            Ok(PeerStream { sender, frames: released })
        })
    }
}

#[tokio::test(start_paused = true)]
async fn late_replies_do_not_confirm_a_read_on_a_deposed_leader() {
    const STEP: Duration = Duration::from_millis(10);
    // The election must end before the old leader gives up on its appends.
    let times = GroupTimeouts::scaled_to(Duration::from_millis(400));
    let (hold, held) = watch::channel(BTreeSet::new());
    let wrap = move |node, inner| -> Arc<dyn Transport> {
        if node == 1 { Arc::new(Holding { inner, held: held.clone() }) } else { inner }
    };
    let cluster = Cluster::with_transport(3, GroupOptions { times, ..GroupOptions::default() }, wrap).await;
    cluster.count_somehow("n", &[1]).await;
    cluster.agree().await;
    sleep(STEP).await;

    let old = cluster.group(1);
    hold.send_replace([2, 3].into());
    drop(start(&old, count("n", 1)));
    sleep(STEP).await;
    cluster.net.isolate(1, 1..=3);
    let leader = cluster.leader_among([2, 3]).await;
    cluster.group(leader).submit(count("n", 1)).await.unwrap();

    // The first reply commits the entry, so the leader sends its commit index, and then the second reply arrives.
    let read = tokio::spawn(async move { old.linearizable().await });
    for held in [BTreeSet::from([3]), BTreeSet::new()] {
        sleep(STEP).await;
        hold.send_replace(held);
    }
    std::assert_matches!(read.await.unwrap(), Err(SubmitError::NotLeader { .. }));
    assert_eq!(cluster.metrics(1).applied, cluster.metrics(1).last, "the late replies must have arrived");
}
