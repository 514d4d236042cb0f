//! A table, a log or a manifest that this crate reads or writes without RocksDB.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::{fmt, io};

use meridian_encryption::Counter;

use super::Keyring;
use super::header::{self, HEADER_BYTES, Header};

/// Both copies in the header of the named file are damaged.
#[derive(Debug)]
struct DamagedHeader(String);

impl fmt::Display for DamagedHeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is damaged in its header of encryption", self.0)
    }
}

impl std::error::Error for DamagedHeader {}

/// True if a [`StoredFile`] did not open because its header is damaged. Its contents are lost then.
pub(crate) fn is_damaged_header(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<DamagedHeader>())
}

/// Offsets and sizes are RocksDB's: they leave the header out. Without keys it is the file as it is.
pub(crate) struct StoredFile {
    file: File,
    cipher: Option<Counter>,
}

impl StoredFile {
    /// Makes a file, or empties one.
    pub(crate) fn create(path: &Path, keys: Option<&Keyring>) -> io::Result<StoredFile> {
        let file = File::create(path)?;
        let Some((header, cipher)) = keys.map(Keyring::new_file) else {
            return Ok(StoredFile { file, cipher: None });
        };
        file.write_all_at(&header.encode(), 0)?;
        Ok(StoredFile { file, cipher: Some(cipher) })
    }

    /// Makes a file with these contents, and syncs it.
    pub(crate) fn write(path: &Path, keys: Option<&Keyring>, contents: &[u8]) -> io::Result<()> {
        let file = StoredFile::create(path, keys)?;
        file.write_all_at(contents, 0)?;
        file.sync()
    }

    pub(crate) fn open(path: &Path, keys: Option<&Keyring>) -> io::Result<StoredFile> {
        StoredFile::of(File::open(path)?, path, keys)
    }

    /// Opens a file to be overwritten in place. Two versions of an offset give away their difference, so a patch must
    /// not put known bytes in the place of a row's.
    pub(crate) fn open_to_mend(path: &Path, keys: Option<&Keyring>) -> io::Result<StoredFile> {
        StoredFile::of(File::options().read(true).write(true).open(path)?, path, keys)
    }

    fn of(file: File, path: &Path, keys: Option<&Keyring>) -> io::Result<StoredFile> {
        let Some(keys) = keys else { return Ok(StoredFile { file, cipher: None }) };
        let has_contents = file.metadata()?.len() > HEADER_BYTES as u64;
        let Some(bytes) = header::read_bytes(&file)?.filter(|_| has_contents) else {
            // A crash has left the file empty. It has nothing to decrypt, so any cipher does.
            return Ok(StoredFile { file, cipher: Some(keys.new_file().1) });
        };
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let Some(header) = Header::decode(&bytes) else { return Err(io::Error::other(DamagedHeader(name))) };
        let unknown =
            || io::Error::new(io::ErrorKind::InvalidData, format!("{name} has an unknown data key"));
        Ok(StoredFile { file, cipher: Some(keys.cipher_of(&header).ok_or_else(unknown)?) })
    }

    /// The contents of a file.
    pub(crate) fn read(path: &Path, keys: Option<&Keyring>) -> io::Result<Vec<u8>> {
        let file = StoredFile::open(path, keys)?;
        let mut contents = vec![0; file.size()? as usize];
        file.read_exact_at(&mut contents, 0)?;
        Ok(contents)
    }

    /// Drops the contents beyond a length.
    pub(crate) fn cut(path: &Path, keys: Option<&Keyring>, length: u64) -> io::Result<()> {
        let stored = StoredFile::open_to_mend(path, keys)?;
        if stored.size()? > length { stored.file.set_len(stored.start() + length) } else { Ok(()) }
    }

    /// Writes the header of an encrypted file again from its sound copy. Returns `true` if a part of it was damaged.
    pub(crate) fn restore_header(path: &Path) -> io::Result<bool> {
        let Some(bytes) = header::read_bytes(&File::open(path)?)? else { return Ok(false) };
        let Some(sound) =
            Header::decode(&bytes).map(|header| header.encode()).filter(|sound| *sound != bytes)
        else {
            return Ok(false);
        };
        let file = File::options().write(true).open(path)?;
        file.write_all_at(&sound, 0)?;
        file.sync_data().map(|()| true)
    }

    fn start(&self) -> u64 {
        if self.cipher.is_some() { HEADER_BYTES as u64 } else { 0 }
    }

    pub(crate) fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len().saturating_sub(self.start()))
    }

    pub(crate) fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let at = self.start() + offset;
        self.file.read_exact_at(bytes, at)?;
        if let Some(cipher) = &self.cipher {
            cipher.apply(at, bytes);
        }
        Ok(())
    }

    pub(crate) fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let at = self.start() + offset;
        let Some(cipher) = &self.cipher else { return self.file.write_all_at(bytes, at) };
        let mut encrypted = bytes.to_vec();
        cipher.apply(at, &mut encrypted);
        self.file.write_all_at(&encrypted, at)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}
