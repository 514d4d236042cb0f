//! Joins in FROM, with their USING columns.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_catalog::{ColumnId, Mark, ObjectId};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast::{JoinConstraint, JoinOperator, TableFactor, TableWithJoins};

use super::expr::{Clause, Cx, position};
use super::from::{FromItem, alias_of, conjuncts, hide};
use super::scope::{FromScope, Scope, ScopeColumn, ScopeTable};
use super::{At, Binder, names_of, position_of};
use crate::expr::Expr;
use crate::logical::{ColId, Rel};
use crate::parse::markers::join_alias;
use crate::physical::JoinKind;

/// The ON, USING or NATURAL of an inner or outer join.
pub(super) fn constraint_of(operator: &JoinOperator) -> Option<&JoinConstraint> {
    use JoinOperator as J;
    match operator {
        J::Join(c)
        | J::Inner(c)
        | J::Left(c)
        | J::LeftOuter(c)
        | J::Right(c)
        | J::RightOuter(c)
        | J::FullOuter(c) => Some(c),
        _ => None,
    }
}

/// The columns in stored SQL that go by their current names in a table or a view. The text gives the others their
/// names, as it does to those of a subquery. USING has marks for the former and names for the latter.
#[derive(Debug, Default)]
pub(super) struct Renamable {
    columns: BTreeMap<ColId, (u32, i16)>,
    /// The naming of a join's columns under its alias. A USING further out changes only `columns`.
    in_joins: BTreeMap<(Arc<str>, ColId), Option<(u32, i16)>>,
}

impl Renamable {
    /// The origin of the stored column whose name a column goes by. A merged column may have another origin itself.
    pub(super) fn named_after(&self, column: &ScopeColumn) -> Option<(u32, i16)> {
        if self.columns.is_empty() {
            return None;
        }
        column.expr.cols().iter().find_map(|col| self.columns.get(&col).copied())
    }

    /// Like [`Self::named_after`], for a column that is qualified by `table`.
    pub(super) fn named_in(&self, table: &ScopeTable, column: &ScopeColumn) -> Option<(u32, i16)> {
        let kept =
            column.expr.cols().iter().next().and_then(|col| self.in_joins.get(&(table.alias.clone(), col)));
        kept.copied().unwrap_or_else(|| self.named_after(column))
    }

    /// Keeps the present naming of a join's columns for its alias.
    fn keep(&mut self, scope: &FromScope) {
        for table in &scope.tables {
            for column in table.columns.iter() {
                let Some(col) = column.expr.cols().iter().next() else { continue };
                self.in_joins.insert((table.alias.clone(), col), self.named_after(column));
            }
        }
    }

    fn set(&mut self, column: &ScopeColumn, named_after: Option<(u32, i16)>) {
        for col in column.expr.cols().iter() {
            if let Some(origin) = named_after {
                self.columns.insert(col, origin);
            } else {
                self.columns.remove(&col);
            }
        }
    }
}

impl Binder<'_> {
    pub(super) fn cross(&mut self, left: FromItem, right: FromItem) -> Result<FromItem> {
        self.draft.size.join()?;
        cross(left, right)
    }

    /// A table and the joins after it. `left` are the items before it, which LATERAL items may see.
    pub(super) fn table_with_joins(
        &mut self,
        item: &TableWithJoins,
        left: &FromScope,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        self.resolver.check_using_marks(item)?;
        let mut acc = self.joined_item(&item.relation, left, parent)?;
        for join in &item.joins {
            let visible = left.clone().beside(acc.scope.clone());
            let right = self.joined_item(&join.relation, &visible, parent)?;
            acc = self.join(acc, right, &join.join_operator, left, parent)?;
            self.force_join(&join.relation, &acc.rel)?;
        }
        Ok(acc)
    }

    /// Binds an item of FROM, and notes which of its columns are [`Renamable`].
    fn joined_item(
        &mut self,
        factor: &TableFactor,
        left: &FromScope,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        let item = self.table_factor(factor, left, parent)?;
        if !self.resolver.reads_stored_text() {
            return Ok(item);
        }
        self.resolver.note_aliased_join(factor, &item.scope)?;
        let has_list = alias_of(factor).is_some_and(|alias| !alias.columns.is_empty());
        let is_relation = match factor {
            TableFactor::NestedJoin { alias, .. } if !has_list => {
                if alias.is_some() {
                    self.draft.renamable.keep(&item.scope);
                }
                return Ok(item);
            }
            TableFactor::Table { name, args: None, .. } if !has_list => {
                names_of(name)?.first().is_some_and(|part| Mark::of(part).is_some())
            }
            _ => false,
        };
        let mut later =
            alias_of(factor).map(|alias| self.resolver.later_columns(alias)).unwrap_or_default().into_iter();
        for (column, _) in item.scope.columns.iter().filter(|(column, _)| !column.hidden) {
            // A sequence's columns are fixed, and have no numbers in the catalog.
            let (relation, number) =
                (ObjectId(column.origin.0), ColumnId(column.origin.1.unsigned_abs().into()));
            let is_renamable = is_relation && self.ctx.snapshot.column_name(relation, number).is_some();
            self.draft.renamable.set(column, later.next().unwrap_or(is_renamable.then_some(column.origin)));
        }
        Ok(item)
    }

    fn join(
        &mut self,
        mut left: FromItem,
        mut right: FromItem,
        operator: &JoinOperator,
        outside: &FromScope,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        use JoinOperator as J;
        self.draft.size.join()?;
        let (kind, constraint) = match operator {
            J::Join(c) | J::Inner(c) => (JoinKind::Inner, c),
            J::Left(c) | J::LeftOuter(c) => (JoinKind::Left, c),
            J::Right(c) | J::RightOuter(c) => (JoinKind::Right, c),
            J::FullOuter(c) => (JoinKind::Full, c),
            J::CrossJoin(_) => return cross(left, right),
            other => return Err(SqlError::unsupported(format!("join {other:?}"))),
        };
        let lateral = is_lateral(&left.rel, &right.rel);
        if lateral && matches!(kind, JoinKind::Right | JoinKind::Full) {
            let message = "invalid reference to FROM-clause entry";
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message)
                .with_detail("The combining JOIN type must be INNER or LEFT for a LATERAL reference."));
        }
        if matches!(kind, JoinKind::Right | JoinKind::Full) {
            left = self.with_witness(left);
        }
        if matches!(kind, JoinKind::Left | JoinKind::Full) {
            right = self.with_witness(right);
        }
        let left_tables = left.scope.tables.len();
        let (on, mut scope) = match constraint {
            JoinConstraint::On(e) => {
                let both = left.scope.clone().join(right.scope.clone())?;
                let mut scope = Scope::child(parent);
                scope.from = match hide(outside.clone()).join(both.clone()) {
                    Ok(all) => all,
                    // An alias of the join may hide the repeated name. If none does, the join with `outside` fails.
                    Err(_) => {
                        self.check_stored_call("a table's name within and beside a join", position(e))?;
                        hide(outside.clone()).beside(both.clone())
                    }
                };
                let condition = self.condition(e, &mut Cx::new(&scope, Clause::JoinOn))?;
                (conjuncts(condition), both)
            }
            JoinConstraint::Using(names) => {
                let mut names = names
                    .iter()
                    .map(|n| Ok((names_of(n)?.pop().unwrap_or_default(), position_of(n))))
                    .collect::<Result<Vec<_>>>()?;
                let alias = names.last().and_then(|(name, _)| Some(join_alias(name)?.into()));
                names.pop_if(|_| alias.is_some());
                let (on, mut scope) = self.using(&left.scope, &right.scope, &names, kind)?;
                if let Some(alias) = alias {
                    // The alias of USING exposes only the merged columns, which come first in the scope.
                    let columns = scope.columns[..names.len()].iter().map(|(c, _)| c.clone());
                    let columns = super::row::of_join(columns, false);
                    let table =
                        ScopeTable { alias, schema: None, columns, invisible: false, is_optional: false };
                    scope = scope.join(FromScope { tables: vec![table], columns: Vec::new() })?;
                }
                (on, scope)
            }
            JoinConstraint::Natural => {
                if let Some(findings) = &mut self.findings {
                    findings.note_from(constraint, &left.scope);
                }
                let mut names = Vec::new();
                for (c, _) in left.scope.columns.iter().filter(|(c, _)| !c.hidden) {
                    if right.scope.columns.iter().any(|(r, _)| !r.hidden && r.name == c.name) {
                        names.push((c.name.to_string(), 0));
                    }
                }
                self.using(&left.scope, &right.scope, &names, kind)?
            }
            JoinConstraint::None => {
                let message = "syntax error: a join needs ON, USING or NATURAL";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        };
        for (at, table) in scope.tables.iter_mut().enumerate() {
            let other_side = if at < left_tables { JoinKind::Right } else { JoinKind::Left };
            table.is_optional |= kind == other_side || kind == JoinKind::Full;
        }
        let rel = Rel::Join { kind, left: Box::new(left.rel), right: Box::new(right.rel), on, lateral };
        Ok(FromItem { rel, scope })
    }

    /// The left and right names of a USING column. In stored SQL they can differ after a rename.
    fn using_names(&self, name: &str) -> (String, String) {
        match Mark::of(name) {
            Some(Mark::Merged(left, right)) => {
                (self.resolver.side_name(left), self.resolver.side_name(right))
            }
            _ => (name.to_owned(), name.to_owned()),
        }
    }

    /// `USING (names)`: the condition, and the scope in which the columns are merged.
    fn using(
        &mut self,
        left: &FromScope,
        right: &FromScope,
        names: &[(String, u32)],
        kind: JoinKind,
    ) -> Result<(Vec<Expr>, FromScope)> {
        let mut pairs = Vec::with_capacity(names.len());
        let mut merged = Vec::with_capacity(names.len());
        let mut joined: Vec<&(ScopeColumn, usize)> = Vec::new();
        for (written, at) in names {
            let (on_left, on_right) = self.using_names(written);
            let origins = match Mark::of(written) {
                Some(Mark::Merged(l, r)) => [l, r].map(|side| self.resolver.side_origin(side)),
                _ => [None, None],
            };
            let renamable = self.resolver.reads_stored_text().then_some(&self.draft.renamable);
            let l = using_column(left, &on_left, origins[0], renamable, "left").at(*at)?;
            let r = using_column(right, &on_right, origins[1], renamable, "right").at(*at)?;
            joined.extend([l, r]);
            l.0.expr.collect_cols(&mut self.effects.accesses.read);
            r.0.expr.collect_cols(&mut self.effects.accesses.read);
            let domain = l.0.expr.as_column().and_then(|col| self.domain_of_column(col));
            self.refuse_operator_of(domain, "=").at(*at)?;
            pairs.push((l.0.expr.clone(), r.0.expr.clone()));
            let mut both = [(l.0.expr.clone(), *at), (r.0.expr.clone(), *at)];
            let ty = self.unify("JOIN/USING", &mut both)?;
            let [(left_value, _), (right_value, _)] = both;
            let is_cast = |side: &ScopeColumn| !side.expr.ty().same_type(&ty);
            let origin = |side: &ScopeColumn| if is_cast(side) { (0, 0) } else { side.origin };
            let (expr, origin) = match kind {
                JoinKind::Full => (Expr::Coalesce { args: vec![left_value, right_value], ty }, (0, 0)),
                JoinKind::Right => (right_value, origin(&r.0)),
                // Both sides are equal here. Like PostgreSQL, prefer the one that needs no cast.
                JoinKind::Inner if is_cast(&l.0) && !is_cast(&r.0) => (right_value, r.0.origin),
                _ => (left_value, origin(&l.0)),
            };
            if let Some(strays) = &mut self.resolver.stray_marks {
                strays.note_merged(expr.cols(), origins[0]);
            }
            merged.push((ScopeColumn { name: l.0.name.clone(), expr, hidden: false, origin }, l.1));
        }
        // A merged column goes by its name on the left, even where it has the value of the right.
        for pair in joined.chunks(2).filter(|_| self.resolver.reads_stored_text()) {
            let named_after = self.draft.renamable.named_after(&pair[0].0);
            self.draft.renamable.set(&pair[1].0, named_after);
        }
        let condition = self.equal_pairs(pairs, names.first().map_or(0, |n| n.1))?;
        // In stored SQL another column may have got the name since, and stays.
        let is_merged = |column: &(ScopeColumn, usize)| {
            joined
                .iter()
                .any(|own| std::ptr::eq(*own, column) || column.0.hidden && column.0.name == own.0.name)
        };
        let mut scope = left.clone().join(right.clone())?;
        let all = left.columns.iter().chain(&right.columns).zip(scope.columns.drain(..));
        let rest: Vec<_> = all.filter(|&(own, _)| !is_merged(own)).map(|(_, column)| column).collect();
        scope.columns = merged;
        scope.columns.extend(rest);
        Ok((conjuncts(condition), scope))
    }
}

fn cross(left: FromItem, right: FromItem) -> Result<FromItem> {
    let lateral = is_lateral(&left.rel, &right.rel);
    let scope = left.scope.join(right.scope)?;
    let rel = Rel::Join {
        kind: JoinKind::Inner,
        left: Box::new(left.rel),
        right: Box::new(right.rel),
        on: Vec::new(),
        lateral,
    };
    Ok(FromItem { rel, scope })
}

/// Whether the right side reads columns of the left.
fn is_lateral(left: &Rel, right: &Rel) -> bool {
    let free = right.free_cols();
    !free.is_empty() && free.intersects(&left.all_cols())
}

/// The column of one side that USING names. In stored SQL, which has `renamable`, other columns may have got the name
/// since. There `origin` is the column of a mark, and a plain name means a column that cannot be renamed.
fn using_column<'s>(
    scope: &'s FromScope,
    name: &str,
    origin: Option<(u32, i16)>,
    renamable: Option<&Renamable>,
    side: &str,
) -> Result<&'s (ScopeColumn, usize)> {
    let named = scope.columns.iter().filter(|(c, _)| *c.name == *name && !c.hidden);
    // A column that an inner USING has merged may have another origin, but is still listed under its left table.
    let rank = |(c, table): &(ScopeColumn, usize)| {
        let is_meant = |c: &ScopeColumn| Some(c.origin) == origin;
        let named_after = renamable.map(|renamable| renamable.named_after(c));
        let is_of_its_kind = named_after.is_some_and(|own| own.is_some() == origin.is_some());
        (
            named_after == Some(origin),
            is_meant(c),
            scope.tables[*table].columns.iter().any(is_meant),
            is_of_its_kind,
        )
    };
    let best = named.clone().map(rank).max();
    let mut found = None;
    for c in named.filter(|&column| Some(rank(column)) == best) {
        if found.is_some() {
            let message = format!("common column name \"{name}\" appears more than once in {side} table");
            return Err(SqlError::new(SqlState::AMBIGUOUS_COLUMN, message));
        }
        found = Some(c);
    }
    found.ok_or_else(|| {
        let message = format!("column \"{name}\" specified in USING clause does not exist in {side} table");
        SqlError::new(SqlState::UNDEFINED_COLUMN, message)
    })
}
