//! Plain reads of a load: its own hidden versions, laid over a snapshot (docs/decisions/0037).
//!
//! A hidden version lies above the snapshot's timestamp, and no version lies above it. So the newest version that the
//! load sees is the answer, unless another transaction has committed it since the snapshot. Then the snapshot has the
//! answer. The load's own versions count as shown since the beginning of time.

use std::collections::BTreeMap;

use meridian_mvcc::{Marks, ScanOptions, look, scan};
use meridian_storage::{Reader, StorageError};
use meridian_types::{Key, KeyValues, Span, Timestamp};

use crate::planted::Planted;
use crate::reads::rest_after;
use crate::replica::{Replica, Step};
use crate::{ReadOp, ReadResult, RequestId, Serve, TxnRef};

/// A short scan that finds only rows from after its snapshot looks at so many. Each would otherwise cost a request.
const SEARCH_ROWS: usize = 256;

impl Replica {
    /// Hands a read to the driver, once its snapshot can no longer change.
    pub(crate) fn serve_own(
        &self,
        id: RequestId,
        (txn, below_layer): (TxnRef, u32),
        (ops, at): (Vec<ReadOp>, Timestamp),
        cx: &mut Step<'_>,
    ) {
        let Some(leader) = self.leader.as_ref() else { return cx.reply(id, Err(self.not_leader())) };
        // The hidden versions end with the registration.
        if txn.registration.is_some() && !leader.is_registered(&txn) {
            return cx.abort(id, leader.wounds.reason(txn.id));
        }
        let bound = (!self.config.has(Planted::ShowAllLayers)).then_some(below_layer);
        let own = Some(self.marks_for(&txn.id, bound));
        cx.out.serve.push(Serve { own, ..Serve::at(id, ops, at, Some(self.state.marks.all())) });
    }
}

/// Answers a read of rows. `None` for other reads, which concern only the snapshot.
pub(crate) fn read(
    reader: &dyn Reader,
    serve: &Serve,
    own: &Marks,
    op: &ReadOp,
) -> Result<Option<ReadResult>, StorageError> {
    let (at, marks) = (serve.at, serve.marks.as_deref());
    Ok(match *op {
        ReadOp::Get(ref key) => {
            let seen = match look(reader, key.as_bytes(), Timestamp::MAX, Some(own))? {
                Some(newer) if newer.since > at => look(reader, key.as_bytes(), at, marks)?,
                seen => seen,
            };
            Some(ReadResult::Value(seen.and_then(|seen| seen.value)))
        }
        ReadOp::Scan { ref span, reverse, limit_rows, limit_bytes } => {
            Some(page(reader, &ScanOptions { span, at, reverse, limit_rows, limit_bytes, marks }, own)?)
        }
        _ => None,
    })
}

fn page(reader: &dyn Reader, snapshot: &ScanOptions<'_>, own: &Marks) -> Result<ReadResult, StorageError> {
    let (mut rows, mut resume) = overlaid(reader, snapshot, own)?;
    if rows.is_empty() && resume.is_some() && snapshot.limit_rows < SEARCH_ROWS {
        (rows, resume) = overlaid(reader, &ScanOptions { limit_rows: SEARCH_ROWS, ..*snapshot }, own)?;
    }
    if rows.len() > snapshot.limit_rows {
        rows = rows.iter().take(snapshot.limit_rows).collect();
        resume = match rows.last() {
            Some((last, _)) => rest_after(snapshot.span, &Key::copy_from(last), snapshot.reverse),
            None => Some(snapshot.span.clone()),
        };
    }
    Ok(ReadResult::Rows { rows, resume })
}

/// The first rows of the span, and its rest. They may be more or fewer than the limit.
fn overlaid(
    reader: &dyn Reader,
    snapshot: &ScanOptions<'_>,
    own: &Marks,
) -> Result<(KeyValues, Option<Span>), StorageError> {
    let now = scan(reader, &ScanOptions { at: Timestamp::MAX, marks: Some(own), ..*snapshot })?;
    if now.newest <= snapshot.at {
        return Ok((now.rows, now.resume));
    }
    // Only the keys that both pages cover are known, so the second scan ends with the first.
    let span = snapshot.span;
    let covered = match &now.resume {
        None => span.clone(),
        Some(rest) if snapshot.reverse => {
            span.starting_at(rest.end.clone().expect("the rest of a descending scan has an end"))
        }
        Some(rest) => span.ending_at(Some(rest.start.clone())),
    };
    let then = scan(reader, &ScanOptions { span: &covered, ..*snapshot })?;
    let resume = match then.resume {
        None => now.resume,
        Some(rest) if snapshot.reverse => Some(span.ending_at(rest.end)),
        Some(rest) => Some(span.starting_at(rest.start)),
    };
    let mut both = BTreeMap::new();
    for (side, rows) in [&now.rows, &then.rows].into_iter().enumerate() {
        for (key, value) in
            rows.iter().filter(|&(key, _)| resume.as_ref().is_none_or(|rest| !rest.contains(key)))
        {
            both.entry(key).or_insert([None, None])[side] = Some(value);
        }
    }
    let mut rows: Vec<(&[u8], &[u8])> = Vec::with_capacity(both.len());
    for (key, [newest, earlier]) in both {
        let is_own = newest != earlier
            && look(reader, key, Timestamp::MAX, Some(own))?.is_some_and(|seen| seen.since <= snapshot.at);
        let value = if is_own { newest } else { earlier };
        rows.extend(value.map(|value| (key, value)));
    }
    if snapshot.reverse {
        rows.reverse();
    }
    Ok((rows.into_iter().collect(), resume))
}
