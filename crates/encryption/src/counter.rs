//! AES-256 in counter mode, for files that are read at any offset.

use aes::Aes256Enc;
use ctr::cipher::{InnerIvInit, KeyInit, StreamCipher, StreamCipherSeek};
use ctr::{Ctr64BE, CtrCore};

use crate::Key;

/// The key stream of one file. It hides bytes, and does not detect changes.
///
/// The counter starts at zero, so each file needs a key of its own, and no offset may get two different contents.
pub struct Counter(Aes256Enc);

impl std::fmt::Debug for Counter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Counter")
    }
}

impl Counter {
    /// The stream of this key.
    pub fn new(key: &Key) -> Counter {
        Counter(Aes256Enc::new_from_slice(key.expose()).expect("a key has 256 bits"))
    }

    /// Encrypts or decrypts the bytes that lie at `offset`.
    // Inlined, the generic code would be compiled with the optimisation of the caller's crate.
    #[inline(never)]
    pub fn apply(&self, offset: u64, bytes: &mut [u8]) {
        let core = CtrCore::<&Aes256Enc, ctr::flavors::Ctr64BE>::inner_iv_init(&self.0, &[0u8; 16].into());
        let mut stream = Ctr64BE::<&Aes256Enc>::from_core(core);
        stream.seek(offset);
        stream.apply_keystream(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stream_is_that_of_openssl() {
        let mut bytes = [0u8; 8];
        Counter::new(&Key::from_bytes(&[1; 32]).unwrap()).apply(4_108, &mut bytes);
        assert_eq!(bytes, [111, 41, 103, 33, 13, 213, 197, 119]);
    }

    #[test]
    fn any_part_is_decrypted_by_itself() {
        let cipher = Counter::new(&Key::random());
        let plain: Vec<u8> = (0..3_000u32).map(|at| at as u8).collect();
        let mut encrypted = plain.clone();
        cipher.apply(0, &mut encrypted);
        assert_ne!(encrypted, plain);
        for (start, end) in [(0, 0), (0, 1), (15, 17), (16, 32), (7, 2_999), (2_990, 3_000)] {
            let mut part = encrypted[start..end].to_vec();
            cipher.apply(start as u64, &mut part);
            assert_eq!(part, plain[start..end]);
        }
    }
}
