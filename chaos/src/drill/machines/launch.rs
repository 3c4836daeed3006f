//! Which binary a node runs, under which limit on open files, and with which etcd port. They are stored beside its data
//! directory, so they hold across restarts.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use dolomedes_tests::{port::reserve, process::binary};

use super::{Machines, Plan, Stop, unsupported};

/// How new nodes are started.
pub(super) struct Launch {
    old_binary: Option<PathBuf>,
    open_files: Option<u32>,
    etcd: bool,
}

fn binary_link(dir: &Path) -> PathBuf {
    dir.with_extension("binary")
}

fn limit_file(dir: &Path) -> PathBuf {
    dir.with_extension("open-files")
}

fn etcd_file(dir: &Path) -> PathBuf {
    dir.with_extension("etcd")
}

impl Launch {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { old_binary: plan.old_binary.clone(), open_files: plan.open_files, etcd: plan.etcd }
    }

    /// Stores the settings for the node that will use `dir`.
    pub(super) fn store(&self, dir: &Path) -> Result<(), Stop> {
        if let Some(old) = &self.old_binary {
            std::os::unix::fs::symlink(old, binary_link(dir)).map_err(unsupported)?;
        }
        if self.etcd {
            fs::write(etcd_file(dir), reserve().to_string()).map_err(unsupported)?;
        }
        self.open_files
            .map_or(Ok(()), |limit| fs::write(limit_file(dir), limit.to_string()))
            .map_err(unsupported)
    }
}

/// Applies the stored settings to the command of the node that uses `dir`.
pub(super) fn apply(command: &mut Command, dir: &Path) {
    if let Ok(address) = fs::read_to_string(etcd_file(dir)) {
        command.args(["--etcd-listen", &address]);
    }
    if let Ok(old) = fs::read_link(binary_link(dir)) {
        *command = with_arguments_of(Command::new(old), command);
    }
    if let Ok(limit) = fs::read_to_string(limit_file(dir)) {
        let mut shell = Command::new("sh");
        shell.args(["-c", "ulimit -n \"$0\" && exec \"$@\"", &limit]).arg(command.get_program());
        *command = with_arguments_of(shell, command);
    }
}

fn with_arguments_of(mut program: Command, command: &Command) -> Command {
    program.args(command.get_args());
    program.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    program
}

impl Machines {
    /// The addresses of the nodes' etcd ports.
    pub(in crate::drill) fn etcd_ports(&self) -> Vec<String> {
        self.cluster.nodes.iter().filter_map(|node| fs::read_to_string(etcd_file(node.dir())).ok()).collect()
    }

    /// A client command of the release that the cluster was started with.
    pub(in crate::drill) fn original_client(&self, args: &[&str]) -> Command {
        let command = self.cluster.prepared(args);
        match &self.launch.old_binary {
            Some(old) => with_arguments_of(Command::new(old), &command),
            None => command,
        }
    }

    /// Stops a node and starts the current binary on its data.
    pub(in crate::drill) fn upgrade(&mut self, node: u64) -> Result<(), Stop> {
        let link = binary_link(&self.dir(node)?);
        if link.exists() {
            self.check_binary(node, &link)?;
            fs::remove_file(link).map_err(unsupported)?;
        }
        self.stop(node)?;
        self.start(node)?;
        self.check_binary(node, &binary())
    }

    fn check_binary(&mut self, node: u64, binary: &Path) -> Result<(), Stop> {
        let binary = binary.canonicalize().map_err(unsupported)?;
        let process = self.process(node)?;
        if !process.is_running() {
            return Err(Stop::Broken(format!("node {node} has exited: {}", process.stderr())));
        }
        match process.has_loaded(&binary) {
            true => Ok(()),
            false => Err(unsupported(format!("node {node} does not run `{}`", binary.display()))),
        }
    }
}
