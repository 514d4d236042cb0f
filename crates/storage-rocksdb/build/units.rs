//! RocksDB's sources as a unity build: each unit includes many files, so that the compiler reads their headers and
//! instantiates their templates once.

use std::fs;
use std::path::{Path, PathBuf};

use crate::Result;

/// Larger units save more time, and take more memory.
const FILES_PER_UNIT: usize = 38;

/// Parts of RocksDB that Meridian does not call, by the beginning of their paths. The linker names a function that is
/// needed after all.
const LEFT_OUT: &[&str] = &[
    "table/sst_file_dumper.cc",
    "test_util/transaction_test_util.cc",
    "tools/",
    "utilities/agg_merge/",
    "utilities/backup/",
    "utilities/blob_db/",
    "utilities/cache_dump_load",
    "utilities/cassandra/",
    "utilities/env_mirror.cc",
    "utilities/fault_injection_",
    "utilities/option_change_migration/",
    "utilities/persistent_cache/",
    "utilities/secondary_index/",
    "utilities/simulator_cache/",
    "utilities/transactions/lock/",
    "utilities/transactions/optimistic_",
    "utilities/transactions/pessimistic_",
    "utilities/transactions/transaction_",
    "utilities/transactions/write_",
];

const CRC32C: &str = "util/crc32c.cc";
const CRC32C_ARM: &str = "util/crc32c_arm64.cc";

/// One run of the compiler.
#[derive(Hash)]
pub(crate) struct Unit {
    pub(crate) name: String,
    pub(crate) text: String,
    /// Flags beyond those of all units.
    pub(crate) flags: &'static [&'static str],
}

impl Unit {
    pub(crate) fn object(&self, folder: &Path) -> PathBuf {
        folder.join(&self.name).with_extension("o")
    }
}

/// The units for a processor architecture, in the order in which they are linked. `sources` is the folder of
/// `librocksdb-sys`.
pub(crate) fn of(sources: &Path, architecture: &str) -> Result<Vec<Unit>> {
    let (crc32c, own_files): (Vec<Unit>, &[&str]) = match architecture {
        "x86_64" => (crc32c_units().into(), &[CRC32C]),
        "aarch64" => (vec![arm_crc32c_unit()], &[CRC32C, CRC32C_ARM]),
        _ => (Vec::new(), &[]),
    };
    let list = fs::read_to_string(sources.join("rocksdb_lib_sources.txt"))?;
    let files: Vec<&str> = list
        .split_whitespace()
        .filter(|file| !LEFT_OUT.iter().any(|part| file.starts_with(part)))
        .filter(|file| !own_files.contains(file))
        // RocksDB's own build generates this file. The crate ships it beside the sources.
        .map(|file| if file == "util/build_version.cc" { "build_version.cc" } else { file })
        .collect();
    let mut units: Vec<Unit> = files
        .chunks(FILES_PER_UNIT)
        .enumerate()
        .map(|(i, files)| Unit {
            name: format!("unit-{i:02}"),
            text: files.iter().map(|file| format!("#include \"{file}\"\n")).collect(),
            flags: &[],
        })
        .collect();
    // These come last: the linker keeps the first copy of an inline function, which any processor can then run.
    units.extend(crc32c);
    Ok(units)
}

/// RocksDB chooses the instructions for its checksums when it is compiled. These units compile each choice into a
/// namespace of its own, and `crc32c.cc` chooses among them on the processor that runs the node.
fn crc32c_units() -> [Unit; 4] {
    let variant = |name: &str, flags| Unit {
        name: name.to_owned(),
        text: format!("#define crc32c {name}\n#include \"{CRC32C}\"\n"),
        flags,
    };
    [
        Unit { name: "crc32c".to_owned(), text: include_str!("crc32c.cc").to_owned(), flags: &[] },
        variant("crc32c_tables", &[]),
        variant("crc32c_sse42", &["-msse4.2"]),
        variant("crc32c_pclmul", &["-msse4.2", "-mpclmul"]),
    ]
}

/// On ARM, RocksDB asks the kernel for the processor's instructions, if it was compiled with them and with `getauxval`.
fn arm_crc32c_unit() -> Unit {
    Unit {
        name: "crc32c".to_owned(),
        text: format!("#include \"{CRC32C}\"\n#include \"{CRC32C_ARM}\"\n"),
        flags: &["-march=armv8-a+crc+crypto", "-DROCKSDB_AUXV_GETAUXVAL_PRESENT"],
    }
}
