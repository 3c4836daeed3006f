//! Claims the keys of a page's items in the frontier, so that the job has one item for each key in a round.

use dolomedes_options::clock::rfc3339_ms;
use dolomedes_raft::command::item_keys::{ClaimKeys, KeyClaim, KeyVerdict, KeyVerdicts, MAX_CLAIMS};
use dolomedes_sink::items::{Held, Output};

use super::{Visited, Visitor, changes::Tracking};
use crate::crawl::LeasedTask;

/// The items that a URL had before it lost its page.
pub(crate) struct Release {
    owner: u128,
    round: u64,
    items: Vec<Held>,
}

impl Release {
    pub(super) fn of(tracking: &Tracking, items: Vec<Held>) -> Option<Box<Self>> {
        (!items.is_empty())
            .then(|| Box::new(Self { owner: tracking.identity, round: tracking.round(), items }))
    }
}

impl Visitor {
    /// One verdict for each item with a key. `None` if the frontier is closed or the job gone, which ends the run anyway.
    async fn verdicts(&self, owner: u128, round: u64, items: &[Held]) -> Option<Vec<KeyVerdict>> {
        let claim = |item: &Held| {
            Some(KeyClaim { key: item.key?.into(), digest: (!item.is_gone()).then(|| item.digest()) })
        };
        let (claims, mut verdicts): (Vec<_>, _) = (items.iter().filter_map(claim).collect(), Vec::new());
        for claims in claims.chunks(MAX_CLAIMS) {
            let claim =
                ClaimKeys { queue: self.queue, owner: Some(owner.into()), round, claims: claims.to_vec() };
            let reply = self.frontier.claim_keys(claim).await?;
            verdicts.extend(KeyVerdicts::of(&reply).filter(|it| it.verdicts.len() == claims.len())?.verdicts);
        }
        Some(verdicts)
    }

    /// Takes the held items out of `output`, and returns those to write. `None` if the page must be visited again.
    pub(super) async fn claim(
        &self,
        work: &LeasedTask,
        tracking: &Tracking,
        output: &mut Output,
    ) -> Option<Vec<Held>> {
        let items = std::mem::take(&mut output.held);
        let mut verdicts = self.verdicts(tracking.identity, tracking.round(), &items).await?.into_iter();
        // An attempt of an earlier round may have claimed the key without leaving a record.
        let is_unsure = self.run.every_ms.is_some() && (work.lost > 0 || tracking.is_lost());
        let mut kept = Vec::with_capacity(items.len());
        for mut item in items {
            let is_wanted = match item.key.and_then(|_| verdicts.next()) {
                None => true,
                Some(verdict) if item.is_gone() => verdict.granted && self.run.only_changes,
                Some(KeyVerdict { granted: false, .. }) => {
                    output.duplicates.push(item.rule);
                    continue;
                }
                Some(_) if !self.marks_changes(tracking) => true,
                Some(verdict) => {
                    // A page whose request began later may just have released the key. `new` must sort after its `gone`.
                    if self.run.only_changes && verdict.previous.is_none() && tracking.round() > 0 {
                        item.set_time(rfc3339_ms(self.clock.now_ms()));
                    }
                    item.compare(verdict.previous.as_deref()) || !self.run.only_changes || is_unsure
                }
            };
            kept.extend(is_wanted.then_some(item));
        }
        Some(kept)
    }

    /// Releases the keys of a page that is gone, and adds the lines that say so.
    pub(super) async fn release(&self, mut visited: Visited) -> Visited {
        let Some((gone, record)) = visited.gone.take().zip(visited.record.as_mut()) else { return visited };
        let Some(verdicts) = self.verdicts(gone.owner, gone.round, &gone.items).await else {
            return Visited::given_back();
        };
        let mut lines = record.items.to_vec();
        let released =
            gone.items.into_iter().zip(verdicts).filter(|(_, it)| it.granted && self.run.only_changes);
        released.for_each(|(item, _)| item.append_to(&mut lines));
        record.items = lines.into();
        visited
    }
}
