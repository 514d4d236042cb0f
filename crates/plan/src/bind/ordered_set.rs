//! `WITHIN GROUP`: aggregates over values in an order, and the place that a row would have among others.

use std::sync::Arc;

use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState, can_cast, lookup_ordered_set};

use super::expr::{Clause, Cx, position};
use super::func::CallSyntax;
use super::types::needs_order;
use super::{At, Binder};
use crate::expr::Expr;
use crate::physical::{AggregateCall, Aggregation, SortKey};

impl Binder<'_> {
    /// The parts of a call with WITHIN GROUP. Each row has the direct arguments before those that are ordered by.
    pub(super) fn ordered_set(&mut self, call: &CallSyntax<'_>, cx: &Cx<'_, '_>) -> Result<AggregateCall> {
        let at = call.position;
        if call.distinct {
            let message = "cannot use DISTINCT with WITHIN GROUP";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
        }
        if !call.order_by.is_empty() {
            let message = "cannot use multiple ORDER BY clauses with WITHIN GROUP";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
        }
        let mut inner = Cx::new(cx.scope, Clause::AggregateArgument);
        let mut args = Vec::with_capacity(call.args.len() + call.within_group.len());
        for a in &call.args {
            args.push((self.expr(a, &mut inner)?, position(a)));
        }
        let mut order = Vec::with_capacity(call.within_group.len());
        for key in call.within_group {
            let value = self.expr(&key.expr, &mut inner)?;
            let value = self.shared_in_call(value);
            args.push((self.sorted_by(key, value)?, position(&key.expr)));
            order.push(super::order::direction(&key.options));
        }
        let types: Vec<DataType> = args.iter().map(|(a, _)| a.ty()).collect();
        let (direct, keys) = types.split_at(call.args.len());
        let function = lookup_ordered_set(&call.name, direct, keys, order.clone()).at(at)?;
        if call.name == "percentile_cont" && keys == [DataType::Time] {
            self.check_stored_call("percentile_cont of times", at)?;
        }
        let is_sorted = meridian_datum::is_ordered_set(&call.name);
        if !is_sorted
            && direct.iter().zip(keys).any(|(value, key)| {
                can_cast(key, value, CastContext::Implicit) && !can_cast(value, key, CastContext::Implicit)
            })
        {
            self.check_stored_call("a hypothetical value of a wider type than its column", at)?;
        }
        let mut cast = Vec::with_capacity(args.len());
        for ((a, p), ty) in args.into_iter().zip(&function.arg_types) {
            cast.push(self.coerce(a, ty, CastContext::Implicit, p)?);
        }
        let sorted = &cast[call.args.len()..];
        sorted.iter().try_for_each(|key| needs_order(&key.ty(), at))?;
        // Where a row would stand is counted in any order.
        let order_args = if is_sorted { sorted.to_vec() } else { Vec::new() };
        let key = |(column, (descending, nulls_first))| SortKey { column, descending, nulls_first };
        let order_by = order.into_iter().enumerate().filter(|_| is_sorted).map(key).collect();
        let filter = match call.filter {
            Some(f) => Some(self.condition(f, &mut Cx::new(cx.scope, Clause::Filter))?),
            None => None,
        };
        Ok(AggregateCall {
            function: Aggregation::BuiltIn(Arc::new(function)),
            name: call.name.as_str().into(),
            args: cast,
            distinct: false,
            filter,
            order_by,
            order_args,
        })
    }
}

impl AggregateCall {
    /// The arguments before WITHIN GROUP.
    pub fn direct_arguments(&self) -> &[Expr] {
        match &self.function {
            Aggregation::BuiltIn(function) => &self.args[..function.direct_arguments()],
            Aggregation::Defined(_) => &[],
        }
    }
}
