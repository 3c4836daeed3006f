//! A node's in-memory event log for one job.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// Lines kept for each job.
const LINES: usize = 500;

/// A ring buffer of timestamped lines.
#[derive(Debug, Default)]
pub struct JobLog {
    lines: Mutex<VecDeque<(u64, String)>>,
}

impl JobLog {
    /// Adds a line.
    pub fn say(&self, at_ms: u64, text: String) {
        let mut lines = self.lines.lock();
        if lines.len() == LINES {
            lines.pop_front();
        }
        lines.push_back((at_ms, text));
    }

    /// The last `limit` lines, oldest first.
    pub fn newest(&self, limit: usize) -> Vec<(u64, String)> {
        let lines = self.lines.lock();
        lines.iter().skip(lines.len().saturating_sub(limit)).cloned().collect()
    }
}
