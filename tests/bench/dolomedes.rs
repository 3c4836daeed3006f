//! Runs the loads on a Dolomedes cluster, using `dolomedes bench`.

use std::time::Duration;

use dolomedes_tests::{cluster::Cluster, failover, process::Process};

use crate::{
    System,
    load::{
        CONSUMERS, KILLS, LOCKERS, Load, Measured, PRODUCERS, QUEUES, SIZE, START, Samples, WATCHERS, WINDOW,
        WRITERS,
    },
};

pub(crate) struct Dolomedes {
    cluster: Cluster,
    nodes: usize,
}

impl Dolomedes {
    pub(crate) fn start(nodes: usize) -> Self {
        Self { cluster: Cluster::insecure(nodes), nodes }
    }
}

impl System for Dolomedes {
    fn name(&self) -> String {
        let plural = if self.nodes == 1 { "" } else { "s" };
        format!("Dolomedes {}, {} node{plural}", env!("CARGO_PKG_VERSION"), self.nodes)
    }

    fn measure(&mut self, load: Load, during: Duration) -> anyhow::Result<Option<Measured>> {
        let (size, queues) = (format!("--size={SIZE}"), format!("--queues={QUEUES}"));
        let [producers, window] = [format!("--producers={PRODUCERS}"), format!("--window={WINDOW}")];
        let [writers, consumers] = [format!("--producers={WRITERS}"), format!("--consumers={CONSUMERS}")];
        let [lockers, watchers] = [format!("--clients={LOCKERS}"), format!("--watchers={WATCHERS}")];
        let (changers, seconds) =
            (format!("--writers={WATCHERS}"), format!("--seconds={}", during.as_secs()));
        let mut args: Vec<&str> = match load {
            Load::Publish => vec!["queue", &producers, &window, &size, &queues],
            Load::Writes => vec!["queue", &writers, "--window=1", "--no-batching", &size, &queues],
            Load::Cycles => vec!["queue", &producers, &window, &size, &queues, &consumers],
            Load::Lock => vec!["lock", "--clients=1"],
            Load::Locks => vec!["lock", &lockers],
            Load::Contention => vec!["lock", &lockers, "--locks=1"],
            Load::Watches => vec!["watch", &watchers, &changers, &size],
            Load::Failover if self.nodes < 3 => return Ok(None),
            Load::Failover => {
                let mut seen = Samples::new()?;
                failover::measure(&mut self.cluster, KILLS, failover::Fault::Ended(failover::End::Killed))?
                    .gaps
                    .into_iter()
                    .for_each(|gap| seen.took(gap));
                return Ok(Some(seen.measured()));
            }
        };
        args.insert(0, "bench");
        args.extend(["--json", &seconds]);
        let bench = Process::start(self.cluster.prepared(&args));
        let result = bench.wait(during * 4 + START).expect_code(0).summary();
        let number = |key: &str| result[key].as_f64();
        let measured = match load {
            Load::Cycles => number("cycle_rate").map(|rate| Measured { rate: Some(rate), latency: None }),
            _ => {
                let latency = number("p50_ms").zip(number("p99_ms"));
                number("rate").map(|rate| Measured { rate: Some(rate), latency })
            }
        };
        anyhow::ensure!(measured.is_some(), "`dolomedes bench` gave no rate: {result}");
        Ok(measured)
    }
}
