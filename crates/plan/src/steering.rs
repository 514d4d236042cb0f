//! What steers the planner besides statistics: settings that switch ways off, and the values of parameters.
//!
//! None of it changes an answer. A way that is off is still taken where there is no other, and a plan that was made for some values
//! runs with any.

use meridian_datum::Datum;

/// A way to do something, among which the planner chooses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Way {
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

impl Way {
    /// Each with the setting that switches it.
    pub const SETTINGS: [(Way, &'static str); 13] = [
        (Way::SeqScan, "enable_seqscan"),
        (Way::IndexScan, "enable_indexscan"),
        (Way::HashJoin, "enable_hashjoin"),
        (Way::MergeJoin, "enable_mergejoin"),
        (Way::NestLoop, "enable_nestloop"),
        (Way::JoinOrder, "enable_join_order"),
        (Way::SemiJoin, "enable_semi_join"),
        (Way::ScalarJoin, "enable_scalar_join"),
        (Way::JoinFilter, "enable_join_filter"),
        (Way::EarlyRows, "enable_early_rows"),
        (Way::Fragments, "enable_fragments"),
        (Way::PartialAggregate, "enable_partial_aggregate"),
        (Way::SharedAggregate, "enable_shared_aggregate"),
    ];
}

/// Some ways.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Ways(u16);

impl Ways {
    /// Whether one is among them.
    pub fn has(self, way: Way) -> bool {
        self.0 & 1 << way as u16 != 0
    }
}

impl FromIterator<Way> for Ways {
    fn from_iter<I: IntoIterator<Item = Way>>(ways: I) -> Self {
        Ways(ways.into_iter().fold(0, |bits, way| bits | 1 << way as u16))
    }
}

/// See the module's documentation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Steering<'a> {
    /// What the session has switched off.
    pub off: Ways,
    /// The values that the parameters are expected to have; none for a generic plan.
    pub values: &'a [Datum],
}
