//! Comments: `pg_description`, `pg_shdescription`, and the functions that read them.
//!
//! A comment is a note of its object. What catalogs show is addressed by the table that has the object's row, the oid
//! there, and a column's number.

use meridian_catalog::objects::RelationRef;
use meridian_catalog::{
    CatalogSnapshot, DatabaseId, EXTENSIONS, Notes, Object, ObjectId, Part, RoleId, SchemaId, Space,
    VirtualTable, objects, virtual_table,
};
use meridian_datum::Datum;

use super::maker::{Maker, int, oid, text};
use super::{CLASS_OID, Context, NAMESPACE, ROLE, Rows, constraints, databases, text_search};
use crate::functions::{CatalogFunction, Scope};

/// `pg_type`
const TYPE: u32 = 1247;
/// `pg_proc`
pub(crate) const PROC: u32 = 1255;
/// `pg_constraint`
const CONSTRAINT: u32 = 2606;
/// `pg_publication`
pub(super) const PUBLICATION: u32 = 6104;
/// `pg_policy`
const POLICY: u32 = 3256;
/// `pg_trigger`
const TRIGGER: u32 = 2620;
/// `pg_extension`
const EXTENSION: u32 = 3079;
/// `pg_database`
const DATABASE: u32 = 1262;

/// What PostgreSQL says of each database's first schema. Dumps take its lack for a comment that was removed.
const PUBLIC: &str = "standard public schema";

/// The catalog, the oid and the column that a comment is about. `None` for a part that is not there.
fn address(object: &Object, part: Part) -> Option<(u32, u32, u32)> {
    let class = match object.space() {
        Space::Relations => CLASS_OID,
        Space::Types => TYPE,
        Space::Collations => super::collations::COLLATION,
        Space::TextSearch(kind) => text_search::catalog(kind),
        Space::Routines => PROC,
        Space::EventTriggers => super::defined::EVENT_TRIGGER,
        Space::Publications => PUBLICATION,
        Space::Operators => super::defined::OPERATOR,
        Space::Casts => super::defined::CAST,
        Space::Statistics => super::statistics::EXTENDED,
    };
    match part {
        Part::Whole => Some((class, object.id().0, 0)),
        Part::Column(column) => match object {
            Object::Type(ty) => Some((CLASS_OID, ty.relation()?, column.0)),
            _ => Some((class, object.id().0, column.0)),
        },
        Part::Constraint(oid) => Some((CONSTRAINT, oid, 0)),
        Part::Trigger(oid) => Some((TRIGGER, oid, 0)),
        Part::Default(_) | Part::Index(_) | Part::Policy(_) | Part::Member(_) => None,
    }
}

fn comment(notes: &Notes, part: Part) -> Option<&str> {
    notes.comments.get(&part).map(String::as_str).filter(|text| !text.is_empty())
}

/// A schema's comment. An empty one is a default that was removed.
fn of_schema<'a>(name: &str, notes: &'a Notes) -> Option<&'a str> {
    match notes.comments.get(&Part::Whole) {
        None if name == "public" => Some(PUBLIC),
        _ => comment(notes, Part::Whole),
    }
}

/// The comment on a system schema, which its database keeps.
fn of_system_schema(scope: Scope<'_>, id: u32) -> Option<&str> {
    let notes = &scope.snapshot.database(scope.session.database())?.notes;
    match notes.comments.get(&Part::Member(ObjectId(id))) {
        None => (id == super::PG_CATALOG).then_some("system catalog schema"),
        Some(_) => comment(notes, Part::Member(ObjectId(id))),
    }
}

pub(super) fn pg_description(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "classoid objoid objsubid description");
    let mut push = |(class, object, column): (u32, u32, u32), comment: &str| {
        rows.push([oid(class), oid(object), int(column), text(comment)]);
    };
    for schema in ctx.schemas() {
        if let Some(comment) = of_schema(&schema.name, &schema.notes) {
            push((NAMESPACE, schema.id.0, 0), comment);
        }
    }
    for (_, id) in meridian_catalog::VIRTUAL_SCHEMAS {
        of_system_schema(ctx.scope, *id).into_iter().for_each(|comment| push((NAMESPACE, *id, 0), comment));
    }
    for (extension, id, _) in databases::extensions(ctx) {
        push((EXTENSION, id, 0), extension.comment);
    }
    for (t, _) in ctx.tables() {
        for (part, comment) in &t.notes.comments {
            let address = match part {
                Part::Whole => Some((CLASS_OID, t.id.0, 0)),
                Part::Column(column) => Some((CLASS_OID, t.id.0, t.attnum(*column))),
                Part::Index(index) => t.index(*index).map(|i| (CLASS_OID, i.oid, 0)),
                Part::Constraint(oid) => Some((CONSTRAINT, *oid, 0)),
                Part::Policy(oid) => Some((POLICY, *oid, 0)),
                Part::Trigger(oid) => Some((TRIGGER, *oid, 0)),
                Part::Default(_) | Part::Member(_) => None,
            };
            address.into_iter().for_each(|address| push(address, comment));
        }
    }
    text_search::comments().for_each(|((class, id), comment)| push((class, id, 0), comment));
    for object in ctx.objects() {
        for (part, comment) in &object.head().notes.comments {
            address(object, *part).into_iter().for_each(|address| push(address, comment));
        }
    }
    rows.finish()
}

pub(super) fn pg_shdescription(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "classoid objoid description");
    for database in ctx.scope.snapshot.databases() {
        if let Some(comment) = comment(&database.notes, Part::Whole) {
            rows.push([oid(DATABASE), oid(database.id.0), text(comment)]);
        }
    }
    for role in ctx.scope.snapshot.roles().iter() {
        if let Some(comment) = &role.comment {
            rows.push([oid(ROLE), oid(role.id.0), text(&**comment)]);
        }
    }
    rows.finish()
}

/// The comment on what `class` shows under an oid.
fn of_class(snapshot: &CatalogSnapshot, class: u32, id: u32) -> Option<&str> {
    match class {
        CLASS_OID => match objects::relation(snapshot, id)? {
            RelationRef::Table(t) => comment(&t.notes, Part::Whole),
            RelationRef::Index(t, index) => comment(&t.notes, Part::Index(index.id)),
            RelationRef::Object(o) => comment(&o.head().notes, Part::Whole),
            RelationRef::Virtual(_) => None,
        },
        TYPE => {
            let object = snapshot.object(ObjectId(id)).filter(|o| o.space() == Space::Types)?;
            comment(&object.head().notes, Part::Whole)
        }
        super::collations::COLLATION => {
            let object = snapshot.object(ObjectId(id)).filter(|o| o.space() == Space::Collations)?;
            comment(&object.head().notes, Part::Whole)
        }
        PROC => {
            let object = snapshot.object(ObjectId(id)).filter(|o| o.space() == Space::Routines)?;
            comment(&object.head().notes, Part::Whole)
        }
        super::defined::OPERATOR | super::defined::CAST | super::statistics::EXTENDED => {
            let object = snapshot.object(ObjectId(id))?;
            matches!(object.space(), Space::Operators | Space::Casts | Space::Statistics)
                .then(|| comment(&object.head().notes, Part::Whole))?
        }
        PUBLICATION => match snapshot.object(ObjectId(id))? {
            Object::Publication(publication) => comment(&publication.head.notes, Part::Whole),
            _ => None,
        },
        super::defined::EVENT_TRIGGER => {
            let object = snapshot.object(ObjectId(id)).filter(|o| o.space() == Space::EventTriggers)?;
            comment(&object.head().notes, Part::Whole)
        }
        NAMESPACE => snapshot.schema_by_id(SchemaId(id)).and_then(|s| of_schema(&s.name, &s.notes)),
        CONSTRAINT => match constraints::by_oid(snapshot, id) {
            Some((table, _)) => comment(&table.notes, Part::Constraint(id)),
            // That of a domain, or a NOT NULL constraint.
            None => {
                let notes = snapshot.objects_with(id).map(|o| &o.head().notes);
                notes
                    .chain(snapshot.tables_with(id).map(|t| &t.notes))
                    .find_map(|notes| comment(notes, Part::Constraint(id)))
            }
        },
        TRIGGER => {
            let of_views = snapshot.objects_with(id).map(|o| &o.head().notes);
            snapshot
                .tables_with(id)
                .map(|t| &t.notes)
                .chain(of_views)
                .find_map(|notes| comment(notes, Part::Trigger(id)))
        }
        EXTENSION => EXTENSIONS.iter().find(|e| databases::extension_oid(e) == id).map(|e| e.comment),
        POLICY => snapshot.tables_with(id).find_map(|t| comment(&t.notes, Part::Policy(id))),
        DATABASE => snapshot.database_by_id(DatabaseId(id)).and_then(|d| comment(&d.notes, Part::Whole)),
        ROLE => snapshot.roles().get(RoleId(id)).and_then(|role| role.comment.as_deref()),
        _ => match snapshot.object(ObjectId(id)) {
            Some(Object::TextSearch(own)) if text_search::catalog(own.kind()) == class => {
                comment(&own.head.notes, Part::Whole)
            }
            _ => text_search::comments()
                .find(|(address, _)| *address == (class, id))
                .map(|(_, comment)| comment),
        },
    }
}

pub(crate) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Datum {
    let snapshot = scope.snapshot;
    let id = args[0].expect_int().unwrap_or_default() as u32;
    let is_shared = |class: u32| matches!(class, DATABASE | ROLE);
    let named = || Some(virtual_table("pg_catalog", args.get(1)?.expect_str()?)?.oid);
    let found = match function {
        CatalogFunction::ColumnDescription => {
            let column = args[1].expect_int().and_then(|n| u32::try_from(n).ok()).filter(|n| *n > 0);
            column.and_then(|column| {
                let is_composite = |o: &&Object| matches!(o, Object::Type(ty) if ty.relation() == Some(id));
                let notes = snapshot
                    .notes(ObjectId(id))
                    .or_else(|| Some(&snapshot.objects_with(id).find(is_composite)?.head().notes))?;
                comment(notes, Part::Column(snapshot.numbered(id, column)))
            })
        }
        CatalogFunction::ObjectDescription
            if meridian_catalog::VIRTUAL_SCHEMAS.iter().any(|(_, schema)| *schema == id)
                && (args.len() == 1 || named() == Some(NAMESPACE)) =>
        {
            of_system_schema(scope, id)
        }
        CatalogFunction::ObjectDescription if args.len() == 1 => {
            let of_object = snapshot.object(ObjectId(id)).and_then(|o| comment(&o.head().notes, Part::Whole));
            let others = [CLASS_OID, NAMESPACE, CONSTRAINT, POLICY, TRIGGER, EXTENSION];
            of_object.or_else(|| others.iter().find_map(|class| of_class(snapshot, *class, id)))
        }
        CatalogFunction::ObjectDescription => {
            named().filter(|class| !is_shared(*class)).and_then(|class| of_class(snapshot, class, id))
        }
        CatalogFunction::SharedDescription => {
            named().filter(|class| is_shared(*class)).and_then(|class| of_class(snapshot, class, id))
        }
        other => panic!("{other:?} reads no comment"),
    };
    found.into()
}
