//! The holds of a job: all that it relies on until it ends (docs/decisions/0196).
//!
//! A job lasts for hours, and then publishes what it has planned at its start. Claims are locks of a transaction, and
//! cannot protect it. Holds lie in the job's record instead, so they outlast leases and pauses, and end with the job.
//!
//! This file derives them. `breach` finds the changes that they forbid.

mod breach;

use std::collections::BTreeSet;

use prost::Message;

pub use breach::Intent;

use super::{CatalogChange, CodecError, Descriptor};
use crate::descriptor::{IndexDesc, TableDesc};
use crate::foreign_key::ForeignKeyDesc;
use crate::ids::{ColumnId, ObjectId, TableId};
use crate::job::{Job, JobWork};
use crate::notes::{Part, PartRecord};
use crate::object::Object;
use crate::references::{Reference, of_text};
use crate::role::RoleId;
use crate::snapshot::CatalogSnapshot;
use crate::successor::{Source, Successor};

/// One thing that a job relies on. Privileges, owners, comments and new labels of enums pass every hold.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Hold {
    /// The part must not be dropped, renamed or redefined. A whole table must also keep its storage.
    Uses(ObjectId, Part),
    /// The table must keep its storage, unless it is dropped.
    Walks(TableId),
    /// The table must not be altered, and must get no new partition, heir or nested table.
    Extends(TableId),
    /// Like `Extends`, and nothing new may depend on the table, because the job converts or drops parts of it.
    /// A sequence that the job alters or drops is held in the same way.
    Replaces(TableId),
    /// The role must not be dropped or renamed.
    Role(RoleId),
}

impl Hold {
    /// The descriptor that is held.
    fn object(self) -> Option<ObjectId> {
        match self {
            Hold::Uses(id, _) => Some(id),
            Hold::Walks(id) | Hold::Extends(id) | Hold::Replaces(id) => Some(id.into()),
            Hold::Role(_) => None,
        }
    }
}

/// All holds of one job.
///
/// Invariant: no two open jobs have holds that exclude each other. So the steps of a job never wait for another job.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Holds(BTreeSet<Hold>);

impl FromIterator<Hold> for Holds {
    fn from_iter<I: IntoIterator<Item = Hold>>(holds: I) -> Self {
        Holds(holds.into_iter().collect())
    }
}

impl Extend<Hold> for Holds {
    fn extend<I: IntoIterator<Item = Hold>>(&mut self, holds: I) {
        self.0.extend(holds);
    }
}

impl Holds {
    /// `true` for a job that no change has to wait for.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The tables and other objects that are held.
    pub fn objects(&self) -> Vec<ObjectId> {
        self.0.iter().filter_map(|hold| hold.object()).collect()
    }

    /// The holds of a job that leads from one descriptor of a table to another.
    pub fn of_change(before: &TableDesc, after: &TableDesc, catalog: &CatalogSnapshot) -> Holds {
        let moves = before.storage != after.storage;
        let new_indexes: Vec<&IndexDesc> =
            after.indexes.iter().filter(|index| before.index(index.id).is_none()).collect();
        let is_checked = |oid: u32| validity(before, oid) != validity(after, oid);
        let keys: Vec<&ForeignKeyDesc> = after.foreign_keys.iter().filter(|k| is_checked(k.oid)).collect();
        let reads_all = moves
            || after.checks.iter().any(|check| is_checked(check.oid))
            || new_indexes.iter().any(|index| index.predicate.is_some() || !index.expressions.is_empty());
        let reads = |id: ColumnId| {
            let has = |index: &IndexDesc| {
                index.columns.iter().any(|part| part.column == id) || index.storing.contains(&id)
            };
            reads_all
                || new_indexes.iter().any(|index| has(index) || has(&after.primary))
                || keys.iter().any(|key| key.columns.contains(&id))
        };
        let is_evaluated = |part: Part| match part {
            Part::Column(id) => reads(id),
            Part::Index(_) => moves,
            Part::Default(id) => moves && after.columns.iter().any(|c| c.id == id && c.generated),
            Part::Constraint(oid) => is_checked(oid) || moves && after.checks.iter().any(|c| c.oid == oid),
            Part::Whole | Part::Policy(_) | Part::Trigger(_) | Part::Member(_) => false,
        };
        let (mut holds, known) = (Holds::default(), before.references());
        for reference in after.references() {
            if !known.contains(&reference) || is_evaluated(reference.from.1) {
                holds.follow(reference, catalog);
            }
        }
        // A conversion reads the old values by their old types.
        for reference in known.iter().filter(|r| moves && matches!(r.from.1, Part::Column(_))) {
            holds.follow(*reference, catalog);
        }
        keys.iter().for_each(|key| holds.use_key(key, catalog));
        for gone in before.columns.iter().filter(|old| after.columns.iter().all(|kept| kept.id != old.id)) {
            let sequences = catalog.sequences_of(before.id, gone.id);
            holds.extend(sequences.map(|sequence| Hold::Replaces(TableId(sequence.head.id.0))));
        }
        holds.0.retain(|hold| hold.object() != Some(before.id.into()));
        let only_adds = !moves && breach::keeps_parts(before, after);
        holds.0.insert(if only_adds { Hold::Extends(before.id) } else { Hold::Replaces(before.id) });
        holds
    }

    /// The holds of a job that gives the table its successor.
    fn of_successor(before: &TableDesc, successor: &Successor, catalog: &CatalogSnapshot) -> Holds {
        let mut holds = Holds::of_change(before, &successor.table, catalog);
        for source in &successor.sources {
            if let Source::Using(text) | Source::Fields(text) = source {
                of_text((before.id.into(), Part::Whole), text).for_each(|r| holds.follow(r, catalog));
            }
        }
        holds
    }

    /// The holds of the block that has a scaffold on the table. Its claims protect the table itself.
    pub fn of_scaffold(table: &TableDesc, catalog: &CatalogSnapshot) -> Holds {
        let before = table.without_scaffold();
        let mut holds = Holds::of_change(&before, table, catalog);
        if let Some(successor) = table.successor.as_deref().filter(|_| before.successor.is_none()) {
            holds.extend(Holds::of_successor(&before, successor, catalog).0);
        }
        holds.0.retain(|hold| hold.object() != Some(table.id.into()));
        holds
    }

    /// The holds of a job that will create these descriptors: all that they need of `catalog`.
    pub fn of_new(changes: &[CatalogChange], catalog: &CatalogSnapshot) -> Holds {
        let mut holds = Holds::default();
        let mut roles: Vec<_> = catalog.roles().iter().collect();
        for change in changes {
            if let CatalogChange::CreateRole(role) = change {
                let named = role.memberships.iter().flat_map(|membership| [membership.of, membership.by]);
                holds.extend(named.filter(|id| catalog.roles().get(*id).is_some()).map(Hold::Role));
            }
            let Some((id, Some(new))) = change.descriptor() else { continue };
            let places = [id].into_iter().chain(new.home().map(|(_, home)| home)).map(ObjectId);
            holds.extend(
                places.filter(|id| catalog.owned(*id).is_some()).map(|id| Hold::Uses(id, Part::Whole)),
            );
            references_of(&new).into_iter().for_each(|reference| holds.follow(reference, catalog));
            if let Descriptor::Table(table) = &new {
                table.foreign_keys.iter().for_each(|key| holds.use_key(key, catalog));
            }
            let named = roles.extract_if(.., |role| new.names_role(role));
            holds.extend(named.map(|role| Hold::Role(role.id)));
        }
        holds
    }

    /// The holds that keep the stored values of a type, of a table's row type or of a routine as they are.
    pub(super) fn of_values(id: ObjectId, catalog: &CatalogSnapshot) -> Holds {
        let mut holds = Holds::default();
        match catalog.table(TableId(id.0)) {
            Some(table) => holds.use_row_type(table, catalog),
            None => holds.use_objects([id], catalog),
        }
        holds
    }

    /// Holds those of a plan's objects that are no tables, with all that their definitions reach.
    pub fn use_objects(&mut self, ids: impl IntoIterator<Item = ObjectId>, catalog: &CatalogSnapshot) {
        let mut open: Vec<ObjectId> = ids.into_iter().collect();
        while let Some(id) = open.pop() {
            let Some(object) = catalog.object(id).filter(|_| !id.is_temporary()) else { continue };
            if !self.0.insert(Hold::Uses(id, Part::Whole)) {
                continue;
            }
            for reference in object.references() {
                match catalog.table(TableId(reference.to.0.0)) {
                    Some(table) if matches!(object, Object::Type(_)) => self.use_row_type(table, catalog),
                    _ => open.push(reference.to.0),
                }
            }
            if matches!(object, Object::Routine(_)) {
                // A quoted body reaches the namesakes in all databases.
                let is_near = |other: &ObjectId| {
                    catalog
                        .object(*other)
                        .is_some_and(|o| catalog.database_of(o) == catalog.database_of(object))
                };
                open.extend(catalog.reach(id).definitions.iter().copied().filter(is_near));
            }
        }
    }

    fn follow(&mut self, Reference { from, to: (id, part), .. }: Reference, catalog: &CatalogSnapshot) {
        match catalog.table(TableId(id.0)) {
            Some(table) if matches!(from.1, Part::Column(_)) => self.use_row_type(table, catalog),
            Some(_) => self.extend([Hold::Uses(id, Part::Whole), Hold::Uses(id, part)]),
            None => self.use_objects([id], catalog),
        }
    }

    /// Stored values of a table's row type change with any of its columns.
    fn use_row_type(&mut self, table: &TableDesc, catalog: &CatalogSnapshot) {
        if self.0.insert(Hold::Extends(table.id)) {
            let of_columns = table.references().into_iter().filter(|r| matches!(r.from.1, Part::Column(_)));
            of_columns.for_each(|reference| self.follow(reference, catalog));
        }
    }

    /// Holds the columns and the index to which a foreign key refers.
    fn use_key(&mut self, key: &ForeignKeyDesc, catalog: &CatalogSnapshot) {
        let Some(parent) = catalog.table(key.parent) else { return };
        let index = parent.key_for(key, &key.referenced).map(|index| Part::Index(index.id));
        let parts = key.referenced.iter().map(|id| Part::Column(*id)).chain(index).chain([Part::Whole]);
        self.extend(parts.map(|part| Hold::Uses(parent.id.into(), part)));
    }

    pub(crate) fn records(&self) -> Vec<HoldRecord> {
        let record = |hold: &Hold| {
            let (kind, id, part) = match *hold {
                Hold::Uses(id, part) => (1, id.0, Some(PartRecord::of(part))),
                Hold::Walks(id) => (2, id.0, None),
                Hold::Extends(id) => (3, id.0, None),
                Hold::Replaces(id) => (4, id.0, None),
                Hold::Role(id) => (5, id.0, None),
            };
            HoldRecord { kind, id, part }
        };
        self.0.iter().map(record).collect()
    }

    pub(crate) fn of_records(records: Vec<HoldRecord>) -> Result<Holds, CodecError> {
        let hold = |HoldRecord { kind, id, part }| {
            Ok(match kind {
                1 => Hold::Uses(ObjectId(id), part.ok_or(CodecError::Missing("the part of a hold"))?.part()?),
                2 => Hold::Walks(TableId(id)),
                3 => Hold::Extends(TableId(id)),
                4 => Hold::Replaces(TableId(id)),
                5 => Hold::Role(RoleId(id)),
                value => return Err(CodecError::Unknown { field: "hold", value: u64::from(value) }),
            })
        };
        records.into_iter().map(hold).collect()
    }
}

impl Job {
    /// `true` if the job is unfinished, and some changes must wait for it.
    pub fn is_holder(&self) -> bool {
        let changes_table =
            matches!(self.work, JobWork::AddIndexes { .. } | JobWork::Alter | JobWork::Rewrite { .. });
        !self.state.is_over() && (changes_table || !self.holds.is_empty())
    }

    /// The job's holds. A record from below cluster version 6 has none, so they follow from its table in `catalog`.
    pub fn held(&self, catalog: &CatalogSnapshot) -> Holds {
        match self.table.and_then(|id| catalog.table(id)) {
            Some(table) if self.holds.is_empty() => self.holds_of_table(table, catalog),
            _ => self.holds.clone(),
        }
    }

    /// The holds that follow from the job's work, and from a descriptor that its table has meanwhile.
    pub fn holds_of_table(&self, table: &TableDesc, catalog: &CatalogSnapshot) -> Holds {
        match (self.work, self.transition.as_deref(), table.successor.as_deref()) {
            (JobWork::Alter, Some(transition), Some(successor)) => {
                Holds::of_successor(&transition.before, successor, catalog)
            }
            (JobWork::Alter, Some(transition), None) => {
                Holds::of_change(&transition.before, &transition.after, catalog)
            }
            (JobWork::AddIndexes { first, .. }, ..) => {
                let mut before = table.clone();
                before.indexes.retain(|index| index.id < first);
                Holds::of_change(&before, table, catalog)
            }
            (JobWork::Rewrite { new, .. }, ..) => {
                let mut holds =
                    Holds::of_change(table, &TableDesc { storage: new, ..table.clone() }, catalog);
                holds.0.insert(Hold::Replaces(table.id));
                holds
            }
            _ => Holds::default(),
        }
    }
}

impl IntoIterator for Holds {
    type Item = Hold;
    type IntoIter = std::collections::btree_set::IntoIter<Hold>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

/// `Some(true)` if the check or foreign key is known to hold, and `None` if the table lacks it.
fn validity(table: &TableDesc, oid: u32) -> Option<bool> {
    let check = table.checks.iter().find(|check| check.oid == oid).map(|check| check.validated);
    check.or_else(|| table.foreign_keys.iter().find(|key| key.oid == oid).map(|key| key.validated))
}

fn references_of(descriptor: &Descriptor) -> Vec<Reference> {
    match descriptor {
        Descriptor::Table(table) => table.references(),
        Descriptor::Object(object) => object.references(),
        Descriptor::Database(_) | Descriptor::Schema(_) => Vec::new(),
    }
}

/// The tags are frozen.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HoldRecord {
    /// 1 uses, 2 walks, 3 extends, 4 replaces, 5 a role.
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint32, tag = "2")]
    id: u32,
    #[prost(message, optional, tag = "3")]
    part: Option<PartRecord>,
}
