//! Statements that the session carries out itself.

use std::sync::Arc;

use meridian_catalog::{ColumnId, TableId, TableRef};
use meridian_datum::DataType;

use crate::backup::BackupStatement;
use crate::ddl::Copy;
use crate::expr::Expr;
use crate::parse::ParsedStatement;
use crate::planned::{AsOf, PlannedStatement};
use crate::routine::Routine;
use crate::routine::syntax::Block;
use crate::subscription::SubscriptionStatement;

/// A statement of the session.
#[derive(Clone, Debug)]
pub enum SessionStatement {
    /// ALTER, COMMENT, GRANT or REVOKE on large objects.
    LargeObjects {
        /// The objects.
        oids: Vec<u32>,
        /// The change to make.
        change: LargeObjectChange,
        /// The command tag.
        tag: &'static str,
    },
    /// `BEGIN`, `START TRANSACTION`
    Begin(TransactionModes),
    /// `COMMIT`, `END`
    Commit {
        /// `AND CHAIN`
        chain: bool,
    },
    /// `ROLLBACK`, `ABORT`
    Rollback {
        /// `AND CHAIN`
        chain: bool,
    },
    /// A statement that begins or ends one of Spanner's batches.
    Batch(BatchStep),
    /// `SAVEPOINT`
    Savepoint(String),
    /// `PREPARE TRANSACTION`
    PrepareTransaction(String),
    /// `COMMIT PREPARED`
    CommitPrepared(String),
    /// `ROLLBACK PREPARED`
    RollbackPrepared(String),
    /// `RELEASE SAVEPOINT`
    Release(String),
    /// `ROLLBACK TO SAVEPOINT`
    RollbackTo(String),
    /// `SET TRANSACTION`
    SetTransaction(TransactionModes),
    /// `SET SESSION CHARACTERISTICS AS TRANSACTION`
    SetSessionCharacteristics(TransactionModes),
    /// `SET [LOCAL] name = value`; `None` is DEFAULT.
    Set {
        /// The setting.
        name: String,
        /// The value as text; lists are joined by ", ".
        value: Option<String>,
        /// Until the end of the transaction.
        local: bool,
    },
    /// `SET CLUSTER SETTING name = value`
    SetCluster {
        /// The setting.
        name: String,
        /// The value; `None` is DEFAULT.
        value: Option<String>,
    },
    /// `SET CONSTRAINTS`
    SetConstraints {
        /// Their oids; `None` is ALL.
        constraints: Option<Vec<u32>>,
        /// `DEFERRED`, not `IMMEDIATE`
        is_deferred: bool,
    },
    /// `RESET name`, `RESET ALL`
    Reset(Option<String>),
    /// `SHOW name`
    Show(String),
    /// `SHOW CLUSTER SETTING name`
    ShowCluster(String),
    /// `SHOW ALL`
    ShowAll,
    /// `PREPARE`
    Prepare {
        /// Its name.
        name: String,
        /// Declared parameter types.
        types: Vec<DataType>,
        /// The statement, to be planned with these types.
        statement: Arc<ParsedStatement>,
    },
    /// `EXECUTE`
    Execute {
        /// Its name.
        name: String,
        /// The arguments without input row; to be cast to the parameters' types by assignment.
        args: Vec<Expr>,
        /// Each argument came with this type.
        types: Vec<DataType>,
        /// The user-defined functions in the arguments.
        calls: ArgumentCalls,
        /// For `EXPLAIN EXECUTE`: an EXPLAIN with the same options, to be made one [of](ParsedStatement::of) the statement.
        explain: Option<Arc<ParsedStatement>>,
    },
    /// `DECLARE name CURSOR FOR query`; the statement's parameters are the query's.
    Declare {
        /// The cursor's name.
        name: String,
        /// The kind of cursor.
        options: CursorOptions,
        /// The query.
        query: Arc<PlannedStatement>,
    },
    /// `FETCH`, `MOVE`
    Fetch {
        /// The cursor.
        name: String,
        /// Which rows.
        direction: FetchDirection,
        /// `MOVE`: the rows are passed over.
        is_move: bool,
    },
    /// `CLOSE`; `None` is ALL.
    Close(Option<String>),
    /// `DEALLOCATE`; `None` is ALL.
    Deallocate(Option<String>),
    /// `DISCARD`
    Discard(Discard),
    /// `DO`
    Do {
        /// What is done.
        block: Arc<Block>,
    },
    /// `CALL`
    Call {
        /// The procedure.
        routine: Arc<Routine>,
        /// One argument for each parameter that goes in, without input row.
        args: Vec<Expr>,
        /// For each parameter that comes back, the name of the variable that is its argument, if it is one.
        targets: Vec<Option<Vec<String>>>,
    },
    /// `CREATE`, `ALTER` and `DROP SUBSCRIPTION`
    Subscription(Box<SubscriptionStatement>),
    /// `LOCK TABLE`: what it protects is held by the table's span.
    LockTable {
        /// The tables.
        tables: Vec<TableRef>,
        /// Writers and readers are kept out, not only writers.
        exclusive: bool,
        /// The mode is SHARE or above.
        awaits_writers: bool,
        /// The mode is ROW EXCLUSIVE, which a write takes.
        is_writer: bool,
        /// `NOWAIT`
        nowait: bool,
    },
    /// `VACUUM`, `ANALYZE`, `CHECKPOINT`, `CLUSTER`, `REINDEX`: old versions are collected by the store on its own
    /// account. ANALYZE finds out about the tables (all when empty).
    Maintenance {
        /// The tables count as vacuumed.
        vacuum: bool,
        /// The command's first word.
        command: &'static str,
        /// Gather statistics.
        analyze: bool,
        /// Of which tables.
        tables: Vec<TableRef>,
        /// Of which columns, for the tables of which not all are asked for.
        columns: Vec<(TableId, Vec<ColumnId>)>,
        /// The indexes that a REINDEX reports to event triggers.
        indexes: Vec<(TableId, meridian_catalog::IndexId)>,
    },
    /// `BACKUP`, `RESTORE` and their kin
    Backup(Box<BackupStatement>),
    /// `COPY`
    Copy(Box<Copy>),
    /// `KILL`-like control of jobs: `PAUSE JOB`, `RESUME JOB`, `CANCEL JOB`.
    Job {
        /// What.
        action: JobAction,
        /// Which.
        job: i64,
    },
    /// `LISTEN`, `UNLISTEN`
    Listen(Listening),
    /// `NOTIFY`
    Notify {
        /// Where to.
        channel: String,
        /// What else it says.
        payload: String,
    },
    /// An empty query string.
    Empty,
}

/// A batch is a transaction block, or a savepoint within the client's block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchStep {
    /// `START BATCH {DDL | DML}`
    Start,
    /// `RUN BATCH`
    Run,
    /// `ABORT BATCH`
    Abort,
}

impl BatchStep {
    /// The command tag.
    pub fn tag(self) -> &'static str {
        match self {
            BatchStep::Start => "START BATCH",
            BatchStep::Run => "RUN BATCH",
            BatchStep::Abort => "ABORT BATCH",
        }
    }
}

/// Which rows of a cursor. A negative number counts backwards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FetchDirection {
    /// So many rows from here on.
    Forward(i64),
    /// All that are left.
    All,
    /// All before this one, in reverse.
    AllBackward,
    /// The row with this number, counted from 1.
    Absolute(i64),
    /// The row so many rows on.
    Relative(i64),
}

/// A change of what the session listens to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Listening {
    /// `LISTEN channel`
    To(String),
    /// `UNLISTEN channel`
    NotTo(String),
    /// `UNLISTEN *`
    ToNothing,
}

/// What is done to a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobAction {
    /// `PAUSE JOB`
    Pause,
    /// `RESUME JOB`
    Resume,
    /// `CANCEL JOB`
    Cancel,
}

/// `DISCARD`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Discard {
    /// Everything.
    All,
    /// Cached plans.
    Plans,
    /// Cached sequence values.
    Sequences,
    /// Temporary tables.
    Temp,
}

/// Modes of a transaction; `None` is the session's default.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TransactionModes {
    /// `READ ONLY`, `READ WRITE`
    pub read_only: Option<bool>,
    /// `ISOLATION LEVEL`; all of them run strictly serializable.
    pub isolation: Option<Isolation>,
    /// `[NOT] DEFERRABLE`
    pub deferrable: Option<bool>,
    /// `AS OF SYSTEM TIME`
    pub as_of: Option<AsOf>,
    /// `as_of` comes from `SET TRANSACTION SNAPSHOT`.
    pub is_imported: bool,
    /// They follow `START TRANSACTION`, not `BEGIN`.
    pub is_start: bool,
}

impl TransactionModes {
    /// The command tag of the statement that begins a block with them.
    pub fn tag(&self) -> &'static str {
        if self.is_start { "START TRANSACTION" } else { "BEGIN" }
    }
}

/// An isolation level by name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// `READ UNCOMMITTED`
    ReadUncommitted,
    /// `READ COMMITTED`
    ReadCommitted,
    /// `REPEATABLE READ`
    RepeatableRead,
    /// `SERIALIZABLE`
    Serializable,
}

impl SessionStatement {
    /// Whether it may run in a failed transaction block.
    pub fn ends_transaction(&self) -> bool {
        matches!(
            self,
            SessionStatement::Commit { .. }
                | SessionStatement::Rollback { .. }
                | SessionStatement::PrepareTransaction(_)
                | SessionStatement::RollbackTo(_)
                | SessionStatement::Batch(BatchStep::Run | BatchStep::Abort)
        )
    }
}

/// A password, or the verifier of one. Not to be logged.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);

impl Password {
    /// True for the hash that PostgreSQL stores under `password_encryption = md5`. SCRAM can't verify against it.
    pub(crate) fn is_md5(&self) -> bool {
        self.0
            .strip_prefix("md5")
            .is_some_and(|hash| hash.len() == 32 && hash.bytes().all(|b| b.is_ascii_hexdigit()))
    }
}

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password(...)")
    }
}

/// The options of DECLARE.
#[derive(Clone, Copy, Debug)]
pub struct CursorOptions {
    /// `SCROLL` or `NO SCROLL`, where one was said.
    pub scroll: Option<bool>,
    /// `WITH HOLD`: it outlives its transaction.
    pub hold: bool,
    /// `BINARY`
    pub is_binary: bool,
}

/// A change of a large object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LargeObjectChange {
    /// Its owner.
    Owner(String),
    /// Its comment.
    Comment(Option<String>),
    /// Its privileges. The executor chooses the grantor.
    Grant(Vec<meridian_catalog::GrantChange>),
}

/// The most that the user-defined functions in the arguments of an EXECUTE may do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ArgumentCalls {
    /// There are none.
    Absent,
    /// They may read.
    Read,
    /// One is volatile.
    Write,
}
