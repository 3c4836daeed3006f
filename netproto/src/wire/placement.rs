//! Client calls for the placement of groups on nodes.

use super::{
    Client, ClientError,
    client::OnSilence,
    v1::{
        GetPlacementRequest, PlacementMode, PlacementStatus, SetPlacementRequest,
        placement_client::PlacementClient,
    },
};

impl Client {
    /// Which nodes hold which groups, and what is moving.
    ///
    /// # Errors
    /// See [`with_members`](Self::with_members).
    pub async fn placement(&self) -> Result<PlacementStatus, ClientError> {
        self.read(|channel| async move {
            Ok(PlacementClient::new(channel).get_placement(GetPlacementRequest {}).await?.into_inner())
        })
        .await
    }

    /// Sets the placement mode, without waiting for the groups to move.
    ///
    /// # Errors
    /// See [`with_members`](Self::with_members).
    pub async fn set_placement(&self, mode: PlacementMode) -> Result<PlacementStatus, ClientError> {
        self.with_meta(OnSilence::Wait, |channel| async move {
            PlacementClient::new(channel)
                .set_placement(SetPlacementRequest { mode: mode.into(), groups: 0 })
                .await
        })
        .await
    }
}
