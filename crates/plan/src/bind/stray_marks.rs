//! Finds the marks in a stored query that stand for another column than the one that they are meant to read.
//!
//! Earlier releases wrote the mark of a column that a join's list of aliases hides, or that of another join's USING.
//! Such a mark gives the right name until its own column is renamed.

use meridian_catalog::{ColumnList, Listed, Mark, ObjectId};
use meridian_datum::Result;
use sqlparser::ast::{JoinConstraint, JoinOperator, ObjectName, TableFactor, TableWithJoins};

use super::join::constraint_of;
use super::scope::{FromScope, ScopeColumn, ScopeTable};
use super::text::TableName;
use super::{Resolver, names_of};
use crate::logical::ColSet;

/// The relation and the number of the column that a mark stands for.
type Origin = (u32, i16);

/// The state of the search in one stored query.
#[derive(Debug, Default)]
pub(super) struct StrayMarks {
    pub(super) any: bool,
    /// The joins that have an alias, each with the relations that name its columns.
    joins: Vec<(TableName, Vec<ObjectId>)>,
    /// The inputs of each merged column, and the column that it is named after, if that can be renamed.
    merged: Vec<(ColSet, Option<Origin>)>,
}

impl StrayMarks {
    pub(super) fn note_merged(&mut self, inputs: ColSet, named_after: Option<Origin>) {
        self.merged.push((inputs, named_after));
    }

    /// Checks the column that the mark of a USING has found in an expression. `left` is the mark's left side.
    pub(super) fn check_merged(&mut self, column: &ScopeColumn, left: Option<Origin>) {
        self.any |= !self.merged.contains(&(column.expr.cols(), left));
    }

    /// Checks the mark behind the name of a table.
    pub(super) fn check_qualified(&mut self, table: &ScopeTable, origin: Option<Origin>) {
        let name = TableName::of(table);
        self.any |= self.joins.iter().any(|(join, naming)| *join == name && is_hidden(origin, naming));
    }
}

impl Resolver<'_> {
    /// Notes an item of FROM that has been bound to `scope`, if it is a join with an alias.
    pub(super) fn note_aliased_join(&mut self, factor: &TableFactor, scope: &FromScope) -> Result<()> {
        if self.stray_marks.is_none() || !matches!(factor, TableFactor::NestedJoin { alias: Some(_), .. }) {
            return Ok(());
        }
        let naming = self.naming_relations(factor)?;
        if let (Some(strays), Some(table)) = (&mut self.stray_marks, scope.tables.first()) {
            strays.joins.push((TableName::of(table), naming));
        }
        Ok(())
    }

    /// Checks the marks in the USING clauses of a chain of joins.
    pub(super) fn check_using_marks(&mut self, item: &TableWithJoins) -> Result<()> {
        if self.stray_marks.is_none() {
            return Ok(());
        }
        let (mut left, mut any) = (self.naming_relations(&item.relation)?, false);
        for join in &item.joins {
            let right = self.naming_relations(&join.relation)?;
            for name in using_list(&join.join_operator) {
                let name = names_of(name)?.pop().unwrap_or_default();
                if let Some(Mark::Merged(l, r)) = Mark::of(&name) {
                    any |= is_hidden(self.side_origin(l), &left) || is_hidden(self.side_origin(r), &right);
                }
            }
            left.extend(right);
        }
        if let Some(strays) = &mut self.stray_marks {
            strays.any |= any;
        }
        Ok(())
    }

    /// The tables and views in an item of FROM, but for those below a join's list of aliases.
    fn naming_relations(&self, factor: &TableFactor) -> Result<Vec<ObjectId>> {
        let mut all = Vec::new();
        match factor {
            TableFactor::Table { name, args: None, .. } => {
                let parts = names_of(name)?;
                if let Some(Mark::Reference(number)) = parts.first().and_then(|part| Mark::of(part)) {
                    all.extend(self.referenced(number).map(|(id, _)| id));
                }
            }
            TableFactor::NestedJoin { table_with_joins: item, alias } => {
                let first = alias.as_ref().and_then(|alias| alias.columns.first());
                if first.is_none_or(|first| keeps_names(&first.name.value)) {
                    all = self.naming_relations(&item.relation)?;
                    for join in &item.joins {
                        all.extend(self.naming_relations(&join.relation)?);
                    }
                }
            }
            _ => {}
        }
        Ok(all)
    }
}

/// `true` for a mark of a column of none of these relations.
fn is_hidden(origin: Option<Origin>, naming: &[ObjectId]) -> bool {
    origin.is_some_and(|(relation, _)| !naming.contains(&ObjectId(relation)))
}

/// `true` for the stored list of a join that was written without one.
fn keeps_names(list: &str) -> bool {
    ColumnList::of(list).is_some_and(|list| list.0.first() == Some(&Listed::IfRepeated))
}

fn using_list(operator: &JoinOperator) -> &[ObjectName] {
    if let Some(JoinConstraint::Using(names)) = constraint_of(operator) { names.as_slice() } else { &[] }
}
