//! Encryption, and what is asked of a server's certificate.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring, verify_tls13_signature_with_raw_key};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use crate::target::{Target, TlsMode};

/// Accepts a server by what the user has asked for.
#[derive(Debug)]
struct Verifier {
    provider: Arc<CryptoProvider>,
    /// Vouches for servers, where somebody has to.
    authorities: Option<Arc<WebPkiServerVerifier>>,
    /// The certificates of the authorities. A server may show one of these as its own.
    known: Vec<CertificateDer<'static>>,
    checks_name: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(authorities) = &self.authorities else { return Ok(ServerCertVerified::assertion()) };
        match authorities.verify_server_cert(certificate, chain, name, response, now) {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if !self.checks_name => Ok(ServerCertVerified::assertion()),
            // A certificate that has signed itself is an authority's, which webpki refuses of a server after a look at its dates.
            Err(Error::InvalidCertificate(CertificateError::Other(_)))
                if self.known.iter().any(|known| known[..] == certificate[..]) =>
            {
                if self.checks_name {
                    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                }
                Ok(ServerCertVerified::assertion())
            }
            Ok(verified) if self.checks_name => {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name).map(|()| verified)
            }
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = PublicKey::of(certificate).ok_or(CertificateError::BadEncoding)?;
        let schemes = self.provider.signature_verification_algorithms.mapping.iter();
        let mut algorithms =
            schemes.filter(|(scheme, _)| *scheme == signature.scheme).flat_map(|(_, all)| *all);
        let is_signed = algorithms.any(|algorithm| {
            *algorithm.public_key_alg_id() == *key.algorithm
                && algorithm.verify_signature(key.bits, message, signature.signature()).is_ok()
        });
        if is_signed {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        let key = PublicKey::of(certificate).ok_or(CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &key.whole.into(), signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// The key in a certificate of any version. webpki reads version 3 alone, and `openssl x509 -req` long made version 1.
struct PublicKey<'a> {
    /// `SubjectPublicKeyInfo`
    whole: &'a [u8],
    algorithm: &'a [u8],
    bits: &'a [u8],
}

impl<'a> PublicKey<'a> {
    fn of(certificate: &'a [u8]) -> Option<Self> {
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

fn verifier(target: &Target) -> io::Result<Verifier> {
    let provider = Arc::new(ring::default_provider());
    let checks_name = target.tls == TlsMode::VerifyFull;
    let must_know = checks_name || target.tls == TlsMode::VerifyCa;
    let mut known = Vec::new();
    let authorities = match &target.authorities {
        None if must_know => {
            let message = "sslrootcert has to name a file of authorities where sslmode verifies the server";
            return Err(io::Error::other(message));
        }
        // As in PostgreSQL, a file of authorities alone is enough to ask them.
        Some(file) if target.tls != TlsMode::Prefer => {
            let mut roots = RootCertStore::empty();
            for authority in CertificateDer::pem_file_iter(file).map_err(io::Error::other)? {
                let authority = authority.map_err(io::Error::other)?;
                roots.add(authority.clone()).map_err(io::Error::other)?;
                known.push(authority);
            }
            let built =
                WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
            Some(built.map_err(io::Error::other)?)
        }
        _ => None,
    };
    Ok(Verifier { provider, authorities, known, checks_name })
}

/// Shakes hands with a server that has agreed to.
///
/// # Errors
/// A file of the target can't be read, or the server is not accepted.
pub async fn encrypt<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    host: &str,
    target: &Target,
) -> io::Result<TlsStream<S>> {
    let verifier = verifier(target)?;
    let config = ClientConfig::builder_with_provider(verifier.provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let config = match &target.identity {
        None => config.with_no_client_auth(),
        Some((certificate, key)) => {
            let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
            let key = PrivateKeyDer::from_pem_file(key).map_err(io::Error::other)?;
            config.with_client_auth_cert(chain.map_err(io::Error::other)?, key).map_err(io::Error::other)?
        }
    };
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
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
