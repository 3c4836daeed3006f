//! What clients ask about the cluster. A node answers from what it knows, also without a leader.
//!
//! `MemberList` has no client URL for a node that is down or has no etcd port. Without TLS, `etcdctl endpoint status` of release
//! 3.4 needs its endpoints without `http://`. Otherwise it sends an invalid host name, and gets `PROTOCOL_ERROR`.

use std::time::Duration;

use dolomedes_raft::{
    cluster::META,
    command::kv::{self, Call, Empty},
};
use futures_util::{FutureExt as _, future::join_all};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{
    Etcd, errors,
    wire::{
        AlarmRequest, HeaderResponse, Member, MemberListResponse, StatusResponse, cluster_server::Cluster,
        maintenance_server::Maintenance,
    },
};
use crate::{api::Answer, service::read_replica};

/// Clients choose features by it. From this release on, they trust the answer to a request for a watch's progress.
const API_VERSION: &str = "3.5.13";
/// A member that takes longer is left out of the answer, or listed without its URL.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

impl Etcd {
    /// The revision, from the leader if that answers soon, since this node may have no replica. Also the bytes of its replica.
    async fn replica(&self) -> Result<(u64, u64), Status> {
        let (own, bytes) = match &self.0.meta {
            Some(meta) => {
                read_replica(meta, |state| Ok((state.revision()?, state.registry_bytes()?))).await?
            }
            None => (0, 0),
        };
        let api = &self.0.api;
        let asking = api.run_kv(Call { request: Some(kv::Request::Status(Empty {})) }, false);
        match timeout(api.node.extend(MEMBER_TIMEOUT), asking).await {
            Ok(Ok(outcome)) => Ok((outcome.revision, bytes)),
            _ => Ok((own, bytes)),
        }
    }
}

#[tonic::async_trait]
impl Cluster for Etcd {
    async fn member_list(&self, _: Request<Empty>) -> Answer<MemberListResponse> {
        let api = &self.0.api;
        let voters = self.0.meta.as_ref().map_or_default(|meta| meta.metrics().voters);
        let scheme = if api.is_secure() { "https" } else { "http" };
        let members = api.node.members().into_iter().map(async |(id, address)| {
            let url = timeout(api.node.extend(MEMBER_TIMEOUT), api.etcd_url_of(id)).await.ok().flatten();
            // Go's client does not use a learner, but a node that has the port answers every call.
            let is_learner = url.is_none() && !voters.contains(&id);
            Member {
                id,
                name: format!("node-{id}"),
                peer_urls: vec![format!("{scheme}://{address}")],
                client_urls: Vec::from_iter(url),
                is_learner,
            }
        });
        let members = join_all(members).await;
        Ok(Response::new(MemberListResponse { header: self.header(self.replica().await?.0), members }))
    }
}

#[tonic::async_trait]
impl Maintenance for Etcd {
    async fn status(&self, _: Request<Empty>) -> Answer<StatusResponse> {
        let (revision, bytes) = self.replica().await?;
        let leader = self.0.api.node.known_leader(META).now_or_never();
        let metrics = self.0.meta.as_ref().map(|meta| meta.metrics());
        let (raft_term, last, applied) = metrics.map_or_default(|it| (it.term, it.last, it.applied));
        Ok(Response::new(StatusResponse {
            header: self.header(revision),
            version: API_VERSION.to_owned(),
            db_size: bytes,
            db_size_in_use: bytes,
            leader: leader.unwrap_or(0),
            raft_term,
            raft_index: last.unwrap_or(0),
            raft_applied_index: applied.unwrap_or(0),
            errors: Vec::from_iter(leader.is_none().then(|| errors::no_leader().message().to_owned())),
        }))
    }

    /// `etcdctl endpoint health` lists the alarms. There never is one, because a full registry takes writes again by itself.
    async fn alarm(&self, request: Request<AlarmRequest>) -> Answer<HeaderResponse> {
        if request.get_ref().action != 0 {
            return Err(Status::unimplemented("alarms can only be listed"));
        }
        Ok(Response::new(HeaderResponse { header: self.header(self.replica().await?.0) }))
    }
}
