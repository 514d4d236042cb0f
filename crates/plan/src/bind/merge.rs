//! MERGE.
//!
//! ```text
//!   source ── LEFT JOIN target ── for each row the first WHEN clause that fits ── UPDATE, DELETE, INSERT or nothing
//! ```

use meridian_catalog::{Object, PolicyCommand, Relation, TableRef};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::Locking;
use sqlparser::ast::{self, MergeClauseKind, MergeInsertKind, MergeUpdateKind, TableFactor};

use super::expr::{Clause, Cx, position};
use super::from::{conjuncts, target_alias};
use super::insert::{check_insertable, is_default};
use super::part::Place;
use super::scope::{FromScope, Scope};
use super::view_write::Write;
use super::{Binder, BoundQuery, names_of, pos};
use crate::expr::Expr;
use crate::logical::{ColId, LogicalAction, LogicalMergeClause, LogicalModify, MergeAction, Rel};
use crate::parse::Overriding;
use crate::parse::markers::inserts_defaults;
use crate::physical::JoinKind;

/// What the clauses see of rows.
struct Rows<'s> {
    table: &'s TableRef,
    old_cols: Vec<ColId>,
    new_cols: Vec<ColId>,
    /// `WHEN MATCHED`: the target and the source.
    both: Scope<'s>,
    /// `WHEN NOT MATCHED`: the source alone.
    source: Scope<'s>,
}

/// The columns that all clauses write together.
#[derive(Default)]
struct Written {
    inserted: Option<Vec<usize>>,
    updated: Option<Vec<usize>>,
    deletes: bool,
}

impl Binder<'_> {
    pub(super) fn merge(&mut self, m: &ast::Merge, parent: &Scope<'_>) -> Result<BoundQuery> {
        refuse_unreachable(m)?;
        let TableFactor::Table { name, alias, args: None, .. } = &m.table else {
            return Err(SqlError::unsupported("MERGE into something other than a table"));
        };
        let table = self.merge_target(name)?;
        let routed = self.is_routed(&table, name)?;
        let alias = target_alias(name, alias.as_ref().map(|a| &a.name));
        let deletes = m.clauses.iter().any(|clause| matches!(clause.action, ast::MergeAction::Delete { .. }));
        let locking = if deletes { Locking::ROW } else { Locking::UPDATE };
        let (target, old_cols) = self.locked_target(&table, routed, locking)?;
        let target = self.guarded(&table, target, &old_cols)?;
        let reached = self.reach_target(&table);
        self.effects.accesses.target_known_as(reached, &old_cols);
        let names = self.target_scope(&table, alias, &old_cols);
        let mut hidden = names.clone();
        hidden.tables.iter_mut().for_each(|t| t.invisible = true);
        let mut around = Scope::child(parent);
        around.from = hidden.clone();
        let source = self.table_factor(&m.source, &FromScope::default(), &around)?;
        refuse_same_name(&names, &source.scope)?;
        let mut both = Scope::child(parent);
        both.from = names.beside(source.scope.clone());
        let on = conjuncts(self.condition(&m.on, &mut Cx::new(&both, Clause::JoinOn))?);
        let mut of_source = Scope::child(parent);
        of_source.from = hidden.beside(source.scope);
        let new_cols = self.row_cols(&table, routed);
        let rows = Rows { table: &table, old_cols, new_cols, both, source: of_source };
        let mut written = Written::default();
        let mut clauses = Vec::with_capacity(m.clauses.len());
        for clause in &m.clauses {
            clauses.push(self.merge_clause(clause, &rows, &mut written)?);
        }
        if let Some(columns) = written.inserted {
            self.effects.accesses.target_inserts(reached, columns.into_iter());
        }
        if let Some(columns) = written.updated {
            self.effects.accesses.target_updates(reached, columns.into_iter());
        }
        if written.deletes {
            self.effects.accesses.target_deletes(reached);
        }
        // The count of rows, and the locks on them, would otherwise need no privilege.
        if clauses.iter().any(|clause| matches!(clause.action, MergeAction::Nothing)) {
            self.effects.accesses.target_is_read(reached);
        }
        let keeps_unmatched = clauses.iter().any(|c| !c.matched);
        let kind = if keeps_unmatched { JoinKind::Left } else { JoinKind::Inner };
        let (left, right) = (Box::new(source.rel), Box::new(target));
        let input = Rel::Join { kind, left, right, on, lateral: false };
        let Rows { old_cols, new_cols, .. } = rows;
        let checks = self.checks(&table, &new_cols, routed)?;
        let routing = routed.then(|| self.routing(&table, false)).transpose()?;
        let action = LogicalAction::Merge { input, old_cols, clauses };
        let (view_checks, returning) = (Vec::new(), None);
        let m = LogicalModify { table, action, new_cols, checks, view_checks, returning, routing };
        Ok(self.modify(m, Vec::new()))
    }

    /// Views are not merged into, whatever they show.
    fn merge_target(&mut self, name: &ast::ObjectName) -> Result<TableRef> {
        let parts = names_of(name)?;
        let kind = match self.resolver.find_relation(&parts)? {
            Some(Relation::Object(Object::View(_))) => "views",
            Some(Relation::Table(table)) if table.materialized.is_some() => "materialized views",
            _ => return self.target(name, Write::Update),
        };
        let relation = parts.last().map_or("", String::as_str);
        let message = format!("cannot execute MERGE on relation \"{relation}\"");
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_detail(format!("This operation is not supported for {kind}.")))
    }

    fn merge_clause(
        &mut self,
        clause: &ast::MergeClause,
        rows: &Rows<'_>,
        written: &mut Written,
    ) -> Result<LogicalMergeClause> {
        let matched = clause.clause_kind == MergeClauseKind::Matched;
        let scope = if matched { &rows.both } else { &rows.source };
        let condition = clause.predicate.as_ref();
        let condition =
            condition.map(|e| self.condition(e, &mut Cx::new(scope, Clause::MergeWhen))).transpose()?;
        let (mut allowed, mut checks) = (None, Vec::new());
        let action = match &clause.action {
            ast::MergeAction::DoNothing { .. } => MergeAction::Nothing,
            ast::MergeAction::Delete { .. } => {
                written.deletes = true;
                allowed = self.merged_rows(rows.table, &rows.old_cols, PolicyCommand::Delete)?;
                MergeAction::Delete
            }
            ast::MergeAction::Update(update) => {
                let MergeUpdateKind::Set(list) = &update.kind else {
                    return Err(SqlError::unsupported("UPDATE SET * in MERGE"));
                };
                let assignments = self.assignments(rows.table, list, scope, &rows.old_cols)?;
                written.updated.get_or_insert_default().extend(assignments.iter().map(|(o, _)| *o));
                allowed = self.merged_rows(rows.table, &rows.old_cols, PolicyCommand::Update)?;
                checks = self.policy_checks(rows.table, &rows.new_cols, PolicyCommand::Update, true)?;
                MergeAction::Update(assignments)
            }
            ast::MergeAction::Insert(insert) => {
                checks = self.policy_checks(rows.table, &rows.new_cols, PolicyCommand::Insert, false)?;
                MergeAction::Insert(self.merge_insert(insert, rows, written)?)
            }
        };
        Ok(LogicalMergeClause { matched, condition, allowed, action, checks })
    }

    /// `INSERT (columns) VALUES (...)`: one value for each column of the table.
    fn merge_insert(
        &mut self,
        insert: &ast::MergeInsertExpr,
        rows: &Rows<'_>,
        written: &mut Written,
    ) -> Result<Vec<Expr>> {
        let table = rows.table;
        let inserted = written.inserted.get_or_insert_default();
        if inserts_defaults(insert) {
            return self.insert_row(table, Vec::new());
        }
        let MergeInsertKind::Values(values) = &insert.kind else {
            return Err(SqlError::unsupported("this form of INSERT in MERGE"));
        };
        let [row] = values.rows.as_slice() else {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "MERGE inserts one row at a time"));
        };
        let columns = self.insert_columns(table, &insert.columns, &rows.source)?;
        let extra = row.content.get(columns.len()).map_or(0, position);
        self.check_width(&columns, !insert.columns.is_empty(), row.content.len(), extra)?;
        inserted.extend(columns.iter().map(|place| place.ordinal));
        let at = pos(insert.insert_token.0.span);
        let overriding = self.clauses.overriding(at);
        let given = self.merge_values(&columns, &row.content, rows, overriding)?;
        self.insert_row(table, given)
    }

    fn merge_values(
        &mut self,
        columns: &[Place],
        values: &[ast::Expr],
        rows: &Rows<'_>,
        overriding: Option<Overriding>,
    ) -> Result<Vec<(usize, Expr)>> {
        let mut given = Vec::with_capacity(values.len());
        for (place, e) in columns.iter().zip(values) {
            let column = &rows.table.columns[place.ordinal];
            if is_default(e) {
                place.refuse_default()?;
                continue;
            }
            check_insertable(column, overriding)?;
            let bound = self.expr(e, &mut Cx::new(&rows.source, Clause::Values))?;
            let value = self.assign_to(place, rows.table, bound, position(e))?;
            if overriding != Some(Overriding::User) || column.identity.is_none() {
                given.push((place.clone(), value));
            }
        }
        self.combine_parts(rows.table, given)
    }
}

/// Behind a clause without condition no other of its kind is ever looked at.
fn refuse_unreachable(m: &ast::Merge) -> Result<()> {
    let mut ended: Vec<MergeClauseKind> = Vec::new();
    for clause in &m.clauses {
        if ended.contains(&clause.clause_kind) {
            let message = "unreachable WHEN clause specified after unconditional WHEN clause";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        if clause.predicate.is_none() {
            ended.push(clause.clause_kind);
        }
    }
    Ok(())
}

fn refuse_same_name(target: &FromScope, source: &FromScope) -> Result<()> {
    let name = &target.tables[0].alias;
    if source.tables.iter().any(|t| t.alias == *name) {
        return Err(SqlError::new(
            SqlState::DUPLICATE_ALIAS,
            format!("name \"{name}\" specified more than once"),
        )
        .with_detail("The name is used both as MERGE target table and data source."));
    }
    Ok(())
}
