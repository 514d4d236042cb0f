//! Reads the pieces of values, in the version that their rows were read in.

use futures::future::BoxFuture;
use meridian_catalog::TableId;
use meridian_datum::large::StandIn;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_keys::{self as keys, IndexKey};
use meridian_kv_api::{KvTxn, LockWait, Locking, ReadBound, ReadLock, ReadOnlyOptions, Reads};
use meridian_types::{Key, Span};

use super::pieces::{self, PIECE_BYTES};
use crate::context::Statement;
use crate::kv_error::sql_error;
use crate::ops::BATCH_BYTES;

/// The payload of each value, or `None` where the pieces are not those that the reference names.
type Payloads = Vec<Option<Vec<u8>>>;

/// Where pieces are read.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Txn(&'a dyn KvTxn, Locking),
    /// The newest pieces, with the statement's own writes.
    Newest(&'a Statement),
}

impl Source<'_> {
    pub(super) async fn read(self, values: &[StandIn]) -> Result<Payloads> {
        let mut payloads: Payloads = Vec::with_capacity(values.len());
        let mut wanted = Vec::new();
        for (at, value) in values.iter().enumerate() {
            payloads.push(Some(value.reference.begin_payload()));
            let bytes = value.reference.bytes();
            wanted
                .extend((0..pieces::count(bytes)).map(|n| (at, n, PIECE_BYTES.min(bytes - n * PIECE_BYTES))));
        }
        let (mut checksums, mut next) = (vec![0; values.len()], 0);
        while next < wanted.len() {
            if next > 0 {
                tokio::task::yield_now().await;
            }
            let (mut asked, mut asked_bytes) = (Vec::new(), 0);
            while !BATCH_BYTES.is_reached_by(asked_bytes) && next + asked.len() < wanted.len() {
                let (at, number, bytes) = wanted[next + asked.len()];
                // A request goes either to the store or to the session's temporary tables.
                if is_temporary(&values[at]) != is_temporary(&values[wanted[next].0]) {
                    break;
                }
                asked.push(keys::pieces::key(&values[at].prefix, number));
                asked_bytes += bytes;
            }
            let found = match self {
                Source::Txn(txn, locking) => txn.multi_get(asked, locking).await.map_err(sql_error)?,
                Source::Newest(stmt) => stmt.written(asked, Locking::SHARED).await?,
            };
            for stored in found {
                let (at, _, bytes) = wanted[next];
                next += 1;
                let Some(payload) = &mut payloads[at] else { continue };
                if stored.is_some_and(|stored| pieces::unpack(&stored, bytes, payload)) {
                    checksums[at] = crc32c::crc32c_append(checksums[at], &payload[payload.len() - bytes..]);
                } else {
                    payloads[at] = None;
                }
            }
        }
        for ((payload, value), checksum) in payloads.iter_mut().zip(values).zip(checksums) {
            payload.take_if(|_| checksum != value.reference.checksum);
        }
        Ok(payloads)
    }
}

fn snapshot(stmt: &Statement, bound: ReadBound) -> Box<dyn KvTxn> {
    stmt.kv.begin_read_only(ReadOnlyOptions { bound, single_operation: false })
}

fn is_temporary(value: &StandIn) -> bool {
    IndexKey::parse(&value.prefix).is_ok_and(|key| TableId(key.table.get() as u32).is_temporary())
}

/// The payloads of values whose rows the statement has read with `locking`.
pub(super) fn payloads<'a>(
    stmt: &'a Statement,
    values: &'a [StandIn],
    locking: Locking,
) -> BoxFuture<'a, Result<Vec<Vec<u8>>>> {
    Box::pin(async move {
        stmt.checkpoint().await?;
        // Each payload is copied once, into its value.
        let room = stmt.memory.node().holding();
        room.resize(2 * values.iter().map(|value| value.reference.bytes()).sum::<usize>())?;
        let found = stmt.cancel.guard(as_rows_were_read(stmt, values, locking)).await??;
        if !stmt.planned.is_read_only {
            let read = values.iter().zip(&found).filter(|(_, payload)| payload.is_some());
            stmt.large.found.get_or_init(Box::default).lock().extend(read.map(|(value, _)| value.clone()));
        }
        let mut all = Vec::with_capacity(values.len());
        for (value, payload) in values.iter().zip(found) {
            all.push(match payload {
                Some(payload) => payload,
                None => stmt.cancel.guard(in_another_version(stmt, value, locking)).await??,
            });
        }
        Ok(all)
    })
}

/// A snapshot for a single operation serves no second one, but another at its timestamp has the pieces of its rows.
pub(super) fn second_snapshot(stmt: &Statement, values: &[StandIn]) -> Option<Box<dyn KvTxn>> {
    // The result cache gives its executions a snapshot for all keys, but leaves that of EXPLAIN ANALYZE as it is.
    let is_noted = stmt.eval.observer.is_some() && stmt.stats.is_none();
    let is_spent = stmt.planned.single_operation
        && !is_noted
        && stmt.txn.id().is_none()
        && !values.iter().any(is_temporary);
    stmt.txn.read_timestamp().filter(|_| is_spent).map(|at| snapshot(stmt, ReadBound::At(at)))
}

async fn as_rows_were_read(stmt: &Statement, values: &[StandIn], locking: Locking) -> Result<Payloads> {
    if let Some(then) = second_snapshot(stmt, values) {
        return match Source::Txn(&*then, Locking::PLAIN).read(values).await {
            // It is the last commit of the rows' shard, which the shard of the pieces may have forgotten.
            Err(error) if error.state == SqlState::SNAPSHOT_TOO_OLD => {
                let now = snapshot(stmt, ReadBound::Strong);
                let found = Source::Txn(&*now, Locking::PLAIN).read(values).await?;
                if found.contains(&None) { Err(changed()) } else { Ok(found) }
            }
            found => found,
        };
    }
    let locking = match (locking.lock, locking.wait) {
        (ReadLock::None, LockWait::SkipLocked) => Locking { wait: locking.wait, ..Locking::PLAIN },
        // A lock on the pieces would keep out the updates that FOR KEY SHARE allows.
        (ReadLock::None | ReadLock::KeyShare, _) => Locking::PLAIN,
        _ => Locking::SHARED,
    };
    // Below cluster version 6 the store would refuse the sight of a load, and the checksums tell other versions apart.
    let locking = if stmt.keeps_sight_in_load() { stmt.rows().locking(locking) } else { locking };
    Source::Txn(&*stmt.txn, locking).read(values).await
}

/// Looks for a value whose row is newer than the snapshot, or which a function has replaced since the row was read.
async fn in_another_version(stmt: &Statement, value: &StandIn, locking: Locking) -> Result<Vec<u8>> {
    if stmt.txn.id().is_none() {
        return Err(damaged());
    }
    let committed = snapshot(stmt, ReadBound::Strong);
    for source in [Source::Txn(&*committed, Locking::PLAIN), Source::Newest(stmt)] {
        if let Some(payload) = source.read(std::slice::from_ref(value)).await?.pop().flatten() {
            return Ok(payload);
        }
    }
    // A retry ends up reading under locks, where no other transaction can be the cause.
    if stmt.txn.reads() != Reads::Locked || locking.lock == ReadLock::KeyShare {
        return Err(changed());
    }
    if stmt.txn.may_have_written(&Span::prefix(&Key::copy_from(&value.prefix))) {
        let message =
            "large value to be read was already modified by an operation triggered by the current command";
        return Err(SqlError::new(SqlState::TRIGGERED_DATA_CHANGE_VIOLATION, message));
    }
    Err(damaged())
}

#[cold]
fn changed() -> SqlError {
    SqlError::conflict("could not serialize access due to concurrent update")
}

#[cold]
pub(super) fn damaged() -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, "a piece of a large value is missing or damaged")
}
