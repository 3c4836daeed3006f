//! Client calls for membership, leadership and tokens.

use tonic::{Response, Status};

use super::{
    Client, ClientError, Connection,
    v1::{self, cluster_client::ClusterClient},
};

impl Client {
    async fn cluster<Q: Clone, T, F>(
        &self,
        request: Q,
        call: impl Fn(ClusterClient<Connection>, Q) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let answered = self.with_members(|channel| call(ClusterClient::new(channel), request.clone())).await;
        answered.map(Response::into_inner)
    }

    /// Returns the members, voters and leaders.
    ///
    /// # Errors
    /// See [`with_members`](Self::with_members).
    pub async fn status(&self) -> Result<v1::StatusReply, ClientError> {
        let request = v1::StatusRequest { local: false };
        self.read(|to| async move { ClusterClient::new(to).status(request).await })
            .await
            .map(Response::into_inner)
    }

    /// Returns one member's local view, which works without a leader but may be stale.
    pub async fn status_seen_by_member(&self) -> Result<v1::StatusReply, ClientError> {
        let request = v1::StatusRequest { local: true };
        self.cluster(request, |mut client, request| async move { client.status(request).await }).await
    }

    /// Assigns an id to a new node. Idempotent for the same uuid.
    pub async fn enrol(&self, request: v1::EnrolRequest) -> Result<v1::EnrolReply, ClientError> {
        self.cluster(request, |mut client, request| async move { client.enrol(request).await }).await
    }

    /// Creates a token. Only its hash is sent to the cluster.
    pub async fn create_token(&self, request: v1::CreateTokenRequest) -> Result<(), ClientError> {
        self.cluster(request, |mut client, request| async move { client.create_token(request).await })
            .await
            .map(drop)
    }

    /// Lists the valid tokens.
    pub async fn list_tokens(&self) -> Result<Vec<v1::TokenInfo>, ClientError> {
        let request = v1::ListTokensRequest {};
        let reply = self
            .cluster(request, |mut client, request| async move { client.list_tokens(request).await })
            .await?;
        Ok(reply.tokens)
    }

    /// Revokes a token, with effect within two seconds.
    pub async fn revoke_token(&self, hash: [u8; 32]) -> Result<(), ClientError> {
        let request = v1::RevokeTokenRequest { hash: hash.to_vec().into() };
        self.cluster(request, |mut client, request| async move { client.revoke_token(request).await })
            .await
            .map(drop)
    }

    /// Removes a node permanently. Returns how many pages are requeued because only that node had their records; none if
    /// they are `exported`.
    pub async fn remove_node(&self, node: u64, exported: bool) -> Result<u64, ClientError> {
        let request = v1::RemoveNodeRequest { node, exported };
        let reply = self
            .cluster(request, |mut client, request| async move { client.remove_node(request).await })
            .await?;
        Ok(reply.recalled)
    }

    /// Moves a node's leaderships, hosts and votes to other nodes, or ends such a drain.
    pub async fn drain_node(&self, request: v1::DrainNodeRequest) -> Result<(), ClientError> {
        self.cluster(request, |mut client, request| async move { client.drain_node(request).await })
            .await
            .map(drop)
    }

    /// Transfers a group's leadership to another voter.
    pub async fn transfer_leader(&self, group: u32, to: u64) -> Result<(), ClientError> {
        let request = v1::TransferLeaderRequest { group, to };
        self.cluster(request, |mut client, request| async move { client.transfer_leader(request).await })
            .await
            .map(drop)
    }

    /// Creates an access token that is limited to `role`.
    pub async fn create_role_token(
        &self,
        token: v1::CreateTokenRequest,
        role: v1::AccessRole,
    ) -> Result<(), ClientError> {
        let request = v1::CreateRoleTokenRequest { token: Some(token), role: role.into() };
        self.cluster(request, |mut client, request| async move { client.create_role_token(request).await })
            .await
            .map(drop)
    }
}
