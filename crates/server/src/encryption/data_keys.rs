//! The data keys of a running node.

use std::sync::Arc;

use meridian_master_key::{MasterKey, keep_vault_token};
use meridian_node::machine_time;
use meridian_rpc::admin::{AdminError, DataKeyInfo, Rotation};
use meridian_storage::StorageError;
use meridian_storage_rocksdb::{EncryptedFile, Keyring};
use meridian_types::{Duration, Timestamp};
use parking_lot::Mutex;

use super::Master;
use crate::ServerError;
use crate::identity::Folder;

/// New files get a new data key after this time.
const KEY_LIFE: Duration = Duration::from_secs(7 * 86_400);

const LOOK_EVERY: std::time::Duration = std::time::Duration::from_secs(60);

/// The last count of a folder's files, so that a request for metrics reads none.
#[derive(Default)]
pub(crate) struct Usage(Mutex<Vec<DataKeyInfo>>);

impl Usage {
    /// The bytes in files whose key is not the active one.
    pub(crate) fn old_bytes(&self) -> u64 {
        self.0.lock().iter().filter(|key| !key.is_active).map(|key| key.bytes).sum()
    }
}

/// A key from the future is renewed too, or a clock that was once ahead would keep it active for that long.
fn is_due(created: Timestamp, now: Timestamp) -> bool {
    now.since(created).max(created.since(now)) >= KEY_LIFE
}

pub(super) fn renew_if_due(keys: &Keyring, now: Timestamp) {
    if is_due(keys.active().1, now) {
        match keys.begin_key(now) {
            Ok(()) => tracing::info!(key = keys.active().0, "new files get a new data key"),
            Err(error) => {
                tracing::warn!(%error, "the next data key can't be written: the present one stays in use")
            }
        }
    }
}

/// Looks after all keys for as long as it is polled. A plain node may need Vault's token for backups.
pub(crate) async fn maintain(folder: Arc<Folder>) {
    let watch = async {
        if let Some(master) = folder.master() {
            master.watch().await;
        }
    };
    tokio::join!(watch, keep_vault_token(), renew_weekly(folder.clone()));
}

/// Renews the data key each week, and counts the files.
async fn renew_weekly(folder: Arc<Folder>) {
    while let Some(keys) = folder.keys().cloned() {
        let counted = in_background(&folder, move |folder| {
            renew_if_due(&keys, machine_time());
            list(folder)
        });
        if let Err(error) = counted.await {
            tracing::warn!(%error, "the encrypted files can't be counted");
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Runs work that waits for the disk on a thread of its own.
pub(crate) async fn in_background<T: Send + 'static>(
    folder: &Arc<Folder>,
    work: impl FnOnce(&Folder) -> Result<T, ServerError> + Send + 'static,
) -> Result<T, AdminError> {
    let folder = folder.clone();
    let done = tokio::task::spawn_blocking(move || work(&folder).map_err(|error| error.to_string())).await;
    done.unwrap_or_else(|error| Err(error.to_string())).map_err(|detail| AdminError::Failed { detail })
}

fn failed(folder: &Folder) -> impl Fn(StorageError) -> ServerError {
    |error| ServerError::Storage { path: folder.path().to_path_buf(), error }
}

fn files_of(folder: &Folder) -> Result<Vec<EncryptedFile>, ServerError> {
    let mut files = folder.log.encrypted_files().map_err(failed(folder))?;
    files.extend(folder.data.encrypted_files().map_err(failed(folder))?);
    Ok(files)
}

fn note_usage(folder: &Folder, keys: &Keyring, files: &[EncryptedFile]) -> Vec<DataKeyInfo> {
    let all = keys.list();
    let describe = |&(number, created): &(u32, Timestamp)| {
        let own = || files.iter().filter(|file| file.key() == number);
        let (files, bytes) = (own().count() as u64, own().map(|file| file.bytes).sum::<u64>());
        DataKeyInfo { number, created, is_active: number as usize == all.len(), files, bytes }
    };
    let used: Vec<DataKeyInfo> =
        all.iter().map(describe).filter(|key| key.is_active || key.files > 0).collect();
    folder.key_usage.0.lock().clone_from(&used);
    used
}

/// See [`meridian_rpc::admin::AdminHandler::data_keys`].
pub(crate) fn list(folder: &Folder) -> Result<Vec<DataKeyInfo>, ServerError> {
    let Some(keys) = folder.keys() else { return Ok(Vec::new()) };
    Ok(note_usage(folder, keys, &files_of(folder)?))
}

/// See [`meridian_rpc::admin::AdminHandler::rotate_key`].
pub(crate) async fn rotate(
    folder: &Arc<Folder>,
    begins: bool,
    new_key: Option<String>,
) -> Result<Rotation, AdminError> {
    let refused = |why: &dyn std::fmt::Display| AdminError::Failed { detail: why.to_string() };
    let master = folder
        .master()
        .cloned()
        .ok_or_else(|| refused(&"this node is not encrypted: it was started without --key"))?;
    if begins {
        let new_key =
            new_key.as_deref().map(MasterKey::parse).transpose().map_err(|error| refused(&error))?;
        // A command that hangs up must not stop the change between the disk and the memory.
        let rotated = tokio::spawn(master.clone().rotate(new_key)).await.map_err(|error| refused(&error))?;
        rotated.map_err(|fault| refused(&fault))?;
    }
    in_background(folder, move |folder| progress(folder, &master, !begins)).await
}

/// Counts the files of earlier keys. If it `rewrites`, some of them are rewritten first.
fn progress(folder: &Folder, master: &Master, rewrites: bool) -> Result<Rotation, ServerError> {
    let keys = &master.keys;
    if rewrites {
        folder
            .log
            .rewrite_old_files()
            .and_then(|()| folder.data.rewrite_old_files())
            .map_err(failed(folder))?;
    }
    let (key, mut files) = (keys.active().0, files_of(folder)?);
    note_usage(folder, keys, &files);
    files.retain(|file| file.key() < key && file.is_rotated());
    Ok(Rotation {
        key,
        files_left: files.len() as u64,
        bytes_left: files.iter().map(|file| file.bytes).sum(),
        master_key: master.key().to_string(),
    })
}

#[cfg(test)]
mod tests {
    use meridian_encryption::Key;
    use meridian_storage_rocksdb::NodeKey;

    use super::*;

    #[test]
    fn a_data_key_is_active_for_a_week() {
        let folder = std::env::temp_dir().join(format!("meridian-weekly-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let day = |number: u64| Timestamp::ZERO + Duration::from_secs(number * 86_400);
        let node = NodeKey { key: Key::random(), wrapped: Vec::new(), master: String::new() };
        let keys = Keyring::create(&folder, node, day(100)).unwrap();
        let active = [106, 107, 113, 400, 399, 114].map(|now| {
            renew_if_due(&keys, day(now));
            keys.active().0
        });
        assert_eq!(active, [1, 2, 2, 3, 3, 4]);
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
