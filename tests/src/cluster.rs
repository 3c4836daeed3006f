//! Clusters of real `dolomedes node` processes on loopback, which tests can kill, stop and restart.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use dolomedes_netproto::wire::{Access, Client, ClientOptions};
use serde_json::Value;
use tempfile::TempDir;

use crate::process::{Finished, Process, binary, run, tail};
use crate::say;
use crate::wait::eventually;

/// Timeout for any cluster operation.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// One node: a directory, and the process if it runs.
#[derive(Debug)]
pub struct Node {
    dir: PathBuf,
    process: Option<Process>,
    /// The node is running under external control.
    elsewhere: bool,
    /// The node's `host:port`.
    pub address: String,
    /// The node id.
    pub id: u64,
}

/// The nodes of one cluster. The first node bootstrapped it.
#[derive(Debug)]
pub struct Cluster {
    dir: TempDir,
    started: usize,
    insecure: bool,
    token: Option<String>,
    /// The join token, created on first use.
    join_token: Option<String>,
    /// Hook that adjusts a node's command before each start. It also receives the data directory.
    pub prepare: fn(&mut Command, &Path),
    /// The nodes, in the order in which they joined.
    pub nodes: Vec<Node>,
}

impl Cluster {
    /// Starts a cluster of `nodes` nodes and waits until it has its target number of voters.
    ///
    /// # Panics
    /// If the cluster does not form.
    #[track_caller]
    pub fn start(nodes: usize) -> Self {
        Self::begin(nodes, false)
    }

    /// Like [`start`](Self::start), without TLS and tokens.
    ///
    /// # Panics
    /// If the cluster does not form.
    #[track_caller]
    pub fn insecure(nodes: usize) -> Self {
        Self::begin(nodes, true)
    }

    /// Restores a snapshot into a single-node cluster.
    ///
    /// # Panics
    /// If the restore fails or the node does not start.
    #[track_caller]
    pub fn restored(name: &str, from: &Path) -> Self {
        let mut cluster = Self::empty(false);
        let restore = ["snapshot", "restore", name, "--from", &from.display().to_string()].map(str::to_owned);
        let dir = ["--data-dir".to_owned(), cluster.dir.path().join("n0").display().to_string()];
        run(restore.into_iter().chain(dir)).expect_code(0);
        cluster.join();
        cluster.wait_for_voters(1);
        cluster
    }

    /// Creates a cluster without nodes.
    ///
    /// # Panics
    /// If the temporary directory cannot be created.
    pub fn empty(insecure: bool) -> Self {
        let dir = tempfile::Builder::new().prefix("dolomedes-test-").tempdir().unwrap();
        let prepare = |_: &mut Command, _: &Path| {};
        Self { dir, started: 0, insecure, token: None, join_token: None, prepare, nodes: Vec::new() }
    }

    /// Attaches to a running cluster whose nodes are managed externally; see [`set_running`](Self::set_running).
    ///
    /// # Errors
    /// If the cluster does not respond.
    pub fn elsewhere(members: &[String], token: Option<String>) -> Result<Self, String> {
        let node = |id, address| Node { dir: PathBuf::new(), process: None, elsewhere: true, address, id };
        let mut cluster = Self::empty(token.is_none());
        cluster.token = token;
        cluster.nodes = members.iter().map(|member| node(0, member.clone())).collect();
        let status = cluster.status()?;
        let told = status["nodes"].as_array().into_iter().flatten();
        let told =
            told.filter_map(|found| Some(node(found["id"].as_u64()?, found["address"].as_str()?.to_owned())));
        cluster.nodes = told.collect();
        Ok(cluster)
    }

    /// Records whether an externally managed node is running.
    pub fn set_running(&mut self, place: usize, runs: bool) {
        self.nodes[place].elsewhere = runs;
    }

    #[track_caller]
    fn begin(nodes: usize, insecure: bool) -> Self {
        let mut cluster = Self::empty(insecure);
        for _ in 0..nodes {
            cluster.join();
        }
        let voters = if nodes >= 3 { 3 } else { 1 };
        cluster.wait_for_voters(voters);
        cluster
    }

    /// Where the next node will keep its data.
    pub fn next_dir(&self) -> PathBuf {
        self.dir.path().join(format!("n{}", self.started))
    }

    /// Starts one more node.
    ///
    /// # Panics
    /// If it does not come up.
    #[track_caller]
    pub fn join(&mut self) -> &Node {
        self.join_at(&["--listen", "127.0.0.1:0"])
    }

    /// Like [`join`](Self::join), with the given address flags.
    ///
    /// # Panics
    /// If the node does not start.
    #[track_caller]
    pub fn join_at(&mut self, place: &[&str]) -> &Node {
        let dir = self.next_dir();
        self.started += 1;
        let mut command = self.node_command(&dir);
        command.args(with_reserved_ports(place));
        if !self.nodes.is_empty() {
            if !self.insecure {
                command.args(["--token", &self.join_token()]);
            }
            for node in self.nodes.iter().filter(|node| node.process.is_some()) {
                command.args(["--join", &node.address]);
            }
        }
        let process = Process::start(command);
        let (id, address) = up(&process);
        if self.nodes.is_empty() && !self.insecure {
            let token = std::fs::read_to_string(dir.join("operator.token")).unwrap();
            self.token = Some(token.trim().to_owned());
        }
        self.nodes.push(Node { dir, process: Some(process), elsewhere: false, address, id });
        self.nodes.last().unwrap()
    }

    fn node_command(&self, dir: &Path) -> Command {
        let mut command = node_command(dir);
        if self.insecure {
            command.arg("--insecure");
        }
        (self.prepare)(&mut command, dir);
        command
    }

    /// The join token, created on first use.
    ///
    /// # Panics
    /// If the token cannot be created.
    #[track_caller]
    pub fn join_token(&mut self) -> String {
        if self.join_token.is_none() {
            let made = self.command(&["cluster", "token", "create", "--join"]).expect_code(0);
            self.join_token = Some(made.stdout.trim().to_owned());
        }
        self.join_token.clone().unwrap_or_default()
    }

    /// The initial access token, or `None` for an insecure cluster.
    pub fn token(&self) -> Option<String> {
        self.token.clone()
    }

    /// A client that knows all nodes.
    ///
    /// # Panics
    /// If there is no node.
    #[track_caller]
    pub fn client(&self, deadline: Duration) -> Client {
        let members: Vec<String> = self.nodes.iter().map(|node| node.address.clone()).collect();
        let access = self.token().map_or(Access::Insecure, |token| Access::Token(token.parse().unwrap()));
        Client::new(&members, ClientOptions { access, deadline, ..ClientOptions::default() }).unwrap()
    }

    /// Runs a `dolomedes` subcommand against the cluster.
    #[track_caller]
    pub fn command(&self, args: &[&str]) -> Finished {
        Process::start(self.prepared(args)).wait(TIMEOUT)
    }

    /// Builds the same command as [`command`](Self::command) without running it.
    pub fn prepared(&self, args: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.args(self.words(args));
        // Not an argument, because every user on the machine can read those.
        command.envs(self.token().map(|token| ("DOLOMEDES_TOKEN", token)));
        command
    }

    /// Adds the cluster's connection flags to `args`, before any `--`.
    fn words(&self, args: &[&str]) -> Vec<String> {
        let at = args.iter().position(|word| *word == "--").unwrap_or(args.len());
        let mut words: Vec<String> = args[..at].iter().map(|word| (*word).to_owned()).collect();
        words.extend(["--to".to_owned(), self.addresses()]);
        if self.token.is_none() {
            words.push("--insecure".to_owned());
        }
        words.extend(args[at..].iter().map(|word| (*word).to_owned()));
        words
    }

    /// All addresses, for `--to`.
    pub fn addresses(&self) -> String {
        let addresses: Vec<&str> = self.nodes.iter().map(|node| node.address.as_str()).collect();
        addresses.join(",")
    }

    /// The output of `cluster status --json`.
    ///
    /// # Errors
    /// The command's output, if it fails.
    pub fn status(&self) -> Result<Value, String> {
        let finished = self.command(&["cluster", "status", "--json"]);
        if finished.code != Some(0) {
            return Err(finished.diagnostics());
        }
        serde_json::from_str(&finished.stdout).map_err(|error| format!("{error}: {}", finished.stdout))
    }

    /// Waits until every group has a leader and a stable set of `voters` voters that have caught up. Only a sole voter
    /// may have a learner.
    #[track_caller]
    pub fn wait_for_voters(&self, voters: usize) {
        eventually("the groups have their voters", TIMEOUT, || {
            let status = self.status()?;
            let groups = status["groups"].as_array().cloned().unwrap_or_default();
            let settled = |group: &Value| {
                let members = group["members"].as_array().cloned().unwrap_or_default();
                let close = |member: &Value| member["behind"].as_u64().is_some_and(|behind| behind < 100);
                group["leader"].is_u64()
                    && group["changing"] == false
                    && members.iter().filter(|member| member["votes"] == true).count() == voters
                    && members.len() <= voters.max(2)
                    && members.iter().all(close)
            };
            if !groups.is_empty() && groups.iter().all(settled) { Ok(()) } else { Err(format!("{status:#}")) }
        });
    }

    /// The status of one group.
    fn group(&self, group: u64) -> Result<Value, String> {
        let status = self.status()?;
        let groups = status["groups"].as_array().into_iter().flatten();
        groups.into_iter().find(|found| found["group"] == group).cloned().ok_or_else(|| format!("{status:#}"))
    }

    /// The index in `nodes` of a group's leader.
    #[track_caller]
    pub fn leader(&self, group: u64) -> usize {
        eventually("a leader", TIMEOUT, || {
            let found = self.group(group)?;
            let leader = found["leader"].as_u64();
            let place = self.nodes.iter().position(|node| Some(node.id) == leader && node.runs());
            place.ok_or_else(|| format!("{found:#}"))
        })
    }

    /// The node ids of a group's voters.
    #[track_caller]
    pub fn voters(&self, group: u64) -> Vec<u64> {
        eventually("voters", TIMEOUT, || {
            let found = self.group(group)?;
            let members = found["members"].as_array().into_iter().flatten();
            let voters = members.filter(|member| member["votes"] == true);
            let voters: Vec<u64> = voters.filter_map(|member| member["node"].as_u64()).collect();
            if voters.is_empty() { Err(format!("{found:#}")) } else { Ok(voters) }
        })
    }

    /// Kills a node as `kill -9` does.
    ///
    /// # Panics
    /// If it does not run.
    #[track_caller]
    pub fn kill(&mut self, place: usize) -> Finished {
        self.nodes[place].process.take().unwrap().kill()
    }

    /// Stops a node gracefully.
    ///
    /// # Panics
    /// If it is not running.
    #[track_caller]
    pub fn stop(&mut self, place: usize) -> Finished {
        let process = self.nodes[place].process.take().unwrap();
        process.signal("TERM");
        process.wait(TIMEOUT)
    }

    /// Restarts a killed or stopped node from its data directory alone.
    ///
    /// # Panics
    /// If it does not start.
    #[track_caller]
    pub fn restart(&mut self, place: usize) {
        self.launch(place);
        self.wait_until_up(place);
    }

    /// Like [`restart`](Self::restart), with these flags, such as `--listen` and `--join`. Records the node's new address.
    ///
    /// # Panics
    /// If it does not start, or its number has changed.
    #[track_caller]
    pub fn restart_at(&mut self, place: usize, flags: &[&str]) -> &Node {
        let mut command = self.node_command(&self.nodes[place].dir);
        command.args(with_reserved_ports(flags));
        let node = &mut self.nodes[place];
        let (id, address) = up(node.process.insert(Process::start(command)));
        assert_eq!(id, node.id);
        node.address = address;
        node
    }

    /// Like [`restart`](Self::restart), without waiting for the node.
    ///
    /// # Panics
    /// If the binary is missing.
    #[track_caller]
    pub fn launch(&mut self, place: usize) {
        let process = Process::start(self.node_command(&self.nodes[place].dir));
        self.nodes[place].process = Some(process);
    }

    /// Waits until a launched node is up.
    ///
    /// # Panics
    /// If it does not start, or its identity has changed.
    #[track_caller]
    pub fn wait_until_up(&mut self, place: usize) {
        let (id, address) = up(self.process(place));
        assert_eq!((id, &address), (self.nodes[place].id, &self.nodes[place].address));
    }

    /// Whether a node's process runs.
    pub fn is_up(&mut self, place: usize) -> bool {
        self.nodes[place].process.as_mut().is_some_and(Process::is_running)
    }

    /// The process of a node.
    ///
    /// # Panics
    /// If it does not run.
    pub fn process(&mut self, place: usize) -> &mut Process {
        self.nodes[place].process.as_mut().unwrap()
    }

    /// The state of each node and the tail of its log.
    pub fn diagnostics(&mut self) -> String {
        let describe = |node: &mut Node| {
            let state = match &mut node.process {
                None if node.elsewhere => "is managed externally".to_owned(),
                None => "was stopped".to_owned(),
                Some(process) => {
                    let how = if process.is_running() { "is running" } else { "exited unexpectedly" };
                    format!("{how}:\n{}", tail(&process.stderr()))
                }
            };
            format!("--- node {} at {} {state}", node.id, node.address)
        };
        self.nodes.iter_mut().map(describe).collect::<Vec<_>>().join("\n")
    }

    /// Takes ownership of a node's process, to wait for its exit.
    ///
    /// # Panics
    /// If it is not running.
    pub fn take(&mut self, place: usize) -> Process {
        self.nodes[place].process.take().unwrap()
    }
}

/// Prints the nodes' logs when a test fails.
impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            say(self.diagnostics());
        }
    }
}

impl Node {
    /// Whether the node is expected to be running.
    pub fn runs(&self) -> bool {
        self.process.is_some() || self.elsewhere
    }

    /// The node's log, if it exited without being stopped.
    pub fn ended_by_itself(&mut self) -> Option<String> {
        let process = self.process.as_mut()?;
        (!process.is_running()).then(|| tail(&process.stderr()))
    }

    /// Its data directory.
    pub fn dir(&self) -> &PathBuf {
        &self.dir
    }
}

/// Replaces port 0 in `flags`. Another test could otherwise get the port of a node that is down.
fn with_reserved_ports(flags: &[&str]) -> Vec<String> {
    let replace = |flag: &&str| match *flag {
        "127.0.0.1:0" => crate::port::reserve().to_string(),
        other => other.to_owned(),
    };
    flags.iter().map(replace).collect()
}

/// `dolomedes node` on a directory.
pub fn node_command(dir: &Path) -> Command {
    let mut command = Command::new(binary());
    command.args(["node", "--data-dir"]).arg(dir);
    command
}

/// Waits for a node's startup message, and returns its id and address.
#[track_caller]
pub fn up(process: &Process) -> (u64, String) {
    eventually("the node is up", TIMEOUT, || {
        let said = process.stderr();
        // Complete lines only: the last one may be partly written.
        let mut lines = said.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        let line = lines.find(|line| line.starts_with("node ")).ok_or_else(|| said.clone())?;
        let id = line.split(' ').nth(1).and_then(|id| id.parse().ok()).ok_or_else(|| said.clone())?;
        let address = line.rsplit(' ').next().unwrap_or_default().to_owned();
        Ok::<_, String>((id, address))
    })
}
