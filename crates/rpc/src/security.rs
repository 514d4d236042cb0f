//! Whom this process trusts, and as whom it speaks.
//!
//! With certificates every connection between nodes is TLS with a certificate on both sides, all of them signed by the
//! cluster's own authority. The subject's common name says what a certificate is for: [`NODE`] speaks for a node,
//! [`OPERATOR`] runs administrative commands and is the SQL user of that name; any other name is a SQL user and has no
//! business here.
//!
//! Another site has an authority of its own, which can vouch for [`STANDBY`] and for no other name. Nobody else can
//! vouch for that name, so a SQL user who happens to have it gains nothing.

use std::io;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use meridian_revocation::Revocations;
use parking_lot::RwLock;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tonic::Status;

use crate::caller::Caller;

/// The common name of nodes' certificates.
pub const NODE: &str = "node";

/// The common name of an operator's certificate.
pub const OPERATOR: &str = "root";

/// The common name that nodes show to another site and to a view service.
pub const STANDBY: &str = "standby";

/// The name of links in a TLS handshake.
pub(crate) const LINK_PROTOCOL: &[u8] = b"meridian-link";

/// The name of gRPC in a TLS handshake.
pub(crate) const GRPC_PROTOCOL: &[u8] = b"h2";

/// The name of gRPC on a connection for urgent messages. Needs `Gate::Replication6`.
pub(crate) const URGENT_PROTOCOL: &[u8] = b"meridian-urgent";

/// The user agent of commands. Without `client.root.crt`, nothing else tells their calls from a node's.
pub const COMMAND_AGENT: &str = "meridian-command";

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

impl Credentials {
    /// The authorities of this cluster, of other sites and of the view service, in PEM.
    pub fn all_authorities(&self) -> Vec<u8> {
        [&self.authorities[..], &self.sites.standby_authorities[..], &self.sites.arbiter_authorities[..]]
            .join(&b'\n')
    }

    /// Verifies the chain as a peer with the same authorities would, but for its dates: a clock may be behind, and a
    /// certificate that has expired is still the cluster's own.
    ///
    /// # Errors
    /// None of the authorities has signed it, or it is of a kind that peers refuse.
    pub fn check_chain(&self) -> Result<(), SecurityError> {
        self.check_chain_near(UnixTime::now())
    }

    fn check_chain_near(&self, now: UnixTime) -> Result<(), SecurityError> {
        let chain = CertificateDer::pem_slice_iter(&self.chain).collect::<Result<Vec<_>, _>>()?;
        let (first, rest) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        let verifier = verifier(&self.authorities)?;
        // rustls looks at the signature only after the dates.
        let time = match verifier.verify_client_cert(first, rest, now) {
            Err(rustls::Error::InvalidCertificate(
                CertificateError::ExpiredContext { not_after: limit, .. }
                | CertificateError::NotValidYetContext { not_before: limit, .. },
            )) => limit,
            _ => now,
        };
        verifier.verify_client_cert(first, rest, time)?;
        Ok(())
    }
}

/// With certificates or without. Clones share the certificates, which can be replaced at any time.
#[derive(Clone, Default)]
pub struct Security {
    credentials: Option<Arc<RwLock<Credentials>>>,
    revocations: Revocations,
    is_command: bool,
}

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
        Security::default()
    }

    /// TLS with a certificate on both sides.
    pub fn tls(credentials: Credentials, revocations: Revocations) -> Self {
        Security { credentials: Some(Arc::new(RwLock::new(credentials))), revocations, is_command: false }
    }

    /// The same for an operator's command, whose calls the audit log of a node has.
    #[must_use]
    pub fn of_command(self) -> Self {
        Security { is_command: true, ..self }
    }

    pub(crate) fn is_command(&self) -> bool {
        self.is_command
    }

    /// The revoked certificates, which all connections of the process share.
    pub fn revocations(&self) -> &Revocations {
        &self.revocations
    }

    /// Uses other certificates for connections that begin from now on.
    ///
    /// # Panics
    /// Where there were none: encryption can't be switched on later.
    pub fn replace(&self, credentials: Credentials) {
        *self.credentials.as_ref().expect("certificates replace others").write() = credentials;
    }

    /// True if the present certificates pass [`Credentials::check_chain`].
    pub fn has_trusted_chain(&self) -> bool {
        self.credentials.as_ref().is_some_and(|credentials| credentials.read().check_chain().is_ok())
    }

    /// When our certificate ends.
    pub fn valid_until(&self) -> Option<DateTime<Utc>> {
        let chain = self.credentials.as_ref()?.read().chain.clone();
        valid_until(first_certificate(&chain)?)
    }

    /// When the first of the trusted authorities ends, those of other sites included.
    pub fn authorities_valid_until(&self) -> Option<DateTime<Utc>> {
        let all = self.credentials.as_ref()?.read().all_authorities();
        CertificateDer::pem_slice_iter(&all).flatten().filter_map(valid_until).min()
    }

    /// When the first revocation list expires; `None` without one.
    pub fn revocations_valid_until(&self) -> Option<DateTime<Utc>> {
        DateTime::from_timestamp(self.revocations.lists().next_update()?, 0)
    }

    /// Shakes hands on a connection to `host`, for which the other side's certificate must be valid. The first message
    /// has at least `padding` bytes.
    ///
    /// # Panics
    /// Where there are no certificates.
    pub(crate) async fn connect(
        &self,
        stream: TcpStream,
        host: &str,
        protocol: &[u8],
        padding: usize,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name =
            ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
        let connector = self.connector(protocol, padding).map_err(io::Error::other)?;
        connector.connect(name, stream).await
    }

    fn connector(&self, protocol: &[u8], padding: usize) -> Result<TlsConnector, SecurityError> {
        let credentials = self.credentials.as_ref().expect("encryption takes certificates").read();
        let chain = CertificateDer::pem_slice_iter(&credentials.chain).collect::<Result<_, _>>()?;
        let provider = Arc::new(ring::default_provider());
        let roots = Arc::new(roots(&credentials.authorities)?);
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider.clone()).build()?;
        // The verifier is rustls's own, and only refuses more.
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(self.revocations.checking_servers(verifier))
            .with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(&credentials.key)?)?;
        config.alpn_protocols.push(protocol.into());
        // Servers skip the names of protocols that they do not know. rustls offers no other padding.
        let filler = vec![b'-'; u8::MAX.into()];
        config.alpn_protocols.extend(std::iter::repeat_n(filler, padding.div_ceil(u8::MAX.into())));
        Ok(Arc::new(config).into())
    }

    /// The present certificates, for dialling another cluster.
    pub(crate) fn for_other_sites(&self) -> Security {
        let Some(credentials) = &self.credentials else { return self.clone() };
        let credentials = credentials.read().clone();
        let authorities = credentials.all_authorities();
        let (chain, key) = credentials.sites.identity.unwrap_or((credentials.chain, credentials.key));
        let credentials = Credentials { authorities, chain, key, sites: SiteCredentials::default() };
        Security { credentials: Some(Arc::new(RwLock::new(credentials))), ..self.clone() }
    }

    /// Whether a caller's certificate comes from an authority that may vouch for its name. The handshake only shows that
    /// some known authority has signed it.
    pub(crate) fn is_vouched_for(&self, chain: &[CertificateDer<'_>]) -> bool {
        let (Some(credentials), Some((first, rest))) = (&self.credentials, chain.split_first()) else {
            return false;
        };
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
        let credentials = self.credentials.as_ref().expect("encryption takes certificates").read().clone();
        let verifier =
            verifier(&[credentials.authorities, credentials.sites.standby_authorities].join(&b'\n'))?;
        let provider = Arc::new(ring::default_provider());
        let chain = CertificateDer::pem_slice_iter(&credentials.chain).collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(&credentials.key)?;
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(self.revocations.checking_clients(verifier))
            .with_single_cert(chain, key)?;
        // A resumed session skips the verifier, so a certificate would outlast its expiry.
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.alpn_protocols = vec![GRPC_PROTOCOL.into(), LINK_PROTOCOL.into(), URGENT_PROTOCOL.into()];
        Ok(TlsAcceptor::from(Arc::new(config)))
    }

    /// Whether connections are encrypted.
    pub(crate) fn is_on(&self) -> bool {
        self.credentials.is_some()
    }

    /// Lets requests of these subjects through.
    pub(crate) fn only(&self, subjects: &'static [&'static str]) -> Gate {
        Gate { is_open: self.credentials.is_none(), subjects }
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
    match credentials.check_chain() {
        Err(SecurityError::Tls(rustls::Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ))) => Some(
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

impl Gate {
    /// Checks the caller of a request.
    pub(crate) fn admit(&self, caller: Option<&Caller>) -> Result<(), Status> {
        if self.is_open {
            return Ok(());
        }
        match caller.and_then(|caller| caller.subject.as_deref()) {
            Some(name) if self.subjects.contains(&name) => Ok(()),
            Some(name) => {
                Err(Status::permission_denied(format!("certificate of \"{name}\" may not do this")))
            }
            None => Err(Status::unauthenticated("certificate has no common name")),
        }
    }
}

/// The first certificate of a PEM file, in DER.
pub fn first_certificate(pem: &[u8]) -> Option<Vec<u8>> {
    CertificateDer::from_pem_slice(pem).ok().map(|der| der.to_vec())
}

/// The common name of the subject of a certificate in DER.
pub fn common_name(der: impl AsRef<[u8]>) -> Option<String> {
    meridian_tls::common_name(der.as_ref())
}

/// When a certificate in DER ends.
pub fn valid_until(der: impl AsRef<[u8]>) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(meridian_tls::not_after(der.as_ref())?, 0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use meridian_authority::{Authority, Holder};

    use super::*;

    fn issued(name: &str) -> Credentials {
        let folder = std::env::temp_dir().join(format!("meridian-chain-{name}-{}", std::process::id()));
        let (authority, own) = Authority::create(&folder, 30).unwrap();
        let chain = authority.issue(&Holder::Node(vec!["one".into()]), 10).unwrap();
        let [authorities, chain] = [own, chain].map(|path| std::fs::read(path).unwrap());
        std::fs::remove_dir_all(&folder).unwrap();
        Credentials { authorities, chain, key: Vec::new(), sites: SiteCredentials::default() }
    }

    #[test]
    fn a_chain_is_judged_by_its_signer_before_during_and_after_its_validity() {
        let own = issued("own");
        let foreign = Credentials { authorities: own.authorities.clone(), ..issued("foreign") };
        for seconds in [0, UnixTime::now().as_secs(), 1 << 36] {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            assert!(own.check_chain_near(now).is_ok() && foreign.check_chain_near(now).is_err(), "{seconds}");
        }
    }
}
