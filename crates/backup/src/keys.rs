//! The file `keys` of an encrypted chain: the chain's random key, wrapped by each master key. Tags are frozen.
//!
//! ```text
//! file := "meridian backup keys, format 1\n"  message  seal  CRC-32C of all before it
//! ```
//! The seal authenticates the message and the chain's name under the chain's key. The checksum tells a damaged file from
//! a wrong master key.
//!
//! Invariant: the store is not trusted, so a [`ChainKeys`] exists only once a given key has authenticated its URLs.

use bytes::Bytes;
use meridian_encryption::{Key, PieceCipher};
use meridian_master_key::{KeyError, MasterKey};
use prost::Message;

use crate::{BackupError, Folder, Result};

/// The file's name within its chain.
pub(crate) const KEYS: &str = "keys";
const LINE: &[u8] = b"meridian backup keys, format 1\n";
const SEAL: usize = PieceCipher::SALT_BYTES + PieceCipher::TAG_BYTES;
/// A reader may have to try each key, by a request to its service.
pub(crate) const KEYS_MAX: usize = 16;

pub(crate) fn path_of(chain: &str) -> String {
    format!("{chain}/{KEYS}")
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Entry {
    /// The master key.
    #[prost(string, tag = "1")]
    url: String,
    /// Empty if the master key could not be reached when the chain began. The next chain tries it again.
    #[prost(bytes = "vec", tag = "2")]
    wrapped: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Record {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<Entry>,
    /// A key was dropped. Old copies of this file still open the chain with it, so no backup may be added.
    #[prost(bool, tag = "2")]
    is_closed: bool,
}

/// The key of a chain, and the master keys that open it.
#[derive(Clone, Debug)]
pub struct ChainKeys {
    chain: String,
    key: Key,
    record: Record,
}

fn seal_context(chain: &str, message: &[u8]) -> Vec<u8> {
    [path_of(chain).as_bytes(), b"\n".as_slice(), message].concat()
}

/// The message and the seal of a file whose checksum fits.
fn parts_of(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (covered, crc) = bytes.split_last_chunk::<4>()?;
    let rest = covered.strip_prefix(LINE).filter(|_| crc32c::crc32c(covered) == u32::from_le_bytes(*crc))?;
    Some(rest.split_at(rest.len().checked_sub(SEAL)?))
}

impl ChainKeys {
    /// The keys of a new chain, which no master key opens yet.
    pub(crate) fn new(chain: &str, key: Key) -> ChainKeys {
        ChainKeys { chain: chain.to_owned(), key, record: Record::default() }
    }

    /// Reads a chain's file, and opens it with a master key.
    pub(crate) async fn read(store: &dyn Folder, chain: &str, master: &MasterKey) -> Result<ChainKeys> {
        let path = path_of(chain);
        let bytes = store.get(&path).await?;
        let damaged =
            |what: &str| BackupError::Damaged { name: store.full_name(&path), what: what.to_owned() };
        let (message, seal) = parts_of(&bytes).ok_or_else(|| damaged("its checksum does not fit"))?;
        let record = Record::decode(message).ok().filter(|record| record.entries.len() <= KEYS_MAX);
        let record = record.ok_or_else(|| damaged("it is no list of keys"))?;
        let Some(key) = unwrap_any(&record, master).await? else {
            return Err(BackupError::WrongKey { name: store.full_name(chain), url: master.url().to_owned() });
        };
        if key.open(&seal_context(chain, message), seal).is_err() {
            return Err(damaged("it was changed, or belongs to another chain"));
        }
        Ok(ChainKeys { chain: chain.to_owned(), key, record })
    }

    /// Replaces the chain's file, at once.
    pub(crate) async fn write(&self, store: &dyn Folder) -> Result<()> {
        assert!(self.urls().any(|(_, opens)| opens), "a chain keeps a key that opens it");
        let message = self.record.encode_to_vec();
        let seal = self.key.seal(&seal_context(&self.chain, &message), b"");
        let mut bytes = [LINE, message.as_slice(), seal.as_slice()].concat();
        let crc = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        store.put(&path_of(&self.chain), Bytes::from(bytes)).await
    }

    pub(crate) fn chain(&self) -> &str {
        &self.chain
    }

    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    /// The URLs of the master keys, each with `false` if it was out of reach and does not open this chain.
    pub fn urls(&self) -> impl Iterator<Item = (&str, bool)> {
        self.record.entries.iter().map(|entry| (entry.url.as_str(), !entry.wrapped.is_empty()))
    }

    /// `true` after DROP KEY: the chain gets no further backup.
    pub fn is_closed(&self) -> bool {
        self.record.is_closed
    }

    /// Wraps the chain's key for a master key. A known URL is wrapped anew, by the key's current version.
    pub(crate) async fn add(&mut self, master: &MasterKey) -> Result<()> {
        let wrapped = master.wrap(&self.key).await?;
        let known = self.record.entries.iter().find(|entry| entry.url == master.url());
        if let Some(old) = known.map(|entry| entry.wrapped.clone()).filter(|old| !old.is_empty()) {
            match master.unwrap(&old).await {
                Ok(_) => {}
                Err(error @ KeyError::Silent { .. }) => return Err(error.into()),
                // The URL names another key now, so the old one is dropped.
                Err(_) => self.record.is_closed = true,
            }
        }
        self.set(master.url(), wrapped)
    }

    /// Notes a master key. An empty `wrapped` says that it is wanted, and was out of reach.
    pub(crate) fn set(&mut self, url: &str, wrapped: Vec<u8>) -> Result<()> {
        self.record.entries.retain(|entry| entry.url != url);
        if self.record.entries.len() == KEYS_MAX {
            return Err(BackupError::TooManyKeys { most: KEYS_MAX });
        }
        self.record.entries.push(Entry { url: url.to_owned(), wrapped });
        Ok(())
    }

    /// Removes a master key. Returns `false` if the chain has none with this URL.
    pub(crate) fn remove(&mut self, url: &str) -> bool {
        let Some(at) = self.record.entries.iter().position(|entry| entry.url == url) else { return false };
        let removed = self.record.entries.remove(at);
        self.record.is_closed |= !removed.wrapped.is_empty();
        true
    }

    /// `true` if `given`, or a key that the chain names, opens it on this node now.
    pub(crate) async fn has_working_key(&self, given: &MasterKey) -> Result<bool> {
        let mut masters = vec![given.clone()];
        masters.extend(self.urls().filter_map(|(url, _)| MasterKey::parse(url).ok()));
        let mut silence = None;
        for master in &masters {
            match unwrap_any(&self.record, master).await {
                Ok(Some(_)) => return Ok(true),
                Err(error @ KeyError::Silent { .. }) => silence = Some(error),
                Ok(None) | Err(_) => {}
            }
        }
        silence.map_or(Ok(false), |error| Err(error.into()))
    }
}

/// The chain's key, if `master` has wrapped it. All entries are tried, since a key may have moved to another URL.
async fn unwrap_any(record: &Record, master: &MasterKey) -> Result<Option<Key>, KeyError> {
    let mut entries: Vec<&Entry> = record.entries.iter().filter(|entry| !entry.wrapped.is_empty()).collect();
    entries.sort_by_key(|entry| entry.url != master.url());
    let mut refusal = None;
    for entry in entries {
        match master.unwrap(&entry.wrapped).await {
            Ok(key) => return Ok(Some(key)),
            Err(KeyError::Wrong { .. }) => {}
            // A service may refuse another key's ciphertext as forbidden, and still open a later entry.
            Err(error @ KeyError::Unusable { .. }) => refusal = refusal.or(Some(error)),
            Err(error) => return Err(error),
        }
    }
    refusal.map_or(Ok(None), Err)
}
