//! Plain reads of a load: its own hidden versions, laid over a snapshot (docs/decisions/0037).
//!
//! A hidden version lies above the snapshot's timestamp, and no version lies above it. So the newest version that the
//! load sees is the answer, unless another transaction has committed it since the snapshot. Then the snapshot has the
//! answer. The load's own versions count as shown since the beginning of time.

use std::collections::BTreeMap;

use meridian_mvcc::{Marks, ScanOptions, look, scan};
use meridian_storage::{Reader, StorageError};
use meridian_types::{Key, Span, Timestamp};

use crate::planted::Planted;
use crate::reads::rest_after;
use crate::replica::{Replica, Step};
use crate::{ReadOp, ReadResult, RequestId, Serve, TxnRef};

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
    let now = scan(reader, &ScanOptions { at: Timestamp::MAX, marks: Some(own), ..*snapshot })?;
    if now.newest <= snapshot.at {
        return Ok(ReadResult::Rows { rows: now.rows, resume: now.resume });
    }
    let then = scan(reader, snapshot)?;
    // Only the keys that both pages cover are known.
    let rests = now.resume.into_iter().chain(then.resume);
    let mut resume: Option<Span> = match snapshot.reverse {
        false => rests.min_by_key(|rest| rest.start.clone()),
        true => rests.max_by_key(|rest| (rest.end.is_none(), rest.end.clone())),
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
    if rows.len() > snapshot.limit_rows {
        rows.truncate(snapshot.limit_rows);
        resume = rows
            .last()
            .and_then(|(last, _)| rest_after(snapshot.span, &Key::copy_from(last), snapshot.reverse));
    }
    Ok(ReadResult::Rows { rows: rows.into_iter().collect(), resume })
}
