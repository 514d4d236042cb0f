//! Access lists: how GRANT and REVOKE change them, and how catalogs print them.

use std::collections::BTreeSet;

use meridian_datum::{PostgresVersion, SqlError, SqlState};

use super::{NAMES, Privileges, Securable};
use crate::role::{RoleId, Roles};

/// An entry of an access list.
///
/// Invariant: `options` is a part of `privileges`, and these are not empty.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    /// Who may do something; [`RoleId::PUBLIC`] for everybody.
    pub to: RoleId,
    /// Who has granted it.
    pub by: RoleId,
    /// What.
    pub privileges: Privileges,
    /// What of it may be passed on (`WITH GRANT OPTION`).
    pub options: Privileges,
}

/// Who may do what with an object, in the order in which it was granted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AccessList(pub Vec<Grant>);

/// What GRANT or REVOKE does to the list of one object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GrantChange {
    /// Whose privileges change.
    pub to: RoleId,
    /// As whom they are granted or revoked.
    pub by: RoleId,
    /// Which.
    pub privileges: Privileges,
    /// REVOKE.
    pub revoke: bool,
    /// `WITH GRANT OPTION`, `GRANT OPTION FOR`.
    pub options: bool,
    /// CASCADE: what was passed on goes with it.
    pub cascade: bool,
}

/// What was passed on would be left without the privilege that it came from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HasDependents;

impl Securable {
    /// The list of an object that has none of its own.
    pub fn default_list(self, owner: RoleId) -> AccessList {
        let entry = |to, privileges| Grant { to, by: owner, privileges, options: Privileges::NONE };
        let of_owner =
            if self == Securable::Column { Privileges::NONE } else { self.all_in(PostgresVersion::V15) };
        let entries = [entry(RoleId::PUBLIC, self.of_public()), entry(owner, of_owner)];
        AccessList(entries.into_iter().filter(|e| !e.privileges.is_empty()).collect())
    }
}

impl AccessList {
    /// What roles may do together, everybody's rights included.
    pub fn allows(&self, roles: &BTreeSet<RoleId>) -> Privileges {
        let entries = self.0.iter().filter(|e| e.to == RoleId::PUBLIC || roles.contains(&e.to));
        entries.fold(Privileges::NONE, |all, e| all.and(e.privileges))
    }

    /// What a role may pass on by its own entries.
    pub fn options_of(&self, roles: &BTreeSet<RoleId>) -> Privileges {
        let entries = self.0.iter().filter(|e| roles.contains(&e.to));
        entries.fold(Privileges::NONE, |all, e| all.and(e.options))
    }

    /// Applies a change. The owner may always grant everything.
    ///
    /// # Errors
    /// A REVOKE without CASCADE would leave what was passed on without its source.
    pub fn change(
        &mut self,
        change: &GrantChange,
        owner: RoleId,
        roles: &Roles,
    ) -> Result<(), HasDependents> {
        let GrantChange { to, by, privileges, revoke, options, cascade } = *change;
        let at = self.0.iter().position(|e| e.to == to && e.by == by);
        if !revoke {
            let options = if options { privileges } else { Privileges::NONE };
            match at {
                Some(at) => {
                    let entry = &mut self.0[at];
                    entry.privileges = entry.privileges.and(privileges);
                    entry.options = entry.options.and(options);
                }
                None if privileges.is_empty() => {}
                None => self.0.push(Grant { to, by, privileges, options }),
            }
            return Ok(());
        }
        let Some(at) = at else { return Ok(()) };
        let entry = &mut self.0[at];
        let lost = entry.options.common(privileges);
        entry.options = entry.options.without(privileges);
        if !options {
            entry.privileges = entry.privileges.without(privileges);
        }
        if entry.privileges.is_empty() {
            self.0.remove(at);
        }
        self.follow(to, lost, owner, roles, cascade)
    }

    /// Refuses a grant option for a role from which the grantor has its own. Such options would found each other, and no
    /// REVOKE by the owner would end them.
    ///
    /// # Errors
    /// 0LP01.
    pub fn refuse_circle(&self, change: &GrantChange, owner: RoleId) -> meridian_datum::Result<()> {
        let GrantChange { to, by, privileges, revoke, options, .. } = *change;
        if revoke || !options || by == owner || privileges.is_empty() {
            return Ok(());
        }
        let mut rest = self.clone();
        if to != owner {
            rest.revoke_entries(|e| e.to == to, owner);
        }
        let held = |list: &AccessList| list.options_of(&BTreeSet::from([by])).common(privileges);
        if to != by && held(&rest) == held(self) {
            return Ok(());
        }
        let message = "grant options cannot be granted back to your own grantor";
        Err(SqlError::new(SqlState::INVALID_GRANT_OPERATION, message))
    }

    /// Revokes all that a role has and has granted, and all that others have passed on from that. The owner's grants stay.
    pub fn revoke_all_of(&mut self, role: RoleId, owner: RoleId) {
        if role != owner {
            self.revoke_entries(|e| e.to == role || e.by == role, owner);
        }
    }

    /// Revokes the chosen entries with CASCADE. Options that come through memberships do not stop it.
    fn revoke_entries(&mut self, is_chosen: impl Fn(&Grant) -> bool, owner: RoleId) {
        let roles = Roles::default();
        while let Some(at) = self.0.iter().position(&is_chosen) {
            let entry = self.0.remove(at);
            self.follow(entry.to, entry.options, owner, &roles, true).expect("CASCADE leaves no dependents");
        }
    }

    /// Revokes what a role has passed on by virtue of options that it has lost.
    fn follow(
        &mut self,
        by: RoleId,
        lost: Privileges,
        owner: RoleId,
        roles: &Roles,
        cascade: bool,
    ) -> Result<(), HasDependents> {
        if by == owner || lost.is_empty() {
            return Ok(());
        }
        // The same option may have come from somebody else.
        let mut lost = lost.without(self.options_of(&BTreeSet::from([by])));
        let inherited = roles.closure(by, true);
        if inherited.len() > 1 {
            // It may also inherit the option, unless that role has the option from it.
            let mut rest = self.clone();
            rest.revoke_entries(|e| e.by == by, owner);
            lost = lost.without(rest.options_of(&inherited));
        }
        while let Some(entry) =
            self.0.iter().copied().find(|e| e.by == by && !e.privileges.common(lost).is_empty())
        {
            if !cascade {
                return Err(HasDependents);
            }
            let privileges = entry.privileges.common(lost);
            let change =
                GrantChange { to: entry.to, by, privileges, revoke: true, options: false, cascade: true };
            self.change(&change, owner, roles)?;
        }
        Ok(())
    }

    /// The list when the object has another owner, who takes the old one's place in it.
    pub fn of_new_owner(&self, old: RoleId, new: RoleId) -> AccessList {
        let replaced = |id: RoleId| if id == old { new } else { id };
        let mut list: Vec<Grant> = Vec::with_capacity(self.0.len());
        for entry in &self.0 {
            let entry = Grant { to: replaced(entry.to), by: replaced(entry.by), ..*entry };
            match list.iter_mut().find(|known| known.to == entry.to && known.by == entry.by) {
                Some(known) => {
                    known.privileges = known.privileges.and(entry.privileges);
                    known.options = known.options.and(entry.options);
                }
                None => list.push(entry),
            }
        }
        AccessList(list)
    }

    /// Takes a role out of it, with all that it was granted and all that it has granted.
    pub fn forget(&mut self, role: RoleId) {
        self.0.retain(|e| e.to != role && e.by != role);
    }

    /// Whether a role is mentioned.
    pub fn mentions(&self, role: RoleId) -> bool {
        self.0.iter().any(|e| e.to == role || e.by == role)
    }

    /// Its entries as `aclitem` prints them: `ann=r*w/root`.
    pub fn texts(&self, roles: &Roles) -> Vec<String> {
        let name = |id: RoleId| match roles.get(id) {
            _ if id == RoleId::PUBLIC => String::new(),
            Some(role) => item_name(&role.name),
            None => id.0.to_string(),
        };
        let letters = |e: &Grant| {
            let mut text = String::new();
            for one in e.privileges.each() {
                text.push(NAMES[one.0.trailing_zeros() as usize].1);
                if e.options.has(one) {
                    text.push('*');
                }
            }
            text
        };
        self.0.iter().map(|e| format!("{}={}/{}", name(e.to), letters(e), name(e.by))).collect()
    }
}

/// A role's name in an `aclitem`.
fn item_name(name: &str) -> String {
    let is_plain = name.chars().all(|c| c.is_alphanumeric() || c == '_');
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

/// Reads an `aclitem` back into grantor, grantee, privilege and whether it may be passed on: `aclexplode`.
pub fn explode(item: &str, roles: &Roles) -> Vec<(RoleId, RoleId, &'static str, bool)> {
    let unquoted = |name: &str| match name.strip_prefix('"').and_then(|n| n.strip_suffix('"')) {
        Some(inner) => inner.replace("\"\"", "\""),
        None => name.to_owned(),
    };
    let id = |name: &str| match unquoted(name) {
        name if name.is_empty() => RoleId::PUBLIC,
        name => roles.named(&name).map_or_else(|| RoleId(name.parse().unwrap_or(0)), |role| role.id),
    };
    // A quoted name may have either sign in it. The grantee's ends where the quotes are balanced.
    let is_unquoted = |at: &usize| item[..*at].bytes().filter(|b| *b == b'"').count().is_multiple_of(2);
    let Some(at) = item.match_indices('=').map(|(at, _)| at).find(is_unquoted) else { return Vec::new() };
    let Some((letters, by)) = item[at + 1..].split_once('/') else { return Vec::new() };
    let to = &item[..at];
    let mut found: Vec<(RoleId, RoleId, &'static str, bool)> = Vec::new();
    for letter in letters.chars() {
        match letter {
            '*' => found.last_mut().into_iter().for_each(|(.., option)| *option = true),
            letter => {
                let known = NAMES.iter().find(|(_, l)| *l == letter);
                found.extend(known.map(|(name, _)| (id(by), id(to), *name, false)));
            }
        }
    }
    found
}
