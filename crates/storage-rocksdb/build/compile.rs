//! Runs the C++ compiler on the units that have no object file yet.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, fs, thread};

use crate::Result;
use crate::units::Unit;

/// The definitions with which `librocksdb-sys` compiles RocksDB for Linux, and four that it lacks.
const DEFINITIONS: [&str; 11] = [
    "LZ4",
    "NDEBUG",
    "OS_LINUX",
    "ROCKSDB_LIB_IO_POSIX",
    "ROCKSDB_PLATFORM_POSIX",
    "ROCKSDB_SCHED_GETCPU_PRESENT",
    "ROCKSDB_SUPPORT_THREAD_LOCAL",
    // Without sync_file_range(2) a finished file goes to the disk all at once, and commits wait for it (decision 34).
    "ROCKSDB_RANGESYNC_PRESENT",
    // Caches charge what the allocator has given, and filters are sized to fill it (`optimize_filters_for_memory`).
    "ROCKSDB_MALLOC_USABLE_SIZE",
    // Meridian reads neither of these per-thread statistics, and each step of a cursor would ask whether to count.
    "NPERF_CONTEXT",
    "NIOSTATS_CONTEXT",
];

fn build() -> cc::Build {
    let mut build = cc::Build::new();
    build.cpp(true).std("c++17").opt_level(2).debug(false).inherit_rustflags(false).warnings(false);
    // In code for a shared library, any global function may be replaced at run time, so GCC inlines none.
    build.pic(false).flag("-fPIE");
    for definition in DEFINITIONS {
        build.define(definition, None);
    }
    build
}

/// Compiles and links what the bindings lack. No code calls `listener.cc`, so the linker is told to keep it.
pub(crate) fn shims(sources: &Path, library_links_runtime: bool) -> Result<()> {
    const SOURCES: [&str; 5] = [
        "build/listener.cc",
        "build/newest.cc",
        "build/bottommost.cc",
        "build/arc4random.cc",
        "build/encrypted_env.cc",
    ];
    for source in SOURCES {
        println!("cargo::rerun-if-changed={source}");
    }
    let mut build = build();
    build.include(sources.join("rocksdb/include")).files(SOURCES).link_lib_modifier("+whole-archive");
    if library_links_runtime {
        build.cpp_link_stdlib(None);
    }
    Ok(build.try_compile("meridian_shims")?)
}

pub(crate) struct Compiler {
    tool: cc::Tool,
    /// Folders of headers. They are no part of the [identity](Self::identity), since that of lz4 differs by profile.
    includes: [PathBuf; 4],
}

impl Compiler {
    /// The target's C++ compiler, with the same flags for every profile. `CXX` and `CXXFLAGS` are honoured.
    pub(crate) fn new(sources: &Path, lz4_headers: &Path) -> Result<Self> {
        let includes =
            [sources.join("rocksdb/include"), sources.join("rocksdb"), sources.into(), lz4_headers.into()];
        Ok(Compiler { tool: build().try_get_compiler()?, includes })
    }

    /// The compiler's version and flags. Objects are reused while they stay the same.
    pub(crate) fn identity(&self) -> Result<String> {
        let version = self.tool.to_command().arg("--version").output();
        let version =
            version.map_err(|error| format!("can't run {}: {error}", self.tool.path().display()))?;
        Ok(format!("{} {:?}", String::from_utf8_lossy(&version.stdout), self.tool.args()))
    }

    /// The linker's flag for the C++ runtime. It is static if the compiler has that, so that a package needs only glibc.
    pub(crate) fn runtime(&self) -> Result<&'static str> {
        let found = self.tool.to_command().arg("-print-file-name=libstdc++.a").output()?;
        Ok(if found.stdout.starts_with(b"/") { "-l:libstdc++.a" } else { "-lstdc++" })
    }

    /// Compiles the missing objects into `folder`, as many at once as cargo runs jobs.
    pub(crate) fn compile_missing(&self, units: &[Unit], folder: &Path) -> Result<()> {
        let missing: Vec<&Unit> = units.iter().filter(|unit| !unit.object(folder).exists()).collect();
        let next = AtomicUsize::new(0);
        let work = || -> Result<()> {
            while let Some(unit) = missing.get(next.fetch_add(1, Ordering::Relaxed)) {
                self.compile(unit, folder)?;
                show_progress(units, folder);
            }
            Ok(())
        };
        let jobs: usize = env::var("NUM_JOBS")?.parse()?;
        thread::scope(|scope| {
            let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
            workers.into_iter().try_for_each(|worker| worker.join().expect("a worker does not panic"))
        })
    }

    fn compile(&self, unit: &Unit, folder: &Path) -> Result<()> {
        let object = unit.object(folder);
        let (source, unfinished) = (object.with_extension("cc"), object.with_extension("unfinished"));
        fs::write(&source, &unit.text)?;
        let mut command = self.tool.to_command();
        for include in &self.includes {
            command.arg("-I").arg(include);
        }
        let output = command.args(unit.flags).arg("-c").arg(&source).arg("-o").arg(&unfinished).output()?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            eprintln!("{command:?}\n{said}");
            return Err(format!("{} of RocksDB did not compile: {}", unit.name, output.status).into());
        }
        // An interrupted compiler leaves no file that looks finished.
        Ok(fs::rename(unfinished, object)?)
    }
}

/// Cargo hides the output of build scripts, so `tools/phase` names a pipe to the user in `MERIDIAN_BUILD_PROGRESS`.
fn show_progress(units: &[Unit], folder: &Path) {
    let Some(path) = env::var_os("MERIDIAN_BUILD_PROGRESS") else { return };
    let done = units.iter().filter(|unit| unit.object(folder).exists()).count();
    let line = format!("    Compiled RocksDB, part {done} of {}\n", units.len());
    // Progress that can't be shown is no reason to fail the build.
    let _ = fs::File::options().append(true).open(path).and_then(|mut pipe| pipe.write_all(line.as_bytes()));
}
