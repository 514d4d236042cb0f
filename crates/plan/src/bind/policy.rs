//! Row-level security: applies policies to the tables of a statement.
//!
//! ```text
//!   rows of a table --policies--> rows that the role sees --Guard--> what the statement asks of them
//! ```
//! A condition of the statement may be looked at before the policies' (to use an index, say) only where it can tell nobody of a
//! row that they hide: comparisons can't, but whatever has errors of its own can ([`Rel::Guard`]).

use meridian_catalog::{Authority, Part, PolicyCommand, PolicyDesc, RoleId, Sql, TableRef};
use meridian_datum::{Datum, Result, SqlError, SqlState};

use super::expr::{Clause, Cx, conjunction, disjunction};
use super::from::conjuncts;
use super::past_rights::may_read_rows;
use super::scope::Scope;
use super::{At, Binder, Findings};
use crate::expr::Expr;
use crate::logical::{ColId, Rel};
use crate::modify::POLICY_CHECK;
use crate::needs::Need;

pub(super) fn policy_error(state: SqlState, name: &str, table: &str, what: &str) -> SqlError {
    SqlError::new(state, format!("policy \"{name}\" for table \"{table}\" {what}"))
}

impl Binder<'_> {
    /// The names in a stored expression over a row of its table, which is called by its mark there.
    fn kept_scope(&self, sql: &Sql, table: &TableRef, cols: &[ColId]) -> Scope<'static> {
        let own = sql.refs.iter().position(|r| *r == (table.id.into(), Part::Whole));
        let from = self.target_scope(table, own.map(|number| format!("\0 {number}")), cols);
        Scope { from, ..Scope::default() }
    }

    /// The resolved parts of such an expression.
    pub(super) fn kept_findings(&mut self, sql: &Sql, table: &TableRef) -> Result<Box<Findings>> {
        let cols = self.draft.new_cols(table.columns.len());
        let scope = self.kept_scope(sql, table, &cols);
        let bound = self.defining().load_condition(sql, |b, e| {
            b.with_findings(|b| {
                let bound = b.expr(e, &mut Cx::new(&scope, Clause::Policy))?;
                b.note_tree(&bound, &|col| cols.iter().position(|own| *own == col));
                Ok(())
            })
        });
        Ok(bound.map_err(SqlError::without_position)?.1)
    }

    /// A stored condition over a row of its table.
    pub(super) fn kept_condition(&mut self, sql: &Sql, table: &TableRef, cols: &[ColId]) -> Result<Expr> {
        let scope = self.kept_scope(sql, table, cols);
        let condition =
            self.load_condition(sql, |b, e| b.condition(e, &mut Cx::new(&scope, Clause::Policy)))?;
        let virtual_columns = super::virtual_column::VirtualColumns::of(self.ctx.snapshot, table)?;
        Ok(virtual_columns.in_rows(&[cols]).expanded(condition))
    }

    /// The condition of a policy. Its table's descriptor may be older than the policy.
    fn policy_condition(&mut self, name: &str, sql: &Sql, table: &TableRef, cols: &[ColId]) -> Result<Expr> {
        let snapshot = self.ctx.snapshot;
        let is_missing = |(id, part): &(meridian_catalog::ObjectId, Part)| match part {
            Part::Column(column) => snapshot.column_name(*id, *column).is_none(),
            _ => id.0 > table.id.0 && snapshot.owned(*id).is_none(),
        };
        let condition = match snapshot.present() {
            Some(present) => self.condition_of_today(present, sql, table, cols)?,
            None if sql.refs.iter().any(is_missing) => None,
            None => Some(self.kept_condition(sql, table, cols)?),
        };
        if condition.as_ref().is_some_and(|condition| condition.any(&mut may_read_rows)) {
            self.effects.needs.push(Need::Lookup);
        }
        if let Some(condition) = &condition {
            condition.note_inputs(snapshot, &mut self.effects.cursors.policy_inputs);
        }
        condition.ok_or_else(|| {
            let what = "names what did not exist at the moment that is read";
            policy_error(SqlState::INSUFFICIENT_PRIVILEGE, name, &table.name, what)
        })
    }

    /// The role whose policies count: the owner's within a view.
    fn policed(&self, table: &TableRef) -> Result<Option<Authority>> {
        // Another table can be reached only through a policy of the expiring one.
        let is_target = self.is_expiry && !self.nesting.is_in_policy();
        let is_exempt =
            self.bypasses_policies || (is_target && table.ttl().is_some_and(|ttl| ttl.bypasses_policies));
        if !table.notes.security.enabled || is_exempt {
            return Ok(None);
        }
        let who = self.ctx.authority(self.acting_as.as_deref());
        if !who.is_policed_in(table) {
            return Ok(None);
        }
        if !self.ctx.row_security {
            if self.ctx.steering.lifts_forced_policies && self.acting_as.is_none() && who.is(&table.owner) {
                return Ok(None);
            }
            let message =
                format!("query would be affected by row-level security policy for table \"{}\"", table.name);
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        }
        Ok(Some(who))
    }

    /// What the policies for a command say of a row with these identities. `written`: of rows that are written.
    pub(super) fn policies(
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
                    self.nesting.enter_policy(table, &policy.name, written && policy.check.is_some())?;
                    let bound = self
                        .without_column_privileges(|b| b.policy_condition(&policy.name, sql, table, cols));
                    self.nesting.leave_policy();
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
        let snapshot = self.ctx.snapshot;
        if let Some(present) = snapshot.present() {
            conds.extend(self.is_not_hidden_today(present, table, &who, cols)?);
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

    /// The policies' conditions on a row that MERGE or ON CONFLICT is about to change or remove.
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
