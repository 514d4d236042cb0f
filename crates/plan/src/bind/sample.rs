//! `TABLESAMPLE`.

use std::sync::Arc;

use meridian_catalog::{EXTENSIONS, Relation};
use meridian_datum::func::sample::{SAMPLE, SAMPLE_AGAIN, SAMPLE_SIZE};
use meridian_datum::{CastContext, DataType, ResolvedFunction, Result, SqlError, SqlState};
use sqlparser::ast::{self, TableSampleKind, TableSampleMethod};

use super::expr::{Clause, Cx, position};
use super::from::FromItem;
use super::scope::Scope;
use super::{At, Binder, names_of, position_of};
use crate::expr::Expr;
use crate::logical::{Order, Rel};

impl Binder<'_> {
    /// A part of a table's rows, each of which is taken by itself. SYSTEM does the same: rows lie in no blocks.
    pub(super) fn sampled(
        &mut self,
        mut item: FromItem,
        name: &ast::ObjectName,
        sample: &TableSampleKind,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        let at = position_of(name);
        let (TableSampleKind::BeforeTableAlias(sample) | TableSampleKind::AfterTableAlias(sample)) = sample;
        let parts = names_of(name)?;
        let is_named = matches!(parts.as_slice(), [single] if parent.cte(single).is_some());
        // The key tells rows apart; those of partitions and of the catalog are told apart by all columns.
        let key = match self.resolver.find_relation(&parts)? {
            Some(Relation::Table(table)) if !is_named && !self.has_tables_below(&table) => {
                table.key_ordinals().to_vec()
            }
            Some(Relation::Table(_)) if !is_named => Vec::new(),
            Some(Relation::Virtual(table)) if !is_named && !table.is_view => Vec::new(),
            _ => {
                let message = "TABLESAMPLE clause can only be applied to tables and materialized views";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at));
            }
        };
        let (method, args) = method_of(sample).at(at)?;
        let has_extension =
            || EXTENSIONS.iter().any(|e| e.name == "tsm_system_rows" && self.resolver.has_extension(e));
        let is_counted = method.rsplit('.').next() == Some("system_rows") && has_extension();
        if !is_counted && !matches!(method.as_str(), "system" | "bernoulli") {
            let message = format!("tablesample method {method} does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).at(at));
        }
        let [share] = args.as_slice() else {
            let message = format!("tablesample method {method} requires 1 argument, not {}", args.len());
            return Err(SqlError::new(SqlState::INVALID_TABLESAMPLE_ARGUMENT, message).at(at));
        };
        let mut cx = Cx::new(parent, Clause::FromFunction);
        let percentage = self.expr(share, &mut cx)?;
        let here = position(share);
        if is_counted {
            if sample.seed.is_some() {
                let message = format!("tablesample method {method} does not support REPEATABLE");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at));
            }
            item.rel = self.random_rows(item.rel, percentage, here)?;
            return Ok(item);
        }
        let mut args = vec![self.coerce(percentage, &DataType::Float4, CastContext::Assignment, here)?];
        let mut def = &SAMPLE;
        if let Some(seed) = &sample.seed {
            let number = self.literal(&seed.value)?;
            args.push(self.coerce(number, &DataType::Float8, CastContext::Assignment, here)?);
            let columns = item.scope.tables.iter().flat_map(|t| &t.columns).enumerate();
            let own = columns.filter(|(ordinal, _)| key.is_empty() || key.contains(ordinal));
            args.extend(own.map(|(_, column)| column.expr.clone()));
            def = &SAMPLE_AGAIN;
        }
        let arg_types = args.iter().map(Expr::ty).collect();
        let function = ResolvedFunction { def, arg_types, result_type: DataType::Bool };
        let taken = Expr::Call { function: Arc::new(function), args };
        let rel = std::mem::replace(&mut item.rel, Rel::single_row());
        item.rel = rel.filter(vec![taken]);
        Ok(item)
    }

    /// `SYSTEM_ROWS`: so many rows, in random order.
    fn random_rows(&mut self, rel: Rel, count: Expr, at: u32) -> Result<Rel> {
        let size = ResolvedFunction {
            def: &SAMPLE_SIZE,
            arg_types: vec![DataType::Int8],
            result_type: DataType::Int8,
        };
        let count = self.coerce(count, &DataType::Int8, CastContext::Assignment, at)?;
        let limit = Some(self.call(size, vec![count], at)?);
        let col = self.draft.new_col();
        let mut exprs: Vec<_> =
            rel.typed_cols().into_iter().map(|(id, ty)| (id, Expr::column(id, ty))).collect();
        exprs.push((col, self.call_named("random", Vec::new(), at)?));
        let input = Box::new(Rel::Project { input: Box::new(rel), exprs });
        let sorted = Rel::Sort { input, keys: vec![Order { col, descending: false, nulls_first: false }] };
        Ok(Rel::Limit { input: Box::new(sorted), limit, offset: None })
    }
}

/// The name of the method, and its arguments.
pub(super) fn method_of(sample: &ast::TableSample) -> Result<(String, Vec<&ast::Expr>)> {
    let quantity = sample.quantity.as_ref().filter(|q| q.unit.is_none() && sample.offset.is_none());
    // What sqlparser does not take for a method's name is a function to it.
    match (&sample.name, quantity.map(|quantity| &quantity.value)) {
        (None, Some(ast::Expr::Function(f))) => {
            super::func::call_syntax(f).map(|call| (call.name, call.args))
        }
        (Some(TableSampleMethod::System), Some(value)) => Ok(("system".to_owned(), vec![value])),
        (Some(TableSampleMethod::Bernoulli), Some(value)) => Ok(("bernoulli".to_owned(), vec![value])),
        _ => Err(SqlError::unsupported("this form of TABLESAMPLE")),
    }
}
