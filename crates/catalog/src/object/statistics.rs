//! `CREATE STATISTICS`: columns of a table whose values go together.
//!
//! The object only names them. ANALYZE counts their combinations, and keeps that with the table's other statistics.
//! An expression stands for the columns that it reads, since plans try conditions on the common values of columns.

use prost::Message;

use super::{Head, Sql, SqlRecord};
use crate::ids::{ColumnId, TableId};
use crate::notes::Part;
use crate::references::{Bond, Reference};
use crate::store::CodecError;

/// Columns of a group for which all subsets are counted. Of more, all pairs and the whole are.
const ALL_SUBSETS_MAX: usize = 4;

/// Columns and expressions of one object, as in PostgreSQL.
pub const STATISTICS_COLUMNS_MAX: usize = 8;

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
    /// Its columns. Invariant: ascending, and at least two unless there are expressions.
    pub columns: Vec<ColumnId>,
    /// Its expressions, over a row of the table.
    pub expressions: Vec<Sql>,
    /// `SET STATISTICS`: how many common combinations to keep. With 0, ANALYZE passes the object over.
    pub target: Option<u32>,
    /// The letters of the kinds that were asked for.
    pub kinds: String,
}

impl StatisticsDesc {
    /// The columns that ANALYZE looks at together, ascending.
    pub fn counted_columns(&self) -> Vec<ColumnId> {
        let read = self.expressions.iter().flat_map(|sql| &sql.refs).filter_map(|(id, part)| match part {
            Part::Column(column) if id.0 == self.table.0 => Some(*column),
            _ => None,
        });
        let all: std::collections::BTreeSet<ColumnId> = self.columns.iter().copied().chain(read).collect();
        all.into_iter().take(if self.target == Some(0) { 0 } else { STATISTICS_COLUMNS_MAX }).collect()
    }

    /// The sets of columns whose combinations are counted.
    pub fn groups(&self) -> Vec<Vec<ColumnId>> {
        let columns = self.counted_columns();
        let count = columns.len();
        let is_counted = |size: usize| size == 2 || size > 2 && (size == count || count <= ALL_SUBSETS_MAX);
        let sets = (0..1u32 << count).filter(|set| is_counted(set.count_ones() as usize));
        sets.map(|set| (0..count).filter(|at| set >> at & 1 == 1).map(|at| columns[at]).collect()).collect()
    }

    /// It goes with its table, and with each of its columns.
    pub(super) fn references(&self) -> Vec<Reference> {
        let from = (self.head.id, Part::Whole);
        let own = |part: Part| Reference { from, to: (self.table.into(), part), bond: Bond::Auto };
        let mut all: Vec<Reference> = self.columns.iter().map(|column| own(Part::Column(*column))).collect();
        for used in self.expressions.iter().flat_map(|sql| sql.references(from)) {
            match used.to {
                (id, _) if id.0 != self.table.0 => all.push(used),
                (_, Part::Whole) => {}
                (_, part) => all.push(own(part)),
            }
        }
        all.extend(self.columns.is_empty().then(|| own(Part::Whole)));
        all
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
    #[prost(message, repeated, tag = "318")]
    expressions: Vec<SqlRecord>,
    #[prost(uint32, optional, tag = "319")]
    target: Option<u32>,
}

impl StatisticsRecord {
    pub(super) fn of(s: &StatisticsDesc) -> Self {
        StatisticsRecord {
            table: s.table.0,
            columns: s.columns.iter().map(|c| c.0).collect(),
            kinds: s.kinds.clone(),
            expressions: s.expressions.iter().map(SqlRecord::of).collect(),
            target: s.target,
        }
    }

    pub(super) fn desc(self, head: Head) -> Result<StatisticsDesc, CodecError> {
        let columns = self.columns.into_iter().map(ColumnId).collect();
        let expressions = self.expressions.into_iter().map(SqlRecord::sql).collect::<Result<_, _>>()?;
        let (table, kinds, target) = (TableId(self.table), self.kinds, self.target);
        Ok(StatisticsDesc { head, table, columns, expressions, target, kinds })
    }
}
