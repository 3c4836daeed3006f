//! Version negotiation. Each end accepts a range, from the cluster version it knows to the newest its binary supports, and a
//! request is admitted if the two ranges overlap. Pure.

use super::{PeerError, bounds::MAX_CLUSTER_VERSION};

// Other releases send and match these phrases, so they must not change.
const RECEIVER_TOO_OLD: &str = "is not known here, only";
const SENDER_TOO_OLD: &str = "is too old for this cluster";

/// Which end of a refused request needs an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionMismatch {
    /// The cluster version is newer than the sender's binary.
    SenderTooOld,
    /// The request needs a version newer than the receiver's binary.
    ReceiverTooOld,
}

impl VersionMismatch {
    /// The mismatch behind `error`, if it is one.
    pub fn of(error: &PeerError) -> Option<Self> {
        match error {
            PeerError::Refused { detail, .. } if detail.contains(SENDER_TOO_OLD) => Some(Self::SenderTooOld),
            PeerError::Refused { detail, .. } if detail.contains(RECEIVER_TOO_OLD) => {
                Some(Self::ReceiverTooOld)
            }
            _ => None,
        }
    }
}

/// Checks that this binary supports the version that a request needs.
pub(super) fn check_receiver(required: u32) -> Result<(), String> {
    if (1..=MAX_CLUSTER_VERSION).contains(&required) {
        return Ok(());
    }
    Err(format!(
        "protocol version {required} {RECEIVER_TOO_OLD} 1 to {MAX_CLUSTER_VERSION}; upgrade the receiving node"
    ))
}

/// Checks that the sender's binary supports the cluster version.
pub(super) fn check_sender(supported: u32, cluster: u32) -> Result<(), String> {
    if supported >= cluster {
        return Ok(());
    }
    Err(format!(
        "this binary {SENDER_TOO_OLD}: it supports cluster version {supported}, and the cluster is at version \
         {cluster}; restart the node with a newer release"
    ))
}

#[cfg(test)]
mod tests {
    use super::{VersionMismatch::*, *};

    #[test]
    fn a_refusal_tells_which_end_is_too_old() {
        let first_release = "protocol version 2 is not known here, only 1; run the same release on all nodes";
        for (detail, expected) in [
            (check_receiver(MAX_CLUSTER_VERSION + 1).unwrap_err(), Some(ReceiverTooOld)),
            (first_release.to_owned(), Some(ReceiverTooOld)),
            (check_sender(1, 2).unwrap_err(), Some(SenderTooOld)),
            ("node 3 is not known to the cluster".to_owned(), None),
        ] {
            assert_eq!(VersionMismatch::of(&PeerError::Refused { node: 1, detail }), expected);
        }
    }
}
