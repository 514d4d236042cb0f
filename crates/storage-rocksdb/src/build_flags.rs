//! Whether RocksDB was built with the flags that Meridian counts on. This crate's build script sets them. It does not
//! run where cargo misses `.cargo/config.toml`, as in `cargo install --git`; then `CXXFLAGS` has to have them.

/// A flag, the variable it belongs to, and what its absence costs.
type Flag = (&'static str, &'static str, &'static str);

const RANGE_SYNC: Flag = (
    "-DROCKSDB_RANGESYNC_PRESENT",
    "CXXFLAGS",
    "whole files are synced at once, and commits wait for them by tenths of a second",
);

/// The flags that the build has missed, each with what it costs.
pub fn missing_build_flags() -> Vec<String> {
    if cfg!(own_rocksdb_build) {
        return Vec::new();
    }
    let general = option_env!("CXXFLAGS").unwrap_or_default();
    let mut missing = missing(general, RANGE_SYNC);
    if cfg!(all(target_arch = "x86_64", target_env = "gnu")) {
        let checksums = ("-msse4.2", "CXXFLAGS_x86_64_unknown_linux_gnu", "checksums are computed slowly");
        let specific = option_env!("CXXFLAGS_x86_64_unknown_linux_gnu").unwrap_or(general);
        missing.extend(self::missing(specific, checksums));
    }
    missing
}

fn missing(flags: &str, (flag, variable, cost): Flag) -> Vec<String> {
    let is_there = flags.split_whitespace().any(|f| f == flag);
    if is_there {
        Vec::new()
    } else {
        vec![format!("RocksDB was built without {flag} in {variable}: {cost}")]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_that_is_missing_is_named() {
        assert!(missing("-O2 -DROCKSDB_RANGESYNC_PRESENT", RANGE_SYNC).is_empty());
        let [line] = &missing("-O2", RANGE_SYNC)[..] else { panic!("one flag is missing") };
        assert!(line.contains("without -DROCKSDB_RANGESYNC_PRESENT in CXXFLAGS"), "{line}");
    }
}
