//! Checks values against the constraints of a domain.
//!
//! An expression always has the domain's base type. The constraints are a step of the cast to the domain
//! ([`Expr::Domain`]).

use std::sync::Arc;

use meridian_catalog::{DomainCheck, Object, ObjectId};
use meridian_datum::{
    CastContext, DataType, Datum, Field, Result, SqlError, TimeType, TypeCategory, UserType, parse_text,
};
use sqlparser::ast;

use super::expr::{Clause, Cx};
use super::scope::{FromScope, Scope, ScopeColumn, ScopeTable};
use super::{At, Binder, Resolver};
use crate::expr::{DomainRules, Expr};
use crate::lower::Lowerer;

/// The array over another domain that lies beneath a domain. Its rules are for the elements. Beneath an array over such
/// a domain lies an array of those arrays.
fn array_beneath(ty: &DataType) -> Option<DataType> {
    match ty {
        DataType::Array(element) => array_beneath(element).map(DataType::array),
        DataType::User(domain) => match domain.base()? {
            array @ DataType::Array(_) if array.is_domain() => Some(array.clone()),
            other => array_beneath(other),
        },
        _ => None,
    }
}

/// The type of an `ARRAY[]` that is cast to a domain over an array. `None` for other constructors and targets.
pub(super) fn type_of_empty(array: &ast::Array, to: &DataType) -> Option<DataType> {
    let base = to.base().without_modifier();
    let is_flat = matches!(&base, DataType::Array(element) if !element.is_array());
    (array.elem.is_empty() && is_flat).then_some(base)
}

/// `true` for an array of a domain such as `interval hour`, whose fields tell what a bare number in a text counts. The
/// fields of a plain `interval hour[]` apply only after its elements are read.
pub(super) fn has_elements_with_units(ty: &DataType) -> bool {
    match ty {
        DataType::Array(element) if ty.is_domain() => {
            let innermost = std::iter::successors(Some(element.base()), DataType::element).last();
            matches!(innermost, Some(DataType::Rounded(TimeType::IntervalOf(_), _)))
        }
        _ => array_beneath(ty).is_some_and(|array| has_elements_with_units(&array)),
    }
}

/// Reads a computed text like a literal of the type `to`, whose fields of an interval tell what a bare number counts.
pub(super) fn read_with_units(text: Expr, to: DataType) -> Expr {
    Expr::Cast { input: Box::new(text), from: DataType::Unknown, to, context: CastContext::Assignment }
}

impl Binder<'_> {
    /// A value of a domain, or of an array over one.
    pub(super) fn make_domain(
        &mut self,
        expr: Expr,
        to: &DataType,
        context: CastContext,
        at: u32,
    ) -> Result<Expr> {
        let base = to.base();
        self.params.note_domain(&expr, &base);
        let context = super::types::fitting_context(&expr, &base, context);
        let expr = match expr {
            Expr::Const(Datum::Text(text), DataType::Unknown) if has_elements_with_units(to) => {
                let settings = self.resolver.printers_settings(&base);
                let value = parse_text(settings.as_ref().unwrap_or(self.ctx.eval), &text, &base).at(at)?;
                Expr::Const(value, base.without_modifier())
            }
            // Existing indexes have entries without the units. A new one refuses this cast of a column.
            text if context == CastContext::Explicit
                && text.ty().category() == TypeCategory::String
                && has_elements_with_units(to)
                && (!self.nesting.in_definition || text.as_const().is_some()) =>
            {
                read_with_units(self.built_in_cast(text, &DataType::Text, context, at)?, base.clone())
            }
            other => other,
        };
        let input = match array_beneath(to) {
            Some(array) => self.make_domain(expr, &array, context, at)?,
            None => self.coerce(expr, &base, context, at)?,
        };
        let of = to.user_type().expect("a domain is a user's type");
        let mut rules = DomainRules {
            ty: to.clone(),
            not_null: false,
            checks: Vec::new(),
            fields: Vec::new(),
            is_test: false,
        };
        self.add_rules(of, &mut rules)?;
        if !rules.not_null && rules.checks.is_empty() {
            return Ok(input);
        }
        if matches!(&input, Expr::Domain { rules, .. } if rules.ty == *to) {
            return Ok(input);
        }
        Ok(Expr::Domain { input: Box::new(input), rules: Arc::new(rules) })
    }

    /// See [`crate::plan_domain_check`].
    pub(crate) fn domain_check(&mut self, domain: &DataType) -> Result<Expr> {
        let col = self.draft.new_col();
        let value = Expr::column(col, domain.of_values());
        let checked = self.make_domain(value, domain, CastContext::Assignment, 0)?;
        Lowerer::new(self.ctx.snapshot).expr_over(&checked, &[col])
    }

    /// A composite value, or an array of them, whose fields have to be what their domains ask. Values that come as text or
    /// as parameters have met no cast of their fields.
    pub(super) fn check_fields(&mut self, value: Expr, ty: &DataType) -> Result<Expr> {
        let fields = if self.findings.is_some() { Vec::new() } else { self.field_rules(ty)? };
        if fields.is_empty() {
            return Ok(value);
        }
        let rules =
            DomainRules { ty: ty.clone(), not_null: false, checks: Vec::new(), fields, is_test: false };
        Ok(Expr::Domain { input: Box::new(value), rules: Arc::new(rules) })
    }

    /// A condition that holds if a value meets the constraints of a type and of its fields; `None` if there are none.
    pub(super) fn satisfies(&mut self, value: Expr, ty: &DataType) -> Result<Option<Expr>> {
        // In a row of its own, a value that is NULL is not taken for one that was refused.
        let fields = self.field_rules(&DataType::record_of(vec![Field::new("", ty.clone())]))?;
        if fields.is_empty() {
            return Ok(None);
        }
        let rules =
            DomainRules { ty: DataType::Record, not_null: false, checks: Vec::new(), fields, is_test: true };
        let row = Expr::Domain { input: Box::new(Expr::Row(vec![value])), rules: Arc::new(rules) };
        Ok(Some(super::constructs::is_present(row)))
    }

    fn field_rules(&mut self, ty: &DataType) -> Result<Vec<(usize, DomainRules)>> {
        let mut row = ty.base();
        while let Some(element) = row.element() {
            row = element;
        }
        let mut all = Vec::new();
        let types = row.fields().iter().enumerate().flat_map(|(at, field)| {
            let levels: Vec<DataType> =
                std::iter::successors(Some(field.ty.clone()), array_beneath).collect();
            levels.into_iter().rev().map(move |ty| (at, ty))
        });
        for (at, ty) in types {
            let fields = self.field_rules(&ty)?;
            let mut rules =
                DomainRules { ty: ty.clone(), not_null: false, checks: Vec::new(), fields, is_test: false };
            if let Some(of) = ty.user_type().filter(|_| ty.is_domain()) {
                self.add_rules(of, &mut rules)?;
            }
            if rules.not_null || !rules.checks.is_empty() || !rules.fields.is_empty() {
                all.push((at, rules));
            }
        }
        Ok(all)
    }

    /// What a domain asks: first what those beneath it ask, then its own checks by name.
    fn add_rules(&mut self, of: &UserType, rules: &mut DomainRules) -> Result<()> {
        if let Some(DataType::User(beneath)) = of.base() {
            self.add_rules(beneath, rules)?;
        }
        if of.oid == meridian_datum::commit_timestamp::OID {
            return Ok(());
        }
        let id = ObjectId(of.oid);
        self.effects.note_use(id);
        let Some(Object::Type(desc)) = self.ctx.snapshot.object(id).cloned() else {
            // The row type of a table has no rules.
            if self.ctx.snapshot.table(meridian_catalog::TableId(of.oid)).is_some() {
                return Ok(());
            }
            return Err(SqlError::internal("a domain is in its catalog"));
        };
        let Some(domain) = desc.domain() else { return Ok(()) };
        rules.not_null |= domain.not_null;
        let mut checks: Vec<&DomainCheck> = domain.checks.iter().collect();
        checks.sort_by(|a, b| a.name.cmp(&b.name));
        for check in checks {
            // The check has its own mark, whichever definition casts to the domain.
            let condition = self.with_mark(false, |b| {
                b.load(&check.expr, Some(id), |b, e| b.value_condition(e, &domain.base))
            })?;
            if self.enforces(&condition, check.validated) {
                rules.checks.push((check.name.clone(), condition));
            }
        }
        Ok(())
    }

    /// A condition over VALUE alone.
    pub(super) fn value_condition(&mut self, ast: &ast::Expr, ty: &DataType) -> Result<Expr> {
        let col = self.draft.new_col();
        self.note_declared(col, ty);
        // As in PostgreSQL, VALUE has the collation of the base type.
        self.note_collation(
            col,
            ty,
            super::collation::Derived::Implicit(self.ctx.snapshot.type_collation(ty)),
        );
        let value = ScopeColumn {
            name: "value".into(),
            expr: Expr::column(col, ty.of_values()),
            hidden: false,
            origin: (0, 0),
        };
        let table = ScopeTable {
            alias: "".into(),
            schema: None,
            columns: vec![value],
            invisible: false,
            is_optional: false,
        };
        let scope = Scope { from: FromScope::of_table(table), ..Scope::default() };
        let condition = self.condition(ast, &mut Cx::new(&scope, Clause::Check))?;
        Lowerer::new(self.ctx.snapshot).expr_over(&condition, &[col])
    }

    /// The value for existing rows of a new column without a default: that of its domain, or a NULL that the domain
    /// refuses. `None` where they simply get NULL.
    pub(super) fn value_of_domain(&mut self, column: &crate::ddl::NewColumn) -> Result<Option<Expr>> {
        if let Some(text) = self.resolver.domain_default(&column.ty) {
            return self.stored_default_value(&text, column).map(Some);
        }
        let null = self.coerce(Expr::null(DataType::Unknown), &column.ty, CastContext::Assignment, 0)?;
        Ok(null.is_refused_null().then_some(null))
    }
}

impl Resolver<'_> {
    /// The default that a column's type brings, where the column has none itself.
    pub(super) fn domain_default(&self, ty: &DataType) -> Option<String> {
        let DataType::User(of) = ty else { return None };
        let Some(Object::Type(desc)) = self.ctx.snapshot.object(ObjectId(of.oid)) else { return None };
        let domain = desc.domain()?;
        if domain.ignores_base_default {
            return domain.default.clone();
        }
        domain.default.clone().or_else(|| self.domain_default(&domain.base))
    }
}
