//! Drills on an existing cluster. Faults are injected through shell commands (hooks) that the operator supplies.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{ErrorKind, Read as _, Write as _},
    net::{TcpStream, ToSocketAddrs as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use dolomedes_tests::{cluster::Cluster, say};
use serde::Deserialize;

use super::{
    Stop,
    plan::{Plan, read_text},
};

/// A hook's timeout, and the grace period before it is killed, in seconds.
const HOOK_TIMEOUT: &str = "120";
const GRACE: &str = "5";
/// How long a hook may take to have its effect.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of one liveness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The variable that holds the access token if there is no token file.
const TOKEN: &str = "DOLOMEDES_TOKEN";

/// The addresses, credentials and hooks of an existing cluster.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ExternalCluster {
    /// Addresses of some of its members, `HOST:PORT`.
    to: Vec<String>,
    /// A file with an access token. Defaults to `DOLOMEDES_TOKEN`, or to none for an insecure cluster.
    #[serde(default)]
    token_file: Option<PathBuf>,
    /// A shell command for each supported step. `DOLOMEDES_NODE` (a number), `DOLOMEDES_ADDRESS` and `DOLOMEDES_HOST`
    /// identify the target. For `cut` and `heal`, `DOLOMEDES_FROM_NODE`, `DOLOMEDES_FROM_ADDRESS` and `DOLOMEDES_FROM_HOST`
    /// identify the peer whose traffic is blocked or unblocked.
    #[serde(default)]
    hooks: BTreeMap<Hook, String>,
}

/// An action on an external node, named after the step it implements.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Hook {
    Kill,
    Stop,
    Start,
    Freeze,
    Thaw,
    Cut,
    Heal,
}

impl Hook {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Start => "start",
            Self::Freeze => "freeze",
            Self::Thaw => "thaw",
            Self::Cut => "cut",
            Self::Heal => "heal",
        }
    }
}

/// Reads a cluster description from a YAML file.
///
/// # Errors
/// If the file is unreadable or invalid. The message says where.
pub fn read(path: &Path) -> Result<ExternalCluster, String> {
    serde_saphyr::from_str(&read_text(path)?).map_err(|error| format!("`{}`: {error}", path.display()))
}

impl ExternalCluster {
    /// Connects to the cluster, after checking that the plan can run on it.
    pub(super) fn cluster(&self, plan: &Plan) -> Result<Cluster, Stop> {
        let needed = plan.hooks().ok_or_else(|| {
            let why = "hooks cannot perform all of its steps; omit `--on` (or `on:`) to use a local cluster";
            Stop::Unavailable(format!("this drill cannot run on an existing cluster: {why}"))
        })?;
        let missing: Vec<&str> =
            needed.into_iter().filter(|hook| !self.hooks.contains_key(hook)).map(Hook::name).collect();
        if !missing.is_empty() {
            return Err(Stop::Unavailable(format!("this drill needs more hooks: {}", missing.join(", "))));
        }
        let token = match &self.token_file {
            Some(path) => Some(read_text(path).map_err(Stop::Unavailable)?),
            None => std::env::var(TOKEN).ok(),
        };
        let cluster = Cluster::elsewhere(&self.to, token.map(|token| token.trim().to_owned()));
        let cluster =
            cluster.map_err(|error| Stop::Unavailable(format!("cannot reach the cluster: {error}")))?;
        match cluster.nodes.iter().find(|node| !answers(&node.address)) {
            None => Ok(cluster),
            Some(node) => Err(Stop::Unavailable(format!(
                "cannot reach node {} at {}; every node must be up and reachable before a drill",
                node.id, node.address
            ))),
        }
    }
}

/// Runs hooks, and undoes outstanding faults when dropped so that no exit path leaves the cluster damaged.
#[derive(Debug)]
pub(super) struct Hooks {
    commands: BTreeMap<Hook, String>,
    /// The hooks that would undo the outstanding faults.
    open: BTreeSet<(Hook, Target)>,
}

/// A node by its number and address.
pub(super) type Node = (u64, String);

/// What a hook acts on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// A node.
    Node(Node),
    /// Traffic from the first node to the second.
    Link(Node, Node),
}

/// Whether a process is running at `address`. A frozen one accepts connections too, so this waits for a reaction to some
/// bytes.
fn answers(address: &str) -> bool {
    let reached = address.to_socket_addrs().ok();
    let reach = |at| TcpStream::connect_timeout(&at, PROBE_TIMEOUT).ok();
    let Some(mut stream) = reached.and_then(|mut addresses| addresses.find_map(reach)) else {
        return false;
    };
    let said = stream
        .set_read_timeout(Some(PROBE_TIMEOUT))
        .and_then(|()| stream.write_all(b"GET / HTTP/1.0\r\n\r\n"))
        .and_then(|()| stream.read(&mut [0; 1]));
    !said.is_err_and(|error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut))
}

impl Hooks {
    pub(super) fn new(external: &ExternalCluster) -> Self {
        Self { commands: external.hooks.clone(), open: BTreeSet::new() }
    }

    /// Runs a hook and verifies its effect.
    pub(super) fn run(&mut self, hook: Hook, target: Target) -> Result<(), Stop> {
        let undo = match hook {
            Hook::Kill | Hook::Stop => Some(Hook::Start),
            Hook::Freeze => Some(Hook::Thaw),
            Hook::Cut => Some(Hook::Heal),
            Hook::Start | Hook::Thaw | Hook::Heal => None,
        };
        if let Some(undo) = undo {
            self.open.insert((undo, target.clone()));
        }
        self.command(hook, &target)?;
        self.open.remove(&(hook, target));
        Ok(())
    }

    /// Heals all partitions.
    pub(super) fn heal(&mut self) -> Result<(), Stop> {
        let cut: Vec<Target> =
            self.open.iter().filter(|(hook, _)| *hook == Hook::Heal).map(|(_, pair)| pair.clone()).collect();
        cut.into_iter().try_for_each(|pair| self.run(Hook::Heal, pair))
    }

    /// Undoes all outstanding faults. Returns the nodes that were restarted.
    pub(super) fn undo_faults(&mut self) -> Result<Vec<u64>, Stop> {
        let mut started = Vec::new();
        for (hook, target) in self.open.clone() {
            self.run(hook, target.clone())?;
            if let (Hook::Start, Target::Node((number, _))) = (hook, target) {
                started.push(number);
            }
        }
        Ok(started)
    }

    fn command(&self, hook: Hook, target: &Target) -> Result<(), Stop> {
        let Some(text) = self.commands.get(&hook) else {
            return Err(Stop::Unavailable(format!("the hook `{}` is not defined", hook.name())));
        };
        let mut command = Command::new("timeout");
        command.args(["--kill-after", GRACE, HOOK_TIMEOUT, "sh", "-c", text]);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let mut name = |which: &str, (number, address): &Node| {
            let host =
                address.rsplit_once(':').map_or(&address[..], |(host, _)| host.trim_matches(['[', ']']));
            command.env(format!("DOLOMEDES_{which}NODE"), number.to_string());
            command
                .env(format!("DOLOMEDES_{which}ADDRESS"), address)
                .env(format!("DOLOMEDES_{which}HOST"), host);
        };
        match target {
            Target::Node(node) => name("", node),
            Target::Link(from, to) => {
                name("FROM_", from);
                name("", to);
            }
        }
        let ended =
            command.status().map_err(|error| Stop::Unavailable(format!("cannot run `timeout`: {error}")))?;
        match (ended.code(), target) {
            (Some(0), Target::Node(node)) => wait_for_effect(hook, node),
            (Some(0), Target::Link(..)) => Ok(()),
            (Some(124 | 137), _) => Err(Stop::Unavailable(format!(
                "`{text}` timed out after {HOOK_TIMEOUT} s; start long-running processes in the background"
            ))),
            _ => Err(Stop::Unavailable(format!("`{text}` failed: {ended}"))),
        }
    }
}

/// Waits until the node is up or down, as the hook requires.
fn wait_for_effect(hook: Hook, (number, address): &Node) -> Result<(), Stop> {
    let wanted = matches!(hook, Hook::Start | Hook::Thaw);
    let until = Instant::now() + EFFECT_TIMEOUT;
    while answers(address) != wanted {
        if Instant::now() > until {
            let how = if wanted { "does not answer" } else { "still answers" };
            let name = hook.name();
            return Err(Stop::Unavailable(format!(
                "after the hook `{name}`, node {number} {how} at {address}"
            )));
        }
        std::thread::sleep(PROBE_TIMEOUT / 10);
    }
    Ok(())
}

impl Drop for Hooks {
    fn drop(&mut self) {
        for (hook, target) in std::mem::take(&mut self.open) {
            if let Err(Stop::Unavailable(error) | Stop::Broken(error)) = self.command(hook, &target) {
                say(format_args!("dolomedes-chaos: cannot undo the fault on {target:?}: {error}"));
            }
        }
    }
}
