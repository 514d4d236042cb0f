//! A write that lowers one counter and raises another is a transfer. It must not lose one of its sides.

use std::cmp::Ordering;

use meridian_catalog::MergeRule;
use meridian_datum::{Result, SqlError, SqlState};

use super::record::{Values, value_of};
use super::table::{TableMerger, zero};
use crate::context::Statement;

/// The changes of counters in one write, over all its tables.
#[derive(Default)]
pub(super) struct Transfer {
    /// The directions in which counters have changed.
    applied: Vec<Ordering>,
    /// The directions of the changes that have not found their rows or amounts, with the names of their tables.
    lost: Vec<(Ordering, String)>,
}

impl Transfer {
    pub(super) fn note_applied(&mut self, ways: Vec<Ordering>) {
        for way in ways {
            if !self.applied.contains(&way) {
                self.applied.push(way);
            }
        }
    }

    pub(super) fn note_lost(&mut self, ways: Vec<Ordering>, table: &str) {
        self.lost.extend(ways.into_iter().map(|way| (way, table.to_owned())));
    }

    /// 55000 if one side is lost and the other is not.
    pub(super) fn check(&self) -> Result<()> {
        let Some((_, table)) = self.lost.iter().find(|(way, _)| self.applied.contains(&way.reverse())) else {
            return Ok(());
        };
        let message = format!(
            "a row of table \"{table}\" was deleted or changed, but the write moves an amount from or to it"
        );
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    }
}

/// The directions in which a change moves counters. Without `new` values it is a deletion, which empties them.
pub(super) fn directions(
    stmt: &Statement,
    merger: &TableMerger,
    old: &Values,
    new: Option<&Values>,
) -> Result<Vec<Ordering>> {
    let mut ways = Vec::new();
    for column in merger.layout.columns.iter().filter(|column| column.rule == MergeRule::Counter) {
        if new.is_some_and(|new| !new.contains_key(&column.id)) {
            continue;
        }
        let ty = &merger.table().columns[column.ordinal].ty;
        let amount =
            |bytes: Option<&Vec<u8>>| bytes.map_or_else(|| zero(stmt, ty), |bytes| value_of(bytes, ty));
        let way = amount(new.and_then(|new| new.get(&column.id)))?.cmp(&amount(old.get(&column.id))?);
        ways.extend(way.is_ne().then_some(way));
    }
    Ok(ways)
}
