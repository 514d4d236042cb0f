//! A folder of backups as seen with a master key: it encrypts and decrypts each chain with that chain's key.
//!
//! Invariants: a location that has a key writes nothing in the clear. One that requires its key returns nothing that the
//! key has not authenticated.

mod rekey;

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::{async_trait, boxed};
use bytes::Bytes;
use meridian_master_key::MasterKey;
use tokio::sync::OnceCell;

pub use rekey::{KeyChange, Rekeyed};

use crate::folder::sealed::{SealedFolder, looks_sealed, plain_size};
use crate::keys::{ChainKeys, KEYS, path_of};
use crate::manifest::is_backup_name;
use crate::{BackupError, Folder, Result};

/// The master key of a statement or a job.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyUse {
    /// Encrypted chains stay locked.
    None,
    /// Plain chains can be read, too.
    Preferred(MasterKey),
    /// Plain chains are refused, because the store could have made them up.
    Required(MasterKey),
}

impl KeyUse {
    /// The key, if there is one.
    pub fn key(&self) -> Option<&MasterKey> {
        match self {
            KeyUse::None => None,
            KeyUse::Preferred(key) | KeyUse::Required(key) => Some(key),
        }
    }
}

/// An encrypted chain that the key has opened.
#[derive(Debug)]
struct Unlocked {
    keys: ChainKeys,
    files: SealedFolder,
}

/// What is known of a chain. Failures are kept too, so that a key service is asked once.
#[derive(Debug, Default)]
struct Chain {
    is_encrypted: OnceCell<bool>,
    unlocked: OnceCell<Result<Arc<Unlocked>>>,
}

/// The chains of a folder. It serves one statement, or one attempt of a job, and keeps the keys that it has read.
#[derive(Debug)]
pub struct Location {
    store: Arc<dyn Folder>,
    key_use: KeyUse,
    chains: Mutex<HashMap<String, Arc<Chain>>>,
}

fn chain_in(name: &str) -> &str {
    name.split_once('/').map_or(name, |(chain, _)| chain)
}

/// The chains of a list of whole chains, each with `true` if it has keys.
fn chains_among(files: &[(String, u64)]) -> BTreeMap<String, bool> {
    let mut chains = BTreeMap::new();
    for (name, _) in files {
        if let Some((chain, rest)) = name.split_once('/').filter(|(chain, _)| is_backup_name(chain)) {
            *chains.entry(chain.to_owned()).or_insert(false) |= rest == KEYS;
        }
    }
    chains
}

impl Location {
    /// Opens the folder that an address names. No key is used yet.
    ///
    /// # Errors
    /// As for [`crate::open`].
    #[boxed]
    pub async fn open(url: &str, key_use: KeyUse) -> Result<Arc<Location>> {
        Ok(Location::over(crate::open(url).await?, key_use))
    }

    pub(crate) fn over(store: Arc<dyn Folder>, key_use: KeyUse) -> Arc<Location> {
        Arc::new(Location { store, key_use, chains: Mutex::default() })
    }

    /// The master key, if there is one.
    pub fn key(&self) -> Option<&MasterKey> {
        self.key_use.key()
    }

    fn known(&self) -> MutexGuard<'_, HashMap<String, Arc<Chain>>> {
        self.chains.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn chain(&self, chain: &str) -> Arc<Chain> {
        self.known().entry(chain.to_owned()).or_default().clone()
    }

    /// `true` if the chain has a file `keys`. A list tells, because some stores deny the request for a missing file.
    ///
    /// # Errors
    /// The folder can't be read.
    #[boxed]
    pub async fn is_encrypted(&self, chain: &str) -> Result<bool> {
        let known = self.chain(chain);
        if let Some(is_encrypted) = known.is_encrypted.get() {
            return Ok(*is_encrypted);
        }
        let (files, path) = (self.store.list(chain).await?, path_of(chain));
        let is_encrypted = files.iter().any(|(name, _)| *name == path);
        // Another request may have been quicker, with the same answer.
        let _ = known.is_encrypted.set(is_encrypted);
        Ok(is_encrypted)
    }

    /// The keys of a chain; `None` if it is plain.
    ///
    /// # Errors
    /// The key does not open it.
    #[boxed]
    pub async fn keys(&self, chain: &str) -> Result<Option<ChainKeys>> {
        Ok(self.unlock(chain).await?.map(|unlocked| unlocked.keys.clone()))
    }

    async fn unlock(&self, chain: &str) -> Result<Option<Arc<Unlocked>>> {
        if !self.is_encrypted(chain).await? {
            return Ok(None);
        }
        let known = self.chain(chain);
        let read = async { self.read_keys(chain).await.map(|keys| self.unlocked(keys)) };
        let unlocked = known.unlocked.get_or_init(|| read).await;
        unlocked.clone().map(Some)
    }

    fn unlocked(&self, keys: ChainKeys) -> Arc<Unlocked> {
        Arc::new(Unlocked { files: SealedFolder::new(self.store.clone(), keys.key().clone()), keys })
    }

    /// The keys of an encrypted chain as the store has them now.
    async fn read_keys(&self, chain: &str) -> Result<ChainKeys> {
        ChainKeys::read(&*self.store, chain, self.key_for(chain)?).await
    }

    fn key_for(&self, chain: &str) -> Result<&MasterKey> {
        self.key().ok_or_else(|| BackupError::NoKey { name: self.full_name(chain) })
    }

    fn not_encrypted(&self, name: &str) -> BackupError {
        BackupError::NotEncrypted { name: self.full_name(chain_in(name)) }
    }

    fn check_plain_is_read(&self, name: &str) -> Result<()> {
        match self.key_use {
            KeyUse::Required(_) => Err(self.not_encrypted(name)),
            KeyUse::None | KeyUse::Preferred(_) => Ok(()),
        }
    }
}

#[async_trait]
impl Folder for Location {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        match self.unlock(chain_in(name)).await? {
            Some(chain) => chain.files.put(name, bytes).await,
            None if self.key().is_some() => Err(self.not_encrypted(name)),
            None => self.store.put(name, bytes).await,
        }
    }

    async fn get(&self, name: &str) -> Result<Bytes> {
        if let Some(chain) = self.unlock(chain_in(name)).await? {
            return chain.files.get(name).await;
        }
        let bytes = self.store.get(name).await?;
        if looks_sealed(&bytes) {
            let name = self.full_name(&path_of(chain_in(name)));
            let what = "it is missing, although the files of its chain are encrypted".to_owned();
            return Err(BackupError::Damaged { name, what });
        }
        self.check_plain_is_read(name).map(|()| bytes)
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        if let Some(chain) = self.unlock(chain_in(name)).await? {
            return chain.files.get_range(name, range).await;
        }
        self.check_plain_is_read(name)?;
        self.store.get_range(name, range).await
    }

    /// The sizes are those of the content. Listing needs no key.
    async fn list(&self, below: &str) -> Result<Vec<(String, u64)>> {
        let mut files = self.store.list(below).await?;
        let chains = if below.contains('/') {
            BTreeMap::from([(chain_in(below).to_owned(), self.is_encrypted(chain_in(below)).await?)])
        } else {
            chains_among(&files)
        };
        for (chain, is_encrypted) in &chains {
            // The first answer stands, so a chain whose keys vanish does not turn plain.
            let _ = self.chain(chain).is_encrypted.set(*is_encrypted);
        }
        for (name, size) in &mut files {
            if name
                .split_once('/')
                .is_some_and(|(chain, rest)| rest != KEYS && chains.get(chain) == Some(&true))
            {
                *size = plain_size(*size);
            }
        }
        Ok(files)
    }

    async fn delete(&self, name: &str) -> Result<()> {
        self.store.delete(name).await
    }

    fn full_name(&self, name: &str) -> String {
        self.store.full_name(name)
    }
}

#[cfg(test)]
mod tests;
