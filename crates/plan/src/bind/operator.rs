//! Resolves user-defined operators.

use std::sync::Arc;

use meridian_catalog::OperatorDesc;
use meridian_datum::{
    CastContext, DataType, ResolvedFunction, Result, SqlError, SqlState, can_cast, lookup_operator,
};
use sqlparser::ast::{self, BinaryOperator};

use super::expr::position;
use super::text::Choice;
use super::{At, Binder, Resolver};
use crate::expr::Expr;

/// The built-in operator for one operand or two.
pub(super) fn built_in(symbol: &str, operands: &[DataType]) -> Result<ResolvedFunction> {
    let (right, left) = operands.split_last().expect("an operator has an operand");
    lookup_operator(symbol, left.first(), right)
}

/// The schema in `OPERATOR(schema.symbol)`. sqlparser keeps it as it was spelled.
pub(super) fn operator_schema(op: &BinaryOperator) -> Option<String> {
    let BinaryOperator::PGCustomBinaryOperator(parts) = op else { return None };
    let [schema, _] = parts.as_slice() else { return None };
    Some(schema_name(schema))
}

/// The name of a schema that is spelled so.
pub(super) fn schema_name(spelled: &str) -> String {
    let quoted = spelled.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
    quoted.map_or_else(|| spelled.to_ascii_lowercase(), |name| name.replace("\"\"", "\""))
}

/// The schema of a prefix operator as it is spelled, if it has one, and its symbol.
pub(super) fn prefix_parts(written: &str) -> (Option<&str>, &str) {
    let parts = written.strip_prefix("OPERATOR(").and_then(|rest| rest.strip_suffix(')')?.rsplit_once('.'));
    parts.map_or((None, written), |(schema, symbol)| (Some(schema), symbol))
}

/// `integer === text`
pub(super) fn shown(symbol: &str, operands: &[DataType]) -> String {
    let mut words: Vec<String> = operands.iter().map(|ty| ty.without_modifier().to_string()).collect();
    words.insert(words.len() - 1, symbol.to_owned());
    words.join(" ")
}

/// How many operands are of the operator's own types; `None` where it can't take them.
fn fit(operator: &OperatorDesc, operands: &[DataType]) -> Option<usize> {
    let known = operands.iter().find(|ty| **ty != DataType::Unknown);
    let exact = |(given, wanted): (&DataType, &DataType)| match wanted.polymorphic() {
        Some(kind) => (!kind.is_array() || given.is_array() || *given == DataType::Unknown).then_some(0),
        // An untyped literal is taken to be like the other operand.
        None if *given == DataType::Unknown => {
            Some(usize::from(known.is_some_and(|ty| ty.same_type(wanted))))
        }
        None if given.same_type(wanted) => Some(1),
        None => can_cast(given, wanted, CastContext::Implicit).then_some(0),
    };
    (operands.len() == operator.operands.len())
        .then(|| operands.iter().zip(&operator.operands).map(exact).sum())?
}

/// How many typed operands the operator takes as they are, or as the preferred type of their category.
fn preferred_casts(operator: &OperatorDesc, operands: &[DataType]) -> usize {
    let is_preferred = |(given, wanted): &(&DataType, &DataType)| {
        **given != DataType::Unknown
            && wanted.polymorphic().is_none()
            && (given.same_type(wanted) || (wanted.is_preferred() && wanted.category() == given.category()))
    };
    operands.iter().zip(&operator.operands).filter(is_preferred).count()
}

impl Resolver<'_> {
    /// The users' operators of a symbol that are in a schema, or else in the search path and in its order.
    pub(super) fn operators_named(&self, schema: Option<&str>, symbol: &str) -> Vec<Arc<OperatorDesc>> {
        let snapshot = self.ctx.snapshot;
        if self.user_names == super::load::UserNames::AtHome && schema.is_none() {
            let named = snapshot.operators().filter(|o| o.head.name == symbol);
            return self.at_home(named.cloned().collect(), |o| &o.head);
        }
        let is_visible = |operator: &OperatorDesc| {
            // Stored SQL keeps the operators that it was made with, wherever they have moved.
            if let Some(references) = &self.stored {
                return references.iter().any(|(id, _)| *id == operator.head.id);
            }
            let Some(own) = snapshot.schema_by_id(operator.head.schema) else { return false };
            let is_own = |name: &str| own.name == if name == "$user" { self.ctx.user } else { name };
            let is_found = snapshot.database(self.ctx.database).is_some_and(|d| d.id == own.database)
                && schema.map_or_else(|| self.ctx.search_path.iter().any(|s| is_own(s)), is_own);
            match self.own_body() {
                // The schema in a body by number may have been renamed.
                Some(body) => {
                    (is_found || schema.is_none() || body.sql().is_some())
                        && body.may_mean(self.ctx, operator, is_found)
                }
                None => is_found,
            }
        };
        let mut found: Vec<Arc<OperatorDesc>> =
            snapshot.operators().filter(|o| o.head.name == symbol && is_visible(o)).cloned().collect();
        found.sort_by_key(|o| self.place_on_path(o).unwrap_or(usize::MAX));
        if schema.is_some() { found } else { self.unless_hidden(found) }
    }

    /// The place of an operator's schema in the search path. `None` in stored SQL, whose meaning no path may change.
    fn place_on_path(&self, operator: &OperatorDesc) -> Option<usize> {
        if self.reads_stored_text() || self.own_body().is_some() {
            return None;
        }
        let own = self.ctx.snapshot.schema_by_id(operator.head.schema)?;
        let mut path = self.ctx.search_path.iter();
        path.position(|s| own.name == if s == "$user" { self.ctx.user } else { s.as_str() })
    }

    /// `true` if the search path names `pg_catalog` behind the operator's schema.
    fn precedes_built_ins(&self, operator: &OperatorDesc) -> bool {
        let built_ins = self.ctx.search_path.iter().position(|schema| schema == "pg_catalog");
        self.place_on_path(operator).zip(built_ins).is_some_and(|(own, built_ins)| own < built_ins)
    }
}

impl Binder<'_> {
    /// The user's operator that an expression means. A built-in one comes first, unless it fits worse.
    pub(super) fn user_operator(
        &self,
        schema: Option<&str>,
        symbol: &str,
        operands: &[DataType],
    ) -> Result<Option<Arc<OperatorDesc>>> {
        schema
            .filter(|_| self.resolver.stored.is_none())
            .map_or(Ok(()), |schema| self.resolver.check_schema(schema))?;
        let named = self.resolver.operators_named(schema, symbol).into_iter();
        let mut fits: Vec<_> = named.filter_map(|o| Some((fit(&o, operands)?, o))).collect();
        // An operator over domains replaces a built-in one only for operands that have those domains.
        let is_plain = |operator: &OperatorDesc| !operator.operands.iter().any(DataType::is_domain);
        if schema.is_none() && !fits.is_empty() && built_in(symbol, operands).is_ok() {
            fits.retain(|(_, operator)| is_plain(operator));
        }
        let Some(best) = fits.iter().map(|(exact, _)| *exact).max() else { return Ok(None) };
        if let (None, Ok(usual)) = (schema, built_in(symbol, operands))
            && self.has_function(usual.def)
        {
            let formal = usual.def.args.iter().map(|ty| ty.data_type());
            let is_exact =
                formal.zip(operands).all(|(formal, ty)| formal.is_some_and(|formal| formal.same_type(ty)));
            // A built-in operator for operands of any type gives way to one that declares more of their types.
            let is_better = || {
                let formal: Vec<_> = usual.def.args.iter().map(|ty| ty.data_type()).collect();
                let same =
                    formal.iter().zip(operands).filter_map(|(own, ty)| Some(own.as_ref()?.same_type(ty)));
                formal.iter().any(Option::is_none)
                    && same.filter(|is_same| *is_same).count() < best
                    && !operands.contains(&DataType::Unknown)
                    && !self.resolver.reads_stored_text()
                    && self.resolver.own_body().is_none()
            };
            let is_hidden =
                fits.iter().any(|(exact, o)| *exact == best && self.resolver.precedes_built_ins(o));
            if (is_exact && !is_hidden) || (best < operands.len() && !is_better()) {
                return Ok(None);
            }
        }
        fits.retain(|(exact, _)| *exact == best);
        // It also gives way to a user's operator over their base types.
        if fits.iter().any(|(_, operator)| is_plain(operator)) {
            fits.retain(|(_, operator)| is_plain(operator));
        }
        let most = fits.iter().map(|(_, operator)| preferred_casts(operator, operands)).max();
        fits.retain(|(_, operator)| Some(preferred_casts(operator, operands)) == most);
        if fits.iter().any(|(_, other)| other.operands != fits[0].1.operands) {
            let message = format!("operator is not unique: {}", shown(symbol, operands));
            return Err(SqlError::new(SqlState::AMBIGUOUS_FUNCTION, message).with_hint(
                "Could not choose a best candidate operator. You might need to add explicit type casts.",
            ));
        }
        self.chosen_operator(schema, fits.swap_remove(0).1).map(Some)
    }

    fn chosen_operator(
        &self,
        schema: Option<&str>,
        operator: Arc<OperatorDesc>,
    ) -> Result<Arc<OperatorDesc>> {
        if schema.is_none() && self.resolver.stored.is_none() {
            self.resolver.check_trust("operator", &operator.head)?;
        }
        Ok(operator)
    }

    /// The user's operator for operands of which one has a domain: that over their very types, or else the usual one.
    pub(super) fn operator_over_domains(
        &self,
        schema: Option<&str>,
        symbol: &str,
        operands: &[DataType],
        domains: &[Option<DataType>],
    ) -> Result<Option<Arc<OperatorDesc>>> {
        if let Some(domain) = domains.iter().flatten().next() {
            // An untyped literal is taken to be like the other operand.
            let oid = |(ty, own): (&DataType, &Option<DataType>)| match own {
                Some(own) => own.oid(),
                None if *ty == DataType::Unknown => domain.oid(),
                None => ty.oid(),
            };
            let is_exact = |o: &Arc<OperatorDesc>| {
                o.operands.iter().map(DataType::oid).eq(operands.iter().zip(domains).map(oid))
            };
            if let Some(exact) = self.resolver.operators_named(schema, symbol).into_iter().find(is_exact) {
                return self.chosen_operator(schema, exact).map(Some);
            }
        }
        self.user_operator(schema, symbol, operands)
    }

    /// A written operator as a call of a user's, if an operand has a domain and there is such an operator.
    pub(super) fn call_over_domains(
        &mut self,
        schema: Option<&str>,
        symbol: &str,
        operands: &[(&ast::Expr, &Expr)],
        at: u32,
    ) -> Result<Option<Expr>> {
        if schema == Some("pg_catalog")
            || operands.iter().all(|(written, _)| self.domain_of(written).is_none())
        {
            return Ok(None);
        }
        let domains: Vec<_> = operands.iter().map(|(written, _)| self.domain_of(written)).collect();
        let types: Vec<DataType> = operands.iter().map(|(_, value)| value.ty()).collect();
        let Some(found) = self.operator_over_domains(schema, symbol, &types, &domains).at(at)? else {
            return Ok(None);
        };
        let values = operands.iter().map(|(_, value)| (*value).clone()).collect();
        self.apply_operator(&found, values, &domains, at).map(Some)
    }

    /// Refuses the forms that imply an operator, if a user has defined that operator for the operand's domain.
    pub(super) fn refuse_implied_operator(&self, e: &ast::Expr) -> Result<()> {
        use ast::Expr as A;
        let (operand, symbol) = match e {
            // PostgreSQL compares several literals as an array of the base type.
            A::InList { list, .. }
                if list.len() > 1 && list.iter().all(|item| matches!(item, A::Value(_))) =>
            {
                return Ok(());
            }
            A::InList { expr, negated, .. } => (expr, if *negated { "<>" } else { "=" }),
            A::InSubquery { expr, .. }
            | A::IsDistinctFrom(expr, _)
            | A::IsNotDistinctFrom(expr, _)
            | A::Case { operand: Some(expr), .. }
            | A::AnyOp { left: expr, compare_op: BinaryOperator::Eq, .. } => (expr, "="),
            A::Between { expr, .. } => (expr, ">="),
            A::Like { expr, negated, .. } => (expr, if *negated { "!~~" } else { "~~" }),
            _ => return Ok(()),
        };
        self.refuse_operator_of(self.domain_of(operand), symbol).map_err(|error| error.at(position(e)))
    }

    /// The same for an operand of this domain.
    pub(super) fn refuse_operator_of(&self, domain: Option<DataType>, symbol: &str) -> Result<()> {
        let Some(domain) = domain.filter(|_| self.resolver.stored.is_none()) else { return Ok(()) };
        let operators = self.resolver.operators_named(None, symbol);
        if operators.iter().any(|o| o.operands.len() == 2 && o.operands[0].oid() == domain.oid()) {
            let what = format!("a form that implies the operator {symbol} of domain {domain}");
            return Err(SqlError::unsupported(what).with_hint("Write the operator itself."));
        }
        Ok(())
    }

    /// A use of a user's operator, which is a call of its function.
    pub(super) fn apply_operator(
        &mut self,
        operator: &Arc<OperatorDesc>,
        operands: Vec<Expr>,
        domains: &[Option<DataType>],
        at: u32,
    ) -> Result<Expr> {
        self.effects.note_use(operator.head.id);
        self.chose(|| Choice::Operator(operator.clone(), operands.iter().map(Expr::ty).collect()));
        let cast = |(operand, ty): (Expr, &DataType)| match ty.polymorphic() {
            Some(_) => Ok(operand),
            None => self.coerce(operand, ty, CastContext::Implicit, at),
        };
        let args = operands.into_iter().zip(&operator.operands).map(cast).collect::<Result<_>>()?;
        self.call_callee(&operator.function, args, domains, at)
    }
}
