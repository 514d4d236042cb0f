//! What a restore takes out of a backup's catalog.

use std::collections::{BTreeMap, BTreeSet};

use meridian_datum::{Result, SqlError, SqlState};

use super::{Carried, routines, types};
use crate::descriptor::{DatabaseDesc, TableDesc, TableRef};
use crate::extensions::{Extension, needed_extension};
use crate::foreign_key::ForeignKeyDesc;
use crate::ids::{ColumnId, DatabaseId, FIRST_USER_OID, ObjectId, SchemaId, TableId};
use crate::notes::Part;
use crate::object::{Object, TypeKind};
use crate::references::{Bond, Reference};
use crate::row_type;
use crate::snapshot::{CatalogSnapshot, Relation};

/// What is wanted of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wanted {
    /// All databases, and the roles.
    Cluster,
    /// A database, under this name.
    Database {
        /// The database in the backup.
        database: DatabaseId,
        /// Its name to be.
        name: String,
    },
    /// Tables, into a database that is there.
    Tables {
        /// The tables in the backup, followed by any objects that need them.
        tables: Vec<TableId>,
        /// The database.
        database: DatabaseId,
        /// Another schema and name, for a single table.
        rename: Option<(Option<String>, String)>,
    },
}

/// What was chosen, by the numbers of the backup.
#[derive(Debug, Default)]
pub(super) struct Choice {
    /// What is made.
    pub(super) made: BTreeSet<u32>,
    /// What is there already, with its number there.
    pub(super) there: BTreeMap<u32, u32>,
    /// What of it becomes as the backup says: empty databases with their schemas.
    pub(super) replaced: BTreeSet<u32>,
    /// Foreign keys to tables that are not there, and partitions of tables that are not wanted.
    pub(super) left_out: Vec<(TableId, Part)>,
    /// Foreign keys to tables that are there, whose rows may be others by now, and checks that may fail here.
    pub(super) unproven: Vec<u32>,
    pub(super) notices: Vec<String>,
}

/// Chooses.
pub(super) struct Chooser<'a> {
    pub(super) old: &'a CatalogSnapshot,
    pub(super) now: &'a CatalogSnapshot,
    /// See [`Carried::is_own`].
    pub(super) is_own: bool,
    /// What is made of one schema goes into another.
    pub(super) moved: Option<(SchemaId, SchemaId)>,
    pub(super) choice: Choice,
}

fn undefined(name: &str, needed_by: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist"))
        .with_detail(format!("\"{needed_by}\" of the backup needs it."))
        .with_hint("Restore it together with what needs it, or the whole database under another name.")
}

impl<'a> Chooser<'a> {
    pub(super) fn new(carried: &'a Carried, now: &'a CatalogSnapshot) -> Self {
        Chooser {
            old: &carried.snapshot,
            now,
            is_own: carried.is_own,
            moved: None,
            choice: Choice::default(),
        }
    }

    /// A database with all that is in it. One of the name may be there while nothing is in it.
    pub(super) fn database(&mut self, database: &DatabaseDesc, name: &str) -> Result<()> {
        let is_old = |schema| self.old.schema_by_id(schema).is_some_and(|s| s.database == database.id);
        let schemas = self.old.schemas().filter(|s| s.database == database.id);
        let tables = self.old.tables().filter(|t| is_old(t.schema)).map(|t| t.id.0);
        let objects = self.old.objects().filter(|o| self.old.database_of(o) == Some(database.id));
        self.choice.made.extend(tables.chain(objects.map(|o| o.id().0)));
        let Some(there) = self.now.database(name) else {
            self.choice.made.extend(schemas.map(|s| s.id.0).chain([database.id.0]));
            return Ok(());
        };
        let is_there = |schema| self.now.schema_by_id(schema).is_some_and(|s| s.database == there.id);
        let mut within =
            self.now.tables().map(|t| t.schema).chain(self.now.objects().map(|o| o.head().schema));
        if within.any(is_there) {
            let message = format!("database \"{name}\" already exists, and is not empty");
            return Err(SqlError::new(SqlState::DUPLICATE_DATABASE, message)
                .with_hint("Restore it under another name: RESTORE DATABASE ... FROM ... INTO new_name."));
        }
        self.keep_those_of(there.id, database.id);
        for schema in schemas {
            match self.now.schema(there.id, &schema.name) {
                Some(same) => {
                    self.choice.there.insert(schema.id.0, same.id.0);
                    self.choice.replaced.insert(schema.id.0);
                }
                None => drop(self.choice.made.insert(schema.id.0)),
            }
        }
        self.choice.there.insert(database.id.0, there.id.0);
        self.choice.replaced.insert(database.id.0);
        Ok(())
    }

    /// Publications and casts lie in no schema, so that an empty database may have some. They stay.
    fn keep_those_of(&mut self, there: DatabaseId, old: DatabaseId) {
        for publication in self.old.publications(old) {
            let name = &publication.head.name;
            if self.now.publication(there, name).is_some() {
                self.choice.made.remove(&publication.head.id.0);
                self.choice
                    .notices
                    .push(format!("publication \"{name}\" already exists, and stays as it is"));
            }
        }
        // Without schemas' objects there are no users' types, so that casts are between built-in ones.
        for cast in self.old.casts().filter(|cast| cast.database() == old) {
            let (from, to) = (&cast.from, &cast.to);
            if self.now.casts().any(|own| own.database() == there && (&own.from, &own.to) == (from, to)) {
                self.choice.made.remove(&cast.head.id.0);
                self.choice
                    .notices
                    .push(format!("cast from {from} to {to} already exists, and stays as it is"));
            }
        }
    }

    /// Says what belongs to the database and names something that is made, since tables come without it.
    fn note_what_stays_behind(&mut self) {
        let Choice { made, notices, .. } = &mut self.choice;
        for object in self.old.objects().filter(|object| !made.contains(&object.id().0)) {
            let name = &object.head().name;
            let notice = match object {
                Object::Publication(p) if p.tables.iter().any(|member| made.contains(&member.table.0)) => {
                    format!("restored tables are not added to publication \"{name}\"")
                }
                Object::Statistics(s) if made.contains(&s.table.0) => {
                    format!("statistics object \"{name}\" is left out")
                }
                Object::Cast(c) if object.references().iter().any(|r| made.contains(&r.to.0.0)) => {
                    format!("cast from {} to {} is left out", c.from, c.to)
                }
                _ => continue,
            };
            notices.push(notice);
        }
    }

    /// Tables with what they can't be without.
    pub(super) fn tables(&mut self, tables: &[TableId], into: DatabaseId) -> Result<()> {
        let mut wanted: BTreeSet<TableId> = tables.iter().copied().collect();
        loop {
            let parts = self.old.tables().filter(|t| {
                t.partition.as_ref().is_some_and(|p| wanted.contains(&p.parent))
                    || t.notes.lineage.parents.iter().any(|p| wanted.contains(p))
            });
            let more: Vec<TableId> = parts.map(|t| t.id).filter(|id| !wanted.contains(id)).collect();
            if more.is_empty() {
                break;
            }
            wanted.extend(more);
        }
        let named = wanted.iter().filter_map(|id| self.old.table(*id).cloned());
        let named: Vec<TableRef> = named.collect();
        for table in &named {
            self.choice.made.insert(table.id.0);
            if table.interleave.is_some_and(|i| !wanted.contains(&i.parent)) {
                return Err(SqlError::unsupported("restoring an interleaved table without its parent")
                    .with_hint("Name the parent, too."));
            }
            if table.partition.as_ref().is_some_and(|p| !wanted.contains(&p.parent)) {
                self.choice.left_out.push((table.id, Part::Whole));
                self.choice.notices.push(format!(
                    "table \"{}\" is restored as a table of its own, no partition",
                    table.name
                ));
            }
            for parent in self.old.parents_of(table).filter(|p| !wanted.contains(&p.id)) {
                self.choice.left_out.push((table.id, Part::Whole));
                self.choice.notices.push(format!(
                    "table \"{}\" is restored without its parent \"{}\"",
                    table.name, parent.name
                ));
            }
            // Stored rows of another table are read by its columns as they were at the backup.
            let mut stored = table.columns.iter().flat_map(|c| self.old.relations_within(&c.ty));
            if let Some(other) = stored.find(|id| !wanted.contains(&TableId(id.0))) {
                return Err(SqlError::unsupported(
                    "restoring a column of a row type without that type's table",
                )
                .with_hint(format!("Name table \"{}\", too.", self.name(other.0))));
            }
            for key in table.foreign_keys.iter().filter(|key| !wanted.contains(&key.parent)) {
                let (name, of) = (&key.name, &table.name);
                if let Some(parent) = self.parent_of(key, into) {
                    self.choice.there.insert(key.parent.0, parent.0);
                    self.choice.unproven.push(key.oid);
                    self.choice.notices.push(format!(
                        "foreign key \"{name}\" of table \"{of}\" is not valid yet: VALIDATE CONSTRAINT looks at its rows"
                    ));
                    continue;
                }
                self.choice.left_out.push((table.id, Part::Constraint(key.oid)));
                self.choice.notices.push(format!(
                    "foreign key \"{name}\" of table \"{of}\" is left out: what it refers to is not there"
                ));
            }
            for column in &table.columns {
                let own = self.old.sequences_of(table.id, column.id);
                self.choice.made.extend(own.map(|sequence| sequence.head.id.0));
            }
        }
        // UNDROP also asks for the views and other objects that went with a table.
        self.choice
            .made
            .extend(tables.iter().map(|id| id.0).filter(|id| self.old.object(ObjectId(*id)).is_some()));
        let mut open: Vec<u32> = self.choice.made.iter().copied().collect();
        while let Some(id) = open.pop() {
            self.schema_of(id, into);
            // A range does not go without its multirange.
            if let Some(Object::Type(ty)) = self.old.object(ObjectId(id))
                && let TypeKind::Range(range) = &ty.kind
                && self.choice.made.insert(range.multirange.0)
            {
                open.push(range.multirange.0);
            }
            for helper in self.missing_helpers(id, into) {
                if self.choice.made.insert(helper) {
                    open.push(helper);
                }
            }
            let table = self.old.table(TableId(id));
            let references = match (table, self.old.object(ObjectId(id))) {
                (Some(table), _) => table.references(),
                // A sequence is good without the column that it goes with.
                (None, Some(Object::Sequence(_)) | None) => Vec::new(),
                (None, Some(object)) => object.references(),
            };
            // A table that comes without its parents still needs what its own partition key names.
            let is_parent =
                |id: ObjectId| table.is_some_and(|t| t.notes.lineage.parents.contains(&TableId(id.0)));
            let is_kept = |r: &Reference| match r.from {
                (_, Part::Whole) => !is_parent(r.to.0),
                (from, part) => !self.choice.left_out.contains(&(TableId(from.0), part)),
            };
            self.check_extensions(&references, into)?;
            // What extensions bring is built in, and has numbers below those of users.
            let references = references.into_iter().filter(|r| r.to.0.0 >= FIRST_USER_OID);
            let needed = references.filter(|r| r.bond != Bond::Auto || r.to.1 != Part::Whole);
            let needed: Vec<_> = needed.filter(is_kept).map(|r| r.to).collect();
            for (named, part) in needed {
                let to = self.described(named);
                if self.choice.made.contains(&to.0) {
                    continue;
                }
                if !self.choice.there.contains_key(&to.0) && !self.find(id, to, into)? {
                    self.choice.made.insert(to.0);
                    open.push(to.0);
                }
                self.check_column(id, to, part)?;
            }
        }
        self.note_what_stays_behind();
        self.note_namesakes(into);
        self.doubt_oids(false);
        self.check_default_collation(into)?;
        self.check_routines(into)
    }

    /// Refuses what needs an extension that the database does not have.
    fn check_extensions(&self, references: &[Reference], into: DatabaseId) -> Result<()> {
        let needed = references.iter().filter_map(|r| needed_extension(r.to.0));
        let made = self.now.database_by_id(into).map(|database| &database.notes.extensions);
        match needed.into_iter().find(|e| !made.is_some_and(|made| made.contains_key(e.name))) {
            None => Ok(()),
            Some(Extension { name, .. }) => {
                let message = format!("extension \"{name}\" does not exist");
                let hint = format!("Make it before: CREATE EXTENSION \"{name}\".");
                Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).with_hint(hint))
            }
        }
    }

    /// The table that a foreign key can refer to here. It must have the same key.
    fn parent_of(&self, key: &ForeignKeyDesc, into: DatabaseId) -> Option<TableId> {
        let old = self.old.table(key.parent)?;
        let there = self.existing_table(old, into)?;
        let column = |table: &TableDesc, id: ColumnId| {
            let column = table.columns.iter().find(|c| c.id == id)?;
            Some((column.name.clone(), column.ty.to_string()))
        };
        let is_same = key.referenced.iter().all(|id| column(old, *id) == column(&there, *id));
        let is_key = there.materialized.is_none() && there.key_for(key, &key.referenced).is_some();
        (is_same && is_key && there.equalities(&key.referenced) == key.equalities).then_some(there.id)
    }

    /// `true` if an object of this cluster's past is still in the database, under whatever name and schema.
    fn survives(&self, id: u32, into: DatabaseId) -> bool {
        let home = |catalog: &CatalogSnapshot| match catalog.table(TableId(id)) {
            Some(table) => Some((catalog.schema_by_id(table.schema)?.database, None)),
            None => {
                let object = catalog.object(ObjectId(id))?;
                Some((catalog.database_of(object)?, Some(object.kind())))
            }
        };
        self.is_own && home(self.now).is_some_and(|now| now.0 == into && home(self.old) == Some(now))
    }

    /// The table that stands for one of the backup: that of its name, or else the table itself under a new name.
    fn existing_table(&self, old: &TableDesc, into: DatabaseId) -> Option<TableRef> {
        let schema = self.now.schema(into, &self.old.schema_by_id(old.schema)?.name);
        match schema.and_then(|schema| self.now.relation_in(schema.id, &old.name)) {
            Some(Relation::Table(there)) => Some(there),
            _ => self.now.table(old.id).filter(|_| self.survives(old.id.0, into)).cloned(),
        }
    }

    /// An object that has only got a new name. A copy of a sequence would repeat its values, and a copy of a type would not
    /// compare with it. Functions and changed types are copied: renaming them is how users ask for that.
    fn renamed(&self, old: &Object, into: DatabaseId) -> Option<Object> {
        let there = self.now.object(old.id()).filter(|_| self.survives(old.id().0, into))?;
        let fits = match (old, there) {
            (Object::Type(old), Object::Type(there)) => {
                types::check_same((self.old, old), (self.now, there)).is_ok()
            }
            _ => matches!(old, Object::Sequence(_) | Object::View(_)),
        };
        fits.then(|| there.clone())
    }

    /// `true` if a type of the backup stands for itself under a new name.
    pub(super) fn stays(&self, id: u32, into: DatabaseId) -> bool {
        match self.choice.there.get(&id) {
            Some(there) => *there == id,
            None => self.old.object(ObjectId(id)).is_some_and(|old| self.renamed(old, into).is_some()),
        }
    }

    /// Names the objects that were renamed since the backup, and whose names lead to others now.
    fn note_namesakes(&mut self, into: DatabaseId) {
        let replaced = self.choice.there.iter().filter(|(old, new)| old != new && self.survives(**old, into));
        let notice = |(old, _): (&u32, &u32)| {
            format!(
                "\"{}\" was renamed: the restored objects use the one that has this name now",
                self.name(*old)
            )
        };
        let notices: Vec<String> = replaced.map(notice).collect();
        self.choice.notices.extend(notices);
    }

    pub(super) fn name(&self, id: u32) -> &str {
        let table = self.old.table(TableId(id)).map(|t| t.name.as_str());
        table.or_else(|| Some(self.old.object(ObjectId(id))?.head().name.as_str())).unwrap_or_default()
    }

    /// The schema of what is made: that of the same name, or a new one.
    fn schema_of(&mut self, id: u32, into: DatabaseId) {
        let table = self.old.table(TableId(id)).map(|t| t.schema);
        let Some(schema) = table.or_else(|| Some(self.old.object(ObjectId(id))?.head().schema)) else {
            return;
        };
        let Some(schema) = self.old.schema_by_id(schema) else { return };
        self.choice.there.insert(schema.database.0, into.0);
        let moved = self.moved.filter(|(from, _)| *from == schema.id).map(|(_, to)| to);
        match moved.or_else(|| self.now.schema(into, &schema.name).map(|same| same.id)) {
            Some(same) => drop(self.choice.there.insert(schema.id.0, same.0)),
            None => drop(self.choice.made.insert(schema.id.0)),
        }
    }

    /// The schemas here that may have an object of a schema of the backup: that of the same name, and then the one into
    /// which the object would be restored.
    pub(super) fn homes(&self, schema: SchemaId, into: DatabaseId) -> Vec<SchemaId> {
        let same = self.old.schema_by_id(schema).and_then(|old| self.now.schema(into, &old.name));
        let moved = self.moved.filter(|(from, _)| *from == schema).map(|(_, to)| to);
        same.map(|same| same.id).into_iter().chain(moved).collect()
    }

    /// Looks for what is needed under its name. False where it has to be made.
    fn find(&mut self, by: u32, needed: ObjectId, into: DatabaseId) -> Result<bool> {
        let place = |schema: SchemaId| {
            let name = &self.old.schema_by_id(schema)?.name;
            self.now.schema(into, name).map(|schema| schema.id)
        };
        if let Some(table) = self.old.table(TableId(needed.0)) {
            let Some(there) = self.existing_table(table, into) else {
                return Err(undefined(&table.name, self.name(by)));
            };
            self.choice.there.insert(needed.0, there.id.0);
            return Ok(true);
        }
        if let Some(schema) = self.old.schema_by_id(SchemaId(needed.0)) {
            let there = place(schema.id);
            self.choice.there.insert(schema.database.0, into.0);
            self.choice.there.extend(there.map(|there| (needed.0, there.0)));
            return Ok(there.is_some());
        }
        let Some(object) = self.old.object(needed) else { return self.find_index(by, needed, into) };
        let head = object.head();
        let there = self.homes(head.schema, into).into_iter().find_map(|schema| match object {
            Object::Type(_) => self.now.type_in(schema, &head.name).cloned(),
            Object::TextSearch(own) => self.now.search_object_in(own.kind(), schema, &head.name).cloned(),
            Object::Collation(_) => self.now.collation_in(schema, &head.name).cloned(),
            Object::Routine(routine) => {
                self.now.object(self.existing_routine(routine, into)?.head.id).cloned()
            }
            // Nothing needs one.
            Object::EventTrigger(_) | Object::Publication(_) | Object::Cast(_) | Object::Statistics(_) => {
                None
            }
            Object::Operator(operator) => {
                let types = |o: &crate::object::OperatorDesc| {
                    o.operands.iter().map(ToString::to_string).collect::<Vec<_>>()
                };
                let mut same =
                    self.now.operators().filter(|o| o.head.schema == schema && o.head.name == head.name);
                same.find(|o| types(o) == types(operator)).cloned().map(Object::Operator)
            }
            // A copy of these can take another name, so a namesake in the table's new schema does not stand for them.
            Object::View(_) | Object::Sequence(_) if place(head.schema) != Some(schema) => None,
            Object::View(_) | Object::Sequence(_) => match self.now.relation_in(schema, &head.name) {
                Some(Relation::Object(there)) if there.kind() == object.kind() => Some(there),
                _ => None,
            },
        });
        let Some(there) = there.or_else(|| self.renamed(object, into)) else { return Ok(false) };
        if let (Object::Collation(old), Object::Collation(there)) = (object, &there)
            && old.locale.rules()? != there.locale.rules()?
        {
            let message =
                format!("collation \"{}\" already exists, and is another one than in the backup", head.name);
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        if let (Object::TextSearch(old), Object::TextSearch(there)) = (object, &there)
            && self.old.search_behaviour(old) != self.now.search_behaviour(there)
        {
            let (kind, name) = (object.kind(), &head.name);
            let message = format!("{kind} \"{name}\" already exists, and is another one than in the backup");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        if let (Object::Routine(old), Object::Routine(there)) = (object, &there)
            && routines::results(self.old, old) != routines::results(self.now, there)
        {
            let detail = format!("\"{}\" relies on the type of its result.", self.name(by));
            return Err(routines::another_function(old).with_detail(detail));
        }
        if let (Object::Type(old), Object::Type(there)) = (object, &there) {
            types::check_same((self.old, old), (self.now, there))?;
            self.choice.there.insert(old.array_oid, there.array_oid);
            self.choice.there.extend(old.relation().zip(there.relation()));
        }
        self.choice.there.insert(needed.0, there.id().0);
        Ok(true)
    }

    /// The object whose descriptor holds an oid that a constant names: for an array type, that of its elements.
    fn described(&self, named: ObjectId) -> ObjectId {
        if self.old.owned(named).is_some() {
            return named;
        }
        let rows = self
            .old
            .owned(ObjectId(named.0 & !row_type::ARRAY))
            .map(|_| ObjectId(named.0 & !row_type::ARRAY));
        let has_array = |object: &&Object| matches!(object, Object::Type(ty) if ty.array_oid == named.0);
        rows.or_else(|| self.old.objects().find(has_array).map(Object::id)).unwrap_or(named)
    }

    /// Like [`Chooser::find`], for an oid without a descriptor. An index is made only together with its table.
    fn find_index(&mut self, by: u32, needed: ObjectId, into: DatabaseId) -> Result<bool> {
        let old = self.old;
        let found = old
            .tables()
            .filter(|table| !self.choice.made.contains(&table.id.0))
            .find_map(|t| Some((t.schema, t.all_indexes().find(|i| i.oid == needed.0)?)));
        let Some((schema, index)) = found else { return Ok(true) };
        let schema = old.schema_by_id(schema).and_then(|schema| self.now.schema(into, &schema.name));
        let there = match schema.and_then(|schema| self.now.relation_in(schema.id, &index.name)) {
            Some(Relation::Index(table, id)) => table.all_indexes().find(|i| i.id == id).map(|i| i.oid),
            _ => None,
        };
        let there = there.ok_or_else(|| undefined(&index.name, self.name(by)))?;
        self.choice.there.insert(needed.0, there);
        Ok(true)
    }

    /// A column that is needed of something that is there must be the one of the backup.
    fn check_column(&self, by: u32, of: ObjectId, part: Part) -> Result<()> {
        let (Some(there), Part::Column(column)) = (self.choice.there.get(&of.0), part) else { return Ok(()) };
        let name = self.old.column_name(of, column);
        if name == self.now.column_name(ObjectId(*there), column) {
            return Ok(());
        }
        let column = format!("{}.{}", self.name(of.0), name.unwrap_or_default());
        Err(undefined(&column, self.name(by)))
    }
}
