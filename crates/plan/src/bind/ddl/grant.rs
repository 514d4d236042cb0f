//! GRANT, REVOKE and ALTER DEFAULT PRIVILEGES: on what, for whom, and as whom.

use meridian_catalog::{
    Authority, EXTENSIONS, Extension, GrantChange, ObjectId, Part, Privileges, RoleId, SchemaId, Securable,
    permission_denied,
};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use crate::bind::At;
use crate::bind::resolver::{is_system_schema, undefined_schema};
use crate::ddl::{Ddl, GrantList, Granted};
use crate::parse::{GrantSyntax, GrantTarget, PrivilegeSyntax, RoleName, Subject};

/// An object whose privileges change.
struct Secured {
    id: ObjectId,
    kind: Securable,
    name: String,
}

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_GRANT_OPERATION, message)
}

/// A privilege that is about whole objects of a kind, or the error that PostgreSQL has for it.
pub(super) fn known(p: &PrivilegeSyntax, all: Privileges, kind: &str) -> Result<Privileges> {
    let Some(name) = &p.name else { return Ok(all) };
    let Some(found) = Privileges::named(name) else {
        let message = format!("unrecognized privilege type \"{name}\"");
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
    };
    if !all.has(found) {
        return Err(invalid(format!("invalid privilege type {found} for {kind}")));
    }
    Ok(found)
}

impl DdlBinder<'_> {
    pub(super) fn grant(&mut self, g: &GrantSyntax) -> Result<Ddl> {
        let mut to = Vec::with_capacity(g.to.len());
        for name in &g.to {
            to.push(match name {
                None => RoleId::PUBLIC,
                Some(name) => self.role(name)?.id,
            });
        }
        if g.options && !g.revoke && to.contains(&RoleId::PUBLIC) {
            return Err(invalid("grant options can only be granted to roles".to_owned()));
        }
        let who = self.resolver.authority();
        if let Some(by) = &g.by
            && self.role(by)?.id != who.role
        {
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "grantor must be current user"));
        }
        let granted = match &g.on {
            GrantTarget::ToCome { kind, makers, schemas } => {
                self.grant_to_come(g, (kind, makers, schemas), &to, &who)?
            }
            GrantTarget::Objects(kind, names) => {
                let mut objects = Vec::new();
                for of in names {
                    if self.grant_on_system(g, kind, of, &to)? {
                        continue;
                    }
                    match self.secured(kind, of) {
                        Ok(object) => objects.push(object),
                        Err(_) if self.is_built_in(of)? => self.grant_built_in(g, of, &to)?,
                        Err(e) => return Err(e),
                    }
                }
                self.grant_on(g, &objects, &to, &who)?
            }
            GrantTarget::InSchemas(kind, schemas) => {
                let mut objects = Vec::new();
                for schema in schemas {
                    if is_system_schema(schema) {
                        self.grant_in_system_schema(g, kind, schema, &to)?;
                        continue;
                    }
                    self.resolver.check_schema(schema)?;
                    let schema = self.schema_named(schema)?;
                    if g.revoke
                        && !g.options
                        && to.contains(&RoleId::PUBLIC)
                        && matches!(*kind, "FUNCTION" | "ROUTINE")
                    {
                        self.warn_of_built_in_functions(schema);
                    }
                    objects.extend(self.all_in(kind, schema));
                }
                self.grant_on(g, &objects, &to, &who)?
            }
        };
        Ok(if granted.is_empty() { Ddl::Nothing } else { Ddl::Grant(granted) })
    }

    /// The privileges that a word stands for. REVOKE ALL leaves none, whatever version has granted them.
    fn privileges(
        &self,
        g: &GrantSyntax,
        p: &PrivilegeSyntax,
        kind: Securable,
        word: &str,
    ) -> Result<Privileges> {
        if p.name.is_none() && !g.revoke {
            Ok(kind.all_in(self.postgres_version()))
        } else {
            known(p, kind.all(), word)
        }
    }

    /// `true` for a language, for a function of `pg_catalog`, and for a function or a view of an installed extension.
    fn is_built_in(&self, of: &Subject) -> Result<bool> {
        let (name, schema) = of.name.parts.split_last().expect("a name has a part");
        let snapshot = self.ctx.snapshot;
        let is_in = |home: &str| schema.last().is_none_or(|schema| schema == home);
        let is_made_there = |extension: &Extension| {
            let home = snapshot
                .extension_schema(self.ctx.database, extension)
                .and_then(|id| snapshot.schema_by_id(id));
            home.is_some_and(|home| is_in(&home.name) || extension.name == "adminpack" && is_in("pg_catalog"))
        };
        match of.kind {
            "LANGUAGE" => crate::parse::routine_language(name).map(|_| true),
            // The views of pg_stat_statements have the names of its functions.
            "TABLE" => Ok(EXTENSIONS.iter().any(|e| {
                e.name == "pg_stat_statements"
                    && matches!(name.strip_prefix(e.name), Some("" | "_info"))
                    && is_made_there(e)
            })),
            "FUNCTION" | "ROUTINE" => {
                let own = crate::bind::func::extension_with(name);
                if EXTENSIONS.iter().any(|e| is_made_there(e) && (own == Some(e.name) || e.declares(name))) {
                    return Ok(true);
                }
                let types = of
                    .arguments
                    .iter()
                    .flatten()
                    .map(|ty| self.routine_type(ty))
                    .collect::<Result<Vec<_>>>()?;
                let is_listed = meridian_introspection::is_built_in_function(
                    name,
                    of.arguments.as_ref().map(|_| &types[..]),
                );
                Ok(is_in("pg_catalog")
                    && (is_listed || own.is_none() && meridian_datum::lookup_function(name, &types).is_ok()))
            }
            _ => Ok(false),
        }
    }

    /// Built-in objects have no access list: PUBLIC may use them. Only a statement that leaves this true is accepted.
    fn grant_built_in(&mut self, g: &GrantSyntax, of: &Subject, to: &[RoleId]) -> Result<()> {
        let (all, kind) = match of.kind {
            "LANGUAGE" => (Privileges::USAGE, "language"),
            "TABLE" => (Securable::Table.all(), "view"),
            _ => (Privileges::EXECUTE, "function"),
        };
        g.privileges.iter().try_for_each(|p| known(p, all, kind).map(drop))?;
        if g.revoke && to.contains(&RoleId::PUBLIC) {
            return Err(SqlError::unsupported(format!("REVOKE from PUBLIC on a built-in {kind}")));
        }
        self.effects.notices.push(format!("every role may use {kind} {}, skipping", of.name.parts.join(".")));
        Ok(())
    }

    /// Warns of the extensions that a REVOKE on all functions of their schema does not reach. A refusal would leave the
    /// schema's other functions open too.
    fn warn_of_built_in_functions(&mut self, schema: SchemaId) {
        for Extension { name, .. } in self.extensions_in(schema) {
            let has_objects = *name == meridian_catalog::PG_CRON
                || !self.ctx.snapshot.library_members(self.ctx.database, name).is_empty();
            if !has_objects {
                let message = format!("every role may still use the functions of extension \"{name}\"");
                self.effects.tell(SqlState::PRIVILEGE_NOT_REVOKED, message);
            }
        }
    }

    fn schema_named(&self, name: &str) -> Result<SchemaId> {
        let snapshot = self.ctx.snapshot;
        let found = snapshot.database(self.ctx.database).and_then(|d| snapshot.schema(d.id, name));
        found.map(|schema| schema.id).ok_or_else(|| undefined_schema(name))
    }

    fn secured(&self, kind: &'static str, of: &Subject) -> Result<Secured> {
        // ON TABLE is about whatever has rows, and in PostgreSQL about sequences.
        let id = if kind == "TABLE" {
            self.relation_of_any_kind(&of.name)?
        } else {
            self.subject(of, "GRANT and REVOKE on")?.0
        };
        let (_, found, _) = self.ctx.snapshot.owned(id).unwrap_or_default();
        if self.governing_range(id).is_some() {
            return Err(invalid("cannot set privileges of multirange types".to_owned())
                .with_hint("Set the privileges of the range type instead."));
        }
        let kind = self.ctx.snapshot.securable(id).unwrap_or(Securable::Table);
        Ok(Secured { id, kind, name: found.to_owned() })
    }

    fn all_in(&self, kind: &str, schema: SchemaId) -> Vec<Secured> {
        let snapshot = self.ctx.snapshot;
        let wanted = match kind {
            "SEQUENCE" => Securable::Sequence,
            "TYPE" => Securable::Type,
            "TABLE" => Securable::Table,
            "FUNCTION" | "PROCEDURE" | "ROUTINE" => Securable::Function,
            _ => return Vec::new(),
        };
        let tables = snapshot.tables_in(schema).filter(|_| wanted == Securable::Table);
        let tables = tables.map(|t| Secured { id: t.id.into(), kind: wanted, name: t.name.clone() });
        let objects = snapshot.objects_in(schema).filter(|o| o.securable() == wanted);
        let objects = objects.filter(|o| match o {
            meridian_catalog::Object::Routine(r) => {
                kind == "ROUTINE" || r.is_procedure == (kind == "PROCEDURE")
            }
            _ => true,
        });
        let objects = objects.map(|o| Secured { id: o.id(), kind: wanted, name: o.head().name.clone() });
        tables.chain(objects).collect()
    }

    fn grant_on(
        &mut self,
        g: &GrantSyntax,
        objects: &[Secured],
        to: &[RoleId],
        who: &Authority,
    ) -> Result<Vec<Granted>> {
        let mut granted = Vec::new();
        let is_on_tables = matches!(g.on, GrantTarget::Objects("TABLE", _));
        for object in objects {
            let mut whole = Privileges::NONE;
            for p in &g.privileges {
                if p.columns.is_empty() {
                    // One list of privileges may serve tables and their sequences.
                    let is_only_of_tables =
                        p.name.as_deref().and_then(Privileges::named).is_some_and(|named| {
                            Securable::Table.all().has(named) && !object.kind.all().has(named)
                        });
                    if is_on_tables && object.kind == Securable::Sequence && is_only_of_tables {
                        let message = format!(
                            "sequence \"{}\" only supports USAGE, SELECT, and UPDATE privileges",
                            object.name
                        );
                        self.effects.tell(SqlState::INVALID_GRANT_OPERATION, message);
                        continue;
                    }
                    whole = whole.and(self.privileges(g, p, object.kind, object.kind.word())?);
                    continue;
                }
                if object.kind != Securable::Table {
                    return Err(invalid("column privileges are only valid for relations".to_owned()));
                }
                let wanted = known(p, Securable::Column.all(), "column")?;
                for (column, at) in &p.columns {
                    let part = self.column_part(object, column).map_err(|e| e.at(*at))?;
                    self.grant_one(g, (object, part, wanted), to, who, &mut granted)?;
                }
            }
            if whole.is_empty() {
                continue;
            }
            self.grant_one(g, (object, Part::Whole, whole), to, who, &mut granted)?;
            if g.revoke {
                // What was granted on single columns goes as well.
                let notes = self.ctx.snapshot.notes(object.id);
                let parts = notes.into_iter().flat_map(|notes| notes.grants.keys().copied());
                let columns: Vec<Part> = parts.filter(|part| matches!(part, Part::Column(_))).collect();
                for part in columns {
                    let wanted = whole.common(Securable::Column.all());
                    self.grant_one(g, (object, part, wanted), to, who, &mut granted)?;
                }
            }
        }
        Ok(granted)
    }

    fn column_part(&self, object: &Secured, column: &str) -> Result<Part> {
        let snapshot = self.ctx.snapshot;
        let table = snapshot.table(meridian_catalog::TableId(object.id.0));
        let of_table = || table.and_then(|t| t.column_by_name(column)).filter(|(_, c)| !c.hidden);
        let of_object = || snapshot.object(object.id).and_then(|o| o.column(column));
        of_table().map(|(_, c)| c.id).or_else(of_object).map(Part::Column).ok_or_else(|| {
            let message = format!("column \"{column}\" of relation \"{}\" does not exist", object.name);
            SqlError::new(SqlState::UNDEFINED_COLUMN, message)
        })
    }

    /// The changes of one list, as far as the current role may make them.
    fn grant_one(
        &mut self,
        g: &GrantSyntax,
        (object, part, wanted): (&Secured, Part, Privileges),
        to: &[RoleId],
        who: &Authority,
        out: &mut Vec<Granted>,
    ) -> Result<()> {
        if wanted.is_empty() {
            return Ok(());
        }
        let snapshot = self.ctx.snapshot;
        let (by, available) = who.grantor(snapshot, object.id, part, wanted);
        if available.is_empty() && who.may(snapshot, object.id, part).is_empty() {
            return Err(permission_denied(object.kind.word(), &object.name));
        }
        let privileges = wanted.common(available);
        let is_all = g.privileges.iter().all(|p| p.name.is_none());
        let verb = if g.revoke { "could be revoked" } else { "were granted" };
        let state = if g.revoke { SqlState::PRIVILEGE_NOT_REVOKED } else { SqlState::PRIVILEGE_NOT_GRANTED };
        if privileges.is_empty() {
            self.effects.tell(state, format!("no privileges {verb} for \"{}\"", object.name));
            return Ok(());
        }
        if privileges != wanted && !is_all {
            self.effects.tell(state, format!("not all privileges {verb} for \"{}\"", object.name));
        }
        for &to in to {
            let (revoke, options, cascade) = (g.revoke, g.options, g.cascade);
            let change = GrantChange { to, by, privileges, revoke, options, cascade };
            out.push(Granted {
                object: object.id,
                list: GrantList::Of(part),
                change,
                version: self.postgres_version(),
            });
        }
        Ok(())
    }

    /// ALTER DEFAULT PRIVILEGES.
    fn grant_to_come(
        &mut self,
        g: &GrantSyntax,
        (kind, makers, schemas): (&str, &[RoleName], &[String]),
        to: &[RoleId],
        who: &Authority,
    ) -> Result<Vec<Granted>> {
        let (kind, word) = match kind {
            "SEQUENCE" => (Securable::Sequence, "sequence"),
            "TYPE" => (Securable::Type, "type"),
            "SCHEMA" => (Securable::Schema, "schema"),
            "LARGE OBJECT" => (Securable::LargeObject, "large object"),
            "FUNCTION" | "PROCEDURE" | "ROUTINE" => (Securable::Function, "function"),
            _ => (Securable::Table, "relation"),
        };
        let mut privileges = Privileges::NONE;
        for p in &g.privileges {
            if !p.columns.is_empty() {
                return Err(invalid("default privileges cannot be set for columns".to_owned()));
            }
            privileges = privileges.and(self.privileges(g, p, kind, word)?);
        }
        if matches!(kind, Securable::Schema | Securable::LargeObject) && !schemas.is_empty() {
            let kind = word.to_uppercase();
            return Err(invalid(format!("cannot use IN SCHEMA clause when using GRANT/REVOKE ON {kind}S")));
        }
        let mut roles = Vec::new();
        for maker in makers {
            let maker = self.role(maker)?;
            if !who.is_member(maker.id) {
                let message = format!("must be member of role \"{}\"", maker.name);
                return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
            }
            roles.push(maker.id);
        }
        if makers.is_empty() {
            roles.push(who.role);
        }
        let mut places: Vec<ObjectId> = Vec::new();
        // Nothing is ever created in a system schema.
        for schema in schemas.iter().filter(|schema| !is_system_schema(schema)) {
            places.push(self.schema_named(schema)?.into());
        }
        if schemas.is_empty() {
            places.extend(self.ctx.snapshot.database(self.ctx.database).map(|d| ObjectId::from(d.id)));
        }
        let mut out = Vec::new();
        for &object in &places {
            for &by in &roles {
                for &to in to {
                    let (revoke, options) = (g.revoke, g.options);
                    let change = GrantChange { to, by, privileges, revoke, options, cascade: true };
                    out.push(Granted {
                        object,
                        list: GrantList::ToCome(by, kind),
                        change,
                        version: self.postgres_version(),
                    });
                }
            }
        }
        Ok(out)
    }
}
