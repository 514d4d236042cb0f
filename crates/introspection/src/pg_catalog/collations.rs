//! `pg_collation`.

use meridian_catalog::collation::{C, DEFAULT, Locale, predefined};
use meridian_catalog::{Object, VirtualTable};
use meridian_datum::Datum;

use super::maker::{Maker, flag, int, oid, text};
use super::{Context, PG_CATALOG, ROOT_OID, Rows};

/// The oid of `pg_collation`.
pub(super) const COLLATION: u32 = 3456;

/// The oid, name, schema, owner and definition of a collation.
type Entry<'a> = (u32, &'a str, u32, Datum, &'a Locale);

pub(super) fn pg_collation(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let built_in = predefined::ALL.iter().map(|c| (c.oid, &*c.name, PG_CATALOG, oid(ROOT_OID), &c.locale));
    let own = ctx.objects().filter_map(|object| match object {
        Object::Collation(c) => {
            Some((c.head.id.0, &*c.head.name, c.head.schema.0, ctx.role(&c.head.owner), &c.locale))
        }
        _ => None,
    });
    let mut rows = ctx.constant("pg_collation", || rows_of(table, built_in));
    rows.extend(rows_of(table, own));
    rows
}

fn rows_of<'a>(table: &VirtualTable, entries: impl Iterator<Item = Entry<'a>>) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid collname collnamespace collowner collprovider collisdeterministic collencoding collcollate collctype \
         colliculocale collversion collicurules",
    );
    for (id, name, schema, owner, locale) in entries {
        let named =
            |name: &str| if name.is_empty() || locale.builtin.is_some() { Datum::Null } else { text(name) };
        rows.push([
            oid(id),
            text(name),
            oid(schema),
            owner,
            text(if id == DEFAULT { "d" } else { locale.provider() }),
            flag(!locale.is_nondeterministic),
            if id <= C + 1 || locale.icu.is_some() { int(-1) } else { super::types::encoding() },
            named(&locale.collate),
            named(&locale.ctype),
            locale.icu.as_deref().or(locale.builtin.as_deref()).into(),
            locale.version.as_deref().into(),
            locale.icu_rules.as_deref().into(),
        ]);
    }
    rows.finish()
}

/// `information_schema.collations`, and the view that gives each its character set.
pub(crate) fn standard_view(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let (column, value) =
        if table.name == "collations" { ("pad_attribute", "NO PAD") } else { ("character_set_name", "UTF8") };
    let mut rows = Maker::new(table, &format!("collation_catalog collation_schema collation_name {column}"));
    let ids = predefined::ALL.iter().map(|c| c.oid).chain(ctx.objects().map(|object| object.id().0));
    for (schema, name) in ids.filter_map(|id| ctx.scope.snapshot.collation_name(id)) {
        rows.push([text(ctx.scope.session.database()), text(schema), text(name), text(value)]);
    }
    rows.finish()
}

/// The oid and the owner of each collation.
pub(crate) fn with_owners(ctx: Context<'_>) -> impl Iterator<Item = (u32, &str)> {
    let own = ctx.objects().filter(|object| matches!(object, Object::Collation(_)));
    let own = own.map(|object| (object.id().0, object.head().owner.as_str()));
    own.chain(predefined::ALL.iter().map(|c| (c.oid, meridian_catalog::ROOT)))
}
