//! Roles of access tokens, and how a token's role is stored. A core.
//!
//! An admin token is stored under its hash. For any other, a marker replaces the last 8 of the hash's 32 bytes.

use dolomedes_raft::command::TokenHash;

const MARKER_AT: usize = 24;

/// What a caller may do. Each role includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Role {
    /// Inspect, watch and export
    Read,
    /// Also change jobs, queues, locks, the registry and checkpoints
    Write,
    /// Also manage nodes, tokens and snapshots
    Admin,
}

impl Role {
    pub(crate) const ALL: [Self; 3] = [Self::Read, Self::Write, Self::Admin];

    /// The key under which a token of this role is stored.
    pub(crate) fn key(self, mut hash: TokenHash) -> TokenHash {
        match self {
            Self::Read => hash[MARKER_AT..].copy_from_slice(b"role:ro\0"),
            Self::Write => hash[MARKER_AT..].copy_from_slice(b"role:rw\0"),
            Self::Admin => {}
        }
        hash
    }

    /// The role of the token that is stored under `key`.
    pub(crate) fn of_key(key: TokenHash) -> Self {
        [Self::Read, Self::Write].into_iter().find(|role| role.key(key) == key).unwrap_or(Self::Admin)
    }

    /// The role's name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }
}
