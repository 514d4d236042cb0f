//! What `information_schema` tells of privileges and roles.

use meridian_catalog::{
    AccessList, Authority, ColumnId, Grant, Object, ObjectId, Part, Privileges, ROOT, RoleId, Roles,
    SchemaId, Securable, VirtualTable, virtual_tables,
};
use meridian_datum::Datum;

use crate::pg_catalog::maker::{Maker, text, yes_no};
use crate::pg_catalog::relations::columns;
use crate::pg_catalog::{Context, Rows, system_tables};

fn role_text(roles: &Roles, id: RoleId, names: &[(RoleId, String)]) -> Datum {
    if id == RoleId::PUBLIC {
        return text("PUBLIC");
    }
    let listed = roles.get(id).map(|role| role.name.as_str());
    let unlisted = || names.iter().find(|(known, _)| *known == id).map(|(_, name)| name.as_str());
    listed.or_else(unlisted).map_or_else(|| text(id.0.to_string()), text)
}

/// A privilege of somebody on something, as all these views show it.
struct Shown {
    grantor: Datum,
    grantee: Datum,
    privilege: Privileges,
    is_grantable: Datum,
}

struct Viewer<'a> {
    ctx: Context<'a>,
    who: Authority,
    /// Owners without a role.
    names: Vec<(RoleId, String)>,
    /// `role_..._grants`: not what others have granted to everybody.
    own: bool,
}

impl<'a> Viewer<'a> {
    fn new(ctx: Context<'a>, table: &VirtualTable) -> Self {
        let who = ctx.scope.authority();
        let names = crate::pg_catalog::role_names(ctx.scope);
        let names = names.into_iter().map(|name| (RoleId::of_name(&name), name)).collect();
        Viewer { ctx, who, names, own: table.name.starts_with("role_") }
    }

    fn shown(&self, owner: &str, entries: &[Grant]) -> Vec<Shown> {
        let roles = self.ctx.scope.snapshot.roles();
        let owner = roles.id_of(owner);
        let concerns = |e: &&Grant| {
            let is_public = e.to == RoleId::PUBLIC;
            self.who.is_member(e.by) || if is_public { !self.own } else { self.who.is_member(e.to) }
        };
        let scope = self.ctx.scope;
        let authority = |name: &str| Authority::of(scope.snapshot, name, scope.session.database(), false);
        let each = |e: &Grant| {
            let e = *e;
            let is_owner =
                e.to == owner || roles.get(e.to).is_some_and(|role| authority(&role.name).is_member(owner));
            let held = e.privileges.without(Privileges::MAINTAIN);
            held.each().map(move |one| (e, one, is_owner)).collect::<Vec<_>>()
        };
        let entries = entries.iter().filter(concerns).flat_map(each);
        let show = |(e, privilege, is_owner): (Grant, Privileges, bool)| Shown {
            grantor: role_text(roles, e.by, &self.names),
            grantee: role_text(roles, e.to, &self.names),
            privilege,
            is_grantable: yes_no(e.options.has(privilege) || is_owner),
        };
        entries.map(show).collect()
    }

    fn catalog(&self) -> Datum {
        text(self.ctx.scope.session.database())
    }

    /// The privileges on a relation. Those on system tables are fixed.
    fn list(&self, id: ObjectId) -> AccessList {
        let of_system =
            || Some(system_tables::access_list(self.ctx, virtual_tables().find(|v| v.oid == id.0)?));
        self.ctx.scope.snapshot.access_list(id, Part::Whole).or_else(of_system).unwrap_or_default()
    }

    /// The privileges on a type, a function or a collation that has no list of its own.
    fn by_default(&self, kind: Securable, owner: &str) -> Vec<Shown> {
        self.shown(owner, &kind.default_list(self.ctx.scope.snapshot.roles().id_of(owner)).0)
    }

    /// Tables and views with their schemas: id, schema, name, owner.
    fn tables(&self) -> Vec<(ObjectId, String, String, String)> {
        let tables =
            self.ctx.tables().filter(|(t, _)| t.materialized.is_none()).map(|(t, schema)| {
                (ObjectId::from(t.id), schema.name.clone(), t.name.clone(), t.owner.clone())
            });
        let views = self.ctx.objects().filter(|o| o.securable() == Securable::Table);
        let views = views.filter_map(|o| {
            let head = o.head();
            Some((head.id, self.schema(head.schema)?, head.name.clone(), head.owner.clone()))
        });
        let system = self.ctx.virtual_tables();
        let system =
            system.map(|v| (ObjectId(v.oid), v.schema.to_owned(), v.name.to_owned(), ROOT.to_owned()));
        tables.chain(views).chain(system).collect()
    }

    fn schema(&self, id: SchemaId) -> Option<String> {
        self.ctx.schema(id).map(|s| s.name.clone())
    }

    fn columns(&self, id: ObjectId) -> Vec<(ColumnId, String)> {
        let snapshot = self.ctx.scope.snapshot;
        match (snapshot.table(meridian_catalog::TableId(id.0)), snapshot.object(id)) {
            (Some(t), _) => columns(t).map(|c| (c.id, c.name.clone())).collect(),
            (None, Some(Object::View(v))) => {
                let numbered = v.columns.iter().zip(1..);
                numbered.map(|(c, number)| (ColumnId(number), c.name.clone())).collect()
            }
            _ => {
                let version = self.ctx.scope.session.postgres_version();
                let shown = virtual_tables().filter(|v| v.oid == id.0).flat_map(|v| v.shape(version));
                shown.zip(1..).map(|(c, number)| (ColumnId(number), c.name.to_owned())).collect()
            }
        }
    }
}

/// `table_privileges`, `role_table_grants`
pub(crate) fn tables(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "grantor grantee table_catalog table_schema table_name privilege_type is_grantable with_hierarchy",
    );
    let viewer = Viewer::new(ctx, table);
    for (id, schema, name, owner) in viewer.tables() {
        let list = viewer.list(id);
        for s in viewer.shown(&owner, &list.0) {
            let hierarchy = yes_no(s.privilege == Privileges::SELECT);
            let (kind, at) =
                (text(s.privilege.to_string()), (viewer.catalog(), text(&*schema), text(&*name)));
            rows.push([s.grantor, s.grantee, at.0, at.1, at.2, kind, s.is_grantable, hierarchy]);
        }
    }
    rows.finish()
}

/// `column_privileges`, `role_column_grants`
pub(crate) fn of_columns(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "grantor grantee table_catalog table_schema table_name column_name privilege_type is_grantable",
    );
    let viewer = Viewer::new(ctx, table);
    for (id, schema, name, owner) in viewer.tables() {
        let whole = viewer.list(id);
        for (column, column_name) in viewer.columns(id) {
            let own = ctx.scope.snapshot.access_list(id, Part::Column(column)).unwrap_or_default();
            let mut entries = whole.0.clone();
            for entry in own.0 {
                match entries.iter_mut().find(|e| e.to == entry.to && e.by == entry.by) {
                    Some(e) => {
                        (e.privileges, e.options) =
                            (e.privileges.and(entry.privileges), e.options.and(entry.options))
                    }
                    None => entries.push(entry),
                }
            }
            entries.iter_mut().for_each(|e| e.privileges = e.privileges.common(Securable::Column.all()));
            for s in viewer.shown(&owner, &entries) {
                let at = (viewer.catalog(), text(&*schema), text(&*name), text(&*column_name));
                let kind = text(s.privilege.to_string());
                rows.push([s.grantor, s.grantee, at.0, at.1, at.2, at.3, kind, s.is_grantable]);
            }
        }
    }
    rows.finish()
}

/// `usage_privileges`, `role_usage_grants`, of sequences and domains.
pub(crate) fn usage(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "grantor grantee object_catalog object_schema object_name object_type privilege_type is_grantable",
    );
    let viewer = Viewer::new(ctx, table);
    for object in ctx.objects() {
        let (head, kind) = match object {
            // PostgreSQL leaves out a sequence on which nothing was ever granted.
            Object::Sequence(sequence) if !sequence.head.notes.grants.is_empty() => {
                (&sequence.head, "SEQUENCE")
            }
            Object::Type(desc) if desc.domain().is_some() => (&desc.head, "DOMAIN"),
            _ => continue,
        };
        let Some(schema) = viewer.schema(head.schema) else { continue };
        let list = ctx.scope.snapshot.access_list(head.id, Part::Whole).unwrap_or_default();
        let shown = viewer.shown(&head.owner, &list.0);
        for s in shown.into_iter().filter(|s| s.privilege == Privileges::USAGE) {
            let at = (viewer.catalog(), text(&*schema), text(&*head.name), text(kind));
            let kind = text(s.privilege.to_string());
            rows.push([s.grantor, s.grantee, at.0, at.1, at.2, at.3, kind, s.is_grantable]);
        }
    }
    // Every role may use every collation.
    for (id, owner) in crate::pg_catalog::collations::with_owners(ctx) {
        let Some((schema, name)) = ctx.scope.snapshot.collation_name(id) else { continue };
        if !viewer.own || viewer.who.is(owner) {
            let (grantor, grantee, kind) = (text(owner), text("PUBLIC"), text("COLLATION"));
            rows.push([
                grantor,
                grantee,
                viewer.catalog(),
                text(schema),
                text(name),
                kind,
                text("USAGE"),
                yes_no(false),
            ]);
        }
    }
    rows.finish()
}

/// `routine_privileges`, `role_routine_grants`
pub(crate) fn of_routines(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "grantor grantee specific_catalog specific_schema specific_name routine_catalog routine_schema routine_name \
         privilege_type is_grantable",
    );
    let viewer = Viewer::new(ctx, table);
    for head in ctx.objects().filter(|o| matches!(o, Object::Routine(_))).map(Object::head) {
        let Some(schema) = viewer.schema(head.schema) else { continue };
        let list = ctx.scope.snapshot.access_list(head.id, Part::Whole).unwrap_or_default();
        for s in viewer.shown(&head.owner, &list.0) {
            rows.push([
                s.grantor,
                s.grantee,
                viewer.catalog(),
                text(&*schema),
                text(crate::information_schema::specific_name(head)),
                viewer.catalog(),
                text(&*schema),
                text(&*head.name),
                text(s.privilege.to_string()),
                s.is_grantable,
            ]);
        }
    }
    let of_built_ins = viewer.by_default(Securable::Function, ROOT);
    for f in super::built_in::functions(ctx) {
        for s in &of_built_ins {
            rows.push([
                s.grantor.clone(),
                s.grantee.clone(),
                viewer.catalog(),
                f.schema.clone(),
                text(&*f.specific_name),
                viewer.catalog(),
                f.schema.clone(),
                f.name.clone(),
                text(s.privilege.to_string()),
                s.is_grantable.clone(),
            ]);
        }
    }
    rows.finish()
}

/// `udt_privileges`, `role_udt_grants`: composite types, and the row types of relations.
pub(crate) fn of_composites(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows =
        Maker::new(table, "grantor grantee udt_catalog udt_schema udt_name privilege_type is_grantable");
    let viewer = Viewer::new(ctx, table);
    for head in crate::pg_catalog::user_types::composites(ctx).map(|(desc, _)| &desc.head) {
        let Some(schema) = viewer.schema(head.schema) else { continue };
        let list = ctx.scope.snapshot.access_list(head.id, Part::Whole).unwrap_or_default();
        for s in viewer.shown(&head.owner, &list.0) {
            let at = (viewer.catalog(), text(&*schema), text(&*head.name));
            rows.push([s.grantor, s.grantee, at.0, at.1, at.2, text("TYPE USAGE"), s.is_grantable]);
        }
    }
    let materialized = ctx.tables().filter(|(t, _)| t.materialized.is_some());
    let materialized =
        materialized.map(|(t, schema)| (t.id.into(), schema.name.clone(), t.name.clone(), t.owner.clone()));
    for (_, schema, name, owner) in viewer.tables().into_iter().chain(materialized) {
        for s in viewer.by_default(Securable::Type, &owner) {
            let at = (viewer.catalog(), text(&*schema), text(&*name));
            rows.push([s.grantor, s.grantee, at.0, at.1, at.2, text("TYPE USAGE"), s.is_grantable]);
        }
    }
    rows.finish()
}

/// `enabled_roles`: those whose rights the current role has.
pub(crate) fn enabled_roles(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "role_name");
    let viewer = Viewer::new(ctx, table);
    for name in crate::pg_catalog::role_names(ctx.scope) {
        let since = ctx.scope.snapshot.roles().id_of(&name).since();
        if since <= ctx.scope.session.postgres_version() && viewer.who.is(&name) {
            rows.push([text(name)]);
        }
    }
    rows.finish()
}

/// `applicable_roles`, `administrable_role_authorizations`: memberships that the current role has a part in.
pub(crate) fn applicable_roles(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "grantee role_name is_grantable");
    let viewer = Viewer::new(ctx, table);
    let roles = ctx.scope.snapshot.roles();
    let only_grantable = table.name == "administrable_role_authorizations";
    for member in roles.iter().filter(|role| viewer.who.is_member(role.id)) {
        for m in member.memberships.iter().filter(|m| m.admin || !only_grantable) {
            let of = roles.get(m.of).map_or_else(String::new, |role| role.name.clone());
            rows.push([text(&*member.name), text(of), yes_no(m.admin)]);
        }
    }
    rows.finish()
}

/// Leaves out the rows about relations that a role may not know of. Most views ask for any privilege, some for more. Only
/// `information_schema` keeps anything to itself.
pub(crate) fn visible(ctx: Context<'_>, table: &VirtualTable, mut rows: Rows) -> Rows {
    let at = |name: &str| table.columns.iter().position(|c| c.name == name);
    let session = ctx.scope.session;
    let who = ctx.scope.authority();
    let place = at("table_schema").zip(at("table_name"));
    let of_sequence = || at("sequence_schema").zip(at("sequence_name"));
    let Some((schema, name)) = place.or_else(of_sequence) else { return rows };
    if who.is_superuser() {
        return rows;
    }
    let snapshot = ctx.scope.snapshot;
    rows.retain(|row| {
        let (Some(schema), Some(name)) = (row[schema].expect_str(), row[name].expect_str()) else {
            return true;
        };
        let found = snapshot.resolve(session.database(), &[], "", Some(schema), name);
        let id = match found {
            Some(meridian_catalog::Relation::Table(t)) => t.id.into(),
            Some(meridian_catalog::Relation::Object(o)) => o.id(),
            _ => return true,
        };
        let is_by_column = match table.name {
            "table_constraints" => return super::may_change(ctx, &who, id),
            "column_udt_usage"
            | "constraint_column_usage"
            | "constraint_table_usage"
            | "view_column_usage"
            | "view_table_usage" => return who.owns(snapshot, id),
            other => matches!(other, "columns" | "key_column_usage"),
        };
        let named = at("column_name").filter(|_| is_by_column).and_then(|at| row[at].expect_str());
        let column = named.and_then(|name| match snapshot.object(id) {
            Some(object) => object.column(name),
            None => Some(snapshot.table(meridian_catalog::TableId(id.0))?.column_by_name(name)?.1.id),
        });
        let some = |privilege| who.may_with_columns(snapshot, id, column.as_slice(), privilege);
        who.owns(snapshot, id)
            || !who.may(snapshot, id, Part::Whole).without(Privileges::MAINTAIN).is_empty()
            || Securable::Column.all().each().any(some)
    });
    rows
}
