//! Claims the keys of a page's items in the frontier, so that the job has one item for each key in a round.

use dolomedes_items::{Held, Output};
use dolomedes_options::clock::{Clock, rfc3339_ms};
use dolomedes_raft::command::{
    QueueId,
    item_keys::{ClaimKeys, KeyClaim, KeyVerdict, KeyVerdicts, MAX_CLAIMS},
};

use crate::{
    frontier::Frontier,
    stages::{Again, Draft, s1_plan::Plan},
};

pub(crate) struct Keys {
    pub frontier: Frontier,
    pub queue: QueueId,
    pub clock: Clock,
    pub only_changes: bool,
    /// Whether a round may begin before the last has ended.
    pub is_scheduled: bool,
}

impl Keys {
    /// One verdict for each item with a key. Fails if the frontier is closed or the job gone, which ends the run anyway.
    async fn verdicts(&self, plan: &Plan<'_>, items: &[Held]) -> Result<Vec<KeyVerdict>, Again> {
        let mut claims = Vec::new();
        for item in items {
            if let Some(key) = item.key {
                claims.push(KeyClaim { key: key.into(), digest: (!item.is_gone()).then(|| item.digest()) });
            }
        }
        let mut verdicts = Vec::new();
        for claims in claims.chunks(MAX_CLAIMS) {
            let owner = Some(plan.identity.into());
            let claim = ClaimKeys { queue: self.queue, owner, round: plan.round(), claims: claims.to_vec() };
            match self.frontier.claim_keys(claim).await.as_ref().and_then(KeyVerdicts::of) {
                Some(reply) if reply.verdicts.len() == claims.len() => verdicts.extend(reply.verdicts),
                _ => return Err(Again::now("given_back")),
            }
        }
        Ok(verdicts)
    }

    /// Takes the held items out of `output`, and returns those to write. `marks`: each says how it has changed.
    pub(crate) async fn claim(
        &self,
        plan: &Plan<'_>,
        marks: bool,
        output: &mut Output,
    ) -> Result<Vec<Held>, Again> {
        let items = std::mem::take(&mut output.held);
        let mut verdicts = self.verdicts(plan, &items).await?.into_iter();
        // An attempt of an earlier round may have claimed the key without leaving a record.
        let is_unsure = self.is_scheduled && (plan.work.lost > 0 || plan.revisit.granted.lost);
        let mut kept = Vec::with_capacity(items.len());
        for mut item in items {
            let is_wanted = match item.key.and_then(|_| verdicts.next()) {
                None => true,
                Some(verdict) if item.is_gone() => verdict.granted && self.only_changes,
                Some(KeyVerdict { granted: false, .. }) => {
                    output.duplicates.push(item.rule);
                    continue;
                }
                Some(_) if !marks => true,
                Some(verdict) => {
                    // A page whose request began later may just have released the key. `new` must sort after its `gone`.
                    if self.only_changes && verdict.previous.is_none() && plan.round() > 0 {
                        item.set_time(rfc3339_ms(self.clock.now_ms()));
                    }
                    item.compare(verdict.previous.as_deref()) || !self.only_changes || is_unsure
                }
            };
            if is_wanted {
                kept.push(item);
            }
        }
        Ok(kept)
    }

    /// Releases the keys of a page that is gone, and adds the lines that say so.
    pub(crate) async fn release(
        &self,
        plan: &Plan<'_>,
        gone: Vec<Held>,
        draft: &mut Draft,
    ) -> Result<(), Again> {
        let verdicts = self.verdicts(plan, &gone).await?;
        let mut lines = draft.items.to_vec();
        for (item, verdict) in gone.into_iter().zip(verdicts) {
            if verdict.granted && self.only_changes {
                item.append_to(&mut lines);
            }
        }
        draft.items = lines.into();
        Ok(())
    }
}
