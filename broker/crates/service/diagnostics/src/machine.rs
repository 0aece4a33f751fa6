//! The limits and the load of the machine and of the container, as Linux shows them.

use serde_json::{Map, Value, json};
use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::Path;

/// The memory that is assumed for a system which does not show it, such as macOS.
const USUAL_MEMORY: u64 = 8 << 30;

/// The environment, the command line and the mounts are not among these files, because they can have secrets.
const OF_KERNEL: [&str; 12] = [
    "/proc/version",
    "/proc/uptime",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/pressure/cpu",
    "/proc/pressure/io",
    "/proc/pressure/memory",
    "/proc/self/limits",
    "/proc/self/status",
    "/proc/sys/net/core/somaxconn",
    "/proc/sys/vm/max_map_count",
    "/proc/sys/vm/overcommit_memory",
];
/// The files of the process's control group, in version 2 and then in version 1.
const OF_CGROUP: [&str; 10] = [
    "cpu.max",
    "cpu.stat",
    "memory.current",
    "memory.events",
    "memory.max",
    "pids.max",
    "cpu/cpu.cfs_period_us",
    "cpu/cpu.cfs_quota_us",
    "cpu/cpu.stat",
    "memory/memory.limit_in_bytes",
];

/// Returns the system, and the lines of each of the files that it has.
pub(crate) fn describe() -> Value {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let group = groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or_default().trim_end_matches('/');
    let of_cgroup = OF_CGROUP.iter().map(|name| format!("/sys/fs/cgroup{group}/{name}"));
    let mut files = Map::new();
    for path in OF_KERNEL.iter().map(|path| (*path).to_owned()).chain(of_cgroup) {
        if let Ok(text) = fs::read_to_string(&path) {
            files.insert(path, text.lines().map(str::trim_end).collect());
        }
    }
    json!({"os": OS, "architecture": ARCH, "files": files})
}

/// Returns the bytes of memory that the process may use: those of the machine, or the lowest limit of its control
/// groups.
pub fn usable_memory() -> u64 {
    lowest_memory_limit(&|path| fs::read_to_string(path).unwrap_or_default()).unwrap_or(USUAL_MEMORY)
}

/// `read` returns the text of a file, which is empty if there is none.
fn lowest_memory_limit(read: &dyn Fn(&Path) -> String) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo"));
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"));
    let mut limits = Vec::from_iter(total.and_then(|kib| kib.trim().parse::<u64>().ok()).map(|kib| kib << 10));
    for line in read(Path::new("/proc/self/cgroup")).lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (root, names) = match parts.next() {
            Some("") => ("/sys/fs/cgroup", &["memory.max", "memory.high"][..]),
            Some("memory") => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..]),
            _ => continue,
        };
        // The limit of a parent holds too, and a container can have its own group mounted as the root.
        let own = Path::new(parts.next().unwrap_or_default().trim_start_matches('/'));
        for group in own.ancestors() {
            let texts = names.iter().map(|name| read(&Path::new(root).join(group).join(name)));
            limits.extend(texts.filter_map(|text| text.trim().parse::<u64>().ok()));
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMINFO: (&str, &str) = ("/proc/meminfo", "MemTotal:       4096 kB\nMemFree:        1024 kB\n");

    fn limit(files: &[(&str, &str)]) -> Option<u64> {
        lowest_memory_limit(&|path| {
            let file = files.iter().find(|(name, _)| Path::new(name) == path);
            file.map_or_else(String::new, |(_, text)| (*text).to_owned())
        })
    }

    #[test]
    fn without_a_limit_the_process_may_use_the_memory_of_the_machine() {
        let group = ("/proc/self/cgroup", "0::/\n");
        assert_eq!(limit(&[MEMINFO, group, ("/sys/fs/cgroup/memory.max", "max\n")]), Some(4 << 20));
        assert_eq!(limit(&[]), None);
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_of_its_parents_counts() {
        let group = ("/proc/self/cgroup", "0::/system.slice/millrace.service\n");
        let own = ("/sys/fs/cgroup/system.slice/millrace.service/memory.max", "3000\n");
        let parent = ("/sys/fs/cgroup/system.slice/memory.high", "2000\n");
        assert_eq!(limit(&[MEMINFO, group, own]), Some(3000));
        assert_eq!(limit(&[MEMINFO, group, own, parent]), Some(2000));
    }

    #[test]
    fn a_container_with_version_1_has_its_limit_at_the_root() {
        let groups = ("/proc/self/cgroup", "5:cpu,cpuacct:/docker/1f\n4:memory:/docker/1f\n");
        assert_eq!(limit(&[MEMINFO, groups, ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "1000\n")]), Some(1000));
    }
}
