//! Which schema changes wait for the open writers of their tables (docs/decisions/0118).
//!
//! Two descriptors are compared as a whole, after the differences that are known to be harmless are taken out. So a new
//! field makes its changes wait, until somebody lists it here.

use std::collections::BTreeMap;

use meridian_datum::DataType;
use meridian_types::Gate;

use crate::descriptor::{ColumnDesc, TableDesc};
use crate::ids::{ObjectId, TableId};
use crate::object::Object;
use crate::snapshot::CatalogSnapshot;
use crate::store::CatalogChange;
use crate::{Bound, ForeignKeyDesc, Notes};

/// Why a change must wait for open writers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Harm {
    /// Their rows would miss a trigger, a default or partitioned DML. After `lock_timeout` the change passes over them.
    Actions,
    /// Their statements may mean something else afterwards.
    Meaning,
}

/// The tables and views whose writers a change waits for.
pub type Barred = BTreeMap<ObjectId, Harm>;

/// `true` if every value of `old` is the same value of `new`.
fn is_widened(old: &DataType, new: &DataType) -> bool {
    use DataType::{Int2, Int4, Int8, Numeric, Text, Varchar};
    match (old, new) {
        (Int2, Int4 | Int8) | (Int4, Int8) | (Int2 | Int4 | Int8 | Numeric(_), Numeric(None)) => true,
        (Text | Varchar(_), Text | Varchar(None)) => true,
        (Varchar(Some(old)), Varchar(Some(new))) => old <= new,
        _ => old == new,
    }
}

fn keeps_column(old: &ColumnDesc, new: &ColumnDesc) -> bool {
    let allowed = ColumnDesc {
        ty: if is_widened(&old.ty, &new.ty) { &new.ty } else { &old.ty }.clone(),
        nullable: old.nullable && new.nullable,
        refuses_null: new.refuses_null,
        not_null: new.not_null.clone(),
        default: if old.generated { &old.default } else { &new.default }.clone(),
        missing: new.missing.clone(),
        ..old.clone()
    };
    allowed == *new
}

impl TableDesc {
    /// The foreign keys that `next` lacks or has changed. One that may still fail its validation has never acted.
    fn keys_lost_in<'t>(&'t self, next: &'t TableDesc) -> impl Iterator<Item = &'t ForeignKeyDesc> {
        let bare = |key: &ForeignKeyDesc| ForeignKeyDesc {
            validated: true,
            flags: None,
            is_unindexed: false,
            interleaves: false,
            ..key.clone()
        };
        self.foreign_keys.iter().filter(move |old| {
            let is_kept =
                next.dropped_at.is_none() && next.foreign_keys.iter().any(|new| bare(new) == bare(old));
            old.enforced && !self.is_unfinished(old.oid) && !is_kept
        })
    }

    fn column_in<'t>(&self, next: &'t TableDesc, at: usize) -> Option<&'t ColumnDesc> {
        next.columns.iter().find(|new| new.id == self.columns[at].id)
    }

    /// `true` if `next` differs only in indexes, new constraints, wider types, actions, its set of columns, and in what
    /// no statement depends on.
    fn keeps_meaning(&self, next: &TableDesc) -> bool {
        let mut rest = next.clone();
        let Notes { security, skips_keys, skipped_keys, lineage, locality, conversions, .. } =
            self.notes.clone();
        rest.notes =
            Notes { security, skips_keys, skipped_keys, lineage, locality, conversions, ..rest.notes };
        let allowed = TableDesc {
            storage: rest.storage,
            columns: rest.columns,
            primary: rest.primary,
            indexes: rest.indexes,
            checks: rest.checks,
            foreign_keys: rest.foreign_keys,
            successor: rest.successor,
            storage_parameters: rest.storage_parameters,
            next_column: rest.next_column,
            next_index: rest.next_index,
            notes: rest.notes,
            version: rest.version,
            quiet_changes: rest.quiet_changes,
            valid_from: rest.valid_from,
            ..self.clone()
        };
        let keeps_columns = self.columns.iter().enumerate().all(|(at, old)| {
            let is_kept = |new| keeps_column(old, new) && self.collation(old.id) == next.collation(old.id);
            self.column_in(next, at).is_none_or(is_kept)
        });
        let mut checks = self.checks.iter().filter(|old| old.validated);
        allowed == *next
            && keeps_columns
            && (self.hides_key() || self.primary.columns == next.primary.columns)
            && checks.all(|old| next.checks.iter().any(|new| new.oid == old.oid))
            && self.keys_lost_in(next).next().is_none()
    }

    fn keeps_actions(&self, next: &TableDesc) -> bool {
        let mut columns = self.columns.iter().enumerate();
        columns.all(|(at, old)| self.column_in(next, at).is_none_or(|new| new.default == old.default))
            && (&self.notes.triggers, &self.notes.switched) == (&next.notes.triggers, &next.notes.switched)
            && next.notes.walks.is_subset(&self.notes.walks)
    }

    /// `None` if open writers of this version can be carried to `next`.
    fn harm_of(&self, next: &TableDesc) -> Option<Harm> {
        let (old, new) = (self.as_planned(), next.as_planned());
        // A rewrite waits at its first step too, where its client can still give up.
        let goal = new.successor.as_deref().filter(|_| old.successor.is_none()).map_or(&*new, |s| &s.table);
        let keeps_rows = !new.is_locked_for_rewrite()
            && (old.storage == new.storage
                || self.successor.as_ref().is_some_and(|s| s.table.storage == new.storage));
        let has = |table: &TableDesc, column: &ColumnDesc| table.columns.iter().any(|c| c.id == column.id);
        // A job that is undone takes its hidden columns away.
        let has_same_columns = goal.columns.iter().all(|column| has(&old, column))
            && old.columns.iter().all(|column| column.hidden || has(goal, column));
        if !(keeps_rows && has_same_columns && old.keeps_meaning(goal)) {
            return Some(Harm::Meaning);
        }
        (!old.keeps_actions(goal)).then_some(Harm::Actions)
    }
}

impl CatalogSnapshot {
    /// The objects whose writers these changes wait for. Of several changes of a table, the last counts.
    pub fn barred(&self, changes: &[CatalogChange]) -> Barred {
        let (mut barred, mut tables) = (Barred::new(), BTreeMap::new());
        if !self.has(Gate::Migrations5) {
            return barred;
        }
        let view = |id| self.object(id).filter(|object| matches!(object, Object::View(_)));
        for change in changes {
            match change {
                CatalogChange::CreateTable(table) => {
                    table.partition.iter().for_each(|of| self.bar(&mut barred, of.parent, Harm::Meaning));
                }
                CatalogChange::ReplaceTable(table) => _ = tables.insert(table.id, table),
                CatalogChange::ReplaceObject(new)
                    if view(new.id()).is_some_and(|old| is_redefined(old, new)) =>
                {
                    barred.insert(new.id(), Harm::Meaning);
                }
                CatalogChange::DropObject(id) if view(*id).is_some() => _ = barred.insert(*id, Harm::Meaning),
                _ => {}
            }
        }
        for new in tables.into_values() {
            let old = self.table(new.id);
            let parents = [old.and_then(|old| old.partition.as_ref()), new.partition.as_ref()]
                .map(|of| of.map(|of| of.parent));
            // As in PostgreSQL, ATTACH lets the writers of the other partitions go on, but for the default one.
            if let [None, Some(parent)] = parents
                && let Some(default) = self.default_partition(parent)
            {
                self.bar(&mut barred, default.id, Harm::Meaning);
            }
            let concerns_plans = |old: &TableDesc| old.meaning() != new.meaning() || old.scaffold.is_some();
            let Some(old) = old.filter(|old| old.materialized.is_none() && concerns_plans(old)) else {
                continue;
            };
            let Some(harm) = old.harm_of(new) else { continue };
            self.bar(&mut barred, old.id, harm);
            let left = parents[0].filter(|_| parents[0] != parents[1] || new.dropped_at.is_some());
            for other in old.keys_lost_in(new).map(|key| key.parent).chain(left) {
                self.bar(&mut barred, other, Harm::Meaning);
            }
        }
        barred
    }

    /// Adds a table with its partitions.
    pub fn bar(&self, barred: &mut Barred, table: TableId, harm: Harm) {
        for table in self.table(table).into_iter().chain(self.partition_tree(table)) {
            let known = barred.entry(table.id.into()).or_insert(harm);
            *known = harm.max(*known);
        }
    }

    /// Counts the barrier of a barred object into its change, which replaces the descriptor of this catalog.
    pub fn raise_barrier(&self, change: &mut CatalogChange, barred: &Barred) {
        let (id, notes) = match change {
            CatalogChange::ReplaceTable(table) => (table.id.into(), &mut table.notes),
            CatalogChange::ReplaceObject(view @ Object::View(_)) => (view.id(), &mut view.head_mut().notes),
            _ => return,
        };
        if let Some(stored) = self.notes(id) {
            notes.write_barriers = stored.write_barriers + u64::from(barred.contains_key(&id));
        }
    }

    /// The number of write barriers of a view, or of a table and those above it. `None` once it is dropped.
    pub fn write_barriers(&self, id: ObjectId) -> Option<u64> {
        let partition = self.table(TableId(id.0)).filter(|table| table.partition.is_some());
        let above = partition.map(|table| self.partition_ancestors(table)).unwrap_or_default();
        Some(
            self.notes(id)?.write_barriers
                + above.iter().map(|table| table.notes.write_barriers).sum::<u64>(),
        )
    }

    /// `true` if a write that was planned here, and is then carried, ends as it would on `next`. `written` has its
    /// tables, and `used` all of its objects.
    pub fn writes_alike(&self, next: &CatalogSnapshot, written: &[TableId], used: &[ObjectId]) -> bool {
        let keeps_table = |old: &TableDesc| {
            next.table(old.id).is_some_and(|new| {
                let (old, new) = (old.as_planned(), new.as_planned());
                old.keeps_meaning(&new) && old.keeps_actions(&new) && !old.gains_default(&new)
            })
        };
        let keeps_keys = |id: &TableId| {
            self.keys_to(*id).into_iter().all(|(child, key)| {
                next.table(child.id)
                    .is_some_and(|new| child.keys_lost_in(new).all(|lost| lost.oid != key.oid))
            })
        };
        let keeps_definition = |id: &ObjectId| {
            self.object(*id).zip(next.object(*id)).is_some_and(|(old, new)| !is_redefined(old, new))
        };
        let mut tables = written.iter().filter_map(|id| self.table(*id));
        tables.all(|table| {
            keeps_table(table) && self.partition_ancestors(table).iter().all(|above| keeps_table(above))
        }) && written.iter().all(keeps_keys)
            && !self.misleads(next, used)
            && self.reach_of_work(used, "").definitions.iter().all(keeps_definition)
    }

    /// `true` if values that were read from these objects would mislead a write under `next`: a table is converted, or
    /// its name or that of a column has passed to another.
    pub fn misleads(&self, next: &CatalogSnapshot, read: &[ObjectId]) -> bool {
        let pair = |id: &ObjectId| self.table(TableId(id.0)).zip(next.table(TableId(id.0)));
        next.has(Gate::Migrations5)
            && read.iter().filter_map(pair).any(|(old, new)| {
                let is_swapped = |c: &ColumnDesc| new.column_by_name(&c.name).is_some_and(|(_, now)| now.id != c.id);
                old.notes.conversions != new.notes.conversions
                    || old.columns.iter().any(|column| !column.hidden && is_swapped(column))
                    || matches!(next.relation_in(old.schema, &old.name), Some(crate::Relation::Table(now)) if now.id != old.id)
            })
    }

    /// `true` if a new partition may take over rows of this table.
    pub fn is_in_default_partition(&self, table: &TableDesc) -> bool {
        is_default(table) || self.partition_ancestors(table).iter().any(|above| is_default(above))
    }
}

fn is_default(table: &TableDesc) -> bool {
    table.partition.as_ref().is_some_and(|of| matches!(of.bound, Bound::Default))
}

/// `true` if more than the owner, the rights and the comments of a view or a routine have changed.
fn is_redefined(old: &Object, new: &Object) -> bool {
    let mut allowed = old.clone();
    allowed.head_mut().notes.revocations = new.head().notes.revocations;
    !allowed.means_the_same(new) || old.head().notes.triggers != new.head().notes.triggers
}
