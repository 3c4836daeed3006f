//! The client's call for a snapshot.

use tonic::Streaming;

use super::{
    Client, ClientError,
    v1::{SnapshotPart, TakeRequest, snapshots_client::SnapshotsClient},
};

/// Maximum message size: one chunk of rows.
const MESSAGE_BYTES: usize = 8 << 20;

impl Client {
    /// Streams a consistent snapshot of the cluster. It is incomplete unless it finishes with `End`.
    ///
    /// # Errors
    /// See [`with_members`](Self::with_members).
    pub async fn take_snapshot(&self) -> Result<Streaming<SnapshotPart>, ClientError> {
        let taken = self.with_members(|channel| async move {
            SnapshotsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES).take(TakeRequest {}).await
        });
        taken.await.map(tonic::Response::into_inner)
    }

    /// The answering member's own replica. Works without a quorum, but may be stale.
    pub async fn take_local_snapshot(&self) -> Result<Streaming<SnapshotPart>, ClientError> {
        let taken = self.with_members(|channel| async move {
            SnapshotsClient::new(channel)
                .max_decoding_message_size(MESSAGE_BYTES)
                .take_local(TakeRequest {})
                .await
        });
        taken.await.map(tonic::Response::into_inner)
    }
}
