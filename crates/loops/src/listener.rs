//! A listener with a bound on its open connections, so that clients cannot use up the files of the process
//! (docs/decisions/0126).
//!
//! Each connection holds a [`Slot`]. It is *anonymous* until its server [settles](Pass::settle) it. When a connection
//! arrives and no slot is free, anonymous ones are evicted.
//!
//! Invariants: the listeners of one [`Capacity`] have at most its number of connections open, and each one more that
//! waits for a slot. Settled connections never take all slots, so a new client always gets an answer.

use std::collections::BTreeMap;
use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// Connections that wait in the kernel to be accepted: enough for a burst of ten thousand clients.
const BACKLOG: i32 = 4_096;

/// A connection is safe from eviction for this long. The time in the kernel's queue counts, so a queue of any length
/// drains within it.
const GRACE: Duration = Duration::from_secs(1);

/// A client that has sent something keeps at least this much of its grace.
const GRACE_MIN: Duration = Duration::from_millis(50);

/// An evicted connection frees its slot on another thread. One by one, that takes seconds on a busy machine.
const EVICTED_AT_ONCE: usize = 128;

/// The wait for a free slot, before more connections are evicted.
const EVICT_AGAIN: Duration = Duration::from_millis(10);

/// The pause after a failed accept, which would otherwise spin for want of files.
const ACCEPT_AGAIN: Duration = Duration::from_millis(50);

/// The slots of one or several listeners.
#[derive(Debug)]
pub struct Capacity {
    slots: Arc<Semaphore>,
    settled: Arc<Semaphore>,
    /// By the end of their grace, and their number.
    anonymous: Mutex<BTreeMap<(Instant, u64), CancellationToken>>,
    accepted: AtomicU64,
    evicted: AtomicU64,
}

impl Capacity {
    /// Room for so many settled connections, and `spare` anonymous ones beside them.
    ///
    /// # Panics
    /// `spare` is 0.
    pub fn new(settled: usize, spare: usize) -> Arc<Capacity> {
        assert!(spare > 0, "a new connection needs a slot before it can settle");
        Arc::new(Capacity {
            slots: Arc::new(Semaphore::new(settled + spare)),
            settled: Arc::new(Semaphore::new(settled)),
            anonymous: Mutex::default(),
            accepted: AtomicU64::new(0),
            evicted: AtomicU64::new(0),
        })
    }

    /// The number of connections that were closed to make room.
    pub fn evicted(&self) -> u64 {
        self.evicted.load(Ordering::Relaxed)
    }

    async fn make_room(&self) -> OwnedSemaphorePermit {
        loop {
            if let Ok(free) = self.slots.clone().try_acquire_owned() {
                return free;
            }
            self.evict();
            if let Ok(freed) = tokio::time::timeout(EVICT_AGAIN, self.slots.clone().acquire_owned()).await {
                return freed.expect("the semaphore is never closed");
            }
        }
    }

    fn evict(&self) {
        let (now, mut anonymous) = (Instant::now(), self.anonymous.lock());
        for _ in 0..EVICTED_AT_ONCE {
            let Some(first) = anonymous.first_entry().filter(|first| first.key().0 <= now) else { return };
            first.remove().cancel();
            let evicted = self.evicted.fetch_add(1, Ordering::Relaxed) + 1;
            if evicted.is_power_of_two() {
                tracing::warn!(evicted, "a port is full: connections without a login are closed");
            }
        }
    }
}

/// A bound port.
#[derive(Debug)]
pub struct Listener {
    listener: TcpListener,
    capacity: Arc<Capacity>,
}

impl Listener {
    /// Bounds the connections of a listener, and lengthens its queue in the kernel.
    pub fn new(listener: TcpListener, capacity: Arc<Capacity>) -> Listener {
        if let Err(error) = SockRef::from(&listener).listen(BACKLOG) {
            tracing::warn!(%error, "the queue of a port stays short");
        }
        Listener { listener, capacity }
    }

    /// The address that was bound.
    ///
    /// # Errors
    /// The socket is gone.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// The next connection. The caller closes it once the slot is [evicted](Slot::evicted), and then drops the slot.
    pub async fn accept(&self) -> (TcpStream, SocketAddr, Slot) {
        let (stream, peer) = loop {
            match self.listener.accept().await {
                Ok(accepted) => break accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_AGAIN).await;
                }
            }
        };
        let permit = self.capacity.make_room().await;
        let pass = Pass(Arc::new(Holder {
            capacity: self.capacity.clone(),
            number: self.capacity.accepted.fetch_add(1, Ordering::Relaxed),
            eviction: CancellationToken::new(),
            is_settled: AtomicBool::new(false),
            state: Mutex::new(State::Anonymous(Instant::now())),
        }));
        pass.protect_for(grace_left(&stream));
        (stream, peer, Slot { pass, _permit: permit })
    }
}

fn grace_left(stream: &TcpStream) -> Duration {
    let queued =
        meridian_kernel::tcp::silence(stream.as_fd()).map_or(Duration::ZERO, |silence| silence.since);
    let left = GRACE.saturating_sub(queued);
    let has_sent = || SockRef::from(stream).peek(&mut [MaybeUninit::uninit()]).is_ok_and(|bytes| bytes > 0);
    if left < GRACE_MIN && has_sent() { GRACE_MIN } else { left }
}

#[derive(Debug)]
enum State {
    /// With the end of its grace.
    Anonymous(Instant),
    Settled {
        _permit: OwnedSemaphorePermit,
    },
    Closed,
}

#[derive(Debug)]
struct Holder {
    capacity: Arc<Capacity>,
    number: u64,
    eviction: CancellationToken,
    is_settled: AtomicBool,
    /// Locked before the capacity's list.
    state: Mutex<State>,
}

/// A handle by which a server protects one connection from eviction.
#[derive(Clone, Debug)]
pub struct Pass(Arc<Holder>);

impl Pass {
    /// Protects the connection for good. Returns `false` if it was evicted already, or too many have settled.
    pub fn settle(&self) -> bool {
        let Holder { capacity, number, state, .. } = &*self.0;
        let mut state = state.lock();
        let State::Anonymous(until) = *state else { return matches!(*state, State::Settled { .. }) };
        let Ok(permit) = capacity.settled.clone().try_acquire_owned() else { return false };
        let was_listed = capacity.anonymous.lock().remove(&(until, *number)).is_some();
        if was_listed {
            *state = State::Settled { _permit: permit };
            self.0.is_settled.store(true, Ordering::Relaxed);
        }
        was_listed
    }

    /// Lets the grace of an anonymous connection end after `time`, sooner or later than before.
    pub fn protect_for(&self, time: Duration) {
        let Holder { capacity, number, eviction, state, .. } = &*self.0;
        let mut state = state.lock();
        let State::Anonymous(until) = &mut *state else { return };
        let mut anonymous = capacity.anonymous.lock();
        anonymous.remove(&(*until, *number));
        *until = Instant::now() + time;
        if !eviction.is_cancelled() {
            anonymous.insert((*until, *number), eviction.clone());
        }
    }
}

/// One connection's share of a [`Capacity`].
#[derive(Debug)]
pub struct Slot {
    pass: Pass,
    _permit: OwnedSemaphorePermit,
}

impl Slot {
    /// The handle that protects this connection.
    pub fn pass(&self) -> &Pass {
        &self.pass
    }

    /// Resolves when the connection must close.
    pub async fn evicted(&self) {
        let mut cancelled = std::pin::pin!(self.pass.0.eviction.cancelled());
        // A session polls this at each wake, and must not take a lock for it.
        let is_settled = || self.pass.0.is_settled.load(Ordering::Relaxed);
        std::future::poll_fn(|cx| if is_settled() { Poll::Pending } else { cancelled.as_mut().poll(cx) })
            .await;
    }

    /// Ties the slot to a stream, for a server that only knows streams.
    pub fn hold<S>(self, stream: S) -> Held<S> {
        Held { stream, evicted: Box::pin(self.pass.0.eviction.clone().cancelled_owned()), slot: self }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let Holder { capacity, number, state, .. } = &*self.pass.0;
        let mut state = state.lock();
        if let State::Anonymous(until) = std::mem::replace(&mut *state, State::Closed) {
            capacity.anonymous.lock().remove(&(until, *number));
        }
    }
}

/// A stream with its slot. After an eviction, it fails instead of waiting.
pub struct Held<S> {
    /// Declared first, so that it closes before the slot is free.
    stream: S,
    evicted: Pin<Box<WaitForCancellationFutureOwned>>,
    slot: Slot,
}

impl<S: Unpin> Held<S> {
    /// The handle that protects this connection.
    pub fn pass(&self) -> &Pass {
        self.slot.pass()
    }

    fn poll<T>(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let this = self.get_mut();
        match poll(Pin::new(&mut this.stream), cx) {
            Poll::Pending => {
                this.evicted.as_mut().poll(cx).map(|()| Err(io::ErrorKind::ConnectionAborted.into()))
            }
            done => done,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Held<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(cx, |stream, cx| stream.poll_read(cx, buffer))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Held<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, |stream, cx| stream.poll_write(cx, data))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, |stream, cx| stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, |stream, cx| stream.poll_shutdown(cx))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(cx, |stream, cx| stream.poll_write_vectored(cx, data))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    async fn listener(settled: usize, spare: usize) -> Listener {
        Listener::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), Capacity::new(settled, spare))
    }

    /// A client's end, and the server's.
    async fn connect(listener: &Listener) -> (TcpStream, Held<TcpStream>) {
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _, slot) = listener.accept().await;
        (client, slot.hold(stream))
    }

    #[tokio::test]
    async fn a_new_connection_evicts_an_anonymous_one_and_never_a_settled_one() {
        let listener = listener(1, 1).await;
        let (_first, settled) = connect(&listener).await;
        let (mut idle, mut anonymous) = connect(&listener).await;
        assert!(settled.pass().settle() && settled.pass().settle());
        assert!(!anonymous.pass().settle(), "the spare slot stays for new clients");
        anonymous.pass().protect_for(Duration::ZERO);
        let served = tokio::spawn(async move { anonymous.read(&mut [0]).await.unwrap_err().kind() });
        let (_third, next) = connect(&listener).await;
        assert_eq!(served.await.unwrap(), io::ErrorKind::ConnectionAborted);
        assert_eq!((idle.read(&mut [0]).await.unwrap(), listener.capacity.evicted()), (0, 1));
        drop(settled);
        assert!(next.pass().settle());
    }

    #[tokio::test]
    async fn a_connection_keeps_its_slot_during_its_grace_and_cannot_settle_after_an_eviction() {
        let listener = listener(1, 1).await;
        let (_client, held) = connect(&listener).await;
        held.pass().protect_for(Duration::from_secs(3_600));
        listener.capacity.evict();
        assert_eq!(listener.capacity.evicted(), 0);
        held.pass().protect_for(Duration::ZERO);
        listener.capacity.evict();
        held.pass().protect_for(Duration::from_secs(3_600));
        assert!(!held.pass().settle());
    }
}
