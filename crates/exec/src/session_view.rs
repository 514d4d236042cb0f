//! What the executor asks of the session: functions and tables whose answer lies there.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use meridian_catalog::{
    CatalogSnapshot, ClusterTable, Counter, Impact, ObjectId, Relation, SequenceDesc, SessionTable,
    TableDesc, TableId, VirtualTable,
};
use meridian_datum::{Datum, Result, SqlError};
use meridian_introspection::{AdvisoryCall, SessionInfo};
use meridian_keys::AdvisoryKey;
use meridian_kv_api::{SessionStatus, Signal, Usage, Use, merge_jobs};
use meridian_plan::routine::syntax::Level;
use meridian_stream::{Lsn, StreamMessage};
use meridian_types::Duration;
use tokio::runtime::Handle;

use crate::cancel::CancelHandle;
use crate::carry::Closure;
use crate::context::Statement;
use crate::memory::MemoryAccount;
use crate::routine::{LinkAnswer, LinkRequest, Query};
use crate::run_context::{Owner, RunProfile};

/// Rows of a virtual table.
pub type Rows = Vec<Vec<Datum>>;

/// What is asked of a sequence.
#[derive(Clone, Debug)]
pub enum SequenceCall {
    /// `nextval`
    Next {
        /// Which.
        of: Arc<SequenceDesc>,
        series: crate::Series,
        basis: crate::Basis,
    },
    /// The next value for a hidden column. The client has not asked for it, so `currval` and `lastval` stay.
    Hidden {
        /// The sequence.
        of: Arc<SequenceDesc>,
        /// How many values the caller is about to ask for besides.
        more: u64,
    },
    /// `currval`
    Current(Arc<SequenceDesc>),
    /// `lastval`
    Last,
    /// `setval`
    Set {
        /// Which.
        of: Arc<SequenceDesc>,
        /// The last value, or the next one.
        value: i64,
        /// It counts as given.
        is_called: bool,
    },
}

/// A read of a replication slot by a function.
#[derive(Clone, Debug)]
pub struct SlotRead {
    /// The slot's name.
    pub slot: String,
    /// Only the transactions that end at or before this place.
    pub up_to: Option<Lsn>,
    /// No further transaction once there are so many messages.
    pub count: Option<usize>,
    /// The plugin's options.
    pub options: Vec<(String, String)>,
    /// The slot moves past the messages.
    pub consumes: bool,
    /// The caller takes messages that are no text.
    pub is_binary: bool,
}

/// What a function does to a replication slot.
#[derive(Clone, Copy, Debug)]
pub enum SlotCall<'a> {
    /// Makes it. A temporary one ends with the session.
    Create { plugin: &'a str, is_temporary: bool },
    /// Drops it.
    Drop,
    /// Passes over the commits up to a timestamp.
    Advance(meridian_types::Timestamp),
}

/// A session as its statements see it.
#[async_trait]
pub trait SessionView: SessionInfo + Send + Sync {
    /// Threads for statements that compute for long; without them, all run on their session's thread.
    fn long_statements(&self) -> Option<&Handle> {
        None
    }

    /// Whether its rows were checked where they come from (`session_replication_role`): triggers do not fire, and foreign keys are
    /// not looked at.
    fn is_replica(&self) -> bool {
        false
    }

    /// Where one of its portals stands.
    fn cursor_place(&self, _cursor: &str) -> Option<crate::CursorPlace> {
        None
    }

    /// Whether its transaction is read-only.
    fn is_read_only(&self) -> bool;

    /// [`SessionInfo::set_setting`] with the privileges of `owner`, whose code is running.
    ///
    /// # Errors
    /// Those of `SET`.
    fn set_setting_as(
        &self,
        owner: Option<&Owner>,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> Result<String>;

    /// Gives a setting back the value that it had before a function's SET clause. That takes no rights.
    ///
    /// # Errors
    /// The setting does not take the value.
    fn restore_setting(&self, name: &str, value: Option<&str>) -> Result<()>;

    /// `true` if the setting's value comes from SET LOCAL or from a function's SET clause.
    fn is_set_locally(&self, name: &str) -> bool;

    /// The present login, role and settings.
    fn profile(&self) -> Arc<RunProfile>;

    /// The settings as they are, for an exception handler.
    fn mark_settings(&self) -> crate::routine::SessionMark;

    /// Brings the settings of a mark back.
    fn restore_settings(&self, mark: &crate::routine::SessionMark);

    /// The settings that have changed since a mark, by their names in lower case, with their values at the mark.
    fn replaced_settings(&self, mark: &crate::routine::SessionMark) -> BTreeMap<String, Option<String>>;

    /// The owner in whose place the statement runs, if that is not the session's role.
    fn owner(&self) -> Option<&Owner> {
        None
    }

    /// The messages that a replication slot has for its subscriber.
    ///
    /// # Errors
    /// Those of `START_REPLICATION`.
    async fn slot_changes(&self, _: &Statement, _: SlotRead) -> Result<Vec<StreamMessage>> {
        Err(SqlError::unsupported("reading a replication slot outside a client's session"))
    }

    /// Changes a replication slot. Returns the timestamp up to which it is confirmed, unless it is dropped.
    ///
    /// # Errors
    /// Those of the replication commands.
    async fn change_slot(
        &self,
        _: &Statement,
        _name: &str,
        _: SlotCall<'_>,
    ) -> Result<Option<meridian_types::Timestamp>> {
        Err(SqlError::unsupported("changing a replication slot outside a client's session"))
    }

    /// Draws the transaction's id if its database has dense ones. Without `assigns`, only if it has written. Returns
    /// the id that SQL has seen or may see.
    ///
    /// # Errors
    /// The store's.
    async fn draw_transaction_id(&self, _assigns: bool) -> Result<Option<i64>> {
        Ok(None)
    }

    /// Carries out a request of `dblink`, whose rows are charged to `memory` while they arrive.
    ///
    /// # Errors
    /// The connection is unknown, or fails.
    async fn link(&self, _: LinkRequest, _memory: &MemoryAccount) -> Result<LinkAnswer> {
        Err(SqlError::unsupported("dblink outside a client's session"))
    }

    /// Tells the audit log of a statement that a function or a trigger is about to run.
    ///
    /// # Errors
    /// The statement is audited, and the log can't be written.
    fn audit_nested(&self, _: &Query, _: &CatalogSnapshot) -> Result<()> {
        Ok(())
    }

    /// Tells the audit log of a 42501 that a handler is about to catch.
    ///
    /// # Errors
    /// The log can't be written.
    async fn audit_caught(&self, _: &SqlError) -> Result<()> {
        Ok(())
    }

    /// For how long old versions of rows are kept.
    fn retention(&self) -> Duration;

    /// The setting `transactions.bytes_max`.
    fn transaction_bytes_max(&self) -> usize;

    /// Rows of a table were written, whatever becomes of the transaction.
    fn note_written(&self, _: TableId, _rows: u64) {}

    /// Counts reads of an index, or reads and writes of a [whole](Usage::WHOLE) table.
    fn note_use(&self, _: TableId, _index: u32, _: &[(Use, u64)]) {}

    /// What this node has counted so.
    fn usage(&self) -> Vec<Usage> {
        Vec::new()
    }

    /// The statistics of the statements of all nodes.
    async fn statements(&self) -> crate::statements::StatementReport {
        Default::default()
    }

    /// The node's latest catalog, without the changes of the session's open transaction.
    fn committed_catalog(&self) -> Option<Arc<CatalogSnapshot>> {
        None
    }

    /// Resets the counts of a database or a relation, on all nodes.
    async fn reset_usage(&self, oid: u32) -> Result<()>;

    /// A relation by name, as the session's search path finds it.
    fn resolve(&self, catalog: &CatalogSnapshot, schema: Option<&str>, name: &str) -> Option<Relation>;

    /// Does something with an advisory lock, or with all of the session where none is named: whether it did. What it waits
    /// for ends with the statement.
    async fn advisory(&self, call: AdvisoryCall, key: Option<AdvisoryKey>, stmt: &Statement) -> Result<bool>;

    /// The transaction's advisory locks as they are, for an exception handler.
    fn mark_advisory_locks(&self) -> u64 {
        0
    }

    /// Releases the advisory locks that the transaction has taken since a mark.
    async fn roll_back_advisory_locks(&self, _mark: u64) {}

    /// Takes the lock that a transaction needs to write a table or a sequence. `false` if it would have to wait.
    fn try_lock_for_writing(&self, _: ObjectId) -> bool {
        true
    }

    /// Waits for that lock.
    async fn lock_for_writing(&self, _: ObjectId, _: &Statement) -> Result<()> {
        Ok(())
    }

    /// Notes that the transaction has given a sequence a new counter, and sets that to `position` if there is one.
    async fn begin_counter(&self, _: &SequenceDesc, _position: Option<Counter>) -> Result<()> {
        Ok(())
    }

    /// The version of a sequence whose `last_value` a statement shows. Another transaction may have restarted it.
    fn shown_sequence(&self, of: Arc<SequenceDesc>, _: &CatalogSnapshot) -> Arc<SequenceDesc> {
        of
    }

    /// The sequence of `lastval`.
    fn last_sequence(&self) -> Option<ObjectId> {
        None
    }

    /// Calls a function on sequences. What it draws is drawn whatever becomes of the transaction.
    async fn sequence(
        &self,
        call: SequenceCall,
        catalog: &CatalogSnapshot,
        cancel: &CancelHandle,
    ) -> Result<i64>;

    /// Takes `count` consecutive [narrow](meridian_datum::row_id) ids for new rows of a table without a primary key,
    /// and returns the first. `None` if the table has wide ids.
    async fn row_ids(&self, _: &CatalogSnapshot, _: &TableDesc, _count: u64) -> Result<Option<i64>> {
        Ok(None)
    }

    /// Waits until the store knows of the advisory locks that this node's sessions have released.
    async fn await_releases(&self) {}

    /// Whether a test has planted the bug.
    fn has_planted(&self, _bug: crate::Planted) -> bool {
        false
    }

    /// Makes all nodes put back the unused values of a database's sequences, or of all, before those are copied.
    async fn settle_sequences(&self, _database: Option<meridian_catalog::DatabaseId>) {}

    /// What a sequence has given so far.
    async fn counter(&self, of: &SequenceDesc, cancel: &CancelHandle) -> Result<Counter>;

    /// The rows of `pg_settings`.
    fn settings_rows(&self, table: &VirtualTable) -> Rows;

    /// The rows of the other tables that show the session.
    fn session_rows(&self, which: SessionTable, table: &VirtualTable) -> Rows;

    /// The sessions of all nodes, and the work of their jobs in the same form.
    async fn sessions_and_jobs(&self) -> Result<Vec<SessionStatus>>;

    /// The sessions of all nodes. Each has the waits of the job that it waits for.
    async fn sessions(&self) -> Result<Vec<SessionStatus>> {
        self.sessions_and_jobs().await.map(merge_jobs)
    }

    /// Shows the sessions whose transactions this one waits for without a lock, by their pids.
    fn note_waits_for(&self, _pids: &[i32]) {}

    /// Shows the job that this session waits for, by its id.
    fn note_job(&self, _job: Option<u64>) {}

    /// The means for a schema change of this session to close the objects on which it has these impacts.
    fn closure(&self, _impacts: &BTreeMap<ObjectId, Impact>) -> Option<Box<dyn Closure>> {
        None
    }

    /// Interrupts a session: whether it was there still.
    async fn signal(&self, session: &SessionStatus, signal: Signal) -> Result<bool>;

    /// `meridian.outcome`
    async fn receipt_outcome(&self, receipt: &str) -> Result<&'static str>;

    /// How much of the database's queue of notifications is taken, between 0 and 1.
    async fn queue_usage(&self) -> Result<f64>;

    /// `xmin`, `xmax` and the ids of the database's transactions that were open at `at`.
    async fn current_snapshot(
        &self,
        catalog: &CatalogSnapshot,
        at: meridian_types::Timestamp,
    ) -> Result<Arc<[i64]>>;

    /// Warns the client of the statement under way.
    fn warn(&self, warning: SqlError);

    /// Tells the client what a function raises that is no error.
    fn tell(&self, level: Level, message: SqlError);

    /// The rows of the tables of the `meridian` schema that the SQL layer itself keeps.
    fn cluster_table(&self, which: ClusterTable) -> Rows;
}
