//! How a node gets the credentials for a phase of a rotation.
//!
//! Whoever has the old CA's key can make a certificate for any node number. Certificates and the new key therefore go only to
//! a caller whose TLS key is the one that the node enrolled with.

use std::{sync::Arc, time::Duration};

use dolomedes_netproto::{
    peer::{
        PeerConnection,
        identity::{ClusterCa, fingerprint_of, node_uuid},
    },
    wire::v1::{self, certificates_client::CertificatesClient, certificates_server::Certificates},
};
use dolomedes_raft::{cluster::META, group::Group};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{AuthorityService, Record, Rotation, View, blocking, certify, no_key};
use crate::api::{Answer, there};

/// Timeout of one call to another node.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

#[tonic::async_trait]
impl Certificates for AuthorityService {
    async fn sync_credentials(
        &self,
        request: Request<v1::SyncCredentialsRequest>,
    ) -> Answer<v1::SyncCredentialsReply> {
        // Any node may ask, because the credentials come from the leader.
        caller_key(&request)?;
        self.rotation()?.clone().sync().await.map(Response::new)
    }

    async fn get_credentials(
        &self,
        request: Request<v1::GetCredentialsRequest>,
    ) -> Answer<v1::GetCredentialsReply> {
        let (rotation, key) = (self.rotation()?, caller_key(&request)?);
        rotation.credentials(&rotation.meta()?, &key).await.map(Response::new)
    }

    async fn get_ca_key(&self, request: Request<v1::GetCaKeyRequest>) -> Answer<v1::GetCaKeyReply> {
        let (rotation, key) = (self.rotation()?, caller_key(&request)?);
        let view = View::read_local(&rotation.meta()?, &rotation.authority).await?;
        let caller = enrolled_with(&view, &key)?;
        if !view.record.key_holders.contains(&caller) {
            return Err(Status::failed_precondition(format!(
                "node {caller} is not a member of group {META}"
            )));
        }
        let ca = rotation.authority.signer(&request.get_ref().ca);
        let ca = ca.ok_or_else(|| Status::unavailable("it does not have the key either"))?;
        Ok(Response::new(v1::GetCaKeyReply { key: ca.key().to_owned() }))
    }

    async fn certify_hosts(
        &self,
        request: Request<v1::CertifyHostsRequest>,
    ) -> Answer<v1::CertifyHostsReply> {
        let (rotation, key) = (self.rotation()?, caller_key(&request)?);
        enrolled_with(&View::read_local(&rotation.meta()?, &rotation.authority).await?, &key)?;
        super::hosts::issue(&rotation.authority, request.get_ref()).map(Response::new)
    }
}

fn caller_key<T>(request: &Request<T>) -> Result<Vec<u8>, Status> {
    let key = request.extensions().get::<PeerConnection>().and_then(PeerConnection::public_key);
    key.ok_or_else(|| Status::failed_precondition("this call is for nodes, and needs a node's certificate"))
}

/// The member that enrolled with this public key.
fn enrolled_with(view: &View, key: &[u8]) -> Result<u64, Status> {
    let uuid = node_uuid(key);
    let found = view.nodes.iter().find(|info| info.uuid == uuid).map(|info| info.node);
    found
        .ok_or_else(|| Status::failed_precondition("no member has enrolled with the key of this certificate"))
}

impl Rotation {
    pub(super) fn meta(&self) -> Result<Group, Status> {
        self.api.node.group(META).ok_or_else(|| Status::unavailable("this node is stopping"))
    }

    /// The credentials of the member with this public key. Runs on the leader.
    async fn credentials(&self, group: &Group, key: &[u8]) -> Result<v1::GetCredentialsReply, Status> {
        let view = View::read(group, &self.authority).await?;
        let (node, record) = (enrolled_with(&view, key)?, &view.record);
        let issued = self.authority.signer(record.issuer()).map(|issuer| certify(&issuer, record, node, key));
        let mut key_holders = view.members_of(group);
        key_holders.retain(|node| record.key_holders.contains(node));
        Ok(v1::GetCredentialsReply {
            revision: view.revision,
            record: record.to_bytes().into(),
            certificate: issued.transpose()?.unwrap_or_default(),
            key_holders,
        })
    }

    /// Makes this node's credentials match the leader's record. Cancelling does not interrupt that.
    pub(super) async fn sync(self: Arc<Self>) -> Result<v1::SyncCredentialsReply, Status> {
        let revision = tokio::spawn(async move { self.fetch_and_install().await }).await;
        Ok(v1::SyncCredentialsReply {
            revision: revision.map_err(|_| Status::unavailable("it is stopping"))??,
        })
    }

    async fn fetch_and_install(&self) -> Result<u64, Status> {
        let changing = timeout(self.api.node.extend(CALL_TIMEOUT), self.changing.lock()).await;
        let _changing = changing.map_err(|_| Status::unavailable("it is still changing its credentials"))?;
        let key = self.authority.public_key().map_err(|error| Status::internal(error.to_string()))?;
        let here = |group, _| async move { self.credentials(&group, &key).await };
        let there = there!(CertificatesClient.get_credentials);
        let asking = self.api.rpc.serve(META, Request::new(v1::GetCredentialsRequest {}), here, there);
        let reply = timeout(self.api.node.extend(CALL_TIMEOUT), asking).await;
        let reply =
            reply.map_err(|_| Status::unavailable("it cannot reach the leader of group 0"))??.into_inner();
        let record = Record::from_bytes(&reply.record).map_err(Status::internal)?;

        let holds_key = reply.key_holders.contains(&self.api.node.number());
        if holds_key && self.authority.signer(record.newest()).is_none() {
            let (authority, ca) =
                (self.authority.clone(), self.fetch_key(record.newest(), &reply.key_holders).await?);
            blocking(move || authority.keep_next_key(&ca)).await?;
        }
        let issuer = fingerprint_of(record.issuer()).map_err(|error| Status::internal(error.to_string()))?;
        let chain = match reply.certificate {
            _ if self.authority.knows(&issuer) => None,
            chain if chain.is_empty() => return Err(no_key()),
            chain => Some(chain),
        };
        let (authority, tls, trusted) = (self.authority.clone(), self.tls.clone(), record.trusted());
        let old_connections_closed = blocking(move || authority.install(&tls, &trusted, chain)).await?;
        old_connections_closed.await;
        if record.next.is_none() {
            let authority = self.authority.clone();
            blocking(move || authority.settle_keys()).await?;
        }
        Ok(reply.revision)
    }

    /// Asks all other `holders` for the key of a CA, and takes the first that arrives.
    async fn fetch_key(&self, certificate: &str, holders: &[u64]) -> Result<ClusterCa, Status> {
        let missing = || Status::unavailable("no member of group 0 gave it the new CA's key");
        let ask = |holder| async move {
            let request = Request::new(v1::GetCaKeyRequest { ca: certificate.to_owned() });
            let there = there!(CertificatesClient.get_ca_key);
            let reply = self.api.rpc.serve_on(holder, request, |_| async { Err(missing()) }, there).await?;
            ClusterCa::from_pem(self.api.node.cluster(), certificate, &reply.get_ref().key)
                .map_err(|_| missing())
        };
        // `holders` includes this node, so it is not empty.
        let first = futures_util::future::select_ok(holders.iter().copied().map(ask).map(Box::pin));
        match timeout(self.api.node.extend(CALL_TIMEOUT), first).await {
            Ok(Ok((ca, _))) => Ok(ca),
            _ => Err(missing()),
        }
    }
}
