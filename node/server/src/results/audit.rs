//! The one comparison of a job's frontier with its results. The frontier remembers pages as written, and so skips what is unchanged.
//! Where their records cannot be read, a later round has to write them again, and until then the verdict has to say so. A core.

use dolomedes_raft::command::shortfalls::Account;
use dolomedes_results::fault::shortfall::Kind;

use super::copies::plan::View;
use crate::jobs::losses::Losses;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Cause {
    /// The nodes that have them do not answer.
    Unavailable(String),
    /// Every copy is damaged. No round helps, because readers cannot pass the damage.
    Damaged(String),
    /// Their node was removed, and their pages were not fetched again.
    Lost,
    /// The operator has said that they are exported.
    SetAside,
}

/// The records of one part that the frontier has accepted, and that cannot be read.
#[derive(Clone, Debug)]
pub(super) struct Hole {
    part: String,
    /// The part's last sequence number.
    upto: u64,
    records: u64,
    cause: Cause,
}

fn name_of(view: &View) -> String {
    let id = view.id();
    format!("{}.{}", id.group, id.origin)
}

impl Hole {
    /// Records that a running writer has yet to write are no hole.
    pub(super) fn of(view: &View) -> Option<Self> {
        let record = &view.record;
        let (end, upto) = match record.end {
            Some(end) => (
                end.sequence,
                [record.requeued, record.lost, record.waived]
                    .into_iter()
                    .fold(end.sequence, u64::saturating_add),
            ),
            None => (view.committed, view.committed),
        };
        let hole =
            |records: u64, cause| Some(Self { part: name_of(view), upto, records: records.max(1), cause });

        if !view.stored.is_empty() && view.stored.iter().all(|copy| !copy.damage.is_empty()) {
            return hole(1, Cause::Damaged(view.faults().join("; ")));
        }
        if view.original().is_none()
            && let Some(gap) = view.gap(false)
        {
            // Without its group, the part's length is unknown, and so is the whole verdict.
            return hole(end.saturating_sub(view.best().written), Cause::Unavailable(gap))
                .filter(|_| end != u64::MAX);
        }
        match (record.lost, record.waived) {
            (0, 0) => None,
            (0, waived) => hole(waived, Cause::SetAside),
            (lost, _) => hole(lost, Cause::Lost),
        }
    }

    /// Whether remote sinks have its records, if they have all up to this sequence number.
    pub(super) fn is_delivered(&self, delivered_upto: u64) -> bool {
        self.upto <= delivered_upto
    }
}

/// The holes of a job at one moment.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    pub(super) holes: Vec<Hole>,
    pub(super) losses: Losses,
    pub(super) loss_round: u64,
    /// The job's current round.
    pub round: u64,
    /// Whether that has visited every URL.
    pub(super) is_finished: bool,
    /// Whether every visit has a record. Then only `gone` lines were lost, which reconciliation writes again.
    pub(super) has_all_records: bool,
}

impl Audit {
    fn is_planned(&self, hole: &Hole) -> bool {
        !matches!(hole.cause, Cause::Damaged(_)) && self.losses.parts.get(&hole.part) >= Some(&hole.upto)
    }

    /// From the start of the repairing round, each page that it cannot write again is a shortfall of its own.
    fn is_covered(&self, hole: &Hole) -> bool {
        self.is_planned(hole) && self.round >= self.loss_round
    }

    /// What the next round has to make up for, unless that is planned already. A job without end waits for a node that is only down.
    pub(crate) fn to_repair(&self, is_continuous: bool) -> Option<Losses> {
        let is_due = |hole: &Hole| match hole.cause {
            Cause::Unavailable(_) => !is_continuous,
            Cause::Damaged(_) => false,
            Cause::Lost | Cause::SetAside => true,
        };
        if !self.holes.iter().any(|hole| is_due(hole) && !self.is_planned(hole)) {
            return None;
        }
        let parts = self.holes.iter().map(|hole| (hole.part.clone(), hole.upto)).collect();
        Some(Losses { parts, in_restore: self.losses.in_restore && self.round < self.loss_round })
    }

    /// Adds to the job's verdict what its results lack.
    pub(crate) fn report(&self, account: &mut Account) {
        const LOST: &str = "records of earlier rounds were lost, so pages and items that have not changed since may be missing";
        for hole in self.holes.iter().filter(|hole| !self.is_covered(hole)) {
            match &hole.cause {
                Cause::Unavailable(cause) => {
                    account.add(hole.records, Kind::RecordsUnavailable.at("", cause))
                }
                Cause::Damaged(cause) => account.add(hole.records, Kind::RecordsDamaged.at("", cause)),
                // In the first round, only records are not fetched again that a later one has replaced.
                Cause::Lost if self.round > 0 && !self.has_all_records => {
                    account.add(hole.records, Kind::RecordsLost.at("", LOST))
                }
                Cause::Lost | Cause::SetAside => {}
            }
        }
        if self.losses.in_restore && self.round < self.loss_round {
            account.add(1, Kind::RecordsLost.at("", LOST));
        }
    }

    /// Whether a whole round has written the current items again since the last loss.
    pub(crate) fn is_repaired(&self) -> bool {
        let has_ended = self.round > self.loss_round || (self.round == self.loss_round && self.is_finished);
        self.loss_round > 0 && has_ended && self.holes.iter().all(|hole| self.is_planned(hole))
    }
}

#[cfg(test)]
mod tests;
