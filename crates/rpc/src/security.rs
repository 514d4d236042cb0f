//! Whom this process trusts, and as whom it speaks.
//!
//! With certificates every connection between nodes is TLS with a certificate on both sides, all of them signed by the
//! cluster's own authority. The subject's common name says what a certificate is for: [`NODE`] speaks for a node,
//! [`OPERATOR`] runs administrative commands and is the SQL user of that name; any other name is a SQL user and has no
//! business here.
//!
//! Another site has an authority of its own, which can vouch for [`STANDBY`] and for no other name. Nobody else can
//! vouch for that name, so a SQL user who happens to have it gains nothing.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use parking_lot::RwLock;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tonic::service::Interceptor;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};
use tonic::{Request, Status};

use crate::caller::{Caller, settle};
use x509_certificate::X509Certificate;

/// The common name of nodes' certificates.
pub const NODE: &str = "node";

/// The common name of an operator's certificate.
pub const OPERATOR: &str = "root";

/// The common name that nodes show to another site and to a view service.
pub const STANDBY: &str = "standby";

/// The name of links in a TLS handshake.
pub(crate) const LINK_PROTOCOL: &[u8] = b"meridian-link";

/// The PEM files for calls between clusters. Clusters that share one authority need none of them.
#[derive(Clone, Default)]
pub struct SiteCredentials {
    /// The authorities of the clusters that may call this one.
    pub standby_authorities: Vec<u8>,
    /// The authorities of the view service. It only answers, so it cannot ask for rows.
    pub arbiter_authorities: Vec<u8>,
    /// The certificate for [`STANDBY`], and its key.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
}

/// PEM files, read.
#[derive(Clone)]
pub struct Credentials {
    /// The authorities whose signatures count.
    pub authorities: Vec<u8>,
    /// Our certificate, and those between it and the authority.
    pub chain: Vec<u8>,
    /// Its key.
    pub key: Vec<u8>,
    /// For calls between clusters.
    pub sites: SiteCredentials,
}

/// With certificates or without. Clones share the certificates, which can be replaced at any time.
#[derive(Clone, Default)]
pub struct Security(Option<Arc<RwLock<Credentials>>>);

/// What is wrong with certificates.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// One is no PEM file.
    #[error("{0}")]
    Pem(#[from] tokio_rustls::rustls::pki_types::pem::Error),
    /// They don't fit together.
    #[error("{0}")]
    Tls(#[from] tokio_rustls::rustls::Error),
    /// The authority's is of no use.
    #[error("{0}")]
    Authority(#[from] tokio_rustls::rustls::server::VerifierBuilderError),
}

impl Security {
    /// Neither encryption nor authentication.
    pub fn none() -> Self {
        Security(None)
    }

    /// TLS with a certificate on both sides.
    pub fn tls(credentials: Credentials) -> Self {
        Security(Some(Arc::new(RwLock::new(credentials))))
    }

    /// Uses other certificates for connections that begin from now on.
    ///
    /// # Panics
    /// Where there were none: encryption can't be switched on later.
    pub fn replace(&self, credentials: Credentials) {
        *self.0.as_ref().expect("certificates replace others").write() = credentials;
    }

    /// When our certificate ends.
    pub fn valid_until(&self) -> Option<DateTime<Utc>> {
        let chain = self.0.as_ref()?.read().chain.clone();
        valid_until(first_certificate(&chain)?)
    }

    /// Of a URI.
    pub(crate) fn scheme(&self) -> &'static str {
        if self.0.is_some() { "https" } else { "http" }
    }

    /// For dialling; the other side's certificate must be valid for the host that was dialled.
    pub(crate) fn client(&self) -> Option<ClientTlsConfig> {
        let c = self.0.as_ref()?.read();
        let identity = Identity::from_pem(&c.chain, &c.key);
        Some(ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&c.authorities)).identity(identity))
    }

    /// The same for a link; `None` without certificates. The first message has at least `padding` bytes.
    pub(crate) fn link_connector(&self, padding: usize) -> Result<Option<TlsConnector>, SecurityError> {
        let Some(credentials) = self.0.as_ref().map(|credentials| credentials.read()) else {
            return Ok(None);
        };
        let chain = CertificateDer::pem_slice_iter(&credentials.chain).collect::<Result<_, _>>()?;
        let mut config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots(&credentials.authorities)?)
            .with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(&credentials.key)?)?;
        config.alpn_protocols.push(LINK_PROTOCOL.into());
        // Servers skip the names of protocols that they do not know. rustls offers no other padding.
        let filler = vec![b'-'; u8::MAX.into()];
        config.alpn_protocols.extend(std::iter::repeat_n(filler, padding.div_ceil(u8::MAX.into())));
        Ok(Some(Arc::new(config).into()))
    }

    /// The present certificates, for dialling another cluster.
    pub(crate) fn for_other_sites(&self) -> Security {
        let Some(credentials) = &self.0 else { return Security::none() };
        let Credentials { authorities, chain, key, sites } = credentials.read().clone();
        let authorities = [authorities, sites.standby_authorities, sites.arbiter_authorities].join(&b'\n');
        let (chain, key) = sites.identity.unwrap_or((chain, key));
        Security::tls(Credentials { authorities, chain, key, sites: SiteCredentials::default() })
    }

    /// Whether a caller's certificate comes from an authority that may vouch for its name. The handshake only shows that
    /// some known authority has signed it.
    pub(crate) fn is_vouched_for(&self, chain: &[CertificateDer<'_>]) -> bool {
        let (Some(credentials), Some((first, rest))) = (&self.0, chain.split_first()) else { return false };
        let credentials = credentials.read();
        let authorities = match common_name(first).as_deref() {
            Some(STANDBY) => &credentials.sites.standby_authorities,
            _ => &credentials.authorities,
        };
        verifier(authorities)
            .is_ok_and(|verifier| verifier.verify_client_cert(first, rest, UnixTime::now()).is_ok())
    }

    /// For listening; the other side must have a certificate.
    ///
    /// # Errors
    /// The certificates are of no use.
    ///
    /// # Panics
    /// Where there are none.
    pub(crate) fn acceptor(&self) -> Result<TlsAcceptor, SecurityError> {
        let credentials = self.0.as_ref().expect("encryption takes certificates").read().clone();
        let verifier =
            verifier(&[credentials.authorities, credentials.sites.standby_authorities].join(&b'\n'))?;
        let provider = Arc::new(ring::default_provider());
        let chain = CertificateDer::pem_slice_iter(&credentials.chain).collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(&credentials.key)?;
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key)?;
        config.alpn_protocols = vec![b"h2".into(), LINK_PROTOCOL.into()];
        Ok(TlsAcceptor::from(Arc::new(config)))
    }

    /// Whether connections are encrypted.
    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Lets requests of these subjects through.
    pub(crate) fn only(&self, subjects: &'static [&'static str]) -> Gate {
        Gate { is_open: self.0.is_none(), subjects }
    }
}

/// True if a verified chain speaks for a node.
pub(crate) fn is_node(chain: &[CertificateDer<'_>]) -> bool {
    chain.first().and_then(common_name).is_some_and(|name| name == NODE)
}

fn roots(authorities: &[u8]) -> Result<RootCertStore, SecurityError> {
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(authorities) {
        roots.add(authority?)?;
    }
    Ok(roots)
}

fn verifier(authorities: &[u8]) -> Result<Arc<dyn ClientCertVerifier>, SecurityError> {
    let roots = roots(authorities)?;
    Ok(WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::new(ring::default_provider()))
        .build()?)
}

/// Checks that a PEM file holds at least one authority.
///
/// # Errors
/// It holds none, or a malformed one.
pub fn check_authorities(pem: &[u8]) -> Result<(), SecurityError> {
    verifier(pem).map(drop)
}

/// The rule that a chain breaks, if it is of a kind that OpenSSL verifies and rustls does not.
pub fn unsupported_kind(credentials: &Credentials) -> Option<&'static str> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(&credentials.chain).flatten().collect();
    let (first, rest) = chain.split_first()?;
    match verifier(&credentials.authorities).ok()?.verify_client_cert(first, rest, UnixTime::now()) {
        Err(rustls::Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        )) => Some(
            "its signature is not supported: an authority must sign with RSA, with Ed25519, or with ECDSA on P-256 or \
             P-384 and SHA-256 or SHA-384",
        ),
        _ => None,
    }
}

/// Refuses requests by the subject of the caller's certificate.
#[derive(Clone, Copy)]
pub(crate) struct Gate {
    /// Without certificates everybody is let through.
    is_open: bool,
    subjects: &'static [&'static str],
}

impl Interceptor for Gate {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.admit(&request)?;
        settle(&request);
        Ok(request)
    }
}

impl Gate {
    /// Checks the caller of a request.
    pub(crate) fn admit<T>(&self, request: &Request<T>) -> Result<(), Status> {
        if self.is_open {
            return Ok(());
        }
        let caller = request.extensions().get::<Caller>();
        let subject = caller.and_then(|caller| common_name(caller.certificates.as_ref()?.first()?));
        match subject {
            Some(name) if self.subjects.contains(&name.as_str()) => Ok(()),
            Some(name) => {
                Err(Status::permission_denied(format!("certificate of \"{name}\" may not do this")))
            }
            None => Err(Status::unauthenticated("certificate has no common name")),
        }
    }
}

/// The first certificate of a PEM file, in DER.
pub fn first_certificate(pem: &[u8]) -> Option<Vec<u8>> {
    x509_certificate::CapturedX509Certificate::from_pem(pem).ok()?.encode_der().ok()
}

/// The common name of the subject of a certificate in DER.
pub fn common_name(der: impl AsRef<[u8]>) -> Option<String> {
    X509Certificate::from_der(der).ok()?.subject_common_name()
}

/// When a certificate in DER ends.
pub fn valid_until(der: impl AsRef<[u8]>) -> Option<DateTime<Utc>> {
    Some(X509Certificate::from_der(der).ok()?.validity_not_after())
}
