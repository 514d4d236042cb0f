//! Folders in object stores.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt;
use meridian_http::{Environment, percent_decoded};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt};

use super::providers::Provider;
use super::{Folder, invalid};
use crate::{BackupError, Result};

/// A folder of objects with a common start of their names.
pub(super) struct StoreFolder {
    store: Arc<dyn ObjectStore>,
    url: String,
    prefix: Path,
}

/// Leaves the client out, which holds credentials.
impl std::fmt::Debug for StoreFolder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.url)
    }
}

impl StoreFolder {
    /// Opens an address, of which `rest` follows the scheme. Nothing is sent.
    ///
    /// # Errors
    /// The address is malformed, or the node's environment lacks the server or the credentials.
    pub(super) fn open(
        provider: Provider,
        url: &str,
        rest: &str,
        environment: Environment<'_>,
    ) -> Result<StoreFolder> {
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        let path = percent_decoded(path.trim_matches('/')).and_then(|path| Path::parse(path).ok());
        let is_name = bucket.starts_with(|c: char| c.is_ascii_alphanumeric())
            && bucket.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
        let (true, Some(prefix)) = (is_name, path) else { return Err(invalid(url, provider.form())) };
        let store = provider.client(bucket, environment)?;
        Ok(StoreFolder { store, url: url.trim_end_matches('/').to_owned(), prefix })
    }

    fn path(&self, name: &str) -> Path {
        name.split('/')
            .filter(|part| !part.is_empty())
            .fold(self.prefix.clone(), |path, part| path.join(part))
    }
}

/// The stores' codes for errors about credentials.
const DENIED: &[&str] = &[
    "AccessDenied",
    "AuthenticationFailed",
    "AuthenticationRequired",
    "AuthorizationFailure",
    "AuthorizationPermissionMismatch",
    "ExpiredToken",
    "ExpiredTokenException",
    "IDPRejectedClaim",
    "InvalidAccessKeyId",
    "InvalidIdentityToken",
    "InvalidToken",
    "SignatureDoesNotMatch",
];
/// The errors of OAuth with which Azure refuses a machine's identity.
const NO_LOGIN: &[&str] = &["\"invalid_client\"", "\"invalid_grant\"", "\"unauthorized_client\""];
const ARCHIVED: &[&str] = &["BlobArchived", "BlobBeingRehydrated", "InvalidObjectState"];
const NO_BUCKET: &[&str] = &["ContainerNotFound", "NoSuchBucket"];

fn read_error(name: &str, error: &Error) -> BackupError {
    let name = name.to_owned();
    // Errors of lists have no kind of their own, so that the store's code says what they are.
    let text = error.to_string();
    let code = element(&text, "Code").unwrap_or_default();
    let is_denied = matches!(error, Error::PermissionDenied { .. } | Error::Unauthenticated { .. });
    if matches!(error, Error::NotFound { .. }) || NO_BUCKET.contains(&code) {
        return BackupError::Missing { name };
    }
    if ARCHIVED.contains(&code) {
        return BackupError::Archived { name };
    }
    // What is around the store's message, or around the first cause, is about requests and attempts.
    // Azure adds lines with the request's number and time.
    let message = element(&text, "Message").and_then(|message| message.lines().next());
    let detail = message.map_or_else(|| first_cause(error), str::to_owned);
    match is_denied || DENIED.contains(&code) || NO_LOGIN.iter().any(|refusal| text.contains(refusal)) {
        true => BackupError::Denied { name, detail },
        false if is_away(error, &text) => BackupError::Away { name, detail },
        false => BackupError::Read { name, detail },
    }
}

/// Whether waiting may help. `object_store` tells the status of an answer only in the `text` of its error.
fn is_away(error: &Error, text: &str) -> bool {
    let first: &(dyn std::error::Error + 'static) = error;
    let mut causes = std::iter::successors(Some(first), |cause| cause.source());
    if let Some(http) = causes.find_map(|cause| cause.downcast_ref::<HttpError>()) {
        return !matches!(http.kind(), HttpErrorKind::Unknown | HttpErrorKind::Decode);
    }
    let status = text.split_once("status code: ").and_then(|(_, rest)| rest.get(..3));
    matches!(status, Some("408" | "429" | "500" | "502" | "503" | "504"))
}

fn write_error(name: String, error: &Error) -> BackupError {
    match read_error(&name, error) {
        BackupError::Read { name, detail } => BackupError::Write { name, detail, is_full: false },
        other => other,
    }
}

/// The text of an XML element in an error.
fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    rest.split_once(&format!("</{name}>")).map(|(text, _)| text)
}

fn first_cause(error: &Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}

#[async_trait]
impl Folder for StoreFolder {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        let put = self.store.put(&self.path(name), bytes.into()).await;
        put.map(drop).map_err(|error| write_error(self.full_name(name), &error))
    }

    async fn get(&self, name: &str) -> Result<Bytes> {
        let got = async { self.store.get(&self.path(name)).await?.bytes().await };
        got.await.map_err(|e| read_error(&self.full_name(name), &e))
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let got = self.store.get_range(&self.path(name), range).await;
        got.map_err(|e| read_error(&self.full_name(name), &e))
    }

    async fn list(&self, below: &str) -> Result<Vec<(String, u64)>> {
        let listed = self.store.list(Some(&self.path(below))).try_collect::<Vec<_>>().await;
        let listed = listed.map_err(|e| read_error(&self.full_name(below), &e))?;
        let name = |path: &Path| {
            let parts: Vec<String> =
                path.prefix_match(&self.prefix)?.map(|part| part.as_ref().to_owned()).collect();
            Some(parts.join("/"))
        };
        let mut files: Vec<(String, u64)> =
            listed.iter().filter_map(|object| Some((name(&object.location)?, object.size))).collect();
        files.sort_unstable();
        Ok(files)
    }

    async fn delete(&self, name: &str) -> Result<()> {
        match self.store.delete(&self.path(name)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(write_error(self.full_name(name), &error)),
        }
    }

    fn full_name(&self, name: &str) -> String {
        if name.is_empty() { self.url.clone() } else { format!("{}/{name}", self.url) }
    }
}

#[cfg(test)]
mod server;
#[cfg(test)]
mod tests;
