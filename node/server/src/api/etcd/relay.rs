//! Takes the port's calls to the leader of group 0, and runs them there.

use dolomedes_raft::{
    cluster::META,
    command::{
        Change, Command, Reply,
        kv::{Call, Empty, KeyRange, Outcome, SINCE},
    },
    group::Group,
    machine::read::Feed,
};
use tonic::{Request, Response, Status, metadata::MetadataValue};

use super::{
    auth::Replies,
    wire::{Batch, Description, FollowRequest, relay_client::RelayClient, relay_server::Relay},
};
use crate::{
    api::{
        Answer, Api, failed, judge, read,
        registry::{as_watch, stream},
        there, unexpected,
    },
    service::{Changes, Watch},
};

/// In the metadata of a write that need not have a log entry of its own.
const CAN_WAIT: &str = "dolomedes-can-wait";

pub(in crate::api) struct RelayService(pub(in crate::api) Api);

#[tonic::async_trait]
impl Relay for RelayService {
    async fn run(&self, request: Request<Call>) -> Answer<Outcome> {
        request.get_ref().check().map_err(super::errors::of_fault)?;
        self.0.relay_call(request).await
    }

    type FollowStream = Replies<Batch>;

    async fn follow(&self, request: Request<FollowRequest>) -> Answer<Replies<Batch>> {
        self.0.follow_keys(request).await
    }

    async fn describe(&self, _: Request<Empty>) -> Answer<Description> {
        Ok(Response::new(self.0.describe_port()))
    }
}

impl Api {
    /// One attempt at a call that has passed its check. After `UNAVAILABLE`, it has had no effect.
    pub(super) async fn run_kv(&self, call: Call, can_wait: bool) -> Result<Outcome, Status> {
        let mut request = Request::new(call);
        if can_wait {
            request.metadata_mut().insert(CAN_WAIT, MetadataValue::from_static("1"));
        }
        self.relay_call(request).await.map(Response::into_inner)
    }

    async fn relay_call(&self, request: Request<Call>) -> Answer<Outcome> {
        self.rpc.require(SINCE, "the etcd port").await?;
        let can_wait = request.metadata().contains_key(CAN_WAIT);
        self.rpc.serve(META, request, |group, call| run(group, call, can_wait), there!(RelayClient.run)).await
    }

    pub(super) async fn follow_keys(&self, request: Request<FollowRequest>) -> Answer<Replies<Batch>> {
        let here = |group: Group, FollowRequest { from, key, range_end }| async move {
            let (feed, reads) = if key.is_empty() {
                (Feed::All, usize::MAX)
            } else {
                (Feed::Keys(KeyRange { key, end: range_end }), 1)
            };
            let watch = Watch::start(group, self.feeds.clone(), feed.clone(), from).await?;
            Ok(stream(watch, reads, move |changes| vec![batch(changes, &feed)]))
        };
        self.rpc.serve(META, as_watch(request), here, there!(RelayClient.follow, 1)).await
    }

    fn describe_port(&self) -> Description {
        Description { url: self.etcd_url.get().cloned() }
    }

    /// The URL of a member's etcd port.
    pub(super) async fn etcd_url_of(&self, node: u64) -> Option<String> {
        let here = |_| async { Ok(self.describe_port()) };
        self.rpc
            .serve_on(node, Request::new(Empty {}), here, there!(RelayClient.describe))
            .await
            .ok()?
            .into_inner()
            .url
    }
}

async fn run(group: Group, call: Call, can_wait: bool) -> Result<Outcome, Status> {
    if !call.writes()
        && let Some(request) = call.request.clone()
        && let Some(outcome) = read(&group, move |state| state.kv(&request)).await?
    {
        return Ok(outcome);
    }
    match judge(group.submit_as(Command::Kv(Box::new(call)), can_wait).await.map_err(failed)?)? {
        Reply::Kv(outcome) => Ok(*outcome),
        reply => Err(unexpected(&reply)),
    }
}

fn batch(changes: Changes, feed: &Feed) -> Batch {
    let mut events = Vec::new();
    for event in &changes.events {
        if let Change::Keys(keys) = &event.change {
            events.extend(keys.events.iter().filter(|event| feed.wants_key(event.key())).cloned());
        }
    }
    Batch { events, next: changes.next }
}
