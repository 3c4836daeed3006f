//! Waits while the process or the machine has no free file descriptor, so that a local shortage does not fail a host's URLs.

use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use rustix::io::Errno;
use tokio::time::{Instant, sleep};

use super::failure::FailureKind;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
pub(super) const ADVICE: &str = "no file descriptor is free; raise the limit on open files (`ulimit -n`)";

/// Whether the current shortage has been logged.
static IS_LOGGED: AtomicBool = AtomicBool::new(false);

/// Whether a shortage may have caused this failure. The resolver hides the error number, so this tries to open a file instead.
pub(super) fn explains(kind: FailureKind) -> bool {
    use FailureKind as Kind;
    matches!(kind, Kind::Connect | Kind::Proxy | Kind::DnsFailure | Kind::DnsTimeout) && is_short()
}

fn is_short() -> bool {
    let errno = File::open("/dev/null").err().and_then(|error| Errno::from_io_error(&error));
    matches!(errno, Some(Errno::MFILE | Errno::NFILE))
}

/// Waits for a free descriptor. False if there is none by `deadline`.
pub(super) async fn ends_by(deadline: Instant) -> bool {
    if !IS_LOGGED.swap(true, Relaxed) {
        tracing::warn!("requests wait because {ADVICE}");
    }
    while Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        if !is_short() {
            IS_LOGGED.store(false, Relaxed);
            return true;
        }
    }
    false
}
