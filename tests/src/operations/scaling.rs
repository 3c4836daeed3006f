//! A burst of URLs under `dolomedes autoscale`. Its command logs each number, and real workers are started and stopped to match.

use std::fs;
use std::time::{Duration, Instant};

use super::{LOOPBACK, bucket};
use crate::cluster::{Cluster, TIMEOUT};
use crate::process::Process;
use crate::say;
use crate::site::{Reply, Request, Site};
use crate::wait::{eventually, pause};

/// With four request slots, a node fetches 20 pages a second.
const LATENCY: Duration = Duration::from_millis(200);
const HOSTS_PER_WORKER: usize = 12;

/// The size of the scenario.
#[derive(clap::Args, Debug)]
pub struct Options {
    /// Workers when idle
    #[arg(long, default_value_t = 2)]
    pub min: usize,
    /// Workers at the peak
    #[arg(long, default_value_t = 8)]
    pub max: usize,
    /// URLs in the burst
    #[arg(long, default_value_t = 10_000)]
    pub urls: usize,
    /// Backlog target and stabilization window, in seconds
    #[arg(long, default_value_t = 15)]
    pub window: u32,
}

/// The measurements.
#[derive(Debug)]
pub struct Burst {
    /// Each number of workers that the scale command was given.
    pub steps: Vec<usize>,
    /// From submitting the job until the most workers were up.
    pub to_peak: Duration,
    /// Records in the remote sink.
    pub records: usize,
}

/// Runs the scenario.
///
/// # Panics
/// If the workers flap, idle, or fail to leave, or a record is lost or duplicated.
pub fn run(options: &Options) -> Burst {
    let &Options { min, max, urls, window } = options;
    let (site, dir) = (Site::start(), tempfile::tempdir().unwrap());
    site.hosts_under(".test", |_: &Request| Reply::text("page").after(LATENCY));
    let url =
        |number| site.url(&format!("h{}.test", number % (HOSTS_PER_WORKER * max)), &format!("/{number}"));
    let mut seeds: Vec<String> = (0..urls).map(url).collect();
    let (seed_file, log) = (dir.path().join("seeds"), dir.path().join("log"));
    fs::write(&seed_file, seeds.join("\n")).unwrap();

    let mut cluster = Cluster::empty(false);
    cluster.prepare = |command, _| bucket::configure(command);
    cluster.join();
    resize(&mut cluster, min);
    let line = format!(
        "autoscale --min-workers {min} --max-workers {max} --backlog-target {window}s --stabilization-window {window}s"
    );
    let mut autoscale = cluster.prepared(&line.split(' ').collect::<Vec<_>>());
    autoscale.args(["--", "sh", "-c", r#"echo {} >> "$0""#]).arg(&log);
    let autoscale = Process::start(autoscale);

    let started = Instant::now();
    let line =
        format!("job submit --name burst --sink s3://burst --delay 0 --concurrency 4 {LOOPBACK} --wait");
    let mut submit = cluster.prepared(&line.split(' ').collect::<Vec<_>>());
    bucket::configure(submit.arg("--seeds").arg(seed_file));
    let (mut job, mut to_peak, mut busiest) = (Process::start(submit), None, 0);
    let steps = eventually("the burst is over", 2 * TIMEOUT + LATENCY * urls as u32 / 4, || {
        pause(Duration::from_millis(500));
        let logged = fs::read_to_string(&log).unwrap_or_default();
        let steps: Vec<usize> = logged.lines().map(|line| line.parse().unwrap()).collect();
        let desired = steps.last().copied().unwrap_or(min);
        resize(&mut cluster, desired);
        if desired == max {
            to_peak.get_or_insert(started.elapsed());
            busiest = busiest.max(nodes_with_pages(&cluster));
        }
        if desired == min && !job.is_running() { Ok(steps) } else { Err((steps, autoscale.stderr())) }
    });
    job.wait(TIMEOUT).expect_code(0);
    let (up, down) = steps.split_at(steps.iter().position(|step| *step == max).expect("the peak is reached"));
    assert!(up.is_sorted() && down.iter().rev().is_sorted(), "the workers flapped: {steps:?}");
    assert_eq!(busiest, 1 + max, "every worker fetches pages");

    resize(&mut cluster, 0);
    assert_eq!(cluster.status().unwrap()["nodes"].as_array().unwrap().len(), 1);
    cluster.stop(0).expect_code(143);
    let records = bucket::urls("burst");
    seeds.sort();
    assert!(records == seeds, "{} records for {urls} URLs", records.len());
    Burst { steps, to_peak: to_peak.unwrap(), records: records.len() }
}

fn nodes_with_pages(cluster: &Cluster) -> usize {
    let shown = cluster.command(&["job", "show", "burst", "--json"]).summary();
    shown["nodes"].as_array().unwrap().iter().filter(|node| node["pages"].as_u64() > Some(0)).count()
}

fn resize(cluster: &mut Cluster, workers: usize) {
    if cluster.nodes.len() != 1 + workers {
        say(format!("scaling to {workers} workers"));
    }
    while cluster.nodes.len() <= workers {
        cluster.join_at(&["--listen", "127.0.0.1:0", "--worker"]);
    }
    let surplus: Vec<Process> = (1 + workers..cluster.nodes.len()).map(|place| cluster.take(place)).collect();
    cluster.nodes.truncate(1 + workers);
    surplus.iter().for_each(|worker| worker.signal("TERM"));
    for worker in surplus {
        worker.wait(2 * TIMEOUT).expect_code(143).says(&["left the cluster"]);
    }
}
