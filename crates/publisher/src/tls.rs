//! Encryption, and what is asked of a server's certificate.

use std::io;
use std::sync::Arc;

use meridian_tls::{Trust, pem};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::target::{Target, TlsMode};

fn trust(target: &Target) -> io::Result<Trust> {
    match (&target.authorities, &target.tls) {
        (None, TlsMode::VerifyCa | TlsMode::VerifyFull) => {
            let message = "sslrootcert has to name a file of authorities where sslmode verifies the server";
            Err(io::Error::other(message))
        }
        (None, _) | (_, TlsMode::Prefer) => Ok(Trust::any_server()),
        (Some(file), TlsMode::VerifyFull) => Trust::of_file(file.as_ref()),
        // As in PostgreSQL, a file of authorities alone is enough to ask them.
        (Some(file), _) => Trust::of_file(file.as_ref()).map(Trust::with_any_name),
    }
}

/// Shakes hands with a server that has agreed to.
///
/// # Errors
/// A file of the target can't be read, or the server is not accepted.
pub async fn encrypt<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    host: &str,
    target: &Target,
) -> io::Result<TlsStream<S>> {
    let config = trust(target)?.builder();
    let config = match &target.identity {
        None => config.with_no_client_auth(),
        Some((certificate, key)) => {
            let (chain, key) = (pem::read_certificates(certificate.as_ref())?, pem::read_key(key.as_ref())?);
            config.with_client_auth_cert(chain, key).map_err(io::Error::other)?
        }
    };
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}
