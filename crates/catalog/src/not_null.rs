//! NOT NULL constraints (docs/decisions/0144).
//!
//! A column that is not `nullable` has one. It has a [`NotNull`] only if a statement has given it properties. Otherwise
//! they are implied, so the tables of older releases have the constraints that PostgreSQL 18 would give them.

use std::collections::BTreeSet;

use prost::Message;

use crate::descriptor::{ColumnDesc, TableDesc};
use crate::hint::Hint;
use crate::ids::{ColumnId, TableId};
use crate::names::choose_name;
use crate::notes::Part;
use crate::objects::derived_oid;
use crate::quote_ident;
use crate::snapshot::CatalogSnapshot;

/// The name of a check that stands for a virtual column's NOT NULL begins with this, and ends with the column's name.
pub const NOT_NULL_CHECK: &str = "\0not null\0";

/// The name and the condition of the check that stands for a virtual column's NOT NULL.
pub fn not_null_check(column: &str) -> (String, String) {
    (format!("{NOT_NULL_CHECK}{column}"), format!("({} IS NOT NULL)", quote_ident(column)))
}

pub(crate) fn not_null_oid(table: TableId, column: ColumnId) -> u32 {
    derived_oid("not null", &[&table.0.to_be_bytes(), &column.0.to_be_bytes()])
}

/// The stored properties of a column's NOT NULL constraint.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NotNull {
    /// `None` for the implied name.
    pub name: Option<String>,
    /// Writers refuse NULL, but existing rows may have it. The column is `nullable`.
    pub not_valid: bool,
    /// `NO INHERIT`
    pub no_inherit: bool,
    /// The table has the constraint only because a parent has. It means nothing once no parent has.
    pub is_only_inherited: bool,
}

/// A NOT NULL constraint with all its properties, stored or implied.
#[derive(Clone, Debug)]
pub struct NotNullConstraint<'t> {
    /// Its row in `pg_constraint`.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// Its column, which knows whether it is valid.
    pub column: &'t ColumnDesc,
    /// `NO INHERIT`
    pub no_inherit: bool,
    /// See [`NotNull::is_only_inherited`].
    pub is_only_inherited: bool,
}

impl ColumnDesc {
    /// `true` if the column has a NOT NULL constraint, valid or not.
    pub fn has_not_null(&self) -> bool {
        !self.nullable || self.not_null.is_some()
    }

    /// `true` if the column has a valid NOT NULL constraint.
    pub fn is_never_null(&self) -> bool {
        !self.nullable || self.is_virtual && self.not_null.as_ref().is_some_and(|own| !own.not_valid)
    }

    /// Drops the column's constraint, or gives it a valid one. The place of a virtual column stays `nullable`.
    pub fn set_nullable(&mut self, nullable: bool) {
        self.nullable = nullable || self.is_virtual;
        let own = self.not_null.take().or_else(|| self.is_virtual.then(NotNull::default));
        self.not_null = own.filter(|_| !nullable).map(|own| NotNull { not_valid: false, ..own });
    }
}

impl TableDesc {
    /// The NOT NULL constraints of the visible columns, in their order.
    pub fn not_nulls(&self) -> Vec<NotNullConstraint<'_>> {
        let others = self.checks.iter().map(|c| &c.name).chain(self.foreign_keys.iter().map(|k| &k.name));
        let others = others.chain(self.all_indexes().filter(|i| i.constraint_oid.is_some()).map(|i| &i.name));
        let stored = self.columns.iter().filter_map(|c| c.not_null.as_ref()?.name.as_ref());
        let mut taken: BTreeSet<String> = others.chain(stored).cloned().collect();
        let mut all = Vec::new();
        for column in self.columns.iter().filter(|c| !c.hidden && c.has_not_null()) {
            let own = column.not_null.clone().unwrap_or_else(|| {
                let is_inherited = self.notes.hints.contains_key(&(Part::Column(column.id), Hint::Inherited));
                NotNull { is_only_inherited: is_inherited || self.partition.is_some(), ..NotNull::default() }
            });
            let name = own.name.unwrap_or_else(|| {
                let name = choose_name(&self.name, std::slice::from_ref(&column.name), "not_null", &|n| {
                    taken.contains(n)
                });
                taken.insert(name.clone());
                name
            });
            let (oid, no_inherit, is_only_inherited) =
                (not_null_oid(self.id, column.id), own.no_inherit, own.is_only_inherited);
            all.push(NotNullConstraint { oid, name, column, no_inherit, is_only_inherited });
        }
        all
    }

    /// The names and conditions that writers must check, in order of name: the enforced checks, and NOT NULL of virtual
    /// columns.
    pub fn write_checks(&self) -> Vec<(String, String)> {
        let not_null =
            self.columns.iter().filter(|c| c.is_virtual && c.has_not_null()).map(|c| not_null_check(&c.name));
        let enforced = self.checks.iter().filter(|c| c.enforced).map(|c| (c.name.clone(), c.expr.clone()));
        let mut all: Vec<(String, String)> = not_null.chain(enforced).collect();
        all.sort();
        all
    }

    /// Marks the constraints that a new partition shares with its parent as inherited.
    pub fn share_not_nulls(&mut self, parent: &TableDesc) {
        for column in &mut self.columns {
            let is_shared = parent.visible_column(&column.name).is_some_and(ColumnDesc::has_not_null);
            column.not_null.iter_mut().for_each(|own| own.is_only_inherited = is_shared);
        }
    }
}

impl CatalogSnapshot {
    /// The number of tables from which this one inherits the NOT NULL constraint of a column.
    pub fn not_null_sources(&self, table: &TableDesc, column: &str) -> usize {
        let passes_on =
            |c: &ColumnDesc| c.has_not_null() && c.not_null.as_ref().is_none_or(|own| !own.no_inherit);
        let parents = self.parents_of(table).chain(self.partitioned_parent(table));
        parents.filter(|parent| parent.visible_column(column).is_some_and(passes_on)).count()
    }

    /// The NOT NULL constraint with this oid, and its table.
    pub fn not_null_by_oid(&self, oid: u32) -> Option<(&crate::TableRef, NotNullConstraint<'_>)> {
        self.tables_with(oid)
            .find_map(|table| Some((table, table.not_nulls().into_iter().find(|own| own.oid == oid)?)))
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct NotNullRecord {
    #[prost(string, optional, tag = "1")]
    name: Option<String>,
    #[prost(bool, tag = "2")]
    not_valid: bool,
    #[prost(bool, tag = "3")]
    no_inherit: bool,
    #[prost(bool, tag = "4")]
    is_only_inherited: bool,
}

impl NotNullRecord {
    pub(crate) fn of(own: &NotNull) -> Self {
        let NotNull { name, not_valid, no_inherit, is_only_inherited } = own.clone();
        NotNullRecord { name, not_valid, no_inherit, is_only_inherited }
    }

    pub(crate) fn not_null(self) -> NotNull {
        let NotNullRecord { name, not_valid, no_inherit, is_only_inherited } = self;
        NotNull { name, not_valid, no_inherit, is_only_inherited }
    }
}
