//! Detects a stalled disk and gives up leadership while it lasts, since the node's connections would still look
//! healthy. A sole voter keeps leading, and its clients wait.

use std::{mem, sync::Weak, time::Duration};

use dolomedes_storage::rocks::WriteStats;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::group::LeadershipSwitch;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Consecutive checks without progress that mean a stall: 3 s. A busy disk can take a second for one write.
const TIMEOUT: u32 = 12;

/// Distinguishes a stalled disk from an idle one.
#[derive(Debug, Default)]
struct Disk {
    ended: u64,
    /// Consecutive checks with pending writes and no progress. Elapsed time would mislead if the process itself was
    /// suspended.
    looks: u32,
}

impl Disk {
    /// Takes the current write statistics and returns whether the disk is stalled.
    fn hangs(&mut self, (ended, busy): (u64, bool)) -> bool {
        let looks = if busy && ended == self.ended { self.looks.saturating_add(1) } else { 0 };
        *self = Self { ended, looks };
        looks >= TIMEOUT
    }
}

/// Monitors the disk until all receivers are dropped. It has its own thread, because runtime threads may be blocked on
/// the disk.
pub(super) fn monitor(
    work: Weak<WriteStats>,
    groups: Weak<Mutex<Vec<LeadershipSwitch>>>,
) -> std::io::Result<watch::Receiver<bool>> {
    let (tell, hangs) = watch::channel(false);
    let watching = std::thread::Builder::new().name("disk-watch".into());
    watching.spawn(move || {
        let mut disk = Disk::default();
        while let Some(work) = work.upgrade().filter(|_| !tell.is_closed()) {
            let groups = groups.upgrade().unwrap_or_default().lock().clone();
            let hangs = disk.hangs(work.look()) && groups.iter().any(LeadershipSwitch::others_vote);
            drop(work);
            if tell.send_if_modified(|reported| mem::replace(reported, hangs) != hangs) {
                groups.iter().for_each(|group| group.allow(!hangs));
                match hangs {
                    true => tracing::error!(
                        "the disk is stalled; giving up leadership and rejecting calls until it recovers"
                    ),
                    false => tracing::info!("the disk has recovered"),
                }
            }
            std::thread::sleep(CHECK_INTERVAL);
        }
    })?;
    Ok(hangs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_stalled_when_no_pending_write_completes() {
        let mut disk = Disk::default();
        for (looks, ended, busy, hangs) in [
            // Idle.
            (50, 5, false, false),
            (TIMEOUT - 1, 5, true, false),
            (1, 5, true, true),
            (50, 5, true, true),
            (1, 6, true, false),
            // Slow but making progress.
            (TIMEOUT - 1, 7, true, false),
            (TIMEOUT - 1, 8, true, false),
            (50, 8, false, false),
        ] {
            let last = (0..looks).map(|_| disk.hangs((ended, busy))).last();
            assert_eq!(last, Some(hangs), "{looks} checks at {ended}");
        }
    }
}
