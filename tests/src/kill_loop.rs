//! The kill loop: crawls a site with the real binary, kills it with SIGKILL at seeded random times and restarts it. The
//! output must equal that of an uninterrupted crawl, and repeated requests must not outnumber the URLs leased at the
//! kills.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::outcome::{Records, differences};
use crate::process::Job;
use crate::site::{Random, Site};
use crate::warc;

/// How often the request log is polled before a kill.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// A server's request log: arrival times and URLs (or paths) in order, excluding robots.txt.
pub trait Server {
    /// The requests from index `from` on.
    fn seen(&self, from: usize) -> Vec<(Instant, String)>;
}

impl Server for Site {
    fn seen(&self, from: usize) -> Vec<(Instant, String)> {
        let all = self.log().all();
        all.into_iter().filter(|seen| !seen.is_robots()).skip(from).map(|seen| (seen.at, seen.url)).collect()
    }
}

/// Tails an nginx access log (format `combined`, unbuffered). A request's time is when its line was read, and its URL is
/// only the path.
#[derive(Debug)]
pub struct AccessLog {
    lines: Arc<Mutex<Vec<(Instant, String)>>>,
    stop: Arc<AtomicBool>,
    reader: Option<JoinHandle<()>>,
}

impl AccessLog {
    /// Starts reading at the end of the file.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn follow(path: &Path) -> anyhow::Result<Self> {
        let mut file =
            File::open(path).with_context(|| format!("reading the access log {}", path.display()))?;
        file.seek(SeekFrom::End(0))?;
        let (lines, stop) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
        let (kept, stopped) = (Arc::clone(&lines), Arc::clone(&stop));
        let reader = std::thread::spawn(move || {
            let mut reader = BufReader::new(file);
            let mut line = String::new();
            while !stopped.load(Ordering::Relaxed) {
                match reader.read_line(&mut line) {
                    Ok(n) if n > 0 && line.ends_with('\n') => {
                        if let Some(path) = requested(&line).filter(|path| *path != "/robots.txt") {
                            kept.lock().unwrap().push((Instant::now(), path.to_owned()));
                        }
                        line.clear();
                    }
                    // End of file or a partial line, which stays in `line`.
                    Ok(_) => sleep(CHECK_INTERVAL),
                    Err(_) => return,
                }
            }
        });
        Ok(Self { lines, stop, reader: Some(reader) })
    }
}

/// The path in a line of the access log.
fn requested(line: &str) -> Option<&str> {
    line.split('"').nth(1)?.split(' ').nth(1)
}

impl Server for AccessLog {
    fn seen(&self, from: usize) -> Vec<(Instant, String)> {
        self.lines.lock().unwrap().get(from..).unwrap_or_default().to_vec()
    }
}

impl Drop for AccessLog {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
    }
}

/// Parameters of a kill loop.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Random seed for the kill times.
    pub seed: u64,
    /// How many kills.
    pub kills: u32,
    /// Expected URLs; additional ones are only counted. With `None`, the URLs must equal those of a reference crawl.
    pub truth: Option<BTreeSet<String>>,
    /// Timeout for the reference crawl and for the last run.
    pub deadline: Duration,
}

/// Results of a kill loop.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Kills that hit a running crawl.
    pub kills: u32,
    /// Records at the end.
    pub records: usize,
    /// Pages (status 200) at the end.
    pub pages: usize,
    /// Pages that were not expected.
    pub extra: usize,
    /// Repeated requests after each kill.
    pub repeats: Vec<u64>,
    /// URLs that were leased at each kill, as the next run found them.
    pub leased: Vec<u64>,
    /// Milliseconds from each restart to its first request for a new URL. Runs that were killed before that are omitted.
    pub restart_ms: Vec<u64>,
    /// Duration of all runs together.
    pub seconds: f64,
    /// Violated guarantees.
    pub violations: Vec<String>,
}

impl Report {
    /// The total number of repeated requests.
    pub fn repeated(&self) -> u64 {
        self.repeats.iter().sum()
    }

    /// The report as a JSON object.
    pub fn json(&self) -> Value {
        json!({
            "kills": self.kills,
            "records": self.records,
            "pages": self.pages,
            "extra": self.extra,
            "repeats": self.repeated(),
            "repeats_worst": self.repeats.iter().max(),
            "leased": self.leased.iter().sum::<u64>(),
            "leased_most": self.leased.iter().max(),
            "restart_ms_median": median(&self.restart_ms),
            "restart_ms_worst": self.restart_ms.iter().max(),
            "restarts": self.restart_ms.len(),
            "seconds": self.seconds,
            "violations": self.violations,
        })
    }
}

fn median(values: &[u64]) -> Option<u64> {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied()
}

/// Runs the kill loop. `reference` and `job` are the same crawl in different directories.
///
/// # Errors
/// If the crawl cannot run at all. Wrong results are listed in the report instead.
pub fn run(plan: &Plan, server: &dyn Server, reference: &Job, job: &Job) -> anyhow::Result<Report> {
    let mut report = Report::default();
    let wanted = match &plan.truth {
        Some(truth) => truth.clone(),
        None => {
            let finished = reference.run(plan.deadline);
            ensure!(finished.code == Some(0), "the reference crawl failed: {}", finished.diagnostics());
            Records::read(&reference.out())?.pages()
        }
    };
    let before = server.seen(0).len();
    let begun = Instant::now();
    let kills = run_with_kills(plan, server, job, before, wanted.len(), &mut report)?;
    report.seconds = begun.elapsed().as_secs_f64();

    // The access log may lag slightly.
    sleep(Duration::from_millis(200));
    check_requests(&server.seen(before), &kills, &mut report);
    check_output(plan, job, &wanted, &mut report);
    Ok(report)
}

/// A kill and the following restart.
struct Kill {
    at: Instant,
    restarted: Instant,
    /// URLs that were leased then: only these may be requested again.
    leased: u64,
}

/// The number of leased URLs that a run reported at startup. It is 0 if the run was killed before it released those
/// leases; the next run then reports them.
fn found_leased(stderr: &str) -> u64 {
    let line = stderr.lines().find(|line| line.starts_with("resuming: "));
    let number = line.and_then(|line| line.rsplit(", ").next()?.strip_suffix(" interrupted"));
    number.and_then(|number| number.replace(',', "").parse().ok()).unwrap_or(0)
}

/// Runs the crawl to its end with all the kills.
fn run_with_kills(
    plan: &Plan,
    server: &dyn Server,
    job: &Job,
    before: usize,
    total: usize,
    report: &mut Report,
) -> anyhow::Result<Vec<Kill>> {
    let mut random = Random::new(plan.seed);
    let mut kills: Vec<Kill> = Vec::new();
    let mut process = job.start();
    let (mut distinct, mut looked) = (BTreeSet::new(), before);
    for n in 0..plan.kills {
        // Most kills are triggered by progress, to spread them over the crawl. One in four is triggered by time since
        // the start, to hit recovery too.
        let by_time = random.below(4) == 0;
        let step = (total / (plan.kills as usize + 1)).max(1);
        let goal = step * (n as usize + 1) + random.below(step);
        let pause = Duration::from_micros(random.below(if by_time { 600_000 } else { 20_000 }) as u64);
        let deadline = Instant::now() + plan.deadline;
        while !by_time && distinct.len() < goal && process.is_running() {
            ensure!(Instant::now() < deadline, "no progress before kill {n}: {}", process.stderr());
            sleep(CHECK_INTERVAL);
            let news = server.seen(looked);
            looked += news.len();
            distinct.extend(news.into_iter().map(|(_, url)| url));
        }
        sleep(pause);
        if !process.is_running() {
            break;
        }
        let at = Instant::now();
        let killed = process.kill();
        if let Some(last) = kills.last_mut() {
            last.leased = found_leased(&killed.stderr);
        }
        // The crawl may have finished just before the kill.
        if killed.signal != Some(9) {
            ensure!(killed.code == Some(0), "the crawl failed: {}", killed.diagnostics());
        }
        report.kills += 1;
        process = job.start();
        kills.push(Kill { at, restarted: process.started, leased: 0 });
    }
    let finished = process.wait(plan.deadline);
    ensure!(finished.code == Some(0), "the last run failed: {}", finished.diagnostics());
    if let Some(last) = kills.last_mut() {
        last.leased = found_leased(&finished.stderr);
    }
    Ok(kills)
}

fn check_requests(seen: &[(Instant, String)], kills: &[Kill], report: &mut Report) {
    let mut known = BTreeSet::new();
    let mut repeats = vec![0_u64; kills.len()];
    let mut before_kills = Vec::new();
    let mut first_new: BTreeMap<usize, u64> = BTreeMap::new();
    for (at, url) in seen {
        // The number of kills before it.
        let after = kills.partition_point(|kill| kill.at < *at);
        let is_new = known.insert(url.as_str());
        match (after.checked_sub(1), is_new) {
            // A request that arrives before the restart came from the killed process.
            (Some(kill), true) if *at < kills[kill].restarted => {}
            (Some(kill), true) => {
                let since = at.saturating_duration_since(kills[kill].restarted);
                first_new.entry(kill).or_insert(u64::try_from(since.as_millis()).unwrap_or(u64::MAX));
            }
            (Some(kill), false) => repeats[kill] += 1,
            (None, false) => before_kills.push(url.clone()),
            (None, true) => {}
        }
    }
    report.restart_ms = first_new.into_values().collect();
    report.repeats = repeats;
    report.leased = kills.iter().map(|kill| kill.leased).collect();
    // A URL leased at one kill might not be refetched until after the next, so compare running totals.
    let (mut repeated, mut leased) = (0, 0);
    for (n, (repeats, kill)) in report.repeats.iter().zip(kills).enumerate() {
        (repeated, leased) = (repeated + repeats, leased + kill.leased);
        if repeated > leased {
            report.violations.push(format!(
                "{repeated} repeated requests up to kill {}, {leased} URLs were leased",
                n + 1
            ));
            break;
        }
    }
    if !before_kills.is_empty() {
        report.violations.push(format!("requested twice before any kill: {before_kills:?}"));
    }
}

fn check_output(plan: &Plan, job: &Job, wanted: &BTreeSet<String>, report: &mut Report) {
    let records = match Records::read(&job.out()) {
        Ok(records) => records,
        Err(error) => {
            report.violations.push(format!("{error:#}"));
            return;
        }
    };
    let pages = records.pages();
    report.records = records.len();
    report.pages = pages.len();
    report.extra = pages.difference(wanted).count();
    report.violations.extend(records.violations());
    let exact = plan.truth.is_none();
    report.violations.extend(
        differences(wanted, &pages)
            .into_iter()
            .filter(|difference| exact || difference.starts_with("missing")),
    );
    if job.args().iter().any(|arg| arg == "--warc") {
        match warc::read(&job.out()) {
            Ok(warc) => report.violations.extend(warc::violations(&warc, &records)),
            Err(error) => report.violations.push(format!("{error:#}")),
        }
    }
}

/// Reads a file of URLs, one a line.
///
/// # Errors
/// If it cannot be read.
pub fn read_truth(path: &PathBuf) -> anyhow::Result<BTreeSet<String>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    Ok(text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(requests: &[(u64, &str)], kills: &[(u64, u64, u64)]) -> Report {
        let zero = Instant::now();
        let at = |ms: u64| zero + Duration::from_millis(ms);
        let seen: Vec<_> = requests.iter().map(|(ms, url)| (at(*ms), (*url).to_owned())).collect();
        let kill = |&(killed, started, leased)| Kill { at: at(killed), restarted: at(started), leased };
        let kills: Vec<_> = kills.iter().map(kill).collect();
        let mut report = Report::default();
        check_requests(&seen, &kills, &mut report);
        report
    }

    #[test]
    fn repeats_belong_to_the_kill_before_them() {
        let requests = [(1, "a"), (2, "b"), (20, "b"), (25, "c"), (40, "c"), (41, "b"), (50, "d")];
        let report = checked(&requests, &[(10, 15, 1), (30, 35, 2)]);
        assert_eq!(report.repeats, [1, 2]);
        assert_eq!(report.restart_ms, [10, 15]);
        assert!(report.violations.is_empty(), "{:?}", report.violations);
        for leased in [(0, 3), (1, 1)] {
            assert_eq!(checked(&requests, &[(10, 15, leased.0), (30, 35, leased.1)]).violations.len(), 1);
        }
        // URLs leased at the first kill may be refetched after the second.
        assert!(checked(&requests, &[(10, 15, 3), (30, 35, 0)]).violations.is_empty());
    }

    #[test]
    fn the_leased_count_is_parsed_from_the_resume_message() {
        let said = "resuming: 1,024 pages done, 77 URLs queued, 1,160 interrupted\n5 pages, 1/s\n";
        assert_eq!(found_leased(said), 1160);
        assert_eq!(found_leased("5 pages, 1/s\n"), 0);
    }

    #[test]
    fn a_repeat_without_a_kill_is_a_violation() {
        assert_eq!(checked(&[(1, "a"), (2, "a")], &[]).violations.len(), 1);
    }

    #[test]
    fn the_path_is_read_from_the_access_log() {
        let line =
            "127.0.0.1 - - [01/Jan/2026:00:00:00 +0000] \"GET /a/b.html HTTP/1.1\" 200 5 \"-\" \"x/1\"\n";
        assert_eq!(requested(line), Some("/a/b.html"));
        assert_eq!(requested("nonsense"), None);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("access.log");
        std::fs::write(&path, line).unwrap();
        let log = AccessLog::follow(&path).unwrap();
        let mut file = File::options().append(true).open(&path).unwrap();
        for part in [&line[..50], &line[50..]] {
            std::io::Write::write_all(&mut file, part.as_bytes()).unwrap();
        }
        let seen = crate::wait::eventually("one line", Duration::from_secs(20), || {
            let seen = log.seen(0);
            if seen.len() == 1 { Ok(seen) } else { Err(seen) }
        });
        assert_eq!(seen[0].1, "/a/b.html");
    }
}
