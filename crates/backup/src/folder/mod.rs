//! Where backups lie.

mod local;
mod providers;
pub(crate) mod sealed;
mod store;

use std::ops::Range;
use std::sync::Arc;

use async_trait::{async_trait, boxed};
use bytes::Bytes;

pub use local::LocalFolder;
use providers::Provider;
use store::StoreFolder;

use crate::{BackupError, Result};

/// A folder of files that are written whole. Names are relative to it, with `/` between their parts.
#[async_trait]
pub trait Folder: Send + Sync + std::fmt::Debug {
    /// Writes a file, durably and whole: under its name there is nothing, or all of it.
    async fn put(&self, name: &str, bytes: Bytes) -> Result<()>;

    /// A file's bytes.
    async fn get(&self, name: &str) -> Result<Bytes>;

    /// A part of a file; shorter where the file ends.
    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes>;

    /// The files below a folder, with their sizes, in order of their names. Those of no backup may be left out.
    async fn list(&self, below: &str) -> Result<Vec<(String, u64)>>;

    /// Removes a file. No error where it is gone.
    async fn delete(&self, name: &str) -> Result<()>;

    /// What messages call a file.
    fn full_name(&self, name: &str) -> String;
}

/// Opens the folder that an address names.
///
/// # Errors
/// The address is none, or contains credentials, or the folder is not there.
#[boxed]
pub async fn open(url: &str) -> Result<Arc<dyn Folder>> {
    let (scheme, rest) = url.split_once("://").ok_or_else(|| invalid(url, "It has no scheme."))?;
    if rest.split('/').next().is_some_and(|host| host.contains('@')) || rest.contains(['?', '#']) {
        // What follows may be secret, so that the message has nothing of it.
        return Err(BackupError::Secret);
    }
    if scheme == "file" {
        return Ok(Arc::new(LocalFolder::open(url, rest).await?));
    }
    let provider = Provider::of(scheme).ok_or_else(|| BackupError::Scheme { scheme: scheme.to_owned() })?;
    Ok(Arc::new(StoreFolder::open(provider, url, rest, &meridian_http::process_environment)?))
}

/// `true` if two addresses differ only in their spelling. Links between directories are not followed.
pub fn is_same_place(one: &str, other: &str) -> bool {
    let parts = |url: &str| -> Vec<String> {
        let url = meridian_http::percent_decoded(url).unwrap_or_else(|| url.to_owned());
        url.split('/').filter(|part| !matches!(*part, "" | ".")).map(str::to_owned).collect()
    };
    parts(one) == parts(other)
}

/// Files and long computations block, and threads of the runtime must not.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
    }
}

fn invalid(url: &str, why: &'static str) -> BackupError {
    BackupError::Address { url: url.to_owned(), why }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn addresses_are_checked_before_anything_is_opened() {
        let refused = async |url: &str| open(url).await.unwrap_err();
        for url in ["/tmp/x", "file:/tmp", "file://host/x", "file:///", "file:///tmp/%zz"] {
            assert!(matches!(refused(url).await, BackupError::Address { .. }), "{url}");
        }
        let secret = "s3://key:secret@bucket/x";
        assert_eq!(refused(secret).await, BackupError::Secret);
        assert_eq!(refused("s3://bucket/x?AWS_SECRET_ACCESS_KEY=abc").await, BackupError::Secret);
        assert!(matches!(refused("ftp://h/x").await, BackupError::Scheme { .. }));
        assert!(matches!(refused("file:///no/such/folder").await, BackupError::Missing { .. }));
    }
}
