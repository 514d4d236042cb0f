//! Credentials in a file that another program renews. A process's environment never changes, and temporary keys run out
//! sooner than a long backup ends, so the file is read for each request.

use std::sync::{Arc, Mutex, PoisonError};

use foreign_async_trait::async_trait;
use object_store::CredentialProvider;

type Reader<T> = Arc<dyn Fn() -> Option<T> + Send + Sync>;

/// A provider of credentials that reads them from a file.
pub struct RenewedFile<T> {
    read: Reader<T>,
    /// The last good content, which serves while the file is being rewritten.
    last: Mutex<Arc<T>>,
}

/// Leaves the credentials out.
impl<T> std::fmt::Debug for RenewedFile<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RenewedFile")
    }
}

impl<T> RenewedFile<T> {
    /// `None` where the file can't be read, or `parse` finds no credentials in it.
    pub fn open(path: String, parse: impl Fn(&str) -> Option<T> + Send + Sync + 'static) -> Option<Self> {
        let read = move || parse(&std::fs::read_to_string(&path).ok()?);
        Some(RenewedFile { last: Mutex::new(Arc::new(read()?)), read: Arc::new(read) })
    }
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for RenewedFile<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let read = self.read.clone();
        let found = tokio::task::spawn_blocking(move || read()).await;
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(Some(credentials)) = found {
            *last = Arc::new(credentials);
        }
        Ok(last.clone())
    }
}
