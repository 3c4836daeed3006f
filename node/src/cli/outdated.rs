//! The error for a call that the cluster's release does not have.

use dolomedes_netproto::wire::ClientError;

/// Turns UNIMPLEMENTED into advice to upgrade for `feature`.
pub(super) fn explain(feature: &str) -> impl FnOnce(ClientError) -> anyhow::Error {
    move |error| match error {
        ClientError::Refused(status) if status.code() == tonic::Code::Unimplemented => {
            anyhow::anyhow!("this cluster does not support {feature}; upgrade all its nodes")
        }
        error => error.into(),
    }
}
