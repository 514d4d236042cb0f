//! MAINTAIN in access lists.
//!
//! Stored lists may be older than this privilege, and must mean the same under each version. So an owner's own entry
//! with all other privileges on a table implies MAINTAIN, unless it has the mark [`REVOKED`]. All other entries state it.

use meridian_datum::PostgresVersion;

use super::{AccessList, Grant, Privileges, Securable};
use crate::role::RoleId;

/// The owner has given MAINTAIN up. This bit is no privilege, and has no letter.
const REVOKED: Privileges = Privileges(1 << 13);

const OTHERS: Privileges = Securable::Table.all_in(PostgresVersion::V15);

impl Grant {
    fn is_of_all_others(&self, owner: RoleId) -> bool {
        self.to == owner && self.by == owner && self.privileges.has(OTHERS)
    }

    pub(super) fn implies_maintain(&self, owner: RoleId) -> bool {
        self.is_of_all_others(owner) && !self.privileges.has(REVOKED)
    }
}

impl AccessList {
    fn mapped(&self, privileges: impl Fn(&Grant) -> Privileges) -> AccessList {
        let entry = |e: &Grant| Grant { privileges: privileges(e), ..*e };
        AccessList(self.0.iter().map(entry).filter(|e| !e.privileges.is_empty()).collect())
    }

    /// A stored list as a version shows it. That of 18 states every privilege.
    #[must_use]
    pub fn shown(&self, owner: RoleId, version: PostgresVersion) -> AccessList {
        self.mapped(|e| match version {
            PostgresVersion::V15 => e.privileges.without(REVOKED.and(Privileges::MAINTAIN)),
            PostgresVersion::V18 if e.implies_maintain(owner) => e.privileges.and(Privileges::MAINTAIN),
            PostgresVersion::V18 => e.privileges.without(REVOKED),
        })
    }

    /// The stored form of a list that states every privilege.
    #[must_use]
    pub fn stored(&self, owner: RoleId) -> AccessList {
        self.mapped(|e| match e.is_of_all_others(owner) {
            true if e.options.has(Privileges::MAINTAIN) => e.privileges,
            true if e.privileges.has(Privileges::MAINTAIN) => e.privileges.without(Privileges::MAINTAIN),
            true => e.privileges.and(REVOKED),
            false => e.privileges,
        })
    }

    /// `true` if the stored list has something that a release without MAINTAIN does not know.
    pub(crate) fn mentions_maintain(&self) -> bool {
        self.0.iter().any(|e| !e.privileges.common(REVOKED.and(Privileges::MAINTAIN)).is_empty())
    }

    /// `true` if MAINTAIN is granted to another role than its grantor. Owners need no privilege to maintain their tables.
    pub(crate) fn grants_maintain(&self) -> bool {
        self.0.iter().any(|e| e.to != e.by && e.privileges.has(Privileges::MAINTAIN))
    }
}
