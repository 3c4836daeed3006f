//! How much memory this process may use: the machine's, or less under a cgroup limit.

use std::path::Path;

/// The limit in bytes, if it is known.
pub fn memory_limit() -> Option<u64> {
    limit(|path| std::fs::read_to_string(path).ok())
}

/// `read` returns the text of a file.
fn limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let info = read(Path::new("/proc/meminfo"))?;
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let mut limit = total.split_whitespace().next()?.parse::<u64>().ok()?.saturating_mul(1_024);
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        let texts = groups.filter_map(|group| read(&Path::new(root).join(group).join(file)));
        limit = texts.filter_map(|text| text.trim().parse().ok()).fold(limit, u64::min);
    }
    Some(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_applies() {
        for (cgroup, file, text, expected) in [
            ("0::/a/b", "/sys/fs/cgroup/a/b/memory.max", "max\n", 4_096),
            ("0::/a/b", "/sys/fs/cgroup/a/memory.max", "1000\n", 1_000),
            ("0::/", "/sys/fs/cgroup/memory.max", "9000\n", 4_096),
            ("3:cpu:/a\n4:memory:/a", "/sys/fs/cgroup/memory/memory.limit_in_bytes", "500\n", 500),
        ] {
            let files =
                [("/proc/meminfo", "MemTotal:   4 kB\n"), ("/proc/self/cgroup", cgroup), (file, text)];
            let read = |path: &Path| {
                files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned())
            };
            assert_eq!(limit(read), Some(expected), "{file}");
        }
        assert_eq!(limit(|_| None), None);
    }
}
