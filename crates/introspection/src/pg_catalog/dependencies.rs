//! `pg_depend`: which object needs which, as clients ask to find the sequence of a column, or to dump objects in their order.

use meridian_catalog::extensions::{OWN, types_of};
use meridian_catalog::objects::identity_sequences;
use meridian_catalog::{
    Bond, CatalogSnapshot, ColumnId, EXTENSIONS, Notes, Object, ObjectId, Part, Reference, RoleId, SchemaId,
    Space, Sql, TableId, VIRTUAL_SCHEMAS, VirtualTable, default_oid, rule_oid, virtual_tables,
};
use meridian_datum::{DataType, Datum};

use super::constraints::Kind;
use super::databases::{extension_oid, extensions};
use super::maker::{Maker, int, oid, text};
use super::relations::{columns, listed, shown_default};
use super::user_types::domain_check;
use super::views::views;
use super::{CLASS_OID, Context, NAMESPACE, ROLE, Rows, constraints};
use crate::functions::as_view;
use crate::procs;

/// `pg_attrdef`
const DEFAULT: u32 = 2604;
/// `pg_constraint`
const CONSTRAINT: u32 = 2606;
/// `pg_type`
pub(super) const TYPE: u32 = 1247;
/// `pg_policy`
const POLICY: u32 = 3256;
/// `pg_rewrite`
pub(super) const REWRITE: u32 = 2618;
/// `pg_trigger`
const TRIGGER: u32 = 2620;
/// `pg_publication_rel`
const PUBLISHED_TABLE: u32 = 6106;
/// `pg_publication_namespace`
const PUBLISHED_SCHEMA: u32 = 6237;
/// `pg_extension`
pub(crate) const EXTENSION: u32 = 3079;

/// The catalog that lists an object, its oid there, and a column's number.
type Address = (u32, u32, u32);

/// What needs something: a view does by its rule.
fn user(snapshot: &CatalogSnapshot, from: (ObjectId, Part)) -> Option<Address> {
    let is_view = match snapshot.table(TableId(from.0.0)) {
        Some(table) => table.materialized.is_some(),
        None => snapshot.object(from.0).is_some_and(|o| as_view(o).is_some()),
    };
    if is_view && from.1 == Part::Whole {
        return Some((REWRITE, rule_oid(from.0), 0));
    }
    address(snapshot, from)
}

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

/// The name of the extension with this row of `pg_extension`.
pub(crate) fn extension_name(oid: u32) -> Option<&'static str> {
    Some(EXTENSIONS.iter().find(|extension| extension_oid(extension) == oid)?.name)
}

/// What belongs to a relation, in the words of `pg_describe_object`.
pub(crate) fn part(snapshot: &CatalogSnapshot, class: u32, id: u32) -> Option<String> {
    let mut tables = snapshot.tables_with(id);
    Some(match class {
        CONSTRAINT => match constraints::by_oid(snapshot, id) {
            Some((t, _)) => {
                let all = constraints::of(snapshot, t);
                let name = all.into_iter().find(|c| c.oid == id).map_or_else(String::new, |c| c.name);
                format!("constraint {name} on {} {}", t.kind(), t.name)
            }
            None => format!("constraint {}", domain_check(snapshot, id)?.name),
        },
        DEFAULT => tables.find_map(|t| {
            let column = columns(t).find(|c| default_oid(t.id.into(), c.id) == id)?;
            Some(format!("default value for column {} of {} {}", column.name, t.kind(), t.name))
        })?,
        POLICY => tables.find_map(|t| {
            let policy = t.notes.security.policies.iter().find(|p| p.oid == id)?;
            Some(format!("policy {} on {} {}", policy.name, t.kind(), t.name))
        })?,
        TRIGGER => {
            let of_tables = snapshot.tables().map(|t| (t.kind(), &t.name, &t.notes));
            let of_views = snapshot.objects().map(|o| (o.kind(), &o.head().name, &o.head().notes));
            of_tables.chain(of_views).find_map(|(kind, name, notes)| {
                let trigger = notes.triggers.iter().find(|trigger| trigger.oid == id)?;
                Some(format!("trigger {} on {kind} {name}", trigger.name))
            })?
        }
        REWRITE => {
            let view = snapshot.objects_with(id).find(|o| as_view(o).is_some() && rule_oid(o.id()) == id);
            let name = match view {
                Some(view) => format!("view {}", view.head().name),
                None => format!("materialized view {}", tables.find(|t| rule_oid(t.id.into()) == id)?.name),
            };
            format!("rule _RETURN on {name}")
        }
        _ => return None,
    })
}

/// The primary keys that a view of an earlier release may rely on: all whose columns stand behind a GROUP BY. A key too
/// many only makes a dump define the view later.
fn unstated_keys(snapshot: &CatalogSnapshot, query: &Sql) -> Vec<u32> {
    let Some((_, rest)) = query.text.split_once("GROUP BY").filter(|_| !query.states_keys()) else {
        return Vec::new();
    };
    let is_grouped = |column| {
        query
            .refs
            .iter()
            .position(|r| *r == column)
            .is_some_and(|number| rest.contains(&format!("\"\0 {number}\"")))
    };
    let key_of = |(id, _): &(ObjectId, Part)| {
        let key = snapshot.table(TableId(id.0))?.key_index()?;
        key.constraint_oid.filter(|_| key.columns.iter().all(|c| is_grouped((*id, Part::Column(c.column)))))
    };
    query.refs.iter().filter(|(_, part)| *part == Part::Whole).filter_map(key_of).collect()
}

fn letter(bond: Bond) -> Datum {
    text(match bond {
        Bond::Normal => "n",
        Bond::Auto => "a",
        Bond::Internal => "i",
    })
}

pub(super) fn pg_depend(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let snapshot = ctx.scope.snapshot;
    let mut rows = Maker::new(table, "classid objid objsubid refclassid refobjid refobjsubid deptype");
    let mut push = |from: Address, to: Address, bond: Bond| {
        rows.push([oid(from.0), oid(from.1), int(from.2), oid(to.0), oid(to.1), int(to.2), letter(bond)]);
    };
    let mut references = Vec::new();
    for (t, _) in ctx.tables() {
        references.extend(t.references());
        for c in columns(t).filter(|c| shown_default(c).is_some()) {
            push(
                (DEFAULT, default_oid(t.id.into(), c.id), 0),
                (CLASS_OID, t.id.0, t.attnum(c.id)),
                Bond::Auto,
            );
        }
        for (trigger, parent) in snapshot.listed_triggers(t).into_iter().filter(|(_, parent)| *parent != 0) {
            push((TRIGGER, trigger.oid, 0), (TRIGGER, parent, 0), Bond::Auto);
        }
        for s in identity_sequences(t) {
            push((CLASS_OID, s.oid, 0), (CLASS_OID, t.id.0, t.attnum(s.column.id)), Bond::Internal);
        }
        if let Some(view) = &t.materialized {
            // pg_dump orders the refreshes only of those views that have a row of their own here.
            push((CLASS_OID, t.id.0, 0), (NAMESPACE, t.schema.0, 0), Bond::Normal);
            push((REWRITE, rule_oid(t.id.into()), 0), (CLASS_OID, t.id.0, 0), Bond::Internal);
            for key in unstated_keys(snapshot, &view.query) {
                push((REWRITE, rule_oid(t.id.into()), 0), (CONSTRAINT, key, 0), Bond::Normal);
            }
        }
        for i in listed(t).filter(|i| i.constraint_oid.is_none() && !t.is_key(i)) {
            let columns = i.columns.iter().map(|c| c.column).chain(i.storing.iter().copied());
            for column in columns.filter(|id| i.expressions.iter().all(|e| e.id != *id)) {
                push((CLASS_OID, i.oid, 0), (CLASS_OID, t.id.0, t.attnum(column)), Bond::Auto);
            }
            if !i.expressions.is_empty() || i.predicate.is_some() {
                push((CLASS_OID, i.oid, 0), (CLASS_OID, t.id.0, 0), Bond::Auto);
            }
        }
        for c in constraints::of(snapshot, t) {
            let own = (CONSTRAINT, c.oid, 0);
            for column in c.kind.columns(t) {
                push(own, (CLASS_OID, t.id.0, t.attnum(column)), Bond::Auto);
            }
            match &c.kind {
                Kind::Primary(i) | Kind::Unique(i) | Kind::Exclusion(i, _) => {
                    push((CLASS_OID, i.oid, 0), own, Bond::Internal);
                }
                Kind::Check(_) => {}
                Kind::Foreign { parent, key } => {
                    for column in &key.referenced {
                        push(own, (CLASS_OID, parent.id.0, parent.attnum(*column)), Bond::Normal);
                    }
                    if let Some(index) = parent.unique_on(&key.referenced) {
                        push(own, (CLASS_OID, index.oid, 0), Bond::Normal);
                    }
                }
            }
        }
    }
    for (view, _) in views(ctx) {
        push((REWRITE, rule_oid(view.head.id), 0), (CLASS_OID, view.head.id.0, 0), Bond::Internal);
        for key in unstated_keys(snapshot, &view.query) {
            push((REWRITE, rule_oid(view.head.id), 0), (CONSTRAINT, key, 0), Bond::Normal);
        }
        for (_, number) in view.columns.iter().zip(1..).filter(|(c, _)| c.default.is_some()) {
            let default = default_oid(view.head.id, ColumnId(number));
            push((DEFAULT, default, 0), (CLASS_OID, view.head.id.0, number), Bond::Auto);
        }
    }
    for object in ctx.objects() {
        references.extend(object.references());
        if let Object::Type(ty) = object {
            for check in ty.domain().into_iter().flat_map(|domain| &domain.checks) {
                push((CONSTRAINT, ty.check_oid(&check.name), 0), (TYPE, ty.head.id.0, 0), Bond::Auto);
            }
        }
        if let Object::Publication(publication) = object {
            for member in publication.members() {
                let member = (publication.head.id, Part::Member(member));
                references.push(Reference {
                    from: member,
                    to: (publication.head.id, Part::Whole),
                    bond: Bond::Auto,
                });
            }
        }
    }
    // Of foreign keys their columns are named above.
    let is_key = |r: &Reference| {
        snapshot
            .table(TableId(r.from.0.0))
            .is_some_and(|t| t.foreign_keys.iter().any(|k| r.from.1 == Part::Constraint(k.oid)))
    };
    for r in references.into_iter().filter(|r| !is_key(r)) {
        if let (Some(from), Some(to)) = (user(snapshot, r.from), address(snapshot, r.to)) {
            push(from, to, r.bond);
        }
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
        types_of(extension).for_each(|ty| belongs_to(id, TYPE, ty.oid()));
        procs::of_extension(Some(extension.object))
            .for_each(|p| belongs_to(id, super::descriptions::PROC, p.oid));
    }
    let mut belongs = |class: u32, id: u32| belongs_to(OWN, class, id);
    for (_, id) in VIRTUAL_SCHEMAS.iter().filter(|(name, _)| *name == "meridian") {
        belongs(NAMESPACE, *id);
    }
    virtual_tables().filter(|v| v.schema == "meridian").for_each(|v| belongs(CLASS_OID, v.oid));
    // Dumps make the index of a partitioned table before those of its partitions by these.
    for (t, _) in ctx.tables().filter(|(t, _)| t.partition.is_some()) {
        for index in listed(t) {
            let Some((_, whole)) = snapshot.index_of_parent(t, index.id) else { continue };
            let constraints =
                index.constraint_oid.zip(whole.constraint_oid).map(|(own, whole)| (CONSTRAINT, own, whole));
            for (class, own, whole) in [(CLASS_OID, index.oid, whole.oid)].into_iter().chain(constraints) {
                rows.push([oid(class), oid(own), int(0), oid(class), oid(whole), int(0), text("P")]);
                rows.push([oid(class), oid(own), int(0), oid(CLASS_OID), oid(t.id.0), int(0), text("S")]);
            }
        }
    }
    rows.finish()
}

/// `pg_shdepend`: the roles that own objects, that may do something with them, or that policies are about. There are no rows for
/// the role that there always is.
pub(super) fn pg_shdepend(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    const DATABASE: u32 = 1262;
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
    rows.finish()
}
