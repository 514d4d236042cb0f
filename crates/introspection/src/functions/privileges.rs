//! What roles may do: `has_table_privilege` and its kin, `pg_has_role`, `acldefault`.
//!
//! Each takes the role (the current one where it is left out), the object, and privileges of which one is enough. A name that
//! does not exist is an error, an oid that does not exist is NULL.

use meridian_catalog::objects::RelationRef;
use meridian_catalog::{
    AccessList, Authority, CatalogSnapshot, ColumnId, Object, ObjectId, Part, Privileges, RoleId, Securable,
    VIRTUAL_SCHEMAS, objects, relation_name,
};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};

use super::visible::{class, column_number, composite};
use super::{CatalogFunction, Scope, SessionInfo};
use crate::built_in::listing::LANGUAGES;
use crate::built_in::procs;
use crate::pg_catalog::maker::texts;
use crate::pg_catalog::{addresses, mentioned_roles, role_name, schema_oid};

/// One of the wanted privileges, and whether it must come with the right to pass it on.
type Wanted = (Privileges, bool);

/// Reads `SELECT, UPDATE WITH GRANT OPTION`.
fn wanted(text: &str, kind: Securable) -> Result<Vec<Wanted>> {
    let one = |one: &str| {
        let folded = one.trim().to_ascii_lowercase();
        let plain = folded.strip_suffix("with grant option").map(str::trim_end);
        let known = Privileges::named(plain.unwrap_or(&folded)).filter(|p| kind.all().has(*p));
        // PostgreSQL still knows a privilege that nothing has.
        let rule =
            (kind == Securable::Table && plain.unwrap_or(&folded) == "rule").then_some(Privileges::NONE);
        let known = known.or(rule).ok_or_else(|| unrecognized(one.trim()))?;
        Ok((known, plain.is_some()))
    };
    text.split(',').map(one).collect()
}

fn unrecognized(privilege: &str) -> SqlError {
    SqlError::invalid_parameter(format!("unrecognized privilege type: \"{privilege}\""))
}

fn undefined_role(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
}

/// The role that an argument names; the current one without an argument.
fn authority(role: Option<&Datum>, scope: Scope<'_>) -> Result<Authority> {
    let session = scope.session;
    let of = |name: &str| Authority::of(scope.snapshot, name, session.database(), true);
    match role {
        None => Ok(scope.authority()),
        Some(Datum::Int(oid)) => {
            let name = role_name(scope, *oid as u32);
            Ok(name.map_or_else(|| Authority::of(scope.snapshot, "", "", false), |name| of(&name)))
        }
        Some(name) => match name.expect_str().unwrap_or_default() {
            "public" => Ok(Authority::of(scope.snapshot, "", "", false)),
            name if mentioned_roles(scope).any(|known| known == name) => Ok(of(name)),
            name => Err(undefined_role(name)),
        },
    }
}

/// Whether a role may do one of the wanted things with an object, or a part of it.
fn may(scope: Scope<'_>, who: &Authority, id: ObjectId, part: Part, wanted: &[Wanted]) -> Datum {
    let snapshot = scope.snapshot;
    if snapshot.owned(id).is_none() {
        return Datum::Null;
    }
    let (may, may_grant) = (who.may(snapshot, id, part), who.may_grant(snapshot, id, part));
    // What is granted on a table is granted on its columns.
    let (all, all_grant) = match part {
        Part::Whole => (may, may_grant),
        _ => (
            may.and(who.may(snapshot, id, Part::Whole)),
            may_grant.and(who.may_grant(snapshot, id, Part::Whole)),
        ),
    };
    let holds = |(one, grant): &Wanted| !one.is_empty() && if *grant { all_grant } else { all }.has(*one);
    Datum::Bool(wanted.iter().any(holds))
}

/// A virtual table may be read by those that it is open to.
fn with_virtual(who: &Authority, is_open: bool, wanted: &[Wanted]) -> Datum {
    let holds = |(one, grant): &Wanted| who.is_superuser() || *one == Privileges::SELECT && is_open && !grant;
    Datum::Bool(wanted.iter().any(holds))
}

fn relation(
    role: Option<&Datum>,
    of: &Datum,
    column: Option<&Datum>,
    text: &str,
    scope: Scope<'_>,
) -> Result<Datum> {
    let kind = if column.is_some() { Securable::Column } else { Securable::Table };
    let who = authority(role, scope)?;
    let oid = class(of, scope)?;
    let wanted = wanted(text, kind)?;
    // PostgreSQL 18 no longer knows RULE.
    if scope.session.postgres_version().is_18() && wanted.iter().any(|(privilege, _)| privilege.is_empty()) {
        return Err(unrecognized("RULE"));
    }
    let Some(oid) = oid else { return Ok(Datum::Null) };
    let part = match column {
        None => Part::Whole,
        Some(column) => match column_number(oid, column, scope) {
            Some(number) => Part::Column(ColumnId(number)),
            // System columns, and those of other kinds of relations, have the privileges of the whole.
            None if addresses::has_column(scope, oid, column) => Part::Whole,
            None if matches!(column, Datum::Int(_)) => return Ok(Datum::Null),
            None => {
                let name = column.expect_str().unwrap_or_default();
                let of_type = || composite(oid, scope).map(|ty| ty.head().name.as_str());
                let relation = relation_name(scope.snapshot, oid).or_else(of_type).unwrap_or_default();
                let message = format!("column \"{name}\" of relation \"{relation}\" does not exist");
                return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
            }
        },
    };
    if let Some(ty) = composite(oid, scope) {
        return Ok(Datum::Bool(who.is_superuser() || who.owns(scope.snapshot, ty.id())));
    }
    Ok(match objects::relation(scope.snapshot, oid) {
        Some(RelationRef::Virtual(v)) => with_virtual(&who, v.readers.include(&who, scope.snapshot), &wanted),
        Some(RelationRef::Index(t, _)) => may(scope, &who, t.id.into(), Part::Whole, &wanted),
        _ => may(scope, &who, ObjectId(oid), part, &wanted),
    })
}

fn any_column(role: Option<&Datum>, of: &Datum, text: &str, scope: Scope<'_>) -> Result<Datum> {
    let whole = relation(role, of, None, text, scope)?;
    let wanted = wanted(text, Securable::Column)?;
    let (who, oid) = (authority(role, scope)?, class(of, scope)?);
    Ok(match (whole, oid) {
        (Datum::Bool(false), Some(oid)) => {
            let has = |(one, grant): &Wanted| {
                if *grant {
                    who.may_grant_a_column(scope.snapshot, ObjectId(oid), *one)
                } else {
                    who.may_with_a_column(scope.snapshot, ObjectId(oid), *one)
                }
            };
            Datum::Bool(wanted.iter().any(has))
        }
        (whole, _) => whole,
    })
}

fn schema(role: Option<&Datum>, of: &Datum, text: &str, scope: Scope<'_>) -> Result<Datum> {
    let who = authority(role, scope)?;
    let id = match of {
        Datum::Int(oid) => *oid as u32,
        name => {
            let name = name.expect_str().unwrap_or_default();
            let undefined =
                || SqlError::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"));
            schema_oid(scope.snapshot, scope.session.database(), name).ok_or_else(undefined)?
        }
    };
    let wanted = wanted(text, Securable::Schema)?;
    if id == meridian_datum::commit_timestamp::SCHEMA_OID || VIRTUAL_SCHEMAS.iter().any(|(_, oid)| *oid == id)
    {
        let holds = |(one, grant): &Wanted| who.is_superuser() || *one == Privileges::USAGE && !grant;
        return Ok(Datum::Bool(wanted.iter().any(holds)));
    }
    Ok(may(scope, &who, ObjectId(id), Part::Whole, &wanted))
}

fn database(role: Option<&Datum>, of: &Datum, text: &str, scope: Scope<'_>) -> Result<Datum> {
    let who = authority(role, scope)?;
    let id = match of {
        Datum::Int(oid) => ObjectId(*oid as u32),
        name => {
            let name = name.expect_str().unwrap_or_default();
            let undefined = || {
                SqlError::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
            };
            scope.snapshot.database(name).ok_or_else(undefined)?.id.into()
        }
    };
    Ok(may(scope, &who, id, Part::Whole, &wanted(text, Securable::Database)?))
}

/// A function or a type, by its oid or by a name of the type `reg`. Every role may use those that are built in.
fn named_object(
    who: &Authority,
    of: &Datum,
    reg: &DataType,
    wanted: &[Wanted],
    scope: Scope<'_>,
) -> Result<Datum> {
    let (snapshot, session) = (scope.snapshot, scope.session);
    let oid = match of {
        Datum::Int(oid) => *oid as u32,
        name => {
            let (name, path) = (name.expect_str().unwrap_or_default(), super::open_path(snapshot, session));
            super::reg::parse_reg(
                snapshot,
                session.database(),
                &path,
                (&session.user(), session.is_unlisted()),
                name,
                reg,
            )?
        }
    };
    // An array has the privileges of its elements' type.
    let id = ObjectId(snapshot.user_type(oid).and_then(|ty| Some(ty.user_type()?.oid)).unwrap_or(oid));
    let exists = || match reg {
        DataType::RegProcedure => procs::by_oid(oid, session.postgres_version()).is_some(),
        _ => super::reg::type_text_in(oid, scope).is_some(),
    };
    Ok(match snapshot.object(id) {
        Some(Object::Routine(_) | Object::Type(_)) => may(scope, who, id, Part::Whole, wanted),
        _ if !who.is_superuser() && !exists() => Datum::Null,
        _ => Datum::Bool(wanted.iter().any(|(_, grant)| !grant || who.is_superuser())),
    })
}

/// Checks that a language or a tablespace exists, if it is given by its name.
fn check_built_in(kind: &str, of: &Datum) -> Result<()> {
    match of {
        Datum::Text(name) if !crate::is_built_in_object(kind, name) => {
            let message = format!("{} \"{name}\" does not exist", kind.to_ascii_lowercase());
            Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
        }
        _ => Ok(()),
    }
}

/// Every role may use the languages, which are all built in.
fn language(role: Option<&Datum>, of: &Datum, text: &str, scope: Scope<'_>) -> Result<Datum> {
    let who = authority(role, scope)?;
    check_built_in("LANGUAGE", of)?;
    let wanted = wanted(text, Securable::Language)?;
    Ok(match of {
        _ if who.is_superuser() => Datum::Bool(true),
        Datum::Int(oid) if LANGUAGES.line(*oid as u32).is_none() => Datum::Null,
        _ => Datum::Bool(wanted.iter().any(|(_, grant)| !grant)),
    })
}

/// `pg_has_role`: `MEMBER` belongs to it, `SET` may become it, `USAGE` has its rights.
fn has_role(role: Option<&Datum>, of: &Datum, text: &str, scope: Scope<'_>) -> Result<Datum> {
    let who = authority(role, scope)?;
    let target = match of {
        Datum::Int(oid) => RoleId(*oid as u32),
        name => {
            let name = name.expect_str().unwrap_or_default();
            if !mentioned_roles(scope).any(|known| known == name) {
                return Err(undefined_role(name));
            }
            scope.snapshot.roles().id_of(name)
        }
    };
    let roles = scope.snapshot.roles();
    for one in text.split(',') {
        let folded = one.trim().to_ascii_lowercase();
        let admin =
            folded.strip_suffix("with admin option").or_else(|| folded.strip_suffix("with grant option"));
        let plain = admin.map_or(&*folded, str::trim_end);
        let holds = match (plain, admin.is_some()) {
            ("member" | "usage" | "set", true) if scope.session.postgres_version().is_18() => {
                who.is_superuser() || roles.admin_for(who.role, target, false).is_some()
            }
            ("member" | "usage" | "set", true) => who.may_admit(scope.snapshot, target),
            ("set", false) => who.may_become(scope.snapshot, target),
            ("member", false) => who.is_member(target) || roles.closure(who.role, false).contains(&target),
            ("usage", false) => who.is_member(target),
            _ => return Err(unrecognized(one.trim())),
        };
        if holds {
            return Ok(Datum::Bool(true));
        }
    }
    Ok(Datum::Bool(false))
}

/// `has_largeobject_privilege`, given the owner and the list of the object if it exists.
///
/// # Errors
/// An unknown role or privilege.
pub fn has_large_object_privilege(
    args: &[Datum],
    object: Option<(RoleId, &AccessList)>,
    snapshot: &CatalogSnapshot,
    session: &dyn SessionInfo,
) -> Result<Datum> {
    let who = authority(args.first().filter(|_| args.len() == 3), Scope { snapshot, session })?;
    let wanted = wanted(args.last().and_then(Datum::expect_str).unwrap_or_default(), Securable::LargeObject)?;
    let Some((owner, list)) = object else { return Ok(Datum::Null) };
    let holds = |(one, grant): &Wanted| {
        let mut own = list.0.iter().filter(|entry| entry.to == RoleId::PUBLIC || who.is_member(entry.to));
        match *grant {
            true => who.is_member(owner) || own.any(|entry| entry.options.has(*one)),
            false => who.is_superuser() || own.any(|entry| entry.privileges.has(*one)),
        }
    };
    Ok(Datum::Bool(wanted.iter().any(holds)))
}

/// `pg_get_acl` for the objects of the catalog: their own list, as their row in the catalog table `class` shows it.
pub fn access_list_of(
    (class, id, column): (u32, u32, u32),
    snapshot: &CatalogSnapshot,
    session: &dyn SessionInfo,
) -> Option<AccessList> {
    let object = ObjectId(id);
    let home = match snapshot.securable(object)? {
        Securable::Table | Securable::Sequence => "pg_class",
        Securable::Database => "pg_database",
        Securable::Schema => "pg_namespace",
        Securable::Type => "pg_type",
        Securable::Function => "pg_proc",
        _ => return None,
    };
    let part = if column == 0 { Part::Whole } else { Part::Column(snapshot.numbered(id, column)) };
    let list = snapshot.notes(object)?.grants.get(&part)?;
    let owner = snapshot.roles().id_of(snapshot.owned(object)?.2);
    (meridian_catalog::virtual_table("pg_catalog", home)?.oid == class)
        .then(|| list.shown(owner, session.postgres_version()))
}

/// An access list as a value of SQL.
pub fn access_items(list: &AccessList, snapshot: &CatalogSnapshot) -> Datum {
    texts(list.texts(snapshot.roles()))
}

pub(super) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    use CatalogFunction as F;
    if function == F::AccessDefault {
        let kind = args[0].expect_str().and_then(Securable::of_letter).ok_or_else(|| {
            let letter = args[0].expect_str().unwrap_or_default();
            SqlError::internal(format!("unrecognized object type abbreviation: {letter}"))
        })?;
        let owner = RoleId(args[1].expect_int().unwrap_or_default() as u32);
        let list = kind.default_list(owner).shown(owner, scope.session.postgres_version());
        return Ok(access_items(&list, scope.snapshot));
    }
    if function == F::RowSecurityActive {
        let who = authority(None, scope)?;
        let table =
            class(&args[0], scope)?.and_then(|oid| scope.snapshot.table(meridian_catalog::TableId(oid)));
        return Ok(Datum::Bool(table.is_some_and(|table| who.is_policed_in(table))));
    }
    let (privilege, rest) = args.split_last().expect("privileges come last");
    let text = privilege.expect_str().unwrap_or_default();
    // The object, or a table and its column, and before it a role where one is named.
    let objects = if function == F::ColumnPrivilege { 2 } else { 1 };
    let (role, object) = rest.split_at(rest.len() - objects);
    let role = role.first();
    match function {
        F::TablePrivilege => relation(role, &object[0], None, text, scope),
        F::ColumnPrivilege => relation(role, &object[0], Some(&object[1]), text, scope),
        F::AnyColumnPrivilege => any_column(role, &object[0], text, scope),
        F::SequencePrivilege => {
            let (who, wanted) = (authority(role, scope)?, wanted(text, Securable::Sequence)?);
            let oid = class(&object[0], scope)?;
            if let Some(relation) = oid.and_then(|oid| objects::relation(scope.snapshot, oid))
                && !matches!(relation, RelationRef::Object(Object::Sequence(_)))
            {
                let message = format!("\"{}\" is not a sequence", relation.name());
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            Ok(oid.map_or(Datum::Null, |oid| may(scope, &who, ObjectId(oid), Part::Whole, &wanted)))
        }
        F::SchemaPrivilege => schema(role, &object[0], text, scope),
        F::DatabasePrivilege => database(role, &object[0], text, scope),
        F::HasRole => has_role(role, &object[0], text, scope),
        F::FunctionPrivilege => {
            let (who, wanted) = (authority(role, scope)?, wanted(text, Securable::Function)?);
            named_object(&who, &object[0], &DataType::RegProcedure, &wanted, scope)
        }
        F::TypePrivilege => {
            let (who, wanted) = (authority(role, scope)?, wanted(text, Securable::Type)?);
            named_object(&who, &object[0], &DataType::RegType, &wanted, scope)
        }
        F::LanguagePrivilege => language(role, &object[0], text, scope),
        F::TablespacePrivilege => {
            let who = authority(role, scope)?;
            check_built_in("TABLESPACE", &object[0])?;
            wanted(text, Securable::Tablespace)?;
            Ok(Datum::Bool(who.is_superuser()))
        }
        other => panic!("{other:?} is not about privileges"),
    }
}
