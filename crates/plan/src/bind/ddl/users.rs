//! The objects that need columns of a table: views, routines, triggers and policies, as far as they name them.

use std::collections::BTreeSet;

use meridian_catalog::{
    Bond, ColumnDesc, ColumnId, Object, ObjectId, Part, Reference, Sql, TableRef, TriggerDesc,
};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use super::drop::CASCADE_HINT;
use crate::bind::name_of;
use crate::ddl::{AlterAction, Ddl, Dropped};

impl DdlBinder<'_> {
    fn users_of(&self, table: &TableRef, column: &ColumnDesc) -> Vec<Reference> {
        self.column_users(table.id.into(), column.id)
    }

    /// The other objects that need a column of a table, or a field of a composite type.
    pub(super) fn column_users(&self, id: ObjectId, column: ColumnId) -> Vec<Reference> {
        let to = (id, Part::Column(column));
        let mut users: Vec<Reference> =
            self.ctx.snapshot.users(id).iter().filter(|r| r.to == to).copied().collect();
        let unnumbered = self.unnumbered_users(id, column).into_iter();
        users.extend(unnumbered.map(|from| Reference { from, to, bond: Bond::Normal }));
        users.retain(|r| r.from.0 != id);
        users
    }

    /// The table's own triggers and policies that need a column.
    pub(super) fn parts_using(table: &TableRef, column: &ColumnDesc) -> Result<Vec<Part>> {
        let reading = super::alter_rename::renamed_conditions(table, &column.name, &column.name)?;
        let needs =
            |t: &&TriggerDesc| t.columns.contains(&column.id) || reading.iter().any(|(oid, _)| *oid == t.oid);
        let mut parts: Vec<Part> =
            table.notes.triggers.iter().filter(needs).map(|t| Part::Trigger(t.oid)).collect();
        let to = (ObjectId::from(table.id), Part::Column(column.id));
        let policies =
            table.references().into_iter().filter(|r| r.to == to && matches!(r.from.1, Part::Policy(_)));
        parts.extend(policies.map(|r| r.from.1));
        parts.dedup();
        Ok(parts)
    }

    /// The policies of other tables that read a column, and the table's entries in publications that name it.
    pub(super) fn foreign_parts_using(&self, table: &TableRef, column: &ColumnDesc) -> Vec<(ObjectId, Part)> {
        let users = self.users_of(table, column).into_iter().map(|r| r.from);
        let parts: BTreeSet<_> =
            users.filter(|(_, part)| matches!(part, Part::Member(_) | Part::Policy(_))).collect();
        parts.into_iter().collect()
    }

    /// Takes along what needs a column that is dropped.
    ///
    /// # Errors
    /// 2BP01 where CASCADE was not said.
    pub(super) fn drop_users(
        &mut self,
        table: &TableRef,
        ident: &ast::Ident,
        cascade: bool,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let Some((_, column)) = table.column_by_name(&name_of(ident)) else { return Ok(()) };
        let (users, mut own) = (self.users_of(table, column), Self::parts_using(table, column)?);
        let foreign = self.foreign_parts_using(table, column);
        own.retain(|part| {
            !out.iter().any(|action| matches!(action, AlterAction::DropParts(gone) if gone.contains(part)))
        });
        let column = self.describe((table.id.into(), Part::Column(column.id)));
        let normal = users.iter().filter(|r| r.bond == Bond::Normal);
        let mut needed: Vec<String> =
            normal.map(|r| format!("{} depends on {column}", self.describe(r.from))).collect();
        needed.extend(
            own.iter().map(|part| format!("{} depends on {column}", self.describe((table.id.into(), *part)))),
        );
        needed.dedup();
        let snapshot = self.ctx.snapshot;
        let is_statistics = |r: &Reference| matches!(snapshot.object(r.from.0), Some(Object::Statistics(_)));
        let roots: Vec<ObjectId> = users
            .iter()
            .filter(|r| r.bond == Bond::Normal && r.from.1 == Part::Whole || is_statistics(r))
            .map(|r| r.from.0)
            .collect();
        if !needed.is_empty() && !cascade {
            // What needs these in turn stops it, too.
            let further = self.with_users(&roots, false).err().and_then(|e| e.detail.clone());
            needed.extend(further.map(|detail| detail.into_owned()));
            let message = format!("cannot drop {column} because other objects depend on it");
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_detail(needed.join("\n"))
                .with_hint(CASCADE_HINT));
        }
        if !own.is_empty() {
            let notices: Vec<String> = own
                .iter()
                .map(|part| format!("drop cascades to {}", self.describe((table.id.into(), *part))))
                .collect();
            self.effects.notices.extend(notices);
            out.push(AlterAction::DropParts(own));
        }
        if !roots.is_empty() || !foreign.is_empty() {
            let mut dropped = self.with_users(&roots, true)?;
            let notice = match foreign.as_slice() {
                [] => None,
                [one] => Some(format!("drop cascades to {}", self.describe(*one))),
                several => Some(format!("drop cascades to {} other objects", several.len())),
            };
            self.effects.notices.extend(notice);
            dropped.parts.extend(foreign);
            out.push(AlterAction::DropUsers(dropped));
        }
        Ok(())
    }

    /// The statement, after a change that drops the defaults, checks, indexes, triggers and columns that need the objects
    /// which it takes along. [`AlterAction::DropUsers`] removes no parts but policies and members of publications.
    pub(super) fn with_dropped_parts(&self, ddl: Ddl) -> Result<Ddl> {
        let was_several = matches!(ddl, Ddl::Several(_));
        let mut changes = match ddl {
            Ddl::Several(all) => all,
            one => vec![one],
        };
        let (mut parts, mut gone) = (BTreeSet::<(ObjectId, Part)>::new(), BTreeSet::<ObjectId>::new());
        for change in &mut changes {
            let Ddl::AlterTable { actions, .. } = change else { continue };
            for action in actions {
                let AlterAction::DropUsers(users) = action else { continue };
                gone.extend(users.tables.iter().map(|table| ObjectId::from(table.id)));
                gone.extend(users.objects.iter().map(|object| object.id()));
                parts.extend(
                    users.parts.extract_if(.., |user| !matches!(user.1, Part::Policy(_) | Part::Member(_))),
                );
            }
        }
        parts.retain(|(id, _)| !gone.contains(id));
        for change in &changes {
            let Ddl::AlterTable { table, actions } = change else { continue };
            let own = ObjectId::from(table.id);
            parts.retain(|(id, part)| {
                *id != own || !actions.iter().any(|action| drops_part(table, action, *part))
            });
            // The actions have their table's columns by position.
            if let Some(column) =
                parts.iter().find(|(id, part)| *id == own && matches!(part, Part::Column(_)))
            {
                let what = format!("a CASCADE from a table's column or key to {}", self.describe(*column));
                return Err(SqlError::unsupported(what).with_hint("Drop that column first."));
            }
        }
        if parts.is_empty() {
            return Ok(if was_several { Ddl::Several(changes) } else { changes.remove(0) });
        }
        let dropped = Dropped { parts: parts.into_iter().collect(), ..Dropped::default() };
        self.keep_ttl_columns(&dropped)?;
        changes.insert(0, Ddl::Drop(dropped));
        Ok(Ddl::Several(changes))
    }

    /// The policies whose GROUP BY relies on the table's primary key. Their texts do not say so, since earlier releases
    /// would drop the table of such a policy with the key.
    fn grouping_policies(&self, table: &TableRef) -> BTreeSet<(ObjectId, Part)> {
        let snapshot = self.ctx.snapshot;
        let relies = |(id, part): &(ObjectId, Part)| {
            let Some(own) = snapshot.table(meridian_catalog::TableId(id.0)) else { return false };
            let policies = own.notes.security.policies.iter().filter(|p| *part == Part::Policy(p.oid));
            let mut texts = policies.flat_map(|policy| policy.using.iter().chain(&policy.check));
            texts.any(|sql| {
                let findings = || crate::bind::Binder::new(self.ctx, "").kept_findings(sql, own);
                sql.text.contains("GROUP BY") && findings().is_ok_and(|found| found.keys.contains(&table.id))
            })
        };
        let users: BTreeSet<_> = snapshot.users(table.id.into()).iter().map(|user| user.from).collect();
        users.into_iter().filter(relies).collect()
    }

    /// Takes along the views and policies whose GROUP BY relies on a primary key that is dropped. `key` names it in
    /// messages.
    ///
    /// # Errors
    /// 2BP01 where CASCADE was not said.
    pub(super) fn drop_grouping_views(
        &mut self,
        table: &TableRef,
        key: &str,
        cascade: bool,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let users = self.ctx.snapshot.users(table.id.into()).iter();
        let views: Vec<ObjectId> = users.filter(|r| r.to.1 == Sql::PRIMARY_KEY).map(|r| r.from.0).collect();
        let policies = self.grouping_policies(table);
        if views.is_empty() && policies.is_empty() {
            return Ok(());
        }
        let all = views.iter().map(|view| (*view, Part::Whole)).chain(policies.iter().copied());
        let names: Vec<String> = all.map(|user| self.describe(user)).collect();
        if !cascade {
            let needed: Vec<String> = names.iter().map(|view| format!("{view} depends on {key}")).collect();
            let message = format!("cannot drop {key} because other objects depend on it");
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_detail(needed.join("\n"))
                .with_hint(CASCADE_HINT));
        }
        self.effects.notices.extend(names.iter().map(|view| format!("drop cascades to {view}")));
        let (own, foreign): (Vec<_>, Vec<_>) =
            policies.into_iter().partition(|(id, _)| *id == table.id.into());
        if !own.is_empty() {
            out.push(AlterAction::DropParts(own.into_iter().map(|(_, part)| part).collect()));
        }
        let mut dropped = self.with_users(&views, true)?;
        dropped.parts.extend(foreign);
        out.push(AlterAction::DropUsers(dropped));
        Ok(())
    }

    /// Refuses to give a column another type that a view shows, or that a trigger or a policy looks at.
    pub(super) fn refuse_new_type(&self, table: &TableRef, column: &ColumnDesc) -> Result<()> {
        let own = Self::parts_using(table, column)?.first().map(|part| (ObjectId::from(table.id), *part));
        let foreign = || {
            self.foreign_parts_using(table, column)
                .into_iter()
                .find(|(_, part)| matches!(part, Part::Policy(_)))
        };
        if let Some(user) = own.or_else(foreign) {
            let kind = if matches!(user.1, Part::Trigger(_)) { "trigger" } else { "policy" };
            let detail = format!("{} depends on column \"{}\"", self.describe(user), column.name);
            let message = format!("cannot alter type of a column used in a {kind} definition");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(detail));
        }
        let (users, read) =
            (self.users_of(table, column), (ObjectId::from(table.id), Part::Column(column.id)));
        for user in &users {
            let by = match (self.ctx.snapshot.object(user.from.0), user.from.1) {
                (_, Part::Policy(_)) => "in a policy definition",
                (Some(Object::Publication(p)), _)
                    if p.tables
                        .iter()
                        .filter_map(|m| m.filter.as_ref())
                        .any(|sql| sql.refs.contains(&read)) =>
                {
                    "by a publication WHERE clause"
                }
                _ => continue,
            };
            let detail = format!("{} depends on column \"{}\"", self.describe(user.from), column.name);
            let message = format!("cannot alter type of a column used {by}");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(detail));
        }
        let Some(view) = users.iter().find(|r| r.bond == Bond::Normal && r.from.1 == Part::Whole) else {
            return Ok(());
        };
        if matches!(self.ctx.snapshot.object(view.from.0), Some(Object::Routine(_))) {
            let detail = format!("{} depends on column \"{}\"", self.describe(view.from), column.name);
            let message = "cannot alter type of a column used by a function or procedure";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(detail));
        }
        let detail =
            format!("rule _RETURN on {} depends on column \"{}\"", self.describe(view.from), column.name);
        let message = "cannot alter type of a column used by a view or rule";
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(detail))
    }
}

/// `true` if an action of a table removes this part of it.
fn drops_part(table: &TableRef, action: &AlterAction, part: Part) -> bool {
    match (part, action) {
        (Part::Column(id), AlterAction::DropColumn { column, .. }) => {
            table.columns.get(*column).is_some_and(|own| own.id == id)
        }
        (Part::Index(id), _) => action.drops_index(id),
        (Part::Constraint(id), AlterAction::DropForeignKey { oid, .. }) => id == *oid,
        (Part::Constraint(id), _) => {
            table.checks.iter().any(|check| check.oid == id && action.drops_check(&check.name))
        }
        _ => false,
    }
}

/// A view may depend on several dropped columns, of one table or of several, and goes with the first.
pub(super) fn drop_users_once<'a>(actions: impl Iterator<Item = &'a mut AlterAction>) {
    let mut seen = BTreeSet::new();
    for action in actions {
        if let AlterAction::DropUsers(dropped) = action {
            dropped.objects.retain(|object| seen.insert(object.id()));
            dropped.tables.retain(|table| seen.insert(table.id.into()));
        }
    }
}
