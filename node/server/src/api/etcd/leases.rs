//! The Lease service. A lease is a session.

use dolomedes_raft::command::kv::{self, Empty, LeaseGrantRequest, LeaseTimeToLiveRequest};
use futures_util::StreamExt as _;
use tonic::{Request, Response, Status, Streaming};

use super::{
    Caller, Etcd,
    auth::Replies,
    wire::{
        HeaderResponse, LeaseId, LeaseLeasesResponse, LeaseResponse, LeaseTimeToLiveResponse,
        lease_server::Lease,
    },
};
use crate::api::Answer;

/// Keepalives of one stream that are in flight, and so can share a log entry.
const KEEPALIVES: usize = 256;

impl Etcd {
    /// A lease that has ended has a TTL of 0.
    async fn keep_alive(&self, caller: &Caller, id: u64) -> Result<LeaseResponse, Status> {
        let renew = || self.run(caller, kv::Request::KeepAlive(id));
        // It is safe to repeat after a change of leader.
        let outcome = match renew().await {
            Err(status) if super::errors::is_leader_failure(&status) => renew().await?,
            outcome => outcome?,
        };
        let ttl = outcome.leases.first().map_or(0, |lease| lease.ttl);
        Ok(LeaseResponse { header: self.header(outcome.revision), id, ttl })
    }
}

#[tonic::async_trait]
impl Lease for Etcd {
    async fn lease_grant(&self, request: Request<LeaseGrantRequest>) -> Answer<LeaseResponse> {
        let (caller, request) = Caller::of(request);
        let mut outcome = self.run(&caller, kv::Request::Grant(request)).await?;
        let kv::Lease { id, ttl, .. } = outcome.leases.pop().unwrap_or_default();
        Ok(Response::new(LeaseResponse { header: self.header(outcome.revision), id, ttl }))
    }

    async fn lease_revoke(&self, request: Request<LeaseId>) -> Answer<HeaderResponse> {
        let (caller, LeaseId { id }) = Caller::of(request);
        let outcome = self.run(&caller, kv::Request::Revoke(id)).await?;
        Ok(Response::new(HeaderResponse { header: self.header(outcome.revision) }))
    }

    type LeaseKeepAliveStream = Replies<LeaseResponse>;

    async fn lease_keep_alive(&self, request: Request<Streaming<LeaseId>>) -> Answer<Replies<LeaseResponse>> {
        let (caller, requests) = Caller::of(request);
        self.stream(caller, |etcd, caller, replies| async move {
            let (etcd, caller) = (&etcd, &caller);
            let renew =
                |request: Result<LeaseId, Status>| async move { etcd.keep_alive(caller, request?.id).await };
            let mut renewed = requests.map(renew).buffered(KEEPALIVES);
            while let Some(reply) = renewed.next().await {
                let _ = replies.send(Ok(reply?)).await;
            }
            Ok(())
        })
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Answer<LeaseTimeToLiveResponse> {
        let (caller, request) = Caller::of(request);
        let mut outcome = self.run(&caller, kv::Request::TimeToLive(request)).await?;
        let ended = kv::Lease { id: request.id, left: -1, ..kv::Lease::default() };
        let kv::Lease { id, ttl: granted_ttl, left: ttl, keys } = outcome.leases.pop().unwrap_or(ended);
        Ok(Response::new(LeaseTimeToLiveResponse {
            header: self.header(outcome.revision),
            id,
            ttl,
            granted_ttl,
            keys,
        }))
    }

    async fn lease_leases(&self, request: Request<Empty>) -> Answer<LeaseLeasesResponse> {
        let (caller, request) = Caller::of(request);
        let outcome = self.run(&caller, kv::Request::ListLeases(request)).await?;
        let leases = outcome.leases.iter().map(|lease| LeaseId { id: lease.id }).collect();
        Ok(Response::new(LeaseLeasesResponse { header: self.header(outcome.revision), leases }))
    }
}
