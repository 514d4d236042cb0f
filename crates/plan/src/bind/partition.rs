//! Reads of partitioned tables, which expand to their partitions.

use std::collections::HashSet;
use std::sync::Arc;

use meridian_catalog::{ColumnDesc, PartitionMap, Reader, TableRef};
use meridian_datum::{DataType, Datum, Result};
use meridian_kv_api::Locking;
use sqlparser::ast;

use super::expr::{Clause, Cx};
use super::from::{FromItem, named, table_columns, tableoid_column};
use super::inheritance::Family;
use super::scope::{FromScope, Scope, ScopeTable};
use super::{Binder, Resolver};
use crate::expr::Expr;
use crate::logical::{ColId, Get, LogicalSetOp, Rel};
use crate::optimize::Place;
use crate::partition::{EXTRA_COLUMNS, PARTITION_CHECK};
use crate::physical::SetOpKind;

impl Resolver<'_> {
    /// Adds the partitions of each table, without duplicates.
    pub(super) fn with_partitions(&self, tables: Vec<TableRef>) -> Vec<TableRef> {
        let (mut all, mut seen) = (Vec::with_capacity(tables.len()), HashSet::new());
        for table in tables {
            let below = self.ctx.snapshot.partition_tree(table.id).into_iter().cloned();
            for table in std::iter::once(table.clone()).chain(below) {
                if seen.insert(table.id) {
                    all.push(table);
                }
            }
        }
        all
    }
}

impl Binder<'_> {
    /// Whether a name has ONLY before it.
    pub(super) fn is_only(&self, at: u32) -> bool {
        self.clauses.is_only(at)
    }

    /// A partitioned table in FROM, or a table with its descendants.
    pub(super) fn partitioned_item(
        &mut self,
        table: &TableRef,
        name: &ast::ObjectName,
        alias: Option<&ast::TableAlias>,
    ) -> Result<FromItem> {
        let (rel, cols) = if self.draft.postponed.has(name) {
            self.postponed_rows(table, Locking::PLAIN, false)?
        } else {
            self.all_partition_rows(table, Locking::PLAIN, false)?
        };
        self.reach_table(table, &cols);
        self.note_collations(table, &cols);
        let mark = self.draft.marks.column(&cols);

        let rel = self.guarded(table, rel, &cols)?;
        let (rel, cols) = self.with_virtual_columns(table, rel, &cols)?;
        self.partitioned.push((table.clone(), cols.clone()));
        self.let_mark_follow_key(table, &cols, mark.as_ref());
        let mut columns = table_columns(table, &cols);
        columns.push(tableoid_column(Expr::column(cols[table.columns.len()], DataType::Oid)));
        columns.extend(mark);

        if let Some(alias) = alias {
            return named(rel, columns, None, alias);
        }
        let schema = Some(self.ctx.snapshot.schema_name(table).into());
        let alias = table.name.as_str().into();
        let scope =
            FromScope::of_table(ScopeTable { alias, schema, columns, invisible: false, is_optional: false });
        Ok(FromItem { rel, scope })
    }

    /// The rows of all partitions, with the columns of the partitioned table and [`EXTRA_COLUMNS`] behind them.
    pub(super) fn all_partition_rows(
        &mut self,
        table: &TableRef,
        locking: Locking,
        for_update: bool,
    ) -> Result<Rows> {
        self.effects.note_table(table);
        let mut inputs = Vec::new();
        if table.partitioning.is_some() {
            self.partition_rows((table, None), table, &[], (locking, for_update), &mut inputs)?;
        } else {
            inputs = self.family_rows(table, locking, for_update);
        }
        let rows = match inputs.len() {
            0 => self.no_rows(table),
            _ => self.append(inputs),
        };
        Ok(self.split_mark(table, rows))
    }

    pub(super) fn no_rows(&mut self, table: &TableRef) -> Rows {
        let mark = self.reads_marks(table).then_some(DataType::Int4);
        let cols = self.draft.new_cols(table.columns.len() + EXTRA_COLUMNS + usize::from(mark.is_some()));
        let types = table.columns.iter().map(|c| c.ty.of_values());
        let types = types.chain([DataType::Oid, DataType::Int8]).chain(mark);
        let exprs = cols.iter().copied().zip(types.map(Expr::null)).collect();
        (Rel::Project { input: Box::new(Rel::Values { cols: Vec::new(), rows: Vec::new() }), exprs }, cols)
    }

    /// The map of a table, which is made once for each snapshot.
    pub(super) fn partition_map(&self, table: &TableRef) -> Result<Arc<PartitionMap>> {
        let snapshot = self.ctx.snapshot;
        let make = || PartitionMap::of(snapshot, table);
        let is_known = snapshot.table(table.id).is_some_and(|known| Arc::ptr_eq(known, table));
        if is_known { snapshot.derived.get_or_make((table.id.0, 0), make) } else { make().map(Arc::new) }
    }

    /// `selected`: the columns of `root`, and conditions on them by which partitions are left out.
    pub(super) fn partition_rows(
        &mut self,
        (root, selected): (&TableRef, Option<(&Get, &[Expr])>),
        table: &TableRef,
        above: &[(Arc<PartitionMap>, usize, Vec<Option<String>>)],
        lock: (Locking, bool),
        out: &mut Vec<Rows>,
    ) -> Result<()> {
        let map = self.partition_map(table)?;
        let partitioning = table.partitioning.as_ref();
        let part = |part: &meridian_catalog::PartitionKey| match part {
            meridian_catalog::PartitionKey::Column(id) => {
                Some(table.columns[table.ordinal(*id)].name.clone())
            }
            meridian_catalog::PartitionKey::Expression { .. } => None,
        };
        let keys: Vec<Option<String>> = partitioning.iter().flat_map(|p| p.keys.iter().map(part)).collect();
        let in_root = |name: &Option<String>| root.column_by_name(name.as_ref()?).map(|(ordinal, _)| ordinal);
        let wanted = match selected {
            Some((get, conds)) => {
                crate::optimize::candidates(get, &map, keys.iter().map(in_root).collect(), conds)
            }
            None => (0..map.partitions().len()).collect(),
        };
        for at in wanted {
            let (partition, _) = &map.partitions()[at];
            let mut levels = above.to_vec();
            levels.push((map.clone(), at, keys.clone()));
            self.effects.note_table(partition);
            if partition.partitioning.is_some() {
                self.partition_rows((root, selected), partition, &levels, lock, out)?;
                continue;
            }
            let ordinal = |name: &Option<String>| {
                name.as_ref().and_then(|name| partition.column_by_name(name)).map(|(ordinal, _)| ordinal)
            };
            let place = levels.iter().map(|(map, at, keys)| Place {
                map: map.clone(),
                at: *at,
                keys: keys.iter().map(ordinal).collect(),
            });
            let places: Arc<[Place]> = place.collect();
            out.push(self.leaf_rows(root, partition, places, lock));
        }
        Ok(())
    }

    fn leaf_rows(
        &mut self,
        root: &TableRef,
        leaf: &TableRef,
        places: Arc<[Place]>,
        (locking, for_update): (Locking, bool),
    ) -> Rows {
        let mut get = self.get(leaf, locking);
        (get.for_update, get.places) = (for_update, Some(places));
        let column = |c: &ColumnDesc| match leaf.column_by_name(&c.name) {
            Some((ordinal, own)) if is_shared(root, c) => Expr::column(get.cols[ordinal], own.ty.of_values()),
            _ => Expr::null(c.ty.of_values()),
        };
        let mut exprs: Vec<Expr> = root.columns.iter().map(column).collect();
        exprs.push(Expr::Const(Datum::Int(i64::from(leaf.id.oid())), DataType::Oid));
        let row_id = row_id(leaf).map(|own| Expr::column(get.cols[own], DataType::Int8));
        exprs.push(row_id.unwrap_or_else(|| Expr::null(DataType::Int8)));
        exprs.extend(self.reads_marks(root).then(|| self.add_mark(&mut get)));
        let cols = self.draft.new_cols(exprs.len());
        let exprs = cols.iter().copied().zip(exprs).collect();
        (Rel::Project { input: Box::new(Rel::Get(Box::new(get))), exprs }, cols)
    }

    /// Inputs one after the other. They hang in a balanced tree, however many there are.
    pub(super) fn append(&mut self, mut inputs: Vec<Rows>) -> Rows {
        if inputs.len() == 1 {
            return inputs.remove(0);
        }
        let rest = inputs.split_off(inputs.len().div_ceil(2));
        let ((left, left_cols), (right, right_cols)) = (self.append(inputs), self.append(rest));
        let cols = self.draft.new_cols(left_cols.len());
        let op = LogicalSetOp {
            kind: SetOpKind::Union,
            all: true,
            appends: true,
            left,
            right,
            left_cols,
            right_cols,
            cols: cols.clone(),
        };
        (Rel::SetOp(Box::new(op)), cols)
    }

    /// Identities for a row of the target of a write.
    pub(super) fn row_cols(&mut self, table: &TableRef, routed: bool) -> Vec<ColId> {
        let extra =
            if routed { EXTRA_COLUMNS + Family::of(self.ctx.snapshot, table).carried.len() } else { 0 };
        self.draft.new_cols(table.columns.len() + extra)
    }

    /// The condition of a partition on its rows, as a check.
    pub(super) fn partition_checks(
        &mut self,
        table: &TableRef,
        cols: &[ColId],
    ) -> Result<Vec<(String, Expr)>> {
        let Some(text) = self.ctx.snapshot.partition_condition(table, Reader::Planner)? else {
            return Ok(Vec::new());
        };
        let scope = Scope { from: self.target_scope(table, None, cols), ..Scope::default() };
        let bind = |b: &mut Self, e: &ast::Expr| b.condition(e, &mut Cx::new(&scope, Clause::Check));
        let condition = self.without_column_privileges(|b| b.load(&text, Some(table.id.into()), bind))?;
        Ok(vec![(PARTITION_CHECK.to_owned(), condition)])
    }
}

/// The rows of a relation, and their columns.
pub(super) type Rows = (Rel, Vec<ColId>);

/// The column by which a table without primary key knows its rows.
pub(super) fn row_id(table: &TableRef) -> Option<usize> {
    table.has_row_id().then(|| table.key_ordinals()[0])
}

/// Whether the partitions of a table have one of its columns under the same name.
pub(super) fn is_shared(root: &TableRef, column: &ColumnDesc) -> bool {
    !column.hidden || root.is_region_column(column.id)
}
