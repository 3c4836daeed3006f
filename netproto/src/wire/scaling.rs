//! The client's call for autoscaling.

use super::{
    Client, ClientError,
    v1::{Demand, GetDemandRequest, scaling_client::ScalingClient},
};

impl Client {
    /// The running jobs, and the nodes that are available for them.
    ///
    /// # Errors
    /// See [`with_members`](Self::with_members).
    pub async fn demand(&self) -> Result<Demand, ClientError> {
        self.with_meta(super::client::OnSilence::Wait, |channel| async move {
            ScalingClient::new(channel).get_demand(GetDemandRequest {}).await
        })
        .await
    }
}
