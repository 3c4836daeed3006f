//! The steps for nodes in distant places.

use dolomedes_netproto::peer::memory::Uplink;
use dolomedes_tests::{cluster::TIMEOUT, wait::eventually};
use serde_json::Value;

use super::{
    Stop,
    plan::Link,
    rig::{EventKind, Rig},
};

impl Rig {
    pub(super) fn set_uplink(&mut self, node: u64, link: &Link) -> Result<(), Stop> {
        self.note(
            EventKind::Seen,
            format!("the link of node {node} adds {} ms in each direction", link.delay.0.as_millis()),
        );
        let end = self.machines.end(Some(node))?;
        self.machines.link_faults(|faults| {
            let uplink = faults.uplinks.entry(end).or_default();
            *uplink = Uplink {
                delay: link.delay.0,
                jitter: link.jitter.map_or_default(|time| time.0),
                rate: u64::from(link.kilobits) * 125,
                ..*uplink
            };
        })
    }

    /// Waits until a node reports pages of some job.
    pub(super) fn has_fetched(&self, node: u64) {
        let ask = |args: &[&str]| {
            serde_json::from_str::<Value>(&self.machines.cluster.command(args).stdout).unwrap_or_default()
        };
        // The others keep the hosts of the jobs that began before it joined.
        eventually("the node fetches pages", 3 * TIMEOUT, || {
            let jobs = ask(&["job", "list", "--json"]);
            for job in jobs.as_array().into_iter().flatten().rev() {
                let shown = ask(&["job", "show", job["name"].as_str().unwrap_or_default(), "--json"]);
                if shown["nodes"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .any(|it| it["node"] == node && it["pages"].as_u64() > Some(0))
                {
                    return Ok(());
                }
            }
            Err(jobs)
        });
        self.note(EventKind::Seen, format!("node {node} has fetched pages"));
    }
}
