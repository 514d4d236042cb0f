//! The privileges that a write has used. The committer checks them again, since its origin may have missed a REVOKE.

use std::collections::BTreeSet;

use meridian_catalog::{
    Authority, CatalogSnapshot, ColumnId, ObjectId, Part, Privileges, RoleId, TableDesc, TableId,
    permission_denied,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_plan::PlannedStatement;
use meridian_plan::needs::Need;
use parking_lot::Mutex;
use prost::Message;

use super::authors::Authors;
use super::stamping::Stamping;
use crate::changes::Written;
use crate::context::Statement;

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
    /// By role. `None` is the session's role.
    rights: Mutex<BTreeSet<(Option<String>, Right)>>,
    pub(super) authors: Mutex<Authors>,
}

impl UsedRights {
    /// Notes the needs of a statement that writes, those of the client's statement that has led to it, and the authors
    /// of its rows.
    pub(crate) fn note(
        &self,
        stmt: &Statement,
        table: &TableDesc,
        layout: &Stamping,
        rows: Written<'_>,
    ) -> Result<()> {
        let role = stmt.session.user();
        self.note_needs(&stmt.planned, Some(&role));
        if let Some(client) = std::iter::successors(stmt.enclosing.as_ref(), |e| e.outer.as_ref()).last() {
            self.note_needs(&client.planned, None);
        }
        self.authors.lock().note(stmt, table, layout, rows)
    }

    /// Notes a setting that a policy may depend on.
    pub(crate) fn note_setting(&self, name: &str) {
        self.authors.lock().settings_read.insert(name.to_ascii_lowercase());
    }

    fn note_needs(&self, planned: &PlannedStatement, role: Option<&str>) {
        let mut used = self.rights.lock();
        for need in planned.needs.all() {
            let (role, rights) = match need {
                Need::On(object, privilege) => (role, vec![Right::on(*object, *privilege, &[])]),
                Need::Rows(access) => {
                    let whole = (!access.whole.is_empty()).then(Vec::new);
                    let all = [
                        (Privileges::INSERT, &access.insert),
                        (Privileges::UPDATE, &access.update),
                        (access.whole, &whole),
                    ];
                    let rights = all
                        .into_iter()
                        .filter_map(|(p, columns)| Some(Right::on(access.object, p, columns.as_ref()?)));
                    (access.owner.as_deref().or(role), rights.collect())
                }
                _ => continue,
            };
            used.extend(rights.into_iter().map(|right| (role.map(str::to_owned), right)));
        }
    }

    /// The rights for the write's record. Only those that hold now can be revoked.
    pub(super) fn held(&self, stmt: &Statement) -> Vec<Right> {
        let (catalog, database) = (&*stmt.catalog, stmt.session.database());
        let id = |name: &str| catalog.roles().named(name).map(|role| role.id.0);
        let (login, current) = (id(&stmt.session.session_user()), id(&stmt.session.user()));
        let mut all = BTreeSet::new();
        let mut add = |role: Option<u32>, right: Right| all.extend(role.map(|role| Right { role, ..right }));
        add(login, Right::default());
        if let Some(database) = catalog.database(database) {
            add(login, Right::on(database.id.into(), Privileges::CONNECT, &[]));
        }
        if current != login {
            add(login, Right { member_of: current, ..Right::default() });
        }
        for (role, right) in self.rights.lock().iter() {
            add(role.as_deref().map_or(current, id), right.clone());
        }
        all.into_iter().filter(|right| right.check(catalog, database).is_ok()).collect()
    }
}
