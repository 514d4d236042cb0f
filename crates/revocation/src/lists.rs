//! Certificate revocation lists (RFC 5280, section 5).
//!
//! A list belongs to the authority whose key has signed it. The name alone does not tell: the old and the new authority
//! of a rotation often share it, and so do those of two sites.

use std::collections::BTreeSet;

use meridian_tls::{has_signed, pem, text_of};
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};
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
    /// The authorities that would have signed the lists can't be read.
    #[error("a file of authorities is of no use: {0}")]
    Authorities(pem::PemError),
}

/// The types and values of a name's attributes, without their order, string types, case and repeated blanks. Some tools
/// encode an authority's name anew for its list, which must not leave that list without effect (RFC 5280, section 7.1).
#[derive(Debug, PartialEq, Eq)]
struct Name(BTreeSet<(String, String)>);

impl Name {
    fn of(name: &X509Name<'_>) -> Name {
        let plain = |attribute: &AttributeTypeAndValue<'_>| {
            let text = text_of(attribute)
                .unwrap_or_else(|| String::from_utf8_lossy(attribute.as_slice()).into_owned());
            let text = text.to_lowercase();
            (attribute.attr_type().to_id_string(), text.split_whitespace().collect::<Vec<_>>().join(" "))
        };
        Name(name.iter_attributes().map(plain).collect())
    }
}

#[derive(Debug)]
struct List {
    issuer: Name,
    issuer_name: String,
    /// The public key of the trusted authority that has signed the list. `None` for the list of an intermediate
    /// authority, whose key is unknown here. Such a list applies by name, which can only refuse more.
    signer: Option<Vec<u8>>,
    serials: BTreeSet<Vec<u8>>,
    next_update: Option<i64>,
}

/// The lists of one file. An authority without a list has revoked nothing. An expired list still counts.
#[derive(Debug, Default)]
pub struct Lists {
    lists: Vec<List>,
    /// Trusted authorities that are revoked. A handshake ends its chain at any trusted one, so peers omit them.
    revoked_authorities: Vec<CertificateDer<'static>>,
}

impl Lists {
    /// Reads any number of lists in PEM, or one in DER. `authorities` has the trusted authorities in PEM.
    ///
    /// # Errors
    /// Any part of the file is malformed or not authentic.
    pub fn parse(file: &[u8], authorities: &[u8]) -> Result<Lists, ListError> {
        let mut authorities = pem::certificates(authorities).map_err(ListError::Authorities)?;
        let sections = pem::revocation_lists(file).map_err(|_| ListError::Malformed)?;
        let lists = sections.iter().map(|der| List::parse(der, &authorities)).collect::<Result<_, _>>()?;
        let mut all = Lists { lists, revoked_authorities: Vec::new() };
        // A revoked authority takes those below it along, in whichever order the file has them.
        while let Some(at) = authorities.iter().position(|authority| all.has(authority)) {
            all.revoked_authorities.push(authorities.swap_remove(at));
        }
        Ok(all)
    }

    /// `true` if there is no list.
    pub fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }

    /// When the first list expires, in seconds since 1970.
    pub fn next_update(&self) -> Option<i64> {
        self.lists.iter().filter_map(|list| list.next_update).min()
    }

    /// The issuers of lists that are no trusted authority.
    pub fn unknown_issuers(&self) -> impl Iterator<Item = &str> {
        self.lists.iter().filter(|list| list.signer.is_none()).map(|list| list.issuer_name.as_str())
    }

    /// `true` if any certificate of a chain is revoked. A certificate that can't be looked up counts as revoked.
    pub fn revoke(&self, chain: &[CertificateDer<'_>]) -> bool {
        !self.is_empty() && chain.iter().any(|certificate| self.has(certificate))
    }

    fn has(&self, der: &[u8]) -> bool {
        let Ok((_, certificate)) = parse_x509_certificate(der) else { return true };
        let body = &certificate.tbs_certificate;
        let is_from = |key: &Vec<u8>| has_signed(key, body.as_ref(), &certificate.signature_value.data);
        let issuer = Name::of(body.issuer());
        let mut revoked_keys = self.revoked_authorities.iter().filter_map(|der| key_of(der, &issuer));
        revoked_keys.any(|key| is_from(&key))
            || self.lists.iter().any(|list| {
                list.issuer == issuer
                    && list.serials.contains(significant(body.raw_serial()))
                    && list.signer.as_ref().is_none_or(is_from)
            })
    }
}

impl List {
    fn parse(der: &[u8], authorities: &[CertificateDer<'_>]) -> Result<List, ListError> {
        let Ok(([], list)) = parse_x509_crl(der) else { return Err(ListError::Malformed) };
        let (issuer, issuer_name) = (Name::of(list.issuer()), list.issuer().to_string());
        let keys: Vec<Vec<u8>> = authorities.iter().filter_map(|der| key_of(der, &issuer)).collect();
        let is_signer =
            |key: &&Vec<u8>| has_signed(key, list.tbs_cert_list.as_ref(), &list.signature_value.data);
        let signer = keys.iter().find(is_signer).cloned();
        if signer.is_none() && !keys.is_empty() {
            return Err(ListError::NotAuthentic(issuer_name));
        }
        let serials = list.iter_revoked_certificates().map(|entry| significant(entry.raw_serial()).to_vec());
        Ok(List {
            issuer,
            issuer_name,
            signer,
            serials: serials.collect(),
            next_update: list.next_update().map(|time| time.timestamp()),
        })
    }
}

/// The public key of a certificate, if it has this subject.
fn key_of(der: &[u8], subject: &Name) -> Option<Vec<u8>> {
    let (_, certificate) = parse_x509_certificate(der).ok()?;
    let body = &certificate.tbs_certificate;
    (Name::of(body.subject()) == *subject).then(|| body.public_key().subject_public_key.data.to_vec())
}

/// A serial number without leading zeros.
fn significant(serial: &[u8]) -> &[u8] {
    &serial[serial.iter().take_while(|byte| **byte == 0).count()..]
}
