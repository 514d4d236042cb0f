//! The keys of new chains, ADD KEY and DROP KEY. Callers run one of these at a time for a location.
//!
//! Each file `keys` is replaced at once, and always has a key that opens it. So after a crash each chain has its old keys
//! or its new ones, and the statement can be repeated.

use std::sync::Arc;

use async_trait::boxed;
use meridian_encryption::Key;
use meridian_master_key::MasterKey;
use tokio::sync::OnceCell;

use super::{Chain, Location, chains_among};
use crate::keys::ChainKeys;
use crate::{BackupError, Folder, Result};

/// A change of the master keys that open a location.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyChange {
    /// This key opens the chains, too.
    Add(MasterKey),
    /// The key with this URL opens them no more. It need not exist any longer.
    Drop(MasterKey),
}

/// The outcome of a [`KeyChange`].
#[derive(Debug, Default)]
pub struct Rekeyed {
    /// The number of chains whose keys were written.
    pub changed: usize,
    /// Why other chains were left as they are.
    pub passed_over: Vec<BackupError>,
}

impl Location {
    /// Draws the key of a new chain, and wraps it with the master key. The result may be stored anywhere.
    ///
    /// # Errors
    /// The master key can't be used.
    #[boxed]
    pub async fn draw_key(&self) -> Result<Vec<u8>> {
        let key = Key::random();
        Ok(self.key_for("")?.wrap(&key).await?)
    }

    /// Writes the file `keys` of a new chain, with a result of [`Location::draw_key`]. The chain is also wrapped for all
    /// keys of the chain `before`. Returns the errors of those that are out of reach.
    ///
    /// # Errors
    /// The master key does not open `before`, or the file can't be written.
    #[boxed]
    pub async fn begin_chain(
        &self,
        chain: &str,
        drawn: &[u8],
        before: Option<&str>,
    ) -> Result<Vec<BackupError>> {
        let master = self.key_for(chain)?;
        let mut keys = ChainKeys::new(chain, master.unwrap(drawn).await?);
        keys.set(master.url(), drawn.to_vec())?;
        let inherited: Vec<String> = match before {
            Some(before) => self.read_keys(before).await?.urls().map(|(url, _)| url.to_owned()).collect(),
            None => Vec::new(),
        };
        let mut missed = Vec::new();
        for url in &inherited {
            if url == master.url() {
                continue;
            }
            let added = async { keys.add(&MasterKey::parse(url)?).await };
            if let Err(error) = added.await {
                missed.push(error);
                keys.set(url, Vec::new())?;
            }
        }
        keys.write(&*self.store).await?;
        let (is_encrypted, unlocked) = (OnceCell::from(true), OnceCell::from(Ok(self.unlocked(keys))));
        self.known().insert(chain.to_owned(), Arc::new(Chain { is_encrypted, unlocked }));
        Ok(missed)
    }

    /// Changes the keys of all chains that the master key opens. Nothing is written unless all of them can be changed.
    ///
    /// # Errors
    /// The key opens no chain, the change would leave a chain without a working key, or a file can't be written.
    #[boxed]
    pub async fn change_keys(&self, change: &KeyChange) -> Result<Rekeyed> {
        let (mut opened, mut passed_over) = (Vec::new(), Vec::new());
        let chains = chains_among(&self.store.list("").await?);
        // The newest chain comes first, because the next one inherits its keys.
        for (chain, is_encrypted) in chains.into_iter().rev() {
            let keys =
                if is_encrypted { self.read_keys(&chain).await } else { Err(self.not_encrypted(&chain)) };
            match keys {
                Ok(keys) => opened.push(keys),
                Err(error) if error.is_about_one_backup() => passed_over.push(error),
                Err(error) => return Err(error),
            }
        }
        if opened.is_empty() {
            return passed_over.into_iter().next().map_or(Ok(Rekeyed::default()), Err);
        }
        let mut changed = Vec::new();
        for mut keys in opened {
            match change {
                KeyChange::Add(added) => keys.add(added).await?,
                KeyChange::Drop(dropped) => {
                    if !keys.remove(dropped.url()) {
                        continue;
                    }
                    if !keys.has_working_key(self.key_for(keys.chain())?).await? {
                        let (name, url) = (self.full_name(keys.chain()), dropped.url().to_owned());
                        return Err(BackupError::LastKey { name, url });
                    }
                }
            }
            changed.push(keys);
        }
        if let (KeyChange::Drop(dropped), true) = (change, changed.is_empty()) {
            return Err(BackupError::UnknownKey { name: self.full_name(""), url: dropped.url().to_owned() });
        }
        for keys in &changed {
            keys.write(&*self.store).await?;
        }
        Ok(Rekeyed { changed: changed.len(), passed_over })
    }
}
