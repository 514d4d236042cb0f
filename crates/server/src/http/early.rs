//! Answers probes while a node opens its engines. On a large disk that takes minutes, and a supervisor kills a process
//! whose probes fail.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{StatusCode, header};
use axum::routing::get;
use meridian_pgwire_server::PgSecurity;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::ServerError;

/// After a quicker start, the node's own pages answer the requests that have waited.
const SILENT_FOR: Duration = Duration::from_millis(700);

/// The HTTP port of a node that is starting.
pub(crate) struct EarlyPort {
    address: SocketAddr,
    /// A failure to bind is reported later, since a directory in use explains more than a port in use.
    listener: Option<std::net::TcpListener>,
    _answering: DropGuard,
}

impl EarlyPort {
    /// Binds the port, and answers on the runtime's workers. So the caller may block its own thread.
    pub(crate) async fn open(address: SocketAddr, security: Option<Arc<PgSecurity>>) -> EarlyPort {
        let listener = TcpListener::bind(address).await.and_then(TcpListener::into_std).ok();
        let ended = CancellationToken::new();
        if let Some(Ok(copy)) = listener.as_ref().map(|port| port.try_clone().and_then(TcpListener::from_std))
        {
            tokio::spawn(ended.clone().run_until_cancelled_owned(answer(copy, security)));
        }
        EarlyPort { address, listener, _answering: ended.drop_guard() }
    }

    /// Stops answering, and hands the port over.
    pub(crate) async fn into_listener(self) -> Result<TcpListener, ServerError> {
        match self.listener.map(TcpListener::from_std) {
            Some(Ok(listener)) => Ok(listener),
            _ => super::bind(self.address).await,
        }
    }
}

async fn answer(listener: TcpListener, security: Option<Arc<PgSecurity>>) {
    // A connection that stayed open would never reach the node's own pages.
    const CLOSE: [(header::HeaderName, &str); 1] = [(header::CONNECTION, "close")];
    tokio::time::sleep(SILENT_FOR).await;
    let listener = meridian_loops::listener::Listener::new(listener, crate::open_files::ports().http.clone());
    let routes = Router::new()
        .route("/healthz", get(|| async { (CLOSE, "ok\n") }))
        .fallback(|| async { (StatusCode::SERVICE_UNAVAILABLE, CLOSE, "the node is opening its data\n") });
    let served = async { axum::serve(super::Connections::accept_from(listener, security)?, routes).await };
    if let Err(error) = served.await {
        tracing::warn!(%error, "probes get no answer until the node has opened its data");
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use meridian_authority::{Authority, Holder};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    async fn status_of(address: SocketAddr, path: &str) -> String {
        let (mut stream, mut answer) = (TcpStream::connect(address).await.unwrap(), String::new());
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        answer.split(' ').nth(1).unwrap().to_owned()
    }

    #[tokio::test]
    async fn a_starting_node_is_alive_but_not_ready_and_keeps_its_port() {
        let port = EarlyPort::open(([127, 0, 0, 1], 0).into(), None).await;
        let address = port.listener.as_ref().unwrap().local_addr().unwrap();
        assert_eq!(
            [status_of(address, "/healthz").await, status_of(address, "/readyz").await],
            ["200", "503"]
        );
        assert_eq!(port.into_listener().await.unwrap().local_addr().unwrap(), address);
    }

    #[tokio::test]
    async fn a_starting_node_with_certificates_answers_over_tls_and_in_clear_text() {
        let dir = std::env::temp_dir().join(format!("meridian-early-{}", std::process::id()));
        let (authority, trusted) = Authority::create(&dir, 30).unwrap();
        authority.issue(&Holder::Node(vec!["127.0.0.1".into()]), 10).unwrap();
        let security = crate::certificates::of_node(Some(&dir)).unwrap().clients;
        let port = EarlyPort::open(([127, 0, 0, 1], 0).into(), security).await;
        let address = port.listener.as_ref().unwrap().local_addr().unwrap();
        let script = r#"printf 'GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n' |
            openssl s_client -quiet -verify_return_error -CAfile "$0" -connect "$1""#;
        let mut probe = Command::new("sh");
        probe.args(["-c", script]).arg(trusted).arg(address.to_string());
        let probed = tokio::task::spawn_blocking(move || probe.output()).await.unwrap().unwrap();
        std::fs::remove_dir_all(&dir).unwrap();
        assert!(probed.stdout.starts_with(b"HTTP/1.1 200"), "{probed:?}");
        assert_eq!(status_of(address, "/healthz").await, "200");
    }
}
