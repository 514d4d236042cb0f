//! Derives the domains of expressions, and the precisions of their times.
//!
//! A bound expression has the type beneath its domain, so that operators, indexes and statistics need not know domains.
//! The *declared* type is kept beside it, for `pg_typeof` and for the columns of new tables and views.
//! `timestamp(0)` is a declared type too. Unlike a domain, its precision does not pass through a function.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use meridian_datum::DataType;
use sqlparser::ast;

use super::Binder;
use super::func::call_syntax;
use super::query::OutCol;
use crate::collated::as_label;
use crate::expr::Expr;
use crate::logical::{ColId, UnplannedKind};

/// The columns and expressions of a statement whose type is a domain or a rounded time, or an array over one.
#[derive(Clone, Debug, Default)]
pub(super) struct Domains {
    pub(super) columns: RefCell<BTreeMap<ColId, DataType>>,
    /// By the address of their syntax. Binding an expression replaces the entry of an earlier one at its address.
    exprs: BTreeMap<usize, DataType>,
    /// The operands whose domain is that of the expression around them.
    kept: RefCell<BTreeSet<usize>>,
    /// The results of users' aggregates, by the address of the first argument. Other clauses of a call are bound later.
    aggregates: BTreeMap<usize, DataType>,
    /// The domain that the cast, the field or the call that is being bound gives its result.
    result: Option<DataType>,
    /// The call that has just been bound is of a user's function, whose name says nothing of its result.
    is_users_call: bool,
}

impl Domains {
    /// The declared type of an expression.
    pub(super) fn of(&self, e: &ast::Expr) -> Option<&DataType> {
        self.exprs.get(&address(e))
    }

    /// `true` if an operand passes its domain on, so that a definition must not cast it to the base type.
    pub(super) fn is_kept(&self, e: &ast::Expr) -> bool {
        self.kept.borrow().contains(&address(e))
    }
}

fn address(e: &ast::Expr) -> usize {
    std::ptr::from_ref(e).addr()
}

fn is_rounded(ty: &DataType) -> bool {
    match ty {
        DataType::Array(element) => is_rounded(element),
        _ => matches!(ty, DataType::Rounded(..)),
    }
}

/// `true` if the type says more than the type of a bound expression does.
pub(super) fn is_declared(ty: &DataType) -> bool {
    ty.is_domain() || is_rounded(ty)
}

/// The declared type of the elements of an array, or of a domain over an array.
fn element_of(ty: &DataType) -> Option<DataType> {
    match ty {
        DataType::User(user) => element_of(user.base()?),
        _ => ty.element().filter(is_declared),
    }
}

fn array_over(ty: DataType) -> DataType {
    if ty.is_array() { ty } else { DataType::array(ty) }
}

/// The domain that all have, if there is one.
fn common(mut domains: impl Iterator<Item = Option<DataType>>) -> Option<DataType> {
    let first = domains.next()??;
    domains.all(|other| other.as_ref() == Some(&first)).then_some(first)
}

impl Binder<'_> {
    /// Records the declared type of a column.
    pub(super) fn note_declared(&self, col: ColId, ty: &DataType) {
        let mut columns = self.draft.domains.columns.borrow_mut();
        if is_declared(ty) {
            columns.insert(col, ty.clone());
        } else {
            columns.remove(&col);
        }
    }

    /// Records the domain of a column that has the elements of an array.
    pub(super) fn note_element(&self, col: ColId, array: &Expr) {
        if let Some(domain) =
            self.declared_of_value(array).as_ref().and_then(element_of).filter(DataType::is_domain)
        {
            self.note_declared(col, &domain);
        }
    }

    /// Gives the column of a set operation the declared type that both operands have.
    pub(super) fn note_common_declared(&self, col: ColId, operands: [&OutCol; 2]) {
        operands.iter().for_each(|operand| self.draft.xmins.pass(operand.col, col));
        if let Some(domain) = common(operands.iter().map(|c| self.declared_of_column(c.col))) {
            self.note_declared(col, &domain);
        }
    }

    pub(super) fn declared_of_column(&self, col: ColId) -> Option<DataType> {
        self.draft.domains.columns.borrow().get(&col).cloned()
    }

    pub(super) fn domain_of_column(&self, col: ColId) -> Option<DataType> {
        self.declared_of_column(col).filter(DataType::is_domain)
    }

    /// The modifier that describes a result's column to clients, if the column has rounded times.
    pub(crate) fn time_modifier(&self, column: &OutCol) -> Option<i32> {
        let declared = self.declared_of_column(column.col)?.base();
        (is_rounded(&declared) && declared.same_type(&column.ty)).then(|| declared.type_modifier())
    }

    /// See [`OutputColumn::declared`](crate::OutputColumn::declared). Only a table's writer checks commit timestamps.
    pub(crate) fn declared_result(&self, column: &OutCol) -> Option<DataType> {
        self.declared_of_column(column.col).filter(|ty| ty.same_type(&column.ty) && !ty.is_commit_timestamp())
    }

    /// The type that a view or a table gives a query's column.
    pub(super) fn declared_type(&self, column: &OutCol) -> DataType {
        let domain = self.declared_of_column(column.col).filter(|domain| domain.same_type(&column.ty));
        domain.unwrap_or_else(|| column.ty.clone())
    }

    /// The declared type of an expression that has just been bound.
    pub(super) fn declared_of(&self, e: &ast::Expr) -> Option<DataType> {
        self.draft.domains.of(e).cloned()
    }

    /// The domain of an expression that has just been bound.
    pub(crate) fn domain_of(&self, e: &ast::Expr) -> Option<DataType> {
        self.declared_of(e).filter(DataType::is_domain)
    }

    /// The declared type that all these expressions have.
    pub(super) fn common_declared<'e>(
        &self,
        exprs: impl IntoIterator<Item = &'e ast::Expr>,
    ) -> Option<DataType> {
        if self.draft.domains.exprs.is_empty() {
            return None;
        }
        let exprs: Vec<&ast::Expr> = exprs.into_iter().collect();
        let domain = common(exprs.iter().map(|e| self.declared_of(e)))?;
        if domain.is_domain() {
            self.draft.domains.kept.borrow_mut().extend(exprs.into_iter().map(address));
        }
        Some(domain)
    }

    /// Notes the type that the cast, the field or the call that is being bound declares for its result.
    pub(super) fn declare_result(&mut self, ty: &DataType) {
        self.draft.domains.result = is_declared(ty).then(|| ty.clone());
    }

    /// Notes the type that a user's aggregate declares for its result.
    pub(super) fn declare_aggregate(&mut self, first: &ast::Expr, ty: &DataType) {
        self.draft.domains.aggregates.insert(address(first), ty.clone());
    }

    /// Notes that a call has resolved to a user's function.
    pub(super) fn declare_users_call(&mut self) {
        self.draft.domains.is_users_call = true;
    }

    /// Takes back what [`Self::declare_result`] has noted.
    pub(super) fn take_declared(&mut self) -> Option<DataType> {
        self.draft.domains.result.take()
    }

    /// Notes the result of subscripts behind a value that had this domain.
    pub(super) fn declare_element(&mut self, array: Option<DataType>, result: &Expr) {
        let element = array.as_ref().and_then(element_of);
        self.draft.domains.result = element
            .map(|e| if result.ty().is_array() && !e.same_type(&result.ty()) { array_over(e) } else { e });
    }

    /// Derives the domain of an expression from those of its operands.
    pub(super) fn note_domain(&mut self, e: &ast::Expr, bound: &Expr) {
        use ast::Expr as A;
        let result = self.take_declared();
        let is_users_call = std::mem::take(&mut self.draft.domains.is_users_call);
        let Domains { columns, exprs, aggregates, .. } = &self.draft.domains;
        let is_first = result.is_some() || matches!(bound, Expr::Param { .. });
        if !is_first && exprs.is_empty() && aggregates.is_empty() && columns.borrow().is_empty() {
            return;
        }
        let domain = match e {
            A::Nested(inner) | A::Collate { expr: inner, .. } => self.declared_of(inner),
            A::Cast { .. } | A::TypedString(_) | A::Interval(_) | A::CompoundFieldAccess { .. } => result,
            A::Identifier(_) | A::CompoundIdentifier(_) | A::Value(_) | A::Subquery(_) => {
                result.or_else(|| self.declared_of_value(bound))
            }
            A::Case { conditions, else_result: Some(otherwise), .. } => {
                self.common_declared(conditions.iter().map(|c| &c.result).chain([&**otherwise]))
            }
            A::Array(array) => self.common_declared(&array.elem).map(array_over),
            A::BinaryOp { left, op: ast::BinaryOperator::StringConcat, right } if bound.ty().is_array() => {
                self.common_array(&[&**left, &**right])
            }
            A::BinaryOp { .. } | A::UnaryOp { .. } => result,
            A::Function(_) if is_users_call => result,
            A::Function(f) => result.or_else(|| self.domain_of_call(f, bound)),
            _ => None,
        };
        match domain.filter(|domain| domain.same_type(&bound.ty())) {
            Some(domain) => self.draft.domains.exprs.insert(address(e), domain),
            None => self.draft.domains.exprs.remove(&address(e)),
        };
    }

    /// The declared type of a column, a variable or a subquery.
    fn declared_of_value(&self, value: &Expr) -> Option<DataType> {
        match as_label(value).map_or(value, |(text, ..)| text) {
            Expr::Column { index, .. } => self.declared_of_column(*index),
            Expr::Param { index, .. } => {
                self.variables().nth(*index).map(|v| v.ty.clone()).filter(DataType::is_domain)
            }
            Expr::Unplanned(query) if query.kind == UnplannedKind::Scalar => {
                self.declared_of_column(query.cols[0])
            }
            Expr::Unplanned(query) if query.kind == UnplannedKind::Array => {
                self.declared_of_column(query.cols[0]).map(array_over)
            }
            other => Some(other.ty()).filter(DataType::is_domain),
        }
    }

    /// The domain of a built-in function whose result has the type of its arguments.
    fn domain_of_call(&self, f: &ast::Function, bound: &Expr) -> Option<DataType> {
        if matches!(f.args, ast::FunctionArguments::Subquery(_)) {
            return self.declared_of_value(bound);
        }
        let call = call_syntax(f).ok()?;
        let first = || self.domain_of(call.args.first()?);
        match call.name.as_str() {
            "coalesce" | "greatest" | "least" => self.common_declared(call.args.iter().copied()),
            "nullif" => self.declared_of(call.args.first()?).filter(is_rounded),
            "lag" | "lead" => {
                self.common_declared(call.args.iter().copied().step_by(2)).filter(DataType::is_domain)
            }
            "first_value" | "last_value" | "nth_value" => {
                self.common_declared(call.args.first().copied()).filter(DataType::is_domain)
            }
            "mode" | "percentile_disc" => self.domain_of(&call.within_group.first()?.expr),
            "array_agg" | "array_fill" => first().map(array_over),
            "unnest" => element_of(&first()?).filter(DataType::is_domain),
            "array_append" | "array_prepend" | "array_cat" | "array_remove" | "array_replace" => {
                self.common_array(&call.args)
            }
            // A user's function that yields rows is a column here.
            name if self.yields_rows(name) => self.declared_of_value(bound),
            _ if self.names_aggregate(&call.written) => self
                .draft
                .domains
                .aggregates
                .get(&address(call.args.first()?))
                .cloned()
                .filter(DataType::is_domain),
            _ => None,
        }
    }

    /// The array over the domain that all operands have, as values or as elements.
    fn common_array(&self, operands: &[&ast::Expr]) -> Option<DataType> {
        let element = |e: &&ast::Expr| {
            self.domain_of(e).and_then(|ty| if ty.base().is_array() { element_of(&ty) } else { Some(ty) })
        };
        let domain = common(operands.iter().map(element)).filter(DataType::is_domain)?;
        self.draft.domains.kept.borrow_mut().extend(operands.iter().map(|e| address(e)));
        Some(DataType::array(domain))
    }
}
