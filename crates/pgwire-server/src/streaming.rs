//! A stream of changes: the session sends what there is, and the client says how far it is whenever it likes.

use std::time::Duration;

use bytes::BytesMut;
use futures::FutureExt;
use meridian_datum::SqlError;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::bodies::Message;
use crate::connection::{Ending, Exchange, STOP_WITHIN};
use crate::errors::protocol_violation;
use crate::frames::FrameError;
use crate::input::Input;

/// Why a stream is over.
pub(crate) enum StreamEnd {
    /// The client may send statements again.
    Stream,
    /// The session is to end.
    Session,
    Connection(Ending),
}

/// What the client has said.
enum ClientRequest {
    Nothing,
    /// It wants no more.
    Done,
    /// It leaves.
    Farewell,
}

/// Streams until the client or `shutdown` ends it, or an error does.
pub(crate) async fn stream<R, W>(
    input: &mut Input<R>,
    exchange: &mut Exchange<'_, W>,
    mut shutdown: impl Future<Output = ()> + Unpin,
) -> StreamEnd
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin + Send,
{
    let cancel = exchange.cancel_handle();
    loop {
        match hear(input, exchange) {
            Ok(ClientRequest::Nothing) => {}
            Ok(ClientRequest::Done) => {
                let ended = exchange.end_stream(None).await;
                return if ended { StreamEnd::Stream } else { StreamEnd::Connection(Ending::Whole) };
            }
            Ok(ClientRequest::Farewell) => return StreamEnd::Connection(Ending::Whole),
            Err(error) => {
                let ended = exchange.end_stream(Some(error)).await;
                return if ended { StreamEnd::Stream } else { StreamEnd::Connection(Ending::Whole) };
            }
        }
        let rest = {
            let mut step = std::pin::pin!(exchange.stream_step(input));
            tokio::select! {
                biased;
                rest = &mut step => rest,
                () = cancel.terminated() => match tokio::time::timeout(STOP_WITHIN, &mut step).await {
                    Ok(rest) => rest,
                    // The client does not read.
                    Err(_) => return StreamEnd::Connection(Ending::Torn),
                },
            }
        };
        match rest {
            Ok(Some(Duration::ZERO)) => {
                if input.more().now_or_never() == Some(false) {
                    return StreamEnd::Connection(Ending::Whole);
                }
            }
            Ok(Some(rest)) => tokio::select! {
                biased;
                () = cancel.terminated() => return StreamEnd::Session,
                () = &mut shutdown => {
                    cancel.terminate();
                    return StreamEnd::Session;
                }
                is_there = input.more() => if !is_there {
                    return StreamEnd::Connection(Ending::Whole);
                },
                () = tokio::time::sleep(rest) => {}
            },
            Ok(None) => return StreamEnd::Connection(Ending::Torn),
            Err(_) if cancel.is_terminated() => return StreamEnd::Session,
            Err(error) => {
                let ended = exchange.end_stream(Some(error)).await;
                return if ended { StreamEnd::Stream } else { StreamEnd::Connection(Ending::Whole) };
            }
        }
    }
}

/// Takes in all messages that have come.
fn hear<R, W>(input: &mut Input<R>, exchange: &mut Exchange<'_, W>) -> Result<ClientRequest, SqlError>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin + Send,
{
    loop {
        match input.next(&mut BytesMut::new()) {
            Ok(None) => return Ok(ClientRequest::Nothing),
            Ok(Some(Message::CopyData(data))) => exchange.heed_subscriber(data)?,
            Ok(Some(Message::CopyDone | Message::CopyFail(_))) => return Ok(ClientRequest::Done),
            Ok(Some(Message::Terminate)) => return Ok(ClientRequest::Farewell),
            Ok(Some(Message::Flush | Message::Sync)) => {}
            Ok(Some(_)) => {
                return Err(protocol_violation("unexpected message type during a stream of changes"));
            }
            Err(FrameError::BadBody { error, .. } | FrameError::Broken(error)) => return Err(error),
        }
    }
}
