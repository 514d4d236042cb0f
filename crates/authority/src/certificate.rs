//! The contents of certificates.

use std::net::IpAddr;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, SerialNumber};
use ring::rand::{SecureRandom, SystemRandom};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::time::ASN1Time;

use crate::{AuthorityError, Result, unusable};

const NODE: &str = "node";
const STANDBY: &str = "standby";
const DAY_SECONDS: i64 = 86_400;

/// Whom a certificate is for. Its common name tells a node so.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Holder {
    /// A node, with the names and addresses that peers and clients dial.
    Node(Vec<String>),
    /// A SQL user. `root` is also the operator.
    Client(String),
    /// The nodes of a site, as the other site and the view service see them.
    Standby,
}

fn bad_name<T>(name: &str, why: &'static str) -> Result<T> {
    Err(AuthorityError::Name { name: name.to_owned(), why })
}

fn check_host(host: &str) -> Result<()> {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let name = host.strip_prefix("*.").unwrap_or(host);
    // A name of digits alone is a mistyped address.
    let is_name = name.split('.').all(is_label) && name.bytes().any(|byte| byte.is_ascii_alphabetic());
    if is_name || host.parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    bad_name(host, "is neither a host name nor an IP address: give it without a port")
}

impl Holder {
    /// The name of its two files, without the extension.
    pub(crate) fn stem(&self) -> String {
        match self {
            Holder::Client(user) => format!("client.{user}"),
            Holder::Node(_) | Holder::Standby => self.common_name().to_owned(),
        }
    }

    fn common_name(&self) -> &str {
        match self {
            Holder::Node(_) => NODE,
            Holder::Client(user) => user,
            Holder::Standby => STANDBY,
        }
    }

    pub(crate) fn check(&self) -> Result<()> {
        match self {
            Holder::Node(hosts) if hosts.is_empty() => bad_name(NODE, "needs a host name or an IP address"),
            Holder::Node(hosts) => hosts.iter().try_for_each(|host| check_host(host)),
            Holder::Client(user) if user == NODE || user == STANDBY => {
                bad_name(user, "is reserved for nodes: give this user a password")
            }
            Holder::Client(user) if user.is_empty() || user.contains('/') => {
                bad_name(user, "can't be part of a file's name: give this user a password")
            }
            Holder::Client(_) | Holder::Standby => Ok(()),
        }
    }

    /// `None` for an authority, and for a certificate without a common name.
    pub(crate) fn of(certificate: &X509Certificate<'_>) -> Option<Holder> {
        match certificate.subject().iter_common_name().next()?.as_str().ok()? {
            _ if certificate.is_ca() => None,
            NODE => Some(Holder::Node(hosts(certificate))),
            STANDBY => Some(Holder::Standby),
            user => Some(Holder::Client(user.to_owned())),
        }
    }

    pub(crate) fn parameters(&self, days: u32) -> Result<CertificateParams> {
        self.check()?;
        let hosts = if let Holder::Node(hosts) = self { hosts.clone() } else { Vec::new() };
        let mut parameters = parameters(self.common_name(), hosts, days)?;
        parameters.is_ca = IsCa::ExplicitNoCa;
        if matches!(self, Holder::Node(_)) {
            parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        Ok(parameters)
    }
}

/// The fields that all certificates have.
pub(crate) fn parameters(common_name: &str, hosts: Vec<String>, days: u32) -> Result<CertificateParams> {
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "Meridian");
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    // Nodes need no synchronised clocks, so a new certificate must also be valid on a machine that is behind.
    parameters.not_before = in_days(-1).to_datetime();
    parameters.not_after = in_days(days.into()).to_datetime();
    let mut serial = [0; 16];
    SystemRandom::new().fill(&mut serial).map_err(|_| rcgen::Error::RingUnspecified)?;
    // Positive, and without a leading zero.
    serial[0] = (serial[0] & 0x7f) | 0x40;
    parameters.serial_number = Some(SerialNumber::from_slice(&serial));
    Ok(parameters)
}

pub(crate) fn since_epoch() -> std::time::Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// The time so many days from now, or the last one that X.509 can write.
pub(crate) fn in_days(days: i64) -> ASN1Time {
    const END_OF_9999: i64 = 253_402_300_799;
    let seconds = since_epoch().as_secs().cast_signed() + days * DAY_SECONDS;
    ASN1Time::from_timestamp(seconds.min(END_OF_9999)).expect("the year has four digits")
}

fn hosts(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return Vec::new() };
    let host = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok().map(|ip| ip.to_string())
        }
        _ => None,
    };
    names.value.general_names.iter().filter_map(host).collect()
}

/// The first certificate of a PEM file, in DER.
pub(crate) fn read_first(path: &Path) -> Result<Vec<u8>> {
    let all = meridian_tls::pem::read_certificates(path).map_err(|error| unusable(path, error))?;
    all.first().map(|der| der.to_vec()).ok_or_else(|| unusable(path, "it holds no certificate"))
}

/// The first certificate of a PEM file, and those of further holders. The authorities of their chains are left out.
pub(crate) fn read_bundle(path: &Path) -> Result<Vec<Vec<u8>>> {
    let mut bundle = vec![read_first(path)?];
    let all = meridian_tls::pem::read_certificates(path).map_err(|error| unusable(path, error))?;
    for der in all.iter().skip(1) {
        if !parse(path, der)?.is_ca() {
            bundle.push(der.to_vec());
        }
    }
    Ok(bundle)
}

pub(crate) fn parse<'a>(path: &Path, der: &'a [u8]) -> Result<X509Certificate<'a>> {
    let parsed = x509_parser::parse_x509_certificate(der);
    parsed.map(|(_, certificate)| certificate).map_err(|error| unusable(path, error))
}

/// The names and addresses for which the certificate in a PEM file is valid.
///
/// # Errors
/// The file holds no certificate.
pub fn hosts_of(path: &Path) -> Result<Vec<String>> {
    let der = read_first(path)?;
    let certificate = parse(path, &der)?;
    Ok(hosts(&certificate))
}
