//! Answers the clients of a node that cannot serve yet, so that they try another one.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::BytesMut;
use meridian_datum::{SqlError, SqlState};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{ClientSocket, PgServer, STARTUP_TIMEOUT, hang_up};
use crate::sink::WireSink;
use crate::startup::{Encryption, Opening, negotiate};
use crate::tls::PgSecurity;

impl PgServer {
    /// Refuses each login with 57P03, until the future is dropped.
    pub async fn refuse_logins(&self) -> Infallible {
        loop {
            let (stream, peer, slot) = self.listener.accept().await;
            let Ok(mut stream) = ClientSocket::new(stream) else { continue };
            let (balancers, security) = (self.balancers.clone(), self.security.clone());
            let answer = tokio::time::timeout(STARTUP_TIMEOUT, async move {
                if balancers.client(&mut stream, peer).await.is_some() {
                    answer(stream, security).await;
                }
            });
            tokio::spawn(async move {
                tokio::select! {
                    _ = answer => {}
                    () = slot.evicted() => {}
                }
            });
        }
    }
}

async fn answer(mut stream: ClientSocket, security: Option<Arc<PgSecurity>>) {
    let encryption = if security.is_some() { Encryption::Demanded } else { Encryption::Declined };
    let opening = negotiate(&mut stream, &mut BytesMut::new(), encryption).await;
    let (Ok(Opening::Encrypt), Some(security)) = (opening, security) else { return refuse(stream).await };
    if let Ok(stream) = security.keys().accept(stream).await {
        refuse(stream).await;
    }
}

async fn refuse(stream: impl AsyncRead + AsyncWrite + Send) {
    let error = SqlError::new(SqlState::CANNOT_CONNECT_NOW, "the database system is starting up")
        .with_hint("This node has not reached the cluster yet. Connect to another one.");
    let (mut reader, writer) = tokio::io::split(stream);
    let mut sink = WireSink::new(writer);
    sink.fatal(&error).await;
    hang_up(&mut reader, &mut sink.into_writer()).await;
}
