//! Why a peer rejects a node, and the text that carries the cause between nodes. Pure.
//!
//! Other releases send and match these texts, so they must not change.

use dolomedes_netproto::peer::{PeerError, VersionMismatch};

/// Precedes the number of a removed node.
const REMOVED: &str = "removed from the cluster: node ";

/// Why a node's request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    /// This node was removed from the cluster.
    Removed(u64),
    /// The disk of this node was rolled back.
    OlderDisk(u64),
    /// The node's binary does not support the cluster version. Holds the error message, which names both versions.
    TooOld(String),
    /// Any other failure, with its error message. A retry may succeed.
    Other(String),
}

impl Rejection {
    /// The cause of `error`, which the node `own` received.
    pub(super) fn from_wire(error: &PeerError, own: u64) -> Self {
        match error {
            PeerError::Refused { detail, .. } if detail.contains(REMOVED) => Self::Removed(own),
            PeerError::Refused { detail, .. } if detail.contains(&Self::OlderDisk(own).into_wire()) => {
                Self::OlderDisk(own)
            }
            _ if VersionMismatch::of(error) == Some(VersionMismatch::SenderTooOld) => {
                Self::TooOld(error.to_string())
            }
            _ => Self::Other(error.to_string()),
        }
    }

    /// The text to send to the rejected node.
    pub(super) fn into_wire(self) -> String {
        match self {
            Self::Removed(node) => format!("{REMOVED}{node}"),
            Self::OlderDisk(node) => format!(
                "node {node} has an older disk than it had: what it acknowledged since is missing, so it must not take part. \
                 Remove it (`dolomedes cluster remove {node}`), and begin with an empty data directory"
            ),
            Self::TooOld(text) | Self::Other(text) => text,
        }
    }
}

/// Whether `message` is the reason with which a member rejects `node` after its removal.
pub fn is_removal(message: &str, node: u64) -> bool {
    message == Rejection::Removed(node).into_wire()
}

#[cfg(test)]
mod tests {
    use super::{Rejection::*, *};

    const NODE_7_REMOVED: &str = "removed from the cluster: node 7";
    const NODE_7_OLDER_DISK: &str = "node 7 has an older disk than it had: what it acknowledged since is missing, so it \
        must not take part. Remove it (`dolomedes cluster remove 7`), and begin with an empty data directory";
    const TOO_OLD: &str = "this binary is too old for this cluster: it supports cluster version 1, and the cluster is at \
        version 2; restart the node with a newer release";

    #[test]
    fn rejections_keep_their_released_text() {
        for (rejection, text) in [
            (Removed(7), NODE_7_REMOVED),
            (OlderDisk(7), NODE_7_OLDER_DISK),
            (TooOld(TOO_OLD.to_owned()), TOO_OLD),
            (Other("it is stopping".to_owned()), "it is stopping"),
        ] {
            assert_eq!(rejection.into_wire(), text);
        }
    }

    #[test]
    fn released_texts_are_classified() {
        let refused = |detail: &str| PeerError::Refused { node: 1, detail: detail.to_owned() };
        let other = |error: PeerError, own| (error.clone(), own, Other(error.to_string()));
        for (error, own, expected) in [
            (refused(NODE_7_REMOVED), 7, Removed(7)),
            (refused(&format!("handshake: {NODE_7_REMOVED}")), 7, Removed(7)),
            (refused(NODE_7_OLDER_DISK), 7, OlderDisk(7)),
            (refused(TOO_OLD), 7, TooOld(refused(TOO_OLD).to_string())),
            other(refused(NODE_7_OLDER_DISK), 8),
            other(refused("protocol version 2 is not known here, only 1"), 7),
            other(refused("node 7 is not known to the cluster"), 7),
            other(PeerError::Lost { node: 1, detail: NODE_7_REMOVED.to_owned() }, 7),
        ] {
            assert_eq!(Rejection::from_wire(&error, own), expected, "{error}");
        }
    }
}
