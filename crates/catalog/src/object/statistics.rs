//! `CREATE STATISTICS`: columns of a table whose values go together.
//!
//! The object only names them. ANALYZE counts their combinations, and keeps that with the table's other statistics.

use prost::Message;

use super::Head;
use crate::ids::{ColumnId, TableId};
use crate::notes::Part;
use crate::references::{Bond, Reference};

/// Columns of a group for which all subsets are counted. Of more, all pairs and the whole are.
const ALL_SUBSETS_MAX: usize = 4;

/// The kinds that PostgreSQL has, with their letters in `pg_statistic_ext.stxkind`. The last two are both
/// answered by the most common combinations.
pub const STATISTICS_KINDS: [(&str, char); 3] = [("ndistinct", 'd'), ("dependencies", 'f'), ("mcv", 'm')];

/// A statistics object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StatisticsDesc {
    /// Name, owner and so on.
    pub head: Head,
    /// The table.
    pub table: TableId,
    /// Its columns. Invariant: two to eight, ascending.
    pub columns: Vec<ColumnId>,
    /// The letters of the kinds that were asked for.
    pub kinds: String,
}

impl StatisticsDesc {
    /// The sets of columns whose combinations are counted.
    pub fn groups(&self) -> Vec<Vec<ColumnId>> {
        let count = self.columns.len();
        let is_counted = |size: usize| size == 2 || size == count || size > 2 && count <= ALL_SUBSETS_MAX;
        let sets = (0..1u32 << count).filter(|set| is_counted(set.count_ones() as usize));
        sets.map(|set| (0..count).filter(|at| set >> at & 1 == 1).map(|at| self.columns[at]).collect())
            .collect()
    }

    /// It goes with its table, and with each of its columns.
    pub(super) fn references(&self) -> Vec<Reference> {
        let from = (self.head.id, Part::Whole);
        let to = |column: &ColumnId| (self.table.into(), Part::Column(*column));
        self.columns.iter().map(|column| Reference { from, to: to(column), bond: Bond::Auto }).collect()
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StatisticsRecord {
    #[prost(uint32, tag = "1")]
    table: u32,
    #[prost(uint32, repeated, tag = "2")]
    columns: Vec<u32>,
    #[prost(string, tag = "3")]
    kinds: String,
}

impl StatisticsRecord {
    pub(super) fn of(s: &StatisticsDesc) -> Self {
        StatisticsRecord {
            table: s.table.0,
            columns: s.columns.iter().map(|c| c.0).collect(),
            kinds: s.kinds.clone(),
        }
    }

    pub(super) fn desc(self, head: Head) -> StatisticsDesc {
        let columns = self.columns.into_iter().map(ColumnId).collect();
        StatisticsDesc { head, table: TableId(self.table), columns, kinds: self.kinds }
    }
}
