//! A second process that stops the command under a lease if this one is killed or frozen.
//!
//! Each line on its standard input replaces its order: the command's mark, its process id and the time at which it must be dead.
//! An empty line withdraws the order. The end of the input means that this process has ended.

use std::{
    io::{self, BufRead as _, Write as _},
    os::unix::process::CommandExt as _,
    process::{Child, Command, ExitCode, Stdio},
    sync::{
        Once,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, Signal};

use super::{POLL_INTERVAL, STOP_TIMEOUT, family::Family};

/// The guard's program name. It lacks ours, so that `pkill dolomedes` leaves the guard to do its work.
pub(in crate::cli) const NAME: &str = "lease-guard";
/// The longest wait. Timers stand still while the machine is suspended, but leases do not.
const MAX_WAIT: Duration = Duration::from_millis(250);

/// A process runs one leased command at a time, so one guard serves them all.
static GUARD: Mutex<Guard> = Mutex::new(Guard { process: None, family: None });

struct Guard {
    process: Option<Child>,
    family: Option<Family>,
}

impl Guard {
    fn lock() -> MutexGuard<'static, Self> {
        GUARD.lock()
    }

    /// Starts the guard if there is none, or if it has been killed.
    fn tell(&mut self, line: &str) -> io::Result<()> {
        let line = format!("{line}\n");
        let write = |process: &mut Child| match &mut process.stdin {
            Some(input) => input.write_all(line.as_bytes()),
            None => Err(io::ErrorKind::BrokenPipe.into()),
        };
        if let Some(process) = &mut self.process {
            if write(process).is_ok() {
                return Ok(());
            }
            let _ = process.try_wait();
        }

        // Its own process group keeps the terminal's signals away.
        let mut command = Command::new("/proc/self/exe");
        command.arg0(NAME).process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        write(self.process.insert(command.spawn()?))
    }
}

/// Has `family` killed after the time that `left` returns, unless another order follows.
pub(super) fn order(family: &Family, left: impl FnOnce() -> Duration) {
    let mut guard = Guard::lock();
    guard.family = Some(family.clone());

    // The clock is read first, so that a pause here can only make the deadline earlier.
    let told = uptime().and_then(|now| {
        let mark = family.mark.as_deref().unwrap_or_default();
        guard.tell(&format!("{mark} {} {}", Pid::as_raw(family.leader), (now + left()).as_millis()))
    });
    if let Err(error) = told {
        static WARNING: Once = Once::new();
        WARNING.call_once(|| {
            eprintln!("dolomedes: the command will keep running if this process is killed, because its guard cannot start: {error}")
        });
    }
}

/// Withdraws the order.
pub(super) fn withdraw() {
    let mut guard = Guard::lock();
    if guard.family.take().is_some() {
        // A guard that cannot be told has no order either.
        let _ = guard.tell("");
    }
}

/// Kills the guarded command without a grace period.
pub(super) fn kill_now() {
    if let Some(family) = &mut Guard::lock().family {
        family.kill();
    }
}

/// The guard's `main`.
pub(in crate::cli) fn run() -> ExitCode {
    // `ps` would show `exe`.
    #[expect(clippy::disallowed_methods, reason = "the name of this process")]
    let _ = std::fs::write("/proc/self/comm", NAME);

    let (sender, lines) = mpsc::sync_channel(1);
    thread::spawn(move || {
        io::stdin().lock().lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });

    let left = |deadline: Duration| uptime().map_or(Duration::ZERO, |now| deadline.saturating_sub(now));
    let mut order: Option<(Family, Duration)> = None;
    loop {
        let wait = order.as_ref().map_or(Duration::MAX, |(_, deadline)| left(*deadline).min(MAX_WAIT));
        match lines.recv_timeout(wait) {
            Ok(line) => order = parse(&line),
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {
                if let Some((mut family, _)) = order.take_if(|(_, deadline)| left(*deadline).is_zero()) {
                    family.kill();
                }
            }
        }
    }

    if let Some((mut family, deadline)) = order {
        // No renewal can come, so half of the time is kept in reserve.
        let deadline = uptime().unwrap_or_default() + STOP_TIMEOUT.min(left(deadline) / 2);
        family.signal(Signal::TERM);
        while !left(deadline).is_zero() && family.is_alive() {
            thread::sleep(POLL_INTERVAL);
        }
        family.kill();
    }
    ExitCode::SUCCESS
}

fn parse(line: &str) -> Option<(Family, Duration)> {
    let mut words = line.split(' ');
    let (mark, leader, deadline) =
        (words.next()?, words.next()?.parse::<i32>().ok()?, words.next()?.parse().ok()?);
    Some((Family::new(Pid::from_raw(leader.max(0)), Some(mark.to_owned())), Duration::from_millis(deadline)))
}

/// A clock that both processes share, and that includes the time spent in suspend.
fn uptime() -> io::Result<Duration> {
    let text = std::fs::read_to_string("/proc/uptime")?;
    let seconds = text.split(' ').next().and_then(|seconds| seconds.parse().ok());
    seconds
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .ok_or(io::ErrorKind::InvalidData.into())
}
