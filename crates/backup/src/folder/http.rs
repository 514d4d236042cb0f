//! Requests to object stores, by the HTTP and TLS libraries that the node has anyway.
//!
//! Each request has a connection of its own. Files are large, so that opening it costs little beside them.

use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::BodyExt;
use hyper::{StatusCode, Uri, header};
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::providers::Environment;
use super::proxy::Proxy;

/// How long a connection may take to come about.
const CONNECT: Duration = Duration::from_secs(5);
/// A request is given up after a period of this length in which no byte has moved. A file may take as long as it needs.
const SILENCE: Duration = Duration::from_secs(30);
/// Codes of S3 that come with a client error's status, although the same request may succeed later.
const TRANSIENT: &[&str] = &["IncompleteBody", "OperationAborted", "RequestTimeout"];
/// Where systems keep the certificates that they trust.
const ROOTS: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Makes requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Http {
    tls: Arc<OnceLock<Arc<ClientConfig>>>,
    proxy: Option<Proxy>,
}

impl Http {
    /// A client for a store's server.
    ///
    /// # Errors
    /// As for [`Proxy::of`].
    pub(super) fn to(server: &str, variable: Environment<'_>) -> Result<Http, String> {
        Ok(Http { tls: Arc::default(), proxy: Proxy::of(server, variable)? })
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

fn error(kind: HttpErrorKind, e: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(kind, e)
}

/// What is said where the store takes too long.
fn late(kind: HttpErrorKind, what: &str, limit: Duration) -> HttpError {
    let text = format!("no {what} within {} seconds", limit.as_secs());
    error(kind, std::io::Error::new(std::io::ErrorKind::TimedOut, text))
}

/// The certificates of `SSL_CERT_FILE`, or those that the system trusts.
fn trusted() -> Arc<ClientConfig> {
    let own = std::env::var_os("SSL_CERT_FILE");
    let known = ROOTS.iter().map(Path::new).find(|path| path.exists());
    let file = own.as_deref().map(Path::new).or(known);
    let mut roots = RootCertStore::empty();
    if let Some(found) = file.and_then(|file| CertificateDer::pem_file_iter(file).ok()) {
        roots.add_parsable_certificates(found.flatten());
    }
    let provider = Arc::new(tokio_rustls::rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.expect("ring speaks all versions of TLS").with_root_certificates(roots);
    Arc::new(config.with_no_client_auth())
}

#[async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut parts, body) = request.into_parts();
        let invalid = || error(HttpErrorKind::Unknown, std::io::Error::other("the address has no host"));
        let authority = parts.uri.authority().ok_or_else(invalid)?.clone();
        let is_tls = parts.uri.scheme_str() == Some("https");
        let port = authority.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        // The server gets the path alone, and the host beside it.
        let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
        parts.uri = path.parse::<Uri>().map_err(|e| error(HttpErrorKind::Unknown, e))?;
        if !parts.headers.contains_key(header::HOST) {
            let host = header::HeaderValue::from_str(authority.as_str());
            let host = host.map_err(|e| error(HttpErrorKind::Unknown, e))?;
            parts.headers.insert(header::HOST, host);
        }
        let request = HttpRequest::from_parts(parts, body);
        let connect = async {
            let stream = match &self.proxy {
                Some(proxy) => proxy.tunnel(authority.host(), port).await?,
                None => TcpStream::connect((host.as_str(), port)).await?,
            };
            stream.set_nodelay(true)?;
            if !is_tls {
                return Ok((Some(stream), None));
            }
            let name = ServerName::try_from(host.clone()).map_err(std::io::Error::other)?;
            let config = self.tls.get_or_init(trusted).clone();
            Ok::<_, std::io::Error>((None, Some(TlsConnector::from(config).connect(name, stream).await?)))
        };
        let connected = tokio::time::timeout(CONNECT, connect).await;
        let connected = connected.map_err(|_| late(HttpErrorKind::Connect, "connection", CONNECT))?;
        let failed = |e: std::io::Error| match e.kind() {
            // TLS has refused the server's certificate, or the proxy the tunnel, and would again.
            std::io::ErrorKind::InvalidData => error(HttpErrorKind::Unknown, e),
            _ => error(HttpErrorKind::Connect, e),
        };
        match connected.map_err(failed)? {
            (Some(plain), _) => send(plain, request).await,
            (None, Some(secret)) => send(secret, request).await,
            (None, None) => unreachable!("there is a connection"),
        }
    }
}

/// Sends a request and gets its whole answer, so that a store that falls silent in the middle is noticed.
async fn send<S>(stream: S, request: HttpRequest) -> Result<HttpResponse, HttpError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let moves = Arc::new(AtomicU64::new(0));
    let stream = Watched { stream, moves: moves.clone() };
    let answer = async {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // Dropping the set closes the connection, so an upload that is given up sends no more.
        let mut driver = JoinSet::new();
        driver.spawn(connection);
        let (mut parts, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        parts.status = meant_status(parts.status, &parts.headers, &body);
        Ok::<_, hyper::Error>(HttpResponse::from_parts(parts, body.into()))
    };
    let answer = while_moving(&moves, SILENCE, answer).await;
    let answer = answer.ok_or_else(|| late(HttpErrorKind::Timeout, "answer", SILENCE))?;
    answer.map_err(|e| error(HttpErrorKind::Interrupted, e))
}

/// The status that an answer should have had. `object_store` decides by the status alone.
fn meant_status(status: StatusCode, headers: &header::HeaderMap, body: &[u8]) -> StatusCode {
    let has_code = |code: &&str| String::from_utf8_lossy(body).contains(&format!("<Code>{code}</Code>"));
    if status == StatusCode::OK && headers.contains_key(header::CONTENT_RANGE) {
        // rclone sends ranges like this.
        StatusCode::PARTIAL_CONTENT
    } else if status.is_client_error() && TRANSIENT.iter().any(has_code) {
        StatusCode::SERVICE_UNAVAILABLE
    } else {
        status
    }
}

/// Waits for `work` until a whole period passes without one of its `moves`.
async fn while_moving<T>(moves: &AtomicU64, period: Duration, work: impl Future<Output = T>) -> Option<T> {
    let mut work = std::pin::pin!(work);
    loop {
        let before = moves.load(Ordering::Relaxed);
        match tokio::time::timeout(period, &mut work).await {
            Ok(done) => return Some(done),
            Err(_) if moves.load(Ordering::Relaxed) == before => return None,
            Err(_) => {}
        }
    }
}

/// A connection that counts the reads and writes that get through.
struct Watched<S> {
    stream: S,
    moves: Arc<AtomicU64>,
}

impl<S> Watched<S> {
    fn counted<T>(&self, polled: Poll<T>) -> Poll<T> {
        self.moves.fetch_add(u64::from(polled.is_ready()), Ordering::Relaxed);
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(cx, into);
        self.counted(polled)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.counted(polled)
    }

    // Without writes of several buffers, hyper would copy each file into one of its own.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, buffers);
        self.counted(polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_silence_ends_a_request() {
        let (moves, period) = (AtomicU64::new(0), Duration::from_millis(1));
        // Nothing but the end of a period wakes it, so that it takes many of them.
        let slow = std::future::poll_fn(|_| match moves.fetch_add(1, Ordering::Relaxed) {
            0..20 => Poll::Pending,
            _ => Poll::Ready(()),
        });
        assert_eq!(while_moving(&moves, period, slow).await, Some(()));
        assert_eq!(while_moving(&moves, period, std::future::pending::<()>()).await, None);
    }
}
