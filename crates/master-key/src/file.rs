//! A master key in a file: 64 hexadecimal digits.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use meridian_encryption::{Key, Zeroizing};

use crate::Failure;

/// Separates wrapped keys from other messages under the same key.
pub(crate) const CONTEXT: &[u8] = b"master key";

/// No more of a file with a secret is read.
const SECRET_BYTES_MAX: usize = 16 << 10;

/// Writes a new random key to a file that only its owner can read. The file is durable once this returns.
///
/// # Errors
/// Of the kind `AlreadyExists` if the name is taken: a key that is overwritten loses all data under it.
pub fn create_key_file(path: &Path) -> std::io::Result<()> {
    let mut text = Zeroizing::new(Vec::with_capacity(2 * Key::BYTES + 1));
    for &byte in Key::random().expose() {
        text.extend([byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]));
    }
    text.push(b'\n');
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let written = file.write_all(&text).and_then(|()| file.sync_all());
    written.and_then(|()| File::open(folder)?.sync_all()).inspect_err(|_| {
        // A part of a key is no key, and would be in the way of the next attempt.
        let _ = std::fs::remove_file(path);
    })
}

/// The content of a short file, without a byte order mark.
/// Only a regular file is opened, since a pipe or a device could block for ever.
pub(crate) async fn read_secret(path: &Path) -> std::io::Result<Zeroizing<Vec<u8>>> {
    let path = path.to_owned();
    let read = move || -> std::io::Result<Zeroizing<Vec<u8>>> {
        if !path.metadata()?.is_file() {
            return Err(std::io::Error::other("it is not a regular file"));
        }
        // With room to spare the vector never moves, which would leave a copy behind.
        let mut bytes = Zeroizing::new(Vec::with_capacity(2 * SECRET_BYTES_MAX));
        File::open(&path)?.take(SECRET_BYTES_MAX as u64).read_to_end(&mut bytes)?;
        match bytes[..] {
            [0xEF, 0xBB, 0xBF, ..] => drop(bytes.drain(..3)),
            [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] => {
                return Err(std::io::Error::other("it is in UTF-16: save it as ASCII"));
            }
            _ => {}
        }
        Ok(bytes)
    };
    tokio::task::spawn_blocking(read).await.map_err(std::io::Error::other)?
}

pub(crate) async fn read(path: &Path) -> Result<Key, Failure> {
    let text = read_secret(path).await.map_err(|error| Failure::Unusable(error.to_string()))?;
    let malformed = || Failure::Unusable("the file does not consist of 64 hexadecimal digits".to_owned());
    from_hex(text.trim_ascii()).ok_or_else(malformed)
}

fn from_hex(text: &[u8]) -> Option<Key> {
    if text.len() != 2 * Key::BYTES {
        return None;
    }
    let mut bytes = Zeroizing::new([0u8; Key::BYTES]);
    for (at, digit) in text.iter().enumerate() {
        bytes[at / 2] = (bytes[at / 2] << 4) | (char::from(*digit).to_digit(16)? as u8);
    }
    Key::from_bytes(bytes.as_slice())
}
