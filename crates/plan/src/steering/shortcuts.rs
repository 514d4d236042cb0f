//! The plan methods as shortcuts, so that the variant `plain` turns them off as their settings do.

use meridian_tuning::shortcut;

use super::PlanMethod;

shortcut! {
    const INDEX_SCAN;
    const MERGE_JOIN;
    const JOIN_ORDER;
    const SEMI_JOIN;
    const SCALAR_JOIN;
    const JOIN_FILTER;
    const EARLY_ROWS;
    const FRAGMENTS;
    const BROADCAST_JOIN;
    const RANGE_JOIN;
    const EXCHANGE;
    const PARTIAL_AGGREGATE;
    const SHARED_AGGREGATE;
    const SIMPLE_CONDITIONS;
    const JOIN_REMOVAL;
    const WINDOW_FILTER;
    const FUNCTION_INLINING;
    const INDEX_UNION;
    const INDEX_INTERSECTION;
    const LATE_FETCH;
    const ORDERED_APPEND;
    const INCREMENTAL_SORT;
    const DERIVED_BOUNDS;
    const EARLY_PRUNING;
    const INDEX_ENDS;
    const JOIN_FLATTENING;
    const LIMIT_PUSHDOWN;
    const ONE_TIME_FILTER;
    const PARAMETERIZED_JOIN;
    const BATCHED_SUBPLANS;
    const BATCHED_WRITES;
    const READ_AHEAD;
    const BATCHED_CHECKS;
    const BATCHED_FOREIGN_KEYS;
    const QUICK_TRUNCATE;
    const PATTERN_SEARCH;
    const IMPLIED_CONDITIONS;
}

impl PlanMethod {
    /// `false` if the tests' build has turned the method off for all sessions.
    #[inline]
    pub fn is_allowed(self) -> bool {
        match self {
            // These are the general ways.
            PlanMethod::SeqScan | PlanMethod::HashJoin | PlanMethod::NestLoop => true,
            PlanMethod::IndexScan => INDEX_SCAN.is_allowed(),
            PlanMethod::MergeJoin => MERGE_JOIN.is_allowed(),
            PlanMethod::JoinOrder => JOIN_ORDER.is_allowed(),
            PlanMethod::SemiJoin => SEMI_JOIN.is_allowed(),
            PlanMethod::ScalarJoin => SCALAR_JOIN.is_allowed(),
            PlanMethod::JoinFilter => JOIN_FILTER.is_allowed(),
            PlanMethod::EarlyRows => EARLY_ROWS.is_allowed(),
            PlanMethod::Fragments => FRAGMENTS.is_allowed(),
            PlanMethod::BroadcastJoin => BROADCAST_JOIN.is_allowed(),
            PlanMethod::RangeJoin => RANGE_JOIN.is_allowed(),
            PlanMethod::Exchange => EXCHANGE.is_allowed(),
            PlanMethod::PartialAggregate => PARTIAL_AGGREGATE.is_allowed(),
            PlanMethod::SharedAggregate => SHARED_AGGREGATE.is_allowed(),
            PlanMethod::SimpleConditions => SIMPLE_CONDITIONS.is_allowed(),
            PlanMethod::JoinRemoval => JOIN_REMOVAL.is_allowed(),
            PlanMethod::WindowFilter => WINDOW_FILTER.is_allowed(),
            PlanMethod::FunctionInlining => FUNCTION_INLINING.is_allowed(),
            PlanMethod::IndexUnion => INDEX_UNION.is_allowed(),
            PlanMethod::IndexIntersection => INDEX_INTERSECTION.is_allowed(),
            PlanMethod::LateFetch => LATE_FETCH.is_allowed(),
            PlanMethod::OrderedAppend => ORDERED_APPEND.is_allowed(),
            PlanMethod::IncrementalSort => INCREMENTAL_SORT.is_allowed(),
            PlanMethod::DerivedBounds => DERIVED_BOUNDS.is_allowed(),
            PlanMethod::EarlyPruning => EARLY_PRUNING.is_allowed(),
            PlanMethod::IndexEnds => INDEX_ENDS.is_allowed(),
            PlanMethod::JoinFlattening => JOIN_FLATTENING.is_allowed(),
            PlanMethod::LimitPushdown => LIMIT_PUSHDOWN.is_allowed(),
            PlanMethod::OneTimeFilter => ONE_TIME_FILTER.is_allowed(),
            PlanMethod::ParameterizedJoin => PARAMETERIZED_JOIN.is_allowed(),
            PlanMethod::BatchedSubplans => BATCHED_SUBPLANS.is_allowed(),
            PlanMethod::BatchedWrites => BATCHED_WRITES.is_allowed(),
            PlanMethod::ReadAhead => READ_AHEAD.is_allowed(),
            PlanMethod::BatchedChecks => BATCHED_CHECKS.is_allowed(),
            PlanMethod::BatchedForeignKeys => BATCHED_FOREIGN_KEYS.is_allowed(),
            PlanMethod::QuickTruncate => QUICK_TRUNCATE.is_allowed(),
            PlanMethod::PatternSearch => PATTERN_SEARCH.is_allowed(),
            PlanMethod::ImpliedConditions => IMPLIED_CONDITIONS.is_allowed(),
        }
    }
}
