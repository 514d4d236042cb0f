//! The numbers that `txid_current` and `pg_current_xact_id` give. The store does not use them.

use std::sync::atomic::{AtomicI64, Ordering};

/// The low bits of an id, which hold the number of its node.
const NODE_BITS: u32 = 11;

/// A node's source of ids. They follow the clock, so they ascend across restarts and roughly across nodes.
pub(crate) struct TransactionIds {
    node: i64,
    /// The time in the last id, in microseconds.
    last: AtomicI64,
}

impl TransactionIds {
    pub(crate) fn new(node: u32) -> Self {
        TransactionIds { node: i64::from(node % (1 << NODE_BITS)), last: AtomicI64::new(0) }
    }

    /// A new id for a transaction that began at this time.
    pub(crate) fn next(&self, began: i64) -> i64 {
        self.last.fetch_max(began, Ordering::Relaxed);
        ((self.last.fetch_add(1, Ordering::Relaxed) + 1) << NODE_BITS) | self.node
    }
}
