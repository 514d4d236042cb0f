//! Verifies a server as libpq and libldap do.
//!
//! webpki decides first. Three kinds of certificate that `openssl` makes by default are accepted beyond that: one that
//! is itself trusted, one of version 1 from a trusted authority, and one that names its host only in CN.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{
    WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring, verify_tls13_signature_with_raw_key};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};
use x509_parser::prelude::{GeneralName, X509Certificate, X509Version};

use crate::names::text_of;
use crate::pem;
use crate::signatures::{PublicKey, has_signed};

/// Where systems keep the certificates that they trust.
const ROOTS: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Checks {
    Nothing,
    Signer,
    SignerAndName,
}

/// The servers that a client accepts.
#[derive(Debug)]
pub struct Trust {
    provider: Arc<CryptoProvider>,
    roots: RootCertStore,
    /// The certificates of `roots`. A server may show one of these as its own.
    known: Vec<CertificateDer<'static>>,
    checks: Checks,
}

impl Trust {
    fn new(known: Vec<CertificateDer<'static>>, checks: Checks) -> Trust {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(known.iter().cloned());
        Trust { provider: Arc::new(ring::default_provider()), roots, known, checks }
    }

    /// Trusts only the certificates of a PEM file.
    ///
    /// # Errors
    /// The file can't be read, is damaged, or has no certificate.
    pub fn of_file(path: &Path) -> io::Result<Trust> {
        let trust = Trust::new(pem::read_certificates(path)?, Checks::SignerAndName);
        if trust.roots.is_empty() {
            return Err(io::Error::other("there is no certificate in PEM form in it"));
        }
        Ok(trust)
    }

    /// Trusts `SSL_CERT_FILE` or else the system's bundle, and the files in `SSL_CERT_DIR`. A bad file adds nothing.
    pub fn of_system() -> Trust {
        let usual = || ROOTS.iter().map(PathBuf::from).find(|path| path.exists());
        let bundle = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from).or_else(usual);
        let folders = std::env::var_os("SSL_CERT_DIR").unwrap_or_default();
        let entries = std::env::split_paths(&folders).flat_map(std::fs::read_dir).flatten().flatten();
        let files = entries.map(|entry| entry.path()).chain(bundle);
        let known = files.flat_map(|file| pem::read_certificates(&file).unwrap_or_default()).collect();
        Trust::new(known, Checks::SignerAndName)
    }

    /// Accepts any server, as `sslmode=require` does.
    pub fn any_server() -> Trust {
        Trust::new(Vec::new(), Checks::Nothing)
    }

    /// Accepts a certificate for any host, as `sslmode=verify-ca` does.
    pub fn with_any_name(self) -> Trust {
        Trust { checks: Checks::Signer, ..self }
    }

    /// The configuration of a client, but for its own certificate.
    pub fn builder(self) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        let builder =
            ClientConfig::builder_with_provider(self.provider.clone()).with_safe_default_protocol_versions();
        builder
            .expect("ring speaks all versions of TLS")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self))
    }

    /// The configuration of a client that shows no certificate.
    pub fn client(self) -> Arc<ClientConfig> {
        Arc::new(self.builder().with_no_client_auth())
    }

    fn check_signer(
        &self,
        der: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let algorithms = self.provider.signature_verification_algorithms.all;
        let verified = ParsedCertificate::try_from(der).and_then(|own| {
            verify_server_cert_signed_by_trust_anchor(&own, &self.roots, chain, now, algorithms)
        });
        // This is webpki's error for version 1, and for an authority that acts as a server.
        let (Err(Error::InvalidCertificate(CertificateError::Other(_))), Some(own)) = (&verified, parse(der))
        else {
            return verified;
        };
        let is_signer = |authority: X509Certificate<'_>| {
            let key = &authority.public_key().subject_public_key.data;
            authority.subject().as_raw() == own.issuer().as_raw()
                && !has_constraints(&authority)
                && has_signed(key, own.tbs_certificate.as_ref(), &own.signature_value.data)
        };
        let is_trusted = self.known.iter().any(|known| known[..] == der[..])
            || own.version() == X509Version::V1
                && self.known.iter().filter_map(|known| parse(known)).any(is_signer);
        match now.as_secs() as i64 {
            _ if !is_trusted => verified,
            now if now < own.validity().not_before.timestamp() => Err(CertificateError::NotValidYet.into()),
            now if now > own.validity().not_after.timestamp() => Err(CertificateError::Expired.into()),
            _ => Ok(()),
        }
    }

    fn check_name(
        &self,
        der: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
    ) -> Result<(), Error> {
        let error = match ParsedCertificate::try_from(der).map(|own| verify_server_name(&own, name)) {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error,
            Err(_) => CertificateError::NotValidForName.into(),
        };
        let shown: Option<Vec<_>> =
            std::iter::once(parse(der)).chain(chain.iter().map(|der| parse(der))).collect();
        let Some(shown) = shown else { return Err(error) };
        // webpki applies an authority's name constraints only to alternative names, so CN would escape them.
        let is_constrained = shown.iter().any(has_constraints)
            || self.known.iter().filter_map(|known| parse(known)).any(|known| {
                has_constraints(&known)
                    && shown.iter().any(|one| one.issuer().as_raw() == known.subject().as_raw())
            });
        if !is_constrained && has_common_name(&shown[0], name) { Ok(()) } else { Err(error) }
    }
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    x509_parser::parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

/// When a certificate in DER ends, in seconds since 1970.
pub fn not_after(der: &[u8]) -> Option<i64> {
    parse(der).map(|certificate| certificate.validity().not_after.timestamp())
}

fn has_constraints(authority: &X509Certificate<'_>) -> bool {
    !matches!(authority.name_constraints(), Ok(None))
}

/// CN counts only in a certificate that has no alternative name of a host (RFC 6125, section 6.4.4).
fn has_common_name(certificate: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    let Ok(alternatives) = certificate.subject_alternative_name() else { return false };
    let is_host =
        |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_));
    if alternatives.is_some_and(|names| names.value.general_names.iter().any(is_host)) {
        return false;
    }
    let Some(common) = certificate.subject().iter_common_name().next().and_then(text_of) else {
        return false;
    };
    let host = name.to_str();
    match (common.strip_prefix("*."), name) {
        (Some(domain), ServerName::DnsName(_)) => {
            host.split_once('.').is_some_and(|(_, own)| own.eq_ignore_ascii_case(domain))
        }
        _ => common.eq_ignore_ascii_case(&host),
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.checks != Checks::Nothing {
            self.check_signer(certificate, chain, now)?;
        }
        if self.checks == Checks::SignerAndName {
            self.check_name(certificate, chain, name)?;
        }
        Ok(ServerCertVerified::assertion())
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
