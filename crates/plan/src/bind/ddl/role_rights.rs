//! Who may make and change roles.
//!
//! In PostgreSQL 15, CREATEROLE reaches every role that is no superuser. Since 16 it reaches only those on which its holder
//! has the ADMIN option, and the holder may pass on the attributes that it has itself.

use meridian_catalog::{Authority, RoleDesc, RoleId};
use meridian_datum::{PostgresVersion, Result, SqlError, SqlState};

use super::DdlBinder;
use crate::role::RoleOptions;

pub(super) fn denied(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message.into())
}

/// Fails with the message of the first refusal that applies.
fn refuse_first<const N: usize>(refusals: [(bool, &str); N]) -> Result<()> {
    refusals.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, message)| Err(denied(message)))
}

/// The first attribute that the options touch and that `who` lacks.
fn lacked(
    who: &Authority,
    o: &RoleOptions,
    is_touched: impl Fn(Option<bool>) -> bool,
) -> Option<&'static str> {
    let own = who.attributes;
    let attributes = [
        ("SUPERUSER", o.superuser, own.superuser),
        ("CREATEDB", o.create_db, own.create_db),
        ("REPLICATION", o.replication, own.replication),
        ("BYPASSRLS", o.bypass_rls, own.bypass_rls),
    ];
    attributes.into_iter().find(|(_, option, has)| is_touched(*option) && !has).map(|(name, ..)| name)
}

impl DdlBinder<'_> {
    /// The version whose rules of roles and memberships apply.
    pub(super) fn rights_version(&self) -> PostgresVersion {
        self.postgres_version().max(self.ctx.rights_version)
    }

    fn is_admin_of(&self, who: &Authority, role: RoleId) -> bool {
        self.ctx.snapshot.roles().admin_for(who.role, role, false).is_some()
    }

    /// Checks CREATE ROLE.
    pub(super) fn check_creates(&self, o: &RoleOptions) -> Result<()> {
        let who = self.resolver.authority();
        if who.is_superuser() {
            return Ok(());
        }
        if !self.rights_version().is_18() {
            return refuse_first([
                (o.superuser == Some(true), "must be superuser to create superusers"),
                (o.replication == Some(true), "must be superuser to create replication users"),
                (o.bypass_rls == Some(true), "must be superuser to create bypassrls users"),
                (!who.attributes.create_role, "permission denied to create role"),
            ]);
        }
        let detail = match lacked(&who, o, |option| option == Some(true)) {
            _ if !who.attributes.create_role => {
                "Only roles with the CREATEROLE attribute may create roles.".to_owned()
            }
            Some(name) => {
                format!("Only roles with the {name} attribute may create roles with the {name} attribute.")
            }
            None => return Ok(()),
        };
        Err(denied("permission denied to create role").with_detail(detail))
    }

    /// Checks ALTER ROLE with options. Every role may change its own password.
    pub(super) fn check_alters(&self, role: &RoleDesc, o: &RoleOptions) -> Result<()> {
        let who = self.resolver.authority();
        let only_password = RoleOptions { password: o.password.clone(), ..RoleOptions::default() } == *o;
        let is_own = role.id == who.role && only_password;
        if who.is_superuser() {
            return Ok(());
        }
        if !self.rights_version().is_18() {
            return refuse_first([
                (
                    role.attributes.superuser || o.superuser.is_some(),
                    "must be superuser to alter superuser roles or change superuser attribute",
                ),
                (
                    role.attributes.replication || o.replication.is_some(),
                    "must be superuser to alter replication roles or change replication attribute",
                ),
                (o.bypass_rls.is_some(), "must be superuser to change bypassrls attribute"),
                (!who.attributes.create_role && !is_own, "permission denied"),
            ]);
        }
        const MESSAGE: &str = "permission denied to alter role";
        if !is_own {
            self.check_changes(role, MESSAGE, MESSAGE)?;
        }
        lacked(&who, o, |option| option.is_some()).map_or(Ok(()), |name| {
            let detail = format!("Only roles with the {name} attribute may change the {name} attribute.");
            Err(denied(MESSAGE).with_detail(detail))
        })
    }

    /// Refuses those who may not change a role at all.
    pub(super) fn check_changes(&self, role: &RoleDesc, message: &str, of_superuser: &str) -> Result<()> {
        let who = self.resolver.authority();
        if who.is_superuser() {
            return Ok(());
        }
        refuse_first([(role.attributes.superuser, of_superuser)])?;
        if !self.rights_version().is_18() {
            return refuse_first([(!who.attributes.create_role, message)]);
        }
        if who.attributes.create_role && self.is_admin_of(&who, role.id) {
            return Ok(());
        }
        let name = &role.name;
        Err(denied(message).with_detail(format!(
            "Only roles with the CREATEROLE attribute and the ADMIN option on role \"{name}\" may change this role."
        )))
    }

    /// Refuses those who may not grant or revoke memberships in a role.
    pub(super) fn check_admits(&self, role: &RoleDesc, verb: &str) -> Result<()> {
        let (who, name) = (self.resolver.authority(), &role.name);
        if who.is_superuser() {
            return Ok(());
        }
        if !self.rights_version().is_18() {
            let may = who.attributes.create_role || who.may_admit(self.ctx.snapshot, role.id);
            return refuse_first([
                (role.attributes.superuser, "must be superuser to alter superusers"),
                (!may, format!("must have admin option on role \"{name}\"").as_str()),
            ]);
        }
        let detail = if role.attributes.superuser {
            format!("Only roles with the SUPERUSER attribute may {verb} roles with the SUPERUSER attribute.")
        } else if !self.is_admin_of(&who, role.id) {
            format!("Only roles with the ADMIN option on role \"{name}\" may {verb} this role.")
        } else {
            return Ok(());
        };
        Err(denied(format!("permission denied to {verb} role \"{name}\"")).with_detail(detail))
    }
}
