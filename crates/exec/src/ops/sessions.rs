//! The sessions of all nodes: `pg_stat_activity`, `pg_locks`, which of them wait for which, and their end by an administrator.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{Authority, CatalogSnapshot, Claims, DatabaseId, TableRef};
use meridian_datum::{ArrayValue, DataType, Datum, Result, SqlError, SqlState};
use meridian_introspection::CatalogFunction;
use meridian_keys::family;
use meridian_kv_api::{Awaited, LockInfo, SessionStatus, Signal};
use tokio::time::Instant;

use super::advisory::{self, Advisory};
use super::cluster::text;
use crate::context::Statement;

/// How often `pg_terminate_backend` looks whether the session is gone.
const LOOK: Duration = Duration::from_millis(20);

type Rows = Vec<Vec<Datum>>;

/// Locks of rows and advisory locks at one moment, or about one: the nodes are asked one by one.
pub(super) struct Locks {
    pub(super) rows: Vec<LockInfo>,
    pub(super) advisory: Vec<Advisory>,
    /// The transactions that clients have prepared. Read only if a transaction waits.
    prepared: Vec<String>,
}

impl Locks {
    pub(super) async fn read(stmt: &Statement) -> Result<Self> {
        let rows = stmt.wait(stmt.cluster.locks()).await?;
        let mut prepared = Vec::new();
        if rows.iter().any(|lock| !lock.granted) {
            prepared = stmt.cancel.guard(crate::two_phase::txn_names(&*stmt.kv)).await??;
        }
        Ok(Locks { rows, advisory: advisory::requests(stmt).await?, prepared })
    }

    /// The transactions whose locks are in the way of one that waits. Where there are none, it waits in a queue behind
    /// others that want a lock which conflicts with its own.
    pub(super) fn in_the_way_of(&self, txn: &str) -> BTreeSet<&str> {
        let waits: Vec<&LockInfo> =
            self.rows.iter().filter(|lock| !lock.granted && lock.txn == txn).collect();
        let conflicting = |granted: bool| -> BTreeSet<&str> {
            let conflicts = |other: &&LockInfo| waits.iter().any(|wanted| wanted.conflicts(other));
            let others = self.rows.iter().filter(|lock| lock.granted == granted && lock.txn != txn);
            others.filter(conflicts).map(|other| &*other.txn).collect()
        };
        let holders = conflicting(true);
        if holders.is_empty() { conflicting(false) } else { holders }
    }

    /// The sessions that `session` waits for.
    fn blocking(&self, session: &SessionStatus, all: &[SessionStatus]) -> BTreeSet<i32> {
        let holders = session.txn.as_deref().map(|txn| self.in_the_way_of(txn)).unwrap_or_default();
        let of_rows = all.iter().filter(|s| s.txn.as_deref().is_some_and(|txn| holders.contains(txn)));
        let waits = self.advisory.iter().filter(|lock| !lock.is_granted && lock.pid == session.pid);
        let of_advisory = waits.flat_map(|wanted| wanted.blockers.iter().map(|other| other.pid));
        // As in PostgreSQL, 0 stands for a prepared transaction.
        let of_prepared = self.prepared.iter().any(|txn| holders.contains(txn.as_str())).then_some(0);
        of_rows
            .map(|s| s.pid)
            .chain(of_advisory)
            .chain(of_prepared)
            .chain(session.waits_for.iter().copied())
            .collect()
    }

    /// What a session waits for, as `pg_stat_activity` names it.
    fn awaited(&self, session: &SessionStatus) -> Option<&'static str> {
        let waits = |lock: &LockInfo| !lock.granted && Some(&lock.txn) == session.txn.as_ref();
        if let Some(lock) = self.rows.iter().find(|lock| waits(lock)) {
            return Some(kind(lock));
        }
        if !session.waits_for.is_empty() {
            return Some("virtualxid");
        }
        self.advisory.iter().any(|lock| !lock.is_granted && lock.pid == session.pid).then_some("advisory")
    }
}

/// `tuple` for a row's lock, `relation` for one of a range of rows.
fn kind(lock: &LockInfo) -> &'static str {
    if lock.end.as_ref() == Some(&lock.start.next()) { "tuple" } else { "relation" }
}

pub(crate) async fn sessions(stmt: &Statement) -> Result<Vec<SessionStatus>> {
    stmt.cancel.guard(stmt.session.sessions()).await?
}

/// The client's address as an `inet`.
pub(super) fn client_address(stmt: &Statement, session: &SessionStatus) -> Datum {
    let known = session.client.zip(DataType::from_name("inet"));
    known
        .and_then(|(client, inet)| {
            meridian_datum::parse_text(&stmt.eval, &client.ip().to_string(), &inet).ok()
        })
        .unwrap_or_default()
}

/// The sessions whose schema changes wait for other transactions, each with the pids of those.
pub(super) async fn waiting_changes(stmt: &Statement) -> Result<Vec<(SessionStatus, Datum)>> {
    let (all, own) = (sessions(stmt).await?, stmt.session.backend_pid());
    if all.iter().all(|s| s.state != "active" || s.pid == own) {
        return Ok(Vec::new());
    }
    let locks = Locks::read(stmt).await?;
    let is_claim =
        |lock: &&LockInfo| !lock.granted && lock.mode == "exclusive" && Claims::is_key(&lock.start);
    let claimants: BTreeSet<&String> = locks.rows.iter().filter(is_claim).map(|lock| &lock.txn).collect();
    let waits = |s: &&SessionStatus| {
        (!s.waits_for.is_empty() && s.awaits != Awaited::SchemaChange)
            || s.txn.as_ref().is_some_and(|txn| claimants.contains(txn))
    };
    let with_pids = |s: &SessionStatus| {
        let pids: Vec<Datum> =
            locks.blocking(s, &all).into_iter().map(|pid| Datum::Int(i64::from(pid))).collect();
        (s.clone(), Datum::Array(Arc::new(ArrayValue::new(DataType::Int4, pids))))
    };
    Ok(all.iter().filter(waits).map(with_pids).collect())
}

/// Which session has which transaction open.
pub(super) async fn pids(stmt: &Statement) -> Result<HashMap<String, i32>> {
    Ok(sessions(stmt).await?.into_iter().filter_map(|s| Some((s.txn?, s.pid))).collect())
}

/// The rows of `meridian.sessions`.
pub(super) async fn rows(stmt: &Statement) -> Result<Rows> {
    let row = |s: SessionStatus| {
        vec![
            Datum::Int(i64::from(s.node.get())),
            Datum::Int(s.id as i64),
            text(&s.user),
            text(&s.database),
            text(&s.application),
            s.client.map_or(Datum::Null, |c| text(c.to_string())),
            Datum::TimestampTz(s.started),
            text(&s.state),
            Datum::TimestampTz(s.query_started),
            text(&s.query),
        ]
    };
    Ok(sessions(stmt).await?.into_iter().map(row).collect())
}

/// The rows of `pg_stat_activity`. What others do is a secret to all but superusers and members of `pg_read_all_stats`.
pub(super) async fn activity_rows(stmt: &Statement) -> Result<Rows> {
    let all = sessions(stmt).await?;
    let own = stmt.session.backend_pid();
    // Locks are asked for only where a session may wait for one.
    let locks = if all.iter().any(|s| s.state == "active" && s.pid != own) {
        Some(Locks::read(stmt).await?)
    } else {
        None
    };
    let reader = stmt.authority();
    let row = |s: &SessionStatus| {
        let database = stmt.catalog.database(&s.database).map(|d| Datum::Int(i64::from(d.id.0)));
        let role = Datum::Int(i64::from(stmt.catalog.roles().id_of(&s.user).0));
        let who = [
            database.unwrap_or(Datum::Null),
            text(&s.database),
            Datum::Int(i64::from(s.pid)),
            Datum::Null,
            role,
            text(&s.user),
            text(&s.application),
        ];
        let mut row = who.to_vec();
        if !reader.is(&s.user) && !reader.is("pg_read_all_stats") {
            row.extend(std::iter::repeat_n(Datum::Null, 13));
            row.extend([text("<insufficient privilege>"), Datum::Null]);
            return row;
        }
        let wait = match &*s.state {
            "active" => locks
                .as_ref()
                .and_then(|l| l.awaited(s))
                .map(|what| ("Lock", what))
                .or(event(s.awaits))
                .or((!s.waits_for.is_empty()).then_some(("Lock", "relation"))),
            _ => Some(("Client", "ClientRead")),
        };
        row.extend([
            client_address(stmt, s),
            Datum::Null,
            s.client.map_or(Datum::Null, |c| Datum::Int(i64::from(c.port()))),
            Datum::TimestampTz(s.started),
            s.transaction_started.map_or(Datum::Null, Datum::TimestampTz),
            Datum::TimestampTz(s.query_started),
            Datum::TimestampTz(s.state_changed),
            wait.map_or(Datum::Null, |(class, _)| text(class)),
            wait.map_or(Datum::Null, |(_, event)| text(event)),
            text(&s.state),
            Datum::Null,
            Datum::Null,
            Datum::Null,
            text(&s.query),
            text("client backend"),
        ]);
        row
    };
    Ok(all.iter().map(row).collect())
}

/// What a busy session waits for beside locks, by PostgreSQL's names.
fn event(awaits: Awaited) -> Option<(&'static str, &'static str)> {
    match awaits {
        Awaited::Nothing => None,
        Awaited::Commit => Some(("IPC", "SyncRep")),
        Awaited::Client => Some(("Client", "ClientWrite")),
        Awaited::RoleLimit => Some(("IPC", "RoleStatementLimit")),
        Awaited::Admission => Some(("IPC", "Admission")),
        Awaited::LongStatement => Some(("IPC", "LongStatement")),
        Awaited::LowPriority => Some(("Timeout", "LowPriority")),
        Awaited::SchemaChange => Some(("Lock", "virtualxid")),
    }
}

/// The rows of `pg_wait_events`: the events that `pg_stat_activity` can show.
pub(super) fn wait_event_rows() -> Rows {
    let events = [
        ["Client", "ClientRead", "The session waits for its client's next message"],
        ["Client", "ClientWrite", "The session waits until its client has taken more of an answer"],
        ["IPC", "Admission", "The session waits until the node's processors have room for its transaction"],
        ["IPC", "LongStatement", "The session waits for a place among the node's long statements"],
        ["IPC", "RoleStatementLimit", "The session waits until another statement of its role has ended"],
        ["IPC", "SyncRep", "The session waits for its commit"],
        ["Lock", "advisory", "The session waits for an advisory lock"],
        ["Lock", "relation", "The session waits for the lock of a range of rows"],
        ["Lock", "tuple", "The session waits for the lock of a row"],
        ["Lock", "virtualxid", "The session waits for the end of other transactions"],
        ["Timeout", "LowPriority", "The session pauses for statements of a higher priority"],
    ];
    events.into_iter().map(|event| event.map(text).into()).collect()
}

/// The rows of `pg_locks`: advisory locks, and those of rows of tables. `meridian.locks` has the keys.
pub(super) async fn lock_rows(stmt: &Statement) -> Result<Rows> {
    let locks = Locks::read(stmt).await?;
    let all = sessions(stmt).await?;
    let by_txn: HashMap<&str, &SessionStatus> =
        all.iter().filter_map(|s| Some((s.txn.as_deref()?, s))).collect();
    let mut rows: Rows = locks.advisory.iter().map(Advisory::row).collect();
    for lock in &locks.rows {
        let Some((table, database)) = table_of(stmt, lock) else { continue };
        let holder = by_txn.get(&*lock.txn);
        let mode = if lock.mode == "exclusive" { "ExclusiveLock" } else { "ShareLock" };
        let mut row =
            vec![text(kind(lock)), Datum::Int(i64::from(database.0)), Datum::Int(i64::from(table.id.0))];
        row.extend(std::iter::repeat_n(Datum::Null, 7));
        row.extend([
            holder.map_or(Datum::Null, |s| text(format!("{}/{}", s.node.get(), s.id))),
            holder.map_or(Datum::Null, |s| Datum::Int(i64::from(s.pid))),
            text(mode),
            Datum::Bool(lock.granted),
            Datum::Bool(false),
            Datum::Null,
        ]);
        rows.push(row);
    }
    rows.push(own_lock(stmt, &all));
    Ok(rows)
}

/// In PostgreSQL the reader of `pg_locks` has a lock on that view, and monitors take a result without it for a failure.
fn own_lock(stmt: &Statement, all: &[SessionStatus]) -> Vec<Datum> {
    let pid = stmt.session.backend_pid();
    let database = stmt.catalog.database(stmt.session.database()).map(|d| Datum::Int(d.id.0.into()));
    let view = meridian_catalog::virtual_table("pg_catalog", "pg_locks").map(|v| Datum::Int(v.oid.into()));
    let mut row = vec![text("relation"), database.unwrap_or_default(), view.unwrap_or_default()];
    row.extend(std::iter::repeat_n(Datum::Null, 7));
    row.extend([
        all.iter().find(|s| s.pid == pid).map_or(Datum::Null, |s| text(format!("{}/{}", s.node.get(), s.id))),
        Datum::Int(pid.into()),
        text("AccessShareLock"),
        Datum::Bool(true),
        Datum::Bool(true),
        Datum::Null,
    ]);
    row
}

/// The table whose rows a lock is about. System keys have none.
pub(super) fn table_of<'s>(stmt: &'s Statement, lock: &LockInfo) -> Option<(&'s TableRef, DatabaseId)> {
    let storage = family::storage_of(&lock.span())?;
    let table = stmt.catalog.table_of_storage(storage.get())?;
    Some((table, stmt.catalog.schema_by_id(table.schema)?.database))
}

/// Calls a function on the session whose number is the first argument.
pub(crate) async fn call(stmt: &Statement, function: CatalogFunction, args: &[Datum]) -> Result<Datum> {
    let pid = args[0].expect_int().and_then(|pid| i32::try_from(pid).ok()).unwrap_or_default();
    let all = sessions(stmt).await?;
    // All sessions of jobs have the pid 0, which a caller may have got for a prepared transaction.
    let session = all.iter().find(|s| s.pid == pid && pid != 0);
    let signal = match function {
        CatalogFunction::BlockingPids | CatalogFunction::IsBlockedBy => {
            let pids = match session {
                Some(session) => Locks::read(stmt).await?.blocking(session, &all),
                None => BTreeSet::new(),
            };
            let pids: Vec<Datum> = pids.into_iter().map(|pid| Datum::Int(i64::from(pid))).collect();
            if let Some(Datum::Array(among)) = args.get(1) {
                return Ok(Datum::Bool(among.elements().iter().any(|pid| pids.contains(pid))));
            }
            return Ok(Datum::Array(Arc::new(ArrayValue::new(DataType::Int4, pids))));
        }
        CatalogFunction::CancelBackend => Signal::Cancel,
        _ => Signal::Terminate,
    };
    let patience = match args.get(1).and_then(Datum::expect_int) {
        Some(..0) => {
            return Err(SqlError::new(
                SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                "\"timeout\" must not be negative",
            ));
        }
        patience => Duration::from_millis(patience.unwrap_or_default().unsigned_abs()),
    };
    let Some(session) = session else {
        let message = format!("PID {pid} is not a PostgreSQL server process");
        stmt.session.warn(SqlError::new(SqlState::WARNING, message));
        return Ok(Datum::Bool(false));
    };
    check_may_signal(&stmt.authority(), &stmt.catalog, session, signal)?;
    let found = stmt.cancel.guard(stmt.session.signal(session, signal)).await??;
    if !found || patience.is_zero() {
        return Ok(Datum::Bool(found));
    }
    let until = Instant::now() + patience;
    loop {
        stmt.cancel.guard(tokio::time::sleep(LOOK)).await?;
        let is_there = |s: &SessionStatus| (s.node, s.id) == (session.node, session.id);
        if !sessions(stmt).await?.iter().any(is_there) {
            return Ok(Datum::Bool(true));
        }
        if Instant::now() >= until {
            let message = format!(
                "backend with PID {pid} did not terminate within {} milliseconds",
                patience.as_millis()
            );
            stmt.session.warn(SqlError::new(SqlState::WARNING, message));
            return Ok(Datum::Bool(false));
        }
    }
}

/// Refuses to interrupt a session of somebody whom the caller has no say over.
///
/// # Errors
/// 42501.
pub fn check_may_signal(
    caller: &Authority,
    catalog: &CatalogSnapshot,
    session: &SessionStatus,
    signal: Signal,
) -> Result<()> {
    if caller.is_superuser() {
        return Ok(());
    }
    let cancels = signal == Signal::Cancel;
    let message = if Authority::of(catalog, &session.user, &session.database, true).is_superuser() {
        if cancels {
            "must be a superuser to cancel superuser query"
        } else {
            "must be a superuser to terminate superuser process"
        }
    } else if caller.is(&session.user) || caller.is("pg_signal_backend") {
        return Ok(());
    } else if cancels {
        "must be a member of the role whose query is being canceled or member of pg_signal_backend"
    } else {
        "must be a member of the role whose process is being terminated or member of pg_signal_backend"
    };
    Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
}
