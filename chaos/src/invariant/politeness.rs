//! Promise 4: the politeness delay and `Retry-After` hold across crashes and restarts.
//!
//! A server's instruction binds the crawler as soon as it arrives, and later incarnations once the completion that carries it
//! is applied. A wait ends by true time or by the crawler's clock, whichever is first, because a forward jump during an
//! outage looks like a longer outage.
//!
//! A host's former owner starts no request after the new owner has started one.
//!
//! The delay is measured between the times requests are sent. `Retry-After` applies only to requests started after it
//! arrived, not to those already connecting.

use std::collections::BTreeMap;

use dolomedes_raft::command::{Command, Fence, MessageId, Reply};

use super::{Violation, violation};

const PROMISE: &str = "4: politeness";

/// When something happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// True time in milliseconds.
    pub true_ms: u64,
    /// The time on the crawler's clock.
    pub clock_ms: u64,
    /// Which run of the crawler.
    pub run: u32,
}

impl Moment {
    fn since(self, earlier: Self) -> u64 {
        let by_clock = self.clock_ms.saturating_sub(earlier.clock_ms);
        (self.true_ms - earlier.true_ms).max(by_clock)
    }
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    from: Moment,
    wait_ms: u64,
    message: MessageId,
    fence: Fence,
    /// Whether its completion was applied.
    kept: bool,
}

#[derive(Debug, Default)]
struct Host {
    last: Option<Moment>,
    /// The crawl delay that robots.txt asks for, and the run that knows it.
    crawl_delay: Option<(u64, u32)>,
    /// The delay that the frontier knows.
    kept_delay_ms: u64,
    waits: Vec<Wait>,
    running: u32,
    /// The newest fencing token used for a request, and the requests in flight under it.
    fence: Fence,
    leased: u32,
}

/// Checks the timing and concurrency of requests to each host.
#[derive(Debug, Default)]
pub struct Politeness {
    delay_ms: u64,
    per_host: u32,
    per_lease: u32,
    rounding_ms: u64,
    hosts: BTreeMap<String, Host>,
}

impl Politeness {
    /// Sets the delay and the concurrency limits per host and per lease. The limits differ because a request can outlive its
    /// lease.
    pub fn new(delay_ms: u64, per_host: u32, per_lease: u32) -> Self {
        Self { delay_ms, per_host, per_lease, ..Self::default() }
    }

    /// Tolerates waits that are one millisecond short, for clocks that round independently.
    pub fn by_rounded_clocks(self) -> Self {
        Self { rounding_ms: 1, ..self }
    }

    /// A request to `host` starts, before it has a connection.
    pub fn begin(&mut self, host: &str, fence: Option<Fence>, at: Moment) -> Result<(), Violation> {
        let record = self.hosts.entry(host.to_owned()).or_default();
        for wait in &record.waits {
            let known = wait.kept || (wait.from.run == at.run && fence == Some(wait.fence));
            if known && at.since(wait.from) + self.rounding_ms < wait.wait_ms {
                let text = format!(
                    "{host}: Retry-After of {} ms at {:?}, request at {at:?}",
                    wait.wait_ms, wait.from
                );
                return Err(violation(PROMISE, text));
            }
        }
        if let Some(fence) = fence {
            if fence < record.fence {
                let text = format!(
                    "{host}: a request with fencing token {fence} at {at:?}, after one with {}",
                    record.fence
                );
                return Err(violation(PROMISE, text));
            }
            if fence > record.fence {
                (record.fence, record.leased) = (fence, 0);
            }
            record.leased += 1;
            if record.leased > self.per_lease.max(1) {
                let text =
                    format!("{host}: {} concurrent requests with fencing token {fence}", record.leased);
                return Err(violation(PROMISE, text));
            }
        }
        record.running += 1;
        if record.running > self.per_host.max(1) {
            return Err(violation(PROMISE, format!("{host}: {} concurrent requests", record.running)));
        }
        Ok(())
    }

    /// The most recently started request is sent.
    pub fn sent(&mut self, host: &str, at: Moment) -> Result<(), Violation> {
        let floor_ms = self.delay_ms;
        let record = self.hosts.entry(host.to_owned()).or_default();
        if let Some(last) = record.last {
            // A crawl delay also counts from the request for the robots.txt that sets it, including one refetched after a
            // crash.
            let known = record.crawl_delay.filter(|(_, run)| *run == at.run).map_or(0, |(ms, _)| ms);
            let needed = known.max(record.kept_delay_ms).max(floor_ms);
            if at.since(last) + self.rounding_ms < needed {
                let text = format!("{host}: requests at {last:?} and {at:?} are less than {needed} ms apart");
                return Err(violation(PROMISE, text));
            }
        }
        record.last = Some(at);
        Ok(())
    }

    /// A request to `host` that started under `fence` has ended.
    pub fn end(&mut self, host: &str, fence: Option<Fence>) {
        if let Some(host) = self.hosts.get_mut(host) {
            host.running = host.running.saturating_sub(1);
            host.leased -= u32::from(fence == Some(host.fence) && host.leased > 0);
        }
    }

    /// A power cut ends all requests.
    pub fn cut(&mut self) {
        self.hosts.values_mut().for_each(|host| (host.running, host.leased) = (0, 0));
    }

    /// Records that a run has read the crawl delay of `host`.
    pub fn crawl_delay(&mut self, host: &str, delay_ms: u64, run: u32) {
        self.hosts.entry(host.to_owned()).or_default().crawl_delay = Some((delay_ms, run));
    }

    /// The response for `message`, requested under `fence`, has a `Retry-After`.
    pub fn retry_after(&mut self, host: &str, message: MessageId, fence: Fence, wait_ms: u64, from: Moment) {
        let wait = Wait { from, wait_ms, message, fence, kept: false };
        self.hosts.entry(host.to_owned()).or_default().waits.push(wait);
    }

    /// Observes a command and its reply.
    pub fn applied(&mut self, command: &Command, reply: &Reply) {
        let (Command::Complete { completions, .. }, Reply::Completed(verdicts)) = (command, reply) else {
            return;
        };
        for (completion, verdict) in completions.iter().zip(verdicts) {
            let key = String::from_utf8_lossy(&completion.lease.key).into_owned();
            let host = self.hosts.entry(key).or_default();
            for (result, accepted) in completion.results.iter().zip(&verdict.accepted) {
                let is_reported =
                    |wait: &&mut Wait| (wait.message, wait.fence) == (result.id, completion.lease.fence);
                for wait in host.waits.iter_mut().filter(is_reported) {
                    wait.kept |= *accepted && completion.pace.is_some();
                }
            }
            if verdict.accepted.contains(&true) {
                let delay_ms = completion.pace.as_ref().map_or(0, |pace| pace.delay_ms);
                host.kept_delay_ms = host.kept_delay_ms.max(delay_ms);
            }
        }
    }
}
