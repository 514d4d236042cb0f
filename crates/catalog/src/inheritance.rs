//! Table inheritance and typed tables (docs/decisions/0074).
//!
//! A child names its parents. Columns and checks correspond by name, so the number of parents that one comes from is
//! counted and never stored. [`Hint::Inherited`] marks those that the child does not also declare itself.

use std::collections::BTreeSet;

use meridian_datum::DataType;
use meridian_types::Gate;
use prost::Message;

use crate::descriptor::{CheckDesc, ColumnDesc, TableDesc, TableRef};
use crate::hint::Hint;
use crate::ids::{ObjectId, TableId};
use crate::notes::Part;
use crate::references::{Bond, Reference};
use crate::snapshot::CatalogSnapshot;

/// The objects from which a table takes its columns.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Lineage {
    /// The tables of `INHERITS`, in order.
    pub parents: Vec<TableId>,
    /// The composite type of `OF`.
    pub of_type: Option<ObjectId>,
}

impl Lineage {
    pub(crate) fn references(&self, table: TableId) -> impl Iterator<Item = Reference> + '_ {
        let needed = self.parents.iter().map(|id| ObjectId::from(*id)).chain(self.of_type);
        needed.map(move |to| Reference {
            from: (table.into(), Part::Whole),
            to: (to, Part::Whole),
            bond: Bond::Normal,
        })
    }
}

/// A part of a table by its name, which is known before the part has a number.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NamedPart {
    /// The table.
    Whole,
    /// A column.
    Column(String),
    /// A CHECK constraint.
    Check(String),
    /// An index.
    Index(String),
}

impl TableDesc {
    /// The column of this name, unless it is hidden.
    pub fn visible_column(&self, name: &str) -> Option<&ColumnDesc> {
        self.columns.iter().find(|c| c.name == name && !c.hidden)
    }

    /// The CHECK constraint of this name.
    pub fn check_named(&self, name: &str) -> Option<&CheckDesc> {
        self.checks.iter().find(|c| c.name == name)
    }

    /// Resolves the name of a part.
    pub fn part_named(&self, part: &NamedPart) -> Option<Part> {
        Some(match part {
            NamedPart::Whole => Part::Whole,
            NamedPart::Column(name) => Part::Column(self.visible_column(name)?.id),
            NamedPart::Check(name) => Part::Constraint(self.check_named(name)?.oid),
            NamedPart::Index(name) => {
                Part::Index(self.all_indexes().find(|i| self.is_named(i) && i.name == *name)?.id)
            }
        })
    }

    /// The value of a hint about a part.
    pub fn hint(&self, part: &NamedPart, hint: Hint) -> Option<&String> {
        self.notes.hints.get(&(self.part_named(part)?, hint))
    }

    /// Sets or removes a hint about a part, if the table has that part.
    pub fn set_hint(&mut self, part: &NamedPart, hint: Hint, value: Option<String>) {
        let Some(part) = self.part_named(part) else { return };
        let is_single = matches!(hint, Hint::Identity | Hint::Clustered);
        self.notes.hints.retain(|key, _| key.1 != hint || !is_single && key.0 != part);
        self.notes.hints.extend(value.map(|value| ((part, hint), value)));
    }

    /// `true` if the table has this column or check, and its children must have it too.
    pub fn passes_on(&self, part: &NamedPart) -> bool {
        self.part_named(part).is_some_and(|part| !self.notes.hints.contains_key(&(part, Hint::NoInherit)))
    }

    /// The checks that children must have. An unfinished one may still fail, and a new child waits for its job.
    pub fn inheritable_checks(&self) -> impl Iterator<Item = &CheckDesc> {
        let is_own =
            |c: &CheckDesc| self.notes.hints.contains_key(&(Part::Constraint(c.oid), Hint::NoInherit));
        self.checks.iter().filter(move |c| !is_own(c) && !self.is_unfinished(c.oid))
    }

    /// The visible columns and the checks.
    pub fn columns_and_checks(&self) -> impl Iterator<Item = NamedPart> + '_ {
        let columns = self.columns.iter().filter(|c| !c.hidden).map(|c| NamedPart::Column(c.name.clone()));
        columns.chain(self.checks.iter().map(|c| NamedPart::Check(c.name.clone())))
    }
}

impl CatalogSnapshot {
    fn tables_needing(&self, id: ObjectId) -> impl Iterator<Item = &TableRef> {
        let wholes = self.users(id).iter().filter(|r| r.from.1 == Part::Whole && r.bond == Bond::Normal);
        // A table may need its parent twice, as one that is also nested in it does. Its references are adjacent.
        let mut last = None;
        wholes
            .filter(move |r| last.replace(r.from.0) != Some(r.from.0))
            .filter_map(|r| self.table(TableId(r.from.0.0)))
    }

    /// The tables that inherit directly from this one. Partitions are not among them.
    pub fn heirs(&self, parent: TableId) -> impl Iterator<Item = &TableRef> {
        self.tables_needing(parent.into()).filter(move |t| t.notes.lineage.parents.contains(&parent))
    }

    /// `true` if some table inherits from this one.
    pub fn has_heirs(&self, parent: TableId) -> bool {
        self.heirs(parent).next().is_some()
    }

    /// The tables that inherit from this one, directly or not: each once, breadth first.
    pub fn descendants(&self, root: TableId) -> Vec<&TableRef> {
        let mut found: Vec<&TableRef> = self.heirs(root).collect();
        let mut seen: BTreeSet<TableId> = found.iter().map(|t| t.id).collect();
        let mut next = 0;
        while let Some(table) = found.get(next).copied() {
            next += 1;
            found.extend(self.heirs(table.id).filter(|t| seen.insert(t.id)));
        }
        found
    }

    /// The table and, if a write `goes_below`, its partitions or descendants.
    pub fn written_tables<'a>(&'a self, table: &'a TableRef, goes_below: bool) -> Vec<&'a TableRef> {
        let mut tables = vec![table];
        if goes_below {
            tables.extend(self.partition_tree(table.id).into_iter().chain(self.descendants(table.id)));
        }
        tables
    }

    /// The tables from which this one inherits directly.
    pub fn parents_of<'a>(&'a self, table: &'a TableDesc) -> impl Iterator<Item = &'a TableRef> {
        table.notes.lineage.parents.iter().filter_map(|id| self.table(*id))
    }

    /// The number of parents from which a table inherits a column or a check.
    pub fn times_inherited(&self, table: &TableDesc, part: &NamedPart) -> usize {
        self.parents_of(table).filter(|parent| parent.passes_on(part)).count()
    }

    /// `true` if `from` is the row type of a descendant or a partition of the table of `to`, or of a table `OF` that type.
    pub fn is_subtype(&self, from: &DataType, to: &DataType) -> bool {
        let (DataType::User(from), DataType::User(to)) = (from, to) else { return false };
        self.table(TableId(from.oid)).is_some_and(|table| {
            table.notes.lineage.of_type == Some(ObjectId(to.oid))
                || self.descendants(TableId(to.oid)).iter().any(|other| other.id == table.id)
                // Nodes of version 5 cast a partition's row by position.
                || self.has(Gate::Sql6)
                    && self.partition_ancestors(table).iter().any(|above| above.id == TableId(to.oid))
        })
    }

    /// The tables that are `OF` a composite type.
    pub fn typed_tables(&self, ty: ObjectId) -> impl Iterator<Item = &TableRef> {
        self.tables_needing(ty).filter(move |t| t.notes.lineage.of_type == Some(ty))
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LineageRecord {
    #[prost(uint32, repeated, tag = "1")]
    parents: Vec<u32>,
    #[prost(uint32, optional, tag = "2")]
    of_type: Option<u32>,
}

impl LineageRecord {
    pub(crate) fn of(lineage: &Lineage) -> Option<Self> {
        (*lineage != Lineage::default()).then(|| LineageRecord {
            parents: lineage.parents.iter().map(|id| id.0).collect(),
            of_type: lineage.of_type.map(|id| id.0),
        })
    }

    pub(crate) fn lineage(self) -> Lineage {
        Lineage {
            parents: self.parents.into_iter().map(TableId).collect(),
            of_type: self.of_type.map(ObjectId),
        }
    }
}
