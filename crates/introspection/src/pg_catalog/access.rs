//! Access lists in the tables that have one for each row (`relacl` and its kin), and `pg_default_acl`.
//!
//! Rows are made without them, and get them here by the oid of their object: whatever makes rows of a kind of object need not
//! know of privileges.

use meridian_catalog::{
    AccessList, ColumnId, DatabaseId, Grant, Hint, Notes, ObjectId, Part, Privileges, RoleId, SchemaId,
    Securable, TableId, TableRef, VIRTUAL_SCHEMAS, VirtualTable,
};
use meridian_datum::Datum;

use super::maker::{Maker, int, oid, text, texts};
use super::{Context, NAMESPACE, Rows, roles};

fn items(ctx: Context<'_>, list: &AccessList) -> Datum {
    texts(list.texts(ctx.scope.snapshot.roles()))
}

/// Fills in the access lists of the rows of a table that has them.
pub(super) fn with_lists(ctx: Context<'_>, table: &VirtualTable, mut rows: Rows) -> Rows {
    let columns = match table.name {
        "pg_class" => ("oid", "relacl"),
        "pg_attribute" => ("attrelid", "attacl"),
        "pg_namespace" => ("oid", "nspacl"),
        "pg_database" => ("oid", "datacl"),
        "pg_type" => ("oid", "typacl"),
        "pg_proc" => ("oid", "proacl"),
        _ => return rows,
    };
    let at = |name: &str| {
        let found = table.columns.iter().position(|c| c.name == name);
        found.unwrap_or_else(|| panic!("{} has the column {name}", table.name))
    };
    let (id, list) = (at(columns.0), at(columns.1));
    let secured = (table.name == "pg_class").then(|| (at("relrowsecurity"), at("relforcerowsecurity")));
    let number = (table.name == "pg_attribute").then(|| at("attnum"));
    let collated = match table.name {
        "pg_attribute" => Some((at("atttypid"), at("attcollation"))),
        "pg_type" => Some((id, at("typcollation"))),
        _ => None,
    };
    let hinted: &[(Hint, &str)] = match table.name {
        "pg_class" => &[(Hint::Identity, "relreplident")],
        "pg_attribute" => &[
            (Hint::Statistics, "attstattarget"),
            (Hint::Statistics, "attstattarget_18"),
            (Hint::Storage, "attstorage"),
            (Hint::Compression, "attcompression"),
        ],
        _ => &[],
    };
    let hinted: Vec<(Hint, usize)> = hinted.iter().map(|(hint, column)| (*hint, at(column))).collect();
    let snapshot = ctx.scope.snapshot;
    let composites = ctx.objects().take_while(|_| number.is_some()).filter_map(|object| match object {
        meridian_catalog::Object::Type(ty) => Some((ty.relation()?, &ty.head.notes)),
        _ => None,
    });
    let composites: std::collections::HashMap<u32, &Notes> = composites.collect();
    // The rows of a relation's columns follow each other, and share one search for its descriptor.
    let (mut last, mut notes, mut stored) = (None, None::<&Notes>, None::<&TableRef>);
    for row in &mut rows {
        let object = ObjectId(row[id].expect_int().unwrap_or_default() as u32);
        if last.replace(object) != Some(object) {
            notes = snapshot.notes(object);
            stored = number.and_then(|_| snapshot.table(TableId(object.0)));
        }
        let part = match number {
            Some(number) => {
                let column = u32::try_from(row[number].expect_int().unwrap_or_default()).unwrap_or_default();
                Part::Column(stored.map_or(ColumnId(column), |t| t.numbered(column)))
            }
            None => Part::Whole,
        };
        if let (Some((enabled, forced)), Some(notes)) = (secured, notes) {
            row[enabled] = Datum::Bool(notes.security.enabled);
            row[forced] = Datum::Bool(notes.security.forced);
        }
        for (hint, column) in &hinted {
            let value = notes.and_then(|notes| match hint {
                // It may be an index that says so.
                Hint::Identity => {
                    notes.hints.iter().find(|((_, hint), _)| *hint == Hint::Identity).map(|(_, v)| v)
                }
                _ => notes.hints.get(&(part, *hint)),
            });
            if let Some(value) = value {
                row[*column] = match hint {
                    // The default target is -1 in PostgreSQL 15, and NULL since 17.
                    Hint::Statistics if value == "-1" => continue,
                    Hint::Statistics => Datum::Int(value.parse().unwrap_or(-1)),
                    _ => text(&**value),
                };
            }
        }
        if let Some((ty, collation)) = collated.filter(|(_, at)| row[*at] != Datum::Int(0)) {
            let of_domain =
                || Some(snapshot.type_collation(&snapshot.user_type(row[ty].expect_int()? as u32)?));
            if let Some(own) = notes
                .or_else(|| composites.get(&object.0).copied())
                .and_then(|notes| notes.collation(part))
                .or_else(of_domain)
            {
                row[collation] = oid(own);
            }
        }
        // A row type has the oid of its relation, but not its privileges.
        let is_row_type = table.name == "pg_type"
            && !matches!(snapshot.object(object), Some(meridian_catalog::Object::Type(_)));
        let own = notes.filter(|_| !is_row_type).and_then(|notes| notes.grants.get(&part));
        if let Some(own) = own {
            let owner = snapshot.roles().id_of(snapshot.owned(object).map_or("", |(.., owner)| owner));
            row[list] = items(ctx, &own.shown(owner, ctx.scope.session.postgres_version()));
        } else if table.name == "pg_namespace" && is_open(ctx, object) {
            row[list] =
                items(ctx, &snapshot.access_list(object, Part::Whole).unwrap_or_else(of_virtual_schema));
        }
    }
    rows
}

/// Everybody may look into the schemas of the system, which is not the default of schemas.
fn of_virtual_schema() -> AccessList {
    let mut list = Securable::Schema.default_list(RoleId::ROOT);
    list.0.push(Grant {
        to: RoleId::PUBLIC,
        by: RoleId::ROOT,
        privileges: Privileges::USAGE,
        options: Privileges::NONE,
    });
    list
}

/// The privileges that a new database has, which dumps leave out.
pub(super) fn pg_init_privs(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "objoid classoid objsubid privtype initprivs");
    let cron = ctx.scope.snapshot.cron(ctx.scope.session.database());
    for (class, id) in super::databases::cron_members(ctx) {
        for (part, initial) in cron.into_iter().flat_map(|cron| cron.initial_grants(id)) {
            let owner = ctx.scope.snapshot.owned(id).map_or("", |(.., owner)| owner);
            let initial =
                initial.shown(ctx.scope.snapshot.roles().id_of(owner), ctx.scope.session.postgres_version());
            let column = if let Part::Column(column) = part { column.0 } else { 0 };
            rows.push([oid(id.0), oid(class), int(column), text("e"), items(ctx, &initial)]);
        }
    }
    for system in ctx.virtual_tables() {
        let list = items(ctx, &super::system_tables::access_list(ctx, system));
        rows.push([oid(system.oid), oid(super::CLASS_OID), int(0), text("i"), list]);
    }
    for (_, id) in VIRTUAL_SCHEMAS {
        rows.push([oid(*id), oid(NAMESPACE), int(0), text("i"), items(ctx, &of_virtual_schema())]);
    }
    rows.finish()
}

fn is_open(ctx: Context<'_>, schema: ObjectId) -> bool {
    let named = ctx.scope.snapshot.schema_by_id(SchemaId(schema.0));
    named.is_some_and(|s| s.name == "public") || VIRTUAL_SCHEMAS.iter().any(|(_, oid)| *oid == schema.0)
}

/// The letter of a kind of objects in `pg_default_acl`.
fn letter(kind: Securable) -> &'static str {
    match kind {
        Securable::Table | Securable::Column => "r",
        Securable::Sequence => "S",
        Securable::Function => "f",
        Securable::Type => "T",
        Securable::Schema => "n",
        Securable::LargeObject => "L",
        Securable::Database | Securable::Language | Securable::Tablespace | Securable::Publication => "",
    }
}

pub(super) fn pg_default_acl(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid defaclrole defaclnamespace defaclobjtype defaclacl");
    let mut push = |schema: u32, notes: &Notes| {
        for ((role, kind), list) in &notes.defaults {
            let list = list.shown(*role, ctx.scope.session.postgres_version());
            let id = roles::default_list_oid([schema, role.0, *kind as u32]);
            rows.push([id, oid(role.0), oid(schema), text(letter(*kind)), items(ctx, &list)]);
        }
    };
    let database = ctx.scope.snapshot.database(ctx.scope.session.database());
    if let Some(database) = database.and_then(|d| ctx.scope.snapshot.database_by_id(DatabaseId(d.id.0))) {
        push(0, &database.notes);
    }
    for schema in ctx.schemas() {
        push(schema.id.0, &schema.notes);
    }
    rows.finish()
}
