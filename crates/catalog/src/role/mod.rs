//! Roles: who there is, what each may do of itself, and who is a member of whom.
//!
//! A role is a row of the system keyspace under its name, which logins read by itself. Changes of roles are changes of the
//! catalog, so that a snapshot has the roles of its version, and rights do not change while a statement runs.

mod codec;
mod grants;
mod predefined;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use grants::{GrantOptions, RoleGrant, RoleGrants};
pub use predefined::{DATABASE_OWNER, PUBLIC_OWNER};
pub(crate) use predefined::{MAINTAIN, READ_ALL_DATA, WRITE_ALL_DATA};

use meridian_datum::PostgresVersion;
use rpds::{HashTrieMapSync, RedBlackTreeMapSync};

use crate::ids::{DatabaseId, ObjectId};
use crate::objects::derived_oid;
use crate::snapshot::count_visit;
use crate::stamps::{Stamp, Stamps};
use crate::store::CodecError;

/// The role that there always is, and that nothing can be taken from.
pub const ROOT: &str = "root";

/// A role's oid.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct RoleId(pub u32);

impl RoleId {
    /// In grants: everybody.
    pub const PUBLIC: RoleId = RoleId(0);
    /// The id of `root`: that of PostgreSQL's first superuser.
    pub const ROOT: RoleId = RoleId(10);

    /// The first version of PostgreSQL that lists the role. It is 15 for all but some predefined ones.
    pub fn since(self) -> PostgresVersion {
        predefined::since(self)
    }

    /// The id of a role from before roles had numbers, and of a name that has no role.
    pub fn of_name(name: &str) -> RoleId {
        if name == ROOT { RoleId::ROOT } else { RoleId(derived_oid("role", &[name.as_bytes()])) }
    }
}

/// What a role may do that no grant gives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Attributes {
    /// `SUPERUSER`: no right is asked for.
    pub superuser: bool,
    /// `INHERIT`: has the rights of the roles that it is a member of without SET ROLE.
    pub inherit: bool,
    /// `CREATEROLE`
    pub create_role: bool,
    /// `CREATEDB`
    pub create_db: bool,
    /// `LOGIN`
    pub login: bool,
    /// `REPLICATION`
    pub replication: bool,
    /// `BYPASSRLS`: no row-level policy concerns it.
    pub bypass_rls: bool,
}

impl Attributes {
    /// Those of a role that nothing is said of.
    pub const PLAIN: Attributes = Attributes {
        superuser: false,
        inherit: true,
        create_role: false,
        create_db: false,
        login: false,
        replication: false,
        bypass_rls: false,
    };
    /// All of them: `root`, and roles from before there were others.
    pub const ALL: Attributes = Attributes {
        superuser: true,
        inherit: true,
        create_role: true,
        create_db: true,
        login: true,
        replication: true,
        bypass_rls: true,
    };
}

/// A role's place in another one. It may have several there, by different grantors.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Membership {
    /// The role that it is a member of.
    pub of: RoleId,
    /// `WITH ADMIN OPTION`: it may make others members.
    pub admin: bool,
    /// The role that has made it one.
    pub by: RoleId,
    /// `WITH INHERIT`: it has the role's rights without SET ROLE. `None` follows its own attribute, as in PostgreSQL 15.
    pub inherits: Option<bool>,
    /// `WITH SET`: it may become the role.
    pub may_set: bool,
}

impl Membership {
    /// A membership without options.
    pub const fn new(of: RoleId, by: RoleId) -> Membership {
        Membership { of, admin: false, by, inherits: None, may_set: true }
    }

    /// Whether a member with these attributes has the role's rights without SET ROLE.
    pub fn is_inherited_by(self, member: Attributes) -> bool {
        self.inherits.unwrap_or(member.inherit)
    }
}

/// A setting that sessions of a role begin with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RoleSetting {
    /// Only in this database.
    pub database: Option<DatabaseId>,
    /// The setting.
    pub name: String,
    /// Its value.
    pub value: String,
}

/// A role.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RoleDesc {
    /// Its oid, for ever; 0 while it is yet to be made.
    pub id: RoleId,
    /// When it was made, in nanoseconds. That tells it from a dropped role of its name, whose id it may have. It is 0 for
    /// roles from before `Gate::Sql6`.
    pub created: u64,
    /// Its name.
    pub name: String,
    /// What it may do of itself.
    pub attributes: Attributes,
    /// Sessions that it may have at a time on a node; below 0 as many as it likes.
    pub connection_limit: i32,
    /// Until when its password is good, in microseconds of the PostgreSQL epoch.
    pub valid_until: Option<i64>,
    /// `SCRAM-SHA-256$iterations:salt$StoredKey:ServerKey`; without it the role has no password to log in by.
    pub verifier: Option<String>,
    /// The roles that it is a member of.
    pub memberships: Vec<Membership>,
    /// What its sessions begin with.
    pub settings: Vec<RoleSetting>,
    /// `COMMENT ON ROLE`
    pub comment: Option<String>,
}

impl RoleDesc {
    /// A role with nothing but these.
    pub fn new(id: RoleId, name: &str, attributes: Attributes) -> Self {
        RoleDesc {
            id,
            created: 0,
            name: name.to_owned(),
            attributes,
            connection_limit: -1,
            valid_until: None,
            verifier: None,
            memberships: Vec::new(),
            settings: Vec::new(),
            comment: None,
        }
    }

    /// `root`, while it has no row.
    pub fn root() -> Self {
        RoleDesc::new(RoleId::ROOT, ROOT, Attributes::ALL)
    }

    /// Reads a role's row.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn decode(name: &str, row: &[u8]) -> Result<Self, String> {
        codec::decode(name, row).map(|(role, _)| role).map_err(|e| e.to_string())
    }

    pub(crate) fn decode_changed(name: &str, row: &[u8]) -> Result<(Self, u64), CodecError> {
        codec::decode(name, row)
    }

    pub(crate) fn encode(&self, changed: u64) -> bytes::Bytes {
        codec::encode(self, changed)
    }

    /// Whether something is taken from it by becoming `next`: an attribute, a membership or one of its options.
    pub fn may_more_than(&self, next: &RoleDesc) -> bool {
        let list = |a: Attributes| {
            [a.superuser, a.inherit, a.create_role, a.create_db, a.login, a.replication, a.bypass_rls]
        };
        let loses =
            list(self.attributes).into_iter().zip(list(next.attributes)).any(|(had, has)| had && !has);
        loses || !self.ties().is_subset(&next.ties())
    }

    /// The roles that it is a member of, inherits from, and may become.
    fn ties(&self) -> BTreeSet<(RoleId, Tie)> {
        let of = |m: &Membership| {
            let ties = [Tie::Member, Tie::Inherits, Tie::Sets].into_iter().filter(|tie| tie.holds(m, self));
            ties.map(|tie| (m.of, tie)).collect::<Vec<_>>()
        };
        self.memberships.iter().flat_map(of).collect()
    }

    /// Whether a plan that was made for one of them, and what it was allowed, holds for the other.
    fn means_the_same(&self, other: &RoleDesc) -> bool {
        self.created == other.created
            && self.attributes == other.attributes
            && self.name == other.name
            && self.ties() == other.ties()
    }
}

/// What a membership may give its member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tie {
    Member,
    Inherits,
    Sets,
}

impl Tie {
    fn holds(self, membership: &Membership, member: &RoleDesc) -> bool {
        match self {
            Tie::Member => true,
            Tie::Inherits => membership.is_inherited_by(member.attributes),
            Tie::Sets => membership.may_set,
        }
    }
}

/// The roles of a catalog. `root` and the predefined ones are always there.
#[derive(Clone, Debug)]
pub struct Roles {
    roles: RedBlackTreeMapSync<RoleId, Arc<RoleDesc>>,
    names: HashTrieMapSync<String, RoleId>,
    /// The last change of each role, by id.
    revisions: Stamps,
}

impl Default for Roles {
    fn default() -> Self {
        Roles::new([])
    }
}

impl Roles {
    pub(crate) fn new(rows: impl IntoIterator<Item = RoleDesc>) -> Self {
        let (roles, names, revisions) = Default::default();
        let mut roles = Roles { roles, names, revisions };
        Self::built_in().chain(rows).for_each(|role| roles.insert(role));
        roles
    }

    fn built_in() -> impl Iterator<Item = RoleDesc> {
        std::iter::once(RoleDesc::root()).chain(predefined::all())
    }

    fn insert(&mut self, role: RoleDesc) {
        count_visit();
        self.revisions.set(role.id.0, Stamp::next());
        self.names.insert_mut(role.name.clone(), role.id);
        self.roles.insert_mut(role.id, Arc::new(role));
    }

    /// These roles with other rows under some names. `None` stands for no row.
    pub(crate) fn changed(&self, rows: BTreeMap<String, Option<RoleDesc>>) -> Roles {
        let mut next = self.clone();
        // All go first, because a renamed role keeps its id.
        for old in rows.keys().filter_map(|name| self.named(name)) {
            next.names.remove_mut(&old.name);
            next.roles.remove_mut(&old.id);
            next.revisions.remove(old.id.0);
        }
        let roles = rows
            .into_iter()
            .filter_map(|(name, row)| row.or_else(|| Self::built_in().find(|role| role.name == name)));
        roles.for_each(|role| next.insert(role));
        next
    }

    /// The roles that differ in `other`, or that only one side has.
    pub fn differing(&self, other: &Roles) -> impl Iterator<Item = RoleId> {
        self.revisions
            .differing(&other.revisions)
            .into_iter()
            .map(RoleId)
            .filter(|id| self.get(*id) != other.get(*id))
    }

    /// All of them, in order of id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<RoleDesc>> {
        self.roles.values().inspect(|_| count_visit())
    }

    /// A role by name.
    pub fn named(&self, name: &str) -> Option<&Arc<RoleDesc>> {
        self.get(*self.names.get(name)?)
    }

    /// The name of the role that a statement's identifier stands for. It is longer if release 0.5 has stored it uncut.
    pub fn whole_name<'n>(&'n self, word: &'n str) -> &'n str {
        crate::names::whole_name(word, self.names.keys())
    }

    /// A role by id.
    pub fn get(&self, id: RoleId) -> Option<&Arc<RoleDesc>> {
        count_visit();
        self.roles.get(&id)
    }

    /// The role itself and all that it is a member of, directly or not. `inherited`: only those whose rights it has without
    /// SET ROLE.
    pub fn closure(&self, of: RoleId, inherited: bool) -> BTreeSet<RoleId> {
        self.reached(of, if inherited { Tie::Inherits } else { Tie::Member }).into_iter().collect()
    }

    /// The role itself and those whose rights it inherits, the nearest first.
    pub(crate) fn inherited_in_order(&self, of: RoleId) -> Vec<RoleId> {
        self.reached(of, Tie::Inherits)
    }

    /// Whether a role may become another one by its memberships.
    pub fn may_become(&self, member: RoleId, role: RoleId) -> bool {
        self.reached(member, Tie::Sets).contains(&role)
    }

    /// Each role once, breadth first.
    fn reached(&self, from: RoleId, tie: Tie) -> Vec<RoleId> {
        let (mut found, mut seen, mut next) = (vec![from], BTreeSet::from([from]), 0);
        while let Some(id) = found.get(next).copied() {
            next += 1;
            let Some(role) = self.get(id) else { continue };
            let held = role.memberships.iter().filter(|m| tie.holds(m, role));
            found.extend(held.map(|m| m.of).filter(|of| seen.insert(*of)));
        }
        found
    }

    /// The role that holds the ADMIN option on `role` for a member: itself, or else one in its [`Self::closure`].
    pub fn admin_for(&self, member: RoleId, role: RoleId, inherited: bool) -> Option<RoleId> {
        let holds = |id: &RoleId| {
            self.get(*id).is_some_and(|holder| holder.memberships.iter().any(|m| m.of == role && m.admin))
        };
        std::iter::once(member).chain(self.closure(member, inherited)).find(holds)
    }

    /// Whether what a role was allowed in one catalog, it is allowed in the other.
    pub(crate) fn mean_the_same(&self, other: &Roles, role: ObjectId) -> bool {
        let closure = |roles: &Roles| roles.closure(RoleId(role.0), false);
        let own = closure(self);
        own == closure(other)
            && own.iter().all(|id| match (self.get(*id), other.get(*id)) {
                (Some(role), Some(other)) => role.means_the_same(other),
                (None, None) => true,
                _ => false,
            })
    }
}
