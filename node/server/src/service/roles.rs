//! Roles of access tokens, and how a token's role is stored. A core.
//!
//! An admin token is stored under its hash. For any other, a marker replaces the last 8 of the hash's 32 bytes. A node that does
//! not know a marker does not find the token.

use dolomedes_raft::command::TokenHash;

const MARKER_AT: usize = 24;

/// What a caller may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Role {
    /// Only put messages into queues and streams
    Produce,
    /// Only take and complete the messages of queues and streams
    Consume,
    /// Only use locks and the registry
    Coordinate,
    /// Inspect, watch and export
    Read,
    /// Also change jobs, queues, streams, locks, the registry and checkpoints
    Write,
    /// Also manage nodes, tokens and snapshots
    Admin,
}

impl Role {
    pub(crate) const ALL: [Self; 6] =
        [Self::Produce, Self::Consume, Self::Coordinate, Self::Read, Self::Write, Self::Admin];

    /// Whether it may do all that `other` may.
    pub fn includes(self, other: Self) -> bool {
        self == other || self == Self::Admin || self == Self::Write && other != Self::Admin
    }

    /// The key under which a token of this role is stored.
    pub(crate) fn key(self, mut hash: TokenHash) -> TokenHash {
        let marker = match self {
            Self::Produce => b"role:qp\0",
            Self::Consume => b"role:qc\0",
            Self::Coordinate => b"role:lr\0",
            Self::Read => b"role:ro\0",
            Self::Write => b"role:rw\0",
            Self::Admin => return hash,
        };
        hash[MARKER_AT..].copy_from_slice(marker);
        hash
    }

    /// The role of the token that is stored under `key`.
    pub(crate) fn of_key(key: TokenHash) -> Self {
        Self::ALL.into_iter().find(|role| role.key(key) == key).unwrap_or(Self::Admin)
    }

    /// The role's name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Produce => "produce",
            Self::Consume => "consume",
            Self::Coordinate => "coordinate",
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }
}
