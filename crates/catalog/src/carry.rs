//! Which changes of the catalog an open transaction can outlive (docs/decisions/0118).
//!
//! Each function compares the version that the transaction was planned on with a later one.

use std::sync::Arc;

use meridian_datum::{DataType, Field};

use crate::descriptor::{CheckDesc, ColumnDesc, IndexDesc, IndexState, TableDesc, TableRef};
use crate::ids::{ObjectId, TableId};
use crate::object::{Object, TypeKind};
use crate::snapshot::CatalogSnapshot;
use crate::store::{CatalogChange, CatalogError, Claims, Draft};
use crate::trigger::{Enabled, TriggerDesc};

impl TableDesc {
    /// The readable indexes that writers of `next` no longer maintain.
    pub fn indexes_lost_in<'t>(&'t self, next: &'t TableDesc) -> impl Iterator<Item = &'t IndexDesc> {
        let is_lost = move |index: &&IndexDesc| {
            next.storage != self.storage
                || next.index(index.id).is_none_or(|kept| kept.state == IndexState::DeleteOnly)
        };
        self.all_indexes().filter(|index| index.state == IndexState::Public).filter(is_lost)
    }

    /// `true` if a plan of this version is right on rows that were written under `next`.
    pub fn reads_rows_of(&self, next: &TableDesc) -> bool {
        if self.scaffold.is_some() {
            return self.without_scaffold().reads_rows_of(next);
        }
        // No plan shows a hidden column, or relies on a constraint that is unfinished. An undo takes those away.
        let has_column = |old: &ColumnDesc| match next.columns.iter().find(|new| new.id == old.id) {
            Some(new) => new.ty == old.ty && (old.nullable || !new.nullable),
            None => old.hidden,
        };
        let has_check = |old: &CheckDesc| !old.validated || next.checks.iter().any(|new| new.oid == old.oid);
        let has_key = |oid| self.is_unfinished(oid) || next.foreign_keys.iter().any(|new| new.oid == oid);
        self.indexes_lost_in(next).next().is_none()
            && self.columns.iter().all(has_column)
            && self.checks.iter().all(has_check)
            && self.foreign_keys.iter().all(|old| has_key(old.oid))
    }

    /// `true` if `next` has a default that rows written under this version lack.
    pub(crate) fn gains_default(&self, next: &TableDesc) -> bool {
        next.columns.iter().filter(|new| new.default.is_some() && !new.generated && !new.hidden).any(|new| {
            match self.columns.iter().find(|old| old.id == new.id && !old.hidden) {
                Some(old) => old.default != new.default,
                // Older rows get the value of a new column as their missing value, or from the rewrite.
                None => new.missing.is_none() && next.storage == self.storage,
            }
        })
    }
}

/// The fields that a transaction needs in the next version of a type.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fields {
    /// It may have read newer values with the old version.
    Same,
    /// Its buffered values stay as they are. Attributes that they lack are NULL.
    Kept,
    /// It has no buffered values, or a rewrite converts them.
    Any,
}

/// `true` if values of one version of a type can become values of the next.
fn keeps_values(old: &TypeKind, new: &TypeKind, need: Fields) -> bool {
    match (old, new) {
        // Rows hold a label's place, and not its name.
        (TypeKind::Enum(old), TypeKind::Enum(new)) => {
            old.iter().all(|label| new.iter().any(|kept| kept.place == label.place))
        }
        // As in PostgreSQL, uncommitted rows keep the default that they got. The carry checks new rules.
        (TypeKind::Domain(_), TypeKind::Domain(_)) => true,
        (TypeKind::Composite(old), TypeKind::Composite(new)) => {
            let stored = |field: &Field| (field.ty.oid(), field.ty.type_modifier());
            let compared = if need == Fields::Same { new.fields.len() } else { old.fields.len() };
            need == Fields::Any
                || (old.dropped == new.dropped
                    && old.fields.iter().map(stored).eq(new.fields.iter().take(compared).map(stored)))
        }
        _ => old == new,
    }
}

impl CatalogSnapshot {
    /// `true` if statements that have used an object here may commit under `next`, once their rows are carried.
    /// With `is_late`, they may have read rows that were written under `next`.
    pub fn can_carry(&self, next: &CatalogSnapshot, id: ObjectId, is_late: bool) -> bool {
        self.can_carry_object(next, id, if is_late { Fields::Same } else { Fields::Any })
    }

    fn can_carry_object(&self, next: &CatalogSnapshot, id: ObjectId, need: Fields) -> bool {
        if self.means_the_same(next, id) {
            return true;
        }
        if let Some(old) = self.table(TableId(id.0)) {
            return next.table(old.id).is_some_and(|new| self.can_carry_table(next, old, new, need));
        }
        match (self.object(id), next.object(id)) {
            // No row depends on these definitions.
            (Some(Object::View(_) | Object::Routine(_) | Object::Sequence(_)), _) => {
                self.keeps_rights(next, id)
            }
            (Some(Object::Type(old)), Some(Object::Type(new))) => {
                keeps_values(&old.kind, &new.kind, need) && self.keeps_rights(next, id)
            }
            _ => false,
        }
    }

    fn can_carry_table(
        &self,
        next: &CatalogSnapshot,
        old: &TableDesc,
        new: &TableDesc,
        need: Fields,
    ) -> bool {
        let need = if need == Fields::Any && old.storage == new.storage { Fields::Kept } else { need };
        self.keeps_rights(next, old.id.into())
            && self.logs_the_same(next, old.id)
            && self.has_same_row_regions(next, old)
            && old.partition == new.partition
            && old.is_available() == new.is_available()
            && self.children(old.id).map(|child| child.id).eq(next.children(new.id).map(|child| child.id))
            && old.columns.iter().all(|column| self.can_carry_values(next, &column.ty, need))
    }

    /// `true` if buffered values of a type, and of the types within it, are values under `next`.
    fn can_carry_values(&self, next: &CatalogSnapshot, ty: &DataType, need: Fields) -> bool {
        let Some(own) = ty.user_type() else { return true };
        let id = ObjectId(own.oid);
        let element = ty.element().unwrap_or_else(|| ty.clone());
        let mut within = own.base().into_iter().chain(element.fields().iter().map(|field| &field.ty));
        // A table's row type is no object, and a dropped type has taken its columns along.
        (next.object(id).is_none() || self.can_carry_object(next, id, need))
            && within.all(|ty| self.can_carry_values(next, ty, need))
    }

    /// `true` if `next` asks more of the values of a domain, or of an array over it. The carry checks them again.
    pub fn tightens_domain(&self, next: &CatalogSnapshot, ty: &DataType) -> bool {
        let Some((own, base)) = ty.user_type().and_then(|own| Some((own, own.base()?))) else { return false };
        let [old, new] = [self, next].map(|catalog| match catalog.object(ObjectId(own.oid)) {
            Some(Object::Type(ty)) => ty.domain(),
            _ => None,
        });
        let asks_more = old.zip(new).is_some_and(|(old, new)| {
            (new.not_null && !old.not_null)
                || new.checks.iter().any(|check| old.checks.iter().all(|known| known.expr != check.expr))
        });
        asks_more || self.tightens_domain(next, base)
    }

    /// The tables that share rows or keys with a table: all partitions of its tree, and its heirs.
    pub fn relatives(&self, table: &TableDesc) -> Vec<TableId> {
        let above = self.partition_ancestors(table).into_iter().map(|ancestor| ancestor.id);
        let partitions = above.chain([table.id]).flat_map(|id| self.partition_tree(id));
        partitions.chain(self.descendants(table.id)).map(|relative| relative.id).collect()
    }

    /// `false` if a role may have lost a right to the object.
    fn keeps_rights(&self, next: &CatalogSnapshot, id: ObjectId) -> bool {
        let (Some(old), Some(new)) = (self.notes(id), next.notes(id)) else { return true };
        let owners = [self, next].map(|catalog| catalog.owned(id).map(|(.., owner)| owner));
        old.revocations == new.revocations
            || (owners[0] == owners[1] && old.grants == new.grants && old.security == new.security)
    }

    /// `true` if writers of a table do something under `next` that the carry does not make up for: they fire another
    /// trigger, fill in another default, or note changed keys for partitioned DML.
    pub fn adds_actions(&self, next: &CatalogSnapshot, id: TableId) -> bool {
        let (Some(old), Some(new)) = (self.table(id), next.table(id)) else { return false };
        let known = self.triggers(old);
        // A rename of the trigger or of a column changes its texts, and not when it fires.
        let is_known = |trigger: &TriggerDesc| {
            let name = trigger.name.clone();
            let is_renamed = old.columns.iter().zip(&new.columns).any(|(old, new)| old.name != new.name);
            known.iter().any(|known| {
                let condition = if is_renamed { &trigger.condition } else { &known.condition }.clone();
                TriggerDesc { name: name.clone(), condition, ..known.clone() } == *trigger
            })
        };
        old.gains_default(new)
            || !new.notes.walks.is_subset(&old.notes.walks)
            || next
                .triggers(new)
                .iter()
                .any(|trigger| trigger.enabled != Enabled::Never && !is_known(trigger))
    }

    /// The tables for which `next` [adds actions](Self::adds_actions).
    pub fn tables_with_new_actions(&self, next: &CatalogSnapshot) -> Vec<TableId> {
        // Partitions fire the triggers of the tables above them.
        let tree = |table: &TableRef| {
            next.partition_tree(table.id).into_iter().map(|partition| partition.id).chain([table.id])
        };
        let mut tables: Vec<TableId> = self.replaced_in(next).flat_map(tree).collect();
        tables.sort_unstable();
        tables.dedup();
        tables.retain(|id| self.adds_actions(next, *id));
        tables
    }

    /// The tables of `next` whose plans differ from those made here.
    fn replaced_in<'c>(&'c self, next: &'c CatalogSnapshot) -> impl Iterator<Item = &'c TableRef> {
        next.changed_since(self).into_iter().filter_map(|id| next.table(TableId(id))).filter(move |new| {
            // A draft counts versions without those of its scaffolds.
            let differs = |old: &TableRef| old.meaning() != new.meaning() || old.scaffold != new.scaffold;
            self.table(new.id).is_some_and(|old| !Arc::ptr_eq(old, new) && differs(old))
        })
    }
}

impl TableDesc {
    /// The next version, which no transaction with uncommitted rows of the table outlives.
    pub fn behind_barrier(&self) -> CatalogChange {
        let mut next = self.next();
        next.notes.barriers += 1;
        CatalogChange::ReplaceTable(Box::new(next))
    }
}

impl Draft {
    /// Records that the transaction has read under locks of these tables. Uncommitted rows of others that took no lock, such as
    /// inserts without a key, were missing from those reads, so they must not be carried.
    ///
    /// # Errors
    /// As for [`Draft::apply`].
    pub fn add_barriers(
        &mut self,
        committed: &CatalogSnapshot,
        locked: &[TableId],
    ) -> Result<(), CatalogError> {
        if locked.is_empty() {
            return Ok(());
        }
        let changes: Vec<CatalogChange> = committed
            .replaced_in(self.catalog())
            .filter(|table| locked.contains(&table.id))
            .map(|table| table.behind_barrier())
            .collect();
        // The steps that replaced these tables have claimed them.
        if changes.is_empty() { Ok(()) } else { self.apply(changes, &Claims::default()) }
    }
}
