//! Client calls for the cluster's certificate authority.

use super::{
    Client, ClientError,
    v1::{CaStatus, GetCaRequest, RotateCaRequest, authority_client::AuthorityClient},
};

impl Client {
    /// The cluster's CA, and the progress of its rotation.
    ///
    /// # Errors
    /// See [`with_members`](Self::with_members).
    pub async fn ca_status(&self) -> Result<CaStatus, ClientError> {
        self.with_meta(super::client::OnSilence::Wait, |channel| async move {
            AuthorityClient::new(channel).get_ca(GetCaRequest {}).await
        })
        .await
    }

    /// Starts a rotation of the CA, or continues a prepared one, without waiting for its end.
    ///
    /// # Errors
    /// See [`with_members`](Self::with_members).
    pub async fn rotate_ca(&self, request: RotateCaRequest) -> Result<CaStatus, ClientError> {
        let request = &request;
        self.with_meta(super::client::OnSilence::Wait, |channel| async move {
            AuthorityClient::new(channel).rotate_ca(request.clone()).await
        })
        .await
    }
}
