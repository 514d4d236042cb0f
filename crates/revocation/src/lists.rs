//! Certificate revocation lists (RFC 5280, section 5).
//!
//! A list belongs to the authority whose key has signed it. The name alone does not tell: the old and the new authority
//! of a rotation often share it, and so do those of two sites.

use std::collections::BTreeSet;

use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::{parse_x509_certificate, parse_x509_crl};

/// Why a file of lists is of no use.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// It is empty, cut off, or of another kind.
    #[error("it is no revocation list in PEM or DER form")]
    Malformed,
    /// A list names a trusted authority as its issuer, but that authority's key has not signed it.
    #[error("the list of \"{0}\" is not signed by the trusted authority of that name")]
    NotAuthentic(String),
}

#[derive(Debug)]
struct List {
    /// In DER.
    issuer: Vec<u8>,
    issuer_name: String,
    /// The public key of the trusted authority that has signed the list. `None` for the list of an intermediate
    /// authority, whose key is unknown here. Such a list applies by name, which can only refuse more.
    signer: Option<Vec<u8>>,
    serials: BTreeSet<Vec<u8>>,
    next_update: Option<i64>,
}

/// The lists of one file. An authority without a list has revoked nothing. An expired list still counts.
#[derive(Debug, Default)]
pub struct Lists(Vec<List>);

impl Lists {
    /// Reads any number of lists in PEM, or one in DER. `authorities` has the trusted authorities in PEM.
    ///
    /// # Errors
    /// Any part of the file is malformed or not authentic.
    pub fn parse(file: &[u8], authorities: &[u8]) -> Result<Lists, ListError> {
        let authorities: Vec<_> = CertificateDer::pem_slice_iter(authorities).flatten().collect();
        let sections = CertificateRevocationListDer::pem_slice_iter(file).collect::<Result<Vec<_>, _>>();
        let sections = sections.map_err(|_| ListError::Malformed)?;
        if sections.is_empty() {
            return Ok(Lists(vec![List::parse(file, &authorities)?]));
        }
        sections.iter().map(|der| List::parse(der, &authorities)).collect::<Result<_, _>>().map(Lists)
    }

    /// `true` if there is no list.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// When the first list expires, in seconds since 1970.
    pub fn next_update(&self) -> Option<i64> {
        self.0.iter().filter_map(|list| list.next_update).min()
    }

    /// The issuers of lists that are no trusted authority.
    pub fn unknown_issuers(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|list| list.signer.is_none()).map(|list| list.issuer_name.as_str())
    }

    /// `true` if any certificate of a chain is revoked. A certificate that can't be looked up counts as revoked.
    pub fn revoke(&self, chain: &[CertificateDer<'_>]) -> bool {
        !self.is_empty() && chain.iter().any(|certificate| self.has(certificate))
    }

    fn has(&self, der: &[u8]) -> bool {
        let Ok((_, certificate)) = parse_x509_certificate(der) else { return true };
        let body = &certificate.tbs_certificate;
        let is_from = |key: &Vec<u8>| has_signed(key, body.as_ref(), &certificate.signature_value.data);
        self.0.iter().any(|list| {
            list.issuer == body.issuer().as_raw()
                && list.serials.contains(significant(body.raw_serial()))
                && list.signer.as_ref().is_none_or(is_from)
        })
    }
}

impl List {
    fn parse(der: &[u8], authorities: &[CertificateDer<'_>]) -> Result<List, ListError> {
        let Ok(([], list)) = parse_x509_crl(der) else { return Err(ListError::Malformed) };
        let (issuer, issuer_name) = (list.issuer().as_raw(), list.issuer().to_string());
        let keys: Vec<Vec<u8>> = authorities.iter().filter_map(|der| key_of(der, issuer)).collect();
        let is_signer =
            |key: &&Vec<u8>| has_signed(key, list.tbs_cert_list.as_ref(), &list.signature_value.data);
        let signer = keys.iter().find(is_signer).cloned();
        if signer.is_none() && !keys.is_empty() {
            return Err(ListError::NotAuthentic(issuer_name));
        }
        let serials = list.iter_revoked_certificates().map(|entry| significant(entry.raw_serial()).to_vec());
        Ok(List {
            issuer: issuer.to_vec(),
            issuer_name,
            signer,
            serials: serials.collect(),
            next_update: list.next_update().map(|time| time.timestamp()),
        })
    }
}

/// The public key of a certificate, if it has this subject.
fn key_of(der: &[u8], subject: &[u8]) -> Option<Vec<u8>> {
    let (_, certificate) = parse_x509_certificate(der).ok()?;
    let body = &certificate.tbs_certificate;
    (body.subject().as_raw() == subject).then(|| body.public_key().subject_public_key.data.to_vec())
}

/// Tries the algorithms that handshakes accept.
fn has_signed(key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let algorithms = ring::default_provider().signature_verification_algorithms.all;
    algorithms.iter().any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
}

/// A serial number without leading zeros.
fn significant(serial: &[u8]) -> &[u8] {
    &serial[serial.iter().take_while(|byte| **byte == 0).count()..]
}
