//! The limits of this process's control group and of those above it, in either version of the interface.

use std::path::{Path, PathBuf};

/// The lowest limit on memory, in bytes.
pub fn memory_limit() -> Option<u64> {
    memory_limit_by(read)
}

/// The lowest quota of processor time, in thousandths of a core.
pub fn processor_quota() -> Option<u64> {
    processor_quota_by(read)
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The folders of the process's group and its ancestors. The second version has one hierarchy, without a controller.
fn folders(groups: &str, controller: &str) -> Vec<PathBuf> {
    let own = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        controllers.split(',').any(|name| name == controller).then_some(group)
    });
    let mount = Path::new("/sys/fs/cgroup").join(controller);
    Path::new(own.unwrap_or_default()).ancestors().map(|group| mount.join(group)).collect()
}

fn memory_limit_by(read: impl Fn(&Path) -> String) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"));
    let places = [("", "memory.max"), ("", "memory.high"), ("memory", "memory.limit_in_bytes")];
    let files = places.into_iter().flat_map(|(controller, file)| {
        folders(&groups, controller).into_iter().map(move |folder| folder.join(file))
    });
    // Without a limit a file says "max".
    files.filter_map(|file| read(&file).trim().parse().ok()).min()
}

fn processor_quota_by(read: impl Fn(&Path) -> String) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"));
    // Without a limit the time is "max" or "-1".
    let quota = |time: &str, period: &str| {
        time.trim().parse::<u64>().ok()?.saturating_mul(1_000).checked_div(period.trim().parse().ok()?)
    };
    let second = folders(&groups, "").into_iter().filter_map(|folder| {
        read(&folder.join("cpu.max")).split_once(' ').and_then(|(time, period)| quota(time, period))
    });
    let first = folders(&groups, "cpu").into_iter().filter_map(|folder| {
        quota(&read(&folder.join("cpu.cfs_quota_us")), &read(&folder.join("cpu.cfs_period_us")))
    });
    second.chain(first).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads these files of the groups. All others have no limit.
    fn with<'a>(files: &'a [(&str, &str)]) -> impl Fn(&Path) -> String + 'a {
        move |path| match path.strip_prefix("/sys/fs/cgroup") {
            Ok(path) => files
                .iter()
                .find(|(name, _)| path == Path::new(name))
                .map_or("max\n", |file| file.1)
                .to_owned(),
            Err(_) => "5:cpu,cpuacct:/old\n4:memory:/old\n0::/slice/unit\n".to_owned(),
        }
    }

    #[test]
    fn each_limit_on_memory_counts() {
        for file in ["slice/unit/memory.high", "slice/memory.max", "memory/old/memory.limit_in_bytes"] {
            assert_eq!(memory_limit_by(with(&[(file, "4096\n")])), Some(4096), "{file}");
        }
    }

    #[test]
    fn the_lowest_quota_counts_with_its_fraction() {
        let nested = [("slice/unit/cpu.max", "250000 100000\n"), ("slice/cpu.max", "50000 100000\n")];
        assert_eq!(processor_quota_by(with(&nested)), Some(500));
        let old = [("cpu/old/cpu.cfs_quota_us", "150000\n"), ("cpu/old/cpu.cfs_period_us", "100000\n")];
        assert_eq!(processor_quota_by(with(&old)), Some(1_500));
        assert_eq!(processor_quota_by(with(&[("slice/cpu.max", "max 100000\n")])), None);
    }
}
