//! Makes a snapshot from descriptors, or from another snapshot and the descriptors that differ.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use meridian_types::Timestamp;

use super::groups::{self, Group};
use super::{CatalogSnapshot, Named, Names, Topic, count_visit};
use crate::descriptor::TableDesc;
use crate::directory;
use crate::ids::{DatabaseId, ObjectId, SchemaId, TableId};
use crate::object::Space;
use crate::stamps::Stamp;
use crate::statistics::TableStatistics;
use crate::store::Descriptor;
use crate::types::names_user_type;

/// Stands among a parent's nested tables for those that have left it. No table has this id.
const FORMER_CHILD: TableId = TableId(0);

/// An id with its next descriptor and statistics.
type Replacement = (u32, Option<Descriptor>, Option<Arc<TableStatistics>>);

impl TableDesc {
    /// The expressions of its indexes and generated columns, each with the part that has it.
    pub fn computed_texts(&self) -> impl Iterator<Item = (crate::Part, &str)> {
        let indexed = self.indexes.iter().flat_map(|index| {
            let texts = index.expressions.iter().map(|e| &e.text).chain(&index.predicate);
            texts.map(move |text| (crate::Part::Index(index.id), text.as_str()))
        });
        let generated = self.columns.iter().filter(|column| column.generated);
        indexed.chain(generated.filter_map(|c| Some((crate::Part::Default(c.id), c.default.as_deref()?))))
    }
}

impl CatalogSnapshot {
    /// A snapshot of descriptors.
    pub(crate) fn of(
        version: u64,
        read_at: Timestamp,
        descriptors: impl IntoIterator<Item = Descriptor>,
    ) -> Self {
        let origin = Stamp::next();
        let mut snapshot = CatalogSnapshot {
            version,
            plans_version: version,
            read_at,
            origin,
            ..CatalogSnapshot::default()
        };
        let mut ids = Vec::new();
        for descriptor in descriptors {
            ids.push(descriptor.id());
            snapshot.put(descriptor, origin);
        }
        snapshot.resolve_types(&ids, origin);
        snapshot
    }

    /// A snapshot in which these descriptors are others, or gone. No plan's reads hold in it, which suits drafts.
    pub(crate) fn changed(&self, version: u64, read_at: Timestamp, next: Vec<Replacement>) -> Self {
        CatalogSnapshot { origin: Stamp::next(), ..self.replaced(version, read_at, next).0 }
    }

    /// The same for a committed version. Plans stay valid unless they have read what differs.
    pub(crate) fn committed(&self, version: u64, read_at: Timestamp, next: Vec<Replacement>) -> Self {
        let (mut snapshot, outdated) = self.replaced(version, read_at, next);
        let (stamp, mut slots) = (Stamp::next(), BTreeSet::new());
        for id in outdated {
            for (one, other) in [(self, &snapshot), (&snapshot, self)] {
                // An entry that stays still leads to the same id, and reading that descriptor is a topic of its own.
                let entries = one.directory.beyond(&other.directory, id).map(Topic::Entry);
                slots.extend(one.topics_of(id).into_iter().chain(entries).map(Topic::slot));
            }
        }
        slots.into_iter().for_each(|slot| snapshot.topics.set(slot, stamp));
        snapshot
    }

    /// Returns the snapshot with its old topics, and the ids whose changes concern plans.
    fn replaced(&self, version: u64, read_at: Timestamp, next: Vec<Replacement>) -> (Self, BTreeSet<u32>) {
        let mut snapshot =
            CatalogSnapshot { version, read_at, users: OnceLock::new(), recent: None, ..self.clone() };
        let (stamp, mut ids, mut harmless) = (Stamp::next(), Vec::new(), BTreeSet::new());
        for (id, descriptor, statistics) in &next {
            // All go first, because one may get a name that another has given up.
            snapshot.remove(*id);
            ids.push(*id);
            if self.keeps_plans_with(TableId(*id), descriptor.as_ref(), statistics.as_deref()) {
                harmless.insert(*id);
            }
            // A schema's name is a part of its types' names.
            if let Some(Descriptor::Schema(new)) = descriptor
                && self.schema_by_id(new.id).is_some_and(|old| old.name != new.name)
            {
                ids.extend(self.contents(new.id).filter(|id| self.types.get(*id).is_some()));
            }
        }
        for (id, descriptor, statistics) in next {
            match descriptor {
                Some(descriptor) => snapshot.put(descriptor, stamp),
                None => snapshot.directory.set(id, Vec::new()),
            }
            if let Some(statistics) = statistics {
                snapshot.statistics.insert_mut(TableId(id), statistics);
            }
        }
        // A table whose own change is harmless may also hold a type that has changed.
        let outdated = self.with_dependents(ids.iter().copied().filter(|id| !harmless.contains(id)));
        let ids: Vec<u32> = self.with_dependents(harmless).union(&outdated).copied().collect();
        ids.iter().flat_map(|id| self.type_oids(*id)).for_each(|oid| snapshot.types.remove(oid));
        snapshot.resolve_types(&ids, stamp);
        snapshot.users = self.all_users().changed(self, &snapshot, &ids).into();

        for id in ids {
            if outdated.contains(&id) {
                snapshot.plans_version = version;
            } else if let Some(known) = self.planning_statistics(TableId(id))
                && snapshot.table(TableId(id)).is_some()
            {
                snapshot.planned_with.insert_mut(TableId(id), known.clone());
            }
        }
        (snapshot, outdated)
    }

    /// The oldest statistics that a current plan may have used.
    fn planning_statistics(&self, id: TableId) -> Option<&Arc<TableStatistics>> {
        self.planned_with.get(&id).or_else(|| self.statistics.get(&id)).filter(|known| known.rows >= 0.0)
    }

    /// `true` if only a table's statistics change, and not much, or if a dropped table is forgotten.
    fn keeps_plans_with(
        &self,
        id: TableId,
        next: Option<&Descriptor>,
        statistics: Option<&TableStatistics>,
    ) -> bool {
        let (Some(Descriptor::Table(next)), Some(known)) = (next, self.table(id)) else {
            return next.is_none() && self.dropped_table(id).is_some_and(|table| table.interleave.is_none());
        };
        let is_like = match (self.planning_statistics(id), statistics) {
            (Some(known), Some(next)) => known.are_like(next),
            (None, None) => true,
            _ => false,
        };
        known.version == next.version && next.dropped_at.is_none() && is_like
    }

    /// The questions whose answers may include a descriptor.
    fn topics_of(&self, id: u32) -> Vec<Topic<'_>> {
        let [own, array] = self.type_oids(id).map(Topic::Entry);
        let mut topics = vec![Topic::Everything, own, array];
        topics.extend(self.groups_of(id).into_iter().map(Topic::Members));
        if let Some(table) = self.tables.get(&TableId(id)) {
            topics.extend(names_of(table).map(|(name, _)| Topic::Name(table.schema.0, name)));
            topics.extend(table.references().iter().map(|reference| Topic::Users(reference.to.0.0)));
            topics.extend(table.scaffold.as_ref().map(|_| Topic::Scaffolds));
            // The plan of a partitioned table may reach a partition that planning has not looked at.
            let above =
                std::iter::successors(Some(table), |table| self.table(table.partition.as_ref()?.parent));
            topics.extend(above.map(|table| Topic::Entry(table.id.0)));
        } else if let Some(object) = self.object(ObjectId(id)) {
            topics.push(Topic::Name(object.head().schema.0, &object.head().name));
            topics.extend(object.references().iter().map(|reference| Topic::Users(reference.to.0.0)));
            topics.extend(match object.space() {
                Space::Publications => Some(Topic::Publications),
                Space::Operators | Space::Casts => Some(Topic::OperatorsAndCasts),
                Space::EventTriggers => Some(Topic::EventTriggers),
                Space::Relations
                | Space::Types
                | Space::Routines
                | Space::Statistics
                | Space::TextSearch(_)
                | Space::Collations => None,
            });
        } else if let Some(schema) = self.schemas.get(&SchemaId(id)) {
            topics.push(Topic::Name(schema.database.0, &schema.name));
        } else if let Some(database) = self.databases.get(&DatabaseId(id)) {
            topics.push(Topic::Name(0, &database.name));
            topics.extend(database.logs_all_tables().then_some(Topic::Publications));
            topics.extend(database.notes.regions.as_ref().map(|_| Topic::RegionalDatabases));
        }
        topics
    }

    fn groups_of(&self, id: u32) -> Vec<Group> {
        match (self.tables.get(&TableId(id)), self.objects.get(&ObjectId(id))) {
            (Some(table), _) => groups::of_table(table),
            (_, Some(object)) => groups::of_object(object),
            _ => {
                Vec::from_iter(self.schemas.get(&SchemaId(id)).map(|schema| Group::Within(schema.database.0)))
            }
        }
    }

    /// Makes the types that these descriptors define or name, and puts them into the descriptors. A table that another
    /// snapshot shares is copied, and so loses its memos.
    fn resolve_types(&mut self, ids: &[u32], stamp: Stamp) {
        self.types = self.types.with_those_of(self, ids);
        for &id in ids {
            if self.tables.contains_key(&TableId(id)) {
                let table = self.tables.get_mut(&TableId(id)).expect("it was just seen");
                self.types.resolve_table(Arc::make_mut(table));
                if table.columns.iter().any(|column| column.ty.user_type().is_some())
                    && let Some(known) = self.statistics.get_mut(&TableId(id))
                {
                    Arc::make_mut(known).forget_decoded();
                }
                self.revisions.set(id, stamp);
            } else if self.object(ObjectId(id)).is_some_and(names_user_type) {
                self.types.resolve_object(self.objects.get_mut(&ObjectId(id)).expect("it was just seen"));
                self.revisions.set(id, stamp);
            }
        }
    }

    fn names_in(&mut self, parent: u32) -> &mut Names {
        if !self.names.contains_key(&parent) {
            self.names.insert_mut(parent, Names::default());
        }
        self.names.get_mut(&parent).expect("it was just made")
    }

    fn forget_unused_names(&mut self, parent: u32) {
        if self.names.get(&parent).is_some_and(Names::is_empty) {
            self.names.remove_mut(&parent);
        }
    }

    fn put(&mut self, descriptor: Descriptor, stamp: Stamp) {
        count_visit();
        let id = descriptor.id();
        match descriptor {
            Descriptor::Database(d) => {
                let d = Arc::new(d);
                if d.notes.regions.is_some() {
                    Arc::make_mut(&mut self.regional).insert(d.id, d.clone());
                }
                self.whole_logs.extend(d.whole_log().map(|publication| (d.id, publication)));
                self.database_names.insert_mut(d.name.clone(), d.clone());
                self.databases.insert_mut(d.id, d);
            }
            Descriptor::Schema(s) => {
                let s = Arc::new(s);
                self.names_in(s.database.0).schemas.insert_mut(s.name.clone(), s.clone());
                self.schemas.insert_mut(s.id, s);
            }
            Descriptor::Table(t) => {
                t.assert_invariants();
                self.directory
                    .set(id, if t.dropped_at.is_none() { directory::of_table(&t) } else { Vec::new() });
                if t.dropped_at.is_none() {
                    let names = &mut self.names_in(t.schema.0).relations;
                    names_of(&t).for_each(|(name, named)| names.insert_mut(name.to_owned(), named));
                }
                if t.notes.nested_storage == Some(t.storage) {
                    self.interleaved.insert_mut((t.id, FORMER_CHILD));
                }
                if let Some(interleave) = t.interleave {
                    self.interleaved.insert_mut((interleave.parent, t.id));
                }
                if t.computed_texts().any(|(_, text)| text.contains(crate::ROUTINE_MARK)) {
                    self.calling.insert_mut(t.id);
                }
                self.scaffolded.extend(t.scaffold.as_ref().map(|_| t.id));
                self.tables.insert_mut(t.id, Arc::new(*t));
            }
            Descriptor::Object(o) => {
                let head = o.head();
                if o.space() == Space::Publications {
                    self.publications.insert(head.id);
                }
                if matches!(o.space(), Space::Operators | Space::Casts) {
                    self.operators_and_casts.insert(head.id);
                }
                let names = self.names_in(head.schema.0);
                match o.space() {
                    Space::Relations => {
                        names.relations.insert_mut(head.name.clone(), Named::Object(head.id));
                    }
                    Space::EventTriggers => {
                        self.event_triggers.insert(head.id);
                    }
                    Space::Types => {
                        names.types.insert_mut(head.name.clone(), head.id);
                    }
                    Space::Routines => {
                        let mut same = names.routines.get(&head.name).cloned().unwrap_or_default();
                        same.push(head.id);
                        same.sort_unstable();
                        names.routines.insert_mut(head.name.clone(), same);
                    }
                    Space::Publications
                    | Space::Operators
                    | Space::Casts
                    | Space::Statistics
                    | Space::TextSearch(_)
                    | Space::Collations => {}
                }
                self.directory.set(id, directory::of_object(&o));
                self.objects.insert_mut(o.id(), o);
            }
        }
        self.groups_of(id).into_iter().for_each(|group| self.groups.insert_mut((group, id)));
        self.revisions.set(id, stamp);
    }

    /// Leaves the entries of the directory, which the caller replaces.
    fn remove(&mut self, id: u32) {
        self.revisions.remove(id);
        for group in self.groups_of(id) {
            self.groups.remove_mut(&(group, id));
        }
        if let Some(database) = self.databases.get(&DatabaseId(id)).cloned() {
            self.databases.remove_mut(&database.id);
            self.database_names.remove_mut(&database.name);
            self.whole_logs.remove(&database.id);
            if database.notes.regions.is_some() {
                Arc::make_mut(&mut self.regional).remove(&database.id);
            }
        }
        if let Some(schema) = self.schemas.get(&SchemaId(id)).cloned() {
            self.schemas.remove_mut(&schema.id);
            self.names_in(schema.database.0).schemas.remove_mut(&schema.name);
            self.forget_unused_names(schema.database.0);
        }
        self.planned_with.remove_mut(&TableId(id));
        self.statistics.remove_mut(&TableId(id));
        if let Some(table) = self.tables.get(&TableId(id)).cloned() {
            self.tables.remove_mut(&table.id);
            self.scaffolded.remove(&table.id);
            self.calling.remove_mut(&table.id);
            if table.notes.nested_storage.is_some() {
                self.interleaved.remove_mut(&(table.id, FORMER_CHILD));
            }
            if let Some(interleave) = table.interleave {
                self.interleaved.remove_mut(&(interleave.parent, table.id));
            }
            if table.dropped_at.is_none() {
                let names = &mut self.names_in(table.schema.0).relations;
                for (name, _) in names_of(&table) {
                    names.remove_mut(name);
                }
                self.forget_unused_names(table.schema.0);
            }
        }
        if let Some(object) = self.object(ObjectId(id)).cloned() {
            self.objects.remove_mut(&object.id());
            let names = self.names_in(object.head().schema.0);
            match object.space() {
                Space::Relations => {
                    names.relations.remove_mut(&object.head().name);
                }
                Space::Types => {
                    names.types.remove_mut(&object.head().name);
                }
                Space::Routines => {
                    if let Some(same) = names.routines.get_mut(&object.head().name) {
                        same.retain(|other| *other != object.id());
                        if same.is_empty() {
                            names.routines.remove_mut(&object.head().name);
                        }
                    }
                }
                Space::EventTriggers => {
                    self.event_triggers.remove(&object.id());
                }
                Space::Publications => {
                    self.publications.remove(&object.id());
                }
                Space::Statistics | Space::TextSearch(_) | Space::Collations => {}
                Space::Operators | Space::Casts => {
                    self.operators_and_casts.remove(&object.id());
                }
            }
            self.forget_unused_names(object.head().schema.0);
        }
    }
}

/// The names of a table and its indexes.
fn names_of(table: &TableDesc) -> impl Iterator<Item = (&str, Named)> {
    let indexes = table.all_indexes().filter(|i| table.is_named(i));
    let indexes = indexes.map(|i| (i.name.as_str(), Named::Index(table.id, i.id)));
    std::iter::once((table.name.as_str(), Named::Table(table.id))).chain(indexes)
}
