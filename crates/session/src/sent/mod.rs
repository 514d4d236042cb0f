//! Statements that run in the region of their rows (docs/decisions/0136).
//!
//! ```text
//!   sender: the client's session                          visit: a session in the other region, for one request
//!     route   chooses the region
//!     send    --- Call: text, role, settings -----------> visit   runs it, and commits it with its answer (`answers`)
//!             <-- Reply: the client's bytes, the ending --        or declines, if it needs the sender's session
//!             a reply is lost: `answers` tells whether the visit has committed, and ensures that it never will if not
//! ```
//! Invariant: of a visit and the sender's own run of the same request, at most one commits.

mod answers;
mod message;
mod outbox;
mod route;
mod send;
#[cfg(test)]
mod tests;
mod visit;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use meridian_kv_api::SessionStatus;
use meridian_types::Key;
use parking_lot::Mutex;

pub(crate) use answers::sweep_regularly;
pub(crate) use message::Call;
pub(crate) use route::{learn, may_send, of_portal, of_query};
pub use visit::VisitHost;
pub(crate) use visit::{Visit, serve};

/// Set in the number of a visit's session.
const VISITOR: u64 = 1 << 62;

/// A node's part in sent statements.
#[derive(Default)]
pub(crate) struct Sent {
    /// The visits that run here, by the keys of their answers.
    visits: Mutex<HashMap<Key, Arc<Visit>>>,
    habits: route::Habits,
    /// Counts the requests that this node has sent.
    requests: AtomicU64,
}

/// True if the session with this number runs a request of another node's client.
pub(crate) fn is_visitor(session: u64) -> bool {
    session & VISITOR != 0
}

/// Shows each visit's transaction and waits in the row of its sender. A visit whose sender is not listed stays.
pub(crate) fn merge_visitors(sessions: Vec<SessionStatus>) -> Vec<SessionStatus> {
    let (visitors, mut listed): (Vec<_>, Vec<_>) = sessions.into_iter().partition(|s| is_visitor(s.id));
    for visitor in visitors {
        let is_sender = |s: &&mut SessionStatus| {
            (s.pid, s.started, s.state.as_str()) == (visitor.pid, visitor.started, "active")
                && s.txn.is_none()
        };
        match listed.iter_mut().find(is_sender) {
            Some(sender) => {
                (sender.txn, sender.awaits) = (visitor.txn, visitor.awaits);
                sender.transaction_started = visitor.transaction_started;
                sender.written.extend(visitor.written);
                sender.waits_for.extend(visitor.waits_for);
            }
            None => listed.push(visitor),
        }
    }
    listed
}
