//! The URLs of the master keys that `meridian key rotate --new-key` has replaced, one on each line of a file.
//!
//! A node can't edit its `--key`, and may restart before the operator has. With one of these URLs it then uses the key
//! that its file of keys names. Any other wrong `--key` is refused.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use meridian_master_key::MasterKey;

const FILE: &str = "replaced-keys";

/// The URL is durable once this returns.
pub(super) fn add(folder: &Path, key: &MasterKey) -> io::Result<()> {
    let mut file = File::options().append(true).create(true).mode(0o600).open(folder.join(FILE))?;
    // The first line break ends a line that a crash has torn.
    file.write_all(format!("\n{key}\n").as_bytes())?;
    file.sync_all()?;
    File::open(folder)?.sync_all()
}

pub(super) fn contains(folder: &Path, key: &MasterKey) -> bool {
    let bytes = fs::read(folder.join(FILE)).unwrap_or_default();
    bytes.split(|byte| *byte == b'\n').any(|line| line == key.url().as_bytes())
}
