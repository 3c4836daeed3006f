//! The lines below the summary, in `cluster health` and on the dashboard. A core.

use std::fmt;

use dolomedes_netproto::wire::v1;
use serde::Serialize;

use super::{
    DEGRADED, placement,
    problems::{concerns_cluster, describe, describe_snapshots},
    tolerance::{self, failures_tolerated, voters},
};

/// One line.
#[derive(Serialize)]
pub struct Note {
    /// Whether an operator should act on it.
    is_warning: bool,
    text: String,
}

impl Note {
    pub(super) fn fact(text: String) -> Self {
        Self { is_warning: false, text }
    }

    pub(super) fn warning(text: String) -> Self {
        Self { is_warning: true, text }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_warning { "warning: " } else { "" }, self.text)
    }
}

/// The weakest group is named if the cluster is degraded, or if it survives fewer than `survives` failures.
pub fn notes(
    health: &v1::HealthReply,
    report: &v1::ProblemReport,
    placed: Option<&v1::PlacementStatus>,
    survives: usize,
) -> Vec<Note> {
    let mut notes = Vec::new();
    let tolerated = |group: &v1::GroupHealth| (failures_tolerated(voters(group), &health.nodes), group.group);
    if let Some((Some(least), group)) = health.groups.iter().map(tolerated).min()
        && (least < survives || health.summary.starts_with(DEGRADED))
    {
        notes.push(Note::fact(format!("group {group} {}", tolerance::describe(least))));
    }

    notes.extend(placed.into_iter().flat_map(placement::notes));
    for problem in report.problems.iter().filter(|problem| concerns_cluster(problem)) {
        notes.push(Note::warning(match problem.job.as_str() {
            "" => describe(problem),
            job => format!("job {job}: {}", describe(problem)),
        }));
    }
    notes.extend(report.snapshots.map(describe_snapshots).map(Note::fact));
    notes
}
