//! Promise 2: no URL is lost. A queue's counters add up after every entry, its totals never decrease, and every accepted URL
//! is done or dead at the end.

use std::collections::BTreeMap;

use dolomedes_raft::{command::QueueState, machine::read::QueueInfo};

use super::{Violation, violation};

const PROMISE: &str = "2: counters add up";

/// Checks queue counters.
#[derive(Debug, Default)]
pub struct Counters {
    /// For each queue, the newest entry and its accepted, done, dead and unit counts.
    highest: BTreeMap<u64, (u64, [u64; 4])>,
}

impl Counters {
    /// Checks a queue after an entry was applied.
    pub fn at_entry(&mut self, index: u64, queue: &QueueInfo) -> Result<(), Violation> {
        let c = &queue.counters;
        let sum = c.ready + c.delayed + c.leased + c.done + c.dead;
        if c.accepted != sum {
            return Err(violation(PROMISE, format!("the counters do not add up after entry {index}: {c:?}")));
        }
        let now = [c.accepted, c.done, c.dead, c.units];
        let (newest, before) = self.highest.entry(queue.id).or_default();
        if index > *newest {
            if now.iter().zip(before.iter()).any(|(now, before)| now < before) {
                return Err(violation(PROMISE, format!("after entry {index}: {before:?} fell to {now:?}")));
            }
            (*newest, *before) = (index, now);
        }
        Ok(())
    }

    /// Checks the queue of a finished crawl against the expected totals.
    pub fn at_end(queue: &QueueInfo, urls: u64, units: u64, bytes: u64) -> Result<(), Violation> {
        let c = &queue.counters;
        if queue.state != QueueState::Finished {
            return Err(violation(PROMISE, format!("the crawl ended while its queue is {:?}", queue.state)));
        }
        if c.done + c.dead != c.accepted || (c.accepted, c.units, c.bytes) != (urls, units, bytes) {
            return Err(violation(
                PROMISE,
                format!("expected {urls} URLs, {units} units and {bytes} bytes at the end, found {c:?}"),
            ));
        }
        Ok(())
    }
}
