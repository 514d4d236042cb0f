//! The changes that holds forbid.
//!
//! Descriptors are compared as a whole, after the differences that are known to be harmless are taken out. So a change
//! of a new field waits for jobs, until somebody lists it here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use meridian_types::Timestamp;

use super::{Hold, Holds, references_of};
use crate::descriptor::TableDesc;
use crate::ids::{ColumnId, ObjectId};
use crate::notes::{Notes, Part};
use crate::object::{DomainCheck, DomainDesc, Object, TypeKind};
use crate::role::RoleId;
use crate::snapshot::CatalogSnapshot;
use crate::store::codec::encode_compared;
use crate::store::{CatalogChange, Descriptor};

/// What a commit is about to do, in the terms of holds.
#[derive(Debug, Default)]
pub struct Intent {
    /// The old and the new descriptors of existing objects. `None` stands for a dropped one.
    replaced: BTreeMap<ObjectId, (Descriptor, Option<Descriptor>)>,
    /// The tables and sequences that get a new dependent.
    needed: BTreeSet<ObjectId>,
    /// The tables that get a new partition, heir or nested table.
    joined: BTreeSet<ObjectId>,
    /// The roles that are dropped or renamed.
    lost_roles: BTreeSet<RoleId>,
    /// The holds of a job that begins.
    taken: Holds,
}

impl Intent {
    /// The intent of changes to `catalog`, with which a job may begin that has the holds `taken`.
    pub fn of(changes: &[CatalogChange], taken: Holds, catalog: &CatalogSnapshot) -> Intent {
        let mut intent = Intent { taken, ..Intent::default() };
        let last: BTreeMap<u32, Option<Descriptor>> = changes.iter().filter_map(|c| c.descriptor()).collect();
        for (id, new) in last {
            let old = catalog.stored(id);
            // The store refuses a table that was changed for an earlier version, whose differences mean nothing.
            if matches!((&old, &new), (Some(Descriptor::Table(old)), Some(Descriptor::Table(new))) if new.version <= old.version)
            {
                continue;
            }
            let new =
                new.filter(|new| !matches!(new, Descriptor::Table(table) if table.dropped_at.is_some()));
            new.iter().for_each(|new| intent.note_dependents(old.as_ref(), new, catalog));
            intent.replaced.extend(old.map(|old| (ObjectId(id), (old, new))));
        }
        for change in changes {
            if let CatalogChange::DropRole(name) = change {
                intent.lost_roles.extend(catalog.roles().named(name).map(|role| role.id));
            }
        }
        intent
    }

    /// The intent of a job that is about to take these holds.
    pub fn taking(taken: Holds) -> Intent {
        Intent { taken, ..Intent::default() }
    }

    /// `true` if no hold can forbid it.
    pub fn is_empty(&self) -> bool {
        self.replaced.is_empty()
            && self.needed.is_empty()
            && self.lost_roles.is_empty()
            && self.taken.is_empty()
    }

    fn note_dependents(&mut self, old: Option<&Descriptor>, new: &Descriptor, catalog: &CatalogSnapshot) {
        let known = old.map(references_of).unwrap_or_default();
        let is_relation =
            |id: ObjectId| catalog.table(crate::TableId(id.0)).is_some() || catalog.sequence(id).is_some();
        for reference in references_of(new).iter().filter(|r| is_relation(r.to.0) && !known.contains(r)) {
            self.needed.insert(reference.to.0);
            if reference.from.1 == Part::Whole
                && matches!(new, Descriptor::Table(t) if t.materialized.is_none())
            {
                self.joined.insert(reference.to.0);
            }
        }
        // The columns of a trigger are no references.
        if let (Some(Descriptor::Table(old)), Descriptor::Table(new)) = (old, new) {
            let mut triggers =
                new.notes.triggers.iter().filter(|t| t.condition.is_some() || !t.columns.is_empty());
            let is_known = |new: &crate::TriggerDesc| {
                old.notes
                    .triggers
                    .iter()
                    .any(|t| (t.oid, &t.condition, &t.columns) == (new.oid, &new.condition, &new.columns))
            };
            if triggers.any(|trigger| !is_known(trigger)) {
                self.needed.insert(new.id.into());
            }
        }
    }
}

impl Hold {
    /// `true` if the hold forbids replacing its descriptor.
    fn forbids(self, old: &Descriptor, new: Option<&Descriptor>) -> bool {
        use Descriptor::{Database, Schema, Table};
        match (self, old, new) {
            (Hold::Walks(_), _, None) => false,
            (Hold::Walks(_), Table(old), Some(Table(new))) => moves_rows(old, new),
            (Hold::Uses(_, part), Table(old), Some(Table(new))) => !keeps_part(old, new, part),
            (_, Table(old), Some(Table(new))) => bare_table(old) != bare_table(new),
            (_, Descriptor::Object(old), Some(Descriptor::Object(new))) => is_redefined(old, new, self),
            (_, Schema(old), Some(Schema(new))) => old.name != new.name,
            (_, Database(old), Some(Database(new))) => {
                old.name != new.name || old.notes.regions != new.notes.regions
            }
            _ => true,
        }
    }

    /// `true` if two jobs cannot have these holds at once.
    fn excludes(self, other: Hold) -> bool {
        self.object() == other.object()
            && matches!(
                (self, other),
                (Hold::Replaces(_), _) | (_, Hold::Replaces(_)) | (Hold::Extends(_), Hold::Extends(_))
            )
    }
}

impl Holds {
    /// The first hold that forbids the intent.
    pub fn against(&self, intent: &Intent) -> Option<Hold> {
        self.0.iter().copied().find(|hold| {
            let Some(id) = hold.object() else {
                return matches!(hold, Hold::Role(role) if intent.lost_roles.contains(role));
            };
            intent.replaced.get(&id).is_some_and(|(old, new)| hold.forbids(old, new.as_ref()))
                || intent.taken.0.iter().any(|other| hold.excludes(*other))
                || match hold {
                    Hold::Replaces(_) => intent.needed.contains(&id),
                    Hold::Extends(_) => intent.joined.contains(&id),
                    Hold::Uses(..) | Hold::Walks(_) | Hold::Role(_) => false,
                }
        })
    }

    /// `true` if nothing that the holds forbid has happened between two catalogs.
    pub fn are_kept(&self, before: &CatalogSnapshot, after: &CatalogSnapshot) -> bool {
        self.0.iter().all(|hold| match (hold, hold.object()) {
            (Hold::Role(id), _) => {
                let name = |catalog: &CatalogSnapshot| catalog.roles().get(*id).map(|role| role.name.clone());
                name(before) == name(after)
            }
            (_, id) => id.is_none_or(|id| {
                before.stored(id.0).is_none_or(|old| !hold.forbids(&old, after.stored(id.0).as_ref()))
            }),
        })
    }
}

impl CatalogSnapshot {
    /// The kind and the name of what is held, for messages.
    pub fn describe_held(&self, hold: Hold) -> String {
        let found = match hold {
            Hold::Role(id) => self.roles().get(id).map(|role| ("role", role.name.as_str())),
            _ => hold.object().and_then(|id| self.owned(id)).map(|(kind, name, _)| (kind, name)),
        };
        found.map_or_else(|| "an object".to_owned(), |(kind, name)| format!("{kind} \"{name}\""))
    }
}

fn moves_rows(old: &TableDesc, new: &TableDesc) -> bool {
    old.storage != new.storage || (old.successor.is_none() && new.successor.is_some())
}

fn keeps_part(old: &TableDesc, new: &TableDesc, part: Part) -> bool {
    let column = |table: &TableDesc, id: ColumnId| {
        let column = table.columns.iter().find(|column| column.id == id)?;
        let ty = (column.ty.oid(), column.ty.type_modifier());
        Some((column.name.clone(), ty, column.generated, table.collation(id)))
    };
    match part {
        Part::Whole => (old.schema, &old.name) == (new.schema, &new.name) && !moves_rows(old, new),
        Part::Column(id) => column(old, id) == column(new, id),
        Part::Index(id) => old.index(id).is_none() || new.index(id).is_some(),
        _ => !old.has(part) || new.has(part),
    }
}

/// `true` if `new` still has all the parts on which another object could depend.
pub(super) fn keeps_parts(old: &TableDesc, new: &TableDesc) -> bool {
    let columns = old.columns.iter().map(|column| Part::Column(column.id));
    let indexes = old.indexes.iter().filter(|index| !index.is_internal).map(|index| Part::Index(index.id));
    columns.chain(indexes).chain([Part::Whole]).all(|part| keeps_part(old, new, part))
}

/// The record of a table without all that a job's last step takes from the current descriptor, or can do without.
fn bare_table(table: &TableDesc) -> Bytes {
    let mut table = table.without_scaffold();
    table.notes = Notes { lineage: std::mem::take(&mut table.notes.lineage), ..Notes::default() };
    table.owner.clear();
    (table.version, table.quiet_changes, table.valid_from) = (0, 0, Timestamp::ZERO);
    (table.next_column, table.next_index) = (0, 0);
    table.foreign_keys.iter_mut().for_each(|key| key.flags = None);
    encode_compared(&table)
}

/// `true` if values or expressions that use the object may mean something else afterwards.
fn is_redefined(old: &Object, new: &Object, hold: Hold) -> bool {
    let mut new = new.clone();
    (new.head_mut().owner, new.head_mut().notes) = (old.head().owner.clone(), old.head().notes.clone());
    match (old, &mut new) {
        // Stored SQL names a sequence by its id, and its values are not computed twice.
        (Object::Sequence(_), Object::Sequence(_)) if matches!(hold, Hold::Uses(..)) => return false,
        (Object::Type(old), Object::Type(new)) => match (&old.kind, &mut Arc::make_mut(new).kind) {
            (TypeKind::Enum(old), TypeKind::Enum(new)) => new.retain(|label| old.contains(label)),
            (TypeKind::Domain(old), TypeKind::Domain(new)) if asks_no_more(old, new) => new.clone_from(old),
            _ => {}
        },
        _ => {}
    }
    Descriptor::Object(old.clone()).encode(0) != Descriptor::Object(new).encode(0)
}

/// `true` if every new value of a domain stays one. The end of ALTER DOMAIN is such a change, and must not wait.
fn asks_no_more(old: &DomainDesc, new: &DomainDesc) -> bool {
    let was_enforced = |check: &DomainCheck| old.checks.iter().any(|known| known.expr == check.expr);
    let refused_null = old.not_null || old.checks.contains(&DomainCheck::not_null());
    (old.base.oid(), old.base.type_modifier()) == (new.base.oid(), new.base.type_modifier())
        && (refused_null || !new.not_null)
        && new.checks.iter().all(was_enforced)
}
