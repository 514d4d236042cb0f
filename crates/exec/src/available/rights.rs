//! The privileges that a write has used. The committer checks them again, since its origin may have missed a REVOKE.

use std::collections::BTreeSet;

use meridian_catalog::{
    Authority, CatalogSnapshot, ColumnId, ObjectId, Part, Privileges, RoleId, TableDesc, TableId,
    TriggerEvent, permission_denied,
};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_plan::needs::{Need, Needs};
use parking_lot::Mutex;
use prost::Message;

use super::authors::Authors;
use super::stamping::Stamping;
use super::steps::Steps;
use crate::changes::Written;
use crate::context::{Environment, Statement};

/// A privilege of a role on an object, its membership in another role, or else its LOGIN.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(super) struct Right {
    #[prost(uint32, tag = "1")]
    pub(super) role: u32,
    #[prost(uint32, optional, tag = "2")]
    object: Option<u32>,
    #[prost(uint32, tag = "3")]
    privilege: u32,
    /// The privilege on all these columns is enough too.
    #[prost(uint32, repeated, tag = "4")]
    columns: Vec<u32>,
    #[prost(uint32, optional, tag = "5")]
    member_of: Option<u32>,
}

impl Right {
    fn on(object: ObjectId, privilege: Privileges, columns: &[ColumnId]) -> Right {
        let columns = columns.iter().map(|column| column.0).collect();
        Right { object: Some(object.0), privilege: privilege.0, columns, ..Right::default() }
    }

    pub(super) fn is_login(&self) -> bool {
        self.object.is_none() && self.member_of.is_none()
    }

    /// The object, if the right is this privilege on one.
    pub(super) fn object_of(&self, privilege: Privileges) -> Option<ObjectId> {
        self.object.filter(|_| Privileges(self.privilege).has(privilege)).map(ObjectId)
    }

    /// Another privilege of the same role on the same columns.
    pub(super) fn with(&self, privilege: Privileges) -> Right {
        Right { privilege: privilege.0, ..self.clone() }
    }

    pub(super) fn check(&self, catalog: &CatalogSnapshot, database: &str) -> Result<()> {
        let denied = |message: String| Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        let Some(role) = catalog.roles().get(RoleId(self.role)) else {
            return denied(format!("role with OID {} was dropped", self.role));
        };
        let (id, name) = (role.id, &role.name);
        let object = match (self.object, self.member_of) {
            (None, None) if !role.attributes.login => {
                return denied(format!("role \"{name}\" is not permitted to log in"));
            }
            _ if role.attributes.superuser => return Ok(()),
            (None, Some(of)) if !catalog.roles().may_become(id, RoleId(of)) => {
                return denied(format!("role \"{name}\" is no longer a member of the role that it had set"));
            }
            (None, _) => return Ok(()),
            (Some(object), _) => ObjectId(object),
        };
        // A migration that drops a view, a function or a column revokes nothing.
        let Some((kind, object_name, _)) = catalog.owned(object) else { return Ok(()) };
        let is_dropped = |part| catalog.table(TableId(object.0)).is_some_and(|table| !table.has(part));
        let who = Authority::of(catalog, name, database, false);
        let may = |part| who.may(catalog, object, part).has(Privileges(self.privilege));
        let columns = || self.columns.iter().map(|id| Part::Column(ColumnId(*id)));
        if may(Part::Whole) || columns().any(may) && columns().all(|part| is_dropped(part) || may(part)) {
            return Ok(());
        }
        Err(permission_denied(kind, object_name))
    }
}

/// The rights behind the writes of an open available transaction.
#[derive(Debug, Default)]
pub(crate) struct UsedRights {
    rights: Mutex<BTreeSet<Right>>,
    pub(super) authors: Mutex<Authors>,
    pub(super) steps: Mutex<Steps>,
    /// See [`WriteRecord::handed_over`](super::record::WriteRecord::handed_over).
    pub(super) handed_over: Mutex<BTreeSet<u32>>,
}

impl Environment {
    /// In an available transaction, notes the needs of a statement that the current role runs, and how the session has
    /// come by its roles.
    pub fn note_needs(&self, needs: &Needs) {
        let Some(used) = self.deferred.used_rights() else { return };
        let (catalog, login) = (&*self.catalog, self.session.session_user());
        let database = catalog.database(self.session.database());
        let connect = database.map(|database| Right::on(database.id.into(), Privileges::CONNECT, &[]));
        let set = self.session.setting("role").filter(|role| *role != *login);
        let set = set.and_then(|role| catalog.roles().named(&role).map(|role| role.id.0));
        let membership = set.map(|role| Right { member_of: Some(role), ..Right::default() });
        used.add(catalog, &login, [Right::default()].into_iter().chain(connect).chain(membership));
        let role = self.session.user();
        needs.all().iter().for_each(|need| used.note_need(catalog, &role, need));
    }

    /// In an available transaction, notes that `role` has called a routine. Not every call has a statement with needs.
    pub fn note_call(&self, role: &str, routine: ObjectId) {
        if let Some(used) = self.deferred.used_rights() {
            used.note_need(&self.catalog, role, &Need::On(routine, Privileges::EXECUTE));
        }
    }
}

/// USAGE of an object's schema.
fn usage_for(catalog: &CatalogSnapshot, object: ObjectId) -> Option<Right> {
    let of_table = catalog.table(TableId(object.0)).map(|table| table.schema);
    let schema = of_table.or_else(|| Some(catalog.object(object)?.head().schema))?;
    Some(Right::on(schema.into(), Privileges::USAGE, &[]))
}

impl UsedRights {
    /// Notes the needs of a statement that writes, and the authors and the order of its rows.
    pub(crate) fn note(
        &self,
        stmt: &Statement,
        table: &TableDesc,
        layout: &Stamping,
        rows: Written<'_>,
    ) -> Result<()> {
        // The action of a foreign key has another's plan, and needs no privileges.
        if stmt.action_depth == 0 {
            stmt.note_needs(&stmt.planned.needs);
        }
        let author = self.authors.lock().note(stmt, table, layout, rows)?;
        self.steps.lock().note(stmt, (table, layout), author, rows)
    }

    /// Notes that deferred triggers begin to run.
    pub(crate) fn note_deferred_triggers(&self, stmt: &Statement, is_end: bool) {
        let author = self.authors.lock().of_moment(stmt);
        self.steps.lock().note_deferred_triggers(stmt, is_end, author);
    }

    /// Runs the BEFORE triggers of the row that is written next, and notes the settings that they have found.
    pub(crate) async fn note_firing<T>(
        &self,
        stmt: &Statement,
        table: &TableDesc,
        event: TriggerEvent,
        triggers: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let author = self.authors.lock().of_triggers(stmt, table, event)?;
        let result = triggers.await;
        self.steps.lock().firing = author.map(|author| (table.id, event, author));
        result
    }

    /// Notes the changes of BEFORE triggers to the row that is written next.
    pub(crate) fn note_edits(
        &self,
        table: (&TableDesc, &Stamping),
        old: Option<&[Datum]>,
        given_and_edited: [&[Datum]; 2],
        assigned: &[usize],
    ) {
        self.steps.lock().note_edits(table, old, given_and_edited, assigned);
    }

    /// Notes a setting that a policy, a view or a trigger may depend on.
    pub(crate) fn note_setting(&self, stmt: &Statement, name: &str) {
        self.authors.lock().note_setting(stmt, name);
    }

    /// Notes that rows still refer to a key of this constraint that a parent has given up.
    pub(crate) fn note_handed_over(&self, oid: u32) {
        self.handed_over.lock().insert(oid);
    }

    fn add(&self, catalog: &CatalogSnapshot, role: &str, rights: impl Iterator<Item = Right>) {
        if let Some(role) = catalog.roles().named(role) {
            self.rights.lock().extend(rights.map(|right| Right { role: role.id.0, ..right }));
        }
    }

    fn note_need(&self, catalog: &CatalogSnapshot, role: &str, need: &Need) {
        match need {
            Need::On(object, privilege) => {
                let own = Right::on(*object, *privilege, &[]);
                self.add(catalog, role, usage_for(catalog, *object).into_iter().chain([own]));
            }
            Need::Rows(access) => {
                let whole = (!access.whole.is_empty()).then(Vec::new);
                let all = [
                    (Privileges::SELECT, &access.select),
                    (Privileges::INSERT, &access.insert),
                    (Privileges::UPDATE, &access.update),
                    (access.whole, &whole),
                ];
                let rights = all
                    .into_iter()
                    .filter_map(|(p, columns)| Some(Right::on(access.object, p, columns.as_ref()?)));
                // The names in a view were looked up when it was defined.
                let usage = usage_for(catalog, access.object).filter(|_| access.owner.is_none());
                self.add(catalog, access.owner.as_deref().unwrap_or(role), rights.chain(usage));
            }
            Need::Of(other, need) => self.note_need(catalog, other, need),
            Need::Superuser(_) | Need::Member(..) | Need::Virtual(..) | Need::At(..) | Need::Lookup => {}
        }
    }

    /// The rights for the write's record. Only those that hold now can be revoked.
    pub(super) fn held(&self, stmt: &Statement) -> Vec<Right> {
        let (catalog, database) = (&*stmt.catalog, stmt.session.database());
        self.rights.lock().iter().filter(|right| right.check(catalog, database).is_ok()).cloned().collect()
    }
}
