//! Row-level security: policies as they are made, and as they are applied to the tables of a statement.
//!
//! ```text
//!   rows of a table --policies--> rows that the role sees --Guard--> what the statement asks of them
//! ```
//! A condition of the statement may be looked at before the policies' (to use an index, say) only where it can tell nobody of a
//! row that they hide: comparisons can't, but whatever has errors of its own can ([`Rel::Guard`]).

use meridian_catalog::{
    Authority, Part, PolicyCommand, PolicyDesc, RoleId, RowSecurity, Sql, TableRef, must_be_owner,
};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use sqlparser::ast;

use super::expr::{Clause, Cx, conjunction, disjunction};
use super::from::conjuncts;
use super::scope::Scope;
use super::{At, Binder};
use crate::ddl::Ddl;
use crate::expr::Expr;
use crate::logical::{ColId, Rel};
use crate::modify::POLICY_CHECK;
use crate::parse::{PolicyAction, PolicyRest, PolicySyntax};

fn policy_error(state: SqlState, name: &str, table: &str, what: &str) -> SqlError {
    SqlError::new(state, format!("policy \"{name}\" for table \"{table}\" {what}"))
}

impl Binder<'_> {
    pub(super) fn policy_statement(&mut self, s: &PolicySyntax) -> Result<Ddl> {
        let table = match self.stored_table(&s.table.parts, s.table.position) {
            Err(e)
                if matches!(s.action, PolicyAction::Drop { if_exists: true, .. })
                    && super::drop::is_missing(&e) =>
            {
                self.notices.push(format!("{}, skipping", e.message));
                return Ok(Ddl::Nothing);
            }
            found => found?,
        };
        if !self.authority().is(&table.owner) {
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
            PolicyAction::Enable(enabled) => security.enabled = *enabled,
            PolicyAction::Force(forced) => security.forced = *forced,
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
                    self.notices.push(message);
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
        let cols = self.new_cols(table.columns.len());
        let row = self.target_scope(table, None, &cols);
        self.only_defines = true;
        let e = &super::pinned::with_marked_rows(e);
        let outer = self.findings.replace(Box::default());
        let scope = Scope { from: row.clone(), ..Scope::default() };
        let bound = self.condition(e, &mut Cx::new(&scope, clause));
        let findings = std::mem::replace(&mut self.findings, outer).expect("put there above");
        let bound = bound?;
        let sql = self.condition_text(e, &findings, table.id.into(), &row.tables[0])?;
        // It has to read back before anything depends on it.
        self.kept_condition(&sql, table, &cols).map_err(SqlError::without_position)?;
        Ok((sql, bound))
    }

    /// A stored condition over a row of its table.
    pub(super) fn kept_condition(&mut self, sql: &Sql, table: &TableRef, cols: &[ColId]) -> Result<Expr> {
        // Within the text the table is called by its mark.
        let own = sql.refs.iter().position(|r| *r == (table.id.into(), Part::Whole));
        let scope = Scope {
            from: self.target_scope(table, own.map(|number| format!("\0 {number}")), cols),
            ..Scope::default()
        };
        self.within_expression(sql, |b, e| b.condition(e, &mut Cx::new(&scope, Clause::Policy)))
    }

    /// The role whose policies count: the owner's within a view.
    fn policed(&self, table: &TableRef) -> Result<Option<Authority>> {
        if !table.notes.security.enabled {
            return Ok(None);
        }
        let role = self.acting_as.as_deref().unwrap_or(self.ctx.user);
        let who = Authority::of(self.ctx.snapshot, role, self.ctx.database, true);
        if !who.is_policed_in(table) {
            return Ok(None);
        }
        if !self.ctx.row_security {
            let message =
                format!("query would be affected by row-level security policy for table \"{}\"", table.name);
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        Ok(Some(who))
    }

    /// What the policies for a command say of a row with these identities. `written`: of rows that are written.
    fn policies(
        &mut self,
        table: &TableRef,
        who: &Authority,
        command: PolicyCommand,
        written: bool,
        cols: &[ColId],
    ) -> Result<Expr> {
        let concerns = |p: &&PolicyDesc| {
            let is_about = p.command == PolicyCommand::All || p.command == command;
            is_about && p.roles.iter().any(|role| *role == RoleId::PUBLIC || who.is_member(*role))
        };
        let policies: Vec<PolicyDesc> =
            table.notes.security.policies.iter().filter(concerns).cloned().collect();
        let (mut allowing, mut restricting) = (Vec::new(), Vec::new());
        for policy in policies {
            let condition = match written {
                true => policy.check.as_ref().or(policy.using.as_ref()),
                false => policy.using.as_ref(),
            };
            // A policy without a condition neither allows a row nor refuses one.
            let condition = match condition {
                None => continue,
                Some(sql) => {
                    let snapshot = self.ctx.snapshot;
                    let is_missing = |(id, part): &(meridian_catalog::ObjectId, Part)| match part {
                        Part::Column(column) => snapshot.column_name(*id, *column).is_none(),
                        _ => id.0 > table.id.0 && snapshot.owned(*id).is_none(),
                    };
                    if sql.refs.iter().any(is_missing) {
                        let what = "names what did not exist at the moment that is read";
                        return Err(policy_error(
                            SqlState::INSUFFICIENT_PRIVILEGE,
                            &policy.name,
                            &table.name,
                            what,
                        ));
                    }
                    let id = table.id.into();
                    if self.policing.contains(&id) {
                        let message =
                            format!("infinite recursion detected in policy for relation \"{}\"", table.name);
                        return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
                    }
                    self.policing.push(id);
                    let bound = self.unasked(|b| b.kept_condition(sql, table, cols));
                    self.policing.pop();
                    bound?
                }
            };
            if policy.permissive { allowing.push(condition) } else { restricting.push(condition) }
        }
        if allowing.is_empty() {
            return Ok(Expr::Const(Datum::Bool(false), meridian_datum::DataType::Bool));
        }
        restricting.insert(0, disjunction(allowing));
        Ok(conjunction(restricting))
    }

    /// A table's rows as far as its policies show them for SELECT.
    pub(super) fn guarded(&mut self, table: &TableRef, rel: Rel, cols: &[ColId]) -> Result<Rel> {
        self.guarded_for(table, rel, cols, &[PolicyCommand::Select])
    }

    /// The same for several commands, all of which must show a row.
    pub(super) fn guarded_for(
        &mut self,
        table: &TableRef,
        rel: Rel,
        cols: &[ColId],
        commands: &[PolicyCommand],
    ) -> Result<Rel> {
        let Some(who) = self.policed(table)? else { return Ok(rel) };
        let mut conds = Vec::new();
        for command in commands {
            conds.extend(conjuncts(self.policies(table, &who, *command, false, cols)?));
        }
        Ok(Rel::Guard { input: Box::new(rel.filter(conds)) })
    }

    /// Hides the rows of a table within `rel` that the role may not update, and therefore not lock.
    pub(super) fn guard_locked(&mut self, table: &TableRef, rel: &mut Rel, cols: &[ColId]) -> Result<()> {
        if let (Some(who), Some(col)) = (self.policed(table)?, cols.first()) {
            let mut conds = conjuncts(self.policies(table, &who, PolicyCommand::Update, false, cols)?);
            add_to_guard(rel, *col, &mut conds);
        }
        Ok(())
    }

    /// What the policies for a command ask of a row that MERGE is about to change or remove.
    pub(super) fn merged_rows(
        &mut self,
        table: &TableRef,
        cols: &[ColId],
        command: PolicyCommand,
    ) -> Result<Option<Expr>> {
        match self.policed(table)? {
            Some(who) => self.policies(table, &who, command, false, cols).map(Some),
            None => Ok(None),
        }
    }

    /// What rows must be like that a command writes, as checks. `reads`: the statement also sees them.
    pub(super) fn policy_checks(
        &mut self,
        table: &TableRef,
        cols: &[ColId],
        command: PolicyCommand,
        reads: bool,
    ) -> Result<Vec<(String, Expr)>> {
        let Some(who) = self.policed(table)? else { return Ok(Vec::new()) };
        let mut conditions = vec![self.policies(table, &who, command, true, cols)?];
        if reads {
            conditions.push(self.policies(table, &who, PolicyCommand::Select, false, cols)?);
        }
        // A row for which nothing is known may not be written either.
        let is_true = |e| Expr::IsBool { input: Box::new(e), value: true, negated: false };
        Ok(conditions.into_iter().map(|e| (POLICY_CHECK.to_owned(), is_true(e))).collect())
    }

    /// Refuses a statement for which policies are not applied here.
    pub(super) fn refuse_policies(&mut self, table: &TableRef, what: &str) -> Result<()> {
        match self.policed(table)? {
            None => Ok(()),
            Some(_) => Err(SqlError::unsupported(format!("{what} with row-level security")).at(0)),
        }
    }
}

/// Moves conditions into the innermost guard whose rows have a column.
fn add_to_guard(rel: &mut Rel, col: ColId, conds: &mut Vec<Expr>) {
    rel.for_each_input_mut(&mut |input| add_to_guard(input, col, conds));
    if let Rel::Guard { input } = rel
        && input.col_set().contains(col)
    {
        **input = std::mem::replace(&mut **input, Rel::single_row()).filter(std::mem::take(conds));
    }
}

/// Whether a condition tells nothing of a row by itself: it has neither errors nor effects, and takes no time to speak of.
pub(crate) fn is_leakproof(e: &Expr) -> bool {
    match e {
        Expr::Const(..) | Expr::Column { .. } | Expr::Param { .. } | Expr::Outer { .. } => true,
        Expr::Call { function, args } => {
            matches!(function.def.name, "=" | "<>" | "<" | "<=" | ">" | ">=") && args.iter().all(is_leakproof)
        }
        Expr::And(parts) | Expr::Or(parts) => parts.iter().all(is_leakproof),
        Expr::Not(input) | Expr::IsNull { input, .. } | Expr::IsBool { input, .. } => is_leakproof(input),
        Expr::InSet { input, .. } => is_leakproof(input),
        Expr::IsDistinct { left, right, .. } => is_leakproof(left) && is_leakproof(right),
        _ => false,
    }
}
