//! Encryption of the SQL port, and who a client's certificate says it is.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_revocation::Revocations;
use parking_lot::RwLock;
use pgwire::api::auth::sasl::scram::ScramServerAuth;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{self, RootCertStore, ServerConfig, crypto};
use tokio_rustls::server::TlsStream;
use tracing::debug;

use crate::server::SqlStream;

/// Why certificates are of no use.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {detail}")]
pub struct CertificateError {
    /// Which of the three.
    pub file: &'static str,
    /// What is wrong.
    pub detail: String,
}

fn bad(file: &'static str) -> impl Fn(&dyn std::fmt::Display) -> CertificateError {
    move |detail| CertificateError { file, detail: detail.to_string() }
}

/// What the SQL port needs to demand encryption and to know its clients. The certificates can be replaced while it serves.
pub struct PgSecurity {
    keys: RwLock<Arc<Keys>>,
    allows_unencrypted: AtomicBool,
}

/// The certificates of one time.
pub(crate) struct Keys {
    acceptor: TlsAcceptor,
    /// For HTTP.
    pub(crate) browsers: TlsAcceptor,
    /// Binds a proof to the channel where the certificate and the client allow it.
    pub(crate) scram: ScramServerAuth,
    /// Makes up salts for roles that there are not, so that a client can't tell.
    pub(crate) decoy: [u8; 16],
    pub(crate) revocations: Revocations,
}

/// Bytes of an encrypted record. Clients whose library reads 8 kB at a time would wait for the rest of a longer one,
/// which they have received already.
const RECORD_BYTES: usize = 8 << 10;

/// The protocol's name in a handshake.
const ALPN: &[u8] = b"postgresql";

/// The first byte of a handshake. No start-up packet is long enough to begin with it.
pub(crate) const HANDSHAKE: u8 = 0x16;

impl PgSecurity {
    /// From PEM: the authorities whose signatures on clients' certificates count, this node's certificate chain, its key.
    ///
    /// # Errors
    /// Something of it can't be read, or doesn't fit together.
    pub fn new(authorities: &[u8], chain: &[u8], key: &[u8]) -> Result<PgSecurity, CertificateError> {
        PgSecurity::with_revocations(authorities, chain, key, Revocations::default())
    }

    /// The same for a port that refuses revoked certificates, and closes their connections.
    ///
    /// # Errors
    /// As of [`Self::new`].
    pub fn with_revocations(
        authorities: &[u8],
        chain: &[u8],
        key: &[u8],
        revocations: Revocations,
    ) -> Result<PgSecurity, CertificateError> {
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(authorities) {
            let authority = authority.map_err(|e| bad("ca.crt")(&e))?;
            roots.add(authority).map_err(|e| bad("ca.crt")(&e))?;
        }
        if roots.is_empty() {
            return Err(bad("ca.crt")(&NO_CERTIFICATE));
        }
        let provider = Arc::new(crypto::ring::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone())
            .allow_unauthenticated()
            .build()
            .map_err(|e| bad("ca.crt")(&e))?;
        let certificates = CertificateDer::pem_slice_iter(chain).collect::<Result<Vec<_>, _>>();
        let certificates = certificates.map_err(|e| bad("node.crt")(&e))?;
        if certificates.is_empty() {
            return Err(bad("node.crt")(&NO_CERTIFICATE));
        }
        let private = PrivateKeyDer::from_pem_slice(key).map_err(|e| bad("node.key")(&e))?;
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|e| bad("node.crt")(&e))?
            .with_client_cert_verifier(revocations.checking_clients(verifier))
            .with_single_cert(certificates, private)
            .map_err(|e| bad("node.crt")(&e))?;
        // A resumed session skips the verifier, so a certificate would outlast its expiry.
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.max_fragment_size = Some(RECORD_BYTES);
        let mut scram = ScramServerAuth::new();
        // A certificate whose signature names no hash of its own (Ed25519, RSA-PSS) can't be bound to (RFC 5929, section 4.1).
        if let Err(error) = scram.configure_certificate(chain) {
            debug!(%error, "passwords are not bound to the channel");
        }
        config.alpn_protocols = vec![ALPN.to_vec()];
        let mut web = config.clone();
        web.alpn_protocols = vec![b"http/1.1".to_vec()];
        let (acceptor, browsers) = (TlsAcceptor::from(Arc::new(config)), TlsAcceptor::from(Arc::new(web)));
        let keys = Keys { acceptor, browsers, scram, decoy: rand::random(), revocations };
        Ok(PgSecurity { keys: RwLock::new(Arc::new(keys)), allows_unencrypted: AtomicBool::new(false) })
    }

    /// Lets SQL clients without TLS log in by SCRAM, which sends no password.
    pub fn allow_unencrypted(&self) {
        self.allows_unencrypted.store(true, Ordering::Relaxed);
    }

    pub(crate) fn allows_unencrypted(&self) -> bool {
        self.allows_unencrypted.load(Ordering::Relaxed)
    }

    /// Uses the certificates of `other` for clients that connect from now on.
    pub fn replace(&self, other: &PgSecurity) {
        let new = other.keys();
        let mut keys = self.keys.write();
        let decoy = keys.decoy;
        let (acceptor, browsers) = (new.acceptor.clone(), new.browsers.clone());
        *keys = Arc::new(Keys {
            acceptor,
            browsers,
            scram: new.scram.clone(),
            decoy,
            revocations: new.revocations.clone(),
        });
    }

    /// The certificates for a client that connects.
    pub(crate) fn keys(&self) -> Arc<Keys> {
        self.keys.read().clone()
    }
}

const NO_CERTIFICATE: &str = "there is no certificate in PEM form in it";

impl Keys {
    /// Shakes hands.
    pub(crate) async fn accept<S: SqlStream>(&self, stream: S) -> std::io::Result<TlsStream<S>> {
        Ok(self.watched(self.acceptor.accept(stream).await?))
    }

    fn watched<S: SqlStream>(&self, mut stream: TlsStream<S>) -> TlsStream<S> {
        let (socket, connection) = stream.get_mut();
        if let Some(watch) = self.revocations.watch(connection.peer_certificates()) {
            socket.end_with(watch);
        }
        stream
    }

    /// Shakes hands with a client that has sent [`HANDSHAKE`] without asking first, as those of PostgreSQL 17 may. It must
    /// name the protocol, so that a client of another one cannot be led here.
    pub(crate) async fn accept_direct<S: SqlStream>(&self, stream: S) -> std::io::Result<TlsStream<S>> {
        let mut replayed = Ok(0);
        let accepting = self
            .acceptor
            .accept_with(stream, |connection| replayed = connection.read_tls(&mut &[HANDSHAKE][..]));
        replayed?;
        let stream = accepting.await?;
        match stream.get_ref().1.alpn_protocol() {
            Some(_) => Ok(self.watched(stream)),
            None => Err(std::io::Error::other("a direct handshake has not named the protocol by ALPN")),
        }
    }
}

/// The rule for certificates, if a handshake has failed over the client's.
pub(crate) fn refusal(error: &std::io::Error) -> Option<&'static str> {
    if meridian_revocation::is_revoked(error) {
        return Some("ca.crl revokes it");
    }
    matches!(error.get_ref()?.downcast_ref()?, rustls::Error::InvalidCertificate(_)).then_some(
        "it must be valid now, of X.509 version 3, and signed by an authority of ca.crt with RSA, Ed25519, P-256 or P-384",
    )
}

/// The user that a verified certificate of the client names.
pub(crate) fn certified_user<S>(stream: &TlsStream<S>) -> Option<String> {
    let (_, connection) = stream.get_ref();
    let certificate = connection.peer_certificates()?.first()?;
    meridian_tls::common_name(certificate)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use meridian_session::ResultSink;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
    use tokio_rustls::TlsConnector;
    use tokio_rustls::rustls::ClientConfig;

    use super::*;
    use crate::input::hang_up;
    use crate::sink::WireSink;

    const ECDSA: (&[u8], &[u8]) = (include_bytes!("fixture/ecdsa.crt"), include_bytes!("fixture/ecdsa.key"));
    const ED25519: (&[u8], &[u8]) =
        (include_bytes!("fixture/ed25519.crt"), include_bytes!("fixture/ed25519.key"));
    const RSA_PSS: (&[u8], &[u8]) =
        (include_bytes!("fixture/rsa_pss.crt"), include_bytes!("fixture/rsa_pss.key"));

    fn security((certificate, key): (&[u8], &[u8])) -> PgSecurity {
        PgSecurity::new(certificate, certificate, key).unwrap()
    }

    fn trusting(trusted: &[u8]) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(trusted).unwrap()).unwrap();
        ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth()
    }

    /// Both ends of a connection with room for a kilobyte.
    async fn connected(
        security: &PgSecurity,
        trusted: &[u8],
    ) -> std::io::Result<(tokio_rustls::client::TlsStream<DuplexStream>, TlsStream<DuplexStream>)> {
        let config = trusting(trusted);
        let (client, server) = tokio::io::duplex(1 << 10);
        let connector = TlsConnector::from(Arc::new(config));
        let keys = security.keys();
        tokio::try_join!(connector.connect("localhost".try_into().unwrap(), client), keys.accept(server))
    }

    /// Time stands still as long as somebody can go on, so that the timeout tells a client that waits for ever.
    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_gets_whole_answers_and_their_end() {
        let (mut client, server) = connected(&security(ECDSA), ECDSA.0).await.unwrap();
        let (mut reader, writer) = tokio::io::split(server);
        let mut sink = WireSink::new(writer);
        for size in [1, 1_000, 8_191, 16_384, 300_000] {
            let mut answer = vec![0; size + 5];
            let reads = async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                client.read_exact(&mut answer).await.unwrap();
            };
            sink.copy_data(&vec![7; size]);
            let both = async { tokio::join!(reads, sink.flush()).1.unwrap() };
            let done = tokio::time::timeout(Duration::from_secs(10), both).await;
            assert!(done.is_ok(), "{size} bytes did not arrive whole");
            assert!(answer[0] == b'd' && answer[5..].iter().all(|byte| *byte == 7));
        }
        // Encryption that ends without a word is an error to the reader.
        let mut writer = sink.into_writer();
        let mut rest = Vec::new();
        let (end, ()) = tokio::join!(client.read_to_end(&mut rest), hang_up(&mut reader, &mut writer));
        assert_eq!(end.unwrap(), 0);
    }

    #[tokio::test]
    async fn certificates_that_cannot_be_bound_to_serve_as_well() {
        for (pair, is_bound) in [(ECDSA, true), (ED25519, false), (RSA_PSS, false)] {
            let security = security(pair);
            assert_eq!(security.keys().scram.supports_channel_binding(), is_bound);
            connected(&security, pair.0).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_direct_handshake_must_name_the_protocol() {
        for (protocols, is_accepted) in
            [(vec![ALPN.to_vec()], true), (vec![b"h2".to_vec()], false), (Vec::new(), false)]
        {
            let mut config = trusting(ECDSA.0);
            config.alpn_protocols = protocols;
            let (client, mut server) = tokio::io::duplex(1 << 16);
            let connecting =
                TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), client);
            let accepting = async move {
                assert_eq!(server.read_u8().await.unwrap(), HANDSHAKE);
                security(ECDSA).keys().accept_direct(server).await
            };
            let (_connected, accepted) = tokio::join!(connecting, accepting);
            assert_eq!(accepted.is_ok(), is_accepted);
        }
    }

    #[tokio::test]
    async fn no_session_is_resumed_at_either_port() {
        let keys = security(ECDSA).keys();
        for acceptor in [&keys.acceptor, &keys.browsers] {
            let connector = TlsConnector::from(Arc::new(trusting(ECDSA.0)));
            for _ in 0..2 {
                let (client, server) = tokio::io::duplex(1 << 16);
                let connecting = connector.connect("localhost".try_into().unwrap(), client);
                let (mut client, mut server) = tokio::try_join!(connecting, acceptor.accept(server)).unwrap();
                assert_eq!(server.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Full));
                // The client takes tickets in when it reads.
                server.write_u8(1).await.unwrap();
                server.flush().await.unwrap();
                client.read_u8().await.unwrap();
            }
        }
    }

    #[tokio::test]
    async fn new_certificates_are_for_new_clients() {
        let security = security(ECDSA);
        assert!(connected(&security, ED25519.0).await.is_err());
        security.replace(&self::security(ED25519));
        connected(&security, ED25519.0).await.unwrap();
        assert!(connected(&security, ECDSA.0).await.is_err());
    }

    #[test]
    fn files_without_certificates_are_named() {
        let error = |authorities, chain, key| PgSecurity::new(authorities, chain, key).err().unwrap();
        let (certificate, key) = ECDSA;
        assert_eq!(error(b"junk", certificate, key).file, "ca.crt");
        assert_eq!(error(certificate, b"junk", key).file, "node.crt");
        assert_eq!(error(certificate, certificate, b"junk").file, "node.key");
        assert_eq!(error(certificate, certificate, ED25519.1).file, "node.crt");
    }
}
