//! A command that may run only while a lock or a message's lease is held.

use std::{convert::Infallible, future::pending, io, process::ExitStatus, time::Duration};

use tokio::{
    process::{ChildStdin, Command},
    sync::watch,
    time::{Instant, timeout_at},
};

use super::{STOP_TIMEOUT, Supervised, code, family::Family, guard};

/// The exit codes with which a shell reports a signal.
const SIGNAL_CODES: std::ops::RangeInclusive<u8> = 129..=192;

/// What is known about a lease.
#[derive(Clone)]
pub(in crate::cli) struct Lease {
    /// The time before which the cluster cannot give it to another holder. The channel closes when the lease is lost.
    pub(in crate::cli) until: watch::Receiver<Instant>,
    pub(in crate::cli) ttl: Duration,
}

impl Lease {
    /// When the command must be killed, to be gone in time on a busy machine.
    fn kill_at(&self) -> Instant {
        *self.until.borrow() - self.ttl / 10
    }

    fn left(&self) -> Duration {
        self.kill_at().saturating_duration_since(Instant::now())
    }

    /// When the command is asked to stop.
    fn stop_at(&self) -> Instant {
        self.kill_at() - STOP_TIMEOUT.min(self.ttl * 3 / 20)
    }

    fn is_held(&self) -> bool {
        self.until.has_changed().is_ok() && Instant::now() < self.stop_at()
    }

    /// Whether a command may start. Waits for the outcome of a renewal that is overdue.
    pub(in crate::cli) async fn confirm(&mut self) -> bool {
        while !self.is_held() {
            if self.until.changed().await.is_err() {
                return false;
            }
        }
        true
    }

    async fn ending(&mut self) {
        while self.is_held() {
            let _ = timeout_at(self.stop_at(), self.until.changed()).await;
        }
    }
}

/// How a leased command has ended.
pub(in crate::cli) enum Ending<T> {
    /// By itself.
    Exited(ExitStatus),
    /// It was stopped because the lease was lost, or could not be renewed in time.
    Lost,
    /// It was stopped because the interruption came.
    Interrupted(T, ExitStatus),
}

/// A running command that ends before its lease does, whatever happens to this process.
pub(in crate::cli) struct Leased {
    command: Supervised,
    lease: Lease,
}

impl Leased {
    /// A command `on_terminal` stays in our process group, because only that may read from the terminal.
    pub(in crate::cli) fn start(command: &mut Command, on_terminal: bool, lease: Lease) -> io::Result<Self> {
        // A command that runs a further one passes its own mark on, so each needs its own name.
        let mark = format!("DOLOMEDES_GUARD_{:016X}", fastrand::u64(..));
        command.env(&mark, "1");
        if !on_terminal {
            command.process_group(0);
        }

        // The guard finds the command by its mark if this process is killed right after starting it.
        guard::order(&Family::new(None, Some(mark.clone())), || lease.left());
        let command = Supervised::spawn(command, Some(mark)).inspect_err(|_| guard::withdraw())?;
        guard::order(&command.family, || lease.left());
        Ok(Self { command, lease })
    }

    pub(in crate::cli) fn input(&mut self) -> Option<ChildStdin> {
        self.command.child.stdin.take()
    }

    /// Waits for the command to end. Calls `on_loss` before stopping it because of the lease.
    pub(in crate::cli) async fn finish<T>(
        mut self,
        interruption: impl Future<Output = T>,
        on_loss: impl FnOnce(),
    ) -> anyhow::Result<Ending<T>> {
        let renewals = pass_on_renewals(self.lease.clone(), self.command.family.clone());
        let ending = tokio::select! {
            ending = self.supervise(interruption, on_loss) => ending?,
            never = renewals => match never {},
        };
        guard::withdraw();
        Ok(ending)
    }

    async fn supervise<T>(
        &mut self,
        interruption: impl Future<Output = T>,
        on_loss: impl FnOnce(),
    ) -> anyhow::Result<Ending<T>> {
        let exited = tokio::select! {
            biased;
            exited = self.command.wait() => Some(exited?),
            () = self.lease.ending() => None,
            cause = interruption => return Ok(Ending::Interrupted(cause, self.command.stop(STOP_TIMEOUT).await?)),
        };
        match exited {
            // A command that has finished may have started a service on purpose.
            Some(status) if !SIGNAL_CODES.contains(&code(status)) => Ok(Ending::Exited(status)),
            // One that a signal has ended leaves its work running.
            Some(status) if self.lease.is_held() => {
                self.command.stop(STOP_TIMEOUT).await?;
                Ok(Ending::Exited(status))
            }
            _ => {
                on_loss();
                self.command.stop(STOP_TIMEOUT.min(self.lease.left())).await?;
                Ok(Ending::Lost)
            }
        }
    }
}

async fn pass_on_renewals(mut lease: Lease, family: Family) -> Infallible {
    while lease.until.changed().await.is_ok() {
        guard::order(&family, || lease.left());
    }
    pending().await
}
