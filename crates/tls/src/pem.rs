//! The reader of all PEM files (RFC 7468).
//!
//! Invariant: each BEGIN and each END belongs to a section that is returned, or the file is refused. rustls alone passes
//! over a section behind a byte order mark, an indentation or a missing line break.

use std::io;
use std::path::Path;

use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// Why a file is refused. No text quotes the file, which may hold a key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The section with this number, from 1, lacks its BEGIN or its END, or has more than base64.
    #[error("its PEM section {0} is cut off, damaged or encrypted")]
    Damaged(usize),
    /// Windows PowerShell writes that encoding.
    #[error("it is in UTF-16: save it as ASCII")]
    Utf16,
    /// A file of revocation lists has binary data, or a section of an unknown kind.
    #[error("a part of it is no revocation list in PEM form")]
    Foreign,
}

struct Section {
    label: String,
    /// The section in the form that every library reads.
    text: String,
}

fn sections(file: &[u8]) -> Result<Vec<Section>, PemError> {
    if matches!(file, [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..]) {
        return Err(PemError::Utf16);
    }
    let text = String::from_utf8_lossy(file).replace('\u{FEFF}', "");
    let lines: Vec<&str> =
        text.split(['\n', '\r']).map(str::trim).filter(|line| !line.starts_with('#')).collect();
    let text = lines.join("\n");
    // Tools write descriptions between the sections, so only the remains of a boundary are a fault there.
    let is_description = |text: &str| !text.contains("--B") && !text.contains("--END");
    let mut parts = text.split(BEGIN);
    let mut between = parts.next().unwrap_or_default();
    let mut all = Vec::new();
    while is_description(between) {
        let Some(part) = parts.next() else { return Ok(all) };
        let Some((section, rest)) = section(part) else { break };
        all.push(section);
        between = rest;
    }
    Err(PemError::Damaged(all.len() + 1))
}

/// Reads a section from its label on. Returns the text behind it too.
fn section(part: &str) -> Option<(Section, &str)> {
    let (label, rest) = part.split_once(DASHES)?;
    let end = format!("-----END {label}-----");
    let (body, rest) = rest.split_once(&end)?;
    let body = body.split_ascii_whitespace().collect::<Vec<_>>().join("\n");
    let is_base64 = body.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=\n".contains(&byte));
    let text = format!("{BEGIN}{label}{DASHES}\n{body}\n{end}\n");
    is_base64.then(|| (Section { label: label.to_owned(), text }, rest))
}

fn decode<T: PemObject>(sections: &[Section], label: &str) -> Result<Vec<T>, PemError> {
    let own = sections.iter().zip(1..).filter(|(section, _)| section.label == label);
    own.map(|(section, number)| {
        T::from_pem_slice(section.text.as_bytes()).map_err(|_| PemError::Damaged(number))
    })
    .collect()
}

/// The sections of a file, in the form that every library reads.
///
/// # Errors
/// The file can't be read, or has a [`PemError`].
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let sections = sections(&read_regular(path)?).map_err(io::Error::other)?;
    Ok(sections.into_iter().flat_map(|section| section.text.into_bytes()).collect())
}

/// A pipe or a device could block, or never end.
fn read_regular(path: &Path) -> io::Result<Vec<u8>> {
    if path.metadata()?.is_file() {
        std::fs::read(path)
    } else {
        Err(io::Error::other("it is not a regular file"))
    }
}

/// The certificates among the sections.
///
/// # Errors
/// Any section is damaged.
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    decode(&sections(file)?, "CERTIFICATE")
}

/// The certificates of a file.
///
/// # Errors
/// As of [`read`].
pub fn read_certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    certificates(&read_regular(path)?).map_err(io::Error::other)
}

/// The first private key of a file.
///
/// # Errors
/// As of [`read`], or there is none.
pub fn read_key(path: &Path) -> io::Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(&read(path)?).map_err(io::Error::other)
}

/// The revocation lists among the sections. A file without any section is taken for one list in DER.
///
/// # Errors
/// Any part of the file could be a list that is not returned, which would admit its certificates.
pub fn revocation_lists(file: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, PemError> {
    const LIST: &str = "X509 CRL";
    if !file.windows(BEGIN.len()).any(|window| window == BEGIN.as_bytes()) {
        return Ok(vec![file.to_vec().into()]);
    }
    let sections = sections(file)?;
    let lists = decode(&sections, LIST)?;
    let is_text = file.iter().all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace());
    let are_known = sections.iter().all(|section| section.label == LIST || section.label == "CERTIFICATE");
    if is_text && are_known && !lists.is_empty() { Ok(lists) } else { Err(PemError::Foreign) }
}
