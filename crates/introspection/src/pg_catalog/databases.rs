//! Databases, schemas, tablespaces and extensions.

use meridian_catalog::extensions::OWN;
use meridian_catalog::objects::derived_oid;
use meridian_catalog::{EXTENSIONS, Extension, PG_CRON, VIRTUAL_SCHEMAS, VirtualTable};
use meridian_datum::{DataType, Datum};

use super::maker::{Maker, flag, int, ints, oid, text, texts};
use super::types::encoding;
use super::{Context, PG_CATALOG, ROOT_OID, Rows, schema_oid};

/// `pg_default`, where everything lies.
const DEFAULT_TABLESPACE: u32 = 1663;

pub(super) fn pg_database(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid datname datdba encoding datlocprovider datallowconn datconnlimit dattablespace datcollate datctype \
         daticulocale daticurules datcollversion datistemplate dathasloginevt",
    );
    for d in ctx.scope.snapshot.databases() {
        let locale = d.locale();
        rows.push([
            oid(d.id.oid()),
            text(&*d.name),
            ctx.role(&d.owner),
            encoding(),
            text(locale.provider()),
            flag(d.allows_connections()),
            int(d.connection_limit().and_then(|limit| i32::try_from(limit).ok()).unwrap_or(-1)),
            oid(DEFAULT_TABLESPACE),
            text(locale.collate),
            text(locale.ctype),
            locale.icu.or(locale.builtin).into(),
            locale.icu_rules.into(),
            locale.version.into(),
            flag(d.is_template()),
            flag(
                ctx.scope
                    .snapshot
                    .event_triggers(&d.name)
                    .any(|t| t.event == meridian_catalog::DdlEvent::Login),
            ),
        ]);
    }
    rows.finish()
}

pub(super) fn pg_namespace(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid nspname nspowner");
    for (name, id) in VIRTUAL_SCHEMAS.iter().chain(&super::spanner::listed_schema(ctx)) {
        rows.push([oid(*id), text(*name), oid(ROOT_OID)]);
    }
    for s in ctx.schemas() {
        rows.push([oid(s.id.oid()), text(&*s.name), ctx.role(&s.owner)]);
    }
    rows.finish()
}

pub(super) fn pg_tablespace(table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid spcname spcowner");
    rows.push([oid(DEFAULT_TABLESPACE), text("pg_default"), oid(ROOT_OID)]);
    rows.finish()
}

/// `pg_stat_database`: which databases there are. The executor fills in the counts.
pub(super) fn pg_stat_database(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "datid datname");
    for d in ctx.scope.snapshot.databases() {
        rows.push([oid(d.id.oid()), text(&*d.name)]);
    }
    rows.finish()
}

/// The extensions of the session's database, with their numbers and schemas: those that are always there, and those that were
/// made. What the others bring is there, too.
pub(super) fn extensions(ctx: Context<'_>) -> impl Iterator<Item = (&'static Extension, u32, u32)> {
    let snapshot = ctx.scope.snapshot;
    let made = snapshot.database(ctx.scope.session.database()).map(|d| &d.notes.extensions);
    EXTENSIONS.iter().take_while(move |_| made.is_some()).filter_map(move |e| match e.oid {
        Some(oid) if oid == OWN => Some((e, oid, schema_oid(snapshot, "", "meridian").unwrap_or(PG_CATALOG))),
        Some(oid) => Some((e, oid, PG_CATALOG)),
        None => {
            let schema = made?.get(e.name)?;
            Some((e, extension_oid(e), schema.0))
        }
    })
}

/// The number of an extension that was made.
pub(super) fn extension_oid(extension: &Extension) -> u32 {
    extension.oid.unwrap_or_else(|| derived_oid("extension", &[extension.name.as_bytes()]))
}

/// The objects of pg_cron, each with the oid of its catalog.
pub(super) fn cron_members(ctx: Context<'_>) -> Vec<(u32, meridian_catalog::ObjectId)> {
    let Some(cron) = ctx.scope.snapshot.cron(ctx.scope.session.database()) else { return Vec::new() };
    let relations = cron.relations().map(|id| (super::CLASS_OID, id));
    let routines = cron.routines().map(|id| (super::descriptions::PROC, id));
    relations.chain(routines).chain([(super::NAMESPACE, cron.schema.id.into())]).collect()
}

pub(super) fn pg_extension(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid extname extowner extnamespace extrelocatable extversion");
    for (e, id, schema) in extensions(ctx) {
        let owner = ctx.scope.snapshot.extension_owner(ctx.scope.session.database(), e);
        rows.push([oid(id), text(e.name), oid(owner.0), oid(schema), flag(false), text(e.version)]);
        if let Some(cron) =
            ctx.scope.snapshot.cron(ctx.scope.session.database()).filter(|_| e.name == PG_CRON)
        {
            let relations = ints(DataType::Oid, cron.with_data().map(|id| i64::from(id.0)));
            let conditions = texts(cron.with_data().map(|_| String::new()));
            rows.fill(table, "extconfig extcondition", [relations, conditions]);
        }
    }
    rows.finish()
}

pub(super) fn pg_available_extensions(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "name default_version installed_version comment");
    for e in EXTENSIONS {
        let is_made = extensions(ctx).any(|(made, ..)| made.name == e.name);
        let installed = if is_made { text(e.version) } else { Datum::Null };
        rows.push([text(e.name), text(e.version), installed, text(e.comment)]);
    }
    rows.finish()
}

pub(super) fn pg_available_extension_versions(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "name version installed superuser trusted relocatable comment");
    for e in EXTENSIONS {
        let is_made = extensions(ctx).any(|(made, ..)| made.name == e.name);
        rows.push([
            text(e.name),
            text(e.version),
            flag(is_made),
            flag(true),
            flag(true),
            flag(false),
            text(e.comment),
        ]);
    }
    rows.finish()
}
