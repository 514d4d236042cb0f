//! Physical plans: what the executor runs.
//!
//! A [`Plan`] is a tree of operators. Every operator yields rows of `types`; the expressions in an operator refer to the
//! columns of its input by position. Operators that read tables yield chosen columns of the table, named by their
//! position ("ordinal") in [`TableDesc::columns`](meridian_catalog::TableDesc).
//!
//! ```text
//!   Scan ─ IndexJoin          one table, by spans of an index
//!   InvertedScan ─ IndexJoin  one table, by tokens of its rows
//!   LookupJoin                inner side read by keys made from outer rows, in batches
//!   HashJoin, MergeJoin, NestedLoopJoin, Apply
//!   Filter, Project, Aggregate, Distinct, Sort, TopN, Limit, SetOp, Window
//!   Values, TableFunction, VirtualScan, CteScan, WorkScan
//!   Modify                    INSERT, UPDATE, DELETE, with or without RETURNING
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_catalog::{IndexId, ObjectId, SEQUENCE_COLUMNS, TableRef, VirtualTable};
use meridian_datum::{AggregateFn, DataType, Field, ResolvedFunction, SetDef};
use meridian_kv_api::Locking;

use crate::expr::Expr;
use crate::modify::Modify;
use crate::routine::Routine;

/// An operator with its output.
#[derive(Clone, Debug)]
pub struct Plan {
    /// What it does.
    pub op: Operator,
    /// The types of the output columns.
    pub types: Arc<[DataType]>,
    /// How many rows the planner expects.
    pub rows: f64,
}

/// How an operator makes its rows.
#[derive(Clone, Debug)]
pub enum Operator {
    /// Reads spans of an index.
    Scan(Box<Scan>),
    /// Finds rows by their tokens.
    InvertedScan(Box<InvertedScan>),
    /// Reads the primary rows of secondary index entries.
    IndexJoin(Box<IndexJoin>),
    /// Reads the inner side of a join by key.
    LookupJoin(Box<LookupJoin>),
    /// Equi-join over a hash table of the right input.
    HashJoin(Box<HashJoin>),
    /// Equi-join of inputs that both come in the order of their keys.
    MergeJoin(Box<MergeJoin>),
    /// Join on any condition; the right input is run once and kept.
    NestedLoopJoin(Box<NestedLoopJoin>),
    /// The right input is run for every left row (LATERAL).
    Apply(Box<Apply>),
    /// Keeps the rows for which the condition is true.
    Filter {
        /// Where from.
        input: Box<Plan>,
        /// A boolean.
        condition: Expr,
    },
    /// Computes columns.
    Project {
        /// Where from.
        input: Box<Plan>,
        /// One per output column.
        exprs: Vec<Expr>,
    },
    /// Groups and aggregates. Output: the group keys, then the aggregates.
    Aggregate(Box<Aggregate>),
    /// Drops duplicates of whole rows (NULL equals NULL).
    Distinct {
        /// Where from.
        input: Box<Plan>,
    },
    /// `DISTINCT ON`: the first row of every run of equal keys; the input is sorted by them.
    DistinctOn {
        /// Where from.
        input: Box<Plan>,
        /// Positions of the keys.
        keys: Vec<usize>,
    },
    /// Sorts, stably.
    Sort {
        /// Where from.
        input: Box<Plan>,
        /// By what.
        keys: Vec<SortKey>,
    },
    /// Sorts and keeps `offset + limit` rows, then drops `offset`.
    TopN {
        /// Where from.
        input: Box<Plan>,
        /// By what.
        keys: Vec<SortKey>,
        /// How many; NULL is no limit.
        limit: Expr,
        /// How many to drop first.
        offset: Option<Expr>,
    },
    /// LIMIT and OFFSET. The values are `bigint`; NULL is no limit; negative ones are 2201W and 2201X.
    Limit {
        /// Where from.
        input: Box<Plan>,
        /// How many.
        limit: Option<Expr>,
        /// How many to drop first.
        offset: Option<Expr>,
    },
    /// UNION, INTERSECT, EXCEPT of inputs of equal types.
    SetOp {
        /// Which.
        kind: SetOpKind,
        /// Keeps duplicates as the standard counts them.
        all: bool,
        /// The inputs are partitions of one table.
        appends: bool,
        /// Left.
        left: Box<Plan>,
        /// Right.
        right: Box<Plan>,
    },
    /// Window functions; output: the input's columns, then one per function.
    Window(Box<Window>),
    /// Constant rows. Zero columns and one row for a SELECT without FROM.
    Values {
        /// The rows; expressions see no input row.
        rows: Vec<Vec<Expr>>,
    },
    /// A set-returning function in FROM.
    TableFunction(Box<TableFunction>),
    /// A catalog or cluster table.
    VirtualScan {
        /// Which.
        table: Arc<VirtualTable>,
        /// Output columns, as positions in the table.
        columns: Vec<usize>,
        /// Over the output row.
        filter: Option<Expr>,
    },
    /// The rows of `PlannedStatement::ctes[index]`, which is run at most once.
    CteScan {
        /// Which.
        index: usize,
    },
    /// `WITH RECURSIVE`.
    RecursiveUnion(Box<RecursiveUnion>),
    /// Below the step of a [`RecursiveUnion`]: the rows that its last run added.
    WorkScan {
        /// Which union's.
        index: usize,
    },
    /// Writes.
    Modify(Box<Modify>),
}

/// Rows of `base`; then of `step` over those that were added last, as long as there are any.
#[derive(Clone, Debug)]
pub struct RecursiveUnion {
    /// Its number in the statement.
    pub index: usize,
    /// `UNION ALL`; otherwise a row that was put out before is not added again.
    pub all: bool,
    /// The rows to begin with.
    pub base: Plan,
    /// What follows from rows.
    pub step: Plan,
}

/// Reads spans of an index.
///
/// Reading the primary index yields any columns; reading a secondary index only those in its key, the primary key and
/// what it stores.
#[derive(Clone, Debug)]
pub struct Scan {
    /// The table.
    pub table: TableRef,
    /// Which index.
    pub index: IndexId,
    /// What to read. [`Spans::Points`] promises whole keys of a unique index.
    pub spans: Spans,
    /// Output columns as ordinals.
    pub columns: Vec<usize>,
    /// Over the output row.
    pub filter: Option<Expr>,
    /// Descending index order.
    pub reverse: bool,
    /// The rows' order matters to an operator above: spans are to be read in order.
    pub ordered: bool,
    /// No more rows than this are wanted after the filter.
    pub limit: Option<Expr>,
    /// So many rows are likely to be enough for what is above.
    pub likely: Option<usize>,
    /// How many rows the planner expects before the filter.
    pub read: f64,
    /// How rows are locked in a read-write transaction.
    pub locking: Locking,
    /// `FOR UPDATE`, `FOR SHARE`: the row of the primary index must be locked, even where an index would do.
    pub for_update: bool,
    /// Rows at other nodes may be filtered there.
    pub ships: bool,
}

/// Finds rows in an inverted index.
///
/// It yields primary keys, each once, and in order unless the [nearest](Sought::Nearest) come first. Their rows need not be meant: an operator above looks at them.
#[derive(Clone, Debug)]
pub struct InvertedScan {
    /// Which index.
    pub index: IndexId,
    /// What its entries are to tell.
    pub sought: Sought,
    /// Yields the keys of all rows. That is what is left where the values that are sought have no tokens.
    pub whole: Scan,
}

/// What is searched for in an inverted index.
#[derive(Clone, Debug)]
pub enum Sought {
    /// Rows for which `column operator query` is true.
    Term {
        /// The place of the column in the index.
        place: usize,
        /// One of those that the column's operator class knows.
        operator: &'static str,
        /// Sees no input row.
        query: Expr,
    },
    /// All of these.
    All(Vec<Sought>),
    /// Any of these.
    Any(Vec<Sought>),
    /// All rows that have a vector, about in the order of their distance. The index is one of vectors.
    Nearest {
        /// From what. Sees no input row.
        query: Expr,
        /// How many rows are wanted.
        wanted: Expr,
    },
}

/// Which part of an index is read. The expressions see no input row; their values are of the key columns' types.
/// Spans may overlap once evaluated, and then each row is to be yielded once.
#[derive(Clone, Debug)]
pub enum Spans {
    /// All of it.
    All,
    /// Whole keys, one row each at most.
    Points(Vec<Vec<SpanKey>>),
    /// Ranges.
    Ranges(Vec<SpanRange>),
    /// Nothing: the condition is never true.
    Empty,
}

/// A range of an index: equal on a prefix of the key, bounded on the next column.
#[derive(Clone, Debug)]
pub struct SpanRange {
    /// Values of the first columns.
    pub equal: Vec<SpanKey>,
    /// Lower bound of the next column, in value order (whatever the index's direction).
    pub lower: SpanBound,
    /// Upper bound of the next column. If either side is bounded, NULLs are outside.
    pub upper: SpanBound,
}

/// One column of a key prefix.
#[derive(Clone, Debug)]
pub enum SpanKey {
    /// Equal to the value; NULL matches nothing.
    Value(Expr),
    /// Equal to an element of the array; NULL elements match nothing.
    AnyOf(Expr),
    /// Is NULL.
    Null,
}

/// One side of a range.
#[derive(Clone, Debug)]
pub enum SpanBound {
    /// No bound, and if both sides have none, NULLs are included.
    Unbounded,
    /// Every value but NULL.
    NotNull,
    /// The value belongs to the range; NULL makes the range empty.
    Included(Expr),
    /// The value does not belong to the range; NULL makes the range empty.
    Excluded(Expr),
}

/// Reads the primary rows of secondary index entries.
#[derive(Clone, Debug)]
pub struct IndexJoin {
    /// Yields at least the primary key.
    pub input: Plan,
    /// The table.
    pub table: TableRef,
    /// Positions of the primary key's columns in the input row.
    pub key: Vec<usize>,
    /// Output columns as ordinals; the input's columns are not passed on.
    pub columns: Vec<usize>,
    /// Over the output row.
    pub filter: Option<Expr>,
    /// How rows are locked.
    pub locking: Locking,
    /// See [`Scan::for_update`].
    pub for_update: bool,
    /// No more input is read once so many rows were put out.
    pub enough: Option<Expr>,
}

/// What a join yields.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JoinKind {
    /// Matching pairs.
    Inner,
    /// And left rows without match, with NULLs.
    Left,
    /// And right rows without match, with NULLs.
    Right,
    /// Both.
    Full,
    /// Left rows that have a match, once.
    Semi,
    /// Left rows that have none.
    Anti,
    /// `NOT IN`: a left row passes only if the comparison is false for every right row: a NULL on either side (unless
    /// the right side is empty) keeps it out.
    NullAwareAnti,
}

impl JoinKind {
    /// Whether the right columns are in the output.
    pub fn emits_right(self) -> bool {
        matches!(self, JoinKind::Inner | JoinKind::Left | JoinKind::Right | JoinKind::Full)
    }
}

/// For every input row, reads the rows of a table whose index key begins with the row's key. Inner, Left, Semi, Anti.
#[derive(Clone, Debug)]
pub struct LookupJoin {
    /// Left side.
    pub input: Plan,
    /// Which rows are yielded.
    pub kind: JoinKind,
    /// The inner table.
    pub table: TableRef,
    /// Which index is read by key.
    pub index: IndexId,
    /// Values of the first columns of the index, over the input row; NULL matches nothing.
    pub key: Vec<Expr>,
    /// The key is a whole key of a unique index: one row at most.
    pub is_point: bool,
    /// Inner columns of the output, as ordinals. Where the index lacks one, primary rows are read too.
    pub columns: Vec<usize>,
    /// Further condition over input row and inner columns.
    pub on: Option<Expr>,
    /// How inner rows are locked.
    pub locking: Locking,
    /// See [`Scan::for_update`].
    pub for_update: bool,
}

/// Equi-join; the hash table is over the right input.
#[derive(Clone, Debug)]
pub struct HashJoin {
    /// Which rows are yielded.
    pub kind: JoinKind,
    /// Probe side.
    pub left: Plan,
    /// Build side.
    pub right: Plan,
    /// Keys over the left row.
    pub left_keys: Vec<Expr>,
    /// Keys over the right row, of the same types. NULL matches nothing.
    pub right_keys: Vec<Expr>,
    /// Further condition over left and right row.
    pub on: Option<Expr>,
    /// Scans of the left side are told which keys the hash table has.
    pub filters: bool,
}

/// Equi-join of inputs whose keys ascend, with NULLs last. Rows come in the order of the left ones. Inner, Left, Semi, Anti.
#[derive(Clone, Debug)]
pub struct MergeJoin {
    /// Which rows are yielded.
    pub kind: JoinKind,
    /// Left.
    pub left: Plan,
    /// Right. The rows of one key are held in memory.
    pub right: Plan,
    /// Positions in the left and in the right row. NULL matches nothing.
    pub keys: Vec<(usize, usize)>,
    /// Further condition over left and right row.
    pub on: Option<Expr>,
}

/// Join on any condition.
#[derive(Clone, Debug)]
pub struct NestedLoopJoin {
    /// Which rows are yielded.
    pub kind: JoinKind,
    /// Outer.
    pub left: Plan,
    /// Inner, run once.
    pub right: Plan,
    /// Condition over left and right row; none for a cross join.
    pub on: Option<Expr>,
}

/// Join whose right side depends on the left row. Inner, Left.
#[derive(Clone, Debug)]
pub struct Apply {
    /// Which rows are yielded.
    pub kind: JoinKind,
    /// Outer.
    pub left: Plan,
    /// Inner, run per left row; reads `args` as [`Expr::Outer`].
    pub right: Plan,
    /// Over the left row.
    pub args: Vec<Expr>,
    /// Condition over left and right row.
    pub on: Option<Expr>,
}

/// Groups and aggregates.
#[derive(Clone, Debug)]
pub struct Aggregate {
    /// Where from.
    pub input: Plan,
    /// Group keys over the input row. None: one group, which exists even without rows.
    pub group_by: Vec<Expr>,
    /// `GROUPING SETS`: for every set the positions in `group_by` that it has, the others being NULL. None: one set
    /// with all.
    pub grouping_sets: Option<Vec<Vec<usize>>>,
    /// The aggregates.
    pub aggregates: Vec<AggregateCall>,
    /// The input comes sorted by the group keys, so that groups may be finished as they end.
    pub input_sorted: bool,
    /// The groups are few and the input is a long scan, with projections at most: its pages may be aggregated one by one.
    pub partial: bool,
    /// What it has in common with equal ones.
    pub twins: Arc<Twins>,
}

/// Belongs to all equal aggregates of a statement, whose rows are then computed once.
#[derive(Debug, Default)]
pub struct Twins(AtomicBool);

impl Twins {
    /// Whether there is more than one.
    pub fn are_several(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// How an aggregate is computed.
#[derive(Clone, Debug)]
pub enum Aggregation {
    /// By code of its own.
    BuiltIn(Arc<AggregateFn>),
    /// By the functions that a user has named.
    Defined(Arc<Folding>),
}

impl Aggregation {
    /// The type of its result.
    pub fn result_type(&self) -> DataType {
        match self {
            Aggregation::BuiltIn(function) => function.result_type.clone(),
            Aggregation::Defined(folding) => folding.finish.ty(),
        }
    }
}

/// A user's aggregate for the types of one call.
#[derive(Debug)]
pub struct Folding {
    /// Which aggregate this is. Its name does not tell: other schemas may have the same.
    pub aggregate: meridian_catalog::ObjectId,
    /// The first state.
    pub initial: meridian_datum::Datum,
    /// The next state, over a row of the state and the arguments.
    pub step: Expr,
    /// Rows with a NULL argument are left out, and without a first state the first argument becomes it.
    pub is_strict: bool,
    /// The result, over a row of the state.
    pub finish: Expr,
    /// What undoes a step, over the same row.
    pub inverse: Option<Expr>,
    /// The form with an inverse, for frames that leave rows behind.
    pub moving: Option<Box<Folding>>,
}

/// One aggregate.
#[derive(Clone, Debug)]
pub struct AggregateCall {
    /// The aggregate function.
    pub function: Aggregation,
    /// Its name, for EXPLAIN.
    pub name: Arc<str>,
    /// Arguments over the input row, of `function.arg_types`.
    pub args: Vec<Expr>,
    /// Every distinct argument once.
    pub distinct: bool,
    /// `FILTER (WHERE ...)` over the input row.
    pub filter: Option<Expr>,
    /// `ORDER BY` inside the call: the aggregate is fed in this order. Keys are positions in `order_args`.
    pub order_by: Vec<SortKey>,
    /// What `order_by` refers to, over the input row.
    pub order_args: Vec<Expr>,
}

/// Sorting by one column.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SortKey {
    /// Position in the row.
    pub column: usize,
    /// Descending.
    pub descending: bool,
    /// NULLs before everything else.
    pub nulls_first: bool,
}

/// UNION, INTERSECT, EXCEPT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetOpKind {
    /// UNION
    Union,
    /// INTERSECT
    Intersect,
    /// EXCEPT
    Except,
}

/// Window functions over one partitioning and order; the input is sorted by both.
#[derive(Clone, Debug)]
pub struct Window {
    /// Sorted by `partition_by`, then `order_by`.
    pub input: Plan,
    /// Positions of the partition's columns.
    pub partition_by: Vec<usize>,
    /// The order within a partition.
    pub order_by: Vec<SortKey>,
    /// The functions.
    pub functions: Vec<WindowCall>,
}

/// One window function.
#[derive(Clone, Debug)]
pub struct WindowCall {
    /// Which.
    pub function: WindowFunction,
    /// Arguments over the input row.
    pub args: Vec<Expr>,
    /// So many of `args`, the last ones, are the frame's: for RANGE with an offset the ORDER BY value, and behind it the
    /// value at which the frame starts and the one at which it ends, as far as these have offsets. All are of one type.
    pub frame_args: usize,
    /// `FILTER` of an aggregate.
    pub filter: Option<Expr>,
    /// Over which rows, for aggregates and `first_value` and its kin.
    pub frame: WindowFrame,
    /// The result's type.
    pub ty: DataType,
}

/// A window function.
#[derive(Clone, Debug)]
pub enum WindowFunction {
    /// `row_number()`
    RowNumber,
    /// `rank()`
    Rank,
    /// `dense_rank()`
    DenseRank,
    /// `percent_rank()`
    PercentRank,
    /// `cume_dist()`
    CumeDist,
    /// `ntile(n)`
    Ntile,
    /// `lag(value, offset, default)`: always three arguments
    Lag,
    /// `lead(value, offset, default)`: always three arguments
    Lead,
    /// `first_value(value)`
    FirstValue,
    /// `last_value(value)`
    LastValue,
    /// `nth_value(value, n)`
    NthValue,
    /// An aggregate over the frame.
    Aggregate(Arc<AggregateFn>),
    /// A user's aggregate over the frame.
    Fold(Arc<Folding>),
}

/// The frame of a window function.
#[derive(Clone, Debug)]
pub struct WindowFrame {
    /// ROWS, RANGE or GROUPS.
    pub unit: FrameUnit,
    /// Where it starts.
    pub start: FrameBound,
    /// Where it ends.
    pub end: FrameBound,
    /// What it leaves out in between.
    pub exclusion: FrameExclusion,
}

/// Rows around the current one that a frame leaves out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FrameExclusion {
    /// None.
    #[default]
    None,
    /// The current row.
    CurrentRow,
    /// The current row and its peers.
    Group,
    /// The current row's peers.
    Ties,
}

/// What a frame counts in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrameUnit {
    /// Rows.
    Rows,
    /// Peers; an offset is a distance from the value of the only ORDER BY column.
    Range,
    /// Groups of peers.
    Groups,
}

/// An end of a frame.
#[derive(Clone, Debug)]
pub enum FrameBound {
    /// The partition's start.
    UnboundedPreceding,
    /// So many before.
    Preceding(Expr),
    /// The current row, with its peers in RANGE and GROUPS.
    CurrentRow,
    /// So many after.
    Following(Expr),
    /// The partition's end.
    UnboundedFollowing,
}

/// A set-returning function.
#[derive(Clone, Debug)]
pub struct TableFunction {
    /// Which.
    pub function: SetFunction,
    /// Its arguments; they see no input row (but `Outer` values).
    pub args: Vec<Expr>,
    /// `WITH ORDINALITY`: a last column that counts rows from 1.
    pub ordinality: bool,
}

/// The set-returning functions.
#[derive(Clone, Debug)]
pub enum SetFunction {
    /// `generate_series(start, stop [, step])` over `integer` (as 64-bit), `numeric` or timestamps; the arguments are of
    /// the result's type but for the step of timestamps, an interval. Always three arguments.
    GenerateSeries(DataType),
    /// `generate_subscripts(array, dimension)`
    GenerateSubscripts,
    /// `unnest(array)`; several arrays side by side, padded with NULL.
    Unnest,
    /// `regexp_split_to_table`, `string_to_table`: any scalar function that yields an array, one row per element.
    UnnestCall(Arc<ResolvedFunction>),
    /// `json_each` and the like: all rows at once.
    Rows(&'static SetDef),
    /// `json_populate_record`, `json_to_recordset` and the like, of a row whose fields others leave as they are, and the JSON.
    JsonRecords {
        /// The function, for messages.
        name: Arc<str>,
        /// The columns.
        fields: Arc<[Field]>,
        /// One row for each element of an array.
        is_set: bool,
    },
    /// A scalar function in FROM: one row.
    Scalar(Expr),
    /// A user's function.
    Routine(Arc<Routine>),
    /// What a query of a sequence yields.
    Counter(ObjectId),
    /// The rows of an array, which have columns of these types.
    Given(Arc<[DataType]>),
    /// `aclexplode(list)`: a row for each privilege of an access list.
    AccessItems,
    /// `meridian.truetime()` and the like: a virtual table in the guise of a function.
    Virtual(Arc<VirtualTable>),
    /// `meridian.split_at`, `merge_at`, `move_replica`, `transfer_leader`.
    Cluster(ClusterFunction),
    /// Several functions of one SELECT list, each with the number of its arguments, which stand one after another: they
    /// step together, and one that has no more rows yields NULL until all have none.
    Lockstep(Vec<(SetFunction, usize)>),
}

/// What `aclexplode` yields.
pub(crate) const ACCESS_COLUMNS: [(&str, DataType); 4] = [
    ("grantor", DataType::Oid),
    ("grantee", DataType::Oid),
    ("privilege_type", DataType::Text),
    ("is_grantable", DataType::Bool),
];

impl SetFunction {
    /// Calls `f` with the function, or with each of those that step together, and its arguments.
    pub fn each<'a, A>(&'a self, args: &'a [A], f: &mut dyn FnMut(&'a SetFunction, &'a [A])) {
        let SetFunction::Lockstep(functions) = self else { return f(self, args) };
        let mut rest = args;
        for (function, count) in functions {
            let (own, others) = rest.split_at(*count);
            f(function, own);
            rest = others;
        }
        assert!(rest.is_empty(), "every argument belongs to a function");
    }

    /// Whether `holds` is true of the function, or of one of those that step together.
    pub(crate) fn any(&self, holds: &dyn Fn(&SetFunction) -> bool) -> bool {
        match self {
            SetFunction::Lockstep(functions) => functions.iter().any(|(f, _)| holds(f)),
            other => holds(other),
        }
    }

    /// The types of the columns, but for the ordinality.
    pub fn output_types(&self, args: &[Expr]) -> Vec<DataType> {
        match self {
            SetFunction::GenerateSeries(t) => vec![t.clone()],
            SetFunction::GenerateSubscripts => vec![DataType::Int4],
            SetFunction::Unnest => args.iter().map(|a| a.ty().element().unwrap_or(DataType::Text)).collect(),
            SetFunction::UnnestCall(f) => vec![f.result_type.element().unwrap_or(DataType::Text)],
            SetFunction::Rows(def) => def.columns.iter().map(|(_, ty)| column_type(*ty)).collect(),
            SetFunction::JsonRecords { fields, .. } => fields.iter().map(|f| f.ty.clone()).collect(),
            SetFunction::Scalar(e) => vec![e.ty()],
            SetFunction::Routine(routine) => routine.output_types(),
            SetFunction::Counter(_) => SEQUENCE_COLUMNS.map(|(_, ty)| ty).to_vec(),
            SetFunction::Given(types) => types.to_vec(),
            SetFunction::AccessItems => ACCESS_COLUMNS.map(|(_, ty)| ty).to_vec(),
            SetFunction::Virtual(v) => v.columns.iter().map(|c| c.ty.clone()).collect(),
            SetFunction::Cluster(function) => vec![function.result_type()],
            SetFunction::Lockstep(_) => {
                let mut types = Vec::new();
                self.each(args, &mut |f, own| types.extend(f.output_types(own)));
                types
            }
        }
    }
}

/// The type of a column of a function that returns rows.
pub(crate) fn column_type(ty: meridian_datum::Ty) -> DataType {
    ty.data_type().expect("functions that return rows are of definite types")
}

/// Functions of operators, which change the cluster, all but `check_table`. In a SELECT list they are planned as a one-row table function.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClusterFunction {
    /// `split_at(table text, key...)`
    SplitAt,
    /// `check_table(table text)`, which only reads.
    CheckTable,
    /// `merge_at(table text, key...)`
    MergeAt,
    /// `scrub([shard bigint])`
    Scrub,
    /// `move_replica(shard bigint, from_node bigint, to_node bigint)`
    MoveReplica,
    /// `transfer_leader(shard bigint, node bigint)`
    TransferLeader,
    /// `add_replica`, `add_witness`, `promote_replica`, `demote_replica`, `remove_replica`, all of `(shard bigint, node bigint)`
    ChangeReplica(meridian_kv_api::ReplicaChange),
}

impl ClusterFunction {
    /// The type of its result.
    pub(crate) fn result_type(self) -> DataType {
        DataType::Bool
    }
}
