//! Master keys in a file or a key service, which wrap the keys of data.
//!
//! A master key is named by a URL without secrets. Servers and credentials come from the node's environment.
//!
//! Invariant: a wrapped key opens only with the master key that wrapped it, also after that key's rotation in its service.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod file;
mod kms;
mod service;
mod vault;

use std::path::{Path, PathBuf};
use std::pin::Pin;

use meridian_encryption::Key;
use meridian_http::{percent_decoded, process_environment};

pub use file::create_key_file;
use kms::Kms;
use vault::Vault;
pub use vault::keep_vault_token;

/// Why a key was not wrapped or unwrapped. No text holds a secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeyError {
    /// Not the URL of a key. The text is left out, since it may be a key itself.
    #[error("invalid URL of a key: {why}")]
    Address {
        /// What is wrong with it.
        why: &'static str,
    },
    /// The node's environment lacks what the service needs.
    #[error("key \"{url}\" needs {missing} in the node's environment")]
    Environment {
        /// The key's URL.
        url: String,
        /// The variables that are missing.
        missing: String,
    },
    /// The key does not exist, is malformed, or may not be used.
    #[error("key \"{url}\" cannot be used: {detail}")]
    Unusable {
        /// The key's URL.
        url: String,
        /// What the system or the service says.
        detail: String,
    },
    /// Another key has wrapped the bytes, or they were changed.
    #[error("key \"{url}\" is not the key that encrypted the data")]
    Wrong {
        /// The key's URL.
        url: String,
    },
    /// The service does not answer, or can't at the moment. The same request may succeed later.
    #[error("the service of key \"{url}\" is not available: {detail}")]
    Silent {
        /// The key's URL.
        url: String,
        /// How the last attempt has ended.
        detail: String,
    },
}

/// A [`KeyError`] before it has the key's URL.
#[derive(PartialEq, Eq, Debug)]
enum Failure {
    Environment(String),
    Unusable(String),
    Wrong,
    Silent(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Place {
    File(PathBuf),
    Vault { mount: String, name: String },
    Kms { id: String },
}

/// The name of a master key. It holds no secret: each use reads the file or asks the service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MasterKey {
    url: String,
    place: Place,
}

/// The future of a request for a master key.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, KeyError>> + Send + 'a>>;

impl MasterKey {
    /// Reads `file:///PATH`, `vault://MOUNT/NAME` or `aws-kms://KEY`. Nothing is opened or sent.
    ///
    /// # Errors
    /// [`KeyError::Address`].
    pub fn parse(url: &str) -> Result<MasterKey, KeyError> {
        let place = match url.split_once("://") {
            _ if url.contains(['?', '#']) || url.contains(char::is_control) => {
                Err("it must have no parameters, credentials or control characters")
            }
            Some(("file", rest)) => percent_decoded(rest)
                .filter(|path| path.starts_with('/') && path.len() > 1)
                .map(|path| Place::File(PathBuf::from(path)))
                .ok_or("a file is written as file:///path, with three slashes"),
            Some(("vault", rest)) => rest
                .rsplit_once('/')
                .filter(|_| rest.split('/').all(|part| is_word(part, b"-_.") && !part.starts_with('.')))
                .map(|(mount, name)| Place::Vault { mount: mount.to_owned(), name: name.to_owned() })
                .ok_or("a key in Vault is written as vault://transit/NAME"),
            Some(("aws-kms", id)) if is_word(id, b"-_:/") => Ok(Place::Kms { id: id.to_owned() }),
            Some(("aws-kms", _)) => {
                Err("a key in KMS is written as aws-kms://KEY, with its id, ARN or alias/NAME")
            }
            _ => Err("it must begin with file://, vault:// or aws-kms://"),
        };
        Ok(MasterKey { url: url.to_owned(), place: place.map_err(|why| KeyError::Address { why })? })
    }

    /// The URL as it was given.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The path of a key in a file.
    pub fn file(&self) -> Option<&Path> {
        match &self.place {
            Place::File(path) => Some(path),
            Place::Vault { .. } | Place::Kms { .. } => None,
        }
    }

    /// Encrypts a key. The result is unwrapped once, so that no data is written under a key that can't be read back.
    pub fn wrap<'a>(&'a self, key: &'a Key) -> Pending<'a, Vec<u8>> {
        Box::pin(async move {
            let mut wrapped = vec![self.kind()];
            wrapped.extend(self.encrypt(key).await.map_err(|failure| self.error(failure))?);
            if self.unwrap(&wrapped).await?.expose() != key.expose() {
                return Err(self.error(Failure::Unusable("it decrypts to other bytes".to_owned())));
            }
            Ok(wrapped)
        })
    }

    /// Checks that the key exists, and that this node may wrap and unwrap with it.
    pub fn check(&self) -> Pending<'_, ()> {
        Box::pin(async move { self.wrap(&Key::random()).await.map(drop) })
    }

    /// Decrypts a result of [`MasterKey::wrap`].
    pub fn unwrap<'a>(&'a self, wrapped: &'a [u8]) -> Pending<'a, Key> {
        Box::pin(async move {
            let key = match wrapped.split_first() {
                Some((kind, ciphertext)) if *kind == self.kind() => self.decrypt(ciphertext).await,
                _ => Err(Failure::Wrong),
            };
            key.map_err(|failure| self.error(failure))
        })
    }

    /// The first byte of a wrapped key, so that no service is asked about another's ciphertext.
    fn kind(&self) -> u8 {
        match self.place {
            Place::File(_) => b'f',
            Place::Vault { .. } => b'v',
            Place::Kms { .. } => b'a',
        }
    }

    async fn encrypt(&self, key: &Key) -> Result<Vec<u8>, Failure> {
        match &self.place {
            Place::File(path) => Ok(file::read(path).await?.wrap(file::CONTEXT, key)),
            Place::Vault { mount, name } => {
                let vault = Vault::new(mount, name, &process_environment)?;
                vault.encrypt(key).await
            }
            Place::Kms { id } => {
                let kms = Kms::new(id, &process_environment)?;
                kms.encrypt(key).await
            }
        }
    }

    async fn decrypt(&self, ciphertext: &[u8]) -> Result<Key, Failure> {
        match &self.place {
            Place::File(path) => {
                file::read(path).await?.unwrap(file::CONTEXT, ciphertext).map_err(|_| Failure::Wrong)
            }
            Place::Vault { mount, name } => {
                let vault = Vault::new(mount, name, &process_environment)?;
                vault.decrypt(ciphertext).await
            }
            Place::Kms { id } => {
                let kms = Kms::new(id, &process_environment)?;
                kms.decrypt(ciphertext).await
            }
        }
    }

    fn error(&self, failure: Failure) -> KeyError {
        let url = self.url.clone();
        match failure {
            Failure::Environment(missing) => KeyError::Environment { url, missing },
            Failure::Unusable(detail) => KeyError::Unusable { url, detail },
            Failure::Wrong => KeyError::Wrong { url },
            Failure::Silent(detail) => KeyError::Silent { url, detail },
        }
    }
}

/// `true` for letters, digits and `others`, unless there are none.
fn is_word(text: &str, others: &[u8]) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || others.contains(&b))
}

impl std::str::FromStr for MasterKey {
    type Err = KeyError;

    fn from_str(url: &str) -> Result<MasterKey, KeyError> {
        MasterKey::parse(url)
    }
}

impl std::fmt::Display for MasterKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.url)
    }
}

#[cfg(test)]
mod tests;
