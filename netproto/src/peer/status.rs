//! Converts between peer errors and gRPC statuses.

use std::error::Error;

use tonic::{Code, Status};

use super::bounds::MAX_REASON;
use super::frame::FrameError;
use super::link::SendError;
use super::{NodeNumber, PeerError};

/// A permanent rejection.
pub(super) fn refused(reason: &str) -> Status {
    Status::failed_precondition(shortened(reason))
}

/// The request was not processed and may be retried.
pub(super) fn busy(reason: &str) -> Status {
    Status::resource_exhausted(shortened(reason))
}

/// A corrupt or oversized frame.
pub(super) fn unusable(error: FrameError) -> Status {
    match error {
        FrameError::TooLarge(_) => refused(&error.to_string()),
        FrameError::Damaged { .. } => Status::data_loss(error.to_string()),
    }
}

/// Classifies a status that `node` sent or the local transport generated.
pub(super) fn peer_error(node: NodeNumber, status: &Status) -> PeerError {
    if let Some(cause) = status.source() {
        // Generated locally: the connection failed.
        return match cause.downcast_ref::<SendError>() {
            Some(SendError::Unsent(detail)) => PeerError::Unreachable { node, detail: detail.clone() },
            Some(SendError::Refused(detail)) => PeerError::Refused { node, detail: detail.clone() },
            Some(SendError::Broken(detail)) => PeerError::Lost { node, detail: detail.clone() },
            None => PeerError::Lost { node, detail: chain(cause) },
        };
    }
    let detail = status.message().to_owned();
    match status.code() {
        Code::FailedPrecondition | Code::PermissionDenied | Code::Unauthenticated => {
            PeerError::Refused { node, detail }
        }
        Code::Unimplemented => PeerError::Refused {
            node,
            detail: "the server at that address is not a Dolomedes node".to_owned(),
        },
        Code::ResourceExhausted => PeerError::Unreachable { node, detail },
        _ => PeerError::Lost { node, detail },
    }
}

/// An error with its causes.
pub(super) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.ends_with(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}

/// Truncates a message to fit a header.
fn shortened(reason: &str) -> &str {
    &reason[..reason.floor_char_boundary(MAX_REASON)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reason_is_cut_between_characters() {
        let reason = "ä".repeat(MAX_REASON);
        let status = refused(&format!("x{reason}"));
        assert!(status.message().len() <= MAX_REASON && status.message().ends_with('ä'));
    }

    #[test]
    fn statuses_mean_what_the_protocol_says() {
        let lost = |detail: &str| PeerError::Lost { node: 3, detail: detail.to_owned() };
        let refusal = |detail: &str| PeerError::Refused { node: 3, detail: detail.to_owned() };
        for (status, expected) in [
            (refused("no"), refusal("no")),
            (busy("later"), PeerError::Unreachable { node: 3, detail: "later".to_owned() }),
            (Status::data_loss("bits"), lost("bits")),
            (Status::internal("gone"), lost("gone")),
            (Status::cancelled("gone"), lost("gone")),
            (Status::unimplemented(""), refusal("the server at that address is not a Dolomedes node")),
        ] {
            assert_eq!(peer_error(3, &status), expected);
        }
    }
}
