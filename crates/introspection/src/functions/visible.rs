//! Visibility: which object an unqualified name finds.

use meridian_catalog::objects::RelationRef;
use meridian_catalog::{Object, ObjectId, Relation, RoutineDesc, SchemaId, extension_of_type, objects};
use meridian_datum::plain::text_search::SearchKind;
use meridian_datum::{DataType, Datum, PostgresVersion, Result};

use super::reg::{function_schema_off_path, is_hidden, parse_reg, schema_off_path, search_schemas};
use super::{CatalogFunction, Scope};
use crate::built_in::{operators, procs};
use crate::pg_catalog::type_name;

/// Whether an unqualified name finds the relation: its schema is on the path, and none before has the name.
pub(super) fn is_visible(object: &RelationRef<'_>, scope: Scope<'_>) -> bool {
    let own = object.schema_name(scope.snapshot);
    let name = object.name();
    if scope.snapshot.relation_in(SchemaId::TEMPORARY, name).is_some() {
        let found = find_relation(scope, None, name);
        let is_temporary = matches!(&found, Some(Relation::Table(t) | Relation::Index(t, _)) if t.id.is_temporary())
            || matches!(&found, Some(Relation::Object(o)) if o.id().is_temporary());
        if is_temporary || object.is_temporary() {
            return is_temporary == object.is_temporary();
        }
    }
    for schema in search_schemas(scope) {
        if schema == own {
            return true;
        }
        let taken = scope.snapshot.resolve(scope.session.database(), &[], "", Some(&schema), name);
        if taken.is_some() {
            return false;
        }
    }
    false
}

/// `true` if a schema has a built-in type, a user's type or a row type of this name.
fn has_type(schema: &str, name: &str, scope: Scope<'_>) -> bool {
    if schema == "pg_catalog" {
        let is_it = |ty: DataType| ty.extension().is_none() && ty.pg_name() == name;
        let version = scope.session.postgres_version();
        return DataType::from_name(name).is_some_and(is_it)
            || crate::built_in::types::oid_named(schema, name).is_some()
            || meridian_catalog::virtual_table(schema, name).is_some_and(|table| table.exists_in(version));
    }
    let snapshot = scope.snapshot;
    let found = snapshot.database(scope.session.database()).and_then(|d| snapshot.schema(d.id, schema));
    found.is_some_and(|schema| {
        snapshot.type_in(schema.id, name).is_some()
            || matches!(
                snapshot.relation_in(schema.id, name),
                Some(Relation::Table(_) | Relation::Object(Object::View(_)))
            )
    })
}

/// `true` if a type is written with one of SQL's key words, which mean built-in types on any search path.
pub(super) fn is_type_syntax(text: &str, version: PostgresVersion) -> bool {
    const WORDS: &str = "bigint bit boolean char character dec decimal float int integer interval national nchar \
        numeric real smallint time timestamp varchar";
    let first = text.split([' ', '(', '[']).next().unwrap_or_default().to_ascii_lowercase();
    WORDS.split(' ').any(|word| word == first)
        || first == "double" && text.contains(' ')
        || first == "json" && version.is_18()
}

/// `true` if the search path has the schema `own`, and a type of this name before it.
fn is_type_hidden(path: &[String], own: &str, name: &str, scope: Scope<'_>) -> bool {
    let place = path.iter().position(|schema| schema == own).unwrap_or(0);
    path[..place].iter().any(|schema| has_type(schema, name, scope))
}

/// Whether an unqualified name finds the relation's row type.
pub(super) fn is_visible_row_type(relation: &RelationRef<'_>, scope: Scope<'_>) -> bool {
    let own = relation.schema_name(scope.snapshot);
    is_visible(relation, scope) && !is_type_hidden(&search_schemas(scope), own, relation.name(), scope)
}

/// Whether an unqualified name finds the user's type.
pub(super) fn is_visible_type(object: &Object, scope: Scope<'_>) -> bool {
    let (head, path) = (object.head(), search_schemas(scope));
    let Scope { snapshot, session } = scope;
    let has_name =
        |id: &SchemaId| snapshot.schema_by_id(*id).is_some_and(|s| has_type(&s.name, &head.name, scope));
    if has_name(&SchemaId::TEMPORARY) {
        let open = super::open_path(snapshot, session);
        let schemas = snapshot.type_schemas(session.database(), &open, &session.user(), None);
        return schemas.into_iter().find(has_name) == Some(head.schema)
            && !has_type("pg_catalog", &head.name, scope);
    }
    let own = scope.snapshot.schema_by_id(head.schema);
    own.is_some_and(|own| path.contains(&own.name) && !is_type_hidden(&path, &own.name, &head.name, scope))
}

/// Whether the search path leads to it first among those of its signature. Built-in functions come first.
pub(super) fn is_visible_routine(routine: &RoutineDesc, scope: Scope<'_>) -> bool {
    let snapshot = scope.snapshot;
    let Some(database) = snapshot.database(scope.session.database()) else { return false };
    let is_alike = |p: &procs::Proc| p.args.iter().copied().eq(routine.inputs().map(|input| input.ty.oid()));
    let is_built_in = procs::by_name(&routine.head.name).any(|p| {
        p.extension.is_none() && p.exists_in(scope.session.postgres_version()) && is_alike(p) && p.is_listed()
    });
    if is_built_in {
        return false;
    }
    let signature = routine.signature();
    let path = search_schemas(scope);
    let mut schemas = path.iter().filter_map(|s| snapshot.schema(database.id, s));
    let first = schemas.find_map(|s| {
        snapshot.routines_in(s.id, &routine.head.name).find(|other| other.signature() == signature)
    });
    first.is_some_and(|first| first.head.id == routine.head.id)
}

fn oid(d: &Datum) -> u32 {
    d.expect_int().unwrap_or_default() as u32
}

fn exists(found: bool) -> Datum {
    if found { Datum::Bool(true) } else { Datum::Null }
}

/// The composite type that has this oid among the relations. Its fields are the columns.
pub(super) fn composite(relation: u32, scope: Scope<'_>) -> Option<&Object> {
    scope
        .snapshot
        .objects_with(relation)
        .find(|o| matches!(o, Object::Type(t) if t.relation() == Some(relation)))
}

/// An argument that is a name or an oid. A name that does not exist is an error, an oid that does not exist is NULL.
pub(super) fn class(d: &Datum, scope: Scope<'_>) -> Result<Option<u32>> {
    match d {
        Datum::Int(oid) => {
            let oid = *oid as u32;
            let exists = objects::relation(scope.snapshot, oid).is_some() || composite(oid, scope).is_some();
            Ok(exists.then_some(oid))
        }
        other => {
            let path = super::open_path(scope.snapshot, scope.session);
            let (snapshot, session) = (scope.snapshot, scope.session);
            let text = other.expect_str().unwrap_or_default();
            parse_reg(
                snapshot,
                session.database(),
                &path,
                (&session.user(), session.is_unlisted()),
                text,
                &DataType::RegClass,
            )
            .map(Some)
        }
    }
}

/// The id of the column of a table or a view that a name or a number means.
pub(super) fn column_number(class: u32, column: &Datum, scope: Scope<'_>) -> Option<u32> {
    let object = objects::relation(scope.snapshot, class)?;
    let named = |name: &str| match &object {
        RelationRef::Table(t) => t.column_by_name(name).map(|(_, c)| c.id.0),
        RelationRef::Virtual(v) => v
            .shape(scope.session.postgres_version())
            .iter()
            .position(|c| c.name == name)
            .map(|at| at as u32 + 1),
        RelationRef::Object(o) => o.column(name).map(|id| id.0),
        RelationRef::Index(..) => None,
    };
    let has = |number: u32| match &object {
        RelationRef::Table(t) => t.columns.iter().any(|c| c.id.0 == number),
        RelationRef::Virtual(v) => {
            number > 0 && number as usize <= v.shape(scope.session.postgres_version()).len()
        }
        RelationRef::Object(Object::View(v)) => number > 0 && number as usize <= v.columns.len(),
        RelationRef::Object(_) | RelationRef::Index(..) => false,
    };
    match column {
        Datum::Int(number) => {
            u32::try_from(*number).ok().map(|n| scope.snapshot.numbered(class, n).0).filter(|id| has(*id))
        }
        other => named(other.expect_str().unwrap_or_default()),
    }
}

pub(super) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    use CatalogFunction as F;
    let snapshot = scope.snapshot;
    Ok(match function {
        F::TableIsVisible => {
            let relation = oid(&args[0]);
            match objects::relation(snapshot, relation) {
                Some(found) => Datum::Bool(is_visible(&found, scope)),
                None => composite(relation, scope).map(|o| is_visible_type(o, scope)).into(),
            }
        }
        F::TypeIsVisible => {
            let oid = oid(&args[0]);
            // The type of a relation's rows has its name.
            let own = snapshot.user_type(oid).and_then(|t| t.user_type().map(|t| t.oid));
            if let Some(relation) = own.and_then(|own| objects::relation(snapshot, own)) {
                return Ok(Datum::Bool(is_visible_row_type(&relation, scope)));
            }
            match snapshot.user_type(oid).and_then(|t| snapshot.object(ObjectId(t.user_type()?.oid))) {
                Some(object) => Datum::Bool(is_visible_type(object, scope)),
                None if own == Some(meridian_datum::commit_timestamp::OID) => Datum::Bool(false),
                None => match DataType::from_oid(oid, -1).and_then(|ty| extension_of_type(&ty)) {
                    Some(extension) => Datum::Bool(schema_off_path(extension, scope).is_none()),
                    None => type_name(oid)
                        .map(|name| {
                            if name.starts_with("information_schema.") {
                                search_schemas(scope).iter().any(|schema| schema == "information_schema")
                            } else {
                                !is_hidden(&name, scope)
                            }
                        })
                        .into(),
                },
            }
        }
        F::FunctionIsVisible => match super::routine::routine(scope, oid(&args[0])) {
            Some(routine) => Datum::Bool(is_visible_routine(routine, scope)),
            None => procs::by_oid(oid(&args[0]), scope.session.postgres_version())
                .map(|p| {
                    search_schemas(scope).iter().any(|schema| schema == p.schema())
                        && function_schema_off_path(p, scope).is_none()
                })
                .into(),
        },
        F::SearchConfigIsVisible => {
            super::text_search::is_visible(SearchKind::Configuration, oid(&args[0]), scope).into()
        }
        F::SearchDictionaryIsVisible => {
            super::text_search::is_visible(SearchKind::Dictionary, oid(&args[0]), scope).into()
        }
        F::OperatorIsVisible | F::StatisticsIsVisible => match snapshot.object(ObjectId(oid(&args[0]))) {
            Some(object @ (Object::Operator(_) | Object::Statistics(_))) => {
                let schema = snapshot.schema_by_id(object.head().schema);
                schema.map(|schema| search_schemas(scope).contains(&schema.name)).into()
            }
            _ => exists(operators::by_oid(oid(&args[0])).is_some()),
        },
        other => panic!("{other:?} is not about visibility"),
    })
}

/// The table behind a name or an oid, for functions that are about tables.
pub(super) fn resolve_class<'a>(d: &Datum, scope: Scope<'a>) -> Result<Option<RelationRef<'a>>> {
    Ok(class(d, scope)?.and_then(|oid| objects::relation(scope.snapshot, oid)))
}

/// Whether a name resolves at all; used where PostgreSQL reports a missing relation.
pub(super) fn find_relation(scope: Scope<'_>, schema: Option<&str>, name: &str) -> Option<Relation> {
    let path = super::open_path(scope.snapshot, scope.session);
    let session = scope.session;
    scope.snapshot.resolve(session.database(), &path, &session.user(), schema, name)
}
