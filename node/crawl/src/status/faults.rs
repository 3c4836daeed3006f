//! The hosts on which another node has failed, although this one has not.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::watch::Watch;
use crate::model::evidence::Symptom;

const MAX_FAULTS: usize = 64;
const LIFETIME: Duration = Duration::from_hours(1);

/// One host on which a node has failed.
#[derive(Clone, Debug)]
pub struct Fault {
    /// The number of that node.
    pub node: u64,
    /// Scheme and authority.
    pub host: String,
    /// Whether the site may just have recovered between the requests of the two nodes.
    pub may_be_chance: bool,
    /// The cause and the remedy.
    pub text: String,
    at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Faults(Mutex<VecDeque<Fault>>);

impl Watch {
    pub(crate) fn blame(&self, job: &str, node: u64, symptom: Symptom, host: String, now_ms: u64) {
        let (cause, remedy) = match symptom {
            Symptom::Unreachable => ("gets no response from", "check its name servers, routes and firewall"),
            Symptom::Filtered => ("gets the answer of a filter or a portal in place of", "check its network"),
            Symptom::Gateway => {
                ("is turned away by a gateway on its way to", "check its network and its proxy")
            }
            Symptom::Handler => ("has a handler that fails on", "check what is installed there"),
            Symptom::Missing => {
                ("misses pages of", "if the site differs by region, give the job a --node-zone")
            }
        };
        let text =
            format!("node {node} {cause} {host}, unlike another node, which takes that host; {remedy}");
        self.warn("nodes", job, now_ms, text.clone());

        let mut faults = self.faults.0.lock();
        faults.retain(|fault| fault.text != text);
        faults.truncate(MAX_FAULTS - 1);
        let may_be_chance = matches!(symptom, Symptom::Unreachable | Symptom::Missing);
        faults.push_front(Fault { node, host, may_be_chance, text, at: Instant::now() });
    }

    /// Those of the last hour, the newest first.
    pub fn faults(&self) -> Vec<Fault> {
        let faults = self.faults.0.lock();
        faults.iter().filter(|fault| fault.at.elapsed() < LIFETIME).cloned().collect()
    }
}
