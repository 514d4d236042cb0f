//! Opens the data engine of a folder, and decides what becomes of one that does not open (docs/decisions/0121).
//!
//! | damage | a node with peers | a lone node |
//! |---|---|---|
//! | blocks of table files | mended, or marked as holes | the same |
//! | `CURRENT`, or single bits of the manifest | restored | exits, and changes no file |
//! | more of the manifest | set aside and kept; peers send snapshots | exits, and changes no file |
//! | single bits of the write-ahead log | restored | the same |
//! | synced writes are lost from that log | set aside and kept; peers send snapshots | exits |
//! | the whole folder is gone | peers send snapshots | exits |

use std::fs::File;
use std::path::{Path, PathBuf};

use meridian_node::{record_holes, recorded_holes};
use meridian_storage::{Holes, StorageError};
use meridian_storage_rocksdb::{Options, RocksEngine, restore_current, restore_manifest};

use crate::ServerError;

/// The engine's folder within the node's.
pub(crate) const DATA: &str = "data";

/// Opens the data engine of the node's folder `path`. Its holes are recorded in `log`.
pub(crate) fn open(
    path: &Path,
    options: &Options,
    log: &RocksEngine,
    has_peers: bool,
) -> Result<RocksEngine, ServerError> {
    let failed = |error| ServerError::Storage { path: path.to_path_buf(), error };
    let folder = path.join(DATA);
    if has_peers {
        restore_manifest(&folder, options.keys.as_deref()).map_err(failed)?;
    }
    if has_peers && restore_current(&folder, options.keys.as_deref()).map_err(failed)? {
        tracing::warn!("the file CURRENT of the data was damaged, and is written again");
    }
    let mut holes = recorded_holes(log).map_err(failed)?;
    let opened = RocksEngine::open_mending(&folder, options, &mut |hole| {
        holes.insert(hole.clone());
        record_holes(log, &holes)
    });
    match opened {
        Err(StorageError::Corruption { detail }) if has_peers => {
            let aside =
                set_aside(path).map_err(|error| ServerError::Folder { path: path.to_path_buf(), error })?;
            tracing::error!(
                detail,
                aside = %aside.display(),
                "the data is damaged, and does not open: it is set aside, and rebuilt from the other replicas"
            );
            record_holes(log, &Holes::default()).map_err(failed)?;
            RocksEngine::open(&folder, options).map_err(failed)
        }
        Err(StorageError::Corruption { detail }) => {
            Err(ServerError::DataLost { path: path.to_path_buf(), detail })
        }
        opened => opened.map_err(failed),
    }
}

/// The first of `name`, `name.2`, `name.3` and so on that the folder does not have.
pub(crate) fn unused_name(path: &Path, name: &str) -> PathBuf {
    #[cfg(test)]
    if tests::ASIDE_REPLACES_EARLIER.get() {
        std::fs::remove_dir_all(path.join(name)).ok();
    }
    let numbered = |number| if number == 1 { name.to_owned() } else { format!("{name}.{number}") };
    (1u64..).map(|number| path.join(numbered(number))).find(|free| !free.exists()).expect("some name is free")
}

/// Renames the engine's folder. Data that was set aside before stays: it may be the last copy of some rows.
fn set_aside(path: &Path) -> std::io::Result<PathBuf> {
    let aside = unused_name(path, &format!("{DATA}.damaged"));
    std::fs::rename(path.join(DATA), &aside)?;
    // The rename is durable before anything new is written.
    File::open(path)?.sync_all()?;
    Ok(aside)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        /// A planted bug: a directory that is set aside takes the place of an earlier one.
        pub(super) static ASIDE_REPLACES_EARLIER: Cell<bool> = const { Cell::new(false) };
    }

    #[test]
    fn what_was_set_aside_before_stays() {
        let folder = std::env::temp_dir().join(format!("meridian-aside-{}", std::process::id()));
        for is_planted in [false, true] {
            ASIDE_REPLACES_EARLIER.set(is_planted);
            let rows = ["first", "second"].map(|name| {
                std::fs::create_dir_all(folder.join(DATA)).unwrap();
                std::fs::write(folder.join(DATA).join(name), name).unwrap();
                set_aside(&folder).unwrap().join(name)
            });
            assert_eq!(rows.map(|file| file.exists()), [!is_planted, true]);
            std::fs::remove_dir_all(&folder).unwrap();
        }
    }
}
