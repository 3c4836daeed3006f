//! The limit on open files. Fetching and storage each size their share from it.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Soft limits to ask for, best first: the default ceilings of Linux and of macOS.
const TARGETS: [u64; 2] = [1 << 20, 10_240];

/// Raises the soft limit as far as the system allows. Call it before opening storage or fetching. If the system refuses,
/// both work within the limit as it is.
pub(crate) fn raise_limit() {
    let Rlimit { current: Some(current), maximum } = getrlimit(Resource::Nofile) else { return };
    for target in TARGETS {
        let target = maximum.map_or(target, |maximum| maximum.min(target));
        if target <= current || setrlimit(Resource::Nofile, Rlimit { current: Some(target), maximum }).is_ok()
        {
            return;
        }
    }
}
