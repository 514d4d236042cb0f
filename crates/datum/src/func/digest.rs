//! Message digests and HMACs for SQL functions. Input is hashed in chunks, so a statement can be cancelled meanwhile.

use hmac::digest::block_api::BlockSizeUser;
use hmac::digest::{Digest, Output};
use hmac::{KeyInit, Mac, SimpleHmac};
use md5::Md5;
use sha1::Sha1;
use sha2::{Sha224, Sha256, Sha384, Sha512};

/// Bytes hashed between two ticks of the statement's budget.
const CHUNK_BYTES: usize = 4_096;
const TICKS_PER_BYTE: usize = 4;

/// A hash function that pgcrypto's `digest()` and `hmac()` select by name.
pub(super) struct Algorithm {
    pub(super) digest: fn(message: &[u8]) -> Vec<u8>,
    pub(super) hmac: fn(message: &[u8], key: &[u8]) -> Vec<u8>,
}

impl Algorithm {
    pub(super) fn named(name: &str) -> Option<Algorithm> {
        Some(match name.to_ascii_lowercase().as_str() {
            "md5" => Self::of::<Md5>(),
            "sha1" | "sha-1" => Self::of::<Sha1>(),
            "sha224" | "sha-224" | "sha2-224" => Self::of::<Sha224>(),
            "sha256" | "sha-256" | "sha2-256" => Self::of::<Sha256>(),
            "sha384" | "sha-384" | "sha2-384" => Self::of::<Sha384>(),
            "sha512" | "sha-512" | "sha2-512" => Self::of::<Sha512>(),
            _ => return None,
        })
    }

    fn of<D: Digest + BlockSizeUser>() -> Algorithm {
        Algorithm { digest: digest_with::<D>, hmac: hmac_with::<D> }
    }
}

pub(super) fn md5(message: &[u8]) -> [u8; 16] {
    hash::<Md5>(message).into()
}

pub(super) fn digest_with<D: Digest>(message: &[u8]) -> Vec<u8> {
    hash::<D>(message).to_vec()
}

fn hash<D: Digest>(message: &[u8]) -> Output<D> {
    let mut hasher = D::new();
    chunks(message).for_each(|chunk| hasher.update(chunk));
    hasher.finalize()
}

fn hmac_with<D: Digest + BlockSizeUser>(message: &[u8], key: &[u8]) -> Vec<u8> {
    // HMAC replaces a key longer than a block by its digest. The library would compute that without ticks.
    let hashed = (key.len() > D::block_size()).then(|| digest_with::<D>(key));
    let key = hashed.as_deref().unwrap_or(key);
    let mut mac = SimpleHmac::<D>::new_from_slice(key).expect("HMAC takes keys of any length");
    chunks(message).for_each(|chunk| mac.update(chunk));
    mac.finalize().into_bytes().to_vec()
}

fn chunks(message: &[u8]) -> impl Iterator<Item = &[u8]> {
    message.chunks(CHUNK_BYTES).inspect(|chunk| meridian_budget::tick(chunk.len() * TICKS_PER_BYTE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_of_the_standard() {
        let hex = |name: &str, message: &[u8]| -> String {
            (Algorithm::named(name).unwrap().digest)(message).iter().map(|b| format!("{b:02x}")).collect()
        };
        // The longest message that fits into two 64-byte blocks with its padding.
        let long = [b'a'; 119];
        assert_eq!(hex("sha1", b"abc"), "a9993e364706816aba3e25717850c26c9cd0d89d");
        assert_eq!(hex("sha1", &long), "ee971065aaa017e0632a8ca6c77bb3bf8b1dfc56");
        assert_eq!(hex("sha224", b"abc"), "23097d223405d8228642a477bda255b32aadbce4bda0b3f7e36c9da7");
        assert_eq!(hex("sha224", &long), "e000e6709d26667b631faa7fc1bd404eb4774003c5fb4f51a0184875");
        assert_eq!(hex("sha256", b"abc"), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert_eq!(hex("sha256", &long), "31eba51c313a5c08226adf18d4a359cfdfd8d2e816b13f4af952f7ea6584dcfb");
        assert_eq!(
            hex("sha384", b"abc"),
            "cb00753f45a35e8bb5a03d699ac65007272c32ab0eded1631a8b605a43ff5bed8086072ba1e7cc2358baeca134c825a7"
        );
        assert_eq!(
            hex("sha384", &long),
            "c2fbb1911d6889e3db556b482236ab82f3c736f00a22c088641a09fdbbca27e3f1e3b6235bad20aee1ca083c76ac590c"
        );
        assert_eq!(
            hex("sha512", b"abc"),
            "ddaf35a193617abacc417349ae20413112e6fa4e89a97ea20a9eeee64b55d39a2192992a274fc1a836ba3c23a3feebbd454d4423643ce80e2a9ac94fa54ca49f"
        );
        assert_eq!(
            hex("sha512", &long),
            "130396a75cb483f2eee8c56d8a668bb3d2641f5243212c0bee2bd33da096ad9eb8179fe18f9eaacf76e09fae9de4c3f14ba13341e345be05bf76c182cc3468cb"
        );
    }

    #[test]
    fn digests_of_the_rfc() {
        let hex = |m: &str| md5(m.as_bytes()).iter().map(|b| format!("{b:02x}")).collect::<String>();
        assert_eq!(hex(""), "d41d8cd98f00b204e9800998ecf8427e");
        assert_eq!(hex("message digest"), "f96b697d7cb7938d525a2f31aaf161d0");
        let long = "12345678901234567890123456789012345678901234567890123456789012345678901234567890";
        assert_eq!(hex(long), "57edf4a22be3c955ac49da2e2107b67a");
    }

    /// The answers are those of Python's `hashlib` and `hmac`.
    #[test]
    fn messages_of_several_chunks_and_keys_longer_than_a_block() {
        let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
        let message = [b'a'; 10_000];
        assert_eq!(hex(&md5(&message)), "0d0c9c4db6953fee9e03f528cafd7d3e");
        let hmac =
            |key_bytes| hex(&(Algorithm::named("SHA1").unwrap().hmac)(&message, &vec![b'k'; key_bytes]));
        assert_eq!(hmac(0), "fe40be821272020ae1f9bd479b6e73c43e8b56fc");
        assert_eq!(hmac(64), "9e6c618f231b670fb6854aa5a6a853caf1dd4366");
        assert_eq!(hmac(65), "b84384ee08579f94f72e2928b5a8116e8933b14c");
    }
}
