//! Reads the publication that a reconciliation starts from, and stores the next.

use std::{path::PathBuf, sync::Arc, time::Duration};

use dolomedes_results::publication::{Publication, Recipe};
use dolomedes_sink::sink::Outputs;
use tokio::{task::spawn_blocking, time::sleep};

use super::Reconciler;
use crate::{
    frontier::Frontier,
    publication::{
        checkpoints::{Damaged, Turn},
        files,
    },
};

const POLL: Duration = Duration::from_millis(2);

/// The output of a run.
pub(crate) struct Output {
    pub dir: PathBuf,
    pub sinks: Arc<Outputs>,
    /// See [`Publication::recipe`].
    pub recipe: Recipe,
}

pub(super) struct Publisher<'a> {
    own: &'a Reconciler,
    /// Present for a job.
    turn: Option<Turn>,
}

impl<'a> Publisher<'a> {
    /// Returns the last publication too.
    pub(super) async fn begin(own: &'a Reconciler) -> anyhow::Result<(Self, Publication)> {
        if matches!(own.frontier, Frontier::Embedded(_)) {
            let out = own.output.dir.clone();
            let last = spawn_blocking(move || Publication::open(&out)).await??;
            return Ok((Self { own, turn: None }, last.unwrap_or_default()));
        }

        let turn = Turn::take(&own.frontier, &own.reporter.job).await?;
        let last = match turn.read().await {
            // Any client with write access can spoil a checkpoint, which must not stop the job.
            Err(error) if error.is::<Damaged>() => {
                own.reporter.warn("audits", format!("{error:#}"));
                None
            }
            read => read?,
        };
        Ok((Self { own, turn: Some(turn) }, last.unwrap_or_default()))
    }

    /// Returns the publication as it is stored, unless another node or the user has changed the last one meanwhile.
    pub(super) async fn store(self, mut next: Publication) -> anyhow::Result<Option<Publication>> {
        let Reconciler { frontier, output, worker, .. } = self.own;
        if let Some(turn) = self.turn {
            // An older node would end the next round without moving the marks.
            for site in next.sites.values_mut().filter(|_| !frontier.has_audits()) {
                (site.mark, site.mark_before) = (Some(u64::MAX), Some(u64::MAX));
            }
            if !frontier.has_audits() {
                next.upto = u64::MAX;
                next.timeline = Default::default();
            }
            return Ok(turn.replace(&next).await?.then_some(next));
        }

        // After a crash, readers must not find a part of what was published.
        let last = frontier.judged_upto(*worker).await?.unwrap_or(0);
        while output.sinks.in_files() < last {
            let sinks = output.sinks.clone();
            spawn_blocking(move || sinks.flush()).await??;
            sleep(POLL).await;
        }
        next.recipe = Some(output.recipe.clone());
        let out = output.dir.clone();
        spawn_blocking(move || files::store(&out, &next).map(|()| Some(next))).await?
    }
}
