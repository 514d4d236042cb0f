//! Catalog lookups by name, shared by queries and schema changes.
//!
//! Relations, schemas and databases are looked up here. The lookups of types, routines, operators and casts are in the
//! files of those names.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use meridian_catalog::{
    Authority, ColumnList, DatabaseDesc, Mark, Object, ObjectId, Part, Relation, Side, Sql, TableId, TableRef,
};
use meridian_datum::{PostgresVersion, Result, SqlError, SqlState};
use sqlparser::ast;

use super::load::{Hidden, UserNames};
use super::text::Lookups;
use super::undefined_table;
use crate::PlanContext;
use crate::routine::BodyNames;

/// Resolves names by the search path and the privileges of the current role.
pub(crate) struct Resolver<'a> {
    pub(super) ctx: &'a PlanContext<'a>,
    /// In stored SQL, the objects and columns that its marks refer to.
    pub(super) stored: Option<Arc<[(ObjectId, Part)]>>,
    /// A check or a default is being bound. Its text does not belong to the routine's body that uses it.
    pub(super) is_in_definition: bool,
    /// The table or the object that has that check or default, if it is known.
    pub(super) home: Option<ObjectId>,
    pub(super) user_names: UserNames,
    /// A bare name in a stored text was taken for a user's function or operator.
    pub(super) has_guessed: bool,
    /// Set only while a stored query is searched for them.
    pub(super) stray_marks: Option<Box<super::stray_marks::StrayMarks>>,
    pub(super) hidden: RefCell<Hidden>,
    /// Records what names of types and other objects resolve to. Set only for SQL that will be printed and stored.
    pub(super) lookups: Option<Box<RefCell<Lookups>>>,
    /// The user-defined types that were resolved. The plan depends on them.
    pub(super) types_used: RefCell<Vec<ObjectId>>,
    /// A name was resolved to a temporary object, so it would mean something else in another session.
    pub(super) names_temporary: Cell<bool>,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(ctx: &'a PlanContext<'a>) -> Self {
        Resolver {
            ctx,
            stored: None,
            is_in_definition: false,
            home: None,
            user_names: UserNames::OnPath,
            has_guessed: false,
            stray_marks: None,
            hidden: RefCell::default(),
            lookups: None,
            types_used: RefCell::default(),
            names_temporary: Cell::new(false),
        }
    }

    /// The body without quotes whose own text is being bound.
    pub(super) fn own_body(&self) -> Option<BodyNames<'a>> {
        self.ctx.unquoted_body.filter(|_| !self.is_in_definition)
    }

    /// `false` for a function or an operator that the caller of a body without quotes may have put on the search path.
    pub(super) fn is_trusted(&self, object: &meridian_catalog::Head) -> bool {
        // The owner of a check could have it call any function anyway.
        self.ctx.unquoted_body.is_none_or(|body| body.trusts(self.ctx, object))
            || self.home().is_some_and(|(owner, _)| owner == object.owner)
    }

    /// Refuses such an object as the meaning of a bare name in a check or a default. The stored text does not tell
    /// whether it was meant, so running it could lend privileges, and passing over it could change the result.
    pub(super) fn check_trust(&self, kind: &str, object: &meridian_catalog::Head) -> Result<()> {
        if !self.is_in_definition || self.is_trusted(object) {
            return Ok(());
        }
        let message = format!(
            "a check or default may mean {kind} {} of role \"{}\", which would run with another role's privileges",
            object.name, object.owner
        );
        Err(SqlError::new(SqlState::AMBIGUOUS_FUNCTION, message).with_hint(
            "If it is meant, give it to the owner of the routine. Otherwise take its schema from the search path.",
        ))
    }

    /// The schema in which a body without quotes has found a bare name of a relation or a type.
    fn schema_in_body(&self, name: &str) -> Option<&'a str> {
        self.own_body()?.schema_of(self.ctx.snapshot, name)
    }

    /// Looks up a user-defined type.
    pub(super) fn find_type(&self, parts: &[String]) -> Result<Option<Object>> {
        let snapshot = self.ctx.snapshot;
        let (schema, name) = match parts {
            [name] => (self.schema_in_body(name), name),
            [.., schema, name] => (Some(schema.as_str()), name),
            [] => return Ok(None),
        };
        schema.map_or(Ok(()), |schema| self.check_schema(schema))?;
        let path = self.search_path();
        let schemas = snapshot.type_schemas(self.ctx.database, &path, self.ctx.user, schema);
        Ok(schemas.into_iter().find_map(|id| snapshot.type_in(id, name)).cloned())
    }

    /// Looks up a relation by name, or by its mark in stored SQL.
    pub(super) fn find_relation(&self, name: &[String]) -> Result<Option<Relation>> {
        if let [mark] = name
            && let Some(Mark::Reference(number)) = Mark::of(mark)
        {
            return Ok(self.marked_relation(number));
        }
        let (version, name) = self.shape_named(name);
        let (schema, table) = match name {
            [t] => (self.schema_in_body(t), t),
            [s, t] => (Some(s.as_str()), t),
            [d, s, t] => {
                if d != self.ctx.database {
                    let full = name.join(".");
                    return Err(SqlError::unsupported(format!("cross-database reference to \"{full}\"")));
                }
                (Some(s.as_str()), t)
            }
            _ => {
                let full = name.join(".");
                let message = format!("improper relation name (too many dotted names): {full}");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        };
        schema.map_or(Ok(()), |schema| self.check_schema(schema))?;
        let PlanContext { snapshot, database, user, .. } = *self.ctx;
        let found = snapshot.resolve(database, &self.search_path(), user, schema, table);
        match &found {
            Some(Relation::Table(table) | Relation::Index(table, _)) => self.note_named(table.id.into()),
            Some(Relation::Object(object)) => self.note_named(object.id()),
            Some(Relation::Virtual(_)) | None => {}
        }
        let found = found.filter(|found| found.exists_in(version));
        self.note_lookup(|known| known.relations.extend(found.clone().map(|found| (name.to_vec(), found))));
        Ok(found)
    }

    /// Records the answer to a lookup if the SQL will be stored.
    #[inline]
    pub(super) fn note_lookup(&self, note: impl FnOnce(&mut Lookups)) {
        if let Some(lookups) = &self.lookups {
            note(&mut lookups.borrow_mut());
        }
    }

    /// Records the object that a name has resolved to, for `names_temporary`.
    pub(super) fn note_named(&self, id: ObjectId) {
        self.names_temporary.set(self.names_temporary.get() || id.is_temporary());
    }

    /// The version whose system table a name means, and the name without its mark. Stored SQL keeps the columns that it
    /// was bound with, whatever the session's version.
    pub(super) fn shape_named<'n>(&self, name: &'n [String]) -> (PostgresVersion, &'n [String]) {
        match name {
            [mark, name @ ..] if mark == Sql::OF_18 => (PostgresVersion::V18, name),
            _ if self.stored.is_some() => (PostgresVersion::V15, name),
            _ => (self.ctx.postgres_version(), name),
        }
    }

    /// The object or column that a mark's number stands for.
    pub(super) fn referenced(&self, number: usize) -> Option<(ObjectId, Part)> {
        Sql::held_by(number).or_else(|| self.stored.as_ref()?.get(number).copied())
    }

    fn marked_relation(&self, number: usize) -> Option<Relation> {
        let (id, _) = self.referenced(number)?;
        let snapshot = self.ctx.snapshot;
        let table = snapshot.table(TableId(id.0)).cloned().map(Relation::Table);
        table.or_else(|| snapshot.object(id).cloned().map(Relation::Object))
    }

    /// Replaces a column's mark in stored SQL by its current name. Other names are returned unchanged.
    pub(super) fn unmarked(&self, name: &str) -> String {
        match Mark::of(name) {
            Some(Mark::Reference(number)) => self.marked_column(number),
            Some(Mark::Merged(left, _)) => self.side_name(left),
            None => name.to_owned(),
        }
    }

    /// [`Self::unmarked`] for an identifier, which keeps its position.
    pub(super) fn unmarked_ident(&self, ident: &ast::Ident) -> ast::Ident {
        ast::Ident { value: self.unmarked(&ident.value), ..ident.clone() }
    }

    /// The alias with its columns by position, if stored SQL lists them by number.
    pub(super) fn positional(&self, alias: &ast::TableAlias) -> Option<ast::TableAlias> {
        let list = ColumnList::of(&alias.columns.first()?.name.value)?;
        let object = |number| self.referenced(number);
        let names = list.names(self.ctx.snapshot, &object, &|_, name| name.to_owned());
        let column =
            |name| ast::TableAliasColumnDef { name: ast::Ident::with_quote('"', name), data_type: None };
        Some(ast::TableAlias { columns: names.into_iter().map(column).collect(), ..alias.clone() })
    }

    /// For each column of a stored list of aliases, its origin if it was added since, and so has no alias.
    pub(super) fn later_columns(&self, alias: &ast::TableAlias) -> Vec<Option<(u32, i16)>> {
        let list =
            alias.columns.first().and_then(|first| ColumnList::of(&first.name.value)).unwrap_or_default();
        let entries =
            list.unabridged()
                .entries(self.ctx.snapshot, &|number| self.referenced(number), &|_, _| String::new());
        entries.into_iter().map(|(_, stored, _)| stored.map(|(id, column)| (id.0, column.0 as i16))).collect()
    }

    /// The relation and the number of the column that a mark stands for. They tell it from a later column of its name.
    pub(super) fn side_origin(&self, side: Side<'_>) -> Option<(u32, i16)> {
        let Side::Reference(number) = side else { return None };
        let (id, Part::Column(column)) = self.referenced(number)? else { return None };
        Some((id.0, column.0 as i16))
    }

    pub(super) fn side_name(&self, side: Side<'_>) -> String {
        match side {
            Side::Reference(number) => self.marked_column(number),
            Side::Name(name) => name.to_owned(),
        }
    }

    fn marked_column(&self, number: usize) -> String {
        let Some((id, Part::Column(column))) = self.referenced(number) else { return String::new() };
        self.ctx.snapshot.column_name(id, column).unwrap_or_default().to_owned()
    }

    /// Looks up a relation, or fails with 42P01.
    pub(super) fn relation(&self, name: &[String], position: u32) -> Result<Relation> {
        match self.find_relation(name).map_err(|e| e.or_position(position))? {
            Some(r) => Ok(r),
            None => Err(super::spanner_dialect::absent_table(name)
                .unwrap_or_else(|| undefined_table(name))
                .with_position(position)),
        }
    }

    /// Looks up the target of a write or schema change, which must be a stored table.
    pub(super) fn stored_table(&self, name: &[String], position: u32) -> Result<TableRef> {
        match self.relation(name, position)? {
            Relation::Table(t) => t.check_fields().map(|()| t),
            Relation::Virtual(v) => Err(SqlError::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("permission denied: \"{}\" is a system catalog", v.name),
            )),
            Relation::Index(..) | Relation::Object(_) => {
                let message = format!("\"{}\" is not a table", name.last().map_or("", String::as_str));
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
            }
        }
    }

    pub(super) fn note_type_use(&self, id: ObjectId) {
        self.types_used.borrow_mut().push(id);
    }

    /// Checks USAGE on the schema of a qualified name. Unqualified names need no check, because the search path omits
    /// schemas that the role may not use.
    pub(super) fn check_schema(&self, schema: &str) -> Result<()> {
        self.authority().check_schema(self.ctx.snapshot, self.ctx.database, schema)
    }

    /// Looks up a database, or fails with 3D000.
    pub(crate) fn database_named(&self, name: &str, at: u32) -> Result<&Arc<DatabaseDesc>> {
        let name = self.ctx.snapshot.whole_database_name(name);
        self.ctx.snapshot.database(name).ok_or_else(|| {
            let message = format!("database \"{name}\" does not exist");
            SqlError::new(SqlState::INVALID_CATALOG_NAME, message).with_position(at)
        })
    }

    /// The privileges of the current role.
    pub(crate) fn authority(&self) -> Authority {
        self.ctx.authority(None)
    }
}

/// `true` for `pg_catalog`, `information_schema` and `meridian`, which have no descriptors.
pub(super) fn is_system_schema(name: &str) -> bool {
    meridian_catalog::VIRTUAL_SCHEMAS.iter().any(|(known, _)| *known == name)
}

/// The error for a schema that has no descriptor. A system schema exists, but no statement can change it.
pub(super) fn undefined_schema(name: &str) -> SqlError {
    if is_system_schema(name) {
        return SqlError::new(
            SqlState::INSUFFICIENT_PRIVILEGE,
            format!("permission denied for schema {name}"),
        )
        .with_detail("System catalog modifications are currently disallowed.");
    }
    SqlError::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"))
}
