//! How much memory this process may use.

use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// Where the system does not tell.
const ASSUMED: u64 = 2 << 30;

/// The least of the machine's memory and the limits of the process and its control groups, in bytes.
pub(crate) fn of_process() -> usize {
    let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
    let machine = total_of(&read(Path::new("/proc/meminfo"))).unwrap_or(ASSUMED);
    let groups = read(Path::new("/proc/self/cgroup"));
    let own = groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    let root = Path::new("/sys/fs/cgroup");
    let files = Path::new(own)
        .ancestors()
        .flat_map(|group| ["memory.max", "memory.high"].map(|file| root.join(group).join(file)));
    let files = files.chain([root.join("memory/memory.limit_in_bytes")]);
    // Without a limit it says "max".
    let of_groups = files.filter_map(|file| read(&file).trim().parse().ok());
    let limits =
        [Resource::As, Resource::Data].into_iter().filter_map(|resource| getrlimit(resource).current);
    usize::try_from(of_groups.chain(limits).fold(machine, u64::min)).unwrap_or(usize::MAX)
}

fn total_of(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(total.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_is_in_kilobytes() {
        assert_eq!(total_of("MemTotal:        2048 kB\nMemFree:  12 kB\n"), Some(2 << 20));
        assert_eq!(total_of(""), None);
    }
}
