//! Revoked certificates, for all ports of a process and for the connections that it dials (docs/decisions/0152).
//!
//! Invariant: once [`Revocations::replace`] has returned, no handshake accepts a certificate of the new lists, and
//! every [`Watch`] of one fails its connection's next read or write. A watch that begins later fails from the start, so
//! a handshake that overlaps the replacement does not escape.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod lists;
mod stream;
#[cfg(test)]
mod tests;
mod verifier;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::{fmt, io};

use futures::task::AtomicWaker;
use parking_lot::{Mutex, RwLock};
use tokio_rustls::rustls::pki_types::CertificateDer;

pub use lists::{ListError, Lists};
pub use stream::Revocable;
pub use verifier::is_revoked;

/// An open connection whose other end has shown a certificate.
#[derive(Debug)]
struct Open {
    chain: Vec<CertificateDer<'static>>,
    is_revoked: AtomicBool,
    task: AtomicWaker,
    action: OnceLock<Action>,
}

/// Stops work that neither reads nor writes its connection.
struct Action(Box<dyn Fn() + Send + Sync>);

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Action")
    }
}

#[derive(Debug, Default)]
struct Shared {
    lists: RwLock<Arc<Lists>>,
    open: Mutex<BTreeMap<u64, Arc<Open>>>,
    next: AtomicU64,
}

/// The lists in force, and the open connections that they apply to. Clones share both.
#[derive(Clone, Debug, Default)]
pub struct Revocations(Arc<Shared>);

impl Revocations {
    /// The lists in force.
    pub fn lists(&self) -> Arc<Lists> {
        self.0.lists.read().clone()
    }

    /// Puts other lists in force. Returns the number of open connections that they end.
    pub fn replace(&self, lists: Lists) -> usize {
        let lists = Arc::new(lists);
        *self.0.lists.write() = lists.clone();
        let open: Vec<Arc<Open>> = self.0.open.lock().values().cloned().collect();
        let revoked = open.iter().filter(|open| lists.revoke(&open.chain));
        revoked.filter(|open| open.end()).count()
    }

    /// Watches a connection after its handshake. `None` if the other end has shown no certificate.
    pub fn watch(&self, chain: Option<&[CertificateDer<'static>]>) -> Option<Watch> {
        let open = Open {
            chain: chain?.to_vec(),
            is_revoked: AtomicBool::new(false),
            task: AtomicWaker::new(),
            action: OnceLock::new(),
        };
        let (open, number) = (Arc::new(open), self.0.next.fetch_add(1, Ordering::Relaxed));
        // The entry comes before the check, so either this call or `replace` sees the other's change.
        self.0.open.lock().insert(number, open.clone());
        if self.lists().revoke(&open.chain) {
            open.end();
        }
        Some(Watch { revocations: self.clone(), number, open })
    }
}

impl Open {
    /// Returns `false` if the connection was ended before.
    fn end(&self) -> bool {
        let was_revoked = self.is_revoked.swap(true, Ordering::AcqRel);
        self.task.wake();
        if let Some(action) = self.action.get() {
            action.0();
        }
        !was_revoked
    }
}

/// Tells one connection when the certificate of its other end is revoked.
#[derive(Debug)]
pub struct Watch {
    revocations: Revocations,
    number: u64,
    open: Arc<Open>,
}

impl Watch {
    /// Checks the certificate without waiting.
    ///
    /// # Errors
    /// It is revoked.
    pub fn check(&self) -> io::Result<()> {
        match self.open.is_revoked.load(Ordering::Acquire) {
            true => Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the certificate is revoked")),
            false => Ok(()),
        }
    }

    /// Calls `action` when the certificate is revoked from now on. Only the first action counts.
    pub fn on_revocation(&self, action: impl Fn() + Send + Sync + 'static) {
        self.open.action.get_or_init(|| Action(Box::new(action)));
    }

    /// Polls a read or a write unless the certificate is revoked. A revocation wakes the task that waits for it.
    pub fn guard<T>(
        watch: Option<&Watch>,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let Some(watch) = watch else { return poll(cx) };
        watch.check()?;
        let polled = poll(cx);
        if polled.is_pending() {
            watch.open.task.register(cx.waker());
            watch.check()?;
        }
        polled
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.revocations.0.open.lock().remove(&self.number);
    }
}
