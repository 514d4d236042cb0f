//! The impact of a schema change on work that goes on with the old descriptors (docs/decisions/0165).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::BitOr;

use crate::descriptor::TableDesc;
use crate::ids::ObjectId;
use crate::object::{Object, TypeKind};
use crate::snapshot::CatalogSnapshot;
use crate::store::CatalogChange;
use crate::successor::Source;

/// The storage parameter that marks a table while a schema change copies its rows with writers locked out.
pub const REWRITE_LOCK: &str = "meridian_rewriting";

/// A set of ways in which a change spoils such work. Nodes exchange the bits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Impact(pub u32);

impl Impact {
    pub const NONE: Impact = Impact(0);
    /// Old plans misread the new rows, or look for rows, entries and locks where there are none.
    pub const READS: Impact = Impact(1);
    /// An update by an old plan would erase a new column or attribute.
    pub const COLUMNS: Impact = Impact(2);
    /// Writes by an old plan miss a trigger, a default, or partitioned DML.
    pub const ACTIONS: Impact = Impact(4);
    /// The primary key by which a cursor knows its row may name another row.
    pub const KEYS: Impact = Impact(8);
    /// The change raises a write barrier (docs/decisions/0118).
    pub const WRITES: Impact = Impact(16);
    /// All impacts of a change.
    pub const ALL: Impact = Impact(31);
    /// A transaction is about to lock the whole table.
    pub const LOCK: Impact = Impact(32);

    /// This set without the members of `other`.
    #[must_use]
    pub fn without(self, other: Impact) -> Impact {
        Impact(self.0 & !other.0)
    }

    /// `true` if the sets have a member in common.
    pub fn meets(self, other: Impact) -> bool {
        self.0 & other.0 != 0
    }

    fn only_if(self, holds: bool) -> Impact {
        if holds { self } else { Impact::NONE }
    }
}

impl BitOr for Impact {
    type Output = Impact;

    fn bitor(self, other: Impact) -> Impact {
        Impact(self.0 | other.0)
    }
}

impl TableDesc {
    /// `true` if this version has [`REWRITE_LOCK`].
    pub fn is_locked_for_rewrite(&self) -> bool {
        self.storage_parameters.iter().any(|(name, _)| name == REWRITE_LOCK)
    }

    /// `true` if both versions have the same primary key, of the same types.
    fn has_key_of(&self, other: &TableDesc) -> bool {
        let key = |table: &TableDesc| {
            let columns = table.primary.columns.iter().map(|part| &table.columns[table.ordinal(part.column)]);
            columns.map(|column| (column.id, column.ty.clone())).collect::<Vec<_>>()
        };
        key(self) == key(other)
    }

    /// The table as plans know it. Only writers know of a scaffold.
    pub(crate) fn as_planned(&self) -> Cow<'_, TableDesc> {
        if self.scaffold.is_some() { Cow::Owned(self.without_scaffold()) } else { Cow::Borrowed(self) }
    }

    /// `true` if the table has a successor in which each row has the same key.
    pub fn passes_keys_on(&self) -> bool {
        self.successor.as_ref().is_some_and(|successor| {
            let next = &successor.table;
            self.has_key_of(next)
                && next
                    .primary
                    .columns
                    .iter()
                    .all(|c| successor.sources[next.ordinal(c.column)] == Source::Same)
        })
    }

    fn impact_of(&self, next: &TableDesc) -> Impact {
        // A locking rewrite has all of its impact at its first step, since writers would wait with its last.
        if self.is_locked_for_rewrite() || next.is_locked_for_rewrite() {
            return Impact::ALL.without(Impact::WRITES).only_if(!self.is_locked_for_rewrite());
        }
        let (old, new) = (self.as_planned(), next.as_planned());
        // A rewrite has its impact at its first step too, where its client can still give up the wait.
        let begins_rewrite = old.successor.is_none() && new.successor.is_some();
        let has_cursor_rows = new.materialized.is_none() && new.partitioning.is_none();
        let has_other_keys = (begins_rewrite && !new.passes_keys_on())
            || (old.storage != new.storage && !self.passes_keys_on() && has_cursor_rows);
        let gains_column = new.columns.iter().any(|c| old.columns.iter().all(|known| known.id != c.id));
        let gains_action = old.gains_default(&new)
            || !new.notes.walks.is_subset(&old.notes.walks)
            || new.notes.triggers.iter().any(|trigger| !old.notes.triggers.contains(trigger));
        Impact::READS.only_if(begins_rewrite || !old.reads_rows_of(&new))
            | Impact::COLUMNS.only_if(gains_column)
            | Impact::ACTIONS.only_if(gains_action)
            | Impact::KEYS.only_if(has_other_keys)
    }
}

impl CatalogSnapshot {
    /// The objects on which changes to this catalog have an impact. Of several changes of a table, the last counts.
    pub fn impacts(&self, changes: &[CatalogChange]) -> BTreeMap<ObjectId, Impact> {
        let (mut impacts, mut retyped) = (BTreeMap::new(), Vec::new());
        for change in changes {
            match change {
                CatalogChange::ReplaceTable(new) => {
                    impacts.extend(self.table(new.id).map(|old| (new.id.into(), old.impact_of(new))));
                }
                CatalogChange::ReplaceObject(object @ Object::Type(new)) => {
                    if let Some(Object::Type(old)) = self.object(object.id())
                        && matches!(new.kind, TypeKind::Composite(_))
                        && old.kind != new.kind
                    {
                        retyped.push(object.id());
                    }
                }
                _ => {}
            }
        }
        while let Some(id) = retyped.pop() {
            let impact: &mut Impact = impacts.entry(id).or_default();
            if !impact.meets(Impact::COLUMNS) && matches!(self.object(id), Some(Object::Type(_))) {
                retyped.extend(self.users(id).iter().map(|reference| reference.from.0));
            }
            *impact = *impact | Impact::COLUMNS | Impact::READS;
        }
        impacts.retain(|_, impact| *impact != Impact::NONE);
        impacts
    }
}
