//! The clients of the etcd ports. Each call goes to a random node, whether or not that is up. Only the calls that take a lock stay with one node.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use dolomedes_netproto::wire::ClientError;
use dolomedes_raft::command::kv::{
    self, Compare, LeaseGrantRequest, Op, PutRequest, RangeRequest, TxnRequest, TxnResponse,
    compare::{Operand, Target},
};
use dolomedes_server::api::etcd::wire::{
    LeaseId, LockRequest, UnlockRequest, WatchCreateRequest, WatchRequest, kv_client::KvClient,
    lease_client::LeaseClient, lock_client::LockClient, watch_client::WatchClient, watch_request,
};
use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;
use tonic::{
    Response, Status,
    transport::{Channel, Endpoint},
};

use super::{
    ClientHistory, Kind, Shared,
    registers::{END, bytes_of, name, value_of},
};
use crate::history::{locks::Guarded, watch::Change};

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(50);
/// In seconds. A lease is for one turn, and gets no keepalive. It must outlast the wait for the lock, also if commits are slow.
const LEASE_TTL: i64 = 10;

#[derive(Clone)]
pub(super) struct Ports(Vec<Channel>);

/// After a failure it pauses, so that a node that is down does not fill the history with unknown outcomes.
async fn answer<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Option<T> {
    let answer = call.await.ok();
    if answer.is_none() {
        sleep(PAUSE).await;
    }
    answer.map(Response::into_inner)
}

fn equals(key: Bytes, target: Target, operand: Operand) -> Compare {
    Compare { key, target: target.into(), operand: Some(operand), ..Compare::default() }
}

impl Ports {
    pub(super) fn new(addresses: &[String]) -> Option<Self> {
        let endpoints =
            addresses.iter().filter_map(|address| Endpoint::from_shared(format!("http://{address}")).ok());
        let channels =
            Vec::from_iter(endpoints.map(|endpoint| endpoint.timeout(CALL_TIMEOUT).connect_lazy()));
        (!channels.is_empty()).then_some(Self(channels))
    }

    /// The history that the ports can watch begins with the first call.
    pub(super) async fn open_history(&self) -> Result<(), ClientError> {
        let request = RangeRequest { key: END.into(), ..RangeRequest::default() };
        KvClient::new(self.any()).range(request).await.map(drop).map_err(ClientError::Refused)
    }

    fn any(&self) -> Channel {
        self.0[fastrand::usize(..self.0.len())].clone()
    }

    async fn range(&self, key: Bytes) -> Option<Option<kv::KeyValue>> {
        Some(
            answer(KvClient::new(self.any()).range(RangeRequest { key, ..RangeRequest::default() }))
                .await?
                .kvs
                .pop(),
        )
    }

    /// The outer `None` is a read that has failed.
    pub(super) async fn get(&self, key: &str) -> Option<Option<u64>> {
        Some(self.range(key.to_owned().into()).await?.map(|kv| value_of(&kv.value)))
    }

    /// Returns the revision if the key had the `expected` value. The outer `None` is an unknown outcome.
    pub(super) async fn set(&self, key: &str, value: u64, expected: Option<u64>) -> Option<Option<u64>> {
        let key = Bytes::from(key.to_owned());
        let compare =
            expected.map(|value| equals(key.clone(), Target::Value, Operand::Value(bytes_of(value))));
        self.put_if(compare, key, value).await
    }

    async fn put_if(&self, compare: Option<Compare>, key: Bytes, value: u64) -> Option<Option<u64>> {
        let put = Op::Put(PutRequest { key, value: bytes_of(value), ..PutRequest::default() });
        let txn =
            TxnRequest { compare: Vec::from_iter(compare), success: vec![put.into()], failure: Vec::new() };
        let TxnResponse { header, succeeded, .. } = answer(KvClient::new(self.any()).txn(txn)).await?;
        Some(header.filter(|_| succeeded).map(|header| header.revision))
    }
}

/// Takes the lock again and again. The revision that created a holder's key is its fencing token.
pub(super) async fn hold(
    shared: Arc<Shared>,
    ports: Ports,
    client: u32,
) -> Result<ClientHistory, ClientError> {
    let mut writes = Vec::new();
    while !shared.stopped() {
        let grant = LeaseGrantRequest { ttl: LEASE_TTL, id: 0 };
        // With a node down, a new choice for each call would leave most turns unfinished, and their keys in the line.
        let node = Ports(vec![ports.any()]);
        let Some(lease) = answer(LeaseClient::new(node.any()).lease_grant(grant)).await else { continue };
        take_turn(&shared, [&node, &ports], client, lease.id, &mut writes).await;
        answer(LeaseClient::new(node.any()).lease_revoke(LeaseId { id: lease.id })).await;
        sleep(shared.think_time).await;
    }
    Ok(ClientHistory::EtcdLocks(writes))
}

async fn take_turn(
    shared: &Shared,
    [node, ports]: [&Ports; 2],
    client: u32,
    lease: u64,
    writes: &mut Vec<Guarded>,
) -> Option<()> {
    let request = LockRequest { name: format!("{}-lock", shared.name).into(), lease };
    let key = answer(LockClient::new(node.any()).lock(request)).await?.key;
    let fence = node.range(key.clone()).await??.create_revision;

    for late in [false, false, true] {
        if late {
            answer(LockClient::new(ports.any()).unlock(UnlockRequest { key: key.clone() })).await?;
        }
        let is_held = equals(key.clone(), Target::Create, Operand::CreateRevision(fence.cast_signed()));
        let asked = shared.now();
        let version =
            ports.put_if(Some(is_held), format!("{}-guarded", shared.name).into(), fence).await.flatten();
        let span = shared.span(asked);
        if version.is_some() {
            shared.note(span.ended, Kind::EtcdGuarded);
        }
        writes.push(Guarded { client, fence, late, version, span });
    }
    Some(())
}

/// Collects the changes from revision `from` on until the [`END`] key is written, and resumes as etcd's clients do.
pub(super) async fn follow(
    shared: Arc<Shared>,
    ports: Ports,
    from: u64,
) -> Result<ClientHistory, ClientError> {
    let mut watched = Vec::<Change>::new();
    loop {
        let create = WatchCreateRequest {
            key: name(&shared, "").into(),
            range_end: format!("{}0", shared.name).into(),
            start_revision: watched.last().map_or(from, |change| change.revision + 1).cast_signed(),
            ..WatchCreateRequest::default()
        };
        let requests = stream::iter([WatchRequest { request: Some(watch_request::Request::Create(create)) }]);
        let Some(mut responses) = answer(WatchClient::new(ports.any()).watch(requests)).await else {
            continue;
        };

        while let Some(Ok(response)) = responses.next().await {
            if response.canceled {
                return Err(ClientError::Refused(Status::out_of_range(format!(
                    "a watch was cancelled: {response:?}"
                ))));
            }
            for kv in response.events.into_iter().filter_map(|event| event.kv) {
                if kv.key.ends_with(END.as_bytes()) {
                    return Ok(ClientHistory::Watch(watched));
                }
                let key = String::from_utf8_lossy(&kv.key).into_owned();
                watched.push(Change { revision: kv.mod_revision, key, value: value_of(&kv.value) });
            }
        }
    }
}
