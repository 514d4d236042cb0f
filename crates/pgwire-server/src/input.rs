//! The input side of a connection.

use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

use crate::bodies::Message;
use crate::frames::{FrameError, Frames};

/// Bytes that are taken from a client while its statement runs, only to see whether it is still there.
const READ_AHEAD: usize = 64 << 10;

/// The same for a subscriber that reports its status and does not read. It lasts for days at one report a second.
const STREAM_READ_AHEAD: usize = 16 << 20;

/// Room for one read of a COPY's data.
const COPY_READ: usize = 32 << 10;

/// A client that is told of the connection's end has this long to close its side.
const FAREWELL: Duration = Duration::from_secs(2);

/// What the client sends.
pub(crate) struct Input<R> {
    reader: R,
    buffer: BytesMut,
    frames: Frames,
    /// When the patience with a client that has left is over. The rest of its pipeline gets no more.
    overdue_at: Option<Instant>,
}

impl<R: AsyncRead + Unpin> Input<R> {
    /// `buffer` has what came with the start-up packet.
    pub(crate) fn new(reader: R, buffer: BytesMut) -> Self {
        Input { reader, buffer, frames: Frames::new(), overdue_at: None }
    }

    /// Says in which encoding the client writes from now on.
    pub(crate) fn set_page(&mut self, page: Option<&'static meridian_datum::CodePage>) {
        self.frames.page = page;
    }

    /// Says whether a COPY FROM STDIN is under way.
    pub(crate) fn set_copying(&mut self, is_copying: bool) {
        self.frames.is_copying = is_copying;
    }

    /// The next message, or `None` until [`Input::more`] has arrived. Its bytes move to `frame`.
    pub(crate) fn next<'f>(&mut self, frame: &'f mut BytesMut) -> Result<Option<Message<'f>>, FrameError> {
        self.frames.next(&mut self.buffer, frame)
    }

    /// A message of this type has arrived already, and is the next one.
    pub(crate) fn has_next(&self, tag: u8) -> bool {
        self.buffer.first() == Some(&tag)
    }

    /// Waits for bytes. False: the client has left.
    pub(crate) async fn more(&mut self) -> bool {
        if self.frames.is_copying {
            self.buffer.reserve(COPY_READ);
        }
        matches!(self.reader.read_buf(&mut self.buffer).await, Ok(n) if n > 0)
    }

    /// Returns when the client has left, though not before `patience` is over: its last statement may just be ending.
    /// `on_close` is called at once.
    pub(crate) async fn lost(&mut self, patience: Duration, on_close: impl FnOnce()) {
        let begun = Instant::now();
        while self.buffer.len() < READ_AHEAD {
            if !self.more().await {
                on_close();
                return tokio::time::sleep_until(*self.overdue_at.get_or_insert(begun + patience)).await;
            }
        }
        std::future::pending().await
    }

    /// Returns when the client has left, or has sent nothing for `limit`. Its bytes are kept for [`Input::next`].
    pub(crate) async fn silent_for(&mut self, limit: Option<Duration>) {
        let Some(limit) = limit else { return std::future::pending().await };
        while self.buffer.len() < STREAM_READ_AHEAD {
            if tokio::time::timeout(limit, self.more()).await != Ok(true) {
                return;
            }
        }
        tokio::time::sleep(limit).await;
    }

    /// Ends the connection; see [`hang_up`].
    pub(crate) async fn hang_up(mut self, writer: &mut (impl AsyncWrite + Unpin)) {
        hang_up(&mut self.reader, writer).await;
    }
}

/// Ends a connection in form. Encrypted clients are told that the answer was whole. What the client still sends is read
/// and dropped: the kernel answers unread data by a reset, which destroys what the client has not read yet.
pub(crate) async fn hang_up(reader: &mut (impl AsyncRead + Unpin), writer: &mut (impl AsyncWrite + Unpin)) {
    let farewell = async {
        writer.shutdown().await?;
        tokio::io::copy(reader, &mut tokio::io::sink()).await
    };
    // A client that is gone, or stays, is left alone.
    let _ended = tokio::time::timeout(FAREWELL, farewell).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_requests_of_a_departed_client_share_one_patience() {
        let mut input = Input::new(tokio::io::empty(), BytesMut::new());
        let (patience, request) = (Duration::from_secs(10), Duration::from_secs(6));
        assert!(tokio::time::timeout(request, input.lost(patience, || ())).await.is_err());
        assert!(tokio::time::timeout(request, input.lost(patience, || ())).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_is_silent_only_after_its_last_bytes() {
        let (mut client, server) = tokio::io::duplex(64);
        let (mut input, limit, begun) =
            (Input::new(server, BytesMut::new()), Duration::from_secs(60), Instant::now());
        let reports = async {
            for _ in 0..3 {
                tokio::time::sleep(limit / 2).await;
                client.write_all(b"d").await.unwrap();
            }
        };
        tokio::join!(input.silent_for(Some(limit)), reports);
        assert_eq!((begun.elapsed().as_secs(), &input.buffer[..]), (150, &b"ddd"[..]));
    }
}
