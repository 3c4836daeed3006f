//! The missing records of a job that one of its rounds writes again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What the round [`History::loss_round`](dolomedes_crawl::config::History::loss_round) makes up for. It is stored with the job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Losses {
    /// For each part with a hole, its last sequence number.
    pub parts: BTreeMap<String, u64>,
    /// Whether a restore has left out records of earlier rounds. Their parts are not known any more.
    pub in_restore: bool,
}

impl Losses {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Those of a restore.
    pub(crate) fn of_restore(in_restore: bool) -> Self {
        Self { in_restore, ..Self::default() }
    }
}
