//! Requests, by the HTTP and TLS libraries that the node has anyway.
//!
//! Each request has a connection of its own. Files are large and other requests are rare, so a pool would gain little.

use std::io::ErrorKind;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Body;
use hyper::{Request, Response, Uri, header};
use hyper_util::rt::TokioIo;
use meridian_tls::Trust;
use object_store::client::{HttpRequest, HttpRequestBody};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::Environment;
use crate::proxy::Proxies;

/// How long a connection may take to come about.
const CONNECT: Duration = Duration::from_secs(5);
/// A request is given up after a period of this length in which no byte has moved. A file may take as long as it needs.
const SILENCE: Duration = Duration::from_secs(30);
/// At most so many bytes are reserved for an answer before they arrive.
const RESERVED_MAX: u64 = 64 << 20;
/// Web firewalls block requests that name no agent.
const AGENT: &str = concat!("meridian/", env!("CARGO_PKG_VERSION"));

/// Why a request got no answer. The text has neither the request's path nor its headers.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HttpError {
    /// Another attempt would fail, too: a malformed address, an untrusted certificate, an answer that is too long.
    #[error("{0}")]
    Refused(String),
    /// No connection came about.
    #[error("{0}")]
    Connect(String),
    /// The server fell silent.
    #[error("{0}")]
    Timeout(String),
    /// The connection broke.
    #[error("{0}")]
    Interrupted(String),
}

/// The bounds of one request.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// From the start of the connection to the answer's last byte.
    pub time: Duration,
    /// The longest body of an answer.
    pub bytes: usize,
}

/// Makes requests. It follows no redirect, and repeats nothing.
#[derive(Clone, Debug, Default)]
pub struct Client {
    tls: Arc<OnceLock<Arc<ClientConfig>>>,
    proxies: Proxies,
}

impl Client {
    /// A client that follows `HTTPS_PROXY` and `NO_PROXY`, and trusts `SSL_CERT_FILE` or else the system's roots.
    pub fn new(variable: Environment<'_>) -> Client {
        Client { tls: Arc::default(), proxies: Proxies::new(variable) }
    }

    /// A client that trusts only the certificates of a PEM file, which is read now.
    ///
    /// # Errors
    /// The file can't be read, or has no certificate.
    pub fn trusting(&self, ca_file: &Path) -> Result<Client, HttpError> {
        let trust =
            Trust::of_file(ca_file).map_err(|error| refused(format!("{}: {error}", ca_file.display())))?;
        Ok(Client { tls: Arc::new(OnceLock::from(trust.client())), proxies: self.proxies.clone() })
    }

    /// Checks that the way to a server is configured well. Nothing is sent.
    ///
    /// # Errors
    /// The words for what the environment lacks.
    pub fn check(&self, server: &str) -> Result<(), String> {
        server.parse::<Uri>().map_or(Ok(()), |server| self.proxies.to(&server).map(drop))
    }

    /// Sends a GET request.
    ///
    /// # Errors
    /// As for [`Client::send`].
    pub async fn get(&self, url: &str, limits: Limits) -> Result<Response<Bytes>, HttpError> {
        let request = Request::get(url).body(Bytes::new()).map_err(refused)?;
        self.send(request, limits).await
    }

    /// Sends a request and gets its whole answer, whichever status that has.
    ///
    /// # Errors
    /// There is no complete answer within the limits.
    pub async fn send(&self, request: Request<Bytes>, limits: Limits) -> Result<Response<Bytes>, HttpError> {
        let exchange = self.exchange(request.map(HttpRequestBody::from), limits.bytes);
        let answer = tokio::time::timeout(limits.time, Box::pin(exchange)).await;
        answer.map_err(|_| HttpError::Timeout(late("answer", limits.time)))?
    }

    /// Sends a request, which may take as long as bytes move.
    pub(crate) async fn exchange(
        &self,
        request: HttpRequest,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, HttpError> {
        let (mut parts, body) = request.into_parts();
        let is_tls = match parts.uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(refused("the address has neither http:// nor https://")),
        };
        let authority = parts.uri.authority().ok_or_else(|| refused("the address has no host"))?.clone();
        let proxy =
            self.proxies.to(&parts.uri).map_err(|missing| refused(format!("the node needs {missing}")))?;
        let port = authority.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        // The server gets the path alone, and the host beside it.
        let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
        parts.uri = path.parse::<Uri>().map_err(refused)?;
        if !parts.headers.contains_key(header::HOST) {
            let host = header::HeaderValue::from_str(authority.as_str()).map_err(refused)?;
            parts.headers.insert(header::HOST, host);
        }
        parts.headers.entry(header::USER_AGENT).or_insert(header::HeaderValue::from_static(AGENT));
        let request = HttpRequest::from_parts(parts, body);
        let connect = async {
            let stream = match &proxy {
                Some(proxy) => proxy.tunnel(authority.host(), port).await?,
                None => TcpStream::connect((host.as_str(), port)).await?,
            };
            stream.set_nodelay(true)?;
            if !is_tls {
                return Ok((Some(stream), None));
            }
            let name = ServerName::try_from(host.clone()).map_err(std::io::Error::other)?;
            let config = self.tls.get_or_init(|| Trust::of_system().client()).clone();
            Ok::<_, std::io::Error>((None, Some(TlsConnector::from(config).connect(name, stream).await?)))
        };
        let connected = tokio::time::timeout(CONNECT, connect).await;
        let connected = connected.map_err(|_| HttpError::Connect(late("connection", CONNECT)))?;
        let failed = |e: std::io::Error| match e.kind() {
            // TLS has refused the server's certificate, or the proxy the tunnel, and would again.
            ErrorKind::InvalidData => refused(e),
            _ => HttpError::Connect(e.to_string()),
        };
        match connected.map_err(failed)? {
            (Some(plain), _) => send(plain, request, bytes_max).await,
            (None, Some(secret)) => send(secret, request, bytes_max).await,
            (None, None) => unreachable!("there is a connection"),
        }
    }
}

fn refused(why: impl std::fmt::Display) -> HttpError {
    HttpError::Refused(why.to_string())
}

fn interrupted(error: hyper::Error) -> HttpError {
    let mut cause: &dyn std::error::Error = &error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    HttpError::Interrupted(cause.to_string())
}

fn late(what: &str, limit: Duration) -> String {
    format!("no {what} within {} seconds", limit.as_secs())
}

/// Sends a request and gets its whole answer, so that a server that falls silent in the middle is noticed.
async fn send<S>(stream: S, request: HttpRequest, bytes_max: usize) -> Result<Response<Bytes>, HttpError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let moves = Arc::new(AtomicU64::new(0));
    let stream = Watched { stream, moves: moves.clone() };
    let answer = async {
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.map_err(interrupted)?;
        // Dropping the set closes the connection, so an upload that is given up sends no more.
        let mut driver = JoinSet::new();
        driver.spawn(connection);
        let (parts, mut body) = sender.send_request(request).await.map_err(interrupted)?.into_parts();
        let announced = body.size_hint().lower().min(RESERVED_MAX) as usize;
        let mut bytes: Vec<u8> = Vec::with_capacity(announced.min(bytes_max));
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.map_err(interrupted)?.into_data() else { continue };
            if data.len() > bytes_max - bytes.len() {
                return Err(refused(format!("the answer is longer than {bytes_max} bytes")));
            }
            bytes.extend_from_slice(&data);
        }
        Ok::<_, HttpError>(Response::from_parts(parts, Bytes::from(bytes)))
    };
    let answer = while_moving(&moves, SILENCE, answer).await;
    answer.ok_or_else(|| HttpError::Timeout(late("answer", SILENCE)))?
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
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn an_answer_may_have_any_status_but_not_any_length() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/a", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                assert!(String::from_utf8_lossy(&head).contains("user-agent: meridian/"));
                stream.write_all(b"HTTP/1.1 404 No\r\nContent-Length: 4\r\n\r\nnone").await.unwrap();
            }
        });
        let (client, limits) = (Client::default(), Limits { time: Duration::from_secs(60), bytes: 4 });
        let answer = client.get(&url, limits).await.unwrap();
        assert_eq!((answer.status().as_u16(), answer.into_body()), (404, Bytes::from_static(b"none")));
        assert!(matches!(client.get(&url, Limits { bytes: 3, ..limits }).await, Err(HttpError::Refused(_))));
        let other = url.replace("http:", "ftp:");
        assert!(matches!(client.get(&other, limits).await, Err(HttpError::Refused(_))));
    }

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
