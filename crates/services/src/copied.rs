//! Data of COPY FROM STDIN, kept for a retry.
//!
//! A transaction keeps at most `copy_retry_limit` bytes, and a node at most [`NODE_BYTES_MAX`]. A transaction that
//! needs more continues, but cannot be retried.
//!
//! Invariant: the budget's count is the total size of all [`Copied`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use meridian_tuning::tunable;

/// Bytes that all transactions of a node keep together.
pub(crate) const NODE_BYTES_MAX: usize = 256 << 20;

tunable! {
    /// Data is kept in blocks, so growth moves nothing and small messages share an allocation.
    const BLOCK_BYTES: usize = 64 << 10, small = 16;
}

/// The bytes of COPY data that all sessions of a node keep.
#[derive(Clone, Debug, Default)]
pub struct CopyBudget(Arc<AtomicUsize>);

impl CopyBudget {
    fn take(&self, bytes: usize) -> bool {
        let within = |held: usize| held.checked_add(bytes).filter(|sum| *sum <= NODE_BYTES_MAX);
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, within).is_ok()
    }
}

/// COPY data in the order of arrival.
#[derive(Debug)]
pub struct Copied {
    budget: CopyBudget,
    blocks: Vec<Vec<u8>>,
    /// The total capacity of the blocks.
    bytes: usize,
}

impl Copied {
    pub fn new(budget: CopyBudget) -> Self {
        Copied { budget, blocks: Vec::new(), bytes: 0 }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends data. Returns `false` if that would exceed `limit` or the node's budget.
    #[must_use]
    pub fn push(&mut self, data: &[u8], limit: usize) -> bool {
        if let Some(last) = self.blocks.last_mut()
            && last.capacity() - last.len() >= data.len()
        {
            last.extend_from_slice(data);
            return true;
        }
        if !self.blocks.is_empty() {
            BLOCK_BYTES.note_crossing();
        }
        let block = data.len().max(BLOCK_BYTES.get());
        if self.bytes + block > limit || !self.budget.take(block) {
            return false;
        }
        let mut fresh = Vec::with_capacity(block);
        fresh.extend_from_slice(data);
        self.blocks.push(fresh);
        self.bytes += block;
        true
    }

    /// The data in order. A piece may end in the middle of a row.
    pub fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        self.blocks.iter().map(Vec::as_slice)
    }
}

impl Drop for Copied {
    fn drop(&mut self) {
        let before = self.budget.0.fetch_sub(self.bytes, Ordering::Relaxed);
        assert!(before >= self.bytes, "what is given back was taken");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_kept_in_order_within_the_limit_and_the_nodes_budget() {
        let budget = CopyBudget::default();
        let mut copied = Copied::new(budget.clone());
        let mut sent = Vec::new();
        for n in 0..10_000 {
            let line = format!("{n}\tx\n");
            assert!(copied.push(line.as_bytes(), 4 * BLOCK_BYTES.get()));
            sent.extend_from_slice(line.as_bytes());
        }
        assert_eq!(copied.pieces().collect::<Vec<_>>().concat(), sent);
        assert!(copied.push(&vec![b'x'; 2 * BLOCK_BYTES.get()], 4 * BLOCK_BYTES.get()));
        assert!(
            !copied.push(&vec![b'x'; 2 * BLOCK_BYTES.get()], 4 * BLOCK_BYTES.get()),
            "beyond its own limit"
        );
        assert_eq!(
            (copied.bytes(), budget.0.load(Ordering::Relaxed)),
            (4 * BLOCK_BYTES.get(), 4 * BLOCK_BYTES.get())
        );
        let mut other = Copied::new(budget.clone());
        assert!(!other.push(&vec![0; NODE_BYTES_MAX], usize::MAX), "beyond what the node has left");
        drop(copied);
        assert_eq!((other.bytes(), budget.0.load(Ordering::Relaxed)), (0, 0));
    }
}
