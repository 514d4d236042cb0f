//! Functions on advisory locks, and their part of `pg_locks`.

use std::collections::BTreeSet;

use bytes::Bytes;
use meridian_catalog::advisory::{AdvisoryLock, LockOwner, LockRequest, decode_lease};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_introspection::{AdvisoryAction, AdvisoryCall};
use meridian_keys::{AdvisoryId, AdvisoryKey, DescriptorId, SystemKey};
use meridian_kv_api::{KvTxn, Locking, ReadBound, ReadOnlyOptions, scan_all};
use meridian_types::{Key, Span};

use crate::context::Statement;

/// Calls a function. A NULL among the arguments makes nothing happen, as in PostgreSQL.
pub(crate) async fn call(stmt: &Statement, call: AdvisoryCall, args: &[Datum]) -> Result<Datum> {
    let small = |v: &Datum| v.expect_int().and_then(|v| i32::try_from(v).ok());
    let id = match args {
        [] => None,
        args if args.iter().any(Datum::is_null) => return Ok(Datum::Null),
        [one] => one.expect_int().map(AdvisoryId::One),
        [a, b, ..] => small(a).zip(small(b)).map(|(a, b)| AdvisoryId::Two(a, b)),
    };
    let key = match id {
        None => None,
        Some(id) => {
            let name = stmt.session.database();
            let database = stmt.catalog.database(name).ok_or_else(|| {
                let message = format!("database \"{name}\" does not exist");
                SqlError::new(SqlState::INVALID_CATALOG_NAME, message)
            })?;
            Some(AdvisoryKey { database: DescriptorId::new(u64::from(database.id.0)), id })
        }
    };
    let done = stmt.session.advisory(call, key, stmt).await?;
    Ok(match call.action {
        AdvisoryAction::TryLock | AdvisoryAction::Unlock => Datum::Bool(done),
        AdvisoryAction::Lock | AdvisoryAction::UnlockAll => Datum::from(""),
    })
}

async fn scan(stmt: &Statement, txn: &dyn KvTxn, span: Span) -> Result<Vec<(Key, Bytes)>> {
    stmt.wait(scan_all(txn, span, Locking::SHARED)).await
}

/// A session has an advisory lock, or waits for it.
pub(super) struct Advisory {
    key: AdvisoryKey,
    pub(super) pid: i32,
    is_exclusive: bool,
    pub(super) is_granted: bool,
    /// The requests that it waits for: granted ones, and those before it in the queue.
    pub(super) blockers: Vec<LockRequest>,
    pub(super) owner: LockOwner,
}

impl Advisory {
    /// Its row in `pg_locks`.
    pub(super) fn row(&self) -> Vec<Datum> {
        let oid = |bits: u32| Datum::Int(i64::from(bits));
        let (class, object, kind) = match self.key.id {
            AdvisoryId::One(n) => (oid((n as u64 >> 32) as u32), oid(n as u32), 1),
            AdvisoryId::Two(a, b) => (oid(a as u32), oid(b as u32), 2),
        };
        let mode = if self.is_exclusive { "ExclusiveLock" } else { "ShareLock" };
        let mut columns = vec![Datum::from("advisory"), Datum::Int(self.key.database.get() as i64)];
        columns.extend(std::iter::repeat_n(Datum::Null, 5));
        columns.extend([class, object, Datum::Int(kind)]);
        let owner = format!("{}/{}", self.owner.holder.node.get(), self.owner.session);
        columns.push(Datum::from(&*owner));
        columns.extend([Datum::Int(i64::from(self.pid)), Datum::from(mode), Datum::Bool(self.is_granted)]);
        columns.extend([Datum::Bool(false), Datum::Null]);
        columns
    }
}

/// The advisory locks of the whole cluster.
pub(super) async fn requests(stmt: &Statement) -> Result<Vec<Advisory>> {
    stmt.cancel.guard(stmt.session.await_releases()).await?;
    let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
    let txn = stmt.kv.begin_read_only(options);
    let now = stmt.kv.now().map_err(crate::kv_error::sql_error)?.earliest();
    let is_alive = |(key, lease): &(Key, Bytes)| (decode_lease(lease) >= now).then(|| key.clone());
    let holders = scan(stmt, &*txn, SystemKey::lock_holders()).await?;
    let alive: BTreeSet<_> = holders.iter().filter_map(is_alive).collect();
    let has_lease = |request: &LockRequest| {
        let holder = request.owner.holder;
        alive.contains(&SystemKey::LockHolder { node: holder.node, start: holder.start }.encode())
    };
    let mut out = Vec::new();
    for (key, row) in scan(stmt, &*txn, SystemKey::advisory_locks()).await? {
        let Ok(SystemKey::AdvisoryLock(key)) = SystemKey::decode(key.as_bytes()) else { continue };
        let lock = AdvisoryLock::decode(Some(&row)).map_err(|e| SqlError::internal(e.to_string()))?;
        for r in lock.requests().iter().filter(|r| has_lease(r)) {
            let blockers = lock.blockers(r).into_iter().filter(has_lease).collect();
            out.push(Advisory {
                key,
                pid: r.pid,
                is_exclusive: r.is_exclusive,
                is_granted: r.is_granted,
                blockers,
                owner: r.owner,
            });
        }
    }
    Ok(out)
}
