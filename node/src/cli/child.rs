//! Child processes that may run only while a lock or lease is held.

use std::{
    io,
    process::{ExitStatus, exit},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::{Child, ChildStdin, Command};

use super::signals::Signals;

/// The time between SIGTERM and SIGKILL.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after the first signal this process exits regardless.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A running command. It gets its own process group, so that its children stop with it, unless it reads from the terminal.
pub(super) struct Supervised {
    child: Child,
    group: Option<Pid>,
    /// Publishes the process group to [`force_exit_on_signal`].
    noted: Running,
}

/// The process group of the running command, if any.
pub(super) type Running = Arc<Mutex<Option<Pid>>>;

fn note(running: &Running, group: Option<Pid>) {
    *running.lock().unwrap_or_else(PoisonError::into_inner) = group;
}

impl Supervised {
    pub(super) fn start(command: &mut Command, on_terminal: bool, running: &Running) -> io::Result<Self> {
        if !on_terminal {
            command.process_group(0);
        }
        let child = command.kill_on_drop(true).spawn()?;
        let group = if on_terminal { None } else { number(&child) };
        note(running, group);
        Ok(Self { child, group, noted: running.clone() })
    }

    pub(super) fn input(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// Waits for the command to exit. Cancel-safe.
    pub(super) async fn wait(&mut self) -> anyhow::Result<ExitStatus> {
        let ended = self.child.wait().await.context("cannot wait for the command")?;
        note(&self.noted, None);
        Ok(ended)
    }

    /// Stops the command and its children with SIGTERM, then SIGKILL after `grace`.
    pub(super) async fn stop(&mut self, grace: Duration) -> anyhow::Result<ExitStatus> {
        // Signalling fails harmlessly if it has already exited.
        match (self.group, number(&self.child)) {
            (Some(group), _) => drop(kill_process_group(group, Signal::TERM)),
            (None, Some(child)) => drop(kill_process(child, Signal::TERM)),
            (None, None) => {}
        }
        let ended = match tokio::time::timeout(grace, self.child.wait()).await {
            Ok(ended) => ended,
            Err(_) => {
                self.child.kill().await.context("cannot kill the command")?;
                self.child.wait().await
            }
        };
        if let Some(group) = self.group {
            let _ = kill_process_group(group, Signal::KILL);
        }
        note(&self.noted, None);
        ended.context("cannot wait for the command")
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        if let Some(group) = self.group.filter(|_| self.child.id().is_some()) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// The pid of a child that has not been reaped, so that it cannot have been reused.
fn number(child: &Child) -> Option<Pid> {
    child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw)
}

/// Exits on the second signal, or a timeout after the first, since shutdown can block on the cluster or on standard output.
pub(super) async fn force_exit_on_signal(mut signals: Signals, running: Running) {
    let first = signals.next().await;
    let _ = tokio::time::timeout(EXIT_TIMEOUT, signals.next()).await;
    if let Some(group) = *running.lock().unwrap_or_else(PoisonError::into_inner) {
        let _ = kill_process_group(group, Signal::KILL);
    }
    exit(128 + first);
}

/// The exit code by shell convention: 128 plus the signal number if a signal ended the command.
pub(super) fn code(ended: ExitStatus) -> u8 {
    use std::os::unix::process::ExitStatusExt as _;
    let code = ended.code().or_else(|| Some(128 + ended.signal()?)).unwrap_or(1);
    u8::try_from(code).unwrap_or(1)
}
