//! Requests that other nodes send here for their clients. Their answers are messages of the protocol too.

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_datum::SqlError;
use meridian_session::{SessionFactory, VisitHost};

use crate::sink::WireSink;

/// See [`meridian_session::serve_peer`].
///
/// # Errors
/// The message is malformed.
pub fn serve_peer(sessions: &SessionFactory, message: Bytes) -> BoxFuture<'_, Result<Bytes, SqlError>> {
    Box::pin(async move {
        let host = VisitHost {
            new_sink: || Box::new(WireSink::new(tokio::io::sink())),
            spawn: meridian_loops::spawn,
        };
        meridian_session::serve_peer(sessions, host, message).await
    })
}
