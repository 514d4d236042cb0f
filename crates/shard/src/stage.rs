//! The locks of staged chunks: the writes of a big commit that do not fit into its message.
//!
//! A chunk locks one span in each of its indexes if all these are free, which is quicker than a lock for each key.
//! Otherwise it locks its keys like a small commit, so that it neither waits for bystanders nor wounds them.
//!
//! The log has only one span around the whole chunk, and a new leader locks that for a prepared transaction. The spans of
//! two prepared transactions may overlap. A span that cannot be locked becomes a *fence*, at which all other work waits
//! (`hidden_locks.rs`). Older releases have no fences, so the gateway allows locks by key only once they are gone.

use meridian_locks::{Acquired, Discipline, LockTable, Mode, Need, Target, Ticket};
use meridian_tuning::shortcut;
use meridian_types::{Span, TxnId};

use crate::Write;
use crate::indexes::Index;
use crate::leader::Leader;
use crate::marks::span_of;
use crate::state::State;

shortcut! {
    const SPAN_FOR_EACH_INDEX;
}

fn certify(target: Target) -> Need {
    Need { target, mode: Mode::Certify }
}

/// The span locks for a chunk within `whole`; `None` if it must lock its keys one by one.
pub(crate) fn spans_to_lock(
    locks: &LockTable,
    txn: &TxnId,
    whole: &Span,
    writes: &[Write],
    by_keys: bool,
) -> Option<Vec<Need>> {
    if !by_keys {
        return Some(vec![certify(Target::Span(whole.clone()))]);
    }
    let indexes = writes.chunk_by(|a, b| Index::of(&a.key) == Index::of(&b.key));
    let needs: Vec<Need> = indexes.map(|writes| certify(Target::Span(span_of(writes)))).collect();
    let are_free = needs.iter().all(|need| !locks.is_blocked(txn, need));
    (are_free && SPAN_FOR_EACH_INDEX.is_allowed()).then_some(needs)
}

impl Leader {
    /// Restores the locks of all prepared transactions, while the table has no others.
    pub(crate) fn restore_locks(&mut self, state: &State) {
        let mut events = Vec::new();
        let mut take = |txn: &TxnId, needs| {
            self.locks.acquire(Ticket(u64::MAX), *txn, needs, Discipline::NoWait, &mut events)
                == Acquired::Granted
        };
        for (txn, prepared) in &state.prepared {
            let keys = prepared.record.writes.iter().map(|write| certify(Target::Point(write.key.clone())));
            assert!(take(txn, keys.collect()), "{txn} has prepared a key of another transaction");
        }
        for txn in state.prepared.keys() {
            for span in state.staged.get(txn).into_iter().flat_map(|chunks| chunks.values()) {
                if !take(txn, vec![certify(Target::Span(span.clone()))]) {
                    self.fences.push((span.clone(), *txn));
                }
            }
        }
        state.prepared.keys().for_each(|txn| self.locks.pin(*txn, &mut events));
        assert!(events.is_empty(), "a request waits at a leader that does not serve");
    }
}
