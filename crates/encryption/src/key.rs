//! Secret keys.

use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use zeroize::Zeroizing;

use crate::{NotAuthentic, PieceCipher};

/// Bytes from the operating system's generator.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    fill(&mut bytes);
    bytes
}

fn fill(bytes: &mut [u8]) {
    SystemRandom::new().fill(bytes).expect("the operating system has random numbers");
}

/// A secret of 256 bits. It is wiped when it is dropped, and never printed.
#[derive(Clone)]
pub struct Key(Zeroizing<[u8; Key::BYTES]>);

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key")
    }
}

impl Key {
    /// The length of a key.
    pub const BYTES: usize = 32;

    fn zero() -> Key {
        Key(Zeroizing::new([0; Key::BYTES]))
    }

    /// A new key.
    pub fn random() -> Key {
        let mut key = Key::zero();
        fill(key.0.as_mut_slice());
        key
    }

    /// `None` unless there are exactly [`Key::BYTES`] bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Key> {
        (bytes.len() == Key::BYTES).then(|| {
            let mut key = Key::zero();
            key.0.copy_from_slice(bytes);
            key
        })
    }

    /// The secret itself, for a cipher or a key service.
    pub fn expose(&self) -> &[u8; Key::BYTES] {
        &self.0
    }

    /// Derives a key by HKDF-SHA256. Each salt and each purpose gives an independent one.
    pub fn derive(&self, salt: &[u8], purpose: &[u8]) -> Key {
        let extracted = Salt::new(HKDF_SHA256, salt).extract(self.expose());
        let info = [purpose];
        let mut key = Key::zero();
        let filled = extracted.expand(&info, HKDF_SHA256).and_then(|out| out.fill(key.0.as_mut_slice()));
        filled.expect("a key is as long as a digest");
        key
    }

    /// Encrypts a short message: a fresh salt, the ciphertext and its tag. It opens only with the same `context`.
    pub fn seal(&self, context: &[u8], plain: &[u8]) -> Vec<u8> {
        let salt = random_bytes::<{ PieceCipher::SALT_BYTES }>();
        let room = [0u8; PieceCipher::TAG_BYTES];
        let mut sealed = [salt.as_slice(), plain, room.as_slice()].concat();
        PieceCipher::new(self, &salt, context).seal(0, true, &mut sealed[PieceCipher::SALT_BYTES..]);
        sealed
    }

    /// Decrypts a result of [`Key::seal`].
    ///
    /// # Errors
    /// The key, the context or a byte differs.
    pub fn open(&self, context: &[u8], sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, NotAuthentic> {
        let (salt, piece) = sealed.split_first_chunk::<{ PieceCipher::SALT_BYTES }>().ok_or(NotAuthentic)?;
        let mut plain = Zeroizing::new(Vec::with_capacity(piece.len()));
        PieceCipher::new(self, salt, context).open(0, true, piece, &mut plain)?;
        Ok(plain)
    }

    /// Seals another key.
    pub fn wrap(&self, context: &[u8], other: &Key) -> Vec<u8> {
        self.seal(context, other.expose())
    }

    /// Opens a result of [`Key::wrap`].
    ///
    /// # Errors
    /// As for [`Key::open`].
    pub fn unwrap(&self, context: &[u8], wrapped: &[u8]) -> Result<Key, NotAuthentic> {
        Key::from_bytes(&self.open(context, wrapped)?).ok_or(NotAuthentic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_opens_only_unchanged_with_its_key_and_context() {
        let key = Key::random();
        let sealed = key.seal(b"here", b"secret");
        assert_eq!(key.open(b"here", &sealed).unwrap().as_slice(), b"secret");
        assert_ne!(sealed, key.seal(b"here", b"secret"), "each message has a salt of its own");
        assert!(key.open(b"there", &sealed).is_err());
        assert!(Key::random().open(b"here", &sealed).is_err());
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(key.open(b"here", &changed).is_err(), "{at}");
            assert!(key.open(b"here", &sealed[..at]).is_err(), "{at}");
        }
    }

    #[test]
    fn a_key_is_wrapped_and_never_printed() {
        let (outer, inner) = (Key::random(), Key::random());
        assert_eq!(outer.unwrap(b"", &outer.wrap(b"", &inner)).unwrap().expose(), inner.expose());
        assert!(outer.unwrap(b"", &outer.seal(b"", b"short")).is_err());
        assert_eq!(format!("{inner:?}"), "Key");
    }

    #[test]
    fn derived_keys_are_those_of_hkdf() {
        let derived = Key::from_bytes(&[1; 32]).unwrap().derive(b"salt", b"purpose");
        assert_eq!(derived.expose()[..8], [242, 230, 137, 227, 14, 44, 140, 179]);
    }
}
