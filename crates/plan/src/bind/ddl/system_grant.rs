//! GRANT and REVOKE on the system schemas and their tables, whose access lists are fixed.
//!
//! Scripts grant on each schema that is listed. So a GRANT is skipped, with a warning if it asks for more than the roles
//! have. A REVOKE that would have to take something away is refused, because its author relies on it.

use meridian_catalog::{Privileges, Readers, Relation, RoleId, Securable};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use super::grant::known;
use crate::bind::resolver::is_system_schema;
use crate::parse::{GrantSyntax, Subject};

impl DdlBinder<'_> {
    /// Handles the statement's part about one object if that is a system schema or table, and returns whether it is.
    pub(super) fn grant_on_system(
        &mut self,
        g: &GrantSyntax,
        kind: &str,
        of: &Subject,
        to: &[RoleId],
    ) -> Result<bool> {
        let name = of.name.last();
        if kind == "SCHEMA" && is_system_schema(name) {
            self.skip_grant(g, to, (Securable::Schema, name), Privileges::USAGE)?;
            return Ok(true);
        }
        if kind != "TABLE" {
            return Ok(false);
        }
        let Some(Relation::Virtual(table)) = self.resolver.find_relation(&of.name.parts)? else {
            return Ok(false);
        };
        let of_public = if table.readers == Readers::All { Privileges::SELECT } else { Privileges::NONE };
        self.skip_grant(g, to, (Securable::Table, name), of_public)?;
        Ok(true)
    }

    /// `ON ALL ... IN SCHEMA`
    pub(super) fn grant_in_system_schema(
        &mut self,
        g: &GrantSyntax,
        kind: &str,
        schema: &str,
        to: &[RoleId],
    ) -> Result<()> {
        match kind {
            "TABLE" => self.skip_grant(g, to, (Securable::Table, schema), Privileges::SELECT),
            "FUNCTION" | "ROUTINE" => {
                self.skip_grant(g, to, (Securable::Function, schema), Privileges::EXECUTE)
            }
            // There are no sequences and no procedures.
            _ => Ok(()),
        }
    }

    fn skip_grant(
        &mut self,
        g: &GrantSyntax,
        to: &[RoleId],
        (kind, name): (Securable, &str),
        of_public: Privileges,
    ) -> Result<()> {
        let mut named = Privileges::NONE;
        for privilege in &g.privileges {
            named = named.and(known(privilege, kind.all(), kind.word())?);
        }
        if g.revoke {
            if to.contains(&RoleId::PUBLIC) && !g.options && !named.common(of_public).is_empty() {
                return Err(SqlError::unsupported(format!("REVOKE from PUBLIC on the system's \"{name}\"")));
            }
        } else if of_public.has(named) && !g.options {
            self.effects.notices.push(format!("the privileges on \"{name}\" are fixed, skipping"));
        } else {
            let message = format!("no privileges were granted for \"{name}\"");
            self.effects.tell(SqlState::PRIVILEGE_NOT_GRANTED, message);
        }
        Ok(())
    }
}
