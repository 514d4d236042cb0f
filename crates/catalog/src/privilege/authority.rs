//! What a role may do, in one version of the catalog.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::{AccessList, Privileges, Securable};
use crate::ids::{ColumnId, DatabaseId, ObjectId, SchemaId, TableId};
use crate::notes::{Notes, Part};
use crate::object::Object;
use crate::role::{Attributes, DATABASE_OWNER, MAINTAIN, READ_ALL_DATA, RoleId, Roles, WRITE_ALL_DATA};
use crate::snapshot::CatalogSnapshot;

/// A role with all that it inherits. It is worked out once for a version of the catalog, and asked by each statement.
#[derive(Clone, Debug)]
pub struct Authority {
    /// The role.
    pub role: RoleId,
    /// What it may do of itself.
    pub attributes: Attributes,
    /// The roles whose rights it has, itself included.
    roles: BTreeSet<RoleId>,
    /// Their names, which objects know their owners by.
    names: BTreeSet<String>,
}

/// An object as access lists see it.
struct Secured<'a> {
    kind: Securable,
    name: &'a str,
    owner: &'a str,
    notes: &'a Notes,
}

impl Secured<'_> {
    /// The list of the object, or of a column.
    fn list(&self, part: Part, roles: &Roles) -> Cow<'_, AccessList> {
        if let Some(list) = self.notes.grants.get(&part) {
            return Cow::Borrowed(list);
        }
        let owner = roles.id_of(self.owner);
        let kind = if part == Part::Whole { self.kind } else { Securable::Column };
        let mut list = kind.default_list(owner);
        // Everybody may use the schema that a database is made with, as in PostgreSQL. A schema that gets or loses this
        // name later has a stored list.
        if self.kind == Securable::Schema && self.name == "public" {
            let everybody = super::Grant {
                to: RoleId::PUBLIC,
                by: owner,
                privileges: Privileges::USAGE,
                options: Privileges::NONE,
            };
            list.0.push(everybody);
        }
        Cow::Owned(list)
    }
}

impl Roles {
    /// The id of a role by its name. Owners may have no role: without passwords a client may call itself what it likes.
    pub fn id_of(&self, name: &str) -> RoleId {
        self.named(name).map_or_else(|| RoleId::of_name(name), |role| role.id)
    }
}

impl CatalogSnapshot {
    fn secured(&self, id: ObjectId) -> Option<Secured<'_>> {
        if let Some(t) = self.table(TableId(id.0)) {
            return Some(Secured { kind: Securable::Table, name: &t.name, owner: &t.owner, notes: &t.notes });
        }
        if let Some(object) = self.object(id) {
            let head = object.head();
            let kind = object.securable();
            return Some(Secured { kind, name: &head.name, owner: &head.owner, notes: &head.notes });
        }
        if let Some(s) = self.schema_by_id(SchemaId(id.0)) {
            return Some(Secured {
                kind: Securable::Schema,
                name: &s.name,
                owner: &s.owner,
                notes: &s.notes,
            });
        }
        let d = self.database_by_id(DatabaseId(id.0))?;
        Some(Secured { kind: Securable::Database, name: &d.name, owner: &d.owner, notes: &d.notes })
    }

    /// Name and owner of a database, a schema, a table or any other object, and its kind as messages call it.
    pub fn owned(&self, id: ObjectId) -> Option<(&'static str, &str, &str)> {
        let secured = self.secured(id)?;
        let kind = self.object(id).map_or_else(|| secured.kind.word(), Object::kind);
        Some((kind, secured.name, secured.owner))
    }

    /// What privileges on an object are about.
    pub fn securable(&self, id: ObjectId) -> Option<Securable> {
        Some(self.secured(id)?.kind)
    }

    /// The access list of an object or of a column, whether it has one of its own or not.
    pub fn access_list(&self, id: ObjectId, part: Part) -> Option<AccessList> {
        Some(self.secured(id)?.list(part, self.roles()).into_owned())
    }
}

impl Authority {
    /// That of a role by its name. A name without a role may do everything if it was let in all the same
    /// (`is_unlisted`), as it can where there are no passwords, and nothing otherwise.
    pub fn of(snapshot: &CatalogSnapshot, name: &str, database: &str, is_unlisted: bool) -> Self {
        let roles = snapshot.roles();
        let (role, attributes) = match roles.named(name) {
            Some(role) => (role.id, role.attributes),
            None if is_unlisted => (RoleId::of_name(name), Attributes::ALL),
            // A renamed role keeps the id of its former name, which must not lead to its privileges.
            None if roles.get(RoleId::of_name(name)).is_some() => (RoleId::of_name(""), Attributes::PLAIN),
            None => (RoleId::of_name(name), Attributes::PLAIN),
        };
        let mut inherited = roles.closure(role, true);
        let mut names: BTreeSet<String> =
            inherited.iter().filter_map(|id| roles.get(*id)).map(|role| role.name.clone()).collect();
        names.insert(name.to_owned());
        if snapshot.database(database).is_some_and(|d| names.contains(&d.owner)) {
            inherited.insert(DATABASE_OWNER);
            names.extend(roles.get(DATABASE_OWNER).map(|role| role.name.clone()));
        }
        Authority { role, attributes, roles: inherited, names }
    }

    /// Whether nothing needs to be asked.
    pub fn is_superuser(&self) -> bool {
        self.attributes.superuser
    }

    /// Whether it has a role's rights.
    pub fn is_member(&self, role: RoleId) -> bool {
        self.is_superuser() || self.roles.contains(&role)
    }

    /// Whether it may make others members of a role. The ADMIN option of a role that it may become counts, too.
    pub fn may_admit(&self, snapshot: &CatalogSnapshot, to: RoleId) -> bool {
        let is_admin = |id: RoleId| {
            snapshot
                .roles()
                .get(id)
                .is_some_and(|role| role.memberships.iter().any(|m| m.of == to && m.admin))
        };
        let mut reached = snapshot.roles().closure(self.role, false).into_iter();
        self.is_superuser()
            || reached.any(|id| is_admin(id) && (self.is_member(id) || self.may_become(snapshot, id)))
    }

    /// Whether it may become a role by SET ROLE.
    pub fn may_become(&self, snapshot: &CatalogSnapshot, role: RoleId) -> bool {
        let owns_database = role == DATABASE_OWNER && self.roles.contains(&role);
        self.is_superuser() || owns_database || snapshot.roles().may_become(self.role, role)
    }

    /// Refuses a role to which it may not give objects. That takes SET ROLE.
    ///
    /// # Errors
    /// 42501.
    pub fn check_gives_to(
        &self,
        snapshot: &CatalogSnapshot,
        owner: &str,
        version: meridian_datum::PostgresVersion,
    ) -> meridian_datum::Result<()> {
        let role = snapshot.roles().id_of(owner);
        if self.may_become(snapshot, role) {
            return Ok(());
        }
        let message = if version.is_18() || self.is_member(role) {
            format!("must be able to SET ROLE \"{owner}\"")
        } else {
            format!("must be member of role \"{owner}\"")
        };
        Err(meridian_datum::SqlError::new(meridian_datum::SqlState::INSUFFICIENT_PRIVILEGE, message))
    }

    /// Whether it has the rights of an owner.
    pub fn is(&self, owner: &str) -> bool {
        self.is_superuser() || self.names.contains(owner)
    }

    /// Whether the policies of a table hold for it.
    pub fn is_policed_in(&self, table: &crate::descriptor::TableDesc) -> bool {
        let security = &table.notes.security;
        let is_exempt =
            self.is_superuser() || self.attributes.bypass_rls || !security.forced && self.is(&table.owner);
        security.enabled && !is_exempt
    }

    /// Whether it has the rights of an object's owner. False for an object that is gone.
    pub fn owns(&self, snapshot: &CatalogSnapshot, id: ObjectId) -> bool {
        snapshot.owned(id).is_some_and(|(.., owner)| self.is(owner))
    }

    /// What it may do with an object, or with a column of it beyond what it may do with the table.
    pub fn may(&self, snapshot: &CatalogSnapshot, id: ObjectId, part: Part) -> Privileges {
        // A session's temporary objects are its own.
        if id == SchemaId::TEMPORARY.into() {
            return Securable::Schema.all();
        }
        let Some(secured) = snapshot.secured(id) else { return Privileges::NONE };
        let kind = if part == Part::Whole { secured.kind } else { Securable::Column };
        if self.is_superuser() {
            return kind.all();
        }
        let list = secured.list(part, snapshot.roles());
        let mut granted = list.allows(&self.roles);
        if self.names.contains(secured.owner) {
            let owner = snapshot.roles().id_of(secured.owner);
            if list.0.iter().any(|entry| entry.implies_maintain(owner)) {
                granted = granted.and(Privileges::MAINTAIN);
            }
        } else if let Some(most) = snapshot.cron_view_privileges(id, part) {
            return granted.and(self.predefined(kind)).common(most);
        }
        granted.and(self.predefined(kind)).common(kind.all())
    }

    /// What predefined roles may do with whatever there is.
    fn predefined(&self, kind: Securable) -> Privileges {
        use Privileges as P;
        let reads = self.roles.contains(&READ_ALL_DATA);
        let writes = self.roles.contains(&WRITE_ALL_DATA);
        match kind {
            Securable::Table => {
                let read = if reads { P::SELECT } else { P::NONE };
                let written = if writes { P::INSERT.and(P::UPDATE).and(P::DELETE) } else { P::NONE };
                read.and(written).and(if self.roles.contains(&MAINTAIN) { P::MAINTAIN } else { P::NONE })
            }
            Securable::Sequence => {
                let read = if reads { P::SELECT } else { P::NONE };
                read.and(if writes { P::UPDATE } else { P::NONE })
            }
            Securable::Schema if reads || writes => P::USAGE,
            _ => P::NONE,
        }
    }

    /// Refuses a schema that the role may not look into. Schemas that are virtual or missing pass.
    ///
    /// # Errors
    /// 42501.
    pub fn check_schema(
        &self,
        snapshot: &CatalogSnapshot,
        database: &str,
        name: &str,
    ) -> meridian_datum::Result<()> {
        let schema = snapshot.database(database).and_then(|d| snapshot.schema(d.id, name));
        match schema.is_none_or(|s| self.may(snapshot, s.id.into(), Part::Whole).has(Privileges::USAGE)) {
            true => Ok(()),
            false => Err(super::permission_denied("schema", name)),
        }
    }

    /// `true` if a session of the role in `database` can name the table, or one in the table's own database can.
    pub fn may_reach(&self, snapshot: &CatalogSnapshot, database: &str, table: &crate::TableDesc) -> bool {
        let has = |id: ObjectId, wanted| self.may(snapshot, id, Part::Whole).has(wanted);
        let may_connect = || {
            let schema = snapshot.schema_by_id(table.schema);
            schema.is_some_and(|schema| has(schema.database.into(), Privileges::CONNECT))
        };
        self.is_superuser()
            || has(table.schema.into(), Privileges::USAGE)
                && (!snapshot.is_elsewhere(table.id.0, database) || may_connect())
    }

    /// The search path of the role `user` without the schemas that it may not look into.
    pub fn open_path(
        &self,
        snapshot: &CatalogSnapshot,
        database: &str,
        user: &str,
        mut path: Vec<String>,
    ) -> Vec<String> {
        if !self.is_superuser() {
            path.retain(|name| {
                self.check_schema(snapshot, database, if name == "$user" { user } else { name }).is_ok()
            });
        }
        path
    }

    /// Whether it may read a column, by a privilege on the column or on its table.
    pub fn may_read(&self, snapshot: &CatalogSnapshot, id: ObjectId, column: ColumnId) -> bool {
        [Part::Whole, Part::Column(column)]
            .into_iter()
            .any(|part| self.may(snapshot, id, part).has(Privileges::SELECT))
    }

    /// Whether it has the rights of the role with this name.
    pub fn is_member_of(&self, snapshot: &CatalogSnapshot, role: &str) -> bool {
        self.is_superuser() || snapshot.roles().named(role).is_some_and(|role| self.is_member(role.id))
    }

    /// What it may pass on. Owners may grant what they may not do themselves.
    pub fn may_grant(&self, snapshot: &CatalogSnapshot, id: ObjectId, part: Part) -> Privileges {
        let Some(secured) = snapshot.secured(id) else { return Privileges::NONE };
        let kind = if part == Part::Whole { secured.kind } else { Securable::Column };
        if self.is(secured.owner) {
            return kind.all();
        }
        secured.list(part, snapshot.roles()).options_of(&self.roles)
    }

    /// The role as which it grants and revokes: the nearest one that may pass on all that is wanted, as the owner always
    /// may. Without such a role, it is the one that may pass on the most. A superuser acts as the owner.
    pub fn grantor(
        &self,
        snapshot: &CatalogSnapshot,
        id: ObjectId,
        part: Part,
        wanted: Privileges,
    ) -> (RoleId, Privileges) {
        let Some(secured) = snapshot.secured(id) else { return (self.role, Privileges::NONE) };
        let kind = if part == Part::Whole { secured.kind } else { Securable::Column };
        let list = secured.list(part, snapshot.roles());
        let whole = (part != Part::Whole).then(|| secured.list(Part::Whole, snapshot.roles()));
        let options = |role: RoleId| {
            let one = BTreeSet::from([role]);
            let of_whole = whole.as_ref().map_or(Privileges::NONE, |list| list.options_of(&one));
            list.options_of(&one).and(of_whole).common(wanted)
        };
        let owner = snapshot.roles().id_of(secured.owner);
        let mut nearer =
            snapshot.roles().inherited_in_order(self.role).into_iter().take_while(|role| *role != owner);
        if !self.is_superuser()
            && let Some(role) = nearer.find(|role| options(*role).has(wanted))
        {
            return (role, wanted);
        }
        if self.is(secured.owner) {
            return (owner, kind.all());
        }
        let own = options(self.role);
        let others = self.roles.iter().map(|role| (*role, options(*role)));
        others.fold(
            (self.role, own),
            |best, next| {
                if next.1.0.count_ones() > best.1.0.count_ones() { next } else { best }
            },
        )
    }

    /// Whether it may do something with some column, where it may not with the whole table.
    pub fn may_with_a_column(&self, snapshot: &CatalogSnapshot, id: ObjectId, wanted: Privileges) -> bool {
        let Some(secured) = snapshot.secured(id) else { return false };
        let mut lists = secured.notes.grants.iter().filter(|(part, _)| matches!(part, Part::Column(_)));
        lists.any(|(_, list)| list.allows(&self.roles).has(wanted))
    }

    /// Whether it has a grant option on some column.
    pub fn may_grant_a_column(&self, snapshot: &CatalogSnapshot, id: ObjectId, wanted: Privileges) -> bool {
        let Some(secured) = snapshot.secured(id) else { return false };
        let mut columns = secured.notes.grants.keys().filter(|part| matches!(part, Part::Column(_)));
        columns.any(|column| self.may_grant(snapshot, id, *column).has(wanted))
    }

    /// Whether it may do something with each of these columns, where it may not with the whole table.
    pub fn may_with_columns(
        &self,
        snapshot: &CatalogSnapshot,
        id: ObjectId,
        columns: &[ColumnId],
        wanted: Privileges,
    ) -> bool {
        match columns {
            [] => self.may_with_a_column(snapshot, id, wanted),
            columns => columns.iter().all(|c| self.may(snapshot, id, Part::Column(*c)).has(wanted)),
        }
    }
}
