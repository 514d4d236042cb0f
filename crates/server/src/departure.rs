//! The tentative writes that a node takes along when it is decommissioned while it is away.

use std::io::Write;
use std::path::Path;

use futures::future::BoxFuture;
use meridian_storage_rocksdb::SharedCache;

use crate::identity::{Folder, block_cache_bytes};
use crate::{KeyOptions, ServerError};

/// The file in the data folder.
const FILE: &str = "tentative-writes.jsonl";

/// Writes the node's logs out as JSON, so that an operator can enter the lost writes again. The logs stay as they are.
/// An encrypted folder gets no such file (K-2).
pub(crate) fn write_out_logs(folder: &Folder) {
    let path = folder.path().join(FILE);
    let write = || {
        let lines = meridian_member::describe_logs(&*folder.log).map_err(std::io::Error::other)?;
        if !lines.is_empty() && folder.keys().is_none() {
            let mut file = std::fs::File::create(&path)?;
            lines.iter().try_for_each(|line| writeln!(file, "{line}"))?;
            file.sync_all()?;
            meridian_kernel::sync_with_parents(folder.path())?;
        }
        Ok::<usize, std::io::Error>(lines.len())
    };
    match write() {
        Ok(0) => {}
        Ok(writes) if folder.keys().is_some() => tracing::error!(
            writes,
            "tentative writes of this node may be lost: `meridian salvage --tentative-writes` prints them"
        ),
        Ok(writes) => {
            tracing::error!(writes, file = %path.display(), "tentative writes of this node may be lost")
        }
        Err(error) => tracing::error!(%error, "the tentative writes of this node could not be written out"),
    }
}

/// `meridian salvage --tentative-writes`: prints the same lines from the folder of a stopped node.
///
/// # Errors
/// A node runs on the folder, the keys do not fit, or its log does not open.
pub fn print_tentative_writes<'a>(
    path: &'a Path,
    keys: &'a KeyOptions,
) -> BoxFuture<'a, Result<(), ServerError>> {
    Box::pin(async move {
        let unlocked = crate::salvage::unlock_stopped(path, keys).await?;
        let log = Folder::open_log(&unlocked, &SharedCache::new(block_cache_bytes()))?;
        let lines = meridian_member::describe_logs(&*log).map_err(|error| ServerError::Folder {
            path: path.to_path_buf(),
            error: std::io::Error::other(error),
        })?;
        lines.iter().for_each(|line| println!("{line}"));
        Ok(())
    })
}
