//! The catalog at one timestamp.
//!
//! Immutable and shared: a statement that was planned on a snapshot keeps it by reference, whatever happens to the
//! catalog meanwhile. Names are folded by the parser; look-ups here are exact.
//!
//! What grows with the number of tables lies in persistent maps. The next snapshot shares them with this one, so that a
//! change costs what it changes. Each reader notes its [`Topic`], so that plans outlive other changes.

mod change;
mod groups;
mod labels;
mod reads;
mod sighted;
mod supposed;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use meridian_datum::commit_timestamp;
use meridian_types::{Gate, Timestamp, Version};
use rpds::{HashTrieMapSync, RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::descriptor::{DatabaseDesc, IndexDesc, SchemaDesc, TableDesc, TableRef};
use crate::directory::Directory;
use crate::ids::{ColumnId, DatabaseId, IndexId, ObjectId, SchemaId, TableId};
use crate::notes::Part;
use crate::object::{
    CastDesc, EventTriggerDesc, Object, OperatorDesc, PublicationDesc, RoutineDesc, SequenceDesc,
};
use crate::references::{Bond, Reference, Users};
use crate::role::{RoleId, Roles};
use crate::stamps::{Stamp, Stamps};
use crate::statistics::TableStatistics;
use crate::store::{Changes, Descriptor};
use crate::types::Types;
use crate::virtual_table::VirtualTable;
pub use reads::CatalogReads;
pub(crate) use reads::{Topic, count_visit};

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

/// The names within a schema or a database.
#[derive(Clone, Debug, Default)]
struct Names {
    schemas: RedBlackTreeMapSync<String, Arc<SchemaDesc>>,
    relations: HashTrieMapSync<String, Named>,
    types: HashTrieMapSync<String, ObjectId>,
    /// Those of one name, by id.
    routines: HashTrieMapSync<String, Vec<ObjectId>>,
}

/// Looks a name up. Earlier releases stored some names uncut, and statements can only give their beginning.
fn named<'n, T>(names: &'n HashTrieMapSync<String, T>, name: &str) -> Option<&'n T> {
    let found = names.get(name);
    if found.is_some() || name.len() + size_of::<char>() <= crate::objects::NAME_BYTES_MAX {
        return found;
    }
    let longer = names.iter().filter(|(own, _)| crate::truncated(own) == name);
    longer.min_by_key(|(own, _)| *own).map(|(_, value)| value)
}

impl Names {
    fn is_empty(&self) -> bool {
        self.schemas.is_empty()
            && self.relations.is_empty()
            && self.types.is_empty()
            && self.routines.is_empty()
    }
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
    databases: RedBlackTreeMapSync<DatabaseId, Arc<DatabaseDesc>>,
    database_names: RedBlackTreeMapSync<String, Arc<DatabaseDesc>>,
    /// The databases with regions. Each transaction lists them, and listing a persistent map allocates.
    regional: Arc<BTreeMap<DatabaseId, Arc<DatabaseDesc>>>,
    schemas: RedBlackTreeMapSync<SchemaId, Arc<SchemaDesc>>,
    tables: RedBlackTreeMapSync<TableId, TableRef>,
    /// Parents with the tables interleaved in them, dropped ones included: each read of a table asks for them.
    interleaved: RedBlackTreeSetSync<(TableId, TableId)>,
    /// The tables that have a scaffold.
    scaffolded: BTreeSet<TableId>,
    /// The tables whose indexes or generated columns call users' functions.
    calling: RedBlackTreeSetSync<TableId>,
    objects: RedBlackTreeMapSync<ObjectId, Object>,
    /// The ids of event triggers, which each schema change asks for.
    event_triggers: BTreeSet<ObjectId>,
    /// Those that are publications: each write asks for them.
    publications: BTreeSet<ObjectId>,
    /// For each database that logs all of its tables, the publication that stands for this.
    whole_logs: BTreeMap<DatabaseId, Arc<PublicationDesc>>,
    /// Those that are operators or casts: expressions ask for them, and most catalogs have none.
    operators_and_casts: BTreeSet<ObjectId>,
    /// What users' types are. Wherever a table or a view names one, it is one of these.
    types: Types,
    names: RedBlackTreeMapSync<u32, Names>,
    directory: Directory,
    groups: RedBlackTreeSetSync<(groups::Group, u32)>,
    statistics: HashTrieMapSync<TableId, Arc<TableStatistics>>,
    /// The statistics at a table's last renewal of plans, if newer ones were too alike for that. So small steps add up.
    planned_with: HashTrieMapSync<TableId, Arc<TableStatistics>>,
    /// The last change of each descriptor, by id.
    revisions: Stamps,
    /// The last change of each topic's slot that concerned plans.
    topics: Stamps,
    /// The last change that concerned all plans.
    origin: Stamp,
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

    /// The user's type or the row type of a relation with this oid, or the array over one.
    pub fn user_type(&self, oid: u32) -> Option<meridian_datum::DataType> {
        self.note(Topic::Entry(oid));
        let known = self.types.get(oid).cloned().or_else(|| commit_timestamp::type_with(oid));
        known.or_else(|| crate::row_type::by_oid(self, oid))
    }

    /// `false` if no descriptor of any database names the type `spanner.commit_timestamp`.
    pub fn may_have_commit_timestamps(&self) -> bool {
        self.types.get(commit_timestamp::OID).or(self.types.get(commit_timestamp::ARRAY_OID)).is_some()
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
        CatalogSnapshot { roles: Arc::new(roles), plans_version: self.version, origin: Stamp::next(), ..self }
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
        self.note(Topic::Origin);
        &self.roles
    }

    /// The roles, to be kept without the rest.
    pub fn shared_roles(&self) -> &Arc<Roles> {
        self.note(Topic::Origin);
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
        self.listed(self.databases.values())
    }

    /// The databases that have regions, in order of id.
    pub fn regional_databases(&self) -> impl Iterator<Item = &Arc<DatabaseDesc>> {
        self.note(Topic::RegionalDatabases);
        self.regional.values()
    }

    /// The number of tables and other objects, for estimates of costs.
    pub fn size(&self) -> usize {
        self.tables.size() + self.objects.size()
    }

    /// The number of tables, dropped ones included, for estimates of costs.
    pub fn table_count(&self) -> usize {
        self.tables.size()
    }

    /// The ids whose descriptors or statistics may differ in `other`, ascending. They are all ids unless both snapshots
    /// stem from one load of the catalog.
    pub fn changed_since(&self, other: &CatalogSnapshot) -> Vec<u32> {
        self.note(Topic::Everything);
        self.revisions.differing(&other.revisions)
    }

    /// The ids of all descriptors that may hold an entry of the directory, ascending.
    pub fn holders(&self, entry: u32) -> impl Iterator<Item = u32> {
        self.note(Topic::Entry(entry));
        self.directory.holders(entry)
    }

    /// The tables that have a scaffold, in order of id.
    pub fn scaffolded(&self) -> impl Iterator<Item = &TableRef> {
        self.note(Topic::Scaffolds);
        self.scaffolded.iter().filter_map(|id| self.table(*id))
    }

    /// The tables whose indexes or generated columns call users' functions, in order of id.
    pub fn tables_that_call(&self) -> impl Iterator<Item = &TableRef> {
        self.note(Topic::Everything);
        self.calling.iter().filter_map(|id| self.table(*id))
    }

    /// All schemas with storage, of all databases, in order of id.
    pub fn schemas(&self) -> impl Iterator<Item = &Arc<SchemaDesc>> {
        self.listed(self.schemas.values())
    }

    /// All tables that are not dropped, of all databases, in order of id.
    pub fn tables(&self) -> impl Iterator<Item = &TableRef> {
        self.listed(self.tables.values()).filter(|t| t.dropped_at.is_none())
    }

    /// The ids of the tables and other objects from `first` on.
    pub(crate) fn ids_from(&self, first: u32) -> impl Iterator<Item = ObjectId> {
        self.note(Topic::Everything);
        let tables = self.tables.range(TableId(first)..).map(|(id, _)| ObjectId::from(*id));
        tables.chain(self.objects.range(ObjectId(first)..).map(|(id, _)| *id))
    }

    /// Tables that wait for their rows to be removed.
    pub fn dropped_tables(&self) -> impl Iterator<Item = &TableRef> {
        self.listed(self.tables.values()).filter(|t| t.dropped_at.is_some())
    }

    /// A database by name.
    pub fn database(&self, name: &str) -> Option<&Arc<DatabaseDesc>> {
        self.note(Topic::Name(0, name));
        self.database_names.get(name)
    }

    /// The name of the database that a statement's identifier stands for. It is longer if release 0.5 has stored it uncut.
    pub fn whole_database_name<'n>(&'n self, word: &'n str) -> &'n str {
        crate::names::whole_name(word, self.database_names.keys())
    }

    /// A database by id.
    pub fn database_by_id(&self, id: DatabaseId) -> Option<&Arc<DatabaseDesc>> {
        self.note(Topic::Entry(id.0));
        self.databases.get(&id)
    }

    /// A schema by name.
    pub fn schema(&self, database: DatabaseId, name: &str) -> Option<&Arc<SchemaDesc>> {
        self.note(Topic::Name(database.0, name));
        self.names.get(&database.0)?.schemas.get(name)
    }

    /// A schema by id.
    pub fn schema_by_id(&self, id: SchemaId) -> Option<&Arc<SchemaDesc>> {
        self.note(Topic::Entry(id.0));
        self.schemas.get(&id)
    }

    /// A table by id, unless it was dropped.
    pub fn table(&self, id: TableId) -> Option<&TableRef> {
        self.note(Topic::Entry(id.0));
        self.tables.get(&id).filter(|t| t.dropped_at.is_none())
    }

    /// A table that is dropped and whose rows are not removed yet.
    pub fn dropped_table(&self, id: TableId) -> Option<&TableRef> {
        self.note(Topic::Entry(id.0));
        self.tables.get(&id).filter(|t| t.dropped_at.is_some())
    }

    /// The name of a table's schema.
    pub fn schema_name(&self, table: &TableDesc) -> &str {
        self.schema_by_id(table.schema).map_or("public", |s| s.name.as_str())
    }

    /// The tables interleaved in a table, in order of id.
    pub fn children(&self, parent: TableId) -> impl Iterator<Item = &TableRef> {
        self.interleaved_in(parent).filter_map(|child| self.table(child))
    }

    /// `true` if rows of other tables may lie among a table's own. Those of a dropped child do until a job has removed
    /// them, and a storage that a child has left counts for good.
    pub fn has_rows_of_children(&self, parent: &TableDesc) -> bool {
        // A block's rewrite reads the old storage under a catalog that has the new one already.
        parent.notes.nested_storage == Some(parent.storage) || self.interleaved_in(parent.id).next().is_some()
    }

    fn interleaved_in(&self, parent: TableId) -> impl Iterator<Item = TableId> {
        self.note(Topic::Users(parent.0));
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
        self.note(Topic::Entry(table.0));
        self.statistics.get(&table).map(|known| &**known)
    }

    pub(crate) fn shared_statistics(&self, table: TableId) -> Option<Arc<TableStatistics>> {
        self.note(Topic::Entry(table.0));
        self.statistics.get(&table).cloned()
    }

    /// All views, sequences and the like, of all databases, in order of id.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.listed(self.objects.values())
    }

    /// One of them by id.
    pub fn object(&self, id: ObjectId) -> Option<&Object> {
        self.note(Topic::Entry(id.0));
        self.objects.get(&id)
    }

    pub(crate) fn with_gates(self, logs_changes: bool, cluster: Version) -> Self {
        CatalogSnapshot { logs_changes, cluster, ..self }
    }

    pub(crate) fn cluster(&self) -> Version {
        self.note(Topic::Origin);
        self.cluster
    }

    /// See [`CatalogVersion::logs_changes`](crate::CatalogVersion::logs_changes).
    pub fn logs_changes(&self) -> bool {
        self.note(Topic::Origin);
        self.logs_changes
    }

    /// Whether the gate was open when this version of the catalog was made.
    pub fn has(&self, gate: Gate) -> bool {
        use Gate::{ChangeLog, Versions};
        gate.version() <= self.cluster().max(if self.logs_changes { ChangeLog } else { Versions }.version())
    }

    /// Whether there are [logged publications](Self::logged_publications), in whatever database.
    pub fn has_publications(&self) -> bool {
        self.note(Topic::Publications);
        !self.publications.is_empty() || !self.whole_logs.is_empty()
    }

    /// The publications for which a database logs changes: its own, and [`crate::WHOLE_LOG`].
    pub fn logged_publications(&self, database: DatabaseId) -> impl Iterator<Item = &Arc<PublicationDesc>> {
        self.publications(database).chain(self.whole_logs.get(&database))
    }

    /// `true` if a database logs changes for subscribers.
    pub fn is_logged(&self, database: DatabaseId) -> bool {
        self.logs_changes() && self.logged_publications(database).next().is_some()
    }

    /// The publications of a database, in order of id.
    pub fn publications(&self, database: DatabaseId) -> impl Iterator<Item = &Arc<PublicationDesc>> {
        self.note(Topic::Publications);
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
        self.note(Topic::EventTriggers);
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
        self.note(Topic::OperatorsAndCasts);
        self.operators_and_casts.iter().filter_map(|id| match self.object(*id)? {
            Object::Operator(operator) => Some(operator),
            _ => None,
        })
    }

    /// Users' casts, of all databases.
    pub fn casts(&self) -> impl Iterator<Item = &Arc<CastDesc>> {
        self.note(Topic::OperatorsAndCasts);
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

    /// `true` if a sequence is listed as unlogged. One that has no word of its own on that is like the table that owns it.
    pub fn is_unlogged(&self, sequence: &SequenceDesc) -> bool {
        let key = (Part::Whole, crate::Hint::Unlogged);
        let owner = sequence.owned_by.and_then(|(table, ..)| self.table(table));
        match sequence.head.notes.hints.get(&key) {
            Some(letter) => letter == "u",
            None => owner.is_some_and(|table| table.notes.hints.contains_key(&key)),
        }
    }

    /// The sequence of an identity column. Others may be OWNED BY the same column.
    pub fn identity_sequence(&self, table: TableId, column: ColumnId) -> Option<&Arc<SequenceDesc>> {
        self.sequences_of(table, column).find(|s| matches!(s.owned_by, Some((.., Bond::Internal))))
    }

    /// What needs an object, or a part of it.
    pub fn users(&self, of: ObjectId) -> &[Reference] {
        self.note(Topic::Users(of.0));
        self.all_users().get(of)
    }

    fn all_users(&self) -> &Users {
        // The first caller depends on its own answer only, although this reads all descriptors.
        self.users.get_or_init(|| CatalogReads::record(|| Users::of(self)).0)
    }

    /// Whether plans that were made with an object on another snapshot are good on this one, as far as it is concerned.
    pub fn means_the_same(&self, other: &CatalogSnapshot, id: ObjectId) -> bool {
        match (self.object(id), other.object(id)) {
            (Some(object), Some(other)) => object.means_the_same(other),
            (None, None) if id == ObjectId::CTIDS => {
                [Gate::Sql5, Gate::Sql6].into_iter().all(|gate| self.has(gate) == other.has(gate))
            }
            (None, None) if self.roles().get(RoleId(id.0)).or(other.roles.get(RoleId(id.0))).is_some() => {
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
                    && self.table(table).is_none_or(|table| {
                        self.has_same_row_regions(other, table) && self.has_same_keys_above(other, table)
                    })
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
        self.note(Topic::Name(schema.0, name));
        let ids = self.names.get(&schema.0).and_then(|names| names.routines.get(name));
        ids.into_iter().flatten().filter_map(|id| match self.object(*id)? {
            Object::Routine(routine) => Some(routine),
            _ => None,
        })
    }

    /// A type in one schema.
    pub fn type_in(&self, schema: SchemaId, name: &str) -> Option<&Object> {
        self.note(Topic::Name(schema.0, name));
        self.object(*named(&self.names.get(&schema.0)?.types, name)?)
    }

    /// The names of a schema's relations. Nothing is copied.
    pub fn relation_names(&self, schema: SchemaId) -> RelationNames {
        self.note(Topic::Everything);
        self.names.get(&schema.0).map(|names| RelationNames(names.relations.clone())).unwrap_or_default()
    }

    /// A relation in one schema.
    pub fn relation_in(&self, schema: SchemaId, name: &str) -> Option<Relation> {
        self.note(Topic::Name(schema.0, name));
        Some(match *named(&self.names.get(&schema.0)?.relations, name)? {
            Named::Object(id) => Relation::Object(self.object(id)?.clone()),
            Named::Table(id) => Relation::Table(self.table(id)?.clone()),
            Named::Index(id, index) => Relation::Index(self.table(id)?.clone(), index),
        })
    }

    /// The index with this oid and its table.
    pub fn index_by_oid(&self, oid: u32) -> Option<(&TableRef, &IndexDesc)> {
        self.tables_with(oid).find_map(|t| t.all_indexes().find(|i| i.oid == oid).map(|i| (t, i)))
    }
}
