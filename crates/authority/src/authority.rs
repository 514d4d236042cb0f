//! The authority's key, and the certificates that it signs.

use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, IsCa, Issuer, KeyIdMethod,
    KeyPair, KeyUsagePurpose,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::extensions::ParsedExtension;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Name;

use crate::certificate::{in_days, parameters, parse, read_first};
use crate::files::{self, Access, REPLACED, named, pem};
use crate::{AUTHORITY_DAYS, Holder, Result, unusable};

pub(crate) const CERTIFICATE: &str = "ca.crt";
pub(crate) const LISTS: &str = "ca.crl";
const KEY: &str = "ca.key";

/// An authority whose key is at hand.
pub struct Authority {
    pub(crate) folder: PathBuf,
    pub(crate) issuer: Issuer<'static, KeyPair>,
    /// The identifier that its certificate gives its key, if any.
    pub(crate) key_id: Option<Vec<u8>>,
    /// Its name in DER.
    subject: Vec<u8>,
    /// The end of its certificate.
    end: ASN1Time,
}

impl Authority {
    /// Makes a new authority in a folder. Returns it, and the path of its certificate.
    ///
    /// # Errors
    /// The folder has an authority already, or can't be written.
    pub fn create(folder: &Path, days: u32) -> Result<(Authority, PathBuf)> {
        let (key_path, path) = (folder.join(KEY), folder.join(CERTIFICATE));
        if let Some(path) = [&key_path, &path].into_iter().find(|path| path.symlink_metadata().is_ok()) {
            return Err(unusable(path, "it exists, and stays: make a new authority in another folder"));
        }
        let (key, mut parameters) = (new_key()?, parameters("Meridian authority", Vec::new(), days)?);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = parameters.self_signed(&key)?;
        files::make_folder(folder)?;
        files::create(&key_path, pem("PRIVATE KEY", key.serialized_der()).as_bytes(), Access::Private)?;
        files::create(&path, pem("CERTIFICATE", certificate.der()).as_bytes(), Access::Public)?;
        Ok((Authority::open(folder)?, path))
    }

    /// Opens the authority of a folder, which other tools may have made.
    ///
    /// # Errors
    /// `ca.key` is missing, is of an unknown kind, or belongs to no certificate of `ca.crt`.
    pub fn open(folder: &Path) -> Result<Authority> {
        let (key_path, path) = (folder.join(KEY), folder.join(CERTIFICATE));
        if !key_path.exists() {
            return Err(unusable(
                &key_path,
                "it is missing: name the authority's folder, or run `meridian cert ca`",
            ));
        }
        let key = meridian_tls::pem::read_key(&key_path).map_err(|error| unusable(&key_path, error))?;
        let key = KeyPair::try_from(&key).map_err(|_| {
            unusable(&key_path, "it is no key of RSA, Ed25519, P-256 or P-384 in the form PKCS #8")
        })?;
        let all = meridian_tls::pem::read_certificates(&path).map_err(|error| unusable(&path, error))?;
        let mut own = all.iter().map(|der| parse(&path, der)).collect::<Result<Vec<_>>>()?;
        own.retain(|certificate| *certificate.public_key().subject_public_key.data == *key.public_key_raw());
        // Other tools can prolong an authority by a second certificate for its key.
        let Some(certificate) = own.iter().max_by_key(|certificate| certificate.validity().not_after) else {
            return Err(unusable(&key_path, "it belongs to no authority of ca.crt"));
        };
        let (key_id, mut parameters) = (key_id(certificate), CertificateParams::default());
        parameters.distinguished_name = distinguished_name(certificate.subject()).unwrap_or_default();
        parameters.key_identifier_method =
            key_id.clone().map_or(KeyIdMethod::Sha256, KeyIdMethod::PreSpecified);
        Ok(Authority {
            folder: folder.to_owned(),
            issuer: Issuer::new(parameters, key),
            key_id,
            subject: certificate.subject().as_raw().to_vec(),
            end: certificate.validity().not_after,
        })
    }

    /// An expired authority issues nothing. It still revokes, because nodes do not check the dates of a trusted one.
    ///
    /// # Errors
    /// The authority has expired.
    pub fn check_expiry(&self) -> Result<()> {
        if in_days(0).timestamp() < self.end.timestamp() {
            return Ok(());
        }
        let detail = format!(
            "the authority expired on {}, so SQL clients refuse all that it signs: make a new one in another folder",
            self.end.to_datetime().date()
        );
        Err(unusable(&self.folder.join(CERTIFICATE), detail))
    }

    /// Makes all that a cluster needs and the folder lacks: the authority, the operator's certificate, and a folder for
    /// each machine, under its first name. Returns the new certificates.
    ///
    /// # Errors
    /// A name is of no use or is that of a revoked machine, and then nothing is written. The authority has expired, or a
    /// file can't be written.
    pub fn equip(folder: &Path, machines: &[Vec<String>], days: u32) -> Result<Vec<PathBuf>> {
        machines.iter().try_for_each(|hosts| Holder::Node(hosts.clone()).check())?;
        let (authority, mut made) = if folder.join(CERTIFICATE).exists() {
            (Authority::open(folder)?, Vec::new())
        } else {
            Authority::create(folder, AUTHORITY_DAYS).map(|(authority, path)| (authority, vec![path]))?
        };
        authority.refuse_revoked(machines)?;
        let operator = Holder::Client("root".to_owned());
        if !named(folder, &operator.stem(), "crt").exists() {
            made.push(authority.issue(&operator, days)?);
        }
        for hosts in machines {
            let (own, node) = (folder.join(&hosts[0]), Holder::Node(hosts.clone()));
            if !crate::hosts_of(&named(&own, &node.stem(), "crt")).is_ok_and(|known| known == *hosts) {
                made.push(authority.issue_into(&own, &node, days)?);
            }
            authority.share_trust(&own)?;
        }
        Ok(made)
    }

    /// A machine's folder goes by the name that once came first, so each of its present names is looked up.
    fn refuse_revoked(&self, machines: &[Vec<String>]) -> Result<()> {
        let revoked = self.lists()?.revoked;
        for host in machines.iter().flatten() {
            let path = self.folder.join(host).join("node.crt");
            let Ok(der) = read_first(&path) else { continue };
            if parse(&path, &der).is_ok_and(|node| revoked.contains_key(&node.serial.to_bytes_be())) {
                let detail = "it is revoked: leave this machine out, or remove its folder to admit it again";
                return Err(unusable(&path, detail));
            }
        }
        Ok(())
    }

    /// Copies the trusted authorities and their revocation lists into a machine's folder.
    pub(crate) fn share_trust(&self, machine: &Path) -> Result<()> {
        for name in [CERTIFICATE, LISTS] {
            let path = self.folder.join(name);
            if path.exists() {
                let contents = std::fs::read(&path).map_err(|error| unusable(&path, error))?;
                files::replace(&machine.join(name), &contents, Access::Public)?;
            }
        }
        Ok(())
    }

    /// Writes a new key and its certificate into the authority's folder. Returns the certificate's path.
    ///
    /// # Errors
    /// The authority has expired, the holder's name is of no use, or a file can't be written.
    pub fn issue(&self, holder: &Holder, days: u32) -> Result<PathBuf> {
        self.issue_into(&self.folder, holder, days)
    }

    pub(crate) fn issue_into(&self, folder: &Path, holder: &Holder, days: u32) -> Result<PathBuf> {
        self.check_expiry()?;
        let (key, mut parameters) = (new_key()?, holder.parameters(days)?);
        parameters.use_authority_key_identifier_extension = self.key_id.is_some();
        let certificate = parameters.signed_by(&key, &self.issuer)?;
        let stem = holder.stem();
        let (key_path, path) = (named(folder, &stem, "key"), named(folder, &stem, "crt"));
        self.check_name(parse(&path, certificate.der())?.issuer())?;
        files::make_folder(folder)?;
        // Old keys stay out of a machine's folder, which is copied to the machine.
        let archive =
            self.folder.join(REPLACED).join(folder.strip_prefix(&self.folder).unwrap_or(Path::new("")));
        files::keep(&path, &archive, &format!("{stem}.crt"))?;
        files::keep(&key_path, &archive, &format!("{stem}.key"))?;
        files::replace(&key_path, pem("PRIVATE KEY", key.serialized_der()).as_bytes(), Access::Private)?;
        files::replace(&path, pem("CERTIFICATE", certificate.der()).as_bytes(), Access::Public)?;
        Ok(path)
    }

    /// Verifiers compare an issuer's name byte by byte, and rcgen can't write every name.
    pub(crate) fn check_name(&self, written: &X509Name<'_>) -> Result<()> {
        if written.as_raw() == self.subject {
            return Ok(());
        }
        let detail = "the authority's name repeats an attribute, or has a rare encoding: sign with the tool that made it";
        Err(unusable(&self.folder.join(CERTIFICATE), detail))
    }

    pub(crate) fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        meridian_tls::has_signed(self.issuer.key().public_key_raw(), message, signature)
    }

    pub(crate) fn has_issued(&self, certificate: &X509Certificate<'_>) -> bool {
        self.has_signed(certificate.tbs_certificate.as_ref(), &certificate.signature_value.data)
    }
}

/// Every client supports P-256, and its handshakes cost a fraction of those with rcgen's default, P-384.
fn new_key() -> Result<KeyPair> {
    Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)
}

fn key_id(certificate: &X509Certificate<'_>) -> Option<Vec<u8>> {
    certificate.iter_extensions().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
        _ => None,
    })
}

fn distinguished_name(name: &X509Name<'_>) -> Option<DistinguishedName> {
    let mut written = DistinguishedName::new();
    for attribute in name.iter_attributes() {
        let (oid, text): (Vec<u64>, _) = (attribute.attr_type().iter()?.collect(), attribute.as_str().ok()?);
        let value = match attribute.attr_value().header.tag() {
            Tag::PrintableString => DnValue::PrintableString(text.try_into().ok()?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into().ok()?),
            _ => DnValue::Utf8String(text.to_owned()),
        };
        written.push(DnType::from_oid(&oid), value);
    }
    Some(written)
}
