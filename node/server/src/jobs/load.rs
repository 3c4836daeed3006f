//! Load measurements of this node's running crawls, for autoscaling.

use std::time::Duration;

use dolomedes_crawl::crawl::Stats;
use dolomedes_netproto::wire::v1;

use super::Jobs;

/// Latency and request rate are measured over this long.
const WINDOW: Duration = Duration::from_secs(30);

impl Jobs {
    pub(crate) fn load(&self) -> Vec<v1::JobLoad> {
        let table = self.table();
        let loads = table.values().filter(|entry| entry.working.is_some()).filter_map(|entry| {
            let activity = entry.watch.activity();
            Some(v1::JobLoad {
                name: entry.name.clone(),
                p95_ms: activity.p95_ms(WINDOW)?,
                requests_per_second: activity.requests_per_second(WINDOW),
                concurrency: Stats::get(&entry.watch.stats.limit),
                weight: Stats::get(&entry.watch.stats.weight) as f64 / 100.0,
            })
        });
        loads.collect()
    }
}
