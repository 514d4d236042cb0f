//! Statements about large objects. The objects are rows, so the executor finds them and checks the rights.

use meridian_catalog::{GrantChange, Privileges, RoleId, Securable};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_introspection::CatalogFunction;

use super::Binder;
use crate::expr::Expr;
use crate::needs::Need;
use crate::parse::{GrantSyntax, LargeObjectSyntax, RoleName};
use crate::session::{LargeObjectChange, SessionStatement};

impl Binder<'_> {
    pub(super) fn alter_large_objects(
        &self,
        oids: &[u32],
        syntax: &LargeObjectSyntax,
    ) -> Result<SessionStatement> {
        let (change, tag) = match syntax {
            LargeObjectSyntax::Owner(to) => {
                (LargeObjectChange::Owner(self.existing_role(to)?), "ALTER LARGE OBJECT")
            }
            LargeObjectSyntax::Comment(text) => (LargeObjectChange::Comment(text.clone()), "COMMENT"),
            LargeObjectSyntax::Grant(g) => {
                (LargeObjectChange::Grant(self.grant_changes(g)?), if g.revoke { "REVOKE" } else { "GRANT" })
            }
        };
        Ok(SessionStatement::LargeObjects { oids: oids.to_vec(), change, tag })
    }

    fn existing_role(&self, name: &RoleName) -> Result<String> {
        match name {
            RoleName::Current => Ok(self.ctx.user.to_owned()),
            RoleName::Session => Ok((**self.ctx.session_user).to_owned()),
            RoleName::Named(name, _)
                if name == self.ctx.user || self.ctx.snapshot.roles().named(name).is_some() =>
            {
                Ok(name.clone())
            }
            RoleName::Named(name, _) => {
                Err(SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist")))
            }
        }
    }

    fn grant_changes(&self, g: &GrantSyntax) -> Result<Vec<GrantChange>> {
        let invalid = |message: String| SqlError::new(SqlState::INVALID_GRANT_OPERATION, message);
        if let Some(by) = &g.by
            && self.existing_role(by)? != self.ctx.user
        {
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "grantor must be current user"));
        }
        let (all, mut privileges) = (Securable::LargeObject.all(), Privileges::NONE);
        for p in &g.privileges {
            let named = p.name.as_deref().map_or(Some(all), Privileges::named);
            let Some(named) = named.filter(|named| all.has(*named) && p.columns.is_empty()) else {
                let name = p.name.as_deref().unwrap_or("all").to_ascii_uppercase();
                return Err(invalid(format!("invalid privilege type {name} for large object")));
            };
            privileges = privileges.and(named);
        }
        let (roles, mut changes) = (self.ctx.snapshot.roles(), Vec::new());
        for name in &g.to {
            let to = match name {
                Some(name) => roles.id_of(&self.existing_role(name)?),
                None if g.options && !g.revoke => {
                    return Err(invalid("grant options can only be granted to roles".into()));
                }
                None => RoleId::PUBLIC,
            };
            let by = roles.id_of(self.ctx.user);
            changes.push(GrantChange {
                to,
                by,
                privileges,
                revoke: g.revoke,
                options: g.options,
                cascade: g.cascade,
            });
        }
        Ok(changes)
    }

    /// Notes that a call reads or writes large objects, as a routine might. Returns the function that answers it.
    pub(super) fn on_large_objects(&mut self, function: CatalogFunction, args: &[Expr]) -> CatalogFunction {
        let class = || args.get(1).and_then(Expr::as_const).and_then(Datum::expect_str);
        let is_comment = function == CatalogFunction::ObjectDescription && class() == Some("pg_largeobject");
        let function = if is_comment { CatalogFunction::LoDescription } else { function };
        self.effects.calls_routine |= function.is_about_large_objects();
        self.effects.needs.extend(function.is_about_large_objects().then_some(Need::Lookup));
        self.effects.calls_volatile |= function.writes_large_objects();
        function
    }
}
