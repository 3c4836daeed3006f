//! What must hold during and after a rolling upgrade.

use dolomedes_tests::{
    cluster::TIMEOUT,
    outcome::Records,
    process::Process,
    site::{Reply, Request, Site},
    wait::eventually,
};

use super::{
    Stop,
    rig::{EventKind, Rig},
};

impl Rig {
    /// Waits until the cluster version is the newest that every node supports.
    pub(super) fn upgraded(&self) {
        let version = eventually("the cluster version rises", TIMEOUT, || {
            let status = self.machines.cluster.status()?;
            let nodes = || status["nodes"].as_array().into_iter().flatten();
            let version = status["cluster_version"].as_u64();
            version
                .filter(|version| nodes().all(|node| node["max_cluster_version"] == *version))
                .ok_or_else(|| format!("{status:#}"))
        });
        self.note(EventKind::Seen, format!("the cluster version is {version}"));
    }

    /// Uses queues, registry, checkpoints, locks and jobs through the old release's command line.
    pub(super) fn old_client(&self) -> Result<(), Stop> {
        let name = &format!("old-client-{:08x}", fastrand::u32(..));
        let site = Site::start();
        site.host("127.0.0.1", |_: &Request| Reply::page("page", ["/next"]));
        let urls = ["/", "/next"].map(|path| site.url("127.0.0.1", path));
        let out = self.machines.cluster.next_dir().with_file_name(name);
        let commands: [(&[&str], &str); 12] = [
            (&["cluster", "status", "--json"], "\"leader\""),
            (&["queue", "create", name], ""),
            (&["queue", "put", name, "a message"], ""),
            (&["queue", "take", name], "a message"),
            (&["registry", "set", name, "a value"], ""),
            (&["registry", "get", name], "a value"),
            (&["checkpoint", "set", name, "an offset"], ""),
            (&["checkpoint", "get", name], "an offset"),
            (&["lock", "run", name, "--", "echo", "locked"], "locked"),
            (&["job", "submit", "--name", name, "--allow-net", "127.0.0.0/8", "--seed", &urls[0]], ""),
            (&["job", "wait", name], ""),
            (&["job", "export", name, "--out", &out.display().to_string()], ""),
        ];
        for (args, expected) in commands {
            let finished = Process::start(self.machines.original_client(args)).wait(TIMEOUT);
            if finished.code != Some(0) || !finished.stdout.contains(expected) {
                return Err(Stop::Broken(format!(
                    "the old `{}` failed: {}",
                    args.join(" "),
                    finished.diagnostics()
                )));
            }
        }
        let pages = Records::read(&out).map_err(|error| Stop::Broken(error.to_string()))?.pages();
        if !pages.iter().eq(&urls) {
            return Err(Stop::Broken(format!("the old client exported {pages:?} instead of {urls:?}")));
        }
        self.note(EventKind::Seen, "the old command line works");
        Ok(())
    }
}
