//! What limits the rate of a crawl. A pure core.

use std::{fmt, time::Duration};

use parking_lot::Mutex;

/// What the next request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bottleneck {
    Delay,
    CrawlDelay,
    Retries,
    Concurrency,
    Growth,
    Network,
    Address,
    OpenFiles,
    Memory,
    Site,
    Browser,
    Extraction,
    Cpu,
    Disk,
    Sink,
}

impl fmt::Display for Bottleneck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Delay => "--delay",
            Self::CrawlDelay => "the site's Crawl-delay",
            Self::Retries => "waits for retries",
            Self::Concurrency => "--concurrency",
            Self::Growth => "concurrency, which is still growing",
            Self::Network => "the network",
            Self::Address => "requests per address",
            Self::OpenFiles => "open files",
            Self::Memory => "memory",
            Self::Site => "the site's response time",
            Self::Browser => "rendering",
            Self::Extraction => "extraction",
            Self::Cpu => "the CPU",
            Self::Disk => "the disk",
            Self::Sink => "a sink",
        })
    }
}

/// The share of all cores from which the CPU counts as the limit.
const BUSY_CPU: f64 = 0.7;

/// Time by bottleneck, in which older time counts less and less.
#[derive(Debug, Default)]
pub(crate) struct Waits(Vec<(Option<Bottleneck>, Duration)>);

impl Waits {
    /// `None` stands for time without work.
    pub(crate) fn add(&mut self, cause: Option<Bottleneck>, time: Duration) {
        match self.0.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, total)) => *total += time,
            None => self.0.push((cause, time)),
        }
    }

    /// The longest wait. Call it at regular intervals.
    pub(crate) fn review(&mut self) -> Option<Bottleneck> {
        self.0.retain(|(_, time)| *time >= Duration::from_micros(1));
        let (longest, _) = *self.0.iter().max_by_key(|(_, time)| *time)?;
        for (_, time) in &mut self.0 {
            *time = *time * 3 / 4;
        }
        longest
    }
}

/// What visits wait for while they hold a request slot.
#[derive(Debug, Default)]
pub(crate) struct SlotTimes(Mutex<Waits>);

impl SlotTimes {
    pub(crate) fn add(&self, cause: Bottleneck, time: Duration) {
        self.0.lock().add(Some(cause), time);
    }

    pub(crate) fn review(&self) -> Option<Bottleneck> {
        self.0.lock().review()
    }
}

/// The cause behind the longest wait of the crawl loop, given that of the visits and the process's share of all cores.
pub(crate) fn explain(
    of_loop: Option<Bottleneck>,
    of_visits: Option<Bottleneck>,
    cpu: f64,
) -> Option<Bottleneck> {
    use Bottleneck::{Concurrency, Cpu, Disk, Growth, Network, Site};
    match of_loop? {
        Concurrency | Growth | Network | Site | Disk if cpu >= BUSY_CPU => Some(Cpu),
        Concurrency | Growth | Network | Site if of_visits.is_some_and(|cause| cause != Site) => of_visits,
        _ => of_loop,
    }
}

#[cfg(test)]
mod tests {
    use super::{Bottleneck::*, *};

    #[test]
    fn the_longest_recent_wait_is_named_unless_something_explains_it() {
        let mut waits = Waits::default();
        for (cause, ms, of_visits, cpu, named) in [
            (Some(Delay), 500, Browser, 0.9, Some(Delay)),
            (Some(Site), 100, Site, 0.1, Some(Delay)),
            (Some(Site), 500, Site, 0.1, Some(Site)),
            (Some(Site), 500, Browser, 0.1, Some(Browser)),
            (Some(Site), 500, Extraction, 0.9, Some(Cpu)),
            (None, 1_000, Site, 0.9, None),
        ] {
            waits.add(cause, Duration::from_millis(ms));
            assert_eq!(explain(waits.review(), Some(of_visits), cpu), named);
        }
    }
}
