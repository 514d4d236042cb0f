//! The roles behind each row of a write. A merge into an unseen row needs their privileges and policies.

use std::collections::{BTreeMap, BTreeSet};

use meridian_catalog::{
    Authority, CatalogSnapshot, ColumnId, Object, ObjectId, Privileges, RoleId, TableDesc, TriggerDesc,
    TriggerEvent, ViewDesc, permission_denied,
};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_plan::needs::{Access, Need};
use prost::Message;

use super::intent::Intent;
use super::record::{RowRecord, Values, WriteRecord};
use super::rights::Right;
use super::stamping::Stamping;
use super::sums::{guards_sum, view_sum};
use crate::changes::Written;
use crate::context::Statement;
use crate::routine::SessionMark;

/// Guards depend on these settings without reading them by name.
const IMPLICIT_SETTINGS: [&str; 3] = ["search_path", "timezone", "datestyle"];

/// An author with this in the place of a privilege marks the rows that the action of a foreign key has changed.
const ACTION: Privileges = Privileges(0);

/// A new author is compared with the settings of so many equal ones. A trigger may set another value for each row.
const ALIKE_COMPARED: usize = 8;

/// A role by its id, which a rename keeps. A name that has no role stands for itself.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(super) struct Role {
    #[prost(uint32, optional, tag = "1")]
    id: Option<u32>,
    #[prost(string, tag = "2")]
    name: String,
    /// The name has no role, and all privileges.
    #[prost(bool, tag = "3")]
    pub(super) is_unlisted: bool,
}

impl Role {
    fn named(catalog: &CatalogSnapshot, name: &str, is_unlisted: bool) -> Role {
        match catalog.roles().named(name) {
            Some(role) => Role::with_id(role.id.0),
            None => Role { id: None, name: name.to_owned(), is_unlisted },
        }
    }

    fn with_id(id: u32) -> Role {
        Role { id: Some(id), ..Role::default() }
    }

    /// The present name; 42501 if the role was dropped.
    pub(super) fn name<'a>(&'a self, catalog: &'a CatalogSnapshot) -> Result<&'a str> {
        let Some(id) = self.id else { return Ok(&self.name) };
        let dropped =
            || SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, format!("role with OID {id} was dropped"));
        Ok(&catalog.roles().get(RoleId(id)).ok_or_else(dropped)?.name)
    }
}

/// One kind of statement in one context. Writes store it, so tags never change.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(super) struct Author {
    /// The privilege that the statement has used: INSERT, UPDATE or DELETE. Or else [`ACTION`].
    #[prost(uint32, tag = "1")]
    privilege: u32,
    /// `current_user`
    #[prost(message, required, tag = "2")]
    pub(super) user: Role,
    /// `session_user`
    #[prost(message, required, tag = "3")]
    pub(super) login: Role,
    /// The owner of the view through which the statement has written.
    #[prost(message, optional, tag = "4")]
    pub(super) view_owner: Option<Role>,
    /// The policies for SELECT apply too.
    #[prost(bool, tag = "5")]
    pub(super) reads: bool,
    /// The settings that the transaction had read by then, and those that guards depend on.
    #[prost(btree_map = "string, string", tag = "6")]
    pub(super) settings: BTreeMap<String, String>,
    /// The names that it had read, and that had no setting.
    #[prost(string, repeated, tag = "7")]
    pub(super) unset: Vec<String>,
    /// `session_replication_role` was `replica`. Only a guarded write has the fields from here on.
    #[prost(bool, tag = "8")]
    pub(super) is_replica: bool,
    /// The views through which the statement has written.
    #[prost(uint32, repeated, tag = "9")]
    pub(super) views: Vec<u32>,
    /// The [`guards_sum`] that the statement has passed.
    #[prost(fixed32, tag = "10")]
    pub(super) guards: u32,
    /// The [`view_sum`] of each of the `views`.
    #[prost(fixed32, repeated, tag = "11")]
    view_sums: Vec<u32>,
}

impl Author {
    pub(super) fn has_used(&self, privilege: Privileges) -> bool {
        self.privilege == privilege.0
    }

    /// Records the value of a setting, unless it has done so.
    fn add_setting(&mut self, name: &str, value: impl FnOnce() -> Option<String>) {
        if self.settings.contains_key(name) || self.unset.iter().any(|unset| unset == name) {
            return;
        }
        match value() {
            Some(value) => drop(self.settings.insert(name.to_owned(), value)),
            None => self.unset.push(name.to_owned()),
        }
    }

    /// The role whose privileges and policies count for the table.
    pub(super) fn authority(&self, stmt: &Statement) -> Result<Authority> {
        let role = self.view_owner.as_ref().unwrap_or(&self.user);
        Ok(Authority::of(&stmt.catalog, role.name(&stmt.catalog)?, stmt.session.database(), role.is_unlisted))
    }

    /// Checks that the author of an insertion may update these columns, also through the views that it has used.
    pub(super) fn may_update(
        &self,
        stmt: &Statement,
        write: &WriteRecord,
        table: &TableDesc,
        columns: &[ColumnId],
    ) -> Result<()> {
        let (catalog, who, id) = (&*stmt.catalog, self.authority(stmt)?, table.id.into());
        if !who.may(catalog, id, meridian_catalog::Part::Whole).has(Privileges::UPDATE)
            && !who.may_with_columns(catalog, id, columns, Privileges::UPDATE)
        {
            return Err(permission_denied("table", &table.name));
        }
        let mut views = on_views(catalog, write, Privileges::INSERT).filter(|_| self.view_owner.is_some());
        views.try_for_each(|right| right.with(Privileges::UPDATE).check(catalog, stmt.session.database()))
    }
}

fn on_views<'a>(
    catalog: &'a CatalogSnapshot,
    write: &'a WriteRecord,
    privilege: Privileges,
) -> impl Iterator<Item = &'a Right> {
    let is_view = move |id: ObjectId| matches!(catalog.object(id), Some(Object::View(_)));
    write.rights.iter().filter(move |right| right.object_of(privilege).is_some_and(is_view))
}

/// `false` if writes through the view are known to go to another table.
fn may_write_to<'a>(catalog: &'a CatalogSnapshot, mut view: &'a ViewDesc, table: &TableDesc) -> bool {
    // The binder has refused views that select from each other, unless a trigger ends the way.
    let mut passed = BTreeSet::new();
    while let Some(base) = view.base.filter(|base| passed.insert(*base)) {
        match catalog.object(base) {
            Some(Object::View(below)) => view = below,
            _ => return base == table.id.into(),
        }
    }
    true
}

impl WriteRecord {
    /// `true` for a write from before version 4, which records neither authors nor intents.
    pub(super) fn is_plain(&self) -> bool {
        self.authors.is_empty()
    }

    pub(super) fn recorded_authors<'a>(
        &'a self,
        row: &'a RowRecord,
        privilege: Privileges,
    ) -> impl Iterator<Item = &'a Author> {
        let all = row.authors.iter().filter_map(|at| self.authors.get(*at as usize));
        all.filter(move |author| author.has_used(privilege))
    }

    /// `true` if the action of a foreign key has changed the row, whatever statements have done to it besides.
    pub(super) fn has_followed(&self, row: &RowRecord) -> bool {
        self.recorded_authors(row, ACTION).next().is_some()
    }

    /// The role of all statements that have written rows, if they have had the same one.
    pub(super) fn only_user(&self) -> Option<&Role> {
        let named = self.tables.iter().flat_map(|table| &table.rows).flat_map(|row| &row.authors);
        let authors = named.filter_map(|at| self.authors.get(*at as usize));
        let mut users = authors.filter(|author| !author.has_used(ACTION)).map(|author| &author.user);
        users.next().filter(|first| users.all(|user| user == *first))
    }

    /// The author at a position. Without one it is that of a foreign key's action on the table.
    pub(super) fn author(
        &self,
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        at: Option<u32>,
    ) -> Option<Author> {
        if let Some(at) = at {
            return self.authors.get(at as usize).cloned();
        }
        let cause = self.authors.iter().max_by_key(|author| author.settings.len())?;
        Some(Author {
            user: Role::named(catalog, &table.owner, true),
            view_owner: None,
            views: Vec::new(),
            view_sums: Vec::new(),
            is_replica: false,
            ..cause.clone()
        })
    }

    /// `true` if only statements under `session_replication_role = replica` have used the privilege on the row.
    pub(super) fn is_replicated(&self, row: &RowRecord, privilege: Privileges) -> bool {
        let mut authors = self.recorded_authors(row, privilege).peekable();
        authors.peek().is_some() && authors.all(|author| author.is_replica)
    }

    /// `true` if other policies, views or triggers apply to an author of the row than at the write's origin.
    pub(super) fn has_new_guards(
        &self,
        stmt: &Statement,
        table: &TableDesc,
        row: &RowRecord,
        privilege: Privileges,
    ) -> Result<bool> {
        for author in self.recorded_authors(row, privilege).filter(|_| self.is_guarded) {
            let is_replaced =
                |(view, sum): (&u32, &u32)| view_sum(&stmt.catalog, *view).is_some_and(|now| now != *sum);
            if guards_sum(stmt, table, author)? != author.guards
                || author.views.iter().zip(&author.view_sums).any(is_replaced)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The authors that have used a privilege on a row. There are none for the change of a foreign key's action.
    pub(super) fn authors_of(
        &self,
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        row: &RowRecord,
        privilege: Privileges,
    ) -> Vec<Author> {
        let mut authors: Vec<Author> = match self.is_plain() {
            true => self.plain_authors(catalog, table, privilege),
            false => self.recorded_authors(row, privilege).cloned().collect(),
        };
        // An older write tells only which views it has used, so all of them count for each row that came through one.
        for author in authors.iter_mut().filter(|author| !self.is_guarded && author.view_owner.is_some()) {
            let views = on_views(catalog, self, privilege).filter_map(|right| right.object_of(privilege));
            author.views = views.map(|view| view.0).collect();
        }
        authors
    }

    fn plain_authors(
        &self,
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        privilege: Privileges,
    ) -> Vec<Author> {
        // A plain write tells only which roles have used the privilege on the table, so all of them count for each row.
        let login = self.rights.iter().find(|right| right.is_login()).map(|right| Role::with_id(right.role));
        let own = Role::named(catalog, &self.role, login.is_none());
        let author = Author {
            privilege: privilege.0,
            login: login.unwrap_or_else(|| own.clone()),
            user: own,
            ..Author::default()
        };
        let has_views = on_views(catalog, self, privilege).next().is_some();
        let on_table = self.rights.iter().filter(|right| right.object_of(privilege) == Some(table.id.into()));
        let mut authors: Vec<Author> = on_table
            .map(|right| match has_views {
                true => Author { view_owner: Some(Role::with_id(right.role)), ..author.clone() },
                false => Author { user: Role::with_id(right.role), ..author.clone() },
            })
            .collect();
        if authors.is_empty() && privilege == Privileges::INSERT {
            authors.push(author);
        }
        authors
    }
}

/// The authors of an open available transaction. A rollback to a savepoint leaves them, which can only add checks.
#[derive(Debug, Default)]
pub(super) struct Authors {
    all: Vec<Author>,
    /// Positions in `all`, by table and by the [`identity`] of the row.
    by_row: BTreeMap<(u32, Values), BTreeSet<u32>>,
    /// The names that `current_setting` was asked for.
    settings_read: BTreeSet<String>,
    /// All settings of each author that has any, by its position. The transaction may read one of them only later.
    circumstances: BTreeMap<u32, SessionMark>,
    triggers_have_written: bool,
}

/// The key that a row has in the transaction's snapshot, or else the one that it was inserted with.
fn identity(layout: &Stamping, row: &[Datum]) -> Result<Values> {
    let Intent { moved_from, .. } = Intent::of(&row[layout.ordinal])?;
    Ok(if moved_from.is_empty() { layout.key_values(row) } else { moved_from })
}

/// The settings that the table's row triggers name. At the turn they may run for another event, or take another branch.
fn settings_of_triggers(catalog: &CatalogSnapshot, table: &TableDesc) -> BTreeSet<String> {
    let functions =
        table.notes.triggers.iter().filter(|trigger| trigger.is_of_rows).map(|trigger| trigger.function);
    let mut names = BTreeSet::new();
    for id in catalog.definitions_behind("", functions) {
        let Some(Object::Routine(routine)) = catalog.object(id) else { continue };
        names.extend(catalog.reach(id).settings.iter().cloned());
        let replaced = routine.settings.iter().filter(|(name, _)| name.contains('.'));
        names.extend(replaced.map(|(name, _)| name.to_ascii_lowercase()));
    }
    names
}

impl Authors {
    /// Returns the position of one of the statement's authors. They do not differ in what triggers depend on.
    pub(super) fn note(
        &mut self,
        stmt: &Statement,
        table: &TableDesc,
        layout: &Stamping,
        rows: Written<'_>,
    ) -> Result<Option<u32>> {
        self.triggers_have_written |= stmt.trigger_depth > 0;
        let (privilege, old, new) = match rows {
            Written::Inserted(rows) => (Privileges::INSERT, rows, rows),
            Written::Updated(old, new) => (Privileges::UPDATE, old, new),
            Written::Deleted(rows) => (Privileges::DELETE, rows, rows),
        };
        let (authors, action) = self.of_statement(stmt, table, privilege)?;
        let authors: Vec<u32> = authors.into_iter().map(|a| self.position(stmt, a)).collect();
        let mark = stmt.is_action.then(|| self.of_moment(stmt));
        for (old, new) in old.iter().zip(new) {
            let earlier = self.of_row(table, &identity(layout, old)?);
            self.by_row
                .entry((table.id.0, identity(layout, new)?))
                .or_default()
                .extend(earlier.iter().chain(&authors).chain(&mark));
        }
        Ok(authors.first().copied().or_else(|| action.map(|author| self.position(stmt, author))))
    }

    /// The position of an author that has only the statement's roles. In a row's list, it marks an [`ACTION`].
    pub(super) fn of_moment(&mut self, stmt: &Statement) -> u32 {
        let (catalog, session) = (&*stmt.catalog, &stmt.session);
        let user = Role::named(catalog, &session.user(), session.is_unlisted());
        let login = Role::named(catalog, &session.session_user(), false);
        let author = Author { privilege: ACTION.0, user, login, ..Author::default() };
        self.all.iter().rposition(|known| *known == author).unwrap_or_else(|| {
            self.all.push(author);
            self.all.len() - 1
        }) as u32
    }

    /// The position of an author with the present settings of the statement. No row names it.
    pub(super) fn of_triggers(
        &mut self,
        stmt: &Statement,
        table: &TableDesc,
        event: TriggerEvent,
    ) -> Result<Option<u32>> {
        let privilege = match event {
            TriggerEvent::Insert => Privileges::INSERT,
            TriggerEvent::Update => Privileges::UPDATE,
            TriggerEvent::Delete | TriggerEvent::Truncate => Privileges::DELETE,
        };
        let (authors, action) = self.of_statement(stmt, table, privilege)?;
        Ok(authors.into_iter().next().or(action).map(|author| self.position(stmt, author)))
    }

    pub(super) fn of_row(&self, table: &TableDesc, identity: &Values) -> Vec<u32> {
        self.by_row.get(&(table.id.0, identity.clone())).into_iter().flatten().copied().collect()
    }

    /// `true` if triggers have written rows, and the table has one for the event that was enabled for some statement.
    pub(super) fn have_triggered(
        &self,
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        event: TriggerEvent,
    ) -> bool {
        let may_have_fired = |trigger: &TriggerDesc| {
            self.all.iter().any(|author| trigger.enabled.holds_for(author.is_replica))
        };
        self.triggers_have_written
            && catalog.triggers(table).iter().any(|t| t.is_about(event) && may_have_fired(t))
    }

    /// `true` if a statement has updated the row, whatever the transaction has done to it afterwards.
    pub(super) fn have_updated(&self, row: &RowRecord) -> bool {
        let mut authors = row.authors.iter().filter_map(|at| self.all.get(*at as usize));
        authors.any(|author| author.has_used(Privileges::UPDATE))
    }

    /// The authors for the write's record.
    pub(super) fn recorded(&self, is_guarded: bool) -> Vec<Author> {
        let mut all = self.all.clone();
        for author in all.iter_mut().filter(|_| !is_guarded) {
            (author.is_replica, author.views, author.guards, author.view_sums) = Default::default();
        }
        all
    }

    /// Notes a setting that `current_setting` is asked for.
    pub(super) fn note_setting(&mut self, stmt: &Statement, name: &str) {
        let name = name.to_ascii_lowercase();
        // AFTER triggers read their settings when the author is noted already.
        for (at, then) in &self.circumstances {
            let replaced = || stmt.session.replaced_settings(then).remove(&name);
            self.all[*at as usize]
                .add_setting(&name, || replaced().unwrap_or_else(|| stmt.session.setting(&name)));
        }
        self.settings_read.insert(name);
    }

    /// The position of an author that writes under the statement's present settings, also those that it does not record.
    fn position(&mut self, stmt: &Statement, author: Author) -> u32 {
        let alike = self.circumstances.iter().rev().filter(|(at, _)| self.all[**at as usize] == author);
        let known =
            alike.take(ALIKE_COMPARED).find(|(_, then)| stmt.session.replaced_settings(then).is_empty());
        if let Some((at, _)) = known {
            return *at;
        }
        let at = self.all.len() as u32;
        self.all.push(author);
        self.circumstances.insert(at, stmt.session.mark_settings());
        at
    }

    /// A statement has several authors if it reaches the table in several ways. The action of a foreign key has none, but
    /// its triggers need its settings, which come second.
    fn of_statement(
        &self,
        stmt: &Statement,
        table: &TableDesc,
        privilege: Privileges,
    ) -> Result<(Vec<Author>, Option<Author>)> {
        let (catalog, session) = (&*stmt.catalog, &stmt.session);
        let uses = |access: &&Access| {
            privilege == Privileges::INSERT && access.insert.is_some()
                || privilege == Privileges::UPDATE && access.update.is_some()
                || access.whole.has(privilege)
        };
        let accesses = stmt.planned.needs.all().iter().filter_map(|need| match need {
            Need::Rows(access) => Some(access),
            _ => None,
        });
        // The plan of an action is its cause's, which may write the same table.
        let written: Vec<&Access> = accesses.filter(uses).filter(|_| !stmt.is_action).collect();
        let is_above = |id: &ObjectId| matches!(catalog.object(*id), Some(Object::View(view)) if may_write_to(catalog, view, table));
        let mut author = Author {
            privilege: privilege.0,
            user: Role::named(catalog, &session.user(), session.is_unlisted()),
            login: Role::named(catalog, &session.session_user(), false),
            is_replica: session.is_replica(),
            views: written.iter().map(|access| access.object).filter(is_above).map(|view| view.0).collect(),
            ..Author::default()
        };
        author.view_sums =
            author.views.iter().map(|view| view_sum(catalog, *view).unwrap_or_default()).collect();
        // A table without guards may get one before the write's turn.
        let named = settings_of_triggers(catalog, table);
        for name in self.settings_read.iter().chain(&named).map(String::as_str).chain(IMPLICIT_SETTINGS) {
            author.add_setting(name, || session.setting(name));
        }
        let of_access = |access: &&Access| Author {
            view_owner: access.owner.as_deref().map(|owner| Role::named(catalog, owner, true)),
            reads: access.select.is_some(),
            ..author.clone()
        };
        let mut authors: Vec<Author> =
            written.iter().filter(|access| access.object == table.id.into()).map(of_access).collect();
        // The action of a foreign key runs as the table's owner, and no policy applies to it.
        let is_action = privilege != Privileges::INSERT
            && !table.foreign_keys.is_empty()
            && session.user() == table.owner;
        if authors.is_empty() && is_action {
            return Ok((authors, (!table.notes.triggers.is_empty()).then_some(author)));
        }
        if authors.is_empty() {
            authors.push(author);
        }
        for author in &mut authors {
            author.guards = guards_sum(stmt, table, author)?;
        }
        Ok((authors, None))
    }
}
