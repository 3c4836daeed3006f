//! Load measurements of this node's running crawls, for autoscaling.

use std::{collections::BTreeMap, time::Duration};

use dolomedes_crawl::crawl::{Stats, Watch};
use dolomedes_netproto::wire::v1;

use super::Supervisor;

/// Latency and request rate are measured over this long.
const WINDOW: Duration = Duration::from_secs(30);

impl Supervisor {
    pub(crate) fn load(&self) -> Vec<v1::JobLoad> {
        let table = self.table.lock();
        let mut jobs = BTreeMap::<&str, Vec<&Watch>>::new();
        for entry in table.values().filter(|entry| entry.working.is_some()) {
            jobs.entry(entry.name.job()).or_default().push(&entry.watch);
        }
        let loads = jobs.into_iter().filter_map(|(name, mut runs)| {
            // A run that only delivers has no requests. Shards share their activity.
            runs.retain(|run| run.activity().p95_ms(WINDOW).is_some());
            let activity = runs.first()?.activity();
            Some(v1::JobLoad {
                name: name.to_owned(),
                p95_ms: activity.p95_ms(WINDOW)?,
                requests_per_second: activity.requests_per_second(WINDOW),
                concurrency: runs.iter().map(|run| Stats::get(&run.stats.limit)).sum(),
                weight: runs.iter().map(|run| Stats::get(&run.stats.weight) as f64 / 100.0).sum::<f64>()
                    / runs.len() as f64,
            })
        });
        loads.collect()
    }
}
