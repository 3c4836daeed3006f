//! Why a request fails.

use dolomedes_raft::{
    command::{Refusal, Revision},
    group::SubmitError,
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The group has not answered. Only after [`SubmitError::Unknown`] may a command have been applied.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Storage(#[from] dolomedes_storage::Error),
    /// Nothing has happened, and another member may answer.
    #[error("{0}")]
    Unavailable(String),
    #[error("too many token lookups are in progress; try again")]
    TooManyLookups,
    /// The caller's token is not valid.
    #[error("{0}")]
    Unauthenticated(String),
    #[error(
        "compacted: changes before revision {oldest} are no longer available, because they are too old or the cluster was \
         restored from a snapshot; read the current state, and watch from after its revision"
    )]
    Compacted { oldest: Revision },
}

impl Error {
    pub(super) fn unavailable(reason: &str) -> Self {
        Self::Unavailable(reason.to_owned())
    }
}
