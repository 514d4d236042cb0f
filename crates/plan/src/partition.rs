//! Where the rows of a partitioned table go when they are written.
//!
//! A write to such a table works with rows that have, behind its columns, the oid of the partition where they lie and the row id
//! by which that knows them, if it has no primary key ([`EXTRA_COLUMNS`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_catalog::{PartitionMap, TableId, TableRef};
use meridian_datum::DataType;

use crate::expr::Expr;
use crate::modify::Modify;

/// What a row has behind the columns of its partitioned table.
pub const EXTRA_COLUMNS: usize = 2;

/// The name of a check that is a partition's bound: no constraint can have it.
pub const PARTITION_CHECK: &str = "\0partition";

/// The same, where DO UPDATE must not take a row elsewhere.
pub const PARTITION_KEPT: &str = "\0partition kept";

/// The same, of the rows of a default partition that another one is to have.
pub const DEFAULT_PARTITION_CHECK: &str = "\0default partition";

/// Begins the name of a check that no row refers into a partition that leaves. The partition's name follows, a zero byte, and
/// the name of the foreign key.
pub const UNREFERENCED_CHECK: &str = "\0unreferenced ";

/// The name of the check that a table is empty before it becomes a view.
pub const EMPTY_CHECK: &str = "\0empty";

/// The partitions that a write can reach, with those below them.
#[derive(Clone, Debug)]
pub struct Routing {
    /// The table itself. `None` for the parent of inheriting tables: it is the first leaf, and no row changes its table.
    pub root: Option<Level>,
    /// The number of the table's own columns.
    pub own_columns: usize,
    /// The types of further places at the end of a row, for the columns that only inheriting tables have.
    pub carried: Vec<DataType>,
    /// The partitions that have rows.
    pub leaves: Vec<Leaf>,
    places: BTreeMap<TableId, usize>,
}

impl Routing {
    pub(crate) fn new(
        root: Option<Level>,
        own_columns: usize,
        carried: Vec<DataType>,
        leaves: Vec<Leaf>,
    ) -> Self {
        let places = leaves.iter().enumerate().map(|(at, leaf)| (leaf.write.table.id, at)).collect();
        Routing { root, own_columns, carried, leaves, places }
    }

    /// The place of a table among the leaves.
    pub fn leaf_of(&self, table: TableId) -> Option<usize> {
        self.places.get(&table).copied()
    }

    /// The partitioned tables.
    pub fn levels(&self) -> impl Iterator<Item = &Level> {
        let mut open: Vec<&Level> = self.root.iter().collect();
        std::iter::from_fn(move || {
            let level = open.pop()?;
            for below in level.below.values() {
                if let Below::Level(next) = below {
                    open.push(next);
                }
            }
            Some(level)
        })
    }
}

/// A partitioned table.
#[derive(Clone, Debug)]
pub struct Level {
    /// The table.
    pub table: TableRef,
    /// Its partitions.
    pub map: Arc<PartitionMap>,
    /// Its key, over the row of the table that is written.
    pub keys: Vec<Expr>,
    /// The partitions that the write can reach, by their places in the map.
    pub below: BTreeMap<usize, Below>,
}

/// A partition.
#[derive(Clone, Debug)]
pub enum Below {
    /// One with rows, by its place among the leaves.
    Leaf(usize),
    /// A partitioned one.
    Level(Box<Level>),
}

/// A partition with rows.
#[derive(Clone, Debug)]
pub struct Leaf {
    /// A write to it, whose action says what conflicts do.
    pub write: Modify,
    /// For each of its columns the place in the row of the table that is written. `None`: there is none.
    pub columns: Vec<Option<usize>>,
}
