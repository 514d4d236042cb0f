//! The type `spanner.commit_timestamp` and its schema. Only a database that uses the type lists them, so that tools
//! find no strange schema in others. Both belong to the extension `meridian`, and so stay out of dumps.

use meridian_catalog::types::{named_by_object, named_by_table};
use meridian_catalog::{
    CatalogSnapshot, DatabaseId, DomainDesc, Head, Notes, ObjectId, SchemaId, TypeDesc, TypeKind,
};
use meridian_datum::DataType;
use meridian_datum::commit_timestamp::{ARRAY_OID, NAME, OID, SCHEMA, SCHEMA_OID, type_with};

use super::Context;

/// `true` if a table or another object of the database names the type.
pub(super) fn is_used(snapshot: &CatalogSnapshot, database: DatabaseId) -> bool {
    if !snapshot.may_have_commit_timestamps() {
        return false;
    }
    let of_tables = snapshot.database_tables(database).flat_map(|table| named_by_table(table));
    of_tables
        .chain(snapshot.database_objects(database).flat_map(named_by_object))
        .any(|oid| type_with(oid).is_some())
}

/// The type as a domain, if it is listed. It lies in a user's schema `spanner` if there is one.
pub(super) fn listed_type(ctx: Context<'_>) -> Option<TypeDesc> {
    ctx.database.filter(|database| is_used(ctx.scope.snapshot, *database))?;
    let schema =
        ctx.schemas().find(|schema| schema.name == SCHEMA).map_or(SchemaId(SCHEMA_OID), |own| own.id);
    let head =
        Head { id: ObjectId(OID), schema, name: NAME.into(), owner: "root".into(), notes: Notes::default() };
    let base = DataType::TimestampTz;
    let domain = DomainDesc {
        base,
        not_null: false,
        not_null_name: None,
        default: None,
        ignores_base_default: false,
        checks: Vec::new(),
    };
    Some(TypeDesc { head, array_oid: ARRAY_OID, kind: TypeKind::Domain(domain) })
}

/// The name and the oid of the built-in schema, if it is listed.
pub(super) fn listed_schema(ctx: Context<'_>) -> Option<(&'static str, u32)> {
    listed_type(ctx).filter(|ty| ty.head.schema.0 == SCHEMA_OID).map(|_| (SCHEMA, SCHEMA_OID))
}
