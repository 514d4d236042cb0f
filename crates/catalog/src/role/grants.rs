//! The memberships in one role as PostgreSQL has them since 16: each rests on the ADMIN option of its grantor, and a member
//! may have one from each grantor.

use std::collections::BTreeSet;

use super::{Membership, RoleId, Roles};
use crate::privilege::HasDependents;

/// The options that GRANT or REVOKE of a role names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GrantOptions {
    /// `ADMIN`
    pub admin: Option<bool>,
    /// `INHERIT`
    pub inherits: Option<bool>,
    /// `SET`
    pub may_set: Option<bool>,
}

impl GrantOptions {
    /// A membership with the options that are named changed.
    #[must_use]
    pub fn applied_to(self, membership: Membership) -> Membership {
        Membership {
            admin: self.admin.unwrap_or(membership.admin),
            inherits: self.inherits.or(membership.inherits),
            may_set: self.may_set.unwrap_or(membership.may_set),
            ..membership
        }
    }
}

/// A membership with its member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RoleGrant {
    /// The member.
    pub to: RoleId,
    /// The membership.
    pub membership: Membership,
}

/// All memberships in one role.
///
/// Invariant: a member has at most one from each grantor.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RoleGrants(pub Vec<RoleGrant>);

impl Roles {
    /// The memberships in a role, with the grantors that they were stored with.
    pub fn stored_grants_of(&self, role: RoleId) -> RoleGrants {
        let mut all = Vec::new();
        for member in self.iter() {
            let own = member.memberships.iter().filter(|m| m.of == role);
            all.extend(own.map(|membership| RoleGrant { to: member.id, membership: *membership }));
        }
        RoleGrants(all)
    }

    /// The memberships in a role. Under version 15 a grantor needs no ADMIN option that leads back to `root`. Such a
    /// membership counts as given by `root`, so that a dump can grant it again.
    pub fn grants_of(&self, role: RoleId) -> RoleGrants {
        let mut grants = self.stored_grants_of(role);
        loop {
            let grantors = grants.grantors();
            let is_admin = |id: RoleId| grants.0.iter().any(|g| g.to == id && g.membership.admin);
            let unfounded = (0..grants.0.len()).filter(|at| !grantors.contains(&grants.0[*at].membership.by));
            // A grantor that is an administrator may get its foundation from another membership, so it comes last.
            let Some(at) = unfounded.min_by_key(|at| is_admin(grants.0[*at].membership.by)) else {
                return grants;
            };
            let RoleGrant { to, membership } = grants.0.remove(at);
            match grants.find(to, RoleId::ROOT) {
                Some(known) => grants.0[known].membership.admin |= membership.admin,
                None => grants
                    .0
                    .insert(at, RoleGrant { to, membership: Membership { by: RoleId::ROOT, ..membership } }),
            }
        }
    }
}

impl RoleGrants {
    /// The place of a member's membership from a grantor.
    pub fn find(&self, to: RoleId, by: RoleId) -> Option<usize> {
        self.0.iter().position(|g| g.to == to && g.membership.by == by)
    }

    /// `root`, and the members whose ADMIN option leads back to it.
    fn grantors(&self) -> BTreeSet<RoleId> {
        let (mut found, mut next) = (BTreeSet::from([RoleId::ROOT]), vec![RoleId::ROOT]);
        while let Some(by) = next.pop() {
            let given = self.0.iter().filter(|g| g.membership.by == by && g.membership.admin);
            next.extend(given.map(|g| g.to).filter(|to| found.insert(*to)));
        }
        found
    }

    /// `true` if `by` has its ADMIN option only through one of `members`.
    pub fn depends_on(&self, by: RoleId, members: &[RoleId]) -> bool {
        let others = RoleGrants(self.0.iter().copied().filter(|g| !members.contains(&g.to)).collect());
        by != RoleId::ROOT && (members.contains(&RoleId::ROOT) || !others.grantors().contains(&by))
    }

    /// Removes the memberships whose grantors have lost their ADMIN option.
    ///
    /// # Errors
    /// There are some, and `cascade` is not set.
    pub fn drop_dependents(&mut self, cascade: bool) -> Result<(), HasDependents> {
        let (grantors, before) = (self.grantors(), self.0.len());
        self.0.retain(|g| grantors.contains(&g.membership.by));
        if cascade || self.0.len() == before { Ok(()) } else { Err(HasDependents) }
    }
}
