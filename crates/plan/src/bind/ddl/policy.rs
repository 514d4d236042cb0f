//! CREATE, ALTER and DROP POLICY.

use meridian_catalog::{PolicyCommand, PolicyDesc, RoleId, RowSecurity, Sql, TableRef, must_be_owner};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use crate::bind::expr::{Clause, Cx};
use crate::bind::policy::policy_error;
use crate::bind::scope::Scope;
use crate::ddl::Ddl;
use crate::expr::Expr;
use crate::parse::{PolicyAction, PolicyRest, PolicySyntax};

impl DdlBinder<'_> {
    pub(super) fn policy_statement(&mut self, s: &PolicySyntax) -> Result<Ddl> {
        let table = match self.resolver.stored_table(&s.table.parts, s.table.position) {
            Err(e)
                if matches!(
                    s.action,
                    PolicyAction::Drop { if_exists: true, .. } | PolicyAction::Switch { if_exists: true, .. }
                ) && super::drop::is_missing(&e) =>
            {
                self.effects.notices.push(format!("{}, skipping", e.message));
                return Ok(Ddl::Nothing);
            }
            found => found?,
        };
        if !self.resolver.authority().is(&table.owner) {
            return Err(must_be_owner("table", &table.name));
        }
        let mut security = table.notes.security.clone();
        let find = |security: &RowSecurity, name: &str| {
            let at = security.policies.iter().position(|p| p.name == name);
            at.ok_or_else(|| policy_error(SqlState::UNDEFINED_OBJECT, name, &table.name, "does not exist"))
        };
        let is_free = |security: &RowSecurity, name: &str| match find(security, name) {
            Ok(_) => Err(policy_error(SqlState::DUPLICATE_OBJECT, name, &table.name, "already exists")),
            Err(_) => Ok(()),
        };
        match &s.action {
            PolicyAction::Switch { enabled, forced, .. } => {
                security.enabled = enabled.unwrap_or(security.enabled);
                security.forced = forced.unwrap_or(security.forced);
            }
            PolicyAction::Create { name, permissive, command, rest } => {
                let refused = match command {
                    PolicyCommand::Insert if rest.using.is_some() => {
                        Some("only WITH CHECK expression allowed for INSERT")
                    }
                    PolicyCommand::Select | PolicyCommand::Delete if rest.check.is_some() => {
                        Some("WITH CHECK cannot be applied to SELECT or DELETE")
                    }
                    _ => None,
                };
                if let Some(message) = refused {
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
                is_free(&security, name)?;
                let mut policy = PolicyDesc {
                    oid: 0,
                    name: name.clone(),
                    command: *command,
                    permissive: *permissive,
                    roles: vec![RoleId::PUBLIC],
                    using: None,
                    check: None,
                };
                self.fill(&mut policy, rest, &table)?;
                security.policies.push(policy);
                security.policies.sort_by(|a, b| a.name.cmp(&b.name));
            }
            PolicyAction::Alter { name, rest } => {
                let at = find(&security, name)?;
                let refused = match security.policies[at].command {
                    PolicyCommand::Insert if rest.using.is_some() => {
                        Some("only WITH CHECK expression allowed for INSERT")
                    }
                    PolicyCommand::Select | PolicyCommand::Delete if rest.check.is_some() => {
                        Some("only USING expression allowed for SELECT, DELETE")
                    }
                    _ => None,
                };
                if let Some(message) = refused {
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
                self.fill(&mut security.policies[at], rest, &table)?;
            }
            PolicyAction::Rename { name, to } => {
                let at = find(&security, name)?;
                is_free(&security, to)?;
                security.policies[at].name.clone_from(to);
                security.policies.sort_by(|a, b| a.name.cmp(&b.name));
            }
            PolicyAction::Drop { name, if_exists } => match find(&security, name) {
                Ok(at) => drop(security.policies.remove(at)),
                Err(_) if *if_exists => {
                    let message =
                        format!("policy \"{name}\" for relation \"{}\" does not exist, skipping", table.name);
                    self.effects.notices.push(message);
                    return Ok(Ddl::Nothing);
                }
                Err(e) => return Err(e),
            },
        }
        Ok(Ddl::Secure { table: table.id.into(), security })
    }

    fn fill(&mut self, policy: &mut PolicyDesc, rest: &PolicyRest, table: &TableRef) -> Result<()> {
        if let Some(roles) = &rest.roles {
            policy.roles = Vec::with_capacity(roles.len());
            for role in roles {
                policy.roles.push(match role {
                    None => RoleId::PUBLIC,
                    Some(name) => self.role(name)?.id,
                });
            }
        }
        if let Some(using) = &rest.using {
            policy.using = Some(self.policy_text(using, table)?);
        }
        if let Some(check) = &rest.check {
            policy.check = Some(self.policy_text(check, table)?);
        }
        Ok(())
    }

    fn policy_text(&mut self, e: &ast::Expr, table: &TableRef) -> Result<Sql> {
        Ok(self.condition_to_keep(e, table, Clause::Policy)?.0)
    }

    /// The text that the catalog keeps of a condition on a table's rows, once that is known to be one, and the condition.
    pub(super) fn condition_to_keep(
        &mut self,
        e: &ast::Expr,
        table: &TableRef,
        clause: Clause,
    ) -> Result<(Sql, Expr)> {
        let cols = self.draft.new_cols(table.columns.len());
        let row = self.with_binder(|b| b.target_scope(table, None, &cols));
        let e = &crate::bind::stars::with_marked_rows(e);
        let scope = Scope { from: row.clone(), ..Scope::default() };
        let (bound, findings) = self.with_findings(|b| {
            let bound = b.defining().condition(e, &mut Cx::new(&scope, clause))?;
            b.note_tree(&bound, &|col| cols.iter().position(|own| *own == col));
            Ok(bound)
        })?;
        let sql = self.with_binder(|b| {
            b.text_over_row((e, &meridian_datum::DataType::Bool), &findings, table.id.into(), &row.tables[0])
        })?;
        self.params.refuse_any()?;
        // It has to read back before anything depends on it.
        findings.check_read_back(&*self.with_binder(|b| b.kept_findings(&sql, table))?)?;
        Ok((sql, bound))
    }
}
