//! The state of a session that others see, as in `pg_stat_activity`.

use std::sync::Arc;

use meridian_catalog::TableId;
use meridian_datum::DataType;
use meridian_exec::admission::SessionAccount;
use meridian_exec::{CancelHandle, CursorPlace};
use meridian_kv_api::{Awaited, SHOWN_BYTES, SessionStatus, txn_name};
use meridian_types::{NodeId, TxnId};
use parking_lot::Mutex;

use crate::modes::Modes;
use crate::node::Services;
use crate::transaction_ids::{Taken, TransactionId};

/// What is shown of a session.
#[derive(Clone, Debug)]
pub struct SessionInfo {
    /// Counts the sessions of the node.
    pub id: u64,
    /// `pg_backend_pid()`
    pub pid: i32,
    /// Who.
    pub user: String,
    /// Where.
    pub database: String,
    /// The peer.
    pub client: Option<std::net::SocketAddr>,
    /// `application_name`
    pub application: Arc<str>,
    /// `idle`, `active`, `idle in transaction`, `idle in transaction (aborted)`
    pub state: &'static str,
    /// The statement that runs, or ran last.
    pub query: Arc<str>,
    /// When the session began, in microseconds of the PostgreSQL epoch.
    pub started: i64,
    /// When the statement began.
    pub query_started: i64,
    /// When the state changed last.
    pub state_changed: i64,
    /// When the open transaction began.
    pub transaction_started: Option<i64>,
    /// The store's transaction that it has open.
    pub txn: Option<TxnId>,
    /// What it waits for, beside locks.
    pub awaits: Awaited,
    /// Its priority and limits, and its waits for admission.
    pub account: Arc<SessionAccount>,
    /// The tables that its transaction has written. The list ends with the attempt.
    pub written: std::sync::Weak<WrittenTables>,
    /// The sessions whose transactions its schema change waits for, or whose change it waits for.
    pub waits_for: Vec<i32>,
    /// The id of the job that it waits for.
    pub job: Option<u64>,
    /// Interrupts the session.
    pub cancel: CancelHandle,
    /// The [term](CatalogCache::term) in which the session began.
    pub term: u64,
    /// The number of the open transaction, once it has been asked for.
    pub transaction_id: Option<Arc<TransactionId>>,
    /// The last `pg_current_snapshot()` of the open transaction.
    pub snapshot: Option<Taken>,
    /// The counts that it adds to `pg_stat_database`.
    pub tally: crate::usage::Tally,
    /// Whether the open transaction has needed its number.
    pub has_id: bool,
    /// The modes of the open transaction.
    pub modes: Option<Modes>,
    /// Prepared statements.
    pub prepared: Vec<PreparedInfo>,
    /// Cursors.
    pub cursors: Vec<CursorInfo>,
    /// The channels that it listens to, in the order in which it began.
    pub channels: Vec<String>,
    /// The commits that its receipt stands for.
    pub causes: crate::receipts::Causes,
}

impl SessionInfo {
    /// That of a session which begins now, and has neither a number nor a client.
    pub fn new(shared: &Services, user: String, database: String, account: Arc<SessionAccount>) -> Self {
        let now = shared.clock.now();
        SessionInfo {
            id: 0,
            pid: 0,
            user,
            database,
            client: None,
            application: "".into(),
            state: "idle",
            query: "".into(),
            started: now,
            query_started: now,
            state_changed: now,
            transaction_started: None,
            txn: None,
            awaits: Awaited::Nothing,
            account,
            written: Default::default(),
            waits_for: Vec::new(),
            job: None,
            cancel: CancelHandle::default(),
            term: shared.catalog.term(),
            transaction_id: None,
            snapshot: None,
            tally: crate::usage::Tally::default(),
            has_id: false,
            modes: None,
            prepared: Vec::new(),
            cursors: Vec::new(),
            channels: Vec::new(),
            causes: Default::default(),
        }
    }

    /// The id of the open transaction, which gets one now if it has none.
    pub(crate) fn take_id(&mut self, shared: &Services, database: &Arc<str>) -> &TransactionId {
        let began = self.transaction_started.unwrap_or(shared.started);
        self.transaction_id.get_or_insert_with(|| shared.transaction_ids.open(database, began))
    }

    pub(crate) fn status(&self, node: NodeId) -> SessionStatus {
        let query = meridian_plan::without_passwords(&self.query);
        let written = self.written.upgrade().map(|written| written.lock().clone()).unwrap_or_default();
        SessionStatus {
            node,
            id: self.id,
            pid: self.pid,
            user: self.user.clone(),
            database: self.database.clone(),
            application: self.application.to_string(),
            client: self.client,
            state: self.state.to_owned(),
            query: query[..query.floor_char_boundary(SHOWN_BYTES)].to_owned(),
            started: self.started,
            transaction_started: self.transaction_started,
            query_started: self.query_started,
            state_changed: self.state_changed,
            txn: self.txn.map(txn_name),
            awaits: Some(self.account.awaits())
                .filter(|awaits| *awaits != Awaited::Nothing)
                .unwrap_or(self.awaits),
            written: written.into_iter().map(|(table, version)| (table.0, version)).collect(),
            waits_for: self.waits_for.clone(),
            job: self.job,
            job_txns: Vec::new(),
        }
    }

    /// What the session does from now on.
    #[inline]
    pub fn enter(&mut self, state: &'static str, now: i64) {
        if self.state != state {
            self.tally.spend(self.state, now - self.state_changed);
            self.state = state;
            self.state_changed = now;
        }
        if state == "idle" {
            self.transaction_started = None;
            self.txn = None;
        }
    }
}

/// A row of `pg_prepared_statements`.
#[derive(Clone, Debug)]
pub struct PreparedInfo {
    pub name: String,
    pub statement: Arc<str>,
    /// In microseconds of the PostgreSQL epoch.
    pub created: i64,
    pub types: Vec<DataType>,
    /// The oids of the types of its result, if it returns rows.
    pub results: Option<Vec<u32>>,
    /// Made by PREPARE rather than by the protocol.
    pub from_sql: bool,
}

/// A row of `pg_cursors`.
#[derive(Clone, Debug)]
pub struct CursorInfo {
    pub name: String,
    pub statement: Arc<str>,
    pub is_holdable: bool,
    pub is_binary: bool,
    pub is_scrollable: bool,
    /// In microseconds of the PostgreSQL epoch.
    pub created: i64,
    /// `None` for a cursor of a routine, whose place the transaction knows.
    pub place: Option<CursorPlace>,
}

/// Set in the number of a visit's session.
pub const VISITOR: u64 = 1 << 62;

/// True if the session with this number runs a request of another node's client.
pub fn is_visitor(session: u64) -> bool {
    session & VISITOR != 0
}

/// Shows each visit's transaction and waits in the row of its sender. A visit whose sender is not listed stays.
pub(crate) fn merge_visitors(sessions: Vec<SessionStatus>) -> Vec<SessionStatus> {
    let (visitors, mut listed): (Vec<_>, Vec<_>) = sessions.into_iter().partition(|s| is_visitor(s.id));
    for visitor in visitors {
        let is_sender = |s: &&mut SessionStatus| {
            (s.pid, s.started, s.state.as_str()) == (visitor.pid, visitor.started, "active")
                && s.txn.is_none()
        };
        match listed.iter_mut().find(is_sender) {
            Some(sender) => {
                (sender.txn, sender.awaits, sender.job) = (visitor.txn, visitor.awaits, visitor.job);
                sender.transaction_started = visitor.transaction_started;
                sender.written.extend(visitor.written);
                sender.waits_for.extend(visitor.waits_for);
            }
            None => listed.push(visitor),
        }
    }
    listed
}

/// The written tables, each with the catalog version of its first write. The session lists them for other nodes.
pub type WrittenTables = Mutex<Vec<(TableId, u64)>>;
