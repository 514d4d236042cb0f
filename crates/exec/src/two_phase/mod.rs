//! PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED in the store (docs/decisions/0071).
//!
//! ```text
//!   lock everything -> record: Preparing, with the writes -> the shards hold the locks -> record: Prepared
//!   one transaction makes the writes, and the record Ended -> the shards release the locks -> the record is deleted
//! ```
//! A record exists for as long as a shard may hold a lock, so any node can [`sweep`] up after one that died.

mod advisory;
mod record;
mod shares;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_catalog::KeyHomes;
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_keys::SystemKey;
use meridian_kv_api::{
    Attempts, Cluster, Held, Kv, KvTxn, KvWrite, Locking, ReadBound, ReadOnlyOptions, ScanRequest,
    lock_writes, txn_name,
};
use meridian_types::{Duration, Timestamp, TxnId};
use prost::Message;

pub use self::advisory::AdvisoryLocks;
use self::record::{Bucket, Phase, Record, Writes, decode};
use crate::changes::PendingLog;
use crate::context::Statement;
use crate::kv_error::transact_sql;
use crate::sql_error;

/// `max_prepared_transactions`. A leader compares each lock request with all holds of its shard.
const PREPARED_MAX: usize = 1000;

/// After this time in a passing phase, a record's node counts as dead.
const ABANDONED_AFTER: Duration = Duration::from_secs(15);

/// How old the records may be that a sweep reads, so that the nearest replica has them.
const SWEEP_STALENESS: Duration = Duration::from_secs(5);

/// A transaction identifier, and the session that names it.
#[derive(Debug)]
pub struct Named {
    /// The identifier.
    pub gid: String,
    /// The current role.
    pub role: String,
    /// Its oid; 0 for a user without a role.
    pub role_id: u32,
    /// A superuser may finish the transactions of others.
    pub is_superuser: bool,
    /// The oid of the session's database.
    pub database: u32,
}

impl Named {
    /// A role can be renamed, and its name be given to another. So the name counts only where no oid is recorded.
    fn may_finish(&self, record: &Record) -> bool {
        self.is_superuser
            || if record.owner_id == 0 { record.owner == self.role } else { record.owner_id == self.role_id }
    }
}

/// The id under which snapshots list a transaction while it is prepared.
#[derive(Clone, Copy)]
pub enum Listing<'a> {
    /// Older nodes would drop an id from the record.
    Unknown,
    WithoutId,
    /// The id with its time, and the node that has listed it so far.
    As(i64, Timestamp, &'a dyn Cluster),
}

/// The prepared transactions of the cluster, for metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    /// How many wait for their clients.
    pub count: usize,
    /// How long the oldest has waited.
    pub oldest: std::time::Duration,
}

/// A change of a record.
enum Step<'a> {
    /// Stores it with the writes of its [`Writes`], and its [reach](Held::reach).
    Create(Vec<KvWrite>, Bytes),
    /// Stores the locks that the shards hold, and takes the session's advisory locks over.
    Confirm(Vec<KvWrite>, &'a AdvisoryLocks, Listing<'a>),
    Commit,
    /// Ends it without effect, if it is in this phase.
    Abort(Phase),
    Delete,
}

/// Makes `txn` durable without committing it. On success it has ended; after an error the caller rolls it back.
pub fn prepare<'a>(
    kv: &'a dyn Kv,
    (txn, held): (&'a dyn KvTxn, Held),
    named: &'a Named,
    log: Option<&'a PendingLog>,
    advisory: &'a AdvisoryLocks,
    homes: &'a KeyHomes,
    listing: Listing<'a>,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let others = list(kv, ReadBound::Strong).await?;
        if others.len() >= PREPARED_MAX {
            return Err(SqlError::new(
                SqlState::OUT_OF_MEMORY,
                "maximum number of prepared transactions reached",
            ));
        }
        if let Some(ended) = others.iter().find(|r| r.gid == named.gid && r.phase() == Phase::Ended) {
            forget(kv, ended).await?;
        }
        let TxnId { first_start, node, seq } = txn.id().expect("a transaction that locks has an id");
        let mut record = Record {
            gid: named.gid.clone(),
            owner: named.role.clone(),
            owner_id: named.role_id,
            has_advisory_locks: !advisory.is_empty(),
            transaction_id: match listing {
                Listing::Unknown => None,
                Listing::WithoutId => Some(0),
                Listing::As(id, ..) => Some(id),
            },
            database: named.database,
            first_start: first_start.as_nanos(),
            node: node.get(),
            seq,
            spans: held.spans.into_iter().map(Into::into).collect(),
            ..Record::default()
        };
        let writes = record.share_writes(held.writes, log, homes);
        if !take(kv, &record, Step::Create(writes, held.reach)).await? {
            let message = format!("transaction identifier \"{}\" is already in use", named.gid);
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        let locks = txn.hold().await;
        if locks.is_err() {
            take(kv, &record, Step::Abort(Phase::Preparing)).await?;
            forget(kv, &record).await?;
        }
        let locks = record.share_locks(kv, locks.map_err(sql_error)?, homes)?;
        if !take(kv, &record, Step::Confirm(locks, advisory, listing)).await? {
            // A sweep has ended it, an advisory lock was lost, or its id has lapsed.
            if take(kv, &record, Step::Abort(Phase::Preparing)).await? {
                forget(kv, &record).await?;
            }
            let reason = meridian_kv_api::RetryReason::Recovered;
            return Err(sql_error(meridian_kv_api::KvError::Retry { reason }));
        }
        Ok(())
    })
}

/// Commits or rolls back a prepared transaction.
pub fn finish<'a>(kv: &'a dyn Kv, named: &'a Named, commits: bool) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let unknown = || {
            let message = format!("prepared transaction with identifier \"{}\" does not exist", named.gid);
            SqlError::new(SqlState::UNDEFINED_OBJECT, message)
        };
        let snapshot =
            kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
        let record = read(&*snapshot, &named.gid).await?.remove(&named.gid);
        let record = record.filter(|record| record.phase() == Phase::Prepared).ok_or_else(unknown)?;
        if !named.may_finish(&record) {
            return Err(SqlError::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                "permission denied to finish prepared transaction",
            )
            .with_hint("Must be superuser or the user that prepared the transaction."));
        }
        if record.database != named.database {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "prepared transaction belongs to another database",
            )
            .with_hint("Connect to the database where the transaction was prepared to finish it."));
        }
        if !take(kv, &record, if commits { Step::Commit } else { Step::Abort(Phase::Prepared) }).await? {
            return Err(unknown());
        }
        // The outcome stands. If a shard cannot be reached, a sweep releases its locks.
        let _ = forget(kv, &record).await;
        Ok(())
    })
}

/// Completes what a dead node or a cancelled statement has left in a passing phase. Returns what remains.
pub fn sweep(kv: &dyn Kv) -> BoxFuture<'_, Result<Backlog>> {
    Box::pin(async move {
        let now = kv.now().map_err(sql_error)?.earliest();
        let mut backlog = Backlog::default();
        for record in list(kv, ReadBound::AtLeast(now.saturating_sub(SWEEP_STALENESS))).await? {
            let is_old = Timestamp::from_nanos(record.since) + ABANDONED_AFTER < now;
            let has_ended = match record.phase() {
                Phase::Preparing => is_old && take(kv, &record, Step::Abort(Phase::Preparing)).await?,
                Phase::Prepared => {
                    let age = std::time::Duration::from_nanos(now.as_nanos().saturating_sub(record.since));
                    backlog = Backlog { count: backlog.count + 1, oldest: backlog.oldest.max(age) };
                    false
                }
                Phase::Ended => true,
            };
            if has_ended {
                forget(kv, &record).await?;
            }
        }
        Ok(backlog)
    })
}

/// The records under one key after a time shift, with their ages counting from `now` at the latest.
pub fn clamped(stored: Bytes, now: Timestamp) -> Result<Bytes> {
    let mut bucket: Bucket = decode(stored)?;
    bucket.records.iter_mut().for_each(|record| record.since = record.since.min(now.as_nanos()));
    Ok(bucket.encode_to_vec().into())
}

/// The names under which prepared transactions hold their locks.
pub async fn txn_names(kv: &dyn Kv) -> Result<Vec<String>> {
    Ok(list(kv, ReadBound::Strong).await?.iter().map(|record| txn_name(record.id())).collect())
}

/// The transactions of a database that are prepared, or are being prepared.
pub(crate) async fn unfinished_in(kv: &dyn Kv, database: u32) -> Result<Vec<TxnId>> {
    let all = list(kv, ReadBound::Strong).await?;
    let open = all.iter().filter(|record| record.database == database && record.phase() != Phase::Ended);
    Ok(open.map(Record::id).collect())
}

/// The ids of a database's transactions that were prepared at `at`.
pub fn ids_at(kv: &dyn Kv, database: u32, at: Timestamp) -> BoxFuture<'_, Result<Vec<i64>>> {
    Box::pin(async move {
        let mut all = list(kv, ReadBound::At(at)).await?;
        all.retain(|record| record.database == database && record.phase() == Phase::Prepared);
        if let Some(old) = all.iter().find(|record| record.transaction_id.is_none()) {
            let message =
                format!("transaction \"{}\" was prepared before version 5, and its id is unknown", old.gid);
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("End it with COMMIT PREPARED or ROLLBACK PREPARED."));
        }
        Ok(all.iter().filter_map(Record::taken_id).collect())
    })
}

/// The number of prepared transactions in a database.
pub async fn count_in(kv: &dyn Kv, database: u32) -> Result<usize> {
    let all = list(kv, ReadBound::Strong).await?;
    Ok(all.iter().filter(|record| record.database == database && record.phase() == Phase::Prepared).count())
}

/// The rows of `pg_prepared_xacts`.
pub(crate) async fn rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    let all = stmt.cancel.guard(list(&*stmt.kv, ReadBound::Strong)).await??;
    let row = |record: &Record| {
        let database = stmt.catalog.databases().find(|database| database.id.0 == record.database);
        let owner = match record.owner_id {
            0 => Some(&record.owner),
            id => stmt.catalog.roles().get(meridian_catalog::RoleId(id)).map(|role| &role.name),
        };
        vec![
            meridian_datum::plain::xid_value(record.taken_id().map_or(record.seq as u32, |id| id as u32)),
            Datum::from(record.gid.as_str()),
            crate::ops::timestamptz(Timestamp::from_nanos(record.since)),
            owner.map_or(Datum::Null, |name| Datum::from(name.as_str())),
            database.map_or(Datum::Null, |database| Datum::from(database.name.as_str())),
        ]
    };
    Ok(all.iter().filter(|record| record.phase() == Phase::Prepared).map(row).collect())
}

async fn list(kv: &dyn Kv, bound: ReadBound) -> Result<Vec<Record>> {
    let snapshot = kv.begin_read_only(ReadOnlyOptions { bound, single_operation: true });
    let (mut rest, mut records) = (Some(SystemKey::all_prepared()), Vec::new());
    while let Some(span) = rest {
        let request = ScanRequest { span, reverse: false, limit: PREPARED_MAX, locking: Locking::PLAIN };
        let page = snapshot.scan(request).await.map_err(sql_error)?;
        for (_, value) in page.rows {
            records.extend(decode::<Bucket>(value)?.records);
        }
        rest = page.resume;
    }
    Ok(records)
}

async fn read(txn: &dyn KvTxn, gid: &str) -> Result<Bucket> {
    let stored = txn.get(Bucket::key_of(gid), Locking::EXCLUSIVE).await;
    decode(stored.map_err(sql_error)?.unwrap_or_default())
}

/// Releases the locks of a transaction that has ended, and deletes its record.
async fn forget(kv: &dyn Kv, record: &Record) -> Result<()> {
    kv.release_hold(record.id(), record.locked()).await.map_err(sql_error)?;
    take(kv, record, Step::Delete).await.map(drop)
}

/// Takes a step in a transaction of its own. Returns `false` if the stored record does not allow it.
async fn take(kv: &dyn Kv, record: &Record, step: Step<'_>) -> Result<bool> {
    let (attempts, step) = (Attempts { age_of: Some(record.id().finisher()), ..Attempts::ONCE }, &step);
    transact_sql(kv, attempts, |txn| async move { try_step(kv, &*txn, record, step).await }).await
}

async fn try_step(kv: &dyn Kv, txn: &dyn KvTxn, record: &Record, step: &Step<'_>) -> Result<bool> {
    let (from, to) = match step {
        Step::Create(..) => (None, Some(Phase::Preparing)),
        Step::Confirm(..) => (Some(Phase::Preparing), Some(Phase::Prepared)),
        Step::Commit => (Some(Phase::Prepared), Some(Phase::Ended)),
        Step::Abort(from) => (Some(*from), Some(Phase::Ended)),
        Step::Delete => (Some(Phase::Ended), None),
    };
    let mut bucket = read(txn, &record.gid).await?;
    let stored = bucket.remove(&record.gid);
    if stored.map(|stored| (stored.id(), stored.phase())) != from.map(|from| (record.id(), from)) {
        return txn.rollback_confirmed().await.map(|()| false).map_err(sql_error);
    }
    if let Step::Confirm(_, _, Listing::As(_, time, cluster)) = step {
        cluster.hold_presence(txn).await.map_err(sql_error)?;
        if *time <= cluster.presence().lapsed_until {
            return Ok(false);
        }
    }
    let mut writes = match step {
        Step::Create(writes, _) => writes.clone(),
        Step::Confirm(_, locks, _) => {
            match advisory::hand_over(txn, locks, record.advisory_holder()).await? {
                Some(writes) => writes,
                None => return Ok(false),
            }
        }
        Step::Delete | Step::Abort(_) => Vec::new(),
        Step::Commit => {
            let (mut rows, mut log) = (Vec::<KvWrite>::new(), None::<PendingLog>);
            for key in record.write_keys() {
                let stored = txn.get(key, Locking::EXCLUSIVE).await.map_err(sql_error)?;
                let stored =
                    stored.ok_or_else(|| SqlError::internal("a prepared transaction has lost its writes"))?;
                let (own, own_log) = decode::<Writes>(stored)?.into_parts();
                rows.extend(own);
                log = log.or(own_log);
            }
            let apart = rows.extract_if(.., |write| PendingLog::is_apart(&write.key)).collect();
            lock_writes(txn, &rows).await.map_err(sql_error)?;
            if let Some(mut log) = log {
                if let Some(id) = record.taken_id() {
                    log.set_transaction(id);
                }
                rows.extend(log.reattach_apart(apart, kv, txn).map_err(sql_error)?);
                log.write(kv, txn, None).await.map_err(sql_error)?;
            }
            rows
        }
    };
    if record.has_advisory_locks && to == Some(Phase::Ended) {
        writes.push(advisory::release(record.advisory_holder()));
    }
    // After a change of roles, the store takes and releases locks by these records.
    let gid = record.gid.clone();
    match step {
        Step::Create(_, reach) => {
            writes.push(KvWrite { key: SystemKey::Hold(gid).encode(), value: Some(reach.clone()) })
        }
        Step::Confirm(locks, ..) => writes.extend_from_slice(locks),
        Step::Commit | Step::Abort(_) => {
            let keys =
                [record.write_keys(), record.lock_keys(), vec![SystemKey::PreparedLocks(gid).encode()]];
            writes.extend(keys.into_iter().flatten().map(|key| KvWrite { key, value: None }));
        }
        Step::Delete => writes.push(KvWrite { key: SystemKey::Hold(gid).encode(), value: None }),
    }
    let since = kv.now().map_err(sql_error)?.earliest().as_nanos();
    bucket.records.extend(to.map(|to| Record { phase: to.into(), since, ..record.clone() }));
    let value = (!bucket.records.is_empty()).then(|| bucket.encode_to_vec().into());
    writes.push(KvWrite { key: Bucket::key_of(&record.gid), value });
    txn.write(writes).await.map_err(sql_error)?;
    txn.commit().await.map(|_| true).map_err(sql_error)
}
