//! Tells whether the disk of this node hangs, and lets others lead while it does: nobody who asks over a connection that is well
//! could tell. Where nobody else votes, all wait.

use std::{mem, sync::Weak, time::Duration};

use dolomedes_storage::rocks::WriteStats;
use tokio::sync::watch;

use crate::group::LeadershipSwitch;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Looks in a row at work of which nothing comes to its end: 3 s. A busy disk takes a second at times.
const TIMEOUT: u32 = 12;

/// Tells a disk that hangs from one that has nothing to do.
#[derive(Debug, Default)]
struct Disk {
    ended: u64,
    /// Looks in a row at which nothing had ended, though something had begun. Time itself does not count: this process may have
    /// stood still, too.
    looks: u32,
}

impl Disk {
    /// Whether it hangs, by what is known of its work now.
    fn hangs(&mut self, (ended, busy): (u64, bool)) -> bool {
        let looks = if busy && ended == self.ended { self.looks.saturating_add(1) } else { 0 };
        *self = Self { ended, looks };
        looks >= TIMEOUT
    }
}

/// Begins to watch the disk of a node with these groups, until nobody wants to know any more. On a thread of its own: those of
/// the runtimes may wait for the disk themselves.
pub(super) fn watch_over(
    work: Weak<WriteStats>,
    groups: Vec<LeadershipSwitch>,
) -> std::io::Result<watch::Receiver<bool>> {
    let (tell, hangs) = watch::channel(false);
    let watching = std::thread::Builder::new().name("disk-watch".into());
    watching.spawn(move || {
        let mut disk = Disk::default();
        while let Some(work) = work.upgrade().filter(|_| !tell.is_closed()) {
            let hangs = disk.hangs(work.look()) && groups.iter().any(LeadershipSwitch::others_vote);
            drop(work);
            if tell.send_if_modified(|told| mem::replace(told, hangs) != hangs) {
                groups.iter().for_each(|group| group.allow(!hangs));
                match hangs {
                    true => tracing::error!(
                        "the disk does not answer; until it does, others lead, and calls are refused"
                    ),
                    false => tracing::info!("the disk answers again"),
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
    fn a_disk_hangs_that_ends_nothing_of_what_has_begun() {
        let mut disk = Disk::default();
        for (looks, ended, busy, hangs) in [
            // There is nothing to do.
            (50, 5, false, false),
            (TIMEOUT - 1, 5, true, false),
            (1, 5, true, true),
            (50, 5, true, true),
            (1, 6, true, false),
            // Slow, and always at work.
            (TIMEOUT - 1, 7, true, false),
            (TIMEOUT - 1, 8, true, false),
            (50, 8, false, false),
        ] {
            let last = (0..looks).map(|_| disk.hangs((ended, busy))).last();
            assert_eq!(last, Some(hangs), "{looks} looks at {ended}");
        }
    }
}
