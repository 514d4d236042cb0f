//! The rows of `pg_catalog` that follow from the catalog snapshot.
//!
//! Every maker returns complete rows in the order of the declared columns; a test holds them against the declared
//! types. What this database cannot have (triggers, publications, ...) are
//! tables without rows, since clients join them whether or not there is anything.

mod access;
pub(crate) mod addresses;
pub(crate) mod collations;
pub(crate) mod constraints;
mod databases;
mod defined;
pub(crate) mod depend;
pub(crate) mod dependencies;
pub(crate) mod descriptions;
mod focus;
pub(crate) mod identity;
mod inheritance;
pub(crate) mod key_triggers;
mod listed;
pub(crate) mod maker;
pub(crate) mod partitions;
mod permanent;
mod policies;
mod publications;
pub(crate) mod relations;
mod roles;
mod routines;
mod rules;
pub(crate) mod sequences;
mod spanner;
pub(crate) mod statistics;
pub(crate) mod system_tables;
mod system_types;
#[cfg(test)]
mod tests;
mod text_search;
pub(crate) mod types;
pub(crate) mod user_types;
pub(crate) mod views;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_catalog::{
    CatalogSnapshot, DatabaseId, Object, RoleId, SchemaDesc, SequenceDesc, TableRef, VIRTUAL_SCHEMAS,
    VirtualSource, VirtualTable,
};
use meridian_datum::commit_timestamp;
use meridian_datum::{DataType, Datum, Result, SqlError};

use self::focus::Focus;
pub use self::focus::virtual_rows_with;
pub use self::permanent::{has_permanent_rows, permanent_rows};
pub use self::relations::SEQUENCE_COLUMNS;
pub use self::sequences::sequence_rows;
pub use self::types::operator_class;
use crate::built_in::procs;
use crate::functions::{Scope, SessionInfo, stored_text};
use crate::information_schema;

/// `pg_class` in `pg_class`.
pub(crate) const CLASS_OID: u32 = 1259;
/// `pg_authid` in `pg_class`.
pub(crate) const ROLE: u32 = 1260;
/// `pg_namespace` in `pg_class`.
pub(crate) const NAMESPACE: u32 = 2615;
/// The schema of built-in objects.
pub(crate) const PG_CATALOG: u32 = 11;
/// The role of whom everything is: PostgreSQL's bootstrap superuser.
const ROOT_OID: u32 = 10;

/// Rows in the order of the table's columns.
pub type Rows = Vec<Vec<Datum>>;

/// What rows are made from.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) scope: Scope<'a>,
    database: Option<DatabaseId>,
    /// Narrows the tables and objects to those that the wanted rows come from.
    focus: Option<&'a Focus<'a>>,
    /// `false` if no wanted row is about an object of a system schema.
    has_built_ins: bool,
}

impl<'a> Context<'a> {
    /// A context that shows everything in the session's database.
    fn new(scope: Scope<'a>) -> Self {
        let database = scope.snapshot.database(scope.session.database()).map(|d| d.id);
        Context { scope, database, focus: None, has_built_ins: true }
    }

    /// The schemas of the session's database, without the virtual ones.
    pub(crate) fn schemas(self) -> impl Iterator<Item = &'a Arc<SchemaDesc>> {
        self.database.into_iter().flat_map(move |id| self.scope.snapshot.database_schemas(id))
    }

    /// One of them by id.
    pub(crate) fn schema(self, id: meridian_catalog::SchemaId) -> Option<&'a Arc<SchemaDesc>> {
        self.scope.snapshot.schema_by_id(id).filter(|s| Some(s.database) == self.database)
    }

    /// The tables of the session's database with their schemas.
    pub(crate) fn tables(self) -> impl Iterator<Item = (&'a TableRef, &'a Arc<SchemaDesc>)> {
        let snapshot = self.scope.snapshot;
        self.candidate_tables().filter_map(move |t| {
            let schema = snapshot.schema_by_id(t.schema)?;
            (Some(schema.database) == self.database).then_some((t, schema))
        })
    }

    /// The sequences of the session's database with their schemas.
    pub(crate) fn sequences(self) -> impl Iterator<Item = (&'a Arc<SequenceDesc>, &'a Arc<SchemaDesc>)> {
        let snapshot = self.scope.snapshot;
        self.candidate_objects().filter_map(move |o| {
            let Object::Sequence(sequence) = o else { return None };
            let schema = snapshot.schema_by_id(sequence.head.schema)?;
            (Some(schema.database) == self.database).then_some((sequence, schema))
        })
    }

    /// The views, sequences, publications and so on of the session's database.
    pub(crate) fn objects(self) -> impl Iterator<Item = &'a Object> {
        let snapshot = self.scope.snapshot;
        let is_here = move |o: &&Object| self.database.is_some() && snapshot.database_of(o) == self.database;
        self.candidate_objects().filter(is_here)
    }

    /// The oid of an owner.
    pub(crate) fn role(self, name: &str) -> Datum {
        maker::oid(self.scope.snapshot.roles().id_of(name).0)
    }

    /// The oid of a virtual table's schema.
    pub(crate) fn virtual_schema(self, table: &VirtualTable) -> u32 {
        let found = VIRTUAL_SCHEMAS.iter().find(|(name, _)| *name == table.schema);
        found.map(|(_, oid)| *oid).expect("virtual tables lie in virtual schemas")
    }
}

/// The rows of a table whose source is the catalog, as the session's database shows them.
///
/// # Errors
/// `XX000` when the table has another source.
pub fn virtual_rows(
    table: &VirtualTable,
    snapshot: &CatalogSnapshot,
    session: &dyn SessionInfo,
) -> Result<Rows> {
    if table.source != VirtualSource::Catalog {
        return Err(SqlError::internal(format!("{} is not made from the catalog", table.name)));
    }
    let plain = snapshot.without_scaffolds();
    let snapshot = plain.as_deref().unwrap_or(snapshot);
    Ok(rows_in(Context::new(Scope { snapshot, session }), table))
}

/// The rows of such a table that are about users' schemas, and perhaps some others. Many tables have thousands of rows
/// about built-in objects, which are not made.
pub fn users_rows(table: &VirtualTable, snapshot: &CatalogSnapshot, session: &dyn SessionInfo) -> Rows {
    let plain = snapshot.without_scaffolds();
    let snapshot = plain.as_deref().unwrap_or(snapshot);
    rows_in(Context { has_built_ins: false, ..Context::new(Scope { snapshot, session }) }, table)
}

fn rows_in(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = if table.schema == "information_schema" {
        information_schema::rows(ctx, table)
    } else {
        rows_of(ctx, table)
    };
    rows.retain(|row| ctx.focus.is_none_or(|focus| focus.wants(row)));
    for value in rows.iter_mut().flatten() {
        if let Datum::Text(text) = value
            && meridian_catalog::types::has_marks(text)
        {
            *value = Datum::from(stored_text(text, ctx.scope));
        }
    }
    rows
}

fn rows_of(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let rows = match table.name {
        "pg_class" => {
            let mut rows = relations::pg_class(ctx, table);
            with_row_types(table, &mut rows, ctx);
            rows.extend(user_types::relations(ctx, table));
            rows
        }
        "pg_attribute" => relations::pg_attribute(ctx, table),
        "pg_attrdef" => relations::pg_attrdef(ctx, table),
        "pg_depend" => dependencies::pg_depend(ctx, table),
        "pg_shdepend" => dependencies::pg_shdepend(ctx, table),
        "pg_sequence" => sequences::pg_sequence(ctx, table),
        "pg_index" => relations::pg_index(ctx, table),
        "pg_indexes" => relations::pg_indexes(ctx, table),
        "pg_stats" => statistics::pg_stats(ctx, table),
        "pg_statistic" => statistics::pg_statistic(ctx, table),
        "pg_stats_ext" => statistics::pg_stats_ext(ctx, table),
        "pg_stats_ext_exprs" => statistics::pg_stats_ext_exprs(ctx, table),
        "pg_statistic_ext_data" => statistics::pg_statistic_ext_data(ctx, table),
        "pg_statistic_ext" => statistics::pg_statistic_ext(ctx, table),
        "pg_tables" => relations::pg_tables(ctx, table),
        "pg_matviews" => views::pg_matviews(ctx, table),
        "pg_rewrite" => rules::pg_rewrite(ctx, table),
        "pg_views" => views::pg_views(ctx, table),
        "pg_stat_all_tables" | "pg_statio_all_tables" | "pg_stat_xact_all_tables" => {
            relations::pg_stat_tables(ctx, table, true, true)
        }
        "pg_stat_user_tables" | "pg_statio_user_tables" | "pg_stat_xact_user_tables" => {
            relations::pg_stat_tables(ctx, table, true, false)
        }
        "pg_stat_sys_tables" | "pg_statio_sys_tables" | "pg_stat_xact_sys_tables" => {
            relations::pg_stat_tables(ctx, table, false, true)
        }
        "pg_statio_all_sequences" | "pg_statio_user_sequences" => relations::pg_statio_sequences(ctx, table),
        "pg_stat_all_indexes"
        | "pg_stat_user_indexes"
        | "pg_statio_all_indexes"
        | "pg_statio_user_indexes" => relations::pg_stat_indexes(ctx, table),
        "pg_constraint" => {
            let mut rows = constraints::pg_constraint(ctx, table);
            rows.extend(user_types::domain_constraints(ctx, table));
            rows.extend(key_triggers::pg_constraint(ctx, table));
            rows
        }
        "pg_type" => {
            let mut rows = user_types::pg_type(ctx, table);
            rows.extend(system_types::row_types(ctx, table));
            rows.extend(defined::row_types(ctx, table));
            rows
        }
        "pg_aggregate" => [listed::rows(ctx, table), defined::pg_aggregate(ctx, table)].concat(),
        "pg_enum" => user_types::pg_enum(ctx, table),
        "pg_cast" => [listed::rows(ctx, table), defined::pg_cast(ctx, table)].concat(),
        "pg_collation" => collations::pg_collation(ctx, table),
        "pg_opclass" => types::pg_opclass(ctx, table),
        "pg_opfamily" => types::pg_opfamily(ctx, table),
        "pg_amop" | "pg_amproc" | "pg_conversion" | "pg_language" => listed::rows(ctx, table),
        "pg_proc" => {
            let mut rows = listed::rows(ctx, table);
            rows.extend(
                ctx.constant("pg_proc", || routines::pg_proc(table, procs::of_extension(None), PG_CATALOG)),
            );
            for (extension, _, schema) in databases::extensions(ctx) {
                let own = procs::of_extension(Some(extension.object)).filter(|p| ctx.concerns(p.oid, p.name));
                // Release 0.2 listed the functions of these extensions in `pg_catalog`, and programs may look there.
                let is_built_in = matches!(extension.name, "pg_trgm" | "pgcrypto" | "unaccent" | "uuid-ossp");
                let schema = if is_built_in { PG_CATALOG } else { schema };
                rows.extend(routines::pg_proc(table, own, schema));
            }
            rows.extend(routines::of_users(ctx, table));
            rows
        }
        "pg_trigger" => [routines::pg_trigger(ctx, table), key_triggers::pg_trigger(ctx, table)].concat(),
        "pg_range" => [listed::rows(ctx, table), user_types::ranges(ctx, table)].concat(),
        "pg_operator" => {
            let mut rows = listed::rows(ctx, table);
            for (extension, _, schema) in databases::extensions(ctx) {
                rows.extend(routines::pg_operator(table, extension.object, schema));
            }
            rows.extend(defined::pg_operator(ctx, table));
            rows
        }
        "pg_extension" => databases::pg_extension(ctx, table),
        "pg_available_extensions" => databases::pg_available_extensions(ctx, table),
        "pg_event_trigger" => defined::pg_event_trigger(ctx, table),
        "pg_available_extension_versions" => databases::pg_available_extension_versions(ctx, table),
        "pg_am" => routines::pg_am(ctx, table),
        "pg_database" => databases::pg_database(ctx, table),
        "pg_description" => descriptions::pg_description(ctx, table),
        "pg_shdescription" => descriptions::pg_shdescription(ctx, table),
        "pg_stat_database" | "pg_stat_database_conflicts" => databases::pg_stat_database(ctx, table),
        "pg_namespace" => databases::pg_namespace(ctx, table),
        "pg_tablespace" => databases::pg_tablespace(table),
        "pg_auth_members" => roles::pg_auth_members(ctx, table),
        "pg_db_role_setting" => roles::pg_db_role_setting(ctx, table),
        "pg_group" => roles::pg_group(ctx, table),
        "pg_roles" | "pg_authid" => roles::roles(ctx, table),
        "pg_user" | "pg_shadow" => roles::users(ctx, table),
        "pg_inherits" => partitions::pg_inherits(ctx, table),
        "pg_partitioned_table" => partitions::pg_partitioned_table(ctx, table),
        "pg_ts_config" => text_search::pg_ts_config(ctx, table),
        "pg_ts_config_map" => text_search::pg_ts_config_map(ctx, table),
        "pg_ts_dict" => text_search::pg_ts_dict(ctx, table),
        "pg_ts_parser" => text_search::pg_ts_parser(table),
        "pg_ts_template" => text_search::pg_ts_template(ctx, table),
        "pg_policy" => policies::pg_policy(ctx, table),
        "pg_policies" => policies::pg_policies(ctx, table),
        "pg_publication" => publications::pg_publication(ctx, table),
        "pg_publication_namespace" => publications::pg_publication_namespace(ctx, table),
        "pg_publication_rel" => publications::pg_publication_rel(ctx, table),
        "pg_publication_tables" => publications::pg_publication_tables(ctx, table),
        "pg_init_privs" => access::pg_init_privs(ctx, table),
        "pg_default_acl" => access::pg_default_acl(ctx, table),
        // The rest lists objects that cannot exist here.
        _ => Vec::new(),
    };
    let rows = partitions::with_partitions(ctx, table, rows);
    let rows = inheritance::with_lineage(ctx.scope.snapshot, table, rows);
    let mut rows = access::with_lists(ctx, table, rows);
    if table.name == "pg_class" {
        return statistics::with_sizes(ctx, table, rows);
    }
    // System columns are the same in every table, whatever it inherits or grants.
    if table.name == "pg_attribute" {
        rows.extend(system_tables::system_columns(ctx, table));
    }
    rows
}

/// Fills `reltype` of users' tables and views, whose row types have their oids.
fn with_row_types(table: &VirtualTable, rows: &mut Rows, ctx: Context<'_>) {
    let at = |name: &str| table.columns.iter().position(|c| c.name == name).expect("a column of pg_class");
    let (id, ty) = (at("oid"), at("reltype"));
    let snapshot = ctx.scope.snapshot;
    for row in rows {
        let oid = row[id].expect_int().unwrap_or_default() as u32;
        let is_view = matches!(snapshot.object(meridian_catalog::ObjectId(oid)), Some(Object::View(_)));
        if is_view || snapshot.table(meridian_catalog::TableId(oid)).is_some() {
            row[ty] = row[id].clone();
        }
    }
}

/// The roles that anything is known of, sorted: those that there are, and where there are no passwords the names of the
/// session and of owners.
pub(crate) fn role_names(scope: Scope<'_>) -> Vec<String> {
    let mut names = BTreeSet::new();
    names.extend(mentioned_roles(scope));
    names.into_iter().map(Cow::into_owned).collect()
}

/// The same names with repetitions. Those that are quick to find come first.
pub(crate) fn mentioned_roles(Scope { snapshot, session }: Scope<'_>) -> impl Iterator<Item = Cow<'_, str>> {
    let names = snapshot
        .roles()
        .iter()
        .map(|role| &role.name)
        .chain(snapshot.databases().map(|d| &d.owner))
        .chain(snapshot.schemas().map(|s| &s.owner))
        .chain(snapshot.tables().map(|t| &t.owner))
        .chain(snapshot.objects().map(|o| &o.head().owner));
    session.unlisted_login().into_iter().chain(names.map(String::as_str)).map(Cow::from)
}

/// The role with this oid.
pub(crate) fn role_name(scope: Scope<'_>, oid: u32) -> Option<String> {
    if let Some(role) = scope.snapshot.roles().get(RoleId(oid)) {
        return Some(role.name.clone());
    }
    mentioned_roles(scope).find(|name| RoleId::of_name(name).0 == oid).map(Cow::into_owned)
}

/// The oid of a schema of a database.
pub(crate) fn schema_oid(snapshot: &CatalogSnapshot, database: &str, name: &str) -> Option<u32> {
    if let Some((_, oid)) = VIRTUAL_SCHEMAS.iter().find(|(n, _)| *n == name) {
        return Some(*oid);
    }
    let database = snapshot.database(database)?.id;
    let built_in = || {
        (name == commit_timestamp::SCHEMA && spanner::is_used(snapshot, database))
            .then_some(commit_timestamp::SCHEMA_OID)
    };
    snapshot.schema(database, name).map(|s| s.id.oid()).or_else(built_in)
}

/// The schema with this oid.
pub(crate) fn schema_name(snapshot: &CatalogSnapshot, oid: u32) -> Option<String> {
    if let Some((name, _)) = VIRTUAL_SCHEMAS.iter().find(|(_, o)| *o == oid) {
        return Some((*name).to_owned());
    }
    if oid == commit_timestamp::SCHEMA_OID {
        return Some(commit_timestamp::SCHEMA.to_owned());
    }
    snapshot.schema_by_id(meridian_catalog::SchemaId(oid)).map(|s| s.name.clone())
}

/// The SQL name of a built-in type.
pub(crate) fn type_name(oid: u32) -> Option<String> {
    if let Some(t) = DataType::from_oid(oid, -1).or_else(|| commit_timestamp::type_with(oid)) {
        return Some(t.to_string());
    }
    let of_table = || meridian_catalog::system_row_type(oid, Default::default()).map(|ty| ty.to_string());
    crate::built_in::types::name_of(oid).or_else(of_table)
}

/// The SQL name of a type that exists.
pub(crate) fn type_text(oid: u32) -> String {
    type_name(oid).unwrap_or_else(|| "???".to_owned())
}
