//! Inputs of the planner besides statistics: the `enable_*` settings, and the values of parameters.
//!
//! Neither changes a result. A disabled method is still used if there is no alternative, and a plan made for some
//! parameter values runs with any.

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
    /// Each page of a long scan aggregated by itself.
    PartialAggregate,
    /// Equal aggregates computed once.
    SharedAggregate,
}

impl PlanMethod {
    /// Every method with the name of its setting.
    pub const SETTINGS: [(PlanMethod, &'static str); 13] = [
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
        (PlanMethod::PartialAggregate, "enable_partial_aggregate"),
        (PlanMethod::SharedAggregate, "enable_shared_aggregate"),
    ];
}

/// The methods that the planner may choose freely. By default all are enabled.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EnabledMethods {
    /// One bit for each [`PlanMethod`].
    disabled: u16,
}

impl EnabledMethods {
    /// Enables every method but the given ones.
    pub fn all_except(disabled: impl IntoIterator<Item = PlanMethod>) -> Self {
        EnabledMethods { disabled: disabled.into_iter().fold(0, |bits, method| bits | 1 << method as u16) }
    }

    /// `true` unless a setting or a hint has disabled the method.
    pub fn has(self, method: PlanMethod) -> bool {
        self.disabled & 1 << method as u16 == 0
    }
}

/// A session's input to the choice of a plan.
#[derive(Clone, Copy, Debug, Default)]
pub struct Steering<'a> {
    /// The session's `enable_*` settings.
    pub enabled: EnabledMethods,
    /// The values that the parameters are expected to have; none for a generic plan.
    pub values: &'a [Datum],
}
