//! Functions in FROM, and functions that act on the cluster.

use std::sync::Arc;

use meridian_catalog::{ObjectId, VirtualTable};
use meridian_datum::{DataType, Field, ResolvedFunction, SetDef};
use meridian_introspection::SEQUENCE_COLUMNS;

use crate::expr::Expr;
use crate::moment::MomentQuery;
use crate::routine::Routine;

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
    /// A query that reads another time.
    Moment(Box<MomentQuery>),
    /// An event trigger's report of its schema change.
    DdlReport(crate::ddl::events::Report),
    /// `pg_logical_slot_peek_binary_changes(slot, lsn, count, options)`; with `consumes`, its sibling `get`.
    SlotChanges {
        /// The slot moves past the changes.
        consumes: bool,
        /// Messages are `bytea`, and not text.
        is_binary: bool,
    },
    /// What a query of a sequence yields.
    Counter(ObjectId),
    /// The rows of an array, which have columns of these types. With `true` as a second argument they are untyped
    /// records, and each is checked against the types.
    Given(Arc<[DataType]>),
    /// `aclexplode(list)`: a row for each privilege of an access list.
    AccessItems,
    /// `meridian.partitions(table)`: a query for each shard.
    Partitions,
    /// `meridian.node_of(table, key...)`: the leader of the rows with this key.
    NodeOf,
    /// `meridian.broken_statements([database])`
    BrokenStatements,
    /// `meridian.stored_expressions()`
    StoredExpressions,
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
    /// The columns of [`SetFunction::SlotChanges`].
    pub fn change_columns(is_binary: bool) -> [(&'static str, DataType); 3] {
        let named = |name| DataType::from_name(name).expect("a built-in type");
        [
            ("lsn", named("pg_lsn")),
            ("xid", named("xid")),
            ("data", if is_binary { DataType::Bytea } else { DataType::Text }),
        ]
    }

    /// The columns of `meridian.broken_statements`.
    pub(crate) const BROKEN_COLUMNS: [(&'static str, DataType); 5] = [
        ("statement", DataType::Text),
        ("application_name", DataType::Text),
        ("executions", DataType::Int8),
        ("sqlstate", DataType::Text),
        ("message", DataType::Text),
    ];

    /// The columns of `meridian.stored_expressions`, which are all texts.
    pub(crate) const STORED_COLUMNS: [&'static str; 6] =
        ["relation", "kind", "name", "setting", "stored_value", "session_value"];

    /// The columns of `meridian.node_of`.
    pub(crate) const NODE_COLUMNS: [(&'static str, DataType); 2] =
        [("node_id", DataType::Int4), ("sql_address", DataType::Text)];

    /// The columns of `meridian.partitions`.
    pub(crate) const PARTITION_COLUMNS: [(&'static str, DataType); 8] = [
        ("number", DataType::Int4),
        ("relation", DataType::Text),
        ("condition", DataType::Text),
        ("as_of", DataType::Int8),
        ("snapshot", DataType::Text),
        ("node_id", DataType::Int8),
        ("sql_address", DataType::Text),
        ("query", DataType::Text),
    ];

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
            SetFunction::Routine(routine) => routine
                .output_types()
                .into_iter()
                .chain(routine.has_witness.then_some(DataType::Bool))
                .collect(),
            SetFunction::Moment(query) => query.plan().types.to_vec(),
            SetFunction::DdlReport(report) => report.columns().into_iter().map(|(_, ty)| ty).collect(),
            SetFunction::SlotChanges { is_binary, .. } => {
                Self::change_columns(*is_binary).map(|(_, ty)| ty).to_vec()
            }
            SetFunction::Counter(_) => SEQUENCE_COLUMNS.map(|(_, ty)| ty).to_vec(),
            SetFunction::Given(types) => types.to_vec(),
            SetFunction::AccessItems => ACCESS_COLUMNS.map(|(_, ty)| ty).to_vec(),
            SetFunction::Partitions => Self::PARTITION_COLUMNS.map(|(_, ty)| ty).to_vec(),
            SetFunction::NodeOf => Self::NODE_COLUMNS.map(|(_, ty)| ty).to_vec(),
            SetFunction::BrokenStatements => Self::BROKEN_COLUMNS.map(|(_, ty)| ty).to_vec(),
            SetFunction::StoredExpressions => vec![DataType::Text; Self::STORED_COLUMNS.len()],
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
