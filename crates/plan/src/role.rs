//! What statements do to roles.

use meridian_catalog::RoleDesc;

use crate::session::Password;

/// The options of CREATE ROLE and ALTER ROLE; what is not said is `None`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RoleOptions {
    /// `SUPERUSER`
    pub superuser: Option<bool>,
    /// `INHERIT`
    pub inherit: Option<bool>,
    /// `CREATEROLE`
    pub create_role: Option<bool>,
    /// `CREATEDB`
    pub create_db: Option<bool>,
    /// `LOGIN`
    pub login: Option<bool>,
    /// `REPLICATION`
    pub replication: Option<bool>,
    /// `BYPASSRLS`
    pub bypass_rls: Option<bool>,
    /// `CONNECTION LIMIT`
    pub connection_limit: Option<i32>,
    /// `VALID UNTIL`, as it is written.
    pub valid_until: Option<String>,
    /// `PASSWORD`; the inner `None` takes it away.
    pub password: Option<Option<Password>>,
}

/// A change of one role. Among memberships the id 0 stands for the role that the same statement makes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RoleChange {
    /// A new role, whose id is yet to be chosen.
    Create {
        /// The role without its password.
        role: Box<RoleDesc>,
        /// Its password.
        password: Option<Password>,
    },
    /// The same role, changed.
    Replace {
        /// The role as it is to be.
        role: Box<RoleDesc>,
        /// Its new password; the inner `None` takes it away.
        password: Option<Option<Password>>,
    },
    /// `RENAME TO`: what it owns goes with its name.
    Rename {
        /// The role as it is.
        role: Box<RoleDesc>,
        /// The name to be.
        name: String,
    },
    /// The role goes.
    Drop {
        /// Its name.
        name: String,
    },
}

/// `createrole_self_grant`: the options with which a role that is no superuser grants itself the roles that it makes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SelfGrant {
    /// `inherit`
    pub inherits: bool,
    /// `set`
    pub may_set: bool,
}
