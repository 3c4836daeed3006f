//! Runs the user's commands, and stops them together with their children.

mod family;
pub(super) mod guard;
mod leased;

use std::{
    io,
    process::{ExitStatus, exit},
    time::Duration,
};

use anyhow::Context as _;
use rustix::process::{Pid, Signal};
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout_at},
};

use self::family::Family;
pub(super) use self::leased::{Ending, Lease, Leased};
use super::signals::Signals;

/// The time between SIGTERM and SIGKILL.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after the first signal this process exits regardless.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the processes that are stopping are looked for.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running command. Dropping it kills the command.
pub(super) struct Supervised {
    child: Child,
    family: Family,
}

impl Supervised {
    /// Starts a command in a process group of its own, which stops with it.
    pub(super) fn start(command: &mut Command) -> io::Result<Self> {
        Self::spawn(command.process_group(0), None)
    }

    fn spawn(command: &mut Command, mark: Option<String>) -> io::Result<Self> {
        let child = command.kill_on_drop(true).spawn()?;
        let leader = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        Ok(Self { child, family: Family::new(leader, mark) })
    }

    /// Waits for the command to exit. Cancel-safe.
    pub(super) async fn wait(&mut self) -> anyhow::Result<ExitStatus> {
        self.child.wait().await.context("cannot wait for the command")
    }

    /// Stops the command and its children with SIGTERM, then SIGKILL after `grace`.
    pub(super) async fn stop(&mut self, grace: Duration) -> anyhow::Result<ExitStatus> {
        let end = Instant::now() + grace;
        self.family.signal(Signal::TERM);
        let _ = timeout_at(end, self.child.wait()).await;
        while Instant::now() < end && self.family.is_alive() {
            sleep(POLL_INTERVAL).await;
        }

        self.family.kill();
        // This fails harmlessly if the command has been reaped.
        let _ = self.child.start_kill();
        self.wait().await
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        if self.child.id().is_some() {
            self.family.kill();
        }
    }
}

/// Exits on the second signal, or a timeout after the first, since shutdown can block on the cluster or on standard output.
pub(super) async fn force_exit_on_signal(mut signals: Signals) {
    let first = signals.next().await;
    let _ = tokio::time::timeout(EXIT_TIMEOUT, signals.next()).await;
    guard::kill_now();
    exit(128 + first);
}

/// The exit code by shell convention: 128 plus the signal number if a signal ended the command.
pub(super) fn code(ended: ExitStatus) -> u8 {
    use std::os::unix::process::ExitStatusExt as _;
    let code = ended.code().or_else(|| Some(128 + ended.signal()?)).unwrap_or(1);
    u8::try_from(code).unwrap_or(1)
}
