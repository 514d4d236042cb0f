//! A socket that follows its task from loop to loop. If it stayed registered with another loop, each request would wake
//! two threads.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::io::AsyncWrite;
use tokio::net::TcpStream;

struct State {
    /// `None` after a move has failed.
    stream: Option<TcpStream>,
    /// The loop that the socket is registered with.
    home: Option<usize>,
    /// A move would lose the waker of a write that waits.
    is_write_pending: bool,
}

/// Clones are the same socket, and belong to one task.
#[derive(Clone)]
pub(crate) struct MovingSocket(Arc<Mutex<State>>);

impl MovingSocket {
    pub(crate) fn new(stream: TcpStream) -> MovingSocket {
        let state = State { stream: Some(stream), home: meridian_loops::current(), is_write_pending: false };
        MovingSocket(Arc::new(Mutex::new(state)))
    }

    /// The socket for a read, registered with the caller's loop.
    pub(crate) fn here(&self) -> io::Result<MappedMutexGuard<'_, TcpStream>> {
        let (mut state, here) = (self.0.lock(), meridian_loops::current());
        if state.home != here && !state.is_write_pending {
            state.home = here;
            state.stream =
                state.stream.take().map(|stream| TcpStream::from_std(stream.into_std()?)).transpose()?;
        }
        MutexGuard::try_map(state, |state| state.stream.as_mut())
            .map_err(|_| io::ErrorKind::NotConnected.into())
    }

    fn writing<T>(
        &self,
        poll: impl FnOnce(Pin<&mut TcpStream>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut state = self.0.lock();
        let Some(stream) = &mut state.stream else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        let polled = poll(Pin::new(stream));
        state.is_write_pending = polled.is_pending();
        polled
    }
}

impl AsyncWrite for MovingSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.writing(|stream| stream.poll_write(cx, data))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writing(|stream| stream.poll_shutdown(cx))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writing(|stream| stream.poll_write_vectored(cx, data))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}
