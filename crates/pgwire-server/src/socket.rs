//! The TCP connection of a client, which fails once the client has vanished.
//!
//! A client whose machine was switched off, or whose way here a firewall has forgotten, closes nothing. Two things tell:
//!
//! | what is on its way to the client | how its absence shows |
//! |---|---|
//! | nothing | the kernel asks whether it lives (keep-alive), and closes the connection after some questions in vain |
//! | data | the kernel asks nothing and sends the data again for a quarter of an hour, so [`Vigil`] looks at the acknowledgements |
//!
//! Both take as long as `tcp_keepalives_idle`, `_interval` and `_count` say. A client that lives and reads nothing keeps its
//! connection: its kernel goes on acknowledging.

use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use meridian_kernel::tcp::{Silence, silence};
use meridian_revocation::Watch;
use meridian_session::NetworkSettings;
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Interval};
use tracing::debug;

use crate::latch::Latch;
use crate::moving::MovingSocket;

/// How often the acknowledgements are looked at, at the least.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// So many attempts in vain are needed to call a client silent: single packets are lost.
const ATTEMPTS: u8 = 3;

/// A client's connection, or the half of it that is read.
pub(crate) struct ClientSocket {
    socket: MovingSocket,
    vigil: Vigil,
    /// The client's certificate, if it has shown one.
    pub(crate) watch: Option<Arc<Watch>>,
}

impl ClientSocket {
    /// Takes a connection that was just accepted.
    ///
    /// # Errors
    /// The client has left already.
    pub(crate) fn new(socket: TcpStream) -> io::Result<ClientSocket> {
        socket.set_nodelay(true)?;
        Ok(ClientSocket { socket: MovingSocket::new(socket), vigil: Vigil::new(), watch: None })
    }

    pub(crate) fn wishes(&self) -> Arc<Wishes> {
        self.vigil.wishes.clone()
    }

    pub(crate) fn writer(&self) -> MovingSocket {
        self.socket.clone()
    }

    pub(crate) fn halves(self) -> (ClientSocket, MovingSocket) {
        let writer = self.writer();
        (self, writer)
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let ClientSocket { socket, vigil, watch } = self.get_mut();
        let mut socket = socket.here()?;
        Watch::guard(watch.as_deref(), cx, |cx| match Pin::new(&mut *socket).poll_read(cx, buffer) {
            // The connection is read whenever nothing else is to be done, so the vigil needs no task of its own.
            Poll::Pending => vigil.poll(&socket, cx).map(Err),
            done => done,
        })
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let ClientSocket { socket, watch, .. } = self.get_mut();
        Watch::guard(watch.as_deref(), cx, |cx| Pin::new(socket).poll_write(cx, data))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let ClientSocket { socket, watch, .. } = self.get_mut();
        Watch::guard(watch.as_deref(), cx, |cx| Pin::new(socket).poll_write_vectored(cx, data))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }
}

/// What a session's settings say of its connection; the connection itself may be hidden behind encryption.
#[derive(Default)]
pub(crate) struct Wishes {
    settings: Mutex<NetworkSettings>,
    is_new: AtomicBool,
}

impl Wishes {
    /// The connection follows when it is read next.
    pub(crate) fn set(&self, settings: NetworkSettings) {
        *self.settings.lock() = settings;
        self.is_new.store(true, Ordering::Release);
    }
}

/// Watches whether the client acknowledges what it is sent.
struct Vigil {
    wishes: Arc<Wishes>,
    /// How long a client may be silent; nothing is watched before the first wishes.
    rounds: Option<(Duration, Interval, Latch)>,
    /// Since when every look has found attempts in vain.
    in_vain: Option<Instant>,
}

impl Vigil {
    fn new() -> Vigil {
        Vigil { wishes: Arc::default(), rounds: None, in_vain: None }
    }

    /// Resolves when the client has vanished.
    fn poll(&mut self, socket: &TcpStream, cx: &mut Context<'_>) -> Poll<io::Error> {
        if self.wishes.is_new.load(Ordering::Acquire) {
            self.wishes.is_new.store(false, Ordering::Release);
            let settings = *self.wishes.settings.lock();
            let patience = match apply(socket, &settings) {
                Ok(patience) => patience,
                Err(error) => return Poll::Ready(error),
            };
            let every = (patience / 4).clamp(Duration::from_millis(100), LOOK_EVERY);
            // The silence is up to one look older than it is known.
            let patience = patience.saturating_sub(every);
            self.rounds =
                Some((patience, tokio::time::interval_at(Instant::now() + every, every), Latch::new()));
        }
        loop {
            let Some((patience, rounds, latch)) = &mut self.rounds else { return Poll::Pending };
            let now = ready!(latch.poll(cx, |cx| rounds.poll_tick(cx)));
            match silence(socket.as_fd()) {
                Ok(silence) if is_gone(silence, &mut self.in_vain, now, *patience) => {
                    debug!(?silence, "a client has vanished");
                    return Poll::Ready(io::ErrorKind::TimedOut.into());
                }
                Ok(_) => {}
                Err(error) => return Poll::Ready(error),
            }
        }
    }
}

/// Whether a client that was silent at `in_vain`, and at every look since, has been so for longer than `patience`.
fn is_gone(silence: Silence, in_vain: &mut Option<Instant>, now: Instant, patience: Duration) -> bool {
    if silence.attempts < ATTEMPTS {
        *in_vain = None;
        return false;
    }
    // The last acknowledgement alone says little: a client that was idle for an hour has sent none for an hour.
    let began = *in_vain.get_or_insert(now);
    now.saturating_duration_since(began).min(silence.since) >= patience
}

/// Sets the socket's options. Returns after which time a silent client counts as gone.
fn apply(socket: &TcpStream, settings: &NetworkSettings) -> io::Result<Duration> {
    let seconds = |wish: Duration, name, usual| match wish {
        Duration::ZERO => Duration::from_secs(system(name).unwrap_or(usual)),
        wish => wish,
    };
    let idle = seconds(settings.keepalive_idle, "tcp_keepalive_time", 7200);
    let interval = seconds(settings.keepalive_interval, "tcp_keepalive_intvl", 75);
    let count = match settings.keepalive_count {
        0 => system("tcp_keepalive_probes").and_then(|n| u32::try_from(n).ok()).unwrap_or(9),
        count => count,
    };
    let socket = SockRef::from(socket);
    let questions = TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(count);
    socket.set_tcp_keepalive(&questions)?;
    if socket.tcp_user_timeout()?.unwrap_or_default() != settings.user_timeout {
        socket.set_tcp_user_timeout(Some(settings.user_timeout))?;
    }
    Ok(idle + interval * count)
}

/// The operating system's value of a setting of TCP.
fn system(name: &str) -> Option<u64> {
    std::fs::read_to_string(format!("/proc/sys/net/ipv4/{name}")).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn only_a_client_that_stays_silent_is_gone() {
        let patience = Duration::from_secs(45);
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let silent = |attempts, since| Silence { attempts, since: Duration::from_secs(since) };
        let mut in_vain = None;
        // Idle for an hour, and then a packet is lost.
        assert!(!is_gone(silent(1, 3600), &mut in_vain, at(0), patience));
        assert!(!is_gone(silent(3, 3600), &mut in_vain, at(10), patience));
        // It was slow, not gone.
        assert!(!is_gone(silent(0, 1), &mut in_vain, at(20), patience));
        assert!(!is_gone(silent(4, 3600), &mut in_vain, at(60), patience));
        assert!(!is_gone(silent(5, 3600), &mut in_vain, at(100), patience));
        assert!(is_gone(silent(6, 3600), &mut in_vain, at(105), patience));
    }

    #[tokio::test]
    async fn the_socket_follows_the_settings() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut server = ClientSocket::new(listener.accept().await.unwrap().0).unwrap();
        let settings = NetworkSettings {
            keepalive_idle: Duration::from_secs(7),
            keepalive_interval: Duration::from_secs(5),
            keepalive_count: 4,
            user_timeout: Duration::from_millis(1234),
            check_interval: None,
        };
        server.wishes().set(settings);
        let mut byte = [0];
        assert!(futures::poll!(std::pin::pin!(server.read(&mut byte))).is_pending(), "nothing was sent");
        let socket = SockRef::from(&*server.socket.here().unwrap()).try_clone().unwrap();
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), Duration::from_secs(7));
        assert_eq!(socket.tcp_keepalive_interval().unwrap(), Duration::from_secs(5));
        assert_eq!(socket.tcp_keepalive_retries().unwrap(), 4);
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(Duration::from_millis(1234)));
        client.write_all(b"x").await.unwrap();
        assert_eq!(server.read(&mut byte).await.unwrap(), 1);
    }
}
