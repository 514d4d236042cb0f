//! `pg_depend`: which object needs which, as clients ask to find the sequence of a column, or to dump objects in their order.

use meridian_catalog::extensions::{OWN, types_of};
use meridian_catalog::{
    CatalogSnapshot, EXTENSIONS, Notes, Object, ObjectId, Part, RoleId, SchemaId, Securable, Space, Sql,
    TableId, VIRTUAL_SCHEMAS, VirtualTable, default_oid, virtual_tables,
};
use meridian_datum::DataType;

use super::databases::{extension_oid, extensions};
use super::maker::{Maker, int, letter, oid, text};
use super::{CLASS_OID, Context, NAMESPACE, ROLE, Rows};
use crate::built_in::procs;

/// `pg_attrdef`
pub(crate) const DEFAULT: u32 = 2604;
/// `pg_constraint`
pub(crate) const CONSTRAINT: u32 = 2606;
/// `pg_type`
pub(super) const TYPE: u32 = 1247;
/// `pg_policy`
pub(crate) const POLICY: u32 = 3256;
/// `pg_rewrite`
pub(crate) const REWRITE: u32 = 2618;
/// `pg_trigger`
pub(crate) const TRIGGER: u32 = 2620;
/// `pg_publication_rel`
const PUBLISHED_TABLE: u32 = 6106;
/// `pg_publication_namespace`
const PUBLISHED_SCHEMA: u32 = 6237;
/// `pg_default_acl`
const DEFAULT_LIST: u32 = 826;
/// `pg_extension`
pub(crate) const EXTENSION: u32 = 3079;

/// The catalog that lists an object, its oid there, and a column's number.
pub(crate) type Address = (u32, u32, u32);

pub(crate) fn address(snapshot: &CatalogSnapshot, (id, part): (ObjectId, Part)) -> Option<Address> {
    let table = || snapshot.table(TableId(id.0));
    if DataType::from_oid(id.0, -1).is_some_and(|ty| ty.extension().is_some()) {
        return Some((TYPE, id.0, 0));
    }
    if let Some(extension) = EXTENSIONS.iter().find(|e| e.object == id.0) {
        return Some((EXTENSION, extension_oid(extension), 0));
    }
    let class = match snapshot.object(id).map(Object::space) {
        Some(Space::Types) => TYPE,
        Some(Space::Collations) => super::collations::COLLATION,
        Some(Space::TextSearch(kind)) => super::text_search::catalog(kind),
        Some(Space::Routines) => super::descriptions::PROC,
        Some(Space::EventTriggers) => super::defined::EVENT_TRIGGER,
        Some(Space::Publications) => super::descriptions::PUBLICATION,
        Some(Space::Operators) => super::defined::OPERATOR,
        Some(Space::Casts) => super::defined::CAST,
        Some(Space::Statistics) => super::statistics::EXTENDED,
        None if snapshot.schema_by_id(SchemaId(id.0)).is_some() => NAMESPACE,
        Some(Space::Relations) | None => CLASS_OID,
    };
    match part {
        Part::Whole => Some((class, id.0, 0)),
        Part::Column(column) => match snapshot.object(id) {
            Some(Object::Type(ty)) => {
                let at = snapshot.row_columns(id).iter().position(|(number, _)| *number == column)?;
                Some((CLASS_OID, ty.relation()?, at as u32 + 1))
            }
            _ => Some((CLASS_OID, id.0, snapshot.attnum(id.0, column))),
        },
        Part::Default(column) => Some((DEFAULT, default_oid(id, column), 0)),
        Sql::PRIMARY_KEY => Some((CONSTRAINT, table()?.key_index()?.constraint_oid?, 0)),
        Part::Index(index) => Some((CLASS_OID, table()?.index(index)?.oid, 0)),
        Part::Constraint(oid) => Some((CONSTRAINT, oid, 0)),
        Part::Policy(oid) => Some((POLICY, oid, 0)),
        Part::Trigger(oid) => Some((TRIGGER, oid, 0)),
        Part::Member(member) => {
            let Object::Publication(publication) = snapshot.object(id)? else { return None };
            let is_schema = snapshot.schema_by_id(SchemaId(member.0)).is_some();
            let class = if is_schema { PUBLISHED_SCHEMA } else { PUBLISHED_TABLE };
            Some((class, publication.member_oid(member), 0))
        }
    }
}

pub(super) fn pg_depend(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "classid objid objsubid refclassid refobjid refobjsubid deptype");
    let mut all = super::depend::of_all(ctx);
    for schema in ctx.schemas() {
        let lists = schema.notes.defaults.keys().map(|key| default_list(schema.id.0, key));
        all.extend(lists.map(|list| (list, (NAMESPACE, schema.id.0, 0), 'a')));
    }
    for (extension, id, schema) in extensions(ctx) {
        all.extend(types_of(extension).map(|ty| ((TYPE, ty.info().array_oid, 0), (TYPE, ty.oid(), 0), 'i')));
        all.extend(extension.oid.is_none().then_some(((EXTENSION, id, 0), (NAMESPACE, schema, 0), 'n')));
        let required = EXTENSIONS.iter().find(|other| Some(other.name) == extension.requires());
        all.extend(required.map(|other| ((EXTENSION, id, 0), (EXTENSION, extension_oid(other), 0), 'n')));
    }
    for (from, to, kind) in all {
        rows.push([oid(from.0), oid(from.1), int(from.2), oid(to.0), oid(to.1), int(to.2), letter(kind)]);
    }
    // Dumps leave out what belongs to an extension that is always there.
    let mut belongs_to = |extension: u32, class: u32, id: u32| {
        rows.push([oid(class), oid(id), int(0), oid(EXTENSION), oid(extension), int(0), text("e")]);
    };
    for (extension, id, _) in extensions(ctx) {
        if extension.name == meridian_catalog::PG_CRON {
            super::databases::cron_members(ctx)
                .into_iter()
                .for_each(|(class, own)| belongs_to(id, class, own.0));
        }
        for own in ctx.scope.snapshot.library_members(ctx.scope.session.database(), extension.name) {
            let is_type = matches!(ctx.scope.snapshot.object(own), Some(meridian_catalog::Object::Type(_)));
            belongs_to(id, if is_type { TYPE } else { super::descriptions::PROC }, own.0);
        }
        if extension.name == "unaccent" {
            super::text_search::OF_UNACCENT.into_iter().for_each(|(class, own)| belongs_to(id, class, own));
        }
        types_of(extension).for_each(|ty| belongs_to(id, TYPE, ty.oid()));
        procs::of_extension(Some(extension.object))
            .for_each(|p| belongs_to(id, super::descriptions::PROC, p.oid));
    }
    let mut belongs = |class: u32, id: u32| belongs_to(OWN, class, id);
    for (_, id) in VIRTUAL_SCHEMAS.iter().filter(|(name, _)| *name == "meridian") {
        belongs(NAMESPACE, *id);
    }
    super::spanner::listed_schema(ctx).into_iter().for_each(|(_, id)| belongs(NAMESPACE, id));
    super::spanner::listed_type(ctx).into_iter().for_each(|ty| belongs(TYPE, ty.head.id.0));
    virtual_tables().filter(|v| v.schema == "meridian").for_each(|v| belongs(CLASS_OID, v.oid));
    rows.finish()
}

/// A row of `pg_default_acl`, by its schema or 0.
fn default_list(schema: u32, (role, kind): &(RoleId, Securable)) -> Address {
    let id = super::roles::default_list_oid([schema, role.0, *kind as u32]);
    (DEFAULT_LIST, id.expect_int().unwrap_or_default() as u32, 0)
}

/// `pg_shdepend`: the roles that own objects, that may do something with them, or that policies are about. There are no rows for
/// the role that there always is.
pub(super) fn pg_shdepend(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    const DATABASE: u32 = 1262;
    const MEMBERSHIP: u32 = 1261;
    let snapshot = ctx.scope.snapshot;
    let here = snapshot.database(ctx.scope.session.database()).map_or(0, |d| d.id.0);
    let mut rows = Maker::new(table, "dbid classid objid objsubid refclassid refobjid deptype");
    let mut push = |database: u32, (class, object, column): Address, role: RoleId, kind: &'static str| {
        if !matches!(role, RoleId::ROOT | RoleId::PUBLIC) {
            rows.push([
                oid(database),
                oid(class),
                oid(object),
                int(column),
                oid(ROLE),
                oid(role.0),
                text(kind),
            ]);
        }
    };
    let mut object = |database: u32, (class, id): (u32, u32), owner: &str, notes: &Notes| {
        let owner = snapshot.roles().id_of(owner);
        push(database, (class, id, 0), owner, "o");
        for (part, list) in &notes.grants {
            let column = if let Part::Column(column) = part { snapshot.attnum(id, *column) } else { 0 };
            let mut named: Vec<RoleId> = list.0.iter().flat_map(|e| [e.to, e.by]).collect();
            named.sort_unstable();
            named.dedup();
            named.retain(|role| *role != owner);
            named.into_iter().for_each(|role| push(database, (class, id, column), role, "a"));
        }
        for policy in &notes.security.policies {
            policy.roles.iter().for_each(|role| push(database, (POLICY, policy.oid, 0), *role, "r"));
        }
    };
    for d in snapshot.databases() {
        object(0, (DATABASE, d.id.0), &d.owner, &d.notes);
    }
    for s in ctx.schemas() {
        object(here, (NAMESPACE, s.id.0), &s.owner, &s.notes);
    }
    for (t, _) in ctx.tables() {
        object(here, (CLASS_OID, t.id.0), &t.owner, &t.notes);
    }
    for o in ctx.objects() {
        let class = match o.space() {
            Space::Relations => CLASS_OID,
            Space::Types => TYPE,
            Space::Collations => super::collations::COLLATION,
            Space::TextSearch(kind) => super::text_search::catalog(kind),
            Space::Routines => super::descriptions::PROC,
            Space::EventTriggers => super::defined::EVENT_TRIGGER,
            Space::Publications => super::descriptions::PUBLICATION,
            Space::Operators => super::defined::OPERATOR,
            // A cast has no owner of its own.
            Space::Casts => continue,
            Space::Statistics => super::statistics::EXTENDED,
        };
        object(here, (class, o.id().0), &o.head().owner, &o.head().notes);
    }
    let of_database = snapshot.database(ctx.scope.session.database()).map(|d| (0, &d.notes));
    for (schema, notes) in of_database.into_iter().chain(ctx.schemas().map(|s| (s.id.0, &s.notes))) {
        for (key, list) in &notes.defaults {
            let own = default_list(schema, key);
            push(here, own, key.0, "o");
            list.0.iter().filter(|grant| grant.to != key.0).for_each(|grant| push(here, own, grant.to, "a"));
        }
    }
    // Since PostgreSQL 16 a membership depends on its grantor.
    if ctx.scope.session.postgres_version().is_18() {
        for (id, grant) in super::roles::memberships(ctx) {
            push(0, (MEMBERSHIP, id, 0), grant.membership.by, "a");
        }
    }
    rows.finish()
}
