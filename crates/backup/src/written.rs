//! The last steps of a backup that is being written: the check before its manifest, and its removal after a failure.

use async_trait::boxed;

use crate::chain::{check_sizes, read_index};
use crate::{BackupError, BackupPlan, Folder, Manifest, Result};

/// Checks that a restore will find a backup once it has this manifest: its files have their sizes, the store returns
/// parts of files, and the previous backup is still there.
///
/// # Errors
/// The first of these that fails.
#[boxed]
pub async fn check_written(folder: &dyn Folder, manifest: &Manifest) -> Result<()> {
    check_sizes(folder, std::slice::from_ref(manifest)).await?;
    if let Some(file) = manifest.files.last() {
        read_index(folder, &format!("{}/{}", manifest.folder(), file.name), file).await?;
    }
    let previous = format!("{}/{}", manifest.chain, manifest.previous);
    if !manifest.previous.is_empty() && !has_manifest(&folder.list(&previous).await?) {
        return Err(BackupError::Missing { name: folder.full_name(&format!("{previous}/manifest")) });
    }
    Ok(())
}

fn has_manifest(files: &[(String, u64)]) -> bool {
    files.iter().any(|(name, _)| name.ends_with("/manifest"))
}

/// Removes the files of a backup whose job has recorded that it will not complete them. A backup that has a manifest
/// or may still get one stays, because a later backup can continue it.
///
/// # Errors
/// A file cannot be removed.
#[boxed]
pub async fn remove_unfinished(folder: &dyn Folder, plan: &BackupPlan) -> Result<()> {
    if plan.is_sealed {
        return Ok(());
    }
    let files = folder.list(&plan.folder()).await?;
    if !has_manifest(&files) {
        for (name, _) in files {
            folder.delete(&name).await?;
        }
        if !plan.key.is_empty() && plan.previous.is_empty() {
            folder.delete(&crate::keys::path_of(&plan.chain)).await?;
        }
    }
    Ok(())
}
