//! Credentials that go into headers. `object_store` panics at a value that a header can't hold, such as a line break.

use std::sync::Arc;

use foreign_async_trait::async_trait;
use hyper::header::HeaderValue;
use object_store::CredentialProvider;

use crate::Environment;

/// `true` if a header can hold the text.
pub fn fits_header(text: &str) -> bool {
    HeaderValue::from_str(text).is_ok()
}

/// Checks those of the variables that are set.
///
/// # Errors
/// The words for what the environment lacks.
pub fn check_headers(names: &[&str], variable: Environment<'_>) -> Result<(), String> {
    match names.iter().find(|name| variable(name).is_some_and(|value| !fits_header(&value))) {
        Some(name) => Err(format!("a value without line breaks and control characters in {name}")),
        None => Ok(()),
    }
}

/// Credentials that a server issues, and that are checked before each use.
#[derive(Debug)]
pub struct Issued<T> {
    /// Asks the server.
    pub issuer: Arc<dyn CredentialProvider<Credential = T>>,
    /// `true` if all parts that go into headers fit.
    pub fits: fn(&T) -> bool,
}

#[async_trait]
impl<T: std::fmt::Debug + Send + Sync + 'static> CredentialProvider for Issued<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let credentials = self.issuer.get_credential().await?;
        if (self.fits)(&credentials) {
            return Ok(credentials);
        }
        let source = "the credentials that were issued for this machine are malformed".into();
        Err(object_store::Error::Unauthenticated { path: String::new(), source })
    }
}
