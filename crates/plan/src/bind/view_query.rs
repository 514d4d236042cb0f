//! Where the query of a view is bound.
//!
//! The stored text is parsed once for each version of the view, and bound wherever the view is named, in place of the name:
//! what surrounds it is optimized together with it. What it names is found by id, without a search path, under whatever name it
//! has got since.

use std::sync::Arc;

use meridian_catalog::{Sql, ViewDesc};
use meridian_datum::func::parts;
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError};
use sqlparser::ast;

use super::from::{FromItem, named};
use super::scope::{FromScope, Scope, ScopeColumn, ScopeTable};
use super::{At, Binder, BoundQuery};
use crate::expr::Expr;
use crate::logical::Rel;
use crate::physical::Plan;

/// Whether a view has an option that is on or off.
pub(super) fn is_set(view: &ViewDesc, option: &str) -> bool {
    let is_on = |value: &str| matches!(value, "true" | "on" | "yes" | "1");
    view.options.iter().any(|(name, value)| name == option && is_on(&value.to_lowercase()))
}

/// Rows of which no condition of the statement may tell more than the view shows.
pub(super) fn behind_barrier(rel: Rel, is_barrier: bool) -> Rel {
    if is_barrier { Rel::Guard { input: Box::new(rel) } } else { rel }
}

impl Binder<'_> {
    /// A view in FROM: the rows of its query under the names of its columns.
    pub(super) fn view_item(
        &mut self,
        view: &Arc<ViewDesc>,
        alias: Option<&ast::TableAlias>,
        at: u32,
    ) -> Result<FromItem> {
        let id = view.head.id;
        self.effects.note_use(id);
        self.nesting.enter_view(view)?;
        let first_reached = self.effects.accesses.reached().len();
        let types: Vec<_> = view.columns.iter().map(|c| &c.ty).collect();
        // A position in the view's text means nothing to the client.
        let bound = self.as_view(view, |b| b.stored_query_as(&view.query, &types));
        let bound = bound.map_err(SqlError::without_position);
        self.nesting.leave_view();
        let bound = self.with_distinct_ids(bound.at(at)?);
        assert_eq!(bound.columns.len(), view.columns.len(), "a view has the columns of its query");
        let column =
            |(i, (c, out)): (usize, (&meridian_catalog::ViewColumn, &super::query::OutCol))| ScopeColumn {
                name: c.name.as_str().into(),
                expr: Expr::column(out.col, out.ty.clone()),
                hidden: false,
                origin: (id.0, i as i16 + 1),
            };
        let columns: Vec<ScopeColumn> =
            view.columns.iter().zip(&bound.columns).enumerate().map(column).collect();
        let numbers = (1..=view.columns.len() as u32).map(meridian_catalog::ColumnId).collect();
        let cols: Vec<_> = bound.columns.iter().map(|c| c.col).collect();
        self.effects.accesses.leave_view(first_reached, &cols);
        self.reach(id, numbers, &cols);
        let rel = behind_barrier(bound.rel, is_set(view, "security_barrier"));
        if let Some(alias) = alias {
            return named(rel, columns, None, alias);
        }
        let schema = self.ctx.snapshot.schema_by_id(view.head.schema).map(|s| s.name.as_str().into());
        let table = ScopeTable {
            alias: view.head.name.as_str().into(),
            schema,
            columns,
            invisible: false,
            is_optional: false,
        };
        Ok(FromItem { rel, scope: FromScope::of_table(table) })
    }

    /// Binds the query of a stored text.
    pub(super) fn stored_query(&mut self, sql: &Sql) -> Result<BoundQuery> {
        let bound = self.load_query(sql, |b, query| b.query(query, &Scope::default()))?;
        self.draft.size.view(&bound.rel)?;
        Ok(bound)
    }

    /// Binds a stored query whose columns were recorded with `types`. They keep these types, even if an upgrade has
    /// changed the type of a system column that the query reads.
    fn stored_query_as(&mut self, sql: &Sql, types: &[&DataType]) -> Result<BoundQuery> {
        let mut bound = self.stored_query(sql)?;
        let has_changed = |now: &DataType, then: &DataType| {
            now.user_type().is_none() && then.user_type().is_none() && now.oid() != then.oid()
        };
        // Earlier releases recorded fewer domains, and their texts have casts that drop some.
        let has_other_domain =
            |col, ty: &DataType| self.domain_of_column(col).as_ref() != ty.is_domain().then_some(ty);
        if !bound
            .columns
            .iter()
            .zip(types)
            .any(|(c, ty)| has_changed(&c.ty, ty) || has_other_domain(c.col, ty))
        {
            return Ok(bound);
        }
        let mut exprs = Vec::new();
        for (c, &ty) in bound.columns.iter_mut().zip(types) {
            let (mut value, col) = (Expr::column(c.col, c.ty.clone()), self.draft.new_col());
            if has_changed(&c.ty, ty) {
                value = self.as_recorded(value, ty)?;
                c.ty = ty.clone();
            }
            self.copy_collations(&[c.col], &[col]);
            self.note_declared(col, ty);
            c.col = col;
            exprs.push((col, value));
        }
        Ok(BoundQuery { rel: Rel::Project { input: Box::new(bound.rel), exprs }, ..bound })
    }

    /// A value of the type that an earlier release recorded for its column.
    fn as_recorded(&mut self, value: Expr, ty: &DataType) -> Result<Expr> {
        // Before version 6, a slice of a vector had the vector's type. Its subscripts must still begin at 1.
        if matches!(ty, DataType::Int2Vector | DataType::OidVector) && value.ty().is_array() {
            let ends =
                [parts::FROM_START, parts::TO_END].map(|end| Expr::Const(Datum::Int(end), DataType::Int8));
            let bounds = Expr::Array { elements: ends.to_vec(), ty: DataType::array(DataType::Int8) };
            return Ok(crate::collated::call(&parts::SLICE, vec![value, bounds], ty.clone()));
        }
        // Every type casts to and from text.
        let text = self.built_in_cast(value, &DataType::Text, CastContext::Explicit, 0)?;
        self.built_in_cast(text, ty, CastContext::Explicit, 0)
    }

    /// The plan of a stored query, whose rows go into columns of these types.
    pub(super) fn rows_of(&mut self, query: &Sql, types: &[&DataType]) -> Result<Plan> {
        let bound = self.stored_query_as(query, types)?;
        self.plan_of_rows(bound)
    }
}
