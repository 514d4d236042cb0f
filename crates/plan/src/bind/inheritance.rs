//! Reads and writes of a table together with the tables that inherit from it.
//!
//! The rows look like those of a partitioned table. For a write they also carry the columns that only descendants have:
//!
//! ```text
//!   the parent's columns | tableoid | row id | carried columns, whose places the descendants share by type
//! ```

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, ColumnDesc, Object, TableRef};
use meridian_datum::{DataType, Datum, Result, lookup_function};
use meridian_kv_api::Locking;
use sqlparser::ast;

use super::partition::{Rows, row_id};
use super::{Binder, position_of};
use crate::expr::Expr;
use crate::logical::Rel;
use crate::partition::{EXTRA_COLUMNS, Leaf, Routing};

/// A table and its descendants, with the layout of their common row.
pub(super) struct Family {
    /// Each table, with the place of each of its columns in the row.
    members: Vec<(TableRef, Vec<usize>)>,
    pub(super) carried: Vec<DataType>,
}

impl Family {
    pub(super) fn of(snapshot: &CatalogSnapshot, root: &TableRef) -> Family {
        let (mut members, mut carried) = (Vec::new(), Vec::<DataType>::new());
        for table in std::iter::once(root).chain(snapshot.descendants(root.id)) {
            let mut taken = vec![false; carried.len() + table.columns.len()];
            let row_id = row_id(table);
            let place = |(ordinal, own): (usize, &ColumnDesc)| {
                meridian_datum::tick(64);
                if row_id == Some(ordinal) {
                    return root.columns.len() + 1;
                }
                // The types can differ for a temporary child, whose parent another session has altered.
                let is_same = |c: &ColumnDesc| c.name == own.name && c.ty == own.ty && c.hidden == own.hidden;
                root.columns.iter().position(is_same).unwrap_or_else(|| {
                    let ty = own.ty.of_values();
                    let free =
                        carried.iter().zip(&taken).position(|(other, is_taken)| !is_taken && *other == ty);
                    let at = free.unwrap_or(carried.len());
                    carried.extend(free.is_none().then_some(ty));
                    taken[at] = true;
                    root.columns.len() + EXTRA_COLUMNS + at
                })
            };
            members.push((table.clone(), table.columns.iter().enumerate().map(place).collect()));
        }
        Family { members, carried }
    }
}

impl Binder<'_> {
    /// `true` if the table's name without ONLY also stands for other tables.
    pub(super) fn has_tables_below(&self, table: &TableRef) -> bool {
        table.partitioning.is_some() || self.ctx.snapshot.has_heirs(table.id)
    }

    /// `true` if a write to the table under this name goes to its partitions or descendants.
    pub(super) fn is_routed(&mut self, table: &TableRef, name: &ast::ObjectName) -> Result<bool> {
        if !self.has_tables_below(table) {
            return Ok(false);
        }
        let snapshot = self.ctx.snapshot;
        let lowest = self.written_through().0.last().and_then(|through| snapshot.object(through.view));
        let Some(Object::View(view)) = lowest else { return Ok(!self.is_only(position_of(name))) };
        self.load_query(&view.query, |b, query| {
            let from = query.body.as_select().and_then(|select| select.from.first());
            let Some(ast::TableFactor::Table { name, .. }) = from.map(|item| &item.relation) else {
                return Ok(true);
            };
            Ok(!b.is_only(position_of(name)))
        })
    }

    /// The rows of the table and of each descendant. Only those for a write have the carried columns.
    pub(super) fn family_rows(&mut self, root: &TableRef, locking: Locking, for_update: bool) -> Vec<Rows> {
        let Family { members, carried } = Family::of(self.ctx.snapshot, root);
        let types = root.columns.iter().map(|c| c.ty.of_values()).chain([DataType::Oid, DataType::Int8]);
        let nulls: Vec<Expr> =
            types.chain(carried.into_iter().filter(|_| for_update)).map(Expr::null).collect();
        let rows = |(table, places): (TableRef, Vec<usize>)| {
            let mut get = self.get(&table, locking);
            (get.for_update, get.places) = (for_update, Some(Arc::default()));
            let mut exprs = nulls.clone();
            for ((column, col), at) in table.columns.iter().zip(&get.cols).zip(places) {
                if let Some(expr) = exprs.get_mut(at) {
                    *expr = Expr::column(*col, column.ty.of_values());
                }
            }
            exprs[root.columns.len()] = Expr::Const(Datum::Int(i64::from(table.id.oid())), DataType::Oid);
            // `ctid` is made of the parent's key.
            if let Some(key) = row_id(root) {
                exprs[key] = exprs[root.columns.len() + 1].clone();
            }
            exprs.extend(self.reads_marks(root).then(|| self.add_mark(&mut get)));
            let cols = self.draft.new_cols(exprs.len());
            let exprs = cols.iter().copied().zip(exprs).collect();
            (Rel::Project { input: Box::new(Rel::Get(Box::new(get))), exprs }, cols)
        };
        members.into_iter().map(rows).collect()
    }

    /// Converts a table's row to the row type of an ancestor, whose fields it has under the same names.
    pub(super) fn row_of_supertype(&mut self, row: Expr, to: &DataType, at: u32) -> Result<Expr> {
        let row = self.shared(row);
        let items = to
            .fields()
            .iter()
            .map(|field| self.field(row.clone(), &field.name, at))
            .collect::<Result<_>>()?;
        // IS NULL would also hold for a row whose fields are all NULL.
        let nulls = self.call(lookup_function("num_nulls", &[row.ty()])?, vec![row], at)?;
        let is_there = self.compare("=", nulls, Expr::Const(Datum::Int(0), DataType::Int4), at)?;
        let branches = vec![(is_there, super::row::packed(items, to.clone()))];
        Ok(Expr::Case { branches, otherwise: Box::new(Expr::null(to.clone())), ty: to.clone() })
    }

    /// Plans the writes that take each row back to the table that it was read from.
    pub(super) fn family_routing(&mut self, root: &TableRef) -> Result<Arc<Routing>> {
        let Family { members, carried } = Family::of(self.ctx.snapshot, root);
        let mut leaves = Vec::with_capacity(members.len());
        for (table, places) in members {
            leaves.push(Leaf {
                columns: places.into_iter().map(Some).collect(),
                ..self.leaf(root, &table, false)?
            });
        }
        Ok(Arc::new(Routing::new(None, root.columns.len(), carried, leaves)))
    }
}
