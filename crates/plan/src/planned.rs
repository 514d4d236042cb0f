//! What planning a statement yields.

use std::sync::Arc;

use meridian_catalog::ObjectId;
use meridian_datum::DataType;
use meridian_types::Timestamp;

use crate::ddl::{CopyDirection, Ddl};
use crate::explain::{Form, Planning};
use crate::modify::{Modify, PointDelete, PointSelect, PointUpdate};
use crate::needs::Needs;
use crate::physical::Plan;
use crate::session::SessionStatement;
use crate::writes::{changes_cluster, writes_only_temporary};

/// A statement that can be executed any number of times, with different parameters, while the catalog stays as it is.
#[derive(Clone, Debug)]
pub struct PlannedStatement {
    /// What is to be done.
    pub plan: StatementPlan,
    /// The types of `$1`, `$2`, ...
    pub param_types: Vec<DataType>,
    /// The result's columns; `None` for a statement that returns no rows.
    pub columns: Option<Arc<[OutputColumn]>>,
    /// Where clients are told more than `param_types` and `columns` say.
    pub wire_types: crate::WireTypes,
    /// See [`CursorPlan`](crate::cursor::CursorPlan).
    pub cursors: crate::cursor::CursorPlan,
    /// The command tag.
    pub tag: CommandTag,
    /// Common table expressions that are run once; [`Operator::CteScan`](crate::physical::Operator) names them.
    pub ctes: Vec<Plan>,
    /// What the plan depends on: it is good for as long as these mean the same.
    pub uses: Vec<ObjectId>,
    /// The objects in `uses` that the statement names only as types, as a function's result `SETOF t` does.
    pub only_types: Vec<ObjectId>,
    /// What the role that runs it has to be allowed.
    pub needs: Needs,
    /// The statement reads only and locks nothing, so that it may run in a read-only transaction.
    pub is_read_only: bool,
    /// It is not read-only just because it calls volatile functions. A read-only transaction runs it, and refuses their writes.
    pub writes_by_calls: bool,
    /// It calls functions that may write, whether or not it also writes or locks rows itself.
    pub calls_volatile: bool,
    /// How its calls with effects take turns.
    pub stride: crate::Stride,
    /// It calls a function that takes long by design, and so does not begin on its session's thread.
    pub is_costly: bool,
    /// It calls a function such as `clock_timestamp()`, whose value no replay can repeat.
    pub reads_clock: bool,
    /// Everything read lies in one operation (one key, one list of keys, or one span of one index), as
    /// `ReadOnlyOptions::single_operation` asks.
    pub single_operation: bool,
    /// Its WITH list has a write, so triggers and checks wait until all parts have run.
    pub writes_in_with: bool,
    /// The tables whose commit timestamp columns it reads. They must have no pending values.
    pub commit_timestamps_read: Vec<meridian_catalog::TableId>,
    /// The tables whose primary keys let it name columns that it does not group by.
    pub grouping_keys: Vec<meridian_catalog::TableId>,
    /// It has a clause such as FOR UPDATE.
    pub locks_rows: bool,
    /// Relations that a schema change [guards](Self::guarded_tables) by its syntax, even if its plan leaves them alone.
    pub guarded: Vec<ObjectId>,
    /// It calls built-in functions whose effects have an order, such as `nextval`.
    pub has_effects: bool,
    /// It calls a routine that is not inlined. A call may change the session's settings and take savepoints, so no other
    /// part of the statement may compute beside it.
    pub runs_routines: bool,
    /// The plan may be kept for the same text. False where a value of planning time is in it (`now()` is not one).
    pub cacheable: bool,
    /// `AS OF SYSTEM TIME`: the snapshot to read.
    pub as_of: Option<AsOf>,
    /// Messages to the client that planning gave (level NOTICE): "table "t" does not exist, skipping".
    pub notices: Vec<Notice>,
    /// The estimates that other values of the parameters may change.
    pub probes: Vec<crate::Probe>,
}

/// What is to be done.
#[derive(Clone, Debug)]
pub enum StatementPlan {
    /// An operator tree: SELECT, VALUES, and every write that is no point write.
    Query(Plan),
    /// One row by primary key.
    PointSelect(Box<PointSelect>),
    /// A row changed by primary key.
    PointUpdate(Box<PointUpdate>),
    /// A row removed by primary key.
    PointDelete(Box<PointDelete>),
    /// Literal rows added: the action is `Insert` from `InsertSource::Rows`, without subqueries.
    PointInsert(Box<Modify>),
    /// A schema change.
    Ddl(Box<Ddl>),
    /// What the session does itself.
    Session(Box<SessionStatement>),
    /// `EXPLAIN`.
    Explain(Box<Explain>),
}

/// `EXPLAIN`.
#[derive(Clone, Debug)]
pub struct Explain {
    /// The statement.
    pub statement: PlannedStatement,
    /// Run it and show what happened.
    pub analyze: bool,
    /// The cost of planning the statement, if the planner's caller has measured it.
    pub planning: Option<Planning>,
    /// How it is shown. `COSTS OFF` leaves costs out.
    pub form: Form,
    /// The plan as text, one line per element (without what only the executor knows).
    pub lines: Vec<String>,
}

/// A column of a result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OutputColumn {
    /// Its name.
    pub name: String,
    /// Its type.
    pub ty: DataType,
    /// The table's oid and the column's number, where it is a plain column; zeroes otherwise.
    pub origin: (u32, i16),
    /// Its collation, unless that is its type's.
    pub collation: Option<u32>,
    /// The modifier of a type such as `timestamp(0)`, which `ty` lacks.
    pub time_modifier: Option<i32>,
    /// The domain or the rounded time type that its values are known to have, which `ty` lacks.
    pub declared: Option<DataType>,
}

impl OutputColumn {
    /// A column that comes from no table.
    pub fn new(name: impl Into<String>, ty: DataType) -> Self {
        OutputColumn {
            name: name.into(),
            ty,
            origin: (0, 0),
            collation: None,
            time_modifier: None,
            declared: None,
        }
    }
}

/// The command tag of CommandComplete, without counts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CommandTag {
    /// `SELECT n`
    Select,
    /// `INSERT 0 n`
    Insert,
    /// `UPDATE n`
    Update,
    /// `DELETE n`
    Delete,
    /// `MERGE n`
    Merge,
    /// `COPY n`
    Copy,
    /// A word or two without a count: `CREATE TABLE`.
    Plain(&'static str),
}

/// Which moment `AS OF SYSTEM TIME` names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AsOf {
    /// Nanoseconds before the statement.
    Ago(u64),
    /// A timestamp.
    At(Timestamp),
}

impl AsOf {
    /// The name of a snapshot that other transactions may read, for SET TRANSACTION SNAPSHOT.
    pub fn snapshot_name(at: Timestamp) -> String {
        let nanos = at.as_nanos();
        format!("{:08X}-{:08X}-1", nanos >> 32, nanos & 0xffff_ffff)
    }

    /// The moment of a snapshot of this name.
    pub fn of_snapshot(name: &str) -> Option<AsOf> {
        let (high, low) = name.strip_suffix("-1")?.split_once('-')?;
        let part = |digits: &str| u32::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 8);
        Some(AsOf::At(Timestamp::from_nanos(u64::from(part(high)?) << 32 | u64::from(part(low)?))))
    }
}

impl PlannedStatement {
    /// The statement around a part of another node's query. That node has checked the privileges.
    pub fn of_fragment(plan: Plan) -> Self {
        PlannedStatement {
            plan: StatementPlan::Query(plan),
            param_types: Vec::new(),
            columns: None,
            cursors: Default::default(),
            wire_types: crate::WireTypes::default(),
            tag: CommandTag::Select,
            ctes: Vec::new(),
            uses: Vec::new(),
            only_types: Vec::new(),
            needs: Needs::default(),
            is_read_only: true,
            writes_by_calls: false,
            calls_volatile: false,
            stride: Default::default(),
            is_costly: false,
            reads_clock: false,
            single_operation: false,
            writes_in_with: false,
            commit_timestamps_read: Vec::new(),
            grouping_keys: Vec::new(),
            locks_rows: false,
            guarded: Vec::new(),
            has_effects: false,
            runs_routines: false,
            cacheable: false,
            as_of: None,
            notices: Vec::new(),
            probes: Vec::new(),
        }
    }

    /// The tables that an INSERT, UPDATE, DELETE, MERGE or COPY names as its target, also in WITH.
    pub fn targets(&self) -> impl Iterator<Item = meridian_catalog::TableId> + Send {
        let run = match &self.plan {
            StatementPlan::Explain(explain) if explain.analyze => &explain.statement,
            _ => self,
        };
        let ctes = if run.is_read_only { &[][..] } else { &run.ctes };
        run.target().into_iter().chain((0..ctes.len()).filter_map(move |at| crate::writes::target(&ctes[at])))
    }

    fn target(&self) -> Option<meridian_catalog::TableId> {
        match &self.plan {
            _ if self.is_read_only => None,
            StatementPlan::Query(plan) => crate::writes::target(plan),
            StatementPlan::PointUpdate(point) => Some(point.table.id),
            StatementPlan::PointDelete(point) => Some(point.table.id),
            StatementPlan::PointInsert(insert) => Some(insert.table.id),
            StatementPlan::Session(statement) => match &**statement {
                SessionStatement::Copy(copy) => match &copy.direction {
                    CopyDirection::From { table, .. } => Some(table.id),
                    _ => None,
                },
                _ => None,
            },
            StatementPlan::PointSelect(_) | StatementPlan::Ddl(_) | StatementPlan::Explain(_) => None,
        }
    }

    /// `true` if it writes and locks only rows of temporary tables, which a read-only transaction allows.
    pub fn writes_only_temporary(&self) -> bool {
        // Row locks in subqueries are not among the operators of the tree.
        let locks_others = self.locks_rows && !self.uses.iter().all(|id| id.is_temporary());
        let is_temporary = match &self.plan {
            StatementPlan::Query(plan) => writes_only_temporary(plan),
            StatementPlan::PointSelect(point) => point.table.id.is_temporary(),
            StatementPlan::PointUpdate(point) => point.table.id.is_temporary(),
            StatementPlan::PointDelete(point) => point.table.id.is_temporary(),
            StatementPlan::PointInsert(insert) => insert.table.id.is_temporary(),
            StatementPlan::Explain(explain) => explain.statement.writes_only_temporary(),
            StatementPlan::Session(statement) => matches!(&**statement, SessionStatement::Copy(copy)
                if matches!(&copy.direction, CopyDirection::From { table, .. } if table.id.is_temporary())),
            StatementPlan::Ddl(_) => false,
        };
        is_temporary
            && !locks_others
            && self.uses.iter().any(|id| id.is_temporary())
            && self.ctes.iter().all(writes_only_temporary)
    }

    /// Whether running it changes the cluster (`meridian.split_at` and the like), which no rollback undoes.
    pub fn changes_cluster(&self) -> bool {
        match &self.plan {
            StatementPlan::Query(plan) if !self.is_read_only => {
                changes_cluster(plan) || self.ctes.iter().any(changes_cluster)
            }
            _ => false,
        }
    }
}

/// A message that planning has for the client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Notice {
    /// Its SQLSTATE. Class 01 makes it a warning, and so do 42712 and 42601.
    pub state: meridian_datum::SqlState,
    /// Its text.
    pub message: String,
}
