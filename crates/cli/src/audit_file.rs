//! The file of `--audit-file`.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Appends to the file that has the name at the time. So a rotation needs no signal, and lines do not go on to a deleted
/// file.
pub(crate) struct AuditFile {
    path: PathBuf,
    file: File,
    /// The device and the inode of `file`.
    id: (u64, u64),
}

impl AuditFile {
    pub(crate) fn open(path: &Path) -> io::Result<AuditFile> {
        let opened = File::options().read(true).append(true).create(true).mode(0o600).open(path);
        let mut file = opened.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
        let metadata = file.metadata()?;
        // A full disk may have torn the last line of an earlier process.
        let mut last = *b"\n";
        if let Some(at) = metadata.len().checked_sub(1) {
            file.read_exact_at(&mut last, at)?;
        }
        if last != *b"\n" {
            file.write_all(b"\n")?;
        }
        Ok(AuditFile { path: path.to_owned(), file, id: (metadata.dev(), metadata.ino()) })
    }
}

impl Write for AuditFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if !self.path.metadata().is_ok_and(|named| (named.dev(), named.ino()) == self.id) {
            *self = AuditFile::open(&self.path)?;
        }
        self.file.write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
