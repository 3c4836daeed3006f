//! Passes a call on to the node that has to execute it, unchanged and at most once.

use std::{
    collections::HashMap,
    error::Error as _,
    future::Future,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use dolomedes_netproto::{
    peer::Security,
    wire::{CALLING_NODE, LEADER, may_have_happened},
};
use dolomedes_raft::{
    cluster::{ClusterNode, VersionError},
    group::Group,
};
use futures_util::{
    FutureExt as _,
    future::{Either, select},
};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Request, Response, Status,
    metadata::{MetadataMap, MetadataValue},
    transport::Channel,
};

use super::Answer;
use crate::service::LEADER_TIMEOUT;

/// Marks a forwarded call, which is not forwarded again.
pub(crate) const FORWARDED: &str = "dolomedes-passed-on";
/// Time for every node to learn of a new member.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The largest reply of another node: a batch of blocks that ends with the longest line.
pub(crate) const MAX_FORWARDED_BYTES: usize = 576 << 20;

/// The closure that makes a call on another node. With a number, it relays a stream and buffers that many messages.
/// Its future is boxed, so that calls served locally do not carry its size.
macro_rules! there {
    ($client:ident.$method:ident $(, $ahead:expr)?) => {
        |channel, request| Box::pin(async move {
            let mut client = $client::new(channel).max_decoding_message_size($crate::rpc::MAX_FORWARDED_BYTES);
            let reply = client.$method(request).await?;
            $(let reply = tonic::Response::new($crate::rpc::pass_stream_on(reply.into_inner(), $ahead));)?
            Ok(reply)
        })
    };
}
pub(crate) use there;

/// This node's connections to the gRPC services of the others.
pub(crate) struct Forwarder {
    node: Arc<ClusterNode>,
    channels: Mutex<HashMap<(u64, Traffic), (String, Channel)>>,
    pub security: Security,
}

/// Each kind has a connection of its own, so that calls do not wait behind transfers.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Traffic {
    Calls,
    Bulk,
    /// A client that does not read uses up the flow-control window of their connection.
    Watches,
}

/// Where a call for a group is executed.
enum Route {
    Here(Group),
    Leader { node: u64, address: String, channel: Channel },
}

impl Forwarder {
    pub(crate) fn new(node: Arc<ClusterNode>, security: Security) -> Self {
        Self { node, channels: Mutex::default(), security }
    }

    /// Executes a call locally if this node leads `group`, or forwards it to the leader. The request may have its [`Traffic`] as an extension.
    pub(crate) async fn serve<Q, T, L, P>(
        &self,
        group: u32,
        mut request: Request<Q>,
        here: impl FnOnce(Group, Q) -> L,
        there: impl FnOnce(Channel, Request<Q>) -> P,
    ) -> Answer<T>
    where
        L: Future<Output = Result<T, Status>>,
        P: Future<Output = Answer<T>>,
    {
        let traffic = request.extensions().get().copied().unwrap_or(Traffic::Calls);
        let (leader, address, channel) =
            match self.route(group, request.metadata_mut(), traffic).boxed().await? {
                Route::Here(own) => return here(own, request.into_inner()).await.map(Response::new),
                Route::Leader { node, address, channel } => (node, address, channel),
            };

        let mut answer =
            match select(pin!(there(channel, request)), self.replaced(group, leader).boxed()).await {
                Either::Left((answer, _)) => answer.map_err(|status| forwarding_error(status, leader))?,
                Either::Right((status, _)) => return Err(status),
            };
        // Lets the client call the leader directly next time.
        if let Ok(address) = address.parse() {
            answer.metadata_mut().insert(LEADER, address);
        }
        Ok(answer)
    }

    /// The part of [`Self::serve`] that is compiled once for all calls.
    async fn route(&self, group: u32, metadata: &mut MetadataMap, traffic: Traffic) -> Result<Route, Status> {
        let own = self.node.number();
        let node = tokio::time::timeout(self.node.extend(LEADER_TIMEOUT), self.node.known_leader(group))
            .await
            .map_err(|_| Status::unavailable(format!("group {group} has no leader; try again")))?;
        if node == own {
            let group = self.node.group(group).ok_or_else(|| Status::unavailable("this node is stopping"))?;
            return Ok(Route::Here(group));
        }
        if metadata.contains_key(FORWARDED) {
            return Err(Status::unavailable(format!("node {own} does not lead group {group}")));
        }

        let Some(address) = self.node.address(node) else {
            let text = format!("the address of node {node}, which leads group {group}, is not known yet");
            return Err(Status::unavailable(text));
        };
        self.vouch(metadata);
        Ok(Route::Leader { node, channel: self.channel(node, &address, traffic)?, address })
    }

    async fn replaced(&self, group: u32, leader: u64) -> Status {
        self.node.leader_replaced(group, leader).await;
        Status::unknown(format!("node {leader} did not respond and no longer leads group {group}"))
    }

    /// Executes a call locally if this is `node`, or forwards it there. The request may have its [`Traffic`] as an extension.
    pub(crate) async fn serve_on<Q, T, L, P>(
        &self,
        node: u64,
        mut request: Request<Q>,
        here: impl FnOnce(Q) -> L,
        there: impl FnOnce(Channel, Request<Q>) -> P,
    ) -> Answer<T>
    where
        L: Future<Output = Result<T, Status>>,
        P: Future<Output = Answer<T>>,
    {
        if node == self.node.number() {
            return here(request.into_inner()).await.map(Response::new);
        }
        let traffic = request.extensions().get().copied().unwrap_or(Traffic::Calls);
        let channel = self.route_to(node, request.metadata_mut(), traffic).boxed().await?;
        there(channel, request).await.map_err(|status| forwarding_error(status, node))
    }

    async fn route_to(
        &self,
        node: u64,
        metadata: &mut MetadataMap,
        traffic: Traffic,
    ) -> Result<Channel, Status> {
        let address = self.address_of(node).await;
        let address = address.ok_or_else(|| Status::not_found(format!("there is no node {node}")))?;
        if metadata.contains_key(FORWARDED) {
            return Err(Status::unavailable(format!("this is node {}, not {node}", self.node.number())));
        }
        self.vouch(metadata);
        self.channel(node, &address, traffic)
    }

    /// Passes a stream on, no faster than `--transfer-rate`.
    pub(crate) fn paced<T: Send + 'static>(
        &self,
        stream: ReceiverStream<T>,
        bytes: fn(&T) -> usize,
    ) -> ReceiverStream<T> {
        let (sender, receiver) = mpsc::channel(1);
        let (peers, mut stream) = (self.node.peers().clone(), stream.into_inner());
        tokio::spawn(async move {
            while let Some(message) = stream.recv().await {
                peers.pace(bytes(&message)).await;
                if sender.send(message).await.is_err() {
                    return;
                }
            }
        });
        ReceiverStream::new(receiver)
    }

    /// Refuses `feature` until every node supports it.
    pub(crate) async fn require(&self, version: u32, feature: &str) -> Result<(), Status> {
        self.node.require_version(version, feature).await.map_err(|error| match error {
            VersionError::Unavailable { .. } => Status::unavailable(error.to_string()),
            _ => Status::failed_precondition(error.to_string()),
        })
    }

    /// A node's address. Waits briefly, because the leader learns of a new member first.
    pub(crate) async fn address_of(&self, node: u64) -> Option<String> {
        let deadline = Instant::now() + self.node.extend(DISCOVERY_TIMEOUT);
        loop {
            let address = self.node.address(node);
            if address.is_some() || Instant::now() > deadline {
                return address;
            }
            tokio::time::sleep(DISCOVERY_TIMEOUT / 20).await;
        }
    }

    /// Marks a call as forwarded. The receiver trusts this node to have authenticated the client.
    pub(crate) fn vouch(&self, metadata: &mut MetadataMap) {
        metadata.insert(FORWARDED, MetadataValue::from(self.node.number()));
        metadata.insert(CALLING_NODE, MetadataValue::from(self.node.number()));
    }

    /// The connection to a node, opened on first use and replaced when its address changes.
    pub(crate) fn channel(&self, node: u64, address: &str, traffic: Traffic) -> Result<Channel, Status> {
        let mut channels = self.channels.lock();
        if let Some((_, channel)) = channels.get(&(node, traffic)).filter(|(known, _)| known == address) {
            return Ok(channel.clone());
        }
        let channel =
            self.node.peers().api_channel(node).ok_or_else(|| {
                Status::unavailable(format!("`{address}` is not an address of node {node}"))
            })?;
        channels.retain(|(member, _), _| self.node.address(*member).is_some());
        channels.insert((node, traffic), (address.to_owned(), channel.clone()));
        Ok(channel)
    }
}

/// Maps the error of a call forwarded to `node` to the status for the client.
fn forwarding_error(status: Status, node: u64) -> Status {
    // A transport error. The client must know that the call may have taken effect.
    if status.source().is_some() && may_have_happened(&status) {
        return Status::unknown(format!("the connection to node {node} broke"));
    }
    status
}

/// Relays another node's stream, buffering `ahead` messages.
pub(crate) fn pass_stream_on<T: Send + 'static>(
    mut stream: tonic::Streaming<T>,
    ahead: usize,
) -> ReceiverStream<Result<T, Status>> {
    let (sender, receiver) = mpsc::channel(ahead);
    tokio::spawn(async move {
        loop {
            let next = tokio::select! {
                next = stream.message() => next,
                () = sender.closed() => return,
            };
            let next = match next {
                Ok(None) => return,
                Ok(Some(message)) => Ok(message),
                // A transport error.
                Err(status) if status.source().is_some() => Err(Status::unavailable(
                    "lost the connection to the node serving this stream; resume on any member",
                )),
                Err(status) => Err(status),
            };
            let last = next.is_err();
            if sender.send(next).await.is_err() || last {
                return;
            }
        }
    });
    ReceiverStream::new(receiver)
}
