//! The keys of a data folder, and the file that keeps them.
//!
//! ```text
//!   "MRDNKEY1" | master key's URL | wrapped node key | sealed data keys | CRC-32C of these | zeros up to 4 KiB
//! ```
//! Each of the three fields follows its length (4 bytes, little-endian). The file has this record twice, since all data
//! is lost with it. A data key is its time in nanoseconds (8) and its bytes (32); its number is its place, from 1.
//!
//! Invariant (K-3): a data key is durable before its first use, and is never removed. Each change replaces the file by
//! one rename.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use meridian_encryption::{Counter, Key, Zeroizing, random_bytes};
use meridian_types::Timestamp;
use parking_lot::{Mutex, RwLock};

use super::header::{Header, KeyId};

/// The name of the file in a node's data folder.
pub const KEYS: &str = "keys";
const UNFINISHED: &str = "keys.new";

const MAGIC: &[u8; 8] = b"MRDNKEY1";
const PAGE: usize = 4_096;
const DATA_KEY_BYTES: usize = 8 + Key::BYTES;

const SEALED_FOR: &[u8] = b"meridian data keys";
const DERIVED_FOR_CHECK: &[u8] = b"meridian data key check";
const DERIVED_FOR_FILE: &[u8] = b"meridian stored file";

/// The key that seals a node's data keys.
pub struct NodeKey {
    /// The key itself.
    pub key: Key,
    /// The same, as the master key has wrapped it.
    pub wrapped: Vec<u8>,
    /// The master key's URL.
    pub master: String,
}

#[derive(Clone)]
struct DataKey {
    id: KeyId,
    created: Timestamp,
    key: Key,
}

impl DataKey {
    fn new(place: usize, created: Timestamp, key: Key) -> DataKey {
        let check = *key.derive(&[], DERIVED_FOR_CHECK).expose().first_chunk::<8>().expect("a key is longer");
        DataKey { id: KeyId { number: place as u32 + 1, check }, created, key }
    }

    fn cipher(&self, salt: &[u8]) -> Counter {
        Counter::new(&self.key.derive(salt, DERIVED_FOR_FILE))
    }
}

/// The file of keys, before its node key is unwrapped.
pub struct LockedKeys {
    /// See [`NodeKey::master`].
    pub master: String,
    /// See [`NodeKey::wrapped`].
    pub wrapped: Vec<u8>,
    sealed: Vec<u8>,
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the file {KEYS} is damaged"))
}

fn take_field(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let (length, after) = rest.split_first_chunk::<4>()?;
    let (field, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *rest = after;
    Some(field.to_vec())
}

impl LockedKeys {
    /// Reads the file of a data folder. `None` if there is none.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if both of its copies are damaged.
    pub fn read(folder: &Path) -> io::Result<Option<LockedKeys>> {
        let bytes = match fs::read(folder.join(KEYS)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let found = LockedKeys::decode(&bytes).or_else(|| LockedKeys::decode(&bytes[bytes.len() / 2..]));
        found.map(Some).ok_or_else(damaged)
    }

    fn decode(copy: &[u8]) -> Option<LockedKeys> {
        let mut rest = copy.strip_prefix(MAGIC)?;
        let master = String::from_utf8(take_field(&mut rest)?).ok()?;
        let (wrapped, sealed) = (take_field(&mut rest)?, take_field(&mut rest)?);
        let sum = crc32c::crc32c(&copy[..copy.len() - rest.len()]);
        rest.starts_with(&sum.to_le_bytes()).then_some(LockedKeys { master, wrapped, sealed })
    }

    fn encode(&self) -> Vec<u8> {
        let mut copy = MAGIC.to_vec();
        for field in [self.master.as_bytes(), &self.wrapped[..], &self.sealed[..]] {
            copy.extend((field.len() as u32).to_le_bytes());
            copy.extend_from_slice(field);
        }
        copy.extend(crc32c::crc32c(&copy).to_le_bytes());
        copy.resize(copy.len().next_multiple_of(PAGE), 0);
        copy.repeat(2)
    }

    fn write(&self, folder: &Path) -> io::Result<()> {
        let unfinished = folder.join(UNFINISHED);
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
        file.write_all(&self.encode())?;
        file.sync_all()?;
        fs::rename(&unfinished, folder.join(KEYS))?;
        File::open(folder)?.sync_all()
    }

    /// Makes sure that the file is durable, and writes it again if one copy is damaged. A process that was killed after
    /// its rename has left keys that a loss of power could still take away.
    ///
    /// # Errors
    /// The folder can't be read or synced.
    pub fn secure(&self, folder: &Path) -> io::Result<()> {
        if fs::read(folder.join(KEYS))? != self.encode() {
            match self.write(folder) {
                Ok(()) => tracing::warn!("a part of the file {KEYS} was damaged, and is written again"),
                Err(error) => {
                    tracing::error!(%error, "a part of the file {KEYS} is damaged, and can't be mended")
                }
            }
        }
        File::open(folder)?.sync_all()
    }

    /// Opens the data keys with the unwrapped node key. It changes no file.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if that key has not sealed them.
    pub fn unlock(&self, folder: &Path, key: Key) -> io::Result<Keyring> {
        let plain = key.open(SEALED_FOR, &self.sealed).map_err(|_| damaged())?;
        let decode = |(place, record): (usize, &[u8])| {
            let (created, key) = record.split_first_chunk::<8>()?;
            Some(DataKey::new(
                place,
                Timestamp::from_nanos(u64::from_le_bytes(*created)),
                Key::from_bytes(key)?,
            ))
        };
        let keys: Option<Vec<DataKey>> = plain.chunks(DATA_KEY_BYTES).enumerate().map(decode).collect();
        let keys = keys.filter(|keys| !keys.is_empty()).ok_or_else(damaged)?;
        let node = NodeKey { key, wrapped: self.wrapped.clone(), master: self.master.clone() };
        Ok(Keyring { folder: folder.to_owned(), node: Mutex::new(node), keys: RwLock::new(keys) })
    }
}

/// The keys of a data folder, which all its engines share.
pub struct Keyring {
    folder: PathBuf,
    /// Held while the file is written.
    node: Mutex<NodeKey>,
    /// Never empty. The last one is active.
    keys: RwLock<Vec<DataKey>>,
}

impl Keyring {
    /// Writes the file of a new data folder, with the first data key.
    ///
    /// # Errors
    /// It can't be written.
    pub fn create(folder: &Path, node: NodeKey, now: Timestamp) -> io::Result<Keyring> {
        let keyring = Keyring { folder: folder.to_owned(), node: Mutex::new(node), keys: RwLock::default() };
        keyring.begin_key(now)?;
        Ok(keyring)
    }

    /// Adds a data key, which new files get from now on.
    ///
    /// # Errors
    /// The file can't be written. The active key stays then.
    pub fn begin_key(&self, now: Timestamp) -> io::Result<()> {
        self.add_key(&self.node.lock(), now)
    }

    /// Replaces the node key, and adds a data key that the old one has never sealed.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn replace_node_key(&self, new: NodeKey, now: Timestamp) -> io::Result<()> {
        let mut node = self.node.lock();
        self.add_key(&new, now)?;
        *node = new;
        Ok(())
    }

    /// Stores the present node key in a new wrapping, as by a newer version of its master key.
    ///
    /// # Errors
    /// `same` is another key, or the file can't be written.
    pub fn rewrap_node_key(&self, same: NodeKey) -> io::Result<()> {
        let mut node = self.node.lock();
        if same.key.expose() != node.key.expose() {
            return Err(damaged());
        }
        let keys = self.keys.read().clone();
        self.store(&same, keys)?;
        *node = same;
        Ok(())
    }

    fn add_key(&self, node: &NodeKey, now: Timestamp) -> io::Result<()> {
        let mut keys = self.keys.read().clone();
        keys.push(DataKey::new(keys.len(), now, Key::random()));
        self.store(node, keys)
    }

    fn store(&self, node: &NodeKey, keys: Vec<DataKey>) -> io::Result<()> {
        // A buffer that grew would leave copies that are not wiped.
        let mut plain = Zeroizing::new(Vec::<u8>::with_capacity(keys.len() * DATA_KEY_BYTES));
        for key in &keys {
            plain.extend_from_slice(&key.created.as_nanos().to_le_bytes());
            plain.extend_from_slice(key.key.expose());
        }
        let sealed = node.key.seal(SEALED_FOR, &plain);
        LockedKeys { master: node.master.clone(), wrapped: node.wrapped.clone(), sealed }
            .write(&self.folder)?;
        *self.keys.write() = keys;
        Ok(())
    }

    /// The number and the time of each data key. The last one is active.
    pub fn list(&self) -> Vec<(u32, Timestamp)> {
        self.keys.read().iter().map(|key| (key.id.number, key.created)).collect()
    }

    /// The number and the time of the key that new files get.
    pub fn active(&self) -> (u32, Timestamp) {
        let keys = self.keys.read();
        let key = keys.last().expect("a keyring has a key");
        (key.id.number, key.created)
    }

    pub(super) fn has(&self, id: KeyId) -> bool {
        self.keys.read().iter().any(|key| key.id == id)
    }

    /// The header and the cipher of a new file.
    pub(super) fn new_file(&self) -> (Header, Counter) {
        let keys = self.keys.read();
        let key = keys.last().expect("a keyring has a key");
        let header = Header { key: key.id, salt: random_bytes() };
        (header, key.cipher(&header.salt))
    }

    /// The cipher of a file; `None` if its key is not of this ring.
    pub(super) fn cipher_of(&self, header: &Header) -> Option<Counter> {
        self.keys.read().iter().find(|key| key.id == header.key).map(|key| key.cipher(&header.salt))
    }
}
