//! Crawls of generated webs, one after the other for as long as the cluster is being broken: every page once, and no host asked too
//! soon.

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use dolomedes_netproto::wire::{Client, ClientError, v1};
use dolomedes_tests::{
    cluster::Cluster,
    outcome::{Records, differences},
    process::Process,
    site::{Scope, Site, Web, WebShape},
    wait::eventually,
};
use serde_json::Value;
use tokio::{
    runtime::Runtime,
    task::JoinHandle,
    time::{sleep, timeout},
};

use super::{Stop, machines::Machines, rig::wait_for};
use crate::invariant::{Violation, violation};

/// Between two requests to a host.
const DELAY: Duration = Duration::from_millis(200);
/// How much closer requests may arrive than they were sent: a busy processor may turn to others while the first one is written.
const JITTER: Duration = Duration::from_millis(50);
const HOSTS: usize = 8;
/// How much longer than its delays alone a crawl may take.
const PATIENCE: Duration = Duration::from_secs(180);
/// How often it is looked whether a crawl has ended.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// One of them, with a site of its own.
struct Crawl {
    name: String,
    site: Site,
    web: Arc<Web>,
    begun: Instant,
}

/// See the module.
pub(super) struct Crawls {
    /// Whether no other one is to follow.
    over: Arc<AtomicBool>,
    all: JoinHandle<Result<Vec<Crawl>, String>>,
    /// How long one may take.
    patience: Duration,
}

/// What all of them came to.
#[derive(Default)]
pub(super) struct Crawled {
    /// Pages that were to be found.
    pub(super) pages: u64,
    /// Requests that were made more than once.
    pub(super) repeated: u64,
    /// Promises that were broken.
    pub(super) violations: Vec<Violation>,
}

impl Crawls {
    pub(super) fn start(
        machines: &Machines,
        client: Client,
        runtime: &Runtime,
        (seed, pages_per_host): (u64, usize),
    ) -> Self {
        let first = Crawl::new(1, seed, pages_per_host);
        let delay = DELAY.as_millis().to_string();
        let mut args = vec!["job", "submit", "--name", &first.name, "--resolve", "*.test=127.0.0.1"];
        args.extend(["--allow-net", "127.0.0.0/8", "--delay", &delay, "--retry-delay", "50", "--seed"]);
        let seeds = first.seeds();
        args.extend(seeds.iter().map(String::as_str));
        Process::start(machines.original_client(&args)).wait(PATIENCE).expect_code(0);
        let over = Arc::new(AtomicBool::new(false));
        let all = runtime.spawn(follow(client, first, (seed, pages_per_host), over.clone()));
        let delays = DELAY * u32::try_from(pages_per_host).unwrap_or(u32::MAX);
        Self { over, all, patience: delays + PATIENCE }
    }

    /// Waits for the end of the last one, and gathers the records of each beside `out`.
    pub(super) fn finish(self, cluster: &Cluster, runtime: &Runtime, out: &Path) -> Result<Crawled, Stop> {
        self.over.store(true, Relaxed);
        let all = wait_for(runtime, async { timeout(self.patience, self.all).await });
        let all = all.map_err(|_| Stop::Broken("a crawl does not come to its end".to_owned()))?;
        let all = all.map_err(|error| Stop::Broken(error.to_string()))?.map_err(Stop::Broken)?;
        let mut crawled = Crawled::default();
        for crawl in all {
            let out = out.with_file_name(&crawl.name);
            let Crawled { pages, repeated, violations } = crawl.judge(cluster, &out, self.patience);
            crawled.pages += pages;
            crawled.repeated += repeated;
            crawled.violations.extend(violations);
        }
        Ok(crawled)
    }
}

/// Submits another crawl as often as one has ended, until it is over.
async fn follow(
    client: Client,
    first: Crawl,
    (seed, pages_per_host): (u64, usize),
    over: Arc<AtomicBool>,
) -> Result<Vec<Crawl>, String> {
    let refused = |error| match error {
        ClientError::Refused(status) => Err(format!("a crawl is refused: {}", status.message())),
        // Whoever is being broken may not answer.
        _ => Ok(()),
    };
    let mut all = vec![first];
    while let Some(last) = all.last() {
        let options = match client.show_job(&last.name).await {
            Ok(job) if job.state() == v1::JobState::Finished => job.options,
            Ok(_) => {
                sleep(LOOK_EVERY).await;
                continue;
            }
            Err(error) => {
                refused(error)?;
                sleep(LOOK_EVERY).await;
                continue;
            }
        };
        if over.load(Relaxed) {
            break;
        }
        let number = all.len() + 1;
        let next = Crawl::new(number, seed.wrapping_add(number as u64), pages_per_host);
        let (name, seeds) = (next.name.clone(), next.seeds());
        let request = v1::SubmitJobRequest { name, seeds, options, ca: String::new() };
        // Submitted again, it is the same one.
        while let Err(error) = client.submit_job(request.clone()).await {
            refused(error)?;
            sleep(LOOK_EVERY).await;
        }
        all.push(next);
    }
    Ok(all)
}

impl Crawl {
    fn new(number: usize, seed: u64, pages_per_host: usize) -> Self {
        let (site, begun) = (Site::start(), Instant::now());
        let shape = WebShape { hosts: HOSTS, pages_per_host, ..WebShape::default() };
        let web = Arc::new(Web::generate(seed, &shape));
        site.web(&web);
        Self { name: format!("drill-{number}"), site, web, begun }
    }

    fn seeds(&self) -> Vec<String> {
        self.web.hosts().iter().map(|host| self.site.url(host, "/")).collect()
    }

    fn judge(self, cluster: &Cluster, out: &Path, patience: Duration) -> Crawled {
        // One that had ended goes on where a node with records of it was lost.
        eventually("the crawl ends", patience, || {
            let finished = cluster.command(&["job", "show", &self.name, "--json"]);
            let shown: Value = serde_json::from_str(&finished.stdout).map_err(|_| finished.story())?;
            if shown["state"] == "finished" { Ok(()) } else { Err(format!("{shown:#}")) }
        });
        let out_text = out.display().to_string();
        let wanted = self.truth();
        let records = eventually("the records are gathered", PATIENCE, || {
            let exported = cluster.command(&["job", "export", &self.name, "--replace", "--out", &out_text]);
            if exported.code != Some(0) {
                return Err(exported.story());
            }
            Records::read(out).map_err(|error| error.to_string())
        });
        let mut violations: Vec<Violation> =
            records.violations().into_iter().map(|text| violation("6: each record once", text)).collect();
        let wrong = differences(&wanted, &records.pages());
        if let Some(first) = wrong.first() {
            let text = format!("{} pages differ from what is there: {first}", wrong.len());
            violations.push(violation("2: nothing is lost", text));
        }
        for [one, next] in self.web.hosts().iter().filter_map(|host| self.site.log().closest(host)) {
            let gap = next.at - one.at;
            if gap + JITTER >= DELAY {
                continue;
            }
            let who = if one.connection == next.connection { "one connection" } else { "two connections" };
            let text = format!(
                "two requests came {} ms after each other, over {who}, {:.2} s after the crawl had begun: {}, {}",
                gap.as_millis(),
                (one.at - self.begun).as_secs_f64(),
                one.url,
                next.url
            );
            violations.push(violation("4: hosts are left in peace", text));
        }
        let repeated = self.site.log().repeats().values().map(|&times| times as u64 - 1).sum();
        Crawled { pages: wanted.len() as u64, repeated, violations }
    }

    /// All pages that can be reached from the hosts' front pages.
    fn truth(&self) -> BTreeSet<String> {
        let of = |page| self.web.truth(page, Scope::Host, None, |host| self.site.url(host, "")).into_keys();
        let fronts = self.web.pages().iter().enumerate().filter(|(_, page)| page.path == "/");
        fronts.flat_map(|(page, _)| of(page)).collect()
    }
}
