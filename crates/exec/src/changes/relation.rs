//! Describes a table of the catalog for subscribers.

use meridian_catalog::{
    CatalogSnapshot, ColumnDesc, Hint, ObjectId, Published, ReplicaIdentity, TableDesc, TableId,
};
use meridian_datum::{DataType, SqlError, SqlState};
use meridian_stream::{Relation, RelationColumn, ReplicaIdentity as Identity, TypeName};

/// The number of partitioned tables above a table. Where publications send a partition as different tables, the topmost
/// one counts.
pub(super) fn depth(catalog: &CatalogSnapshot, table: TableId) -> u32 {
    let parent = |id: &TableId| catalog.table(*id)?.partition.as_ref().map(|part| part.parent);
    std::iter::successors(parent(&table), parent).count() as u32
}

/// The relation under which the rows of `table` are sent: `shown` is the table itself, or a partitioned one above it.
pub(super) fn relation(
    catalog: &CatalogSnapshot,
    table: &TableDesc,
    shown: &TableDesc,
    published: &Published<'_>,
) -> Relation {
    // A partition with an identity of its own may be updated although its parent has none.
    let identified = if shown.replica_identity() == ReplicaIdentity::Nothing { table } else { shown };
    let key = match identified.replica_identity() {
        ReplicaIdentity::Index(index) => &index.columns[..],
        ReplicaIdentity::Nothing | ReplicaIdentity::Full => &[][..],
    };
    // Subscribers are told the identity that was declared, which is the default one for a table without a key.
    let declared = identified.notes.hints.iter().find(|((_, hint), _)| *hint == Hint::Identity);
    let identity =
        declared.and_then(|(_, letter)| Identity::of_byte(letter.bytes().next()?)).unwrap_or_default();
    let key: Vec<&ColumnDesc> =
        identified.columns.iter().filter(|column| key.iter().any(|part| part.column == column.id)).collect();
    let sent = shown.columns.iter().filter(|column| published.sends(column));
    let mut types: Vec<TypeName> = Vec::new();
    for ty in sent.clone().map(|column| &column.ty).filter(|ty| TypeName::is_needed(ty.oid())) {
        let name = type_name(catalog, ty);
        if !types.contains(&name) {
            types.push(name);
        }
    }
    let describe = |column: &ColumnDesc| RelationColumn {
        name: column.name.as_str().into(),
        type_oid: column.ty.oid(),
        type_modifier: column.ty.type_modifier(),
        value_type: Some(column.ty.clone()),
        is_key: identity == Identity::Full || key.iter().any(|part| part.name == column.name),
    };
    Relation {
        oid: shown.id.0,
        schema: catalog.schema_name(shown).into(),
        name: shown.name.as_str().into(),
        identity,
        columns: sent.map(describe).collect(),
        types,
        details: meridian_stream::TableDetails::default(),
    }
}

/// The name by which subscribers decode a type's values. For a domain that is the name of its base type.
fn type_name(catalog: &CatalogSnapshot, ty: &DataType) -> TypeName {
    let mut base = ty;
    while let DataType::User(user) = base
        && let Some(beneath) = user.base()
    {
        base = beneath;
    }
    let object = base.user_type().and_then(|ty| catalog.object(ObjectId(ty.oid)));
    let schema = object.and_then(|object| catalog.schema_by_id(object.head().schema));
    // The protocol writes `pg_catalog` as an empty name.
    let built_in = if TypeName::is_needed(base.oid()) { "public" } else { "" };
    let schema = schema.map_or(built_in, |schema| &*schema.name);
    TypeName { oid: ty.oid(), schema: schema.into(), name: base.pg_name().into() }
}

/// 0A000, for a subscriber whose publications disagree.
#[cold]
pub(super) fn different_column_lists(schema: &str, table: &str) -> SqlError {
    let message =
        format!("cannot use different column lists for table \"{schema}.{table}\" in different publications");
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}
