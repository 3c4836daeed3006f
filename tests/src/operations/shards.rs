//! Jobs with shards on real nodes: a drill with growth and faults, a frozen shard, and the cost per node.

mod cost;
mod drill;
mod freeze;

use std::time::Duration;

use serde_json::Value;

use super::LOOPBACK;
use crate::{
    cluster::Cluster,
    process::{Finished, Process},
    site::{Reply, Request, Site},
};

const SHARDS: u32 = 12;
const TIMEOUT: Duration = Duration::from_secs(900);

/// A scenario with 12 shards.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Scenario {
    /// Grow from 3 to 9 nodes and shrink to 5 during a job, with kills and a snapshot; check pages, delays, the budget and the restore
    Drill,
    /// Freeze the quorum of one shard among 9 nodes, and check that the other shards keep 90 % of their rate
    Freeze,
    /// Measure the busiest node's CPU time, written bytes and stored bytes per page on 3, 6 and 9 nodes, with 12 shards and with 1
    Cost {
        /// Pages per second
        #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(12..))]
        rate: u32,
        /// Length of each measurement
        #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
    },
}

/// Runs a scenario and returns its measurements.
///
/// # Panics
/// If a command or a check fails.
pub fn run(scenario: &Scenario) -> Value {
    match *scenario {
        Scenario::Drill => drill::run(),
        Scenario::Freeze => freeze::run(),
        Scenario::Cost { rate, seconds } => cost::run(rate as usize, Duration::from_secs(seconds)),
    }
}

/// Hosts whose pages form binary trees. One child of each page is on the next host, so only forwarded links reach most pages.
pub struct Forest {
    /// Its server.
    pub site: Site,
    hosts: usize,
    pages_per_host: usize,
}

impl Forest {
    /// Starts serving. Each page also has a link to its host's first page.
    pub fn start(hosts: usize, pages_per_host: usize) -> Self {
        let site = Site::start();
        site.hosts_under(".test", move |request: &Request| {
            let host = request.host.trim_start_matches('h').trim_end_matches(".test").parse::<usize>();
            let (Ok(host), Ok(page)) = (host, request.path[1..].parse::<usize>()) else {
                return Reply::not_found();
            };
            let links = [(host, 0), ((host + 1) % hosts, 2 * page + 1), (host, 2 * page + 2)];
            let links = links.into_iter().filter(|(_, page)| *page < pages_per_host);
            Reply::page(
                "",
                links.map(|(host, page)| format!("{}/{page}", request.origin_of(&Self::host(host)))),
            )
        });
        Self { site, hosts, pages_per_host }
    }

    fn host(number: usize) -> String {
        format!("h{number}.test")
    }

    /// The URL of a page.
    pub fn url(&self, host: usize, page: usize) -> String {
        self.site.url(&Self::host(host), &format!("/{page}"))
    }

    /// The URLs of all pages, sorted.
    pub fn urls(&self) -> Vec<String> {
        let of_host = |host| (0..self.pages_per_host).map(move |page| self.url(host, page));
        let mut urls: Vec<String> = (0..self.hosts).flat_map(of_host).collect();
        urls.sort();
        urls
    }

    /// The arguments of `job submit` that crawl all of it.
    pub fn job(&self) -> String {
        let seeds: Vec<String> = (0..self.hosts).map(|host| self.url(host, 0)).collect();
        format!("{LOOPBACK} --no-sitemaps --traps off --seed {}", seeds.join(" "))
    }
}

#[track_caller]
fn ok(cluster: &Cluster, line: &str) -> Finished {
    Process::start(cluster.prepared(&line.split_whitespace().collect::<Vec<_>>()))
        .wait(TIMEOUT)
        .expect_code(0)
}

/// Three nodes with a group for each shard, most of them added after the bootstrap.
fn start_cluster() -> Cluster {
    let cluster = Cluster::start(3);
    ok(&cluster, &format!("cluster placement spread --groups {SHARDS} --wait"));
    cluster
}

/// Adds nodes, waits until the groups have moved, and returns the placement.
fn grow(cluster: &mut Cluster, nodes: usize) -> Value {
    while cluster.nodes.len() < nodes {
        cluster.join();
    }
    crate::wait::eventually("every node has groups", TIMEOUT, || {
        let placement = ok(cluster, "cluster placement --wait --json").summary();
        if (0..nodes).all(|place| !groups_of(&placement, cluster, place).is_empty()) {
            Ok(placement)
        } else {
            Err(placement)
        }
    })
}

/// The groups that a node votes in.
fn groups_of(placement: &Value, cluster: &Cluster, place: usize) -> Vec<u64> {
    let node = placement["nodes"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|node| node["id"] == cluster.nodes[place].id);
    node.and_then(|node| node["votes"].as_array()).into_iter().flatten().filter_map(Value::as_u64).collect()
}
