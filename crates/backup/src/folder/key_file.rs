//! Credentials in a file that another program renews. A process's environment never changes, and temporary keys run out
//! sooner than a long backup ends, so the file is read for each request.

use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;

type Reader<T> = Arc<dyn Fn() -> Option<T> + Send + Sync>;

pub(super) struct KeyFile<T> {
    read: Reader<T>,
    /// The last good content, which serves while the file is being rewritten.
    last: Mutex<Arc<T>>,
}

/// Leaves the credentials out.
impl<T> std::fmt::Debug for KeyFile<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeyFile")
    }
}

impl<T> KeyFile<T> {
    /// `None` where the file can't be read, or `parse` finds no credentials in it.
    pub(super) fn open(
        path: String,
        parse: impl Fn(&str) -> Option<T> + Send + Sync + 'static,
    ) -> Option<Self> {
        let read = move || parse(&std::fs::read_to_string(&path).ok()?);
        Some(KeyFile { last: Mutex::new(Arc::new(read()?)), read: Arc::new(read) })
    }
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for KeyFile<T> {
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

/// The keys of one profile, in the format of AWS's shared credentials file.
pub(super) fn aws_profile(text: &str, profile: &str) -> Option<AwsCredential> {
    let heading = format!("[{profile}]");
    let value = |name: &str| {
        let section = text.lines().map(str::trim).skip_while(|line| *line != heading).skip(1);
        let mut pairs =
            section.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
        let value = pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?.1.trim();
        // `object_store` panics at a value that it can't put into a header.
        (!value.is_empty() && value.bytes().all(|b| b.is_ascii_graphic())).then(|| value.to_owned())
    };
    Some(AwsCredential {
        key_id: value("aws_access_key_id")?,
        secret_key: value("aws_secret_access_key")?,
        token: value("aws_session_token"),
    })
}
