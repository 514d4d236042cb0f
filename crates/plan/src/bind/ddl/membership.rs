//! GRANT and REVOKE of roles, and the memberships that CREATE ROLE and DROP OWNED change.
//!
//! In PostgreSQL 15 a role is a member of another one at most once, and the grantor is only recorded. Since 16 each grantor
//! gives a membership of its own, which lasts as long as the grantor's ADMIN option: see [`RoleGrants`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_catalog::{
    DATABASE_OWNER, GrantOptions, Membership, RoleDesc, RoleGrant, RoleGrants, RoleId, Roles,
};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use super::role::refuse_predefined;
use super::role_rights::denied;
use crate::parse::{Members, RoleName};
use crate::role::{RoleChange, SelfGrant};

/// Stands for the role that the statement makes.
pub(super) const NEW: RoleId = RoleId(0);

/// The roles that a statement changes, as they are to be.
#[derive(Default)]
pub(super) struct Edited(Vec<RoleDesc>);

impl Edited {
    pub(super) fn of(&mut self, role: &RoleDesc) -> &mut RoleDesc {
        let at = self.0.iter().position(|known| known.id == role.id).unwrap_or_else(|| {
            self.0.push(role.clone());
            self.0.len() - 1
        });
        &mut self.0[at]
    }

    /// Takes a role out that was edited.
    pub(super) fn take(&mut self, id: RoleId) -> RoleDesc {
        let at = self.0.iter().position(|known| known.id == id).expect("the role was edited");
        self.0.remove(at)
    }

    pub(super) fn changes(self) -> impl Iterator<Item = RoleChange> {
        self.0.into_iter().map(|role| RoleChange::Replace { role: Box::new(role), password: None })
    }

    /// Gives the members of a role the memberships of `after`. `named` has the members that the catalog may lack.
    fn store(&mut self, roles: &Roles, named: &[Arc<RoleDesc>], before: &RoleGrants, after: &RoleGrants) {
        let by_member = [before, after].map(|grants| {
            let mut found: BTreeMap<RoleId, Vec<Membership>> = BTreeMap::new();
            grants.0.iter().for_each(|g| found.entry(g.to).or_default().push(g.membership));
            found
        });
        let is_changed = |g: &&RoleGrant| {
            by_member.iter().any(|side| side.get(&g.to).is_none_or(|own| !own.contains(&g.membership)))
        };
        let changed: BTreeMap<RoleId, RoleId> =
            before.0.iter().chain(&after.0).filter(is_changed).map(|g| (g.to, g.membership.of)).collect();
        for (to, of) in changed {
            let Some(member) = named.iter().find(|role| role.id == to).or_else(|| roles.get(to)) else {
                continue;
            };
            let memberships = &mut self.of(member).memberships;
            memberships.retain(|m| m.of != of);
            memberships.extend(after.0.iter().filter(|g| g.to == to).map(|g| g.membership));
        }
    }
}

/// The memberships that some members have in a role.
fn grants_to(members: &[Arc<RoleDesc>], role: RoleId) -> RoleGrants {
    let members: BTreeMap<RoleId, &[Membership]> =
        members.iter().map(|member| (member.id, &member.memberships[..])).collect();
    let all = members
        .into_iter()
        .flat_map(|(to, own)| own.iter().map(move |&membership| RoleGrant { to, membership }));
    RoleGrants(all.filter(|grant| grant.membership.of == role).collect())
}

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_GRANT_OPERATION, message)
}

fn circle(role: &RoleDesc, member: &RoleDesc) -> SqlError {
    invalid(format!("role \"{}\" is a member of role \"{}\"", role.name, member.name))
}

impl DdlBinder<'_> {
    /// `GRANT role TO role`, `REVOKE role FROM role`.
    pub(super) fn members(&mut self, m: &Members) -> Result<Vec<RoleChange>> {
        let by = m.by.as_ref().map(|name| self.role(name)).transpose()?;
        let (mut edited, mut done) = (Edited::default(), BTreeSet::new());
        for name in &m.roles {
            let role = self.role(name)?;
            if !done.insert(role.id) {
                continue;
            }
            let verb = if m.revoke { "revoke" } else { "grant" };
            self.check_admits(&role, verb)?;
            let members = m.members.iter().map(|name| self.role(name)).collect::<Result<Vec<_>>>()?;
            let by = self.grantor(&role, by.as_deref(), m.revoke)?;
            // Since PostgreSQL 16 a membership depends on those of its grantor.
            let before = if self.rights_version().is_18() {
                self.grants_in(role.id)
            } else {
                grants_to(&members, role.id)
            };
            let mut grants = before.clone();
            if m.revoke {
                self.revoke_role(&role, &members, by, m, &mut grants)?;
            } else {
                self.grant_role(&role, &members, by, m.options, &mut grants)?;
            }
            edited.store(self.ctx.snapshot.roles(), &members, &before, &grants);
        }
        Ok(edited.changes().collect())
    }

    /// The memberships in a role, with the grantors that count under the rules in force.
    fn grants_in(&self, role: RoleId) -> RoleGrants {
        let roles = self.ctx.snapshot.roles();
        if self.rights_version().is_18() { roles.grants_of(role) } else { roles.stored_grants_of(role) }
    }

    /// The role as which the current one grants or revokes memberships in `role`.
    fn grantor(&self, role: &RoleDesc, named: Option<&RoleDesc>, revoke: bool) -> Result<RoleId> {
        let (who, roles) = (self.resolver.authority(), self.ctx.snapshot.roles());
        let is_18 = self.rights_version().is_18();
        let Some(by) = named else {
            let found = match who.is_superuser() {
                _ if !is_18 => Some(who.role),
                true => Some(RoleId::ROOT),
                false => roles.admin_for(who.role, role.id, true),
            };
            return found.ok_or_else(|| {
                denied("no possible grantors")
                    .with_hint("Use SET ROLE to become a role that has the ADMIN option.")
            });
        };
        if !who.is_member(by.id) {
            return Err(denied(match revoke {
                _ if !is_18 => format!("must be a member of role \"{}\" to grant as it", by.name),
                true => format!("permission denied to revoke privileges granted by role \"{}\"", by.name),
                false => format!("permission denied to grant privileges as role \"{}\"", by.name),
            }));
        }
        let is_admin = by.memberships.iter().any(|m| m.of == role.id && m.admin);
        if !is_18 || is_admin {
            return Ok(by.id);
        }
        // Dumps name the first superuser of their own cluster, which `root` is here.
        if by.attributes.superuser {
            return Ok(RoleId::ROOT);
        }
        if revoke {
            return Ok(by.id);
        }
        Err(denied(format!("permission denied to grant privileges as role \"{}\"", by.name))
            .with_detail(format!("The grantor must have the ADMIN option on role \"{}\".", role.name)))
    }

    fn grant_role(
        &mut self,
        role: &RoleDesc,
        members: &[Arc<RoleDesc>],
        by: RoleId,
        options: GrantOptions,
        grants: &mut RoleGrants,
    ) -> Result<()> {
        let is_18 = self.rights_version().is_18();
        members.iter().try_for_each(|member| self.check_member(role, member))?;
        let ids: Vec<RoleId> = members.iter().map(|member| member.id).collect();
        if is_18 && options.admin == Some(true) && grants.depends_on(by, &ids) {
            return Err(invalid("ADMIN option cannot be granted back to your own grantor".to_owned()));
        }
        for member in members {
            // An INHERIT that agrees with the attribute needs no record. A later ALTER ROLE under 18 makes one.
            let plain = |m: Membership| Membership {
                inherits: m.inherits.filter(|inherits| *inherits != member.attributes.inherit),
                ..m
            };
            let any = || grants.0.iter().position(|g| g.to == member.id).filter(|_| !is_18);
            let Some(at) = grants.find(member.id, by).or_else(any) else {
                let membership = plain(options.applied_to(Membership::new(role.id, by)));
                grants.0.push(RoleGrant { to: member.id, membership });
                continue;
            };
            let known = &mut grants.0[at].membership;
            let next = plain(options.applied_to(*known));
            if next != plain(*known) {
                *known = Membership { by, ..next };
                continue;
            }
            let (member, role) = (&member.name, &role.name);
            let notice = match is_18 {
                true => format!(
                    "role \"{member}\" has already been granted membership in role \"{role}\" by role \"{}\"",
                    self.role_name(by)
                ),
                false => format!("role \"{member}\" is already a member of role \"{role}\""),
            };
            self.effects.notices.push(notice);
        }
        Ok(())
    }

    fn revoke_role(
        &mut self,
        role: &RoleDesc,
        members: &[Arc<RoleDesc>],
        by: RoleId,
        m: &Members,
        grants: &mut RoleGrants,
    ) -> Result<()> {
        let is_18 = self.rights_version().is_18();
        for member in members {
            let is_meant = |g: &RoleGrant| g.to == member.id && (!is_18 || g.membership.by == by);
            if !grants.0.iter().any(is_meant) {
                let (member, role) = (&member.name, &role.name);
                let warning = match is_18 {
                    true => format!(
                        "role \"{member}\" has not been granted membership in role \"{role}\" by role \"{}\"",
                        self.role_name(by)
                    ),
                    false => format!("role \"{member}\" is not a member of role \"{role}\""),
                };
                self.effects.tell(SqlState::WARNING, warning);
            } else if m.options == GrantOptions::default() {
                grants.0.retain(|g| !is_meant(g));
            } else {
                grants
                    .0
                    .iter_mut()
                    .filter(|g| is_meant(g))
                    .for_each(|g| g.membership = m.options.applied_to(g.membership));
            }
        }
        if is_18 && grants.drop_dependents(m.cascade).is_err() {
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist")
                .with_hint("Use CASCADE to revoke them too."));
        }
        Ok(())
    }

    fn role_name(&self, id: RoleId) -> String {
        self.ctx.snapshot.roles().get(id).map_or_else(|| id.0.to_string(), |role| role.name.clone())
    }

    fn check_member(&self, role: &RoleDesc, member: &RoleDesc) -> Result<()> {
        let state = if self.rights_version().is_18() {
            SqlState::FEATURE_NOT_SUPPORTED
        } else {
            SqlState::INTERNAL_ERROR
        };
        if role.id == DATABASE_OWNER {
            return Err(SqlError::new(state, format!("role \"{}\" cannot have explicit members", role.name)));
        }
        if member.id == DATABASE_OWNER {
            return Err(SqlError::new(
                state,
                format!("role \"{}\" cannot be a member of any role", member.name),
            ));
        }
        refuse_predefined(member)?;
        if self.ctx.snapshot.roles().closure(role.id, false).contains(&member.id) {
            return Err(circle(role, member));
        }
        Ok(())
    }

    /// The memberships of CREATE ROLE: `IN ROLE`, the creator's, `ROLE` and `ADMIN`.
    pub(super) fn first_memberships(
        &mut self,
        role: &RoleDesc,
        of: &[RoleName],
        (members, admins): (&[RoleName], &[RoleName]),
        edited: &mut Edited,
    ) -> Result<()> {
        let (who, snapshot) = (self.resolver.authority(), self.ctx.snapshot);
        let own = [Arc::new(role.clone())];
        let resolved = |names: &[RoleName]| -> Result<Vec<Arc<RoleDesc>>> {
            let one = |name: &RoleName| match self.role_word(name) == role.name {
                true => Err(circle(role, role)),
                false => self.role(name),
            };
            names.iter().map(one).collect()
        };
        let (of, members, admins) = (resolved(of)?, resolved(members)?, resolved(admins)?);
        for of in &of {
            self.check_admits(of, "grant")?;
            let (by, mut grants) = (self.grantor(of, None, false)?, RoleGrants::default());
            self.grant_role(of, &own, by, GrantOptions::default(), &mut grants)?;
            edited.store(snapshot.roles(), &own, &RoleGrants::default(), &grants);
            let above = snapshot.roles().closure(of.id, false);
            if let Some(member) = members.iter().chain(&admins).find(|member| above.contains(&member.id)) {
                return Err(circle(role, member));
            }
        }
        let is_18 = self.rights_version().is_18();
        let by = if is_18 && who.is_superuser() { RoleId::ROOT } else { who.role };
        let options = |admin, inherits, may_set| GrantOptions { admin, inherits, may_set };
        let (mut grants, creator) = (RoleGrants::default(), [self.role(&RoleName::Current)?]);
        // Since PostgreSQL 16 the creator needs the ADMIN option to change its role again.
        if is_18 && !who.is_superuser() {
            self.grant_role(
                role,
                &creator,
                RoleId::ROOT,
                options(Some(true), Some(false), Some(false)),
                &mut grants,
            )?;
            let SelfGrant { inherits, may_set } = self.ctx.self_grant;
            if inherits || may_set {
                self.grant_role(
                    role,
                    &creator,
                    by,
                    options(None, Some(inherits), Some(may_set)),
                    &mut grants,
                )?;
            }
        }
        self.grant_role(role, &members, by, GrantOptions::default(), &mut grants)?;
        if !admins.is_empty() {
            self.grant_role(role, &admins, by, options(Some(true), None, None), &mut grants)?;
        }
        let named: Vec<Arc<RoleDesc>> = members.into_iter().chain(admins).chain(creator).collect();
        edited.store(snapshot.roles(), &named, &RoleGrants::default(), &grants);
        Ok(())
    }

    /// The roles in which `by` has granted memberships that depend on it, as they do since PostgreSQL 16.
    fn granted_in(&self, by: &[RoleId]) -> BTreeSet<RoleId> {
        let memberships = self.ctx.snapshot.roles().iter().flat_map(|member| &member.memberships);
        let depends =
            |m: &&Membership| self.rights_version().is_18() && m.by != RoleId::ROOT && by.contains(&m.by);
        memberships.filter(depends).map(|m| m.of).collect()
    }

    /// The memberships that keep a role from being dropped together with `gone`, as messages tell them.
    pub(super) fn granted_memberships(&self, by: &RoleDesc, gone: &[Arc<RoleDesc>]) -> Vec<String> {
        let stays = |id: RoleId| gone.iter().all(|role| role.id != id);
        let granted =
            self.granted_in(&[by.id]).into_iter().filter(|of| stays(*of)).flat_map(|of| self.grants_in(of).0);
        let described = |g: RoleGrant| {
            let (member, role) = (self.role_name(g.to), self.role_name(g.membership.of));
            format!("privileges for membership of role {member} in role {role}")
        };
        granted.filter(|g| g.membership.by == by.id && stays(g.to)).map(described).collect()
    }

    /// Revokes the memberships that these roles have granted, for DROP OWNED.
    pub(super) fn without_grants_by(&self, by: &[RoleId]) -> Vec<RoleChange> {
        let mut edited = Edited::default();
        for of in self.granted_in(by) {
            let before = self.grants_in(of);
            let is_kept = |g: &RoleGrant| g.membership.by == RoleId::ROOT || !by.contains(&g.membership.by);
            let after = RoleGrants(before.0.iter().copied().filter(is_kept).collect());
            edited.store(self.ctx.snapshot.roles(), &[], &before, &after);
        }
        edited.changes().collect()
    }
}
