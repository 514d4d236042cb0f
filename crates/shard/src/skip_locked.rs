//! SKIP LOCKED: locks the rows of a page that are free, row by row, and leaves out the others. The rest of the span is
//! not locked: such a statement asks for some rows, not for all.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_mvcc::Marks;
use meridian_types::{Key, Span, Timestamp};

use crate::fetch::{Missed, Wanted, newest_page};
use crate::leader::Work;
use crate::replica::{Replica, Step};
use crate::{LockMode, ReadMode, ReadOp, Request, RequestId, TxnRef, WaitPolicy};

/// The keys that are fetched together with one that missed.
const KEYS_AHEAD: usize = 64;

/// A request's search for free rows.
struct Search {
    txn: TxnRef,
    mode: LockMode,
    marks: Arc<Marks>,
    rows: Picked,
}

/// The rows that a SKIP LOCKED read has examined. The driver reads later, and may find further rows, which are unlocked.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Picked {
    pub(crate) locked: BTreeSet<Key>,
    pub(crate) skipped: BTreeSet<Key>,
}

impl Replica {
    pub(crate) fn skip_locked(&mut self, id: RequestId, work: Work, cx: &mut Step<'_>) {
        let Work::Read { txn, mode, wait: wait @ WaitPolicy::SkipLocked { most, since }, ops, below_layer } =
            work
        else {
            unreachable!("the caller matched")
        };
        // Rows in the overlay count as locked.
        let rows = Picked { skipped: self.overlaid_keys(&ops).into_iter().collect(), ..Picked::default() };
        let mut search = Search { txn, mode, marks: self.marks_for(&txn.id, below_layer), rows };
        let mut narrowed = ops.clone();
        let locked = self.lock_free_rows(&mut search, &mut narrowed, (most, since), cx);
        self.note_locks(&txn.id, cx);
        if let Err(missed) = locked {
            let request = Request::Read { mode: ReadMode::Locking { txn, mode, wait, below_layer }, ops };
            return self.await_fetch(id, request, missed, cx);
        }
        self.serve_locked(
            id,
            (txn.id, below_layer),
            narrowed,
            (Vec::new(), Timestamp::ZERO),
            Some(search.rows),
            cx,
        );
    }

    /// Locks up to `most` of the single rows, if they have not changed after `since`, and a page of each scan.
    fn lock_free_rows(
        &mut self,
        search: &mut Search,
        ops: &mut [ReadOp],
        (most, since): (u32, Timestamp),
        cx: &Step<'_>,
    ) -> Result<(), Missed> {
        let mut free = 0;
        for position in 0..ops.len() {
            match &mut ops[position] {
                ReadOp::Get(key) if search.rows.skipped.contains(key) || free == most => {}
                ReadOp::Get(key) => match self.lock_if_unchanged(search, key, since, cx) {
                    Ok(true) => free += 1,
                    Ok(false) => {}
                    Err(_) => {
                        let row = |op: &ReadOp| match op {
                            ReadOp::Get(key) => Some(Wanted::Row(key.clone())),
                            _ => None,
                        };
                        return Err(Missed(
                            ops[position..].iter().filter_map(row).take(KEYS_AHEAD).collect(),
                        ));
                    }
                },
                ReadOp::Scan { span, reverse, limit_rows, .. } => {
                    let mut locked = 0;
                    match self.lock_page(search, (span, *reverse, limit_rows), &mut locked, cx) {
                        // The page ends with the rows that are locked, and the next request goes on from there.
                        Err(_) if locked > 0 => *limit_rows = locked,
                        other => other?,
                    }
                }
                // These operations are not used with SKIP LOCKED.
                ReadOp::Changed { .. }
                | ReadOp::Changes { .. }
                | ReadOp::Versions { .. }
                | ReadOp::Unchanged { .. }
                | ReadOp::Digest { .. } => {}
            }
        }
        Ok(())
    }

    /// Locks the free rows of a scan and counts them in `locked`. May narrow the scan.
    fn lock_page(
        &mut self,
        search: &mut Search,
        (span, reverse, limit_rows): (&mut Span, bool, &mut usize),
        locked: &mut usize,
        cx: &Step<'_>,
    ) -> Result<(), Missed> {
        let mut rest = Some(span.clone());
        while let Some(unread) = rest.take().filter(|_| *locked < *limit_rows) {
            let marks = &search.marks;
            let Ok(page) = meridian_mvcc::scan(cx.reader, &newest_page(&unread, reverse, *limit_rows, marks))
            else {
                let (limit_rows, marks) = (*limit_rows, marks.clone());
                return Err(Wanted::Page { span: unread, reverse, limit_rows, marks }.into());
            };
            let is_short = page.rows.len() < *limit_rows;
            for (key, _) in page.rows {
                if *locked == *limit_rows {
                    break;
                }
                if search.rows.skipped.contains(&key) {
                    continue;
                }
                if self.lock_if_free(search, &key, cx)? {
                    *locked += 1;
                } else {
                    search.rows.skipped.insert(key);
                }
            }
            rest = page.resume;
            // This runs under the replica's lock, so a long run of dead rows takes several requests.
            if let Some(rest) = rest.as_ref().filter(|_| is_short) {
                *limit_rows = *locked;
                if *locked == 0 {
                    *span = rest.clone();
                }
            }
        }
        Ok(())
    }

    fn lock_if_unchanged(
        &mut self,
        search: &mut Search,
        key: &Key,
        since: Timestamp,
        cx: &Step<'_>,
    ) -> Result<bool, Missed> {
        if since < self.state.gc_horizon {
            return Ok(false);
        }
        if since < Timestamp::MAX {
            let seen = meridian_mvcc::look(cx.reader, key.as_bytes(), Timestamp::MAX, Some(&search.marks));
            if seen.map_err(|_| Wanted::Row(key.clone()))?.is_some_and(|seen| seen.since > since) {
                return Ok(false);
            }
        }
        self.lock_if_free(search, key, cx)
    }

    fn lock_if_free(&mut self, search: &mut Search, key: &Key, cx: &Step<'_>) -> Result<bool, Missed> {
        let (txn, mode) = (search.txn, search.mode.into());
        if !self.is_unhidden(txn, key, search.mode, cx)?
            || self.state.holder(&txn.id, &Span::point(key), mode).is_some()
        {
            return Ok(false);
        }
        let is_taken = self.leader_mut().locks.take_if_free(txn.id, key, mode);
        if is_taken {
            search.rows.locked.insert(key.clone());
        }
        Ok(is_taken)
    }
}
