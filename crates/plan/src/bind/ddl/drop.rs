//! DROP: resolves the named objects and finds their dependents, for RESTRICT and CASCADE.

use std::collections::BTreeSet;

use meridian_catalog::{
    Bond, ColumnId, FIRST_USER_OID, IndexState, Object, ObjectId, Part, Relation, SchemaId, TableId,
    TableRef, describe_extension, quote_ident,
};
use meridian_datum::{Result, SqlError, SqlState};

use super::{BoundDdl, DdlBinder};
use crate::bind::resolver::undefined_schema;
use crate::ddl::{Ddl, Dropped};
use crate::parse::TableName;
use crate::parse::ddl::{DropKind, DropObjects};

/// A kind of object, as DROP names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Kind {
    /// `view`
    pub(super) word: &'static str,
    /// `DROP VIEW`
    pub(super) tag: &'static str,
}

pub(super) const TABLE: Kind = Kind { word: "table", tag: "DROP TABLE" };

pub(super) const VIEW: Kind = Kind { word: "view", tag: "DROP VIEW" };

pub(super) const MATERIALIZED_VIEW: Kind = Kind { word: "materialized view", tag: "DROP MATERIALIZED VIEW" };

pub(super) const SEQUENCE: Kind = Kind { word: "sequence", tag: "DROP SEQUENCE" };

pub(super) const DOMAIN: Kind = Kind { word: "domain", tag: "DROP DOMAIN" };

pub(super) const TYPE: Kind = Kind { word: "type", tag: "DROP TYPE" };

/// The object that a name in DROP resolves to.
enum Named {
    Table(TableRef),
    Object(Object),
}

impl Named {
    fn id(&self) -> ObjectId {
        match self {
            Named::Table(t) => t.id.into(),
            Named::Object(o) => o.id(),
        }
    }

    /// `true` if a DROP of this kind applies to the object. DROP TYPE also drops domains.
    fn is(&self, kind: Kind) -> bool {
        match self {
            Named::Object(Object::Type(t)) if kind == DOMAIN => t.domain().is_some(),
            _ => self.kind() == kind.word,
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            Named::Table(t) => t.kind(),
            Named::Object(o) => o.kind(),
        }
    }
}

impl DdlBinder<'_> {
    pub(super) fn drop(&mut self, d: &DropObjects) -> Result<BoundDdl> {
        let DropObjects { ref names, if_exists, cascade, .. } = *d;
        let kind = match d.kind {
            DropKind::Database { force } => {
                return Ok((self.drop_database(names, if_exists, force)?, "DROP DATABASE"));
            }
            DropKind::Extension => return Ok((self.drop_extensions(d)?, "DROP EXTENSION")),
            DropKind::Index { concurrently } => {
                // CONCURRENTLY cannot drop other objects in the same step.
                return Ok((self.drop_indexes(names, if_exists, cascade && !concurrently)?, "DROP INDEX"));
            }
            DropKind::Schema => return Ok((self.drop_schemas(names, if_exists, cascade)?, "DROP SCHEMA")),
            DropKind::MaterializedView => MATERIALIZED_VIEW,
            DropKind::Sequence => SEQUENCE,
            DropKind::Table => TABLE,
            DropKind::Type => TYPE,
            DropKind::View => VIEW,
        };
        Ok((self.drop_objects(kind, names, if_exists, cascade)?, kind.tag))
    }

    pub(super) fn drop_objects(
        &mut self,
        kind: Kind,
        names: &[TableName],
        if_exists: bool,
        cascade: bool,
    ) -> Result<Ddl> {
        let mut roots = Vec::new();
        for name in names {
            let parts = &name.parts;
            match self.named(kind, parts)? {
                Some(found) if found.is(kind) => {
                    self.refuse_internal(&found)?;
                    roots.push(found.id());
                }
                Some(found) => {
                    let name = parts.last().map_or("", String::as_str);
                    let (article, word) = (article(kind.word), kind.word);
                    let message = format!("\"{name}\" is not {article} {word}");
                    let (article, other) = (self::article(found.kind()), found.kind());
                    let hint = format!("Use DROP {} to remove {article} {other}.", other.to_uppercase());
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).with_hint(hint));
                }
                None => {
                    let word = if kind == DOMAIN { TYPE.word } else { kind.word };
                    let message = format!("{word} \"{}\" does not exist", parts.join("."));
                    if !if_exists {
                        let state = if word == TYPE.word {
                            SqlState::UNDEFINED_OBJECT
                        } else {
                            SqlState::UNDEFINED_TABLE
                        };
                        return Err(SqlError::new(state, message));
                    }
                    self.effects.notices.push(format!("{message}, skipping"));
                }
            }
        }
        self.may_drop(&roots)?;
        let dropped = self.with_users_or_refusal(&roots, cascade)?;
        Ok(if roots.is_empty() { Ddl::Nothing } else { Ddl::Drop(dropped) })
    }

    /// Refuses to drop an object that is a part of another, such as the sequence of an identity column.
    fn refuse_internal(&self, named: &Named) -> Result<()> {
        if let Named::Object(object) = named {
            super::range_type::refuse_multirange(self.ctx.snapshot, object)?;
        }
        let Named::Object(Object::Sequence(s)) = named else { return Ok(()) };
        let Some((table, column, Bond::Internal)) = s.owned_by else { return Ok(()) };
        let column = self.describe((table.into(), Part::Column(column)));
        let message =
            format!("cannot drop sequence {} because {column} requires it", quote_ident(&s.head.name));
        Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .with_hint(format!("You can drop {column} instead.")))
    }

    fn named(&self, kind: Kind, parts: &[String]) -> Result<Option<Named>> {
        if matches!(kind, TYPE | DOMAIN) {
            return Ok(self.resolver.find_type(parts)?.map(Named::Object));
        }
        match self.resolver.find_relation(parts)? {
            Some(Relation::Table(t)) => Ok(Some(Named::Table(t))),
            Some(Relation::Object(o)) => Ok(Some(Named::Object(o))),
            Some(Relation::Virtual(v)) => {
                let message = format!("permission denied: \"{}\" is a system catalog", v.name);
                Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
            }
            Some(Relation::Index(..)) => {
                let name = parts.last().map_or("", String::as_str);
                let message = format!("\"{name}\" is not {} {}", article(kind.word), kind.word);
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                    .with_hint("Use DROP INDEX to remove an index."))
            }
            None => Ok(None),
        }
    }

    pub(super) fn drop_schemas(
        &mut self,
        names: &[TableName],
        if_exists: bool,
        cascade: bool,
    ) -> Result<Ddl> {
        let snapshot = self.ctx.snapshot;
        let mut schemas: Vec<SchemaId> = Vec::new();
        let (mut roots, mut extensions) = (Vec::new(), Vec::new());
        for n in names {
            let name = n.last();
            let found = snapshot.database(self.ctx.database).and_then(|d| snapshot.schema(d.id, name));
            let Some(schema) = found else {
                if crate::bind::resolver::is_system_schema(name) {
                    let message =
                        format!("cannot drop schema {name} because it is required by the database system");
                    return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
                }
                let missing = undefined_schema(name);
                if !if_exists {
                    return Err(missing);
                }
                self.effects.notices.push(format!("{}, skipping", missing.message));
                continue;
            };
            if schemas.contains(&schema.id) {
                continue;
            }
            self.may_drop(&[schema.id.into()])?;
            let tables = snapshot.tables_in(schema.id).map(|t| t.id.into());
            let objects = snapshot.objects_in(schema.id).map(Object::id);
            let inside: Vec<ObjectId> = tables.chain(objects).collect();
            if let Some(&first) = inside.first().filter(|_| !cascade) {
                let message = format!("cannot drop schema {name} because other objects depend on it");
                return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_detail(format!("{} depends on schema {name}", self.describe((first, Part::Whole))))
                    .with_hint(CASCADE_HINT));
            }
            for extension in self.extensions_in(schema.id) {
                if !cascade {
                    let message = format!("cannot drop schema {name} because other objects depend on it");
                    return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                        .with_detail(format!("extension {} depends on schema {name}", extension.name))
                        .with_hint(CASCADE_HINT));
                }
                extensions.push(extension);
            }
            roots.extend(inside);
            // A publication may depend on the schema itself.
            roots.push(schema.id.into());
            schemas.push(schema.id);
        }
        if schemas.is_empty() {
            return Ok(Ddl::Nothing);
        }
        // One notice covers the schemas' contents and what depends on them.
        let earlier = self.effects.notices.len();
        let dropped = self.with_users(&roots, cascade)?;
        self.refuse_other_users(&extensions, &dropped)?;
        let tables = dropped.tables.iter().filter(|t| t.partition.is_none()).map(|t| ObjectId::from(t.id));
        let objects =
            dropped.objects.iter().filter(|o| o.references().iter().all(|r| r.bond == Bond::Normal));
        let wholes = tables.chain(objects.map(Object::id)).map(|id| (id, Part::Whole));
        let gone: Vec<_> = wholes
            .chain(dropped.parts.iter().copied().filter(|(_, part)| !matches!(part, Part::Member(_))))
            .collect();
        self.effects.notices.truncate(earlier);
        match (gone.as_slice(), extensions.as_slice()) {
            ([], []) => {}
            ([one], []) => self.effects.notices.push(format!("drop cascades to {}", self.describe(*one))),
            ([], [one]) => self.effects.notices.push(format!("drop cascades to extension {}", one.name)),
            _ => self
                .effects
                .notices
                .push(format!("drop cascades to {} other objects", gone.len() + extensions.len())),
        }
        Ok(Ddl::Drop(Dropped { schemas, ..dropped }))
    }

    /// The objects and parts that are dropped along with `roots`.
    ///
    /// # Errors
    /// 2BP01 if other objects depend on them and `cascade` is false.
    pub(super) fn with_users(&mut self, roots: &[ObjectId], cascade: bool) -> Result<Dropped> {
        let mut dropped = self.with_users_or_refusal(roots, cascade)?;
        dropped.refusal.take().map_or(Ok(dropped), Err)
    }

    /// Like [`Self::with_users`], for a statement that only drops. It may leave the error to [`Dropped::refusal`].
    pub(super) fn with_users_or_refusal(&mut self, roots: &[ObjectId], cascade: bool) -> Result<Dropped> {
        let snapshot = self.ctx.snapshot;
        let mut has_finished_user = false;
        // A statement may name an object twice.
        let mut named = BTreeSet::new();
        let mut gone: Vec<ObjectId> = roots.iter().copied().filter(|id| named.insert(*id)).collect();
        let mut parts: BTreeSet<(ObjectId, Part)> = BTreeSet::new();
        let mut needed: Vec<(ObjectId, String)> = Vec::new();
        let mut next = 0;
        while let Some(&object) = gone.get(next) {
            next += 1;
            for user in snapshot.users(object) {
                let (id, mut part) = (user.from.0, snapshot.part_lost(user.from));
                // A table can't do without a column of its partition key.
                if let (Part::Column(column), Some(table)) = (part, snapshot.table(TableId(id.0)))
                    && super::partition::is_in_key(table, column)
                {
                    part = Part::Whole;
                }
                // An extension's objects exist in all databases, but only dependents in this one count.
                let is_elsewhere = object.0 < FIRST_USER_OID && !self.is_here(id);
                if gone.contains(&id) || parts.contains(&user.from) || is_elsewhere {
                    continue;
                }
                if user.bond == Bond::Normal {
                    has_finished_user |=
                        !snapshot.table(TableId(id.0)).is_some_and(|t| is_unfinished(t, part));
                    let verb = if is_interleaved(snapshot.table(TableId(id.0)), object, part) {
                        "is interleaved in"
                    } else {
                        "depends on"
                    };
                    // The message names the whole object, because all of it is dropped.
                    let (user, object) = (self.describe((id, part)), self.describe((object, Part::Whole)));
                    needed.push((id, format!("{user} {verb} {object}")));
                }
                // CASCADE would drop one field, but stored composite values identify fields by position.
                if let Some(Object::Type(other)) = snapshot.object(id)
                    && other.relation().is_some()
                    && cascade
                {
                    let message =
                        format!("DROP ... CASCADE of what composite type {} needs", other.head.name);
                    return Err(SqlError::unsupported(message));
                }
                // Dropping a generation expression drops its column.
                let is_generated = |column| {
                    snapshot
                        .table(TableId(id.0))
                        .is_some_and(|t| t.columns.iter().any(|c| c.id == column && c.generated))
                };
                match part {
                    Part::Whole => gone.push(id),
                    Part::Default(column) if !is_generated(column) => drop(parts.insert(user.from)),
                    Part::Column(column) | Part::Default(column) if cascade => {
                        let with = self.with_column(id, column)?;
                        for user in snapshot.users(id) {
                            let is_user = user.from.1 == Part::Whole && with.contains(&(id, user.to.1));
                            if is_user && !gone.contains(&user.from.0) {
                                gone.push(user.from.0);
                            }
                        }
                        parts.extend(with);
                    }
                    _ => drop(parts.insert(user.from)),
                }
            }
        }
        // A cast that goes with one of its types leaves no value to convert.
        let is_cast = |id: &ObjectId| matches!(snapshot.object(*id), Some(Object::Cast(_)));
        let is_routine = |id: &ObjectId| matches!(snapshot.object(*id), Some(Object::Routine(_)));
        if roots.iter().all(|id| is_cast(id) || cascade && is_routine(id)) {
            for cast in gone.iter().filter(|id| is_cast(id)) {
                self.refuse_cast_in_use(*cast, |user| gone.contains(&user.0) || parts.contains(&user))?;
            }
        }
        // A foreign key to a partitioned table depends on each partition.
        for table in gone.iter().filter_map(|id| snapshot.table(TableId(id.0))) {
            for (child, key) in snapshot.keys_to_rows(table) {
                let user = (child.id.into(), Part::Constraint(key.oid));
                if !gone.contains(&user.0) && parts.insert(user) {
                    has_finished_user = true;
                    let table = self.describe((table.id.into(), Part::Whole));
                    needed.push((user.0, format!("{} depends on {table}", self.describe(user))));
                }
            }
        }
        // A partition goes with its table, whatever else it or its parts depend on.
        let is_partition = |id: &ObjectId| {
            let above = snapshot.table(TableId(id.0)).and_then(|table| snapshot.partitioned_parent(table));
            above.is_some_and(|above| gone.contains(&above.id.into()))
        };
        let needed: Vec<String> =
            needed.into_iter().filter(|(id, _)| !is_partition(id)).map(|(_, text)| text).collect();
        if !needed.is_empty() && !cascade {
            let what = match roots {
                [one] => self.describe((*one, Part::Whole)),
                _ => "desired object(s)".to_owned(),
            };
            let pronoun = if roots.len() == 1 { "it" } else { "them" };
            let message = format!("cannot drop {what} because other objects depend on {pronoun}");
            let refusal = SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_detail(needed.join("\n"))
                .with_hint(CASCADE_HINT);
            if has_finished_user {
                return Err(refusal);
            }
            let (roots, parts) = (roots.to_vec(), parts.into_iter().collect());
            return Ok(Dropped { roots, parts, refusal: Some(refusal), ..Dropped::default() });
        }
        match needed.len() {
            0 => {}
            1 => self
                .effects
                .notices
                .push(format!("drop cascades to {}", needed[0].split(" depends on ").next().unwrap_or(""))),
            several => self.effects.notices.push(format!("drop cascades to {several} other objects")),
        }
        parts.retain(|(id, _)| !gone.contains(id));
        let mut narrowed = Vec::new();
        for (id, _) in parts.iter().filter(|(_, part)| matches!(part, Part::Column(_))) {
            self.refuse_stored(*id, &gone)?;
            narrowed.extend(snapshot.table(TableId(id.0)).cloned());
        }
        let mut tables: Vec<TableRef> =
            gone.iter().filter_map(|id| snapshot.table(TableId(id.0))).cloned().collect();

        tables.sort_by_key(|t| std::cmp::Reverse(self.depth(t)));
        Ok(Dropped {
            roots: roots.to_vec(),
            schemas: Vec::new(),
            tables,
            objects: gone.iter().filter_map(|id| snapshot.object(*id)).cloned().collect(),
            parts: parts.into_iter().collect(),
            narrowed,
            refusal: None,
        })
    }

    /// A column, and the generated columns, indexes and constraints that depend on it.
    fn with_column(&mut self, id: ObjectId, column: ColumnId) -> Result<Vec<(ObjectId, Part)>> {
        let mut parts = vec![(id, Part::Column(column))];
        let Some(table) = self.ctx.snapshot.table(TableId(id.0)) else { return Ok(parts) };
        if table.primary.columns.iter().any(|c| c.column == column) {
            let what = format!("DROP ... CASCADE of a column of the primary key of table {}", table.name);
            return Err(SqlError::unsupported(what));
        }
        if table.is_region_column(column) {
            return Err(super::row_region::region_is_needed(
                table,
                &table.columns[table.ordinal(column)].name,
            ));
        }
        let is_referenced = |t: &TableRef| {
            t.foreign_keys.iter().any(|k| ObjectId::from(k.parent) == id && k.referenced.contains(&column))
        };
        let users = self.ctx.snapshot.users(id).iter();
        if users.filter_map(|user| self.ctx.snapshot.table(TableId(user.from.0.0))).any(is_referenced) {
            let what =
                format!("DROP ... CASCADE of a column of table {} that foreign keys refer to", table.name);
            return Err(SqlError::unsupported(what));
        }
        let name = &table.columns[table.ordinal(column)].name;
        for (reader, _) in super::alter_rename::generated_over(self.ctx.snapshot, table, name)? {
            parts.extend(self.with_column(id, table.columns[reader].id)?);
        }
        let keys = table.foreign_keys.iter().filter(|k| k.columns.contains(&column));
        parts.extend(keys.map(|k| (id, Part::Constraint(k.oid))));
        let (indexes, checks) = self.users_of_dropped_column(table, table.ordinal(column))?;
        for (child, key) in self.ctx.snapshot.keys_to(table.id) {
            if table.key_for(key, &key.referenced).is_some_and(|index| indexes.contains(&index.id)) {
                parts.push((child.id.into(), Part::Constraint(key.oid)));
            }
        }
        parts.extend(indexes.into_iter().map(|index| (id, Part::Index(index))));
        parts.extend(checks.into_iter().map(|check| (id, Part::Constraint(check.oid))));
        let desc = &table.columns[table.ordinal(column)];
        parts.extend(Self::parts_using(table, desc)?.into_iter().map(|part| (id, part)));
        parts.extend(self.foreign_parts_using(table, desc));
        Ok(parts)
    }

    /// The number of a table's interleaving ancestors. Children must be dropped before their parents.
    pub(super) fn depth(&self, table: &TableRef) -> usize {
        let parent = |t: &TableRef| t.interleave.and_then(|i| self.ctx.snapshot.table(i.parent)).cloned();
        std::iter::successors(parent(table), parent).count()
    }

    /// Describes an object or a part of it for messages.
    pub(super) fn describe(&self, (id, part): (ObjectId, Part)) -> String {
        let snapshot = self.ctx.snapshot;
        if let Some(object) = snapshot.object(id) {
            if let Part::Trigger(oid) = part {
                let trigger = object.head().notes.triggers.iter().find(|t| t.oid == oid);
                let name = quote_ident(trigger.map_or("", |t| &t.name));
                return format!("trigger {name} on {} {}", object.kind(), quote_ident(&object.head().name));
            }
            if let Part::Default(column) = part {
                let column = snapshot.column_name(id, column).unwrap_or_default();
                return format!("default value for column {column} of {}", self.describe((id, Part::Whole)));
            }
            if let (Object::Type(ty), Part::Constraint(oid)) = (object, part) {
                let check = ty.domain().and_then(|d| d.checks.iter().find(|c| ty.check_oid(&c.name) == oid));
                return format!("constraint {}", check.map_or("", |c| &c.name));
            }
            if let (Object::Publication(publication), Part::Member(member)) = (object, part) {
                let member = match snapshot.schema_by_id(SchemaId(member.0)) {
                    Some(schema) => format!("schema {}", quote_ident(&schema.name)),
                    None => self.describe((member, Part::Whole)),
                };
                return format!("publication of {member} in publication {}", publication.head.name);
            }
            if let Object::Operator(operator) = object {
                return format!(
                    "operator {}",
                    crate::bind::operator::shown(&operator.head.name, &operator.operands)
                );
            }
            if let Object::Cast(cast) = object {
                return format!("cast from {} to {}", cast.from, cast.to);
            }
            if let Object::Routine(routine) = object {
                let types: Vec<String> = routine.inputs().map(|p| p.ty.to_string()).collect();
                let name = quote_ident(&routine.head.name);
                return format!("{} {name}({})", object.kind(), types.join(","));
            }
            return format!("{} {}", object.kind(), quote_ident(&object.head().name));
        }
        let Some(table) = snapshot.table(TableId(id.0)) else {
            return describe_extension(id).unwrap_or_else(|| format!("object {id}"));
        };
        let whole = format!("{} {}", table.kind(), quote_ident(&table.name));
        let column = |id| table.columns.iter().find(|c| c.id == id).map_or("", |c| c.name.as_str());
        match part {
            Part::Whole => whole,
            Part::Column(id) => format!("column {} of {whole}", column(id)),
            Part::Default(id) => format!("default value for column {} of {whole}", column(id)),
            Part::Index(id) => format!("index {}", quote_ident(table.index(id).map_or("", |i| &i.name))),
            Part::Constraint(oid) => {
                format!("constraint {} on {whole}", table.constraint_name(oid).unwrap_or_default())
            }
            Part::Trigger(oid) => {
                let trigger = table.notes.triggers.iter().find(|t| t.oid == oid);
                format!("trigger {} on {whole}", quote_ident(trigger.map_or("", |t| &t.name)))
            }
            // Only publications have members.
            Part::Member(_) => whole,
            Part::Policy(oid) => {
                let policy = table.notes.security.policies.iter().find(|p| p.oid == oid);
                format!("policy {} on {whole}", quote_ident(policy.map_or("", |p| &p.name)))
            }
        }
    }
}

pub(super) const CASCADE_HINT: &str = "Use DROP ... CASCADE to drop the dependent objects too.";

/// `true` for an index or a constraint that a job may still be building or validating.
fn is_unfinished(table: &TableRef, part: Part) -> bool {
    match part {
        Part::Index(id) => table.index(id).is_some_and(|index| index.state != IndexState::Public),
        Part::Constraint(oid) => {
            table.checks.iter().any(|check| check.oid == oid && !check.validated)
                || table.foreign_keys.iter().any(|key| key.oid == oid && !key.validated)
        }
        _ => false,
    }
}

/// `true` if the dependency is that of a table interleaved in `parent`.
fn is_interleaved(table: Option<&TableRef>, parent: ObjectId, part: Part) -> bool {
    let own =
        table.and_then(|t| t.interleave.map(|i| i.parent).or(t.declared_parent_key().map(|key| key.parent)));
    part == Part::Whole && own.map(ObjectId::from) == Some(parent)
}

pub(super) fn article(word: &str) -> &'static str {
    if word.starts_with(['a', 'e', 'i', 'o', 'u']) { "an" } else { "a" }
}

/// `true` for the errors that IF EXISTS skips: the object is missing, or its schema, table or argument type.
pub(super) fn is_missing(error: &SqlError) -> bool {
    matches!(
        error.state,
        SqlState::UNDEFINED_FUNCTION
            | SqlState::UNDEFINED_OBJECT
            | SqlState::UNDEFINED_TABLE
            | SqlState::INVALID_SCHEMA_NAME
    )
}
