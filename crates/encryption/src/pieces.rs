//! Authenticated encryption of a file in pieces, so that a part of it can be read alone.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::Key;

/// The bytes were changed, or were sealed with another key or for another place.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the bytes are not authentic")]
pub struct NotAuthentic;

/// AES-256-GCM under a key that serves one file. The nonce is the piece's number and a mark on the last piece, so pieces
/// can't be reordered, and the file can't be cut.
///
/// Invariant: a salt is used for one content. Two pieces under one salt and number give both away.
pub struct PieceCipher(LessSafeKey);

impl PieceCipher {
    /// The length of a file's salt.
    pub const SALT_BYTES: usize = 32;
    /// A sealed piece is longer by this tag.
    pub const TAG_BYTES: usize = 16;

    /// The cipher of one file. Its key depends on `context`, such as the file's name.
    pub fn new(key: &Key, salt: &[u8; PieceCipher::SALT_BYTES], context: &[u8]) -> PieceCipher {
        let own = key.derive(salt, &[b"meridian pieces ".as_slice(), context].concat());
        PieceCipher(LessSafeKey::new(
            UnboundKey::new(&AES_256_GCM, own.expose()).expect("a key has 256 bits"),
        ))
    }

    /// Encrypts a piece in place. `piece` is the plaintext, followed by room for the tag.
    ///
    /// # Panics
    /// There is no such room.
    pub fn seal(&self, number: u64, is_last: bool, piece: &mut [u8]) {
        let length = piece.len().checked_sub(PieceCipher::TAG_BYTES).expect("a piece has room for its tag");
        let (text, room) = piece.split_at_mut(length);
        let tag = self.0.seal_in_place_separate_tag(nonce(number, is_last), Aad::empty(), text);
        room.copy_from_slice(tag.expect("a piece is shorter than 64 GiB").as_ref());
    }

    /// Appends the plaintext of a piece to `out`.
    ///
    /// # Errors
    /// The piece is not the one that was sealed here. Nothing is appended.
    pub fn open(
        &self,
        number: u64,
        is_last: bool,
        sealed: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), NotAuthentic> {
        let start = out.len();
        out.extend_from_slice(sealed);
        let opened = self.0.open_in_place(nonce(number, is_last), Aad::empty(), &mut out[start..]);
        let length = opened.map(|plain| plain.len()).map_err(|_| NotAuthentic);
        out.truncate(start + length.unwrap_or(0));
        length.map(drop)
    }
}

fn nonce(number: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&number.to_be_bytes());
    nonce[NONCE_LEN - 1] = u8::from(is_last);
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_opens_only_at_its_place() {
        let cipher = PieceCipher::new(&Key::random(), &[7; 32], b"file");
        let (mut sealed, mut plain) = (b"piece".to_vec(), b"a ".to_vec());
        sealed.extend([0u8; PieceCipher::TAG_BYTES]);
        cipher.seal(3, false, &mut sealed);
        assert_eq!(cipher.open(2, false, &sealed, &mut plain), Err(NotAuthentic));
        assert_eq!(cipher.open(3, true, &sealed, &mut plain), Err(NotAuthentic));
        cipher.open(3, false, &sealed, &mut plain).unwrap();
        assert_eq!(plain, b"a piece");
    }
}
