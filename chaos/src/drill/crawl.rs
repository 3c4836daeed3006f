//! Background crawls of generated sites. They run back to back so that every fault hits one, and are checked for
//! completeness, duplicate records and politeness.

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

/// The politeness delay.
const DELAY: Duration = Duration::from_millis(200);
/// Tolerance on the delay: the sender may be preempted while it writes the first request.
const JITTER: Duration = Duration::from_millis(50);
const HOSTS: usize = 8;
/// Time allowed for a crawl on top of its politeness delays.
const TIMEOUT: Duration = Duration::from_secs(180);
/// How often a job's state is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// One job and the site it crawls.
struct Crawl {
    name: String,
    site: Site,
    web: Arc<Web>,
    begun: Instant,
}

/// The running sequence of crawls.
pub(super) struct Crawls {
    /// Set to stop submitting jobs.
    over: Arc<AtomicBool>,
    all: JoinHandle<Result<Vec<Crawl>, String>>,
    /// Time allowed for one crawl.
    time_limit: Duration,
}

/// The combined result of the crawls.
#[derive(Default)]
pub(super) struct Crawled {
    /// Reachable pages.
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
        Process::start(machines.original_client(&args)).wait(TIMEOUT).expect_code(0);
        let over = Arc::new(AtomicBool::new(false));
        let all = runtime.spawn(submit_jobs(client, first, (seed, pages_per_host), over.clone()));
        let delays = DELAY * u32::try_from(pages_per_host).unwrap_or(u32::MAX);
        Self { over, all, time_limit: delays + TIMEOUT }
    }

    /// Waits for the last crawl, then exports each one beside `out` and checks it.
    pub(super) fn finish(self, cluster: &Cluster, runtime: &Runtime, out: &Path) -> Result<Crawled, Stop> {
        self.over.store(true, Relaxed);
        let all = wait_for(runtime, async { timeout(self.time_limit, self.all).await });
        let all = all.map_err(|_| Stop::Broken("a crawl did not finish in time".to_owned()))?;
        let all = all.map_err(|error| Stop::Broken(error.to_string()))?.map_err(Stop::Broken)?;
        let mut crawled = Crawled::default();
        for crawl in all {
            let out = out.with_file_name(&crawl.name);
            let Crawled { pages, repeated, violations } = crawl.check(cluster, &out, self.time_limit);
            crawled.pages += pages;
            crawled.repeated += repeated;
            crawled.violations.extend(violations);
        }
        Ok(crawled)
    }
}

/// Submits a new crawl whenever the previous one finishes, until `over` is set.
async fn submit_jobs(
    client: Client,
    first: Crawl,
    (seed, pages_per_host): (u64, usize),
    over: Arc<AtomicBool>,
) -> Result<Vec<Crawl>, String> {
    let refused = |error| match error {
        ClientError::Refused(status) => Err(format!("a job request was rejected: {}", status.message())),
        // Timeouts are expected during faults.
        _ => Ok(()),
    };
    let mut all = vec![first];
    while let Some(last) = all.last() {
        let options = match client.show_job(&last.name).await {
            Ok(job) if job.state() == v1::JobState::Finished => job.options,
            Ok(_) => {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            Err(error) => {
                refused(error)?;
                sleep(POLL_INTERVAL).await;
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
        // Submitting is idempotent.
        while let Err(error) = client.submit_job(request.clone()).await {
            refused(error)?;
            sleep(POLL_INTERVAL).await;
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

    fn check(self, cluster: &Cluster, out: &Path, time_limit: Duration) -> Crawled {
        // A finished job resumes if a node that held some of its records is removed.
        eventually("the crawl ends", time_limit, || {
            let finished = cluster.command(&["job", "show", &self.name, "--json"]);
            let shown: Value = serde_json::from_str(&finished.stdout).map_err(|_| finished.diagnostics())?;
            if shown["state"] == "finished" { Ok(()) } else { Err(format!("{shown:#}")) }
        });
        let out_text = out.display().to_string();
        let wanted = self.expected_pages();
        let records = eventually("the records are exported", TIMEOUT, || {
            let exported = cluster.command(&["job", "export", &self.name, "--replace", "--out", &out_text]);
            if exported.code != Some(0) {
                return Err(exported.diagnostics());
            }
            Records::read(out).map_err(|error| error.to_string())
        });
        let mut violations: Vec<Violation> =
            records.violations().into_iter().map(|text| violation("6: each record once", text)).collect();
        let wrong = differences(&wanted, &records.pages());
        if let Some(first) = wrong.first() {
            let text = format!("{} pages are missing or unexpected: {first}", wrong.len());
            violations.push(violation("2: nothing is lost", text));
        }
        for [one, next] in self.web.hosts().iter().filter_map(|host| self.site.log().closest(host)) {
            let gap = next.at - one.at;
            if gap + JITTER >= DELAY {
                continue;
            }
            let connections =
                if one.connection == next.connection { "one connection" } else { "two connections" };
            let text = format!(
                "two requests arrived {} ms apart over {connections}, {:.2} s into the crawl: {}, {}",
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
    fn expected_pages(&self) -> BTreeSet<String> {
        let of = |page| self.web.truth(page, Scope::Host, None, |host| self.site.url(host, "")).into_keys();
        let fronts = self.web.pages().iter().enumerate().filter(|(_, page)| page.path == "/");
        fronts.flat_map(|(page, _)| of(page)).collect()
    }
}
