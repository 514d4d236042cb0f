//! MERGE.
//!
//! ```text
//!   source ── JOIN target ── for each row the first WHEN clause that fits ── UPDATE, DELETE, INSERT or nothing
//! ```
//! The join keeps the unmatched rows of a side if a clause is about them.

use meridian_catalog::{PolicyCommand, Relation, TableRef};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use meridian_kv_api::Locking;
use sqlparser::ast::{self, MergeClauseKind, MergeInsertKind, MergeUpdateKind, TableFactor};

use super::expr::{Clause, Cx, position};
use super::from::{conjuncts, hide, target_alias};
use super::insert::check_insertable;
use super::part::Place;
use super::returning::{Changes, Returned, Returning};
use super::row::witness_column;
use super::scope::{FromScope, Scope};
use super::view_write::Write;
use super::{At, Binder, BoundQuery, names_of, pos, position_of};
use crate::expr::Expr;
use crate::logical::{ColId, LogicalAction, LogicalMergeClause, LogicalModify, MergeAction, Rel};
use crate::parse::Overriding;
use crate::parse::markers::inserts_defaults;
use crate::parse::returning::of_merge;
use crate::physical::JoinKind;

/// The rows that a clause is about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Matched,
    /// `NOT MATCHED [BY TARGET]`
    OnlySource,
    /// `NOT MATCHED BY SOURCE`
    OnlyTarget,
}

impl Kind {
    fn of(clause: &ast::MergeClause) -> Kind {
        match clause.clause_kind {
            MergeClauseKind::Matched => Kind::Matched,
            MergeClauseKind::NotMatched | MergeClauseKind::NotMatchedByTarget => Kind::OnlySource,
            MergeClauseKind::NotMatchedBySource => Kind::OnlyTarget,
        }
    }
}

/// The target and the source, as the clauses see them.
struct Rows<'s> {
    table: &'s TableRef,
    old_cols: Vec<ColId>,
    new_cols: Vec<ColId>,
    both: Scope<'s>,
    source: Scope<'s>,
    target: Scope<'s>,
    /// For each side that the join may pad, a value that is NULL only then.
    source_witness: Option<Expr>,
    target_witness: Option<Expr>,
}

impl Rows<'_> {
    /// The condition that a joined row is of a kind.
    fn are(&self, kind: Kind) -> Expr {
        let test = |witness: &Option<Expr>, exists: bool| {
            witness
                .clone()
                .map_or(Expr::bool(exists), |input| Expr::IsNull { input: Box::new(input), negated: exists })
        };
        match kind {
            Kind::Matched => {
                Expr::And(vec![test(&self.source_witness, true), test(&self.target_witness, true)])
            }
            Kind::OnlySource => test(&self.target_witness, false),
            Kind::OnlyTarget => test(&self.source_witness, false),
        }
    }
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
        if !m.into {
            return Err(
                SqlError::new(SqlState::SYNTAX_ERROR, "syntax error: MERGE needs INTO").at(position_of(name))
            );
        }
        let table = self.merge_target(name, m)?;
        let has = |kind: Kind| m.clauses.iter().any(|clause| Kind::of(clause) == kind);
        let is_view = self.ctx.snapshot.table(table.id).is_none();
        let says_by = |clause: &ast::MergeClause| {
            matches!(
                clause.clause_kind,
                MergeClauseKind::NotMatchedBySource | MergeClauseKind::NotMatchedByTarget
            )
        };
        if m.output.is_some() || is_view || self.written.is_some() || m.clauses.iter().any(says_by) {
            self.check_stored_syntax("this form of MERGE")?;
        }
        let routed = self.is_routed(&table, name)?;
        let alias = target_alias(name, alias.as_ref().map(|a| &a.name));
        let deletes = m.clauses.iter().any(|clause| matches!(clause.action, ast::MergeAction::Delete { .. }));
        let locking = if deletes { Locking::ROW } else { Locking::UPDATE };
        let (target, old_cols) = self.behind_view(|b| b.locked_target(&table, routed, locking))?;
        let reached = self.reach_target(&table);
        self.effects.accesses.target_known_as(reached, &old_cols);
        let (names, shown) = self.written_scope(&table, alias.clone(), &old_cols)?;
        let mut around = Scope::child(parent);
        around.from = hide(names.clone());
        let source = self.table_factor(&m.source, &FromScope::default(), &around)?;
        refuse_same_name(&names, &source.scope)?;
        refuse_lateral(&names, &source.rel)?;
        let (mut source, mut others) = (source.rel, source.scope);
        let scope = |from: FromScope| Scope { from, ..Scope::child(parent) };
        let both = scope(names.clone().beside(others.clone()));
        let on = conjuncts(self.condition(&m.on, &mut Cx::new(&both, Clause::JoinOn))?);
        let source_witness = has(Kind::OnlyTarget).then(|| self.add_witness(&mut source));
        let target_witness = has(Kind::OnlySource).then(|| match (is_view, routed) {
            (true, _) => Expr::column(self.draft.new_col(), DataType::Bool),
            // The rows of partitions have their table's oid behind their columns.
            (false, true) => Expr::column(old_cols[table.columns.len()], DataType::Oid),
            (false, false) => {
                let key = table.key_ordinals()[0];
                Expr::column(old_cols[key], table.columns[key].ty.of_values())
            }
        });
        let new_cols = self.row_cols(&table, routed);
        self.effects.accesses.target_known_as(reached, &new_cols);
        let rows = Rows {
            table: &table,
            old_cols,
            new_cols,
            both,
            source: scope(hide(names.clone()).beside(others.clone())),
            target: scope(names.beside(hide(others.clone()))),
            source_witness,
            target_witness,
        };
        let mut written = Written::default();
        let mut clauses = Vec::with_capacity(m.clauses.len());
        for clause in &m.clauses {
            clauses.push(self.merge_clause(clause, &rows, &mut written)?);
        }
        if let Some(columns) = written.inserted {
            self.need_computing(&table, None)?;
            self.effects.accesses.target_inserts(reached, columns.into_iter());
        }
        if let Some(columns) = written.updated {
            self.need_computing(&table, Some(&columns))?;
            self.effects.accesses.target_updates(reached, columns.into_iter());
        }
        if written.deletes {
            self.effects.accesses.target_deletes(reached);
        }
        // The count of rows, and the locks on them, would otherwise need no privilege.
        let skips = clauses.iter().any(|clause| matches!(clause.action, MergeAction::Nothing));
        if skips {
            self.effects.accesses.target_is_read(reached);
        }
        let kind = match (has(Kind::OnlySource), has(Kind::OnlyTarget)) {
            (false, false) => JoinKind::Inner,
            (true, false) => JoinKind::Left,
            (false, true) => JoinKind::Right,
            (true, true) => JoinKind::Full,
        };
        let Rows { old_cols, new_cols, source_witness, target_witness, .. } = rows;
        if let Some(witness) = source_witness {
            for table in &mut others.tables {
                table.is_optional = true;
                table.columns.push(witness_column(witness.clone()));
            }
        }
        let rows = Returned {
            changes: Changes::Merges,
            table: &table,
            alias,
            reached,
            cols: &new_cols,
            read: &old_cols,
            others,
        };
        let Returning { exprs: returning, change, columns } = self.returning(of_merge(m), rows, parent)?;
        // As in PostgreSQL, the SELECT policies apply exactly if the statement needs that privilege.
        let reads = skips || self.effects.accesses.reads_target(reached);
        for clause in &mut clauses {
            let cols = (&old_cols[..], &new_cols[..]);
            self.behind_view(|b| b.add_policies(clause, &table, cols, reads, m.output.is_some()))?;
        }
        let mut target = self.writable_rows(&table, (target, &old_cols), None, reads, shown)?;
        if let Some(col) = target_witness.filter(|_| is_view).and_then(|witness| witness.as_column()) {
            target = target.extended(vec![(col, Expr::bool(true))]);
        }
        let input = Rel::Join { kind, left: Box::new(source), right: Box::new(target), on, lateral: false };
        let checks = self.checks(&table, &new_cols, routed)?;
        let view_checks = self.view_checks(&table, &new_cols)?;
        let routing = routed.then(|| self.routing(&table, false)).transpose()?;
        let action = LogicalAction::Merge { input, old_cols, clauses };
        let m = LogicalModify { table, action, new_cols, checks, view_checks, returning, change, routing };
        Ok(self.modify(m, columns))
    }

    /// Gives a clause the policies' conditions on its old and new rows. `reads`: the SELECT policies apply.
    fn add_policies(
        &mut self,
        clause: &mut LogicalMergeClause,
        table: &TableRef,
        (old_cols, new_cols): (&[ColId], &[ColId]),
        reads: bool,
        has_returning: bool,
    ) -> Result<()> {
        match clause.action {
            MergeAction::Nothing => {}
            MergeAction::Delete => {
                clause.allowed = self.merged_rows(table, old_cols, PolicyCommand::Delete)?
            }
            MergeAction::Update(_) => {
                clause.allowed = self.merged_rows(table, old_cols, PolicyCommand::Update)?;
                clause.checks = self.policy_checks(table, new_cols, PolicyCommand::Update, reads)?;
            }
            MergeAction::Insert(_) => {
                clause.checks =
                    self.policy_checks(table, new_cols, PolicyCommand::Insert, reads && has_returning)?;
            }
        }
        Ok(())
    }

    /// Adds a column to a side of the join that is NULL only where the join pads that side.
    fn add_witness(&mut self, side: &mut Rel) -> Expr {
        let col = self.draft.new_col();
        *side = std::mem::replace(side, Rel::single_row()).extended(vec![(col, Expr::bool(true))]);
        Expr::column(col, DataType::Bool)
    }

    /// The table behind the name, or the view whose triggers do the writes. All actions must lead to the same.
    fn merge_target(&mut self, name: &ast::ObjectName, m: &ast::Merge) -> Result<TableRef> {
        let parts = names_of(name)?;
        let relation = parts.last().map_or("", String::as_str);
        if matches!(self.resolver.find_relation(&parts)?, Some(Relation::Table(table)) if table.materialized.is_some())
        {
            let message = format!("cannot execute MERGE on relation \"{relation}\"");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_detail("This operation is not supported for materialized views."));
        }
        let mut found: Option<TableRef> = None;
        for clause in &m.clauses {
            let write = match clause.action {
                ast::MergeAction::Insert(_) => Write::Insert,
                ast::MergeAction::Update(_) => Write::Update,
                ast::MergeAction::Delete { .. } => Write::Delete,
                ast::MergeAction::DoNothing { .. } => continue,
            };
            let table = self.target(name, write).map_err(|e| match e.state {
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE => e.with_hint(write.hint_for_merge()),
                _ => e,
            })?;
            if found.is_some_and(|other| other.id != table.id) {
                let message = format!("cannot merge into view \"{relation}\"");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_detail("MERGE is not supported for views with INSTEAD OF triggers for some actions but not all.")
                    .with_hint(
                        "To enable merging into the view, either provide a full set of INSTEAD OF triggers or drop the \
                         existing INSTEAD OF triggers.",
                    ));
            }
            found = Some(table);
        }
        found.map_or_else(|| self.target(name, Write::Update), Ok)
    }

    fn merge_clause(
        &mut self,
        clause: &ast::MergeClause,
        rows: &Rows<'_>,
        written: &mut Written,
    ) -> Result<LogicalMergeClause> {
        let kind = Kind::of(clause);
        let scope = match kind {
            Kind::Matched => &rows.both,
            Kind::OnlySource => &rows.source,
            Kind::OnlyTarget => &rows.target,
        };
        let condition = clause.predicate.as_ref();
        let condition =
            condition.map(|e| self.condition(e, &mut Cx::new(scope, Clause::MergeWhen))).transpose()?;
        let action = match &clause.action {
            ast::MergeAction::DoNothing { .. } => MergeAction::Nothing,
            ast::MergeAction::Delete { .. } => {
                written.deletes = true;
                MergeAction::Delete
            }
            ast::MergeAction::Update(update) => {
                let MergeUpdateKind::Set(list) = &update.kind else {
                    return Err(SqlError::unsupported("UPDATE SET * in MERGE"));
                };
                let assignments = self.assignments(rows.table, list, scope, &rows.old_cols)?;
                written.updated.get_or_insert_default().extend(assignments.iter().map(|(o, _)| *o));
                MergeAction::Update(assignments)
            }
            ast::MergeAction::Insert(insert) => {
                MergeAction::Insert(self.merge_insert(insert, rows, written)?)
            }
        };
        Ok(LogicalMergeClause {
            kind: rows.are(kind),
            is_matched: kind == Kind::Matched,
            condition,
            allowed: None,
            action,
            checks: Vec::new(),
        })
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
        let expanded = self.without_stars(values, &rows.source)?;
        let [row] = expanded.as_deref().unwrap_or(values).rows.as_slice() else {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "MERGE inserts one row at a time"));
        };
        let columns = self.insert_columns(table, &insert.columns, &rows.source)?;
        let extra = row.content.get(columns.len()).map_or(0, position);
        self.check_width(&columns, !insert.columns.is_empty(), row.content.len(), extra)?;
        inserted.extend(columns.iter().take(row.content.len()).map(|place| place.ordinal));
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
            if self.takes_default(e)? {
                place.refuse_default()?;
                continue;
            }
            check_insertable(column, overriding)?;
            let bound = self.column_value(e, &column.ty, &mut Cx::new(&rows.source, Clause::Values))?;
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
    let mut ended: Vec<Kind> = Vec::new();
    for clause in &m.clauses {
        if ended.contains(&Kind::of(clause)) {
            let message = "unreachable WHEN clause specified after unconditional WHEN clause";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        if clause.predicate.is_none() {
            ended.push(Kind::of(clause));
        }
    }
    Ok(())
}

/// A whole row is found even where its columns are not, but the source is read before the target.
fn refuse_lateral(target: &FromScope, source: &Rel) -> Result<()> {
    if source.free_cols().intersects(&target.cols()) {
        let name = &target.tables[0].alias;
        let message = format!("invalid reference to FROM-clause entry for table \"{name}\"");
        return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message));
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
