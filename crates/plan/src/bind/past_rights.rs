//! Rights that lie in rows, in a read of the past.
//!
//! A policy decides on rights alone, so its subqueries and functions read the present, and it must also show the present
//! version of the row. A view mixes rights with data: it is refused where it might let a role in by rows of the past.
//! `Need::check_definer` does that for functions.

use std::sync::Arc;

use meridian_catalog::{
    Authority, CatalogSnapshot, Part, PolicyCommand, Privileges, RoutineVolatility, Sql, TableId, TableRef,
    ViewDesc, permission_denied,
};
use meridian_datum::{DataType, Result, lookup_operator};
use meridian_introspection::CatalogFunction;
use meridian_kv_api::Locking;
use sqlparser::ast;

use super::expr::negate;
use super::from::FromItem;
use super::moment::still_fits;
use super::partition::row_id;
use super::query::OutCol;
use super::subquery::unplanned;
use super::{At, Binder, BoundQuery};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Rel, UnplannedKind};
use crate::moment::Moment;
use crate::needs::Need;
use crate::physical::SetFunction;
use crate::routine::Routine;

impl Binder<'_> {
    /// Binds a policy of today over a row of the past. `None` if it needs a column that the row lacks.
    pub(super) fn condition_of_today(
        &mut self,
        present: &Arc<CatalogSnapshot>,
        sql: &Sql,
        table: &TableRef,
        cols: &[ColId],
    ) -> Result<Option<Expr>> {
        let Some(today) = present.table(table.id) else { return Ok(None) };
        let (mut own, mut missing) = (Vec::with_capacity(today.columns.len()), ColSet::new());
        for column in &today.columns {
            let then = table.columns.iter().position(|then| {
                then.id == column.id && then.ty.same_type(&column.ty) && still_fits(&then.ty, present)
            });
            own.push(then.map_or_else(|| self.draft.new_col(), |ordinal| cols[ordinal]));
            missing.extend(own.last().copied().filter(|_| then.is_none()));
        }
        // The rows of partitions have one more column, their `tableoid`.
        own.extend(cols.get(table.columns.len()));
        let moment = Moment::present(present.clone());
        self.at_moment(&moment, self.clauses, |b| {
            let mut condition = b.kept_condition(sql, today, &own)?;
            if condition.cols().intersects(&missing) {
                return Ok(None);
            }
            b.detach_reads(&mut condition, &moment)?;
            Ok(Some(condition))
        })
    }

    /// The condition that the policies do not hide the present version of a row of the past, as they do after it has got
    /// another owner. A row that is gone passes. `None` if the policies read no column that an update can change.
    pub(super) fn is_not_hidden_today(
        &mut self,
        present: &Arc<CatalogSnapshot>,
        table: &TableRef,
        who: &Authority,
        cols: &[ColId],
    ) -> Result<Option<Expr>> {
        let Some(today) = present.table(table.id) else { return Ok(None) };
        let (moment, has_tables_below) = (Moment::present(present.clone()), cols.len() > table.columns.len());
        self.at_moment(&moment, self.clauses, |b| {
            let (rel, own) = if has_tables_below {
                b.all_partition_rows(today, Locking::PLAIN, false)?
            } else {
                let get = b.get(today, Locking::PLAIN);
                let own = get.cols.clone();
                (Rel::Get(Box::new(get)), own)
            };
            b.note_collations(today, &own);
            let shown = b.policies(today, who, PolicyCommand::Select, false, &own)?;
            let (read, key) = (shown.cols(), today.key_ordinals());
            if (0..today.columns.len()).all(|ordinal| key.contains(&ordinal) || !read.contains(own[ordinal])) {
                return Ok(None);
            }
            let lost_key = || {
                permission_denied("table", &table.name).with_detail(
                    "The table has got another key since, so its policies cannot find the old rows' present versions.",
                )
            };
            // The rows of partitions and descendants have their table and their hidden key behind the columns.
            let extra = |at: usize, ty: DataType| {
                let column = |col: ColId| Expr::column(col, ty.clone());
                (column(own[today.columns.len() + at]), column(cols[table.columns.len() + at]))
            };
            let mut pairs = Vec::new();
            // Only a primary key is unique across partitions. A row id is unique in its own table.
            if has_tables_below && (today.partitioning.is_none() || today.has_row_id()) {
                pairs.push(extra(0, DataType::Oid));
            }
            for &ordinal in key.iter() {
                if has_tables_below && row_id(today) == Some(ordinal) {
                    pairs.push(extra(1, DataType::Int8));
                    continue;
                }
                let column = &today.columns[ordinal];
                let then = table.columns.iter().position(|then| then.id == column.id).ok_or_else(lost_key)?;
                let old = Expr::column(cols[then], table.columns[then].ty.of_values());
                pairs.push((Expr::column(own[ordinal], column.ty.of_values()), old));
            }
            let mut conds = vec![Expr::IsBool { input: Box::new(shown), value: true, negated: true }];
            for (new, old) in pairs {
                let equals = lookup_operator("=", Some(&new.ty()), &old.ty()).map_err(|_| lost_key())?;
                conds.push(b.call(equals, vec![new, old], 0)?);
            }
            let hidden = BoundQuery { rel: rel.filter(conds), columns: Vec::new() };
            let mut is_hidden = unplanned(UnplannedKind::Exists, hidden, DataType::Bool, None);
            b.detach_reads(&mut is_hidden, &moment)?;
            Ok(Some(negate(is_hidden)))
        })
    }

    /// Notes a call that is not inlined. The function's statements may look rights up in rows, and they get the snapshot
    /// that this statement chooses.
    pub(super) fn note_unseen_reads(&mut self, routine: &Routine) {
        if may_read(routine) && !self.resolver.authority().is_superuser() {
            self.effects.needs.push(Need::Lookup);
        }
    }

    /// Makes each part of an expression that may read rows a query at `moment`. The rest can still choose an index.
    fn detach_reads(&mut self, e: &mut Expr, moment: &Moment) -> Result<()> {
        if !may_read_rows(e) {
            let mut result = Ok(());
            e.for_each_child_mut(&mut |child| {
                if result.is_ok() {
                    result = self.detach_reads(child, moment);
                }
            });
            return result;
        }
        let (ty, inner, col) = (e.ty(), self.draft.new_col(), self.draft.new_col());
        let value = Rel::Project { input: Box::new(Rel::single_row()), exprs: vec![(inner, e.clone())] };
        let rel = self.detached(moment, value, (&[inner], vec![col]), 0)?;
        let columns = vec![OutCol::typed(String::new(), col, ty.clone(), (0, 0))];
        *e = unplanned(UnplannedKind::Scalar, BoundQuery { rel, columns }, ty, None);
        Ok(())
    }

    /// Binds a view in FROM. In a read of the past, refuses one that shows tables which are closed to the reader, and
    /// may look the reader up in rows.
    pub(super) fn checked_view_item(
        &mut self,
        view: &Arc<ViewDesc>,
        alias: Option<&ast::TableAlias>,
        at: u32,
    ) -> Result<FromItem> {
        let (reached, ctes) = (self.effects.accesses.reached().len(), self.draft.ctes.len());
        let item = self.view_item(view, alias, at)?;
        let mut calls = Calls::default();
        calls.add_rel(&item.rel);
        self.draft.ctes[ctes..].iter().for_each(|cte| calls.add_rel(cte));
        if !calls.may_read && !calls.asks_who {
            return Ok(item);
        }
        let (snapshot, who) = (self.ctx.snapshot, self.resolver.authority());
        let (mut tables, mut lends) = (0, false);
        for access in self.effects.accesses.reached().skip(reached) {
            let Some(table) = snapshot.table(TableId(access.object.0)) else { continue };
            let is_open = who.may(snapshot, access.object, Part::Whole).has(Privileges::SELECT)
                && !who.is_policed_in(table);
            lends |= !is_open && access.owner.as_ref().is_some_and(|owner| !who.is(owner));
            tables += 1;
        }
        if !lends {
            return Ok(item);
        }
        if snapshot.present().is_some() {
            return Err(permission_denied("view", &view.head.name)
                .with_detail("The view may look its reader up in rows, which are those of the past here.")
                .with_hint("Read it in the present, or use row-level security in its place.")
                .at(at));
        }
        if calls.may_read || tables > 1 {
            self.effects.needs.push(Need::Lookup);
        }
        Ok(item)
    }
}

/// `true` if evaluating this node itself may read rows.
pub(super) fn may_read_rows(e: &Expr) -> bool {
    match e {
        Expr::Unplanned(_) | Expr::Routine { .. } | Expr::Domain { .. } => true,
        Expr::Session { function, .. } => function.is_about_large_objects(),
        _ => false,
    }
}

/// The kinds of functions in a view's query.
#[derive(Default)]
struct Calls {
    /// A function tells who reads the view.
    asks_who: bool,
    /// A user's function may do that, and read tables too.
    may_read: bool,
}

impl Calls {
    fn add_rel(&mut self, rel: &Rel) {
        self.may_read |= rel.any(&|rel| {
            matches!(rel, Rel::Function { function, .. }
                if function.any(&|f| matches!(f, SetFunction::Routine(routine) if may_read(routine))))
        });
        rel.for_each_expr(&mut |e| self.add(e));
    }

    fn add(&mut self, e: &Expr) {
        use CatalogFunction as F;
        match e {
            Expr::Session {
                function: F::CurrentUser | F::SessionUser | F::CurrentSetting | F::HasRole,
                ..
            } => {
                self.asks_who = true;
            }
            Expr::Routine { routine, .. } => self.may_read |= may_read(routine),
            Expr::Unplanned(u) => self.add_rel(&u.rel),
            _ => {}
        }
        e.for_each_child(&mut |child| self.add(child));
    }
}

fn may_read(routine: &Routine) -> bool {
    routine.desc.volatility != RoutineVolatility::Immutable
}
