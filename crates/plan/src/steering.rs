//! Inputs of the planner besides statistics: the `enable_*` settings, and the values of parameters and custom settings.
//!
//! None changes a result. A disabled method is still used if there is no alternative, and a plan made for some
//! parameter values runs with any.

mod shortcuts;

use std::sync::Arc;

use meridian_datum::Datum;

/// A plan shape or rewrite that an `enable_*` setting can disable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlanMethod {
    /// Reading a whole table.
    SeqScan,
    /// Reading by a secondary index.
    IndexScan,
    /// A hash join.
    HashJoin,
    /// A merge join.
    MergeJoin,
    /// A join that looks up the rows of its inner side, or tries them all.
    NestLoop,
    /// Joining in another order than written.
    JoinOrder,
    /// EXISTS and IN as joins.
    SemiJoin,
    /// Scalar subqueries as joins.
    ScalarJoin,
    /// The keys of a hash table as a condition of the scan that probes it.
    JoinFilter,
    /// Joins below a LIMIT that give their first rows soon.
    EarlyRows,
    /// Scans that filter and aggregate at the nodes that have the rows.
    Fragments,
    /// The small side of a join sent to the nodes that have the other side.
    BroadcastJoin,
    /// Joins and groups by ranges of keys, at the nodes that have those ranges.
    RangeJoin,
    /// Rows divided among the nodes by their join keys or group keys.
    Exchange,
    /// Each page of a long scan aggregated by itself.
    PartialAggregate,
    /// Equal aggregates computed once.
    SharedAggregate,
    /// Negations, constants and contradictions in conditions resolved.
    SimpleConditions,
    /// Unread left joins and columns dropped, and `LEFT JOIN ... IS NULL` as an anti join.
    JoinRemoval,
    /// Conditions on the keys of PARTITION BY or DISTINCT ON below these.
    WindowFilter,
    /// The query of a SQL function in FROM in the place of its call.
    FunctionInlining,
    /// The arms of an OR read by an index each.
    IndexUnion,
    /// The entries of several indexes intersected before their rows are fetched.
    IndexIntersection,
    /// Rows fetched after a Top-N sort or DISTINCT ON of their index entries.
    LateFetch,
    /// Range partitions read in the order of their bounds, until a LIMIT is reached.
    OrderedAppend,
    /// Sorting only the first rows of an index that has a part of the order.
    IncrementalSort,
    /// Bounds of scans from subqueries, patterns, row comparisons and times of another type.
    DerivedBounds,
    /// Partitions that constants rule out are not even bound.
    EarlyPruning,
    /// `min` and `max` from the ends of indexes.
    IndexEnds,
    /// Joins ordered across subqueries in FROM and across left joins.
    JoinFlattening,
    /// LIMIT and OFFSET below fetches, joins, groups, windows and slow expressions.
    LimitPushdown,
    /// Conditions without columns decide once whether and how a table is read.
    OneTimeFilter,
    /// The inner side of a join run for each outer row, with the join's conditions in it.
    ParameterizedJoin,
    /// LATERAL and correlated subqueries run for many rows at once.
    BatchedSubplans,
    /// Locks and writes of loops, triggers and upserts in batches.
    BatchedWrites,
    /// Small reads that use the local replica and fetch neighbouring rows.
    ReadAhead,
    /// The checks of an INSERT go together, or with its commit.
    BatchedChecks,
    /// Checks and actions of foreign keys for many keys at once.
    BatchedForeignKeys,
    /// TRUNCATE gives a large table new storage.
    QuickTruncate,
    /// Inverted indexes serve regular expressions and lists of patterns.
    PatternSearch,
    /// Partial indexes are chosen, and inheriting tables skipped, by what the conditions imply.
    ImpliedConditions,
}

impl PlanMethod {
    /// Every method with the name of its setting.
    pub const SETTINGS: [(PlanMethod, &'static str); 40] = [
        (PlanMethod::SeqScan, "enable_seqscan"),
        (PlanMethod::IndexScan, "enable_indexscan"),
        (PlanMethod::HashJoin, "enable_hashjoin"),
        (PlanMethod::MergeJoin, "enable_mergejoin"),
        (PlanMethod::NestLoop, "enable_nestloop"),
        (PlanMethod::JoinOrder, "enable_join_order"),
        (PlanMethod::SemiJoin, "enable_semi_join"),
        (PlanMethod::ScalarJoin, "enable_scalar_join"),
        (PlanMethod::JoinFilter, "enable_join_filter"),
        (PlanMethod::EarlyRows, "enable_early_rows"),
        (PlanMethod::Fragments, "enable_fragments"),
        (PlanMethod::BroadcastJoin, "enable_broadcast_join"),
        (PlanMethod::RangeJoin, "enable_range_join"),
        (PlanMethod::Exchange, "enable_exchange"),
        (PlanMethod::PartialAggregate, "enable_partial_aggregate"),
        (PlanMethod::SharedAggregate, "enable_shared_aggregate"),
        (PlanMethod::SimpleConditions, "enable_simple_conditions"),
        (PlanMethod::JoinRemoval, "enable_join_removal"),
        (PlanMethod::WindowFilter, "enable_window_filter"),
        (PlanMethod::FunctionInlining, "enable_function_inlining"),
        (PlanMethod::IndexUnion, "enable_bitmapscan"),
        (PlanMethod::IndexIntersection, "enable_index_intersection"),
        (PlanMethod::LateFetch, "enable_late_fetch"),
        (PlanMethod::OrderedAppend, "enable_ordered_append"),
        (PlanMethod::IncrementalSort, "enable_incremental_sort"),
        (PlanMethod::DerivedBounds, "enable_derived_bounds"),
        (PlanMethod::EarlyPruning, "enable_early_pruning"),
        (PlanMethod::IndexEnds, "enable_index_ends"),
        (PlanMethod::JoinFlattening, "enable_join_flattening"),
        (PlanMethod::LimitPushdown, "enable_limit_pushdown"),
        (PlanMethod::OneTimeFilter, "enable_one_time_filter"),
        (PlanMethod::ParameterizedJoin, "enable_parameterized_join"),
        (PlanMethod::BatchedSubplans, "enable_batched_subplans"),
        (PlanMethod::BatchedWrites, "enable_batched_writes"),
        (PlanMethod::ReadAhead, "enable_read_ahead"),
        (PlanMethod::BatchedChecks, "enable_batched_checks"),
        (PlanMethod::BatchedForeignKeys, "enable_batched_foreign_keys"),
        (PlanMethod::QuickTruncate, "enable_quick_truncate"),
        (PlanMethod::PatternSearch, "enable_pattern_search"),
        (PlanMethod::ImpliedConditions, "enable_implied_conditions"),
    ];

    /// The name of its setting.
    pub fn setting(self) -> &'static str {
        let (method, name) = Self::SETTINGS[self as usize];
        assert_eq!(method, self, "the settings are listed in the order of their methods");
        name
    }
}

/// The methods that the planner may choose freely. By default all are enabled.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EnabledMethods {
    /// One bit for each [`PlanMethod`].
    disabled: u64,
}

impl EnabledMethods {
    /// Enables every method but the given ones.
    pub fn all_except(disabled: impl IntoIterator<Item = PlanMethod>) -> Self {
        EnabledMethods { disabled: disabled.into_iter().fold(0, |bits, method| bits | 1 << method as u32) }
    }

    /// The methods that both enable.
    pub(crate) fn and(self, other: Self) -> Self {
        EnabledMethods { disabled: self.disabled | other.disabled }
    }

    /// `true` unless a setting or a hint has disabled the method.
    #[inline]
    pub fn has(self, method: PlanMethod) -> bool {
        self.disabled & 1 << method as u32 == 0 && method.is_allowed()
    }
}

/// A session's input to the choice of a plan.
#[derive(Clone, Copy, Debug, Default)]
pub struct Steering<'a> {
    /// The session's `enable_*` settings.
    pub enabled: EnabledMethods,
    /// The values that the parameters are expected to have; none for a generic plan.
    pub values: &'a [Datum],
    /// The plan runs only with `values`, so it may leave out the partitions that they rule out.
    pub are_values_final: bool,
    /// The values that `current_setting` is expected to give, such as the tenant in a policy.
    pub settings: &'a [CustomSetting],
    /// `import_rows`
    pub imports_rows: bool,
    /// With `row_security` off, the role reaches all rows of its own tables, despite `FORCE ROW LEVEL SECURITY`.
    pub lifts_forced_policies: bool,
}

/// The name of a setting in lower case, and its value.
pub type CustomSetting = (String, Arc<str>);
