//! Revocation lists. `ca.crl` may hold those of several authorities.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SerialNumber};
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::time::ASN1Time;

use crate::authority::LISTS;
use crate::certificate::{in_days, parse, read_bundle, since_epoch};
use crate::files::{self, Access, pem};
use crate::{Authority, Result, unusable};

const LABEL: &str = "X509 CRL";

/// The contents of `ca.crl`.
#[derive(Default)]
pub(crate) struct Lists {
    /// The serial numbers that this authority has revoked, with the time.
    pub(crate) revoked: BTreeMap<Vec<u8>, ASN1Time>,
    /// The lists of other authorities, in PEM.
    others: String,
}

impl Authority {
    /// A damaged file is an error, since a new list would admit the certificates that it has lost.
    pub(crate) fn lists(&self) -> Result<Lists> {
        let (path, mut lists) = (self.folder.join(LISTS), Lists::default());
        if path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(lists);
        }
        let file = std::fs::read(&path).map_err(|error| unusable(&path, error))?;
        for der in meridian_tls::pem::revocation_lists(&file).map_err(|error| unusable(&path, error))? {
            let (_, list) =
                x509_parser::parse_x509_crl(&der).map_err(|_| unusable(&path, "it is damaged"))?;
            if self.has_signed(list.tbs_cert_list.as_ref(), &list.signature_value.data) {
                let entries = list.iter_revoked_certificates();
                lists
                    .revoked
                    .extend(entries.map(|entry| (entry.serial().to_bytes_be(), entry.revocation_date)));
            } else if list.extensions().iter().any(|extension| self.is_named_by(extension)) {
                return Err(unusable(&path, "it is damaged"));
            } else {
                lists.others += &pem(LABEL, &der);
            }
        }
        Ok(lists)
    }

    /// True for an extension that names this authority's key as the signer. Other authorities may share its name.
    fn is_named_by(&self, extension: &X509Extension<'_>) -> bool {
        let ParsedExtension::AuthorityKeyIdentifier(signer) = extension.parsed_extension() else {
            return false;
        };
        signer.key_identifier.as_ref().is_some_and(|id| self.key_id.as_deref() == Some(id.0))
    }

    /// Adds certificates to the revocation list, and renews it, also in the machines' folders. Returns its path.
    ///
    /// # Errors
    /// This authority has not signed one of the certificates, or the list is damaged. Nothing is changed then.
    pub fn revoke(&self, certificates: &[PathBuf], days: u32) -> Result<PathBuf> {
        // Of two commands at once, the second would drop the entries of the first.
        let lock = std::fs::File::open(&self.folder).and_then(|folder| folder.lock().map(|()| folder));
        let _lock = lock.map_err(|error| unusable(&self.folder, error))?;
        let Lists { mut revoked, others } = self.lists()?;
        for path in certificates {
            for der in read_bundle(path)? {
                let certificate = parse(path, &der)?;
                if *certificate.public_key().subject_public_key.data == *self.issuer.key().public_key_raw() {
                    return Err(unusable(path, "an authority can't revoke itself: take it out of ca.crt"));
                }
                if !self.has_issued(&certificate) {
                    return Err(unusable(path, "it is no certificate that ca.key has signed"));
                }
                revoked.entry(certificate.serial.to_bytes_be()).or_insert_with(|| in_days(0));
            }
        }
        let entry = |(serial, time): (Vec<u8>, ASN1Time)| RevokedCertParams {
            serial_number: SerialNumber::from_slice(&serial),
            revocation_time: time.to_datetime(),
            reason_code: None,
            invalidity_date: None,
        };
        let parameters = CertificateRevocationListParams {
            this_update: in_days(-1).to_datetime(),
            next_update: in_days(days.into()).to_datetime(),
            crl_number: SerialNumber::from(since_epoch().as_nanos() as u64),
            issuing_distribution_point: None,
            revoked_certs: revoked.into_iter().map(entry).collect(),
            key_identifier_method: self.key_id.clone().map_or(KeyIdMethod::Sha256, KeyIdMethod::PreSpecified),
        };
        let (list, path) = (parameters.signed_by(&self.issuer)?, self.folder.join(LISTS));
        let (_, written) = x509_parser::parse_x509_crl(list.der()).map_err(|error| unusable(&path, error))?;
        self.check_name(written.issuer())?;
        files::replace(&path, (pem(LABEL, list.der()) + &others).as_bytes(), Access::Public)?;
        self.machines()?.iter().try_for_each(|machine| self.share_trust(machine))?;
        Ok(path)
    }
}
