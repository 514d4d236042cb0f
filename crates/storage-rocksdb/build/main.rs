//! Compiles RocksDB once for all profiles (docs/decisions/0007).
//!
//! `librocksdb-sys` would compile it file by file, anew for each profile, and from the start after an interruption.
//! `.cargo/config.toml` tells that crate that the library is provided, and this script provides it from the crate's own
//! sources. Where cargo does not read that file, as in `cargo install --git`, the crate compiles RocksDB itself.

mod compile;
mod units;

use std::error::Error;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::{env, fs};

use compile::Compiler;
use units::Unit;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The value of `ROCKSDB_LIB_DIR` in `.cargo/config.toml`. Any other value names a library of the user's.
const PROVIDED_HERE: &str = "provided-by-meridian-storage-rocksdb";

fn main() -> Result<()> {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_COMPILE");
    println!("cargo::rustc-check-cfg=cfg(own_rocksdb_build)");
    let sources = PathBuf::from(env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR")?);
    let crate_compiles =
        env::var("ROCKSDB_COMPILE").is_ok_and(|v| v == "1" || v.eq_ignore_ascii_case("true"));
    let is_own = !crate_compiles && env::var("ROCKSDB_LIB_DIR").as_deref() == Ok(PROVIDED_HERE);
    compile::shims(&sources, is_own)?;
    if !is_own {
        return Ok(());
    }

    let compiler = Compiler::new(&sources, Path::new(&env::var("DEP_LZ4_INCLUDE")?))?;
    let units = units::of(&sources, &env::var("CARGO_CFG_TARGET_ARCH")?)?;

    let mut key = DefaultHasher::new();
    (sources.file_name(), compiler.identity()?, &units).hash(&mut key);
    let folder = shared_folder()?.join(format!("{:016x}", key.finish()));
    fs::create_dir_all(&folder)?;
    // Cargo locks each profile by itself, so that two of them can get here at once.
    let lock = fs::File::create(folder.join("lock"))?;
    lock.lock()?;

    compiler.compile_missing(&units, &folder)?;
    let library = write_library(&units, &folder, compiler.runtime()?)?;
    println!("cargo::rustc-link-search=native={}", folder.display());
    println!("cargo::rustc-cfg=own_rocksdb_build");
    // Cargo runs this script again if the folder is deleted.
    println!("cargo::rerun-if-changed={}", library.display());
    Ok(())
}

/// The folder `rocksdb` beside those of the profiles, where `cargo clean` finds it.
fn shared_folder() -> Result<PathBuf> {
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let build = out.ancestors().find(|folder| folder.ends_with("build"));
    let target = build.and_then(|build| build.parent()?.parent());
    Ok(target.unwrap_or(&out).join("rocksdb"))
}

/// Writes the file that `-lrocksdb` finds: a linker script, because an archive can't name the libraries that it needs,
/// and GNU ld does not look back at those that came earlier on its command line.
fn write_library(units: &[Unit], folder: &Path, runtime: &str) -> Result<PathBuf> {
    let objects: String =
        units.iter().map(|unit| format!("\"{}\"\n", unit.object(folder).display())).collect();
    let script = format!("INPUT(\n{objects}-l:liblz4.a {runtime}\n)\n");
    let path = folder.join("librocksdb.a");
    if fs::read_to_string(&path).ok().as_ref() != Some(&script) {
        fs::write(&path, script)?;
        // Cargo takes a file that is newer than the start of this script for changed, and would run the script again.
        fs::File::open(&path)?.set_modified(std::time::SystemTime::UNIX_EPOCH)?;
    }
    Ok(path)
}
