//! The facts of a connection, as its requests see them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meridian_loops::listener::Pass;
use parking_lot::Mutex;
use tonic::Request;

use crate::admin::Command;

/// Commands repeat their call until the work is done. The audit log gets one such call in this time.
const REPORT_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// The facts of a connection that its requests carry.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) pass: Pass,
    pub(crate) address: SocketAddr,
    /// The common name of the verified certificate; `None` in clear text.
    pub(crate) subject: Option<Arc<str>>,
    /// The last command that was reported to the audit log.
    last: Arc<Mutex<Option<(Command, Instant)>>>,
}

impl Caller {
    pub(crate) fn new(pass: Pass, address: SocketAddr, subject: Option<String>) -> Caller {
        Caller { pass, address, subject: subject.map(Arc::from), last: Arc::default() }
    }

    pub(crate) fn has_just_sent(&self, command: &Command) -> bool {
        self.last
            .lock()
            .as_ref()
            .is_some_and(|(last, at)| last == command && at.elapsed() < REPORT_AGAIN_AFTER)
    }

    pub(crate) fn note_sent(&self, command: Command) {
        *self.last.lock() = Some((command, Instant::now()));
    }
}

/// Protects the connection of an admitted request from eviction, as far as the port has room.
pub(crate) fn settle<T>(request: &Request<T>) {
    if let Some(caller) = request.extensions().get::<Caller>() {
        caller.pass.settle();
    }
}
