//! A job that delivers to a real ClickHouse server while the server and the nodes are killed. Every page and item must
//! arrive once. The tables do not deduplicate, so a repeated insert shows.

use std::time::Duration;

use dolomedes_tests::{
    clickhouse::ClickHouse,
    cluster::TIMEOUT,
    process::Process,
    shop::{OPTIONS, Shop},
    site::Site,
    wait::{eventually, pause},
};
use serde::Deserialize;

use super::{
    Stop,
    rig::{EventKind, Rig},
};
use crate::invariant::violation;

/// Short batches, so that kills often hit an insert.
const DATABASE: &str = "drill?interval=200ms";
const MAX_OUTAGE_MS: u64 = 1_000;

/// The step `sink-crawl`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SinkCrawl {
    pub(super) pages: usize,
    /// Items per page.
    items: u8,
    /// Each hits the server, a node or both, in turn.
    kills: u8,
}

impl Rig {
    pub(super) fn sink_crawl(&mut self, SinkCrawl { pages, items, kills }: SinkCrawl) -> Result<(), Stop> {
        if ClickHouse::program().is_none() || !self.machines.are_local() {
            return Err(Stop::Unavailable(
                "needs clickhouse-server and a cluster on this machine".to_owned(),
            ));
        }
        let (mut server, site) = (ClickHouse::start(), Site::start());
        let shop = Shop { pages, items: items.into() };
        let (name, seed, sink) =
            (format!("sink-{:08x}", fastrand::u32(..)), shop.install(&site), server.sink(DATABASE));
        let delay = shop.delay_for(2 * usize::from(kills));
        let mut submit = vec!["job", "submit", "--name", &name, "--seed", &seed, "--sink", &sink];
        submit.extend(["--resolve", "*.test=127.0.0.1", "--allow-net", "127.0.0.0/8", "--delay", &delay]);
        submit.extend(OPTIONS);
        self.machines.cluster.command(&submit).expect_code(0);

        let stride = (pages / (usize::from(kills) + 1)).max(1);
        for kill in 0..usize::from(kills) {
            wait_for_requests(&site, (kill * stride + fastrand::usize(1..=stride)).min(pages));
            self.outage((kill % 3 != 1).then_some(&mut server), kill % 3 != 0, site.log().len())?;
        }
        wait_for_requests(&site, pages);
        Process::start(self.machines.cluster.prepared(&["job", "wait", &name]))
            .wait(2 * TIMEOUT)
            .expect_code(0);

        let differences = shop.differences(&server, "drill");
        if differences.is_empty() {
            self.note(
                EventKind::Seen,
                format!("ClickHouse has {pages} pages and {} items, each once", pages * shop.items),
            );
        }
        self.found.extend(differences.into_iter().map(|text| violation("6: each record once", text)));
        Ok(())
    }

    fn outage(
        &mut self,
        mut server: Option<&mut ClickHouse>,
        of_node: bool,
        requests: usize,
    ) -> Result<(), Stop> {
        let running: Vec<u64> =
            self.machines.cluster.nodes.iter().filter(|node| node.runs()).map(|node| node.id).collect();
        let node = fastrand::choice(running).filter(|_| of_node);
        if let Some(server) = &mut server {
            self.note(EventKind::Fault, format!("ClickHouse is killed after {requests} requests"));
            server.kill();
        }
        if let Some(node) = node {
            self.note(EventKind::Fault, format!("node {node} is killed after {requests} requests"));
            self.machines.kill(node)?;
        }
        pause(Duration::from_millis(fastrand::u64(..MAX_OUTAGE_MS)));
        node.map_or(Ok(()), |node| self.machines.start(node))?;
        if let Some(server) = server {
            server.restart();
        }
        self.note(EventKind::Healed, "the killed processes are running again");
        Ok(())
    }
}

/// Waits as long as the crawl makes progress.
fn wait_for_requests(site: &Site, wanted: usize) {
    let mut seen = site.log().len();
    while seen < wanted {
        seen = eventually("the crawl makes progress", TIMEOUT, || {
            Some(site.log().len()).filter(|now| *now > seen).ok_or(seen)
        });
    }
}
