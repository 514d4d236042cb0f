//! Locks of rows that were found without any (docs/decisions/0041).
//!
//! ```text
//!   plain read -> condition -> lock by key -> newer than the plain read? the statement is run again, with the locks that it has
//! ```
//! So UPDATE, DELETE and FOR UPDATE lock what they change or return, and nothing that they have only looked at.
//!
//! A lock of a key takes memory at its leader only until the row's new version is hidden there (docs/decisions/0037).
//! So a statement that writes its rows as it goes locks by key at any size, and the write buffer bounds that memory.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use meridian_datum::Result;
use meridian_kv_api::{LockWait, Locking, ScanRequest};
use meridian_tuning::tunable;
use meridian_types::{FamilyMember, Key, Span};

use super::points::POINTS_MAX;
use crate::context::Statement;
use crate::ops::PAGE_ROWS;

tunable! {
    /// With so many rows locked and not written, an operator locks ranges. A full write buffer has about as many.
    const UNWRITTEN_MAX: usize = 200_000, small = 4;
}

/// Estimates how many rows an operator has locked that its statement has not written since.
#[derive(Default)]
pub(super) struct UnwrittenLocks {
    rows: usize,
    /// [`Statement::changed_rows`] at the last call of `add`.
    changed: usize,
}

impl UnwrittenLocks {
    /// Counts rows that are about to be locked. Returns `true` if the earlier ones are too many to go on by key.
    pub(super) fn add(&mut self, stmt: &Statement, rows: usize) -> bool {
        let changed = stmt.changed_rows.load(Ordering::Relaxed);
        let earlier = self.rows.saturating_sub(changed - self.changed);
        *self = UnwrittenLocks { rows: earlier + rows, changed };
        UNWRITTEN_MAX.is_reached_by(earlier)
    }
}

/// Locks found rows, which are in order, and the keys between them. Other members of a family stay free.
pub(super) async fn lock_between(stmt: &Statement, keys: &[Key], locking: Locking) -> Result<()> {
    let mut bounds: BTreeMap<Option<FamilyMember>, (&Key, &Key)> = BTreeMap::new();
    for key in keys {
        let own = bounds.entry(FamilyMember::of(key.as_bytes())).or_insert((key, key));
        *own = (own.0.min(key), own.1.max(key));
    }
    let mut rest: Vec<Span> = bounds.into_values().map(|(first, last)| Span::around(first, last)).collect();
    while let Some(span) = rest.pop() {
        let limit = PAGE_ROWS.get();
        let request = ScanRequest { span, reverse: false, limit, locking: locking.found() };
        rest.extend(stmt.wait(stmt.rows().scan(request)).await?.resume);
    }
    Ok(())
}

/// Locks found rows, `most` at most where others are skipped. Which of them the statement has.
pub(super) async fn lock_found(
    stmt: &Statement,
    keys: Vec<Key>,
    locking: Locking,
    most: u64,
) -> Result<Vec<bool>> {
    let locking = locking.found();
    let mut have = Vec::with_capacity(keys.len());
    let mut wanted = usize::try_from(most).unwrap_or(usize::MAX);
    for chunk in keys.chunks(POINTS_MAX.piece_of(keys.len())) {
        let keys = chunk.to_vec();
        let values = if locking.wait == LockWait::SkipLocked {
            stmt.wait(stmt.rows().lock_free(keys, locking, wanted)).await?
        } else {
            stmt.wait(stmt.rows().multi_get(keys, locking)).await?
        };
        wanted = wanted.saturating_sub(values.iter().flatten().count());
        have.extend(values.iter().map(Option::is_some));
    }
    Ok(have)
}
