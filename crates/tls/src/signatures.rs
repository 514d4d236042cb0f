//! Keys and signatures of certificates that webpki does not read.

use tokio_rustls::rustls::crypto::ring;

/// `true` if a public key has signed a message, by any algorithm that handshakes accept.
pub fn has_signed(key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let algorithms = ring::default_provider().signature_verification_algorithms.all;
    algorithms.iter().any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
}

/// The key in a certificate of any version. webpki reads version 3 alone, and `openssl x509 -req` long made version 1.
pub(crate) struct PublicKey<'a> {
    /// `SubjectPublicKeyInfo`
    pub(crate) whole: &'a [u8],
    pub(crate) algorithm: &'a [u8],
    pub(crate) bits: &'a [u8],
}

impl<'a> PublicKey<'a> {
    pub(crate) fn of(certificate: &'a [u8]) -> Option<Self> {
        const VERSION_TAG: u8 = 0xa0;
        let (mut fields, _) = element(element(certificate)?.0)?;
        // The version, if there is one; the serial number, the algorithm, the issuer, the dates and the subject.
        for _ in 0..5 + usize::from(fields.first() == Some(&VERSION_TAG)) {
            fields = element(fields)?.1;
        }
        let (key, behind) = element(fields)?;
        let (algorithm, bits) = element(key)?;
        let bits = element(bits)?.0.strip_prefix(&[0])?;
        Some(PublicKey { whole: &fields[..fields.len() - behind.len()], algorithm, bits })
    }
}

/// The contents of the first element of some DER, and what comes behind it.
fn element(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let ([_tag, first], rest) = der.split_first_chunk::<2>()?;
    match *first {
        short @ 0..=0x7f => rest.split_at_checked(usize::from(short)),
        long @ 0x81..=0x83 => {
            let (digits, rest) = rest.split_at_checked(usize::from(long - 0x80))?;
            rest.split_at_checked(digits.iter().fold(0, |len, digit| len << 8 | usize::from(*digit)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_found_with_and_without_a_version() {
        let wrap = |contents: &[u8]| [&[0x30, 0x81, contents.len() as u8], contents].concat();
        let key = b"\x30\x08\x30\x01a\x03\x03\0bc";
        for version in [&b""[..], b"\xa0\x03\x02\x01\x02"] {
            let certificate =
                wrap(&wrap(&[version, b"\x02\x01\x07\x30\0\x30\0\x30\0\x30\0", key, b"\xa3\0"].concat()));
            let found = PublicKey::of(&certificate).unwrap();
            assert_eq!((found.whole, found.algorithm, found.bits), (&key[..], &b"a"[..], &b"bc"[..]));
            assert!((0..certificate.len()).all(|len| PublicKey::of(&certificate[..len]).is_none()));
        }
    }
}
