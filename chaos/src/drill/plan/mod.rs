//! Drill plans: YAML files that list the faults to inject and the recovery to expect. The built-in plans are in
//! `chaos/plans`.

mod needs;
mod step;
mod validate;

use std::path::{Path, PathBuf};

use serde::Deserialize;
pub(super) use step::{BroadCrawl, Corruption, Expected, Link, Selector, Step, Storm, StormKind};

use super::external::ExternalCluster;

/// Maximum size of a plan file, in bytes.
const MAX_FILE: u64 = 1 << 20;
/// Selects all clients. Valid only in partitions.
pub(super) const CLIENTS: &str = "clients";

macro_rules! plans {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../../../plans/", $name, ".yaml")))),*] };
}

/// The built-in drills, most important first.
const BUILT_IN: &[(&str, &str)] = plans![
    "leader-kill",
    "follower-kill",
    "outage",
    "crash-loop",
    "random-kills",
    "leader-freeze",
    "starvation",
    "busy-neighbour",
    "rolling-restart",
    "rolling-upgrade",
    "long-absence",
    "wrong-clocks",
    "node-lost",
    "migration",
    "removed-node-returns",
    "old-disk",
    "damaged-log",
    "damaged-files",
    "leader-cut-off",
    "clients-cut-off",
    "etcd",
    "one-way",
    "bridge",
    "flapping",
    "bad-links",
    "wide-area",
    "two-incidents",
    "no-descriptors",
    "broad-crawl",
    "sink-down",
    "no-memory",
    "late-consumers",
    "due-at-once",
    "redriven",
    "abandoned",
    "power-cut",
    "dead-disk",
    "failing-syncs",
    "read-only-disk",
    "full-disk",
    "hung-disk",
];

/// A drill: the cluster to start and the steps to run against it.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Plan {
    /// The file name without its extension.
    #[serde(skip)]
    pub name: String,
    /// The YAML source.
    #[serde(skip)]
    pub text: String,
    /// A one-line description.
    pub about: String,
    /// The entries of `SCENARIOS.md` that the drill covers.
    #[serde(default)]
    pub scenarios: Vec<String>,
    /// How many nodes are started.
    #[serde(default = "three")]
    pub(super) nodes: usize,
    /// Pages per host in the background crawls, which fetch five pages a second from each of eight hosts.
    #[serde(default = "fifty")]
    pub(super) pages: usize,
    /// The soft and hard limit on open files of each node.
    #[serde(default)]
    pub(super) open_files: Option<u32>,
    /// Whether the cluster is insecure and has etcd ports, which further clients use.
    #[serde(default)]
    pub(super) etcd: bool,
    /// The binary that nodes run until they are upgraded.
    #[serde(skip)]
    pub(super) old_binary: Option<PathBuf>,
    /// How many times the steps run, unless `--rounds` overrides it.
    #[serde(default = "once")]
    pub rounds: u32,
    /// Each client's pause between operations, in milliseconds, unless `--think-ms` overrides it.
    #[serde(default = "four")]
    pub think_ms: u64,
    /// An existing cluster to use instead of starting one.
    #[serde(default)]
    pub on: Option<ExternalCluster>,
    pub(super) steps: Vec<Step>,
}

fn three() -> usize {
    3
}

fn four() -> u64 {
    4
}

fn fifty() -> usize {
    50
}

fn once() -> u32 {
    1
}

/// The built-in drills.
///
/// # Errors
/// If one of them is invalid.
pub fn plans() -> Result<Vec<Plan>, String> {
    let parsed =
        |(name, text): &(&str, &str)| parse(name, text).map_err(|error| format!("drill `{name}`: {error}"));
    BUILT_IN.iter().map(parsed).collect()
}

/// Reads a plan from a file.
///
/// # Errors
/// If the file is unreadable or invalid. The message says where.
pub fn read(path: &Path) -> Result<Plan, String> {
    let text = read_text(path)?;
    let name = path.file_stem().map_or_default(|stem| stem.to_string_lossy().into_owned());
    parse(&name, &text).map_err(|error| format!("`{}`: {error}", path.display()))
}

/// Reads a configuration file of limited size.
pub(super) fn read_text(path: &Path) -> Result<String, String> {
    let cannot = |error: std::io::Error| format!("cannot read `{}`: {error}", path.display());
    let size = std::fs::metadata(path).map_err(cannot)?.len();
    if size > MAX_FILE {
        return Err(format!("`{}` has {size} bytes; the limit is {MAX_FILE}", path.display()));
    }
    std::fs::read_to_string(path).map_err(cannot)
}

fn parse(name: &str, text: &str) -> Result<Plan, String> {
    let mut plan: Plan = serde_saphyr::from_str(text).map_err(|error| error.to_string())?;
    name.clone_into(&mut plan.name);
    text.clone_into(&mut plan.text);
    validate::validate(&plan)?;
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_plans_are_valid() {
        let plans = plans().unwrap();
        assert!(plans.iter().all(|plan| !plan.scenarios.is_empty() && plan.on.is_none()));
    }
}
