//! What is said of objects beside what they are.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use prost::Message;

use crate::descriptor::{DatabaseDesc, SchemaDesc, TableDesc};
use crate::hint::{Hint, HintRecord};
use crate::ids::{ColumnId, DatabaseId, IndexId, ObjectId, SchemaId, TableId};
use crate::inheritance::{Lineage, LineageRecord};
use crate::placement::{Placement, PlacementRecord};
use crate::policy::{RowSecurity, SecurityRecord};
use crate::privilege::{AccessList, Grant, Privileges, Securable};
use crate::region::{Locality, LocalityRecord, Regions, RegionsRecord};
use crate::role::RoleId;
use crate::snapshot::CatalogSnapshot;
use crate::store::{CatalogChange, CodecError};
use crate::trigger::{Enabled, SwitchRecord, TriggerDesc, TriggerRecord};

/// An object, or something within it that has no descriptor of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Part {
    /// The object.
    Whole,
    /// A column of a table or a view.
    Column(ColumnId),
    /// A column's default.
    Default(ColumnId),
    /// An index of a table.
    Index(IndexId),
    /// A constraint, by its oid.
    Constraint(u32),
    /// A policy of row-level security, by its oid.
    Policy(u32),
    /// A trigger, by its oid.
    Trigger(u32),
    /// What a publication has of a table or of a schema.
    Member(ObjectId),
}

/// What is said of an object and its parts. No plan is made of it: what a plan needs to be allowed is asked at each run.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Notes {
    /// `COMMENT ON`
    pub comments: BTreeMap<Part, String>,
    /// Who may do what with the object and its columns. One without a list has that of its kind.
    pub grants: BTreeMap<Part, AccessList>,
    /// Of a schema or a database: what is granted on what a role makes there (`ALTER DEFAULT PRIVILEGES`).
    pub defaults: BTreeMap<(RoleId, Securable), AccessList>,
    /// Of a table: which rows roles see. Plans depend on it, so that each change of it counts as one that takes something.
    pub security: RowSecurity,
    /// Of a table: what is called when its rows are written, in the order of the names. Plans depend on it, as on the policies.
    pub triggers: Vec<TriggerDesc>,
    /// Of a partition: triggers of the tables above, by their oids, that were enabled or disabled for it and those below it.
    pub switched: BTreeMap<u32, Enabled>,
    /// Of a table: `DISABLE TRIGGER ALL`. Foreign keys, which are triggers in PostgreSQL, do not look at writes to it.
    pub skips_keys: bool,
    /// The oids of those keys. If it is empty, as below cluster version 6, all keys of the table and its partitions are
    /// meant.
    pub skipped_keys: BTreeSet<u32>,
    /// A table's jobs of partitioned DML, for which writers must note changed keys.
    pub walks: BTreeSet<meridian_keys::JobId>,
    /// A table's dropped columns, each with the oid of a type of the same length and alignment.
    pub dropped_columns: BTreeMap<ColumnId, u32>,
    /// A table's parents and type. Only ALTER TABLE changes them, because plans depend on them.
    pub lineage: Lineage,
    /// Of a database: the extensions that were made in it, and in which schema.
    pub extensions: BTreeMap<String, SchemaId>,
    /// The owners of those extensions. One without an entry is the database's owner's, as all are below version 6.
    pub extension_owners: BTreeMap<String, RoleId>,
    /// Of a table: what PostgreSQL is told of how to keep it. Of a database: how many may connect to it.
    pub hints: BTreeMap<(Part, Hint), String>,
    /// Of a database: the regions of its rows. Without them, rows may be anywhere.
    pub regions: Option<Regions>,
    /// Of a table: where its rows are to be, if that was said.
    pub locality: Option<Locality>,
    /// A GLOBAL table has a replica on each node, and not only in each region.
    pub is_on_every_node: bool,
    /// Of a database, a table and its indexes: which replicas they are to have, if that was said.
    pub placements: BTreeMap<Part, Placement>,
    /// Counts what was taken from roles. Transactions under way must not go on past that as if they still had it.
    pub revocations: u64,
    /// Counts a table's changes over which no uncommitted row may be carried (docs/decisions/0118).
    pub barriers: u64,
    /// Counts the changes of a table or a view that no answered write may cross (docs/decisions/0118).
    pub write_barriers: u64,
    /// Counts the changes that have given a table's columns other values by USING.
    pub conversions: u64,
    /// A storage of the table that a nested table has left. That one's old rows may lie among the table's own.
    pub nested_storage: Option<TableId>,
}

/// Applies to `current` the removals and replacements that lead from `before` to `after`.
fn repeat<T: Clone + PartialEq>(current: &mut Vec<T>, before: &[T], after: &[T], oid: fn(&T) -> u32) {
    for old in before.iter().filter(|old| !after.contains(old)) {
        let Some(at) = current.iter().position(|item| oid(item) == oid(old)) else { continue };
        match after.iter().find(|new| oid(new) == oid(old)) {
            Some(new) => current[at] = new.clone(),
            None => drop(current.remove(at)),
        }
    }
}

impl TableDesc {
    /// Takes the *annotations* of another version: its owner, its privileges and its comments.
    pub fn take_annotations(&mut self, other: &TableDesc) {
        self.owner.clone_from(&other.owner);
        self.notes.grants.clone_from(&other.notes.grants);
        self.notes.comments.clone_from(&other.notes.comments);
        self.notes.revocations = other.notes.revocations;
    }

    /// `true` if two versions differ at most in their annotations, and in the numbers that they give out next.
    pub fn is_like(&self, other: &TableDesc) -> bool {
        let TableDesc { version, quiet_changes, valid_from, next_column, next_index, .. } = *other;
        let mut own =
            TableDesc { version, quiet_changes, valid_from, next_column, next_index, ..self.clone() };
        own.take_annotations(other);
        own == *other
    }

    /// `true` if this version has other annotations than `old`, and no other difference.
    pub fn is_annotation_of(&self, old: &TableDesc) -> bool {
        (&self.owner, &self.notes) != (&old.owner, &old.notes) && self.is_like(old)
    }

    /// Removes the notes on parts that the table no longer has.
    pub(crate) fn prune_notes(&mut self) {
        // The table keeps its own notes meanwhile, because triggers and policies are found there.
        let mut notes = self.notes.clone();
        // A column is hidden while it is being added, and its constraints are checked with its collation then.
        let is_column = |part: Part| self.columns.iter().any(|column| Part::Column(column.id) == part);
        notes.comments.retain(|part, _| self.has(*part));
        notes.grants.retain(|part, _| self.has(*part));
        // The identity outlasts its index, so that no other key takes that place unnoticed by subscribers.
        let orphan =
            self.notes.hints.iter().find(|((part, hint), _)| *hint == Hint::Identity && !self.has(*part));
        if let Some((_, letter)) = orphan {
            notes.hints.entry((Part::Whole, Hint::Identity)).or_insert_with(|| letter.clone());
        }
        notes
            .hints
            .retain(|(part, hint), _| self.has(*part) || (*hint == Hint::Collation && is_column(*part)));
        notes.placements.retain(|part, _| self.has(*part));
        self.notes = notes;
    }
}

impl Notes {
    /// `true` if `DISABLE TRIGGER ALL` has named no keys, and so covers later keys and partitions too.
    pub fn skips_all_keys(&self) -> bool {
        self.skips_keys && self.skipped_keys.is_empty()
    }

    /// Says something else of a part, or nothing any more.
    pub fn comment(&mut self, part: Part, text: Option<String>) {
        match text {
            Some(text) => drop(self.comments.insert(part, text)),
            None => drop(self.comments.remove(&part)),
        }
    }

    /// Moves the comment, the hints and the placement of an index to its replacement.
    pub fn pass_on(&mut self, old: Part, new: Part) {
        let passed = |part: Part| if part == old { new } else { part };
        self.comments =
            take(&mut self.comments).into_iter().map(|(part, text)| (passed(part), text)).collect();
        self.hints = take(&mut self.hints)
            .into_iter()
            .map(|((part, hint), text)| ((passed(part), hint), text))
            .collect();
        self.placements =
            take(&mut self.placements).into_iter().map(|(part, place)| (passed(part), place)).collect();
    }

    /// Repeats what an ALTER TABLE did to triggers and policies, which follow their columns when these are renamed or
    /// dropped. The others may have changed while its job ran, and stay.
    pub fn repeat_dependents(&mut self, before: &Notes, after: &Notes) {
        repeat(&mut self.triggers, &before.triggers, &after.triggers, |trigger| trigger.oid);
        repeat(&mut self.security.policies, &before.security.policies, &after.security.policies, |policy| {
            policy.oid
        });
        self.dropped_columns.extend(&after.dropped_columns);
        self.conversions = after.conversions;
        self.revocations += after.revocations - before.revocations;
    }

    /// Keeps what `pg_attribute` still shows of a column that is dropped.
    pub fn note_dropped(&mut self, column: &crate::ColumnDesc) {
        let ty = column.ty.base();
        // The type may be dropped too. An enum has four bytes, and other types of users have no fixed length.
        let oid = if ty.is_enum() { meridian_datum::DataType::Int4.oid() } else { ty.oid() };
        self.dropped_columns.insert(column.id, oid);
    }

    /// Whether a role is mentioned by a list.
    pub fn mention(&self, role: RoleId) -> bool {
        self.grants.values().any(|list| list.mentions(role))
            || self.security.policies.iter().any(|policy| policy.roles.contains(&role))
            || self.defaults.iter().any(|((of, _), list)| *of == role || list.mentions(role))
            || self.extension_owners.values().any(|owner| *owner == role)
    }

    /// Takes a role out of all lists.
    pub fn forget(&mut self, role: RoleId) {
        self.grants.values_mut().for_each(|list| list.forget(role));
        self.defaults.retain(|(of, _), _| *of != role);
        self.defaults.values_mut().for_each(|list| list.forget(role));
        self.extension_owners.retain(|_, owner| *owner != role);
        // A policy that was about nobody else goes with its last role.
        self.security.policies.iter_mut().for_each(|policy| policy.roles.retain(|other| *other != role));
        self.security.policies.retain(|policy| !policy.roles.is_empty());
    }
}

impl CatalogSnapshot {
    /// What is said of a database, a schema, a table or any other object.
    pub fn notes(&self, id: ObjectId) -> Option<&Notes> {
        let table = || self.table(TableId(id.0)).map(|t| &t.notes);
        let object = || self.object(id).map(|o| &o.head().notes);
        let schema = || self.schema_by_id(SchemaId(id.0)).map(|s| &s.notes);
        let database = || self.database_by_id(DatabaseId(id.0)).map(|d| &d.notes);
        table().or_else(object).or_else(schema).or_else(database)
    }

    /// The change after which something else is said of it, and nothing but that is another.
    pub fn annotated(&self, id: ObjectId, notes: Notes) -> Option<CatalogChange> {
        let (.., owner) = self.owned(id)?;
        self.reowned(id, owner.to_owned(), notes)
    }

    /// The change after which it has this owner, too.
    pub fn reowned(&self, id: ObjectId, owner: String, notes: Notes) -> Option<CatalogChange> {
        if let Some(table) = self.table(TableId(id.0)) {
            // Plans are not concerned, unless somebody may do less than before.
            let next = match notes.revocations == table.notes.revocations {
                true => table.next_with(notes),
                false => TableDesc { notes, ..table.next() },
            };
            let table = TableDesc { owner, ..next };
            return Some(CatalogChange::ReplaceTable(Box::new(table)));
        }
        if let Some(object) = self.object(id) {
            let mut object = object.clone();
            (object.head_mut().owner, object.head_mut().notes) = (owner, notes);
            return Some(CatalogChange::ReplaceObject(object));
        }
        if let Some(schema) = self.schema_by_id(SchemaId(id.0)) {
            let schema = SchemaDesc { owner, notes, ..SchemaDesc::clone(schema) };
            return Some(CatalogChange::ReplaceSchema(schema));
        }
        let database = DatabaseDesc::clone(self.database_by_id(DatabaseId(id.0))?);
        Some(CatalogChange::ReplaceDatabase(DatabaseDesc { owner, notes, ..database }))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct PartRecord {
    /// 1 the object, 2 a column, 3 a column's default, 4 an index, 5 a constraint, 6 a policy, 7 a trigger, 8 a publication's
    /// member.
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint32, tag = "2")]
    id: u32,
}

impl PartRecord {
    pub(crate) fn of(part: Part) -> Self {
        let (kind, id) = match part {
            Part::Whole => (1, 0),
            Part::Column(column) => (2, column.0),
            Part::Default(column) => (3, column.0),
            Part::Index(index) => (4, index.0),
            Part::Constraint(oid) => (5, oid),
            Part::Policy(oid) => (6, oid),
            Part::Trigger(oid) => (7, oid),
            Part::Member(id) => (8, id.0),
        };
        PartRecord { kind, id }
    }

    pub(crate) fn part(self) -> Result<Part, CodecError> {
        Ok(match self.kind {
            1 => Part::Whole,
            2 => Part::Column(ColumnId(self.id)),
            3 => Part::Default(ColumnId(self.id)),
            4 => Part::Index(IndexId(self.id)),
            5 => Part::Constraint(self.id),
            6 => Part::Policy(self.id),
            7 => Part::Trigger(self.id),
            8 => Part::Member(ObjectId(self.id)),
            value => return Err(CodecError::Unknown { field: "part", value: u64::from(value) }),
        })
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct NotesRecord {
    #[prost(message, repeated, tag = "1")]
    comments: Vec<CommentRecord>,
    #[prost(message, repeated, tag = "2")]
    grants: Vec<ListRecord>,
    #[prost(message, repeated, tag = "3")]
    defaults: Vec<DefaultsRecord>,
    #[prost(uint64, tag = "4")]
    revocations: u64,
    #[prost(uint64, tag = "80")]
    barriers: u64,
    #[prost(uint64, tag = "170")]
    write_barriers: u64,
    #[prost(uint64, tag = "171")]
    conversions: u64,
    #[prost(uint32, optional, tag = "560")]
    nested_storage: Option<u32>,
    #[prost(message, optional, tag = "5")]
    security: Option<SecurityRecord>,
    #[prost(message, optional, tag = "120")]
    lineage: Option<LineageRecord>,
    #[prost(message, repeated, tag = "6")]
    extensions: Vec<ExtensionRecord>,
    #[prost(message, repeated, tag = "7")]
    hints: Vec<HintRecord>,
    #[prost(message, repeated, tag = "8")]
    triggers: Vec<TriggerRecord>,
    #[prost(message, optional, tag = "9")]
    regions: Option<RegionsRecord>,
    #[prost(message, optional, tag = "10")]
    locality: Option<LocalityRecord>,
    #[prost(bool, tag = "193")]
    is_on_every_node: bool,
    #[prost(message, repeated, tag = "11")]
    placements: Vec<PlacementRecord>,
    #[prost(uint64, repeated, tag = "85")]
    walks: Vec<u64>,
    #[prost(bool, tag = "12")]
    skips_keys: bool,
    #[prost(uint32, repeated, tag = "650")]
    skipped_keys: Vec<u32>,
    #[prost(message, repeated, tag = "13")]
    switched: Vec<SwitchRecord>,
    #[prost(btree_map = "uint32, uint32", tag = "180")]
    dropped_columns: BTreeMap<u32, u32>,
}

#[derive(Clone, PartialEq, Message)]
struct ExtensionRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint32, tag = "2")]
    schema: u32,
    #[prost(uint32, optional, tag = "3")]
    owner: Option<u32>,
}

/// The access list of a part. It may be empty, which is not the same as none.
#[derive(Clone, PartialEq, Message)]
struct ListRecord {
    #[prost(message, optional, tag = "1")]
    part: Option<PartRecord>,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<GrantRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct DefaultsRecord {
    #[prost(uint32, tag = "1")]
    role: u32,
    #[prost(uint32, tag = "2")]
    kind: u32,
    #[prost(message, repeated, tag = "3")]
    entries: Vec<GrantRecord>,
}

/// `privileges` and `options` are bits, whose places are frozen.
#[derive(Clone, Copy, PartialEq, Message)]
struct GrantRecord {
    #[prost(uint32, tag = "1")]
    to: u32,
    #[prost(uint32, tag = "2")]
    by: u32,
    #[prost(uint32, tag = "3")]
    privileges: u32,
    #[prost(uint32, tag = "4")]
    options: u32,
}

fn grant_records(list: &AccessList) -> Vec<GrantRecord> {
    let record =
        |e: &Grant| GrantRecord { to: e.to.0, by: e.by.0, privileges: e.privileges.0, options: e.options.0 };
    list.0.iter().map(record).collect()
}

fn access_list(records: &[GrantRecord]) -> AccessList {
    let entry = |r: &GrantRecord| Grant {
        to: RoleId(r.to),
        by: RoleId(r.by),
        privileges: Privileges(r.privileges),
        options: Privileges(r.options),
    };
    AccessList(records.iter().map(entry).collect())
}

#[derive(Clone, PartialEq, Message)]
struct CommentRecord {
    #[prost(message, optional, tag = "1")]
    part: Option<PartRecord>,
    #[prost(string, tag = "2")]
    text: String,
}

impl NotesRecord {
    /// `None` where nothing is said, as in records from before anything could be.
    pub(crate) fn of(notes: &Notes) -> Option<Self> {
        if *notes == Notes::default() {
            return None;
        }
        let comment = |(part, text): (&Part, &String)| CommentRecord {
            part: Some(PartRecord::of(*part)),
            text: text.clone(),
        };
        let grant = |(part, list): (&Part, &AccessList)| ListRecord {
            part: Some(PartRecord::of(*part)),
            entries: grant_records(list),
        };
        let default = |((role, kind), list): (&(RoleId, Securable), &AccessList)| DefaultsRecord {
            role: role.0,
            kind: *kind as u32,
            entries: grant_records(list),
        };
        let extension = |(name, schema): (&String, &SchemaId)| ExtensionRecord {
            name: name.clone(),
            schema: schema.0,
            owner: notes.extension_owners.get(name).map(|role| role.0),
        };
        Some(NotesRecord {
            extensions: notes.extensions.iter().map(extension).collect(),
            triggers: notes.triggers.iter().map(TriggerRecord::of).collect(),
            switched: notes.switched.iter().map(SwitchRecord::of).collect(),
            hints: notes.hints.iter().map(HintRecord::of).collect(),
            comments: notes.comments.iter().map(comment).collect(),
            grants: notes.grants.iter().map(grant).collect(),
            defaults: notes.defaults.iter().map(default).collect(),
            revocations: notes.revocations,
            barriers: notes.barriers,
            write_barriers: notes.write_barriers,
            conversions: notes.conversions,
            nested_storage: notes.nested_storage.map(|id| id.0),
            skips_keys: notes.skips_keys,
            skipped_keys: notes.skipped_keys.iter().copied().collect(),
            dropped_columns: notes.dropped_columns.iter().map(|(id, ty)| (id.0, *ty)).collect(),
            walks: notes.walks.iter().map(|job| job.get()).collect(),
            lineage: LineageRecord::of(&notes.lineage),
            security: SecurityRecord::of(&notes.security),
            regions: notes.regions.as_ref().map(RegionsRecord::of),
            locality: notes.locality.as_ref().map(LocalityRecord::of),
            is_on_every_node: notes.is_on_every_node,
            placements: notes.placements.iter().map(PlacementRecord::of).collect(),
        })
    }

    pub(crate) fn notes(record: Option<Self>) -> Result<Notes, CodecError> {
        let comment = |c: CommentRecord| {
            let part = c.part.ok_or(CodecError::Missing("what a comment is about"))?;
            Ok((part.part()?, c.text))
        };
        let grant = |r: ListRecord| {
            let part = r.part.ok_or(CodecError::Missing("what privileges are about"))?;
            Ok((part.part()?, access_list(&r.entries)))
        };
        let default = |r: DefaultsRecord| {
            let unknown = CodecError::Unknown { field: "kind of object", value: u64::from(r.kind) };
            let kind = Securable::from_record(r.kind).ok_or(unknown)?;
            Ok(((RoleId(r.role), kind), access_list(&r.entries)))
        };
        let record = record.unwrap_or_default();
        let NotesRecord { comments, grants, defaults, revocations, security, skips_keys, .. } = record;
        let NotesRecord { extensions, triggers, switched, hints, regions, locality, placements, .. } = record;
        Ok(Notes {
            comments: comments.into_iter().map(comment).collect::<Result<_, CodecError>>()?,
            grants: grants.into_iter().map(grant).collect::<Result<_, CodecError>>()?,
            defaults: defaults.into_iter().map(default).collect::<Result<_, CodecError>>()?,
            revocations,
            barriers: record.barriers,
            write_barriers: record.write_barriers,
            conversions: record.conversions,
            nested_storage: record.nested_storage.map(TableId),
            dropped_columns: record.dropped_columns.into_iter().map(|(id, ty)| (ColumnId(id), ty)).collect(),
            skips_keys,
            skipped_keys: record.skipped_keys.into_iter().collect(),
            walks: record.walks.into_iter().map(meridian_keys::JobId::new).collect(),
            hints: hints.into_iter().map(HintRecord::hint).collect::<Result<_, CodecError>>()?,
            extension_owners: extensions
                .iter()
                .filter_map(|e| Some((e.name.clone(), RoleId(e.owner?))))
                .collect(),
            extensions: extensions.into_iter().map(|e| (e.name, SchemaId(e.schema))).collect(),
            triggers: triggers.into_iter().map(TriggerRecord::trigger).collect::<Result<_, _>>()?,
            switched: switched.iter().map(SwitchRecord::switch).collect(),
            security: security.map(SecurityRecord::security).transpose()?.unwrap_or_default(),
            lineage: record.lineage.map(LineageRecord::lineage).unwrap_or_default(),
            regions: regions.map(RegionsRecord::regions).transpose()?,
            locality: locality.map(LocalityRecord::locality).transpose()?,
            is_on_every_node: record.is_on_every_node,
            placements: placements.into_iter().map(PlacementRecord::placement).collect::<Result<_, _>>()?,
        })
    }
}
