//! The objects that DROP TABLE ... CASCADE took along, for UNDROP.
//!
//! Whole objects, such as views, join the restore and appear together with the table. Parts of other tables, such as
//! foreign keys, are added afterwards by statements, so that they are checked against the rows of the present.

use std::collections::BTreeSet;

use meridian_backup::{LostPart, RestorePlan};
use meridian_catalog::{
    Carried, CatalogSnapshot, Enabled, Landing, Object, ObjectId, Part, Relation, RoleId, TableDesc, TableId,
    TableRef, ViewDesc, quote_ident, virtual_table,
};
use meridian_datum::{Datum, Result};
use meridian_introspection::{CatalogFunction, identified, virtual_rows};

use super::load::wanted;
use super::qualified::Qualified;
use crate::DdlServices;

/// The dependents of the tables of a restore.
pub(super) struct Dependents<'a> {
    pub(super) services: &'a DdlServices,
    /// The catalog of the table's last moment.
    pub(super) carried: &'a Carried,
    pub(super) now: &'a CatalogSnapshot,
}

impl Dependents<'_> {
    /// Adds the objects that can come back to `plan`, and names the others in notices. `tables` are the table and those
    /// below it. Returns the parts to add once the plan has run.
    pub(super) fn choose(&self, tables: &[u32], plan: &mut RestorePlan) -> Result<Vec<LostPart>> {
        let then = self.carried.snapshot();
        let (objects, parts) = self.find(tables);
        let home = |id: &u32| Some(then.schema_by_id(then.table(TableId(*id))?.schema)?.database.0);
        if plan.name.is_some() || tables.first().and_then(home) != Some(plan.into) {
            let all = objects.iter().map(|id| (*id, Part::Whole)).chain(parts);
            all.for_each(|lost| self.leave_out(lost, "the table has another name now"));
            return Ok(Vec::new());
        }
        // A fault of the table itself must not be reported for each dependent.
        Landing::new(self.carried, &wanted(plan), self.now)?;
        let mut left_out = BTreeSet::new();
        for id in objects {
            plan.objects.push(id.0);
            let obstacle = self.obstacle(id, &left_out).or_else(|| {
                let landing = Landing::new(self.carried, &wanted(plan), self.now);
                landing.err().map(|error| error.message.to_string())
            });
            match obstacle {
                Some(why) => {
                    plan.objects.pop();
                    left_out.insert(id);
                    self.leave_out((id, Part::Whole), &why);
                }
                None => self.services.note(format!("{} is restored too", self.describe((id, Part::Whole)))),
            }
        }
        let mut found = Vec::new();
        for (id, part) in parts {
            let Some(old) = then.table(TableId(id.0)) else {
                self.leave_out((id, part), "make it again");
                continue;
            };
            let Some(table) = self.now.table(old.id).or_else(|| self.namesake(old)) else {
                self.leave_out((id, part), "its table does not exist");
                continue;
            };
            match self.part(old, table, part)? {
                Some(lost) => match self.taken_name(old, table, part, &lost.statement) {
                    Some(name) => {
                        let why = format!("\"{name}\" names something else now. It was: {}", lost.statement);
                        self.leave_out((id, part), &why);
                    }
                    None => found.push(lost),
                },
                None => self.leave_out((id, part), "make it again"),
            }
        }
        Ok(found)
    }

    /// The objects that needed the tables, each after those that it needs, and the parts of other objects that did.
    fn find(&self, tables: &[u32]) -> (Vec<ObjectId>, Vec<(ObjectId, Part)>) {
        let then = self.carried.snapshot();
        let mut gone: Vec<ObjectId> = tables.iter().map(|id| ObjectId(*id)).collect();
        let (mut parts, mut next) = (Vec::new(), 0);
        while let Some(&id) = gone.get(next) {
            next += 1;
            for (user, part) in then.users(id).iter().map(|user| (user.from.0, then.part_lost(user.from))) {
                match part {
                    Part::Whole if !gone.contains(&user) => gone.push(user),
                    // The restore has a notice of its own for publications.
                    Part::Whole | Part::Member(_) => {}
                    _ if !parts.contains(&(user, part)) => parts.push((user, part)),
                    _ => {}
                }
            }
        }
        // A partition gets the parts of its parent back together with it.
        let is_inherited = |(id, part): &(ObjectId, Part)| {
            let (Some(table), Part::Constraint(oid)) = (then.table(TableId(id.0)), part) else {
                return false;
            };
            let (name, parent) = (table.constraint_name(*oid), then.partitioned_parent(table));
            parent.is_some_and(|parent| parent.foreign_keys.iter().any(|key| Some(&*key.name) == name))
        };
        parts.retain(|part| !gone.contains(&part.0) && !is_inherited(part));
        // The sequences of its columns come with the table.
        let mut open: Vec<ObjectId> = gone.split_off(tables.len());
        open.retain(|id| !matches!(then.object(*id), Some(Object::Sequence(_))));
        let mut objects = Vec::new();
        while !open.is_empty() {
            let waits = |id: &ObjectId| self.needs(*id).iter().any(|(to, _)| to != id && open.contains(to));
            let ready = open.iter().position(|id| !waits(id));
            objects.push(open.remove(ready.unwrap_or(0)));
        }
        (objects, parts)
    }

    fn needs(&self, id: ObjectId) -> Vec<(ObjectId, Part)> {
        let then = self.carried.snapshot();
        let of_table = then.table(TableId(id.0)).map(|table| table.references());
        let references = of_table.or_else(|| then.object(id).map(Object::references)).unwrap_or_default();
        references.into_iter().map(|reference| reference.to).collect()
    }

    /// Why an object cannot be restored as it was, apart from the reasons that a restore finds itself.
    fn obstacle(&self, id: ObjectId, left_out: &BTreeSet<ObjectId>) -> Option<String> {
        let then = self.carried.snapshot();
        let (schema, name) = match (then.table(TableId(id.0)), then.object(id)) {
            (Some(table), _) => (table.schema, &table.name),
            (
                None,
                Some(
                    object @ (Object::View(_) | Object::Routine(_) | Object::Statistics(_) | Object::Type(_)),
                ),
            ) => (object.head().schema, &object.head().name),
            _ => return Some("make it again".to_owned()),
        };
        let old_schema = then.schema_by_id(schema)?;
        if let Some(schema) = self.now.schema(old_schema.database, &old_schema.name) {
            let identity =
                |catalog: &CatalogSnapshot, id| identified(catalog, id).first().map(|i| i.identity.clone());
            let is_same = |other: &Object| {
                (other.head().schema, &other.head().name) == (schema.id, name)
                    && identity(self.now, other.id()) == identity(then, id)
            };
            let is_routine = matches!(then.object(id), Some(Object::Routine(_)));
            if self.now.objects().any(is_same)
                || !is_routine && self.now.relation_in(schema.id, name).is_some()
            {
                return Some("its name is taken".to_owned());
            }
        }
        self.needs(id).into_iter().find_map(|(to, part)| {
            if left_out.contains(&to) {
                return Some(format!("it needs {}", self.describe((to, Part::Whole))));
            }
            if let Some(name) = self.passed_name(to) {
                return Some(format!("\"{name}\" names something else now"));
            }
            let Part::Column(column) = part else { return None };
            if let Some(Object::View(old)) = then.object(to) {
                let schema = self.now.schema_by_id(old.head.schema)?;
                let Relation::Object(Object::View(view)) = self.now.relation_in(schema.id, &old.head.name)?
                else {
                    return None;
                };
                let at = (column.0 as usize).checked_sub(1)?;
                let ty = |view: &ViewDesc| view.columns.get(at).map(|c| c.ty.to_string());
                return (ty(old) != ty(&view)).then(|| format!("view \"{}\" has changed", old.head.name));
            }
            let old = then.table(TableId(to.0))?;
            let ty =
                |table: &TableDesc| table.columns.iter().find(|c| c.id == column).map(|c| c.ty.to_string());
            let table = self.namesake(old).or_else(|| self.now.table(old.id))?;
            (ty(old) != ty(table)).then(|| format!("table \"{}\" has changed", old.name))
        })
    }

    /// The earlier name of an object that was renamed, if another one has taken that name.
    fn passed_name(&self, id: ObjectId) -> Option<String> {
        let place = |catalog: &CatalogSnapshot| match catalog.table(TableId(id.0)) {
            Some(table) => Some((table.schema, table.name.clone())),
            None => catalog.object(id).map(|object| (object.head().schema, object.head().name.clone())),
        };
        let (old, new) = (place(self.carried.snapshot())?, place(self.now)?);
        let is_taken = match self.now.object(id) {
            Some(Object::Routine(_)) => self.now.routines_in(old.0, &old.1).next().is_some(),
            Some(Object::Type(_)) => self.now.type_in(old.0, &old.1).is_some(),
            _ => self.now.relation_in(old.0, &old.1).is_some(),
        };
        (old != new && is_taken).then_some(old.1)
    }

    /// A name in the statement of a part that now means another column of `table`, or another object.
    fn taken_name(&self, old: &TableDesc, table: &TableDesc, part: Part, statement: &str) -> Option<String> {
        let words: Vec<&str> = statement.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
        let is_named = |name: &str| match name.chars().all(|c| c.is_alphanumeric() || c == '_') {
            true => words.contains(&name),
            false => statement.contains(&quote_ident(name)),
        };
        // The statement of a default has its column's present name, and names no other.
        let has_old_names = old.id == table.id && !matches!(part, Part::Default(_));
        for column in old.columns.iter().filter(|column| has_old_names && is_named(&column.name)) {
            let is_own = old
                .foreign_keys
                .iter()
                .all(|key| part != Part::Constraint(key.oid) || key.columns.contains(&column.id));
            if is_own && table.columns.iter().any(|other| other.name == column.name && other.id != column.id)
            {
                return Some(column.name.clone());
            }
        }
        let then = self.carried.snapshot();
        old.references().into_iter().filter(|reference| reference.from.1 == part).find_map(|reference| {
            let Some(sequence) = then.sequence(reference.to.0) else {
                return self.passed_name(reference.to.0).filter(|_| reference.to.0.0 != old.id.0);
            };
            let head = &sequence.head;
            match self.now.relation_in(head.schema, &head.name)? {
                Relation::Object(same) if same.id() == head.id => None,
                _ => Some(head.name.clone()),
            }
        })
    }

    /// The table of the present that has the name of an earlier one.
    fn namesake(&self, old: &TableDesc) -> Option<&TableRef> {
        let schema = self.carried.snapshot().schema_by_id(old.schema)?;
        let schema = self.now.schema(schema.database, &schema.name)?;
        match self.now.relation_in(schema.id, &old.name)? {
            Relation::Table(table) => self.now.table(table.id),
            _ => None,
        }
    }

    /// The statement that gives `table` a part of its earlier version `old`; `None` for a kind that has none.
    fn part(&self, old: &TableDesc, table: &TableDesc, part: Part) -> Result<Option<LostPart>> {
        let name = format!("{}.{}", quote_ident(self.now.schema_name(table)), quote_ident(&table.name));
        let mut unvalidated = None;
        let statement = match part {
            Part::Constraint(oid) => {
                let Some(key) = old.foreign_keys.iter().find(|key| key.oid == oid) else { return Ok(None) };
                let definition = self.print(CatalogFunction::GetConstraintdef, &[Datum::Int(oid.into())])?;
                let own = quote_ident(&key.name);
                let add = format!("ALTER TABLE {name} ADD CONSTRAINT {own} {definition}");
                let index = match key.is_unindexed {
                    true => format!(", ALTER CONSTRAINT {own} SET (index = off)"),
                    false => String::new(),
                };
                unvalidated = key.validated.then(|| format!("{add} NOT VALID{index}"));
                add + &index
            }
            Part::Default(id) => {
                let column = table.columns.iter().find(|c| c.id == id && c.default.is_none());
                let default = old.columns.iter().find(|c| c.id == id && !c.generated);
                let Some((column, text)) = column.zip(default.and_then(|c| c.default.as_deref())) else {
                    return Ok(None);
                };
                let value =
                    self.print(CatalogFunction::GetExpr, &[Datum::from(text), Datum::Int(old.id.0.into())])?;
                format!("ALTER TABLE ONLY {name} ALTER {} SET DEFAULT {value}", quote_ident(&column.name))
            }
            Part::Trigger(oid)
                if old.name == table.name
                    && old.notes.triggers.iter().any(|t| t.oid == oid && t.enabled == Enabled::AtOrigin) =>
            {
                self.print(CatalogFunction::GetTriggerDef, &[Datum::Int(oid.into())])?
            }
            Part::Policy(oid) => {
                let Some(statement) = self.policy(old, oid, &name)? else { return Ok(None) };
                statement
            }
            _ => return Ok(None),
        };
        let description = self.describe((old.id.into(), part));
        Ok(Some(LostPart { description, statement, unvalidated, table: table.id.0 }))
    }

    fn policy(&self, old: &TableDesc, oid: u32, table: &str) -> Result<Option<String>> {
        let then = self.carried.snapshot();
        let policy = old.notes.security.policies.iter().find(|policy| policy.oid == oid);
        let Some((policy, view)) = policy.zip(virtual_table("pg_catalog", "pg_policies")) else {
            return Ok(None);
        };
        let key = [then.schema_name(old), &old.name, &policy.name].map(Datum::from);
        let rows = virtual_rows(&view, then, &Qualified(&*self.services.session))?;
        let Some([.., kind, _, command, using, check]) =
            rows.iter().find(|row| row.starts_with(&key)).map(Vec::as_slice)
        else {
            return Ok(None);
        };
        let name = |role: &RoleId| match *role == RoleId::PUBLIC {
            true => Some("PUBLIC".to_owned()),
            false => self.carried.present_role(*role, self.now).map(quote_ident),
        };
        let roles: Vec<String> = policy.roles.iter().filter_map(name).collect();
        if roles.is_empty() {
            return Ok(None);
        }
        let clause =
            |words: &str, e: &Datum| e.expect_str().map(|e| format!(" {words} ({e})")).unwrap_or_default();
        Ok(Some(format!(
            "CREATE POLICY {} ON {table} AS {} FOR {} TO {}{}{}",
            quote_ident(&policy.name),
            kind.expect_str().unwrap_or_default(),
            command.expect_str().unwrap_or_default(),
            roles.join(", "),
            clause("USING", using),
            clause("WITH CHECK", check),
        )))
    }

    /// Calls one of the functions that print definitions, on the earlier catalog.
    fn print(&self, function: CatalogFunction, args: &[Datum]) -> Result<String> {
        let (then, session) = (self.carried.snapshot(), Qualified(&*self.services.session));
        let text = meridian_introspection::evaluate(function, args, then, &session, meridian_plan::pretty)?;
        Ok(text.expect_str().unwrap_or_default().to_owned())
    }

    fn describe(&self, source: (ObjectId, Part)) -> String {
        let all = identified(self.carried.snapshot(), source.0);
        match all.iter().find(|one| one.source == Some(source)) {
            Some(one) => format!("{} {}", one.kind, one.identity),
            None => format!("a part of {}", all.first().map_or("an object", |whole| &whole.identity)),
        }
    }

    fn leave_out(&self, lost: (ObjectId, Part), why: &str) {
        self.services.note(format!("{} is not restored: {why}", self.describe(lost)));
    }
}
