//! Metrics of the whole process. Those read from /proc are missing on other systems than Linux.

use std::fs;

use rustix::process::{Resource, getrlimit};

use super::sampler::Samples;

/// `USER_HZ`, the unit of times in /proc.
const TICKS_PER_SECOND: f64 = 100.0;

/// Reads the current values.
pub fn sample(samples: &mut Samples) {
    for (name, help, value) in [
        ("process_open_fds", "Open file descriptors", open_descriptors()),
        ("process_max_fds", "Limit on open file descriptors", getrlimit(Resource::Nofile).current),
        ("process_resident_memory_bytes", "Resident memory", resident_bytes()),
    ] {
        if let Some(value) = value {
            samples.gauge(name, help, &[], value as f64);
        }
    }
    if let Some(seconds) = cpu_seconds() {
        samples.total("process_cpu_seconds", "User and system CPU time", &[], seconds);
    }
}

fn open_descriptors() -> Option<u64> {
    // Since Linux 6.2 the size is the count, which saves listing thousands of sockets.
    match fs::metadata("/proc/self/fd").ok()?.len() {
        0 => Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64),
        count => Some(count),
    }
}

/// The memory of this process that is in RAM.
pub fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kib: u64 = status.split_once("VmRSS:")?.1.split_whitespace().next()?.parse().ok()?;
    kib.checked_mul(1024)
}

/// The user and system CPU time of all threads.
pub fn cpu_seconds() -> Option<f64> {
    Some(cpu_ticks()? / TICKS_PER_SECOND)
}

fn cpu_ticks() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // utime and stime, counted from the end of the command name, which may contain spaces.
    stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2).map(|ticks| ticks.parse::<f64>().ok()).sum()
}
