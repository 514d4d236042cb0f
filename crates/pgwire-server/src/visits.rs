//! Requests that other nodes send here for their clients. Their answers are messages of the protocol too.

use async_trait::boxed;
use bytes::Bytes;
use meridian_datum::SqlError;
use meridian_session::{SessionFactory, VisitHost};

use crate::sink::WireSink;

/// See [`meridian_session::serve_peer`].
///
/// # Errors
/// The message is malformed.
#[boxed]
pub async fn serve_peer(sessions: &SessionFactory, message: Bytes) -> Result<Bytes, SqlError> {
    let host =
        VisitHost { new_sink: || Box::new(WireSink::new(tokio::io::sink())), spawn: meridian_loops::spawn };
    meridian_session::serve_peer(sessions, host, message).await
}
