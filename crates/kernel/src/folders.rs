//! Durable names of files and folders.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Syncs a folder and all folders above it on its device. A name survives a loss of power only once the folder that
/// holds it is synced. Old folders are synced too, since their creator may have crashed before it did so.
///
/// # Errors
/// The folder is missing, or a sync fails. Parents that this account may not read or sync are skipped.
pub fn sync_with_parents(folder: &Path) -> io::Result<()> {
    let folder = folder.canonicalize()?;
    let first = File::open(&folder)?;
    first.sync_all()?;
    let device = first.metadata()?.dev();
    for parent in folder.ancestors().skip(1) {
        if parent.metadata()?.dev() != device {
            break;
        }
        match File::open(parent).and_then(|parent| parent.sync_all()) {
            Err(error) if !is_foreign(&error) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn is_foreign(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem | InvalidInput)
}
