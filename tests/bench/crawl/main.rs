//! `dolomedes-crawl-bench`: crawls a synthetic web on loopback and prints rate, CPU and memory as JSON.
#![allow(clippy::print_stdout, reason = "its output is its result")]

mod server;
mod web;

use std::{
    fs,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use serde_json::{Value, json};
use tokio::process::Command;

use self::web::Web;

/// Hosts of the crawls without a politeness delay.
const FAST_HOSTS: u32 = 200;
/// Pages of the crawl that larger ones are compared with.
const BASELINE_PAGES: u32 = 100_000;

/// Benchmark `dolomedes crawl` on a synthetic web. DOLOMEDES_BIN selects another binary
#[derive(Parser)]
#[command(name = "dolomedes-crawl-bench")]
enum Benchmark {
    /// Many hosts with default settings, beside as many pages on 200 hosts without delay
    Broad {
        /// Hosts, of 10 pages each
        #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
        hosts: u32,
    },
    /// Very many hosts of one page each, with default settings
    Hosts {
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
        hosts: u32,
    },
    /// A large crawl beside one of 100,000 pages, both on 200 hosts without delay
    Large {
        /// Pages of the large crawl
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..))]
        pages: u32,
        /// Add hosts of 500 pages each, instead of adding pages to the 200 hosts
        #[arg(long)]
        by_hosts: bool,
    },
}

struct Measurement {
    pages: u64,
    seconds: f64,
    cpu_seconds: f64,
    server_cpu_seconds: f64,
    usage: Usage,
}

/// The last sample of the crawler's process.
#[derive(Default)]
struct Usage {
    peak_kib: u64,
    written_bytes: u64,
    /// Calls that read a file, most of them for one block of RocksDB.
    reads: u64,
}

impl Measurement {
    fn cpu_per_page(&self) -> f64 {
        self.cpu_seconds / self.pages as f64
    }

    fn json(&self) -> Value {
        json!({
            "pages": self.pages,
            "seconds": rounded(self.seconds),
            "pages_per_second": (self.pages as f64 / self.seconds).round(),
            "cpu_us_per_page": (self.cpu_per_page() * 1e6).round(),
            "peak_mib": self.usage.peak_kib >> 10,
            "written_bytes_per_page": self.usage.written_bytes / self.pages,
            "reads_per_page": rounded(self.usage.reads as f64 / self.pages as f64),
        })
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let report = match Benchmark::parse() {
        Benchmark::Broad { hosts } => {
            let web = Web { hosts, pages_per_host: 10 };
            let (baseline, broad) = (fast_crawl(hosts * 10, FAST_HOSTS).await?, crawl(web, &[]).await?);
            let cores = std::thread::available_parallelism()?.get() as f64;
            // The default delay is one second.
            let politeness = f64::from(web.ideal_delays());
            let cpu = (broad.cpu_seconds + broad.server_cpu_seconds) / cores;
            json!({
                "baseline": baseline.json(),
                "broad": broad.json(),
                "cpu_per_page_ratio": rounded(broad.cpu_per_page() / baseline.cpu_per_page()),
                "politeness_bound_seconds": politeness,
                "cpu_bound_seconds": rounded(cpu),
                "share_of_allowed_rate": rounded(politeness.max(cpu) / broad.seconds),
            })
        }
        Benchmark::Hosts { hosts } => crawl(Web { hosts, pages_per_host: 1 }, &[]).await?.json(),
        Benchmark::Large { pages, by_hosts } => {
            let hosts = if by_hosts { pages.div_ceil(BASELINE_PAGES / FAST_HOSTS) } else { FAST_HOSTS };
            let (baseline, large) =
                (fast_crawl(BASELINE_PAGES, FAST_HOSTS).await?, fast_crawl(pages, hosts).await?);
            let ratio = rounded(large.cpu_per_page() / baseline.cpu_per_page());
            json!({"baseline": baseline.json(), "large": large.json(), "cpu_per_page_ratio": ratio})
        }
    };
    println!("{report}");
    Ok(())
}

async fn fast_crawl(pages: u32, hosts: u32) -> Result<Measurement> {
    crawl(Web { hosts, pages_per_host: pages.div_ceil(hosts) }, &["--delay", "0"]).await
}

/// Crawls all of `web`. The crawler's progress goes to stderr.
async fn crawl(web: Web, options: &[&str]) -> Result<Measurement> {
    let (listener, scratch) = (server::listen()?, tempfile::tempdir()?);
    let (started, (own_before, children_before)) = (Instant::now(), cpu_seconds()?);
    let child = Command::new(dolomedes_tests::process::binary())
        .args(["crawl", &web::url(0, 0, listener.local_addr()?.port())])
        .args(["--scope", "any", "--allow-net", "127.0.0.0/8", "--json"])
        .args(options)
        .current_dir(&scratch)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let (pid, mut usage) = (child.id().context("the crawler did not start")?, Usage::default());
    let output = tokio::select! {
        output = child.wait_with_output() => output?,
        failed = server::serve(listener, web) => match failed.context("the server failed; raise `ulimit -n`")? {},
        never = sample(pid, &mut usage) => match never {},
    };
    let (seconds, (own, children)) = (started.elapsed().as_secs_f64(), cpu_seconds()?);
    ensure!(output.status.success(), "the crawl failed: {}", output.status);
    let (summary, pages): (Value, _) = (serde_json::from_slice(&output.stdout)?, web.pages());
    ensure!(summary["pages"] == pages, "expected {pages} pages: {summary}");
    Ok(Measurement {
        pages,
        seconds,
        cpu_seconds: children - children_before,
        server_cpu_seconds: own - own_before,
        usage,
    })
}

async fn sample(pid: u32, usage: &mut Usage) -> std::convert::Infallible {
    let mut interval = tokio::time::interval(Duration::from_millis(100));
    loop {
        interval.tick().await;
        let text = ["status", "io"]
            .map(|file| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default());
        let Usage { peak_kib, written_bytes, reads } = usage;
        for (name, value) in [("VmHWM:", peak_kib), ("wchar:", written_bytes), ("syscr:", reads)] {
            let words = text.iter().flat_map(|text| text.split_whitespace());
            let found = words.skip_while(|word| *word != name).nth(1);
            *value = found.and_then(|number| number.parse().ok()).unwrap_or(*value);
        }
    }
}

/// CPU time of this process and of its finished children: fields 14 to 17 of proc_pid_stat(5), in 10 ms ticks.
fn cpu_seconds() -> Result<(f64, f64)> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks: Vec<f64> = fields.skip(11).take(4).map(str::parse).collect::<Result<_, _>>()?;
    ensure!(ticks.len() == 4, "unexpected /proc/self/stat: {stat}");
    Ok(((ticks[0] + ticks[1]) / 100.0, (ticks[2] + ticks[3]) / 100.0))
}

fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}
