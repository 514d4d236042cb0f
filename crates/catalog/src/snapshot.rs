//! The catalog at one timestamp.
//!
//! Immutable and shared: a statement that was planned on a snapshot keeps it by reference, whatever happens to the
//! catalog meanwhile. Names are folded by the parser; look-ups here are exact.
//!
//! What grows with the number of tables lies in persistent maps. The next snapshot shares them with this one, so that a
//! change costs what it changes.

use crate::object::{CastDesc, EventTriggerDesc, OperatorDesc};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use meridian_types::{Timestamp, Version};
use rpds::{HashTrieMapSync, RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::descriptor::{DatabaseDesc, IndexDesc, SchemaDesc, TableDesc, TableRef};
use crate::directory::{self, Directory};
use crate::ids::{ColumnId, DatabaseId, IndexId, ObjectId, SchemaId, TableId};
use crate::notes::Part;
use crate::object::{Object, PublicationDesc, RoutineDesc, SequenceDesc, Space};
use crate::references::{Bond, Reference, Users};
use crate::role::{RoleId, Roles};
use crate::statistics::TableStatistics;
use crate::store::{Changes, Descriptor};
use crate::types::{Types, has_user_type, names_user_type};
use crate::virtual_table::VirtualTable;

/// What a name of the relations' name space means.
#[derive(Clone, Debug)]
pub enum Relation {
    /// A table with storage.
    Table(TableRef),
    /// A table without.
    Virtual(Arc<VirtualTable>),
    /// An index.
    Index(TableRef, IndexId),
    /// A view or a sequence.
    Object(Object),
}

/// A name within a schema.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Named {
    Table(TableId),
    Index(TableId, IndexId),
    Object(ObjectId),
}

/// The names of a schema. A snapshot shares them with the one that it was made of, unless they have changed.
#[derive(Clone, Debug, Default)]
struct Names {
    relations: HashTrieMapSync<String, Named>,
    types: HashTrieMapSync<String, ObjectId>,
    /// Those of one name, by id.
    routines: HashTrieMapSync<String, Vec<ObjectId>>,
}

/// The names of one schema's relations, apart from their snapshot.
#[derive(Clone, Debug, Default)]
pub struct RelationNames(HashTrieMapSync<String, Named>);

impl RelationNames {
    /// `true` if a table, an index, a view or a sequence has the name.
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }
}

/// The catalog at one timestamp: immutable and shared.
#[derive(Clone, Debug, Default)]
pub struct CatalogSnapshot {
    version: u64,
    plans_version: u64,
    read_at: Timestamp,
    logs_changes: bool,
    cluster: Version,
    databases: BTreeMap<DatabaseId, Arc<DatabaseDesc>>,
    schemas: BTreeMap<SchemaId, Arc<SchemaDesc>>,
    tables: RedBlackTreeMapSync<TableId, TableRef>,
    /// Parents with the tables interleaved in them, dropped ones included: each read of a table asks for them.
    interleaved: RedBlackTreeSetSync<(TableId, TableId)>,
    /// The tables that have a scaffold.
    pub(crate) scaffolded: BTreeSet<TableId>,
    objects: RedBlackTreeMapSync<ObjectId, Object>,
    /// The ids of event triggers, which each schema change asks for.
    event_triggers: BTreeSet<ObjectId>,
    /// Those that are publications: each write asks for them.
    publications: BTreeSet<ObjectId>,
    /// Those that are operators or casts: expressions ask for them, and most catalogs have none.
    operators_and_casts: BTreeSet<ObjectId>,
    /// What users' types are. Wherever a table or a view names one, it is one of these.
    types: Types,
    names: HashMap<SchemaId, Arc<Names>>,
    pub(crate) directory: Directory,
    statistics: HashTrieMapSync<TableId, Arc<TableStatistics>>,
    roles: Arc<Roles>,
    /// `Some` in the catalog of a read of the past.
    present: Option<Arc<CatalogSnapshot>>,
    /// Who needs whom, once that was asked.
    users: OnceLock<Users>,
    /// The changes of the last versions, in a snapshot that was read from the store.
    pub(crate) recent: Option<Arc<Changes>>,
    /// Values that the planner has derived from the descriptors.
    pub derived: crate::derived::Derived,
}

/// The schemas that every database has and nobody can change.
pub const VIRTUAL_SCHEMAS: &[(&str, u32)] =
    &[("pg_catalog", 11), ("information_schema", 13_000), ("meridian", 13_001)];

impl CatalogSnapshot {
    /// A snapshot of the given descriptors. Dropped tables may be among them.
    pub fn new(
        version: u64,
        read_at: Timestamp,
        databases: impl IntoIterator<Item = DatabaseDesc>,
        schemas: impl IntoIterator<Item = SchemaDesc>,
        tables: impl IntoIterator<Item = TableDesc>,
    ) -> Self {
        let databases = databases.into_iter().map(Descriptor::Database);
        let schemas = schemas.into_iter().map(Descriptor::Schema);
        let tables = tables.into_iter().map(|table| Descriptor::Table(Box::new(table)));
        Self::of(version, read_at, databases.chain(schemas).chain(tables))
    }

    /// A snapshot of descriptors.
    pub(crate) fn of(
        version: u64,
        read_at: Timestamp,
        descriptors: impl IntoIterator<Item = Descriptor>,
    ) -> Self {
        let mut snapshot =
            CatalogSnapshot { version, plans_version: version, read_at, ..CatalogSnapshot::default() };
        for descriptor in descriptors {
            snapshot.put(descriptor);
        }
        snapshot.resolve_types(None);
        snapshot
    }

    /// The snapshot of a later version, in which these descriptors are others, or gone, with their statistics.
    pub(crate) fn changed(
        &self,
        version: u64,
        read_at: Timestamp,
        next: Vec<(u32, Option<Descriptor>, Option<Arc<TableStatistics>>)>,
    ) -> Self {
        let keeps_plans = next.iter().all(|(id, descriptor, statistics)| {
            self.keeps_plans_with(TableId(*id), descriptor.as_ref(), statistics.as_deref())
        });
        let plans_version = if keeps_plans { self.plans_version } else { version };
        let mut snapshot = CatalogSnapshot {
            version,
            plans_version,
            read_at,
            users: OnceLock::new(),
            recent: None,
            ..self.clone()
        };
        let ids: Vec<u32> = next.iter().map(|(id, ..)| *id).collect();
        let changes_types = snapshot.has_type_among(&ids);
        // One may have a name that another has given up.
        for (id, ..) in &next {
            snapshot.remove(*id);
        }
        for (id, descriptor, statistics) in next {
            if let Some(descriptor) = descriptor {
                snapshot.put(descriptor);
            }
            if let Some(statistics) = statistics {
                snapshot.statistics.insert_mut(TableId(id), statistics);
            }
        }
        // A type that has changed is another one in all tables; else only new descriptors name types that are not known yet.
        if !changes_types && snapshot.has_type_among(&ids) {
            snapshot.types = self.types.with_those_of(&snapshot, &ids);
        }
        snapshot.resolve_types((!changes_types).then_some(&*ids));
        if !changes_types {
            // Kept here, or each draft and each temporary table over this snapshot would collect them again.
            let users = self.users.get_or_init(|| Users::of(self));
            snapshot.users = users.changed(self, &snapshot, &ids).into();
        }
        snapshot
    }

    /// Whether plans stay as they are when this table becomes what it says: only its statistics have changed, and not much.
    fn keeps_plans_with(
        &self,
        id: TableId,
        next: Option<&Descriptor>,
        statistics: Option<&TableStatistics>,
    ) -> bool {
        let (Some(Descriptor::Table(next)), Some(known)) = (next, self.table(id)) else {
            return next.is_none() && self.dropped_table(id).is_some();
        };
        let is_like = match (self.statistics(id), statistics) {
            (Some(known), Some(next)) => known.are_like(next),
            (None, None) => true,
            _ => false,
        };
        known.version == next.version && next.dropped_at.is_none() && is_like
    }

    /// Whether the types have to be made anew for these descriptors: one is a type, or the schema of one, whose name is a part of
    /// the type's; or one is a relation whose row type a signature names, or names such a type for the first time.
    fn has_type_among(&self, ids: &[u32]) -> bool {
        let is_type = |id: u32| matches!(self.object(ObjectId(id)), Some(Object::Type(_)));
        let has_types = |id: u32| self.names.get(&SchemaId(id)).is_some_and(|names| !names.types.is_empty());
        let names_new = |o: &Object| o.signature_types().into_iter().any(|oid| self.types.get(oid).is_none());
        let stores_new =
            |t: &TableRef| crate::types::column_types(t).any(|oid| self.types.get(oid).is_none());
        ids.iter()
            .any(|id| is_type(*id) || has_types(*id) || self.table(TableId(*id)).is_some_and(stores_new))
            || ids
                .iter()
                .any(|id| self.types.get(*id).is_some() || self.object(ObjectId(*id)).is_some_and(names_new))
    }

    /// Makes users' types those of this snapshot: in some descriptors, or in all of them, since the types have changed.
    fn resolve_types(&mut self, among: Option<&[u32]>) {
        let types = if among.is_some() { self.types.clone() } else { Types::of(self) };
        let all = || self.tables.keys().map(|id| id.0).chain(self.objects.keys().map(|id| id.0)).collect();
        for id in among.map_or_else(all, <[u32]>::to_vec) {
            // `get_mut` copies the path to an entry, so it comes after the look at whether there is anything to do.
            if self.tables.get(&TableId(id)).is_some_and(|table| has_user_type(table)) {
                let table = self.tables.get_mut(&TableId(id)).expect("it was just seen");
                types.resolve_table(Arc::make_mut(table));
            }
            if self.object(ObjectId(id)).is_some_and(names_user_type) {
                types.resolve_object(self.objects.get_mut(&ObjectId(id)).expect("it was just seen"));
            }
        }
        self.types = types;
    }

    /// The user's type or the row type of a relation with this oid, or the array over one.
    pub fn user_type(&self, oid: u32) -> Option<meridian_datum::DataType> {
        self.types.get(oid).cloned().or_else(|| crate::row_type::by_oid(self, oid))
    }

    fn names_in(&mut self, schema: SchemaId) -> &mut Names {
        Arc::make_mut(self.names.entry(schema).or_default())
    }

    fn put(&mut self, descriptor: Descriptor) {
        match descriptor {
            Descriptor::Database(d) => drop(self.databases.insert(d.id, Arc::new(d))),
            Descriptor::Schema(s) => drop(self.schemas.insert(s.id, Arc::new(s))),
            Descriptor::Table(t) => {
                t.assert_invariants();
                if t.dropped_at.is_none() {
                    self.directory.insert(t.id.0, directory::of_table(&t));
                    let names = &mut self.names_in(t.schema).relations;
                    names_of(&t).for_each(|(name, named)| names.insert_mut(name.to_owned(), named));
                }
                if let Some(interleave) = t.interleave {
                    self.interleaved.insert_mut((interleave.parent, t.id));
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
                let names = self.names_in(head.schema);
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
                self.directory.insert(o.id().0, directory::of_object(&o));
                self.objects.insert_mut(o.id(), o);
            }
        }
    }

    fn remove(&mut self, id: u32) {
        self.databases.remove(&DatabaseId(id));
        self.schemas.remove(&SchemaId(id));
        self.statistics.remove_mut(&TableId(id));
        if let Some(table) = self.tables.get(&TableId(id)).cloned() {
            self.tables.remove_mut(&table.id);
            self.scaffolded.remove(&table.id);
            if let Some(interleave) = table.interleave {
                self.interleaved.remove_mut(&(interleave.parent, table.id));
            }
            if table.dropped_at.is_none() {
                self.directory.remove(id, directory::of_table(&table));
                let names = &mut self.names_in(table.schema).relations;
                for (name, _) in names_of(&table) {
                    names.remove_mut(name);
                }
            }
        }
        if let Some(object) = self.object(ObjectId(id)).cloned() {
            self.objects.remove_mut(&object.id());
            self.directory.remove(id, directory::of_object(&object));
            let names = self.names_in(object.head().schema);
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
        }
    }

    /// The same snapshot with statistics.
    pub fn with_statistics(
        mut self,
        statistics: impl IntoIterator<Item = (TableId, TableStatistics)>,
    ) -> Self {
        self.statistics = statistics.into_iter().map(|(id, found)| (id, Arc::new(found))).collect();
        self
    }

    /// The same snapshot with other roles.
    pub(crate) fn with_roles(self, roles: Roles) -> Self {
        CatalogSnapshot { roles: Arc::new(roles), plans_version: self.version, ..self }
    }

    /// This catalog for a read of the past. Rights that lie in rows are looked up in `present`.
    #[must_use]
    pub fn seen_from(&self, present: Arc<CatalogSnapshot>) -> Self {
        assert!(present.present.is_none(), "the present has no later present");
        CatalogSnapshot { present: Some(present), ..self.clone() }
    }

    /// The newest catalog, if this one serves a read of the past.
    pub fn present(&self) -> Option<&Arc<CatalogSnapshot>> {
        self.present.as_ref()
    }

    /// The roles.
    pub fn roles(&self) -> &Roles {
        &self.roles
    }

    /// The roles, to be kept without the rest.
    pub fn shared_roles(&self) -> &Arc<Roles> {
        &self.roles
    }

    /// Counts changes of the catalog; equal versions mean equal contents.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The version since which nothing has changed that plans are made from, but for statistics that are much as they were.
    pub fn plans_version(&self) -> u64 {
        self.plans_version
    }

    /// The timestamp at which it was read.
    pub fn read_at(&self) -> Timestamp {
        self.read_at
    }

    /// All databases in order of id.
    pub fn databases(&self) -> impl Iterator<Item = &Arc<DatabaseDesc>> {
        self.databases.values()
    }

    /// All schemas with storage, of all databases, in order of id.
    pub fn schemas(&self) -> impl Iterator<Item = &Arc<SchemaDesc>> {
        self.schemas.values()
    }

    /// All tables that are not dropped, of all databases, in order of id.
    pub fn tables(&self) -> impl Iterator<Item = &TableRef> {
        self.tables.values().filter(|t| t.dropped_at.is_none())
    }

    /// The ids of the tables and other objects from `first` on.
    pub(crate) fn ids_from(&self, first: u32) -> impl Iterator<Item = ObjectId> {
        let tables = self.tables.range(TableId(first)..).map(|(id, _)| ObjectId::from(*id));
        tables.chain(self.objects.range(ObjectId(first)..).map(|(id, _)| *id))
    }

    /// Tables that wait for their rows to be removed.
    pub fn dropped_tables(&self) -> impl Iterator<Item = &TableRef> {
        self.tables.values().filter(|t| t.dropped_at.is_some())
    }

    /// A database by name.
    pub fn database(&self, name: &str) -> Option<&Arc<DatabaseDesc>> {
        self.databases.values().find(|d| d.name == name)
    }

    /// A database by id.
    pub fn database_by_id(&self, id: DatabaseId) -> Option<&Arc<DatabaseDesc>> {
        self.databases.get(&id)
    }

    /// A schema by name.
    pub fn schema(&self, database: DatabaseId, name: &str) -> Option<&Arc<SchemaDesc>> {
        self.schemas.values().find(|s| s.database == database && s.name == name)
    }

    /// A schema by id.
    pub fn schema_by_id(&self, id: SchemaId) -> Option<&Arc<SchemaDesc>> {
        self.schemas.get(&id)
    }

    /// A table by id, unless it was dropped.
    pub fn table(&self, id: TableId) -> Option<&TableRef> {
        self.tables.get(&id).filter(|t| t.dropped_at.is_none())
    }

    /// A table that is dropped and whose rows are not removed yet.
    pub fn dropped_table(&self, id: TableId) -> Option<&TableRef> {
        self.tables.get(&id).filter(|t| t.dropped_at.is_some())
    }

    /// The name of a table's schema.
    pub fn schema_name(&self, table: &TableDesc) -> &str {
        self.schemas.get(&table.schema).map_or("public", |s| s.name.as_str())
    }

    /// The tables interleaved in a table, in order of id.
    pub fn children(&self, parent: TableId) -> impl Iterator<Item = &TableRef> {
        self.interleaved_in(parent).filter_map(|child| self.table(child))
    }

    /// `true` if rows of other tables may lie among a table's own. Those of a dropped child do until a job has removed them.
    pub fn has_rows_of_children(&self, parent: TableId) -> bool {
        self.interleaved_in(parent).next().is_some()
    }

    fn interleaved_in(&self, parent: TableId) -> impl Iterator<Item = TableId> {
        // Most catalogs have none, and a range of the tree allocates.
        let pairs = (parent, TableId(0))..=(parent, TableId(u32::MAX));
        let found = (!self.interleaved.is_empty()).then(|| self.interleaved.range(pairs));
        found.into_iter().flatten().map(|(_, child)| *child)
    }

    /// What is known of a table's contents.
    pub fn statistics(&self, table: TableId) -> Option<&TableStatistics> {
        self.stored_statistics(table).filter(|known| known.rows >= 0.0)
    }

    /// The same even if the number of rows is unknown, without which plans have no use for them.
    pub fn stored_statistics(&self, table: TableId) -> Option<&TableStatistics> {
        self.statistics.get(&table).map(|known| &**known)
    }

    pub(crate) fn shared_statistics(&self, table: TableId) -> Option<Arc<TableStatistics>> {
        self.statistics.get(&table).cloned()
    }

    /// All views, sequences and the like, of all databases, in order of id.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.objects.values()
    }

    /// One of them by id.
    pub fn object(&self, id: ObjectId) -> Option<&Object> {
        self.objects.get(&id)
    }

    pub(crate) fn with_gates(self, logs_changes: bool, cluster: Version) -> Self {
        CatalogSnapshot { logs_changes, cluster, ..self }
    }

    pub(crate) fn cluster(&self) -> Version {
        self.cluster
    }

    /// See [`CatalogVersion::logs_changes`](crate::CatalogVersion::logs_changes).
    pub fn logs_changes(&self) -> bool {
        self.logs_changes
    }

    /// Whether the gate was open when this version of the catalog was made.
    pub fn has(&self, gate: meridian_types::Gate) -> bool {
        use meridian_types::Gate::{ChangeLog, Versions};
        gate.version() <= self.cluster.max(if self.logs_changes { ChangeLog } else { Versions }.version())
    }

    /// Whether there are publications, in whatever database.
    pub fn has_publications(&self) -> bool {
        !self.publications.is_empty()
    }

    /// The publications of a database, in order of id.
    pub fn publications(&self, database: DatabaseId) -> impl Iterator<Item = &Arc<PublicationDesc>> {
        let publications = self.publications.iter().filter_map(move |id| match self.object(*id)? {
            Object::Publication(publication) => Some(publication),
            _ => None,
        });
        publications.filter(move |p| p.database() == database)
    }

    /// One of them by name.
    pub fn publication(&self, database: DatabaseId, name: &str) -> Option<&Arc<PublicationDesc>> {
        self.publications(database).find(|p| p.head.name == name)
    }

    /// The event triggers of a database, in order of id.
    pub fn event_triggers(&self, database: &str) -> impl Iterator<Item = &Arc<EventTriggerDesc>> + use<'_> {
        let database = self.database(database).map(|d| d.id);
        self.event_triggers.iter().filter_map(move |id| match self.object(*id)? {
            Object::EventTrigger(trigger) if Some(trigger.database()) == database => Some(trigger),
            _ => None,
        })
    }

    /// The database that an object lies in.
    pub fn database_of(&self, object: &Object) -> Option<DatabaseId> {
        object.database().or_else(|| self.schema_by_id(object.head().schema).map(|s| s.database))
    }

    /// Users' operators, of all databases.
    pub fn operators(&self) -> impl Iterator<Item = &Arc<OperatorDesc>> {
        self.operators_and_casts.iter().filter_map(|id| match self.object(*id)? {
            Object::Operator(operator) => Some(operator),
            _ => None,
        })
    }

    /// Users' casts, of all databases.
    pub fn casts(&self) -> impl Iterator<Item = &Arc<CastDesc>> {
        self.operators_and_casts.iter().filter_map(|id| match self.object(*id)? {
            Object::Cast(cast) => Some(cast),
            _ => None,
        })
    }

    /// The name of a column of a table or a view.
    pub fn column_name(&self, id: ObjectId, column: ColumnId) -> Option<&str> {
        match self.object(id) {
            Some(Object::View(view)) => {
                return view.columns.get((column.0 as usize).checked_sub(1)?).map(|c| c.name.as_str());
            }
            Some(_) => return self.row_columns(id).into_iter().find(|c| c.0 == column).map(|c| c.1),
            None => {}
        }
        let table = self.table(TableId(id.0))?;
        table.columns.iter().find(|c| c.id == column).map(|c| c.name.as_str())
    }

    /// A sequence by id.
    pub fn sequence(&self, id: ObjectId) -> Option<&Arc<SequenceDesc>> {
        match self.object(id)? {
            Object::Sequence(sequence) => Some(sequence),
            _ => None,
        }
    }

    /// The sequences that go with a column, or belong to it.
    pub fn sequences_of(&self, table: TableId, column: ColumnId) -> impl Iterator<Item = &Arc<SequenceDesc>> {
        let own = move |r: &&Reference| r.to.1 == Part::Column(column) && r.bond != Bond::Normal;
        self.users(table.into()).iter().filter(own).filter_map(|r| self.sequence(r.from.0))
    }

    /// What needs an object, or a part of it.
    pub fn users(&self, of: ObjectId) -> &[Reference] {
        self.users.get_or_init(|| Users::of(self)).get(of)
    }

    /// Whether plans that were made with an object on another snapshot are good on this one, as far as it is concerned.
    pub fn means_the_same(&self, other: &CatalogSnapshot, id: ObjectId) -> bool {
        match (self.object(id), other.object(id)) {
            (Some(object), Some(other)) => object.means_the_same(other),
            (None, None) if self.roles.get(RoleId(id.0)).or(other.roles.get(RoleId(id.0))).is_some() => {
                Arc::ptr_eq(&self.roles, &other.roles) || self.roles.mean_the_same(&other.roles, id)
            }
            (None, None) => {
                let table = TableId(id.0);
                let meaning = |s: &CatalogSnapshot, id| s.table(id).map(|t| t.meaning());
                let children = |s: &CatalogSnapshot| -> Vec<(TableId, u64)> {
                    s.children(table).map(|t| (t.id, t.meaning())).collect()
                };
                meaning(self, table) == meaning(other, table)
                    && children(self) == children(other)
                    && self.logs_the_same(other, table)
                    && self.table(table).is_none_or(|table| self.has_same_row_regions(other, table))
            }
            _ => false,
        }
    }

    /// The functions and procedures of a name in one schema.
    pub fn routines_in<'s>(
        &'s self,
        schema: SchemaId,
        name: &str,
    ) -> impl Iterator<Item = &'s Arc<RoutineDesc>> + use<'s> {
        let ids = self.names.get(&schema).and_then(|names| names.routines.get(name));
        ids.into_iter().flatten().filter_map(|id| match self.object(*id)? {
            Object::Routine(routine) => Some(routine),
            _ => None,
        })
    }

    /// A type in one schema.
    pub fn type_in(&self, schema: SchemaId, name: &str) -> Option<&Object> {
        self.object(*self.names.get(&schema)?.types.get(name)?)
    }

    /// The names of a schema's relations. Nothing is copied.
    pub fn relation_names(&self, schema: SchemaId) -> RelationNames {
        self.names.get(&schema).map(|names| RelationNames(names.relations.clone())).unwrap_or_default()
    }

    /// A relation in one schema.
    pub fn relation_in(&self, schema: SchemaId, name: &str) -> Option<Relation> {
        let named = *self.names.get(&schema)?.relations.get(name)?;
        Some(match named {
            Named::Object(id) => Relation::Object(self.objects.get(&id)?.clone()),
            Named::Table(id) => Relation::Table(self.tables.get(&id)?.clone()),
            Named::Index(id, index) => Relation::Index(self.tables.get(&id)?.clone(), index),
        })
    }

    /// The index with this oid and its table.
    pub fn index_by_oid(&self, oid: u32) -> Option<(&TableRef, &IndexDesc)> {
        self.tables_with(oid).find_map(|t| t.all_indexes().find(|i| i.oid == oid).map(|i| (t, i)))
    }
}

/// The names of a table and its indexes.
fn names_of(table: &TableDesc) -> impl Iterator<Item = (&str, Named)> {
    let indexes = table.all_indexes().filter(|i| table.is_named(i));
    let indexes = indexes.map(|i| (i.name.as_str(), Named::Index(table.id, i.id)));
    std::iter::once((table.name.as_str(), Named::Table(table.id))).chain(indexes)
}
