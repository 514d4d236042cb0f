//! Bound scalar expressions.
//!
//! An expression is typed, all overloads are chosen and all casts are explicit; evaluating it needs no names and no
//! catalog (but for [`Expr::Session`]). Columns are positions in the row of the operator that evaluates it: for joins,
//! the left input's columns followed by the right's.
//!
//! Inside the planner the same type is used with *column identities* (unique per statement) in the place of positions;
//! lowering replaces them. What leaves the crate has positions only.

use std::sync::Arc;

use meridian_datum::{CastContext, DataType, Datum, ResolvedFunction};
use meridian_introspection::CatalogFunction;

use crate::logical::Unplanned;
use crate::physical::Plan;
use crate::routine::Routine;

/// A bound scalar expression.
#[derive(Clone, Debug)]
pub enum Expr {
    /// A constant of a type.
    Const(Datum, DataType),
    /// A column of the input row.
    Column {
        /// Position in the row.
        index: usize,
        /// Its type.
        ty: DataType,
    },
    /// A value that the enclosing [`Subquery`] or `Apply` operator passes in: element `index` of its `args`, constant
    /// for one run of the plan that mentions it. A subquery nested deeper has arguments of its own.
    Outer {
        /// Position in the enclosing `args`.
        index: usize,
        /// Its type.
        ty: DataType,
    },
    /// `$n`, as index from 0.
    Param {
        /// Index from 0.
        index: usize,
        /// Its type.
        ty: DataType,
    },
    /// A function or operator of the registry. `args` are of `function.arg_types`.
    Call {
        /// The overload.
        function: Arc<ResolvedFunction>,
        /// The arguments.
        args: Vec<Expr>,
    },
    /// A function that asks the catalog or the session. Never strict.
    Session {
        /// Which.
        function: CatalogFunction,
        /// The arguments.
        args: Vec<Expr>,
    },
    /// A call of a user's function, which runs before the expression is evaluated.
    Routine {
        /// Which.
        routine: Arc<Routine>,
        /// One argument for each parameter that goes in.
        args: Vec<Expr>,
    },
    /// A cast that changes type or modifier; errors at evaluation.
    Cast {
        /// What.
        input: Box<Expr>,
        /// The input's type.
        from: DataType,
        /// The result's type, with its modifier.
        to: DataType,
        /// Assignment and explicit casts treat excess length differently.
        context: CastContext,
    },
    /// A value on its way into a domain: it stays as it is, and has to be what the domain asks.
    Domain {
        /// What, of the type beneath.
        input: Box<Expr>,
        /// What is asked.
        rules: Arc<DomainRules>,
    },
    /// A volatile operand that the binder has copied, as that of `CASE random() WHEN`. Its copies within one expression
    /// are evaluated once for a row.
    Shared {
        /// The operand.
        input: Box<Expr>,
        /// The same in all copies.
        id: usize,
    },
    /// Conjunction in Kleene logic; evaluation may stop at the first false.
    And(Vec<Expr>),
    /// Disjunction in Kleene logic; evaluation may stop at the first true.
    Or(Vec<Expr>),
    /// Negation.
    Not(Box<Expr>),
    /// `IS NULL`, `IS NOT NULL` of the value itself. SQL's test of a row's fields is bound to a function instead.
    IsNull {
        /// What.
        input: Box<Expr>,
        /// `IS NOT NULL`.
        negated: bool,
    },
    /// `IS [NOT] TRUE | FALSE`; never NULL. (`IS UNKNOWN` is `IsNull`.)
    IsBool {
        /// A boolean.
        input: Box<Expr>,
        /// TRUE or FALSE.
        value: bool,
        /// `IS NOT`.
        negated: bool,
    },
    /// `IS [NOT] DISTINCT FROM`, both sides of one type.
    IsDistinct {
        /// Left.
        left: Box<Expr>,
        /// Right.
        right: Box<Expr>,
        /// `IS NOT DISTINCT FROM`.
        negated: bool,
    },
    /// `CASE`: the first branch whose condition is true. The simple form is rewritten to conditions.
    Case {
        /// Conditions and results; only what is needed may be evaluated.
        branches: Vec<(Expr, Expr)>,
        /// `ELSE`; NULL when absent.
        otherwise: Box<Expr>,
        /// The common type.
        ty: DataType,
    },
    /// The first argument that is not NULL; later ones are not evaluated.
    Coalesce {
        /// The arguments, of one type.
        args: Vec<Expr>,
        /// The common type.
        ty: DataType,
    },
    /// `NULLIF(left, right)`: `equal` is the comparison that overload resolution chose, `left` cast for it apart.
    NullIf {
        /// The value.
        value: Box<Expr>,
        /// A boolean: value and the other argument are equal.
        equal: Box<Expr>,
    },
    /// `GREATEST`, `LEAST`: NULLs are ignored.
    Extremum {
        /// `GREATEST`.
        greatest: bool,
        /// The arguments, of one type.
        args: Vec<Expr>,
        /// The common type.
        ty: DataType,
    },
    /// `x [NOT] IN (list)` where the list is constant and comparison is equality of one type: a set lookup. The set is
    /// sorted, without NULLs and duplicates.
    InSet {
        /// What.
        input: Box<Expr>,
        /// The values, ascending.
        set: Arc<[Datum]>,
        /// The list has a NULL: no match is NULL then.
        has_null: bool,
        /// `NOT IN`.
        negated: bool,
    },
    /// `left op ANY (array)`, `left op ALL (array)`.
    AnyAll {
        /// `ALL`.
        all: bool,
        /// The comparison of `left` with an element; a boolean operator. Its arguments are already cast.
        function: Arc<ResolvedFunction>,
        /// The left side.
        left: Box<Expr>,
        /// The array.
        array: Box<Expr>,
    },
    /// `ARRAY[...]`.
    Array {
        /// The elements, of one type.
        elements: Vec<Expr>,
        /// The array's type.
        ty: DataType,
    },
    /// `array[i][j]`.
    Subscript {
        /// The array.
        array: Box<Expr>,
        /// The subscripts, integers.
        subscripts: Vec<Expr>,
        /// The element's type.
        ty: DataType,
    },
    /// `ROW(...)` as a value.
    Row(Vec<Expr>),
    /// A subquery.
    Subquery(Box<Subquery>),
    /// A subquery inside the planner. Never leaves it: lowering makes each a [`Expr::Subquery`].
    Unplanned(Box<Unplanned>),
}

/// What a domain asks of its values.
#[derive(Clone, Debug)]
pub struct DomainRules {
    /// The domain, or an array over it, whose elements are asked.
    pub ty: DataType,
    /// It refuses NULL.
    pub not_null: bool,
    /// Conditions with their names, over a row that is the value. One that is false refuses it.
    pub checks: Vec<(String, Expr)>,
    /// Of a composite type: what is asked of its fields, by their places.
    pub fields: Vec<(usize, DomainRules)>,
    /// A value that breaks a constraint becomes NULL instead of an error.
    pub is_test: bool,
}

/// A subquery in an expression.
///
/// With no `args` the plan is the same for every row: it is run once per statement, when it is first needed, and its
/// answer is kept.
#[derive(Clone, Debug)]
pub struct Subquery {
    /// How its rows become a value.
    pub kind: SubqueryKind,
    /// The rows.
    pub plan: Arc<Plan>,
    /// Values from the enclosing row, which the plan reads as [`Expr::Outer`].
    pub args: Vec<Expr>,
    /// The plan calls a volatile function, so equal `args` may give different answers.
    pub is_volatile: bool,
    /// The plan reads the work table of a recursive query around it, so its answers hold for one step only.
    pub reads_work: bool,
    /// Copies with the same identity share one result. With `args` it lasts for one run of the enclosing subquery,
    /// or for one left row of a lateral join.
    pub shared: Option<Arc<SharedResult>>,
    /// The type of the value.
    pub ty: DataType,
}

/// The identity of a subquery across its copies: the address of the allocation.
#[derive(Debug)]
pub struct SharedResult;

/// How the rows of a subquery become a value.
#[derive(Clone, Debug)]
pub enum SubqueryKind {
    /// The single column of the single row; NULL without a row, 21000 with more than one.
    Scalar,
    /// Whether there is a row.
    Exists,
    /// `left op ANY (subquery)`; `IN` is `= ANY`. `NOT IN` is the negation.
    Any(SubqueryComparison),
    /// `left op ALL (subquery)`.
    All(SubqueryComparison),
    /// `ARRAY(subquery)`.
    Array,
}

/// The comparison of a quantified subquery.
#[derive(Clone, Debug)]
pub struct SubqueryComparison {
    /// The left side: one expression per column of the subquery.
    pub left: Vec<Expr>,
    /// A boolean over `left` (columns `0..n`) followed by the subquery's row (columns `n..2n`).
    pub condition: Expr,
    /// `condition` is plain equality column by column, of equal types: the answer may come from a hash set.
    pub is_equality: bool,
}

impl Expr {
    /// From this id on, all expressions of a list share an [`Expr::Shared`], as the assignments of an UPDATE do.
    pub const SHARED_BY_LIST: usize = 1 << 31;

    /// The type of the value.
    pub fn ty(&self) -> DataType {
        match self {
            Expr::Const(_, ty)
            | Expr::Column { ty, .. }
            | Expr::Outer { ty, .. }
            | Expr::Param { ty, .. }
            | Expr::Case { ty, .. }
            | Expr::Coalesce { ty, .. }
            | Expr::Extremum { ty, .. }
            | Expr::Array { ty, .. }
            | Expr::Subscript { ty, .. } => ty.clone(),
            Expr::Cast { to, .. } => to.of_values(),
            Expr::Domain { input, .. } | Expr::Shared { input, .. } => input.ty(),
            Expr::Call { function, .. } => function.result_type.clone(),
            Expr::Session { function: CatalogFunction::CursorValue, args } => args[2].ty(),
            Expr::Session { function, .. } => function.result_type(),
            Expr::Routine { routine, .. } => routine.result.of_values(),
            Expr::NullIf { value, .. } => value.ty(),
            Expr::Row(_) => DataType::Record,
            Expr::Subquery(s) => s.ty.clone(),
            Expr::Unplanned(s) => s.ty.clone(),
            Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::IsBool { .. }
            | Expr::IsDistinct { .. }
            | Expr::InSet { .. }
            | Expr::AnyAll { .. } => DataType::Bool,
        }
    }

    /// A boolean constant.
    pub fn bool(value: bool) -> Expr {
        Expr::Const(Datum::Bool(value), DataType::Bool)
    }

    /// NULL of a type.
    pub fn null(ty: DataType) -> Expr {
        Expr::Const(Datum::Null, ty)
    }

    /// A column.
    pub fn column(index: usize, ty: DataType) -> Expr {
        Expr::Column { index, ty }
    }

    /// The constant, if it is one.
    pub fn as_const(&self) -> Option<&Datum> {
        match self {
            Expr::Const(d, _) => Some(d),
            _ => None,
        }
    }

    /// Calls `f` with every direct child, subqueries' plans not included (but for their arguments and left sides).
    pub fn for_each_child<'a>(&'a self, f: &mut dyn FnMut(&'a Expr)) {
        meridian_datum::tick(16);
        match self {
            Expr::Const(..) | Expr::Column { .. } | Expr::Outer { .. } | Expr::Param { .. } => {}
            Expr::Call { args, .. }
            | Expr::Session { args, .. }
            | Expr::Routine { args, .. }
            | Expr::And(args)
            | Expr::Or(args)
            | Expr::Coalesce { args, .. }
            | Expr::Extremum { args, .. }
            | Expr::Array { elements: args, .. }
            | Expr::Row(args) => args.iter().for_each(f),
            Expr::Cast { input, .. }
            | Expr::Domain { input, .. }
            | Expr::Shared { input, .. }
            | Expr::Not(input)
            | Expr::IsNull { input, .. }
            | Expr::IsBool { input, .. }
            | Expr::InSet { input, .. } => f(input),
            Expr::IsDistinct { left, right, .. } => {
                f(left);
                f(right);
            }
            Expr::Case { branches, otherwise, .. } => {
                for (c, v) in branches {
                    f(c);
                    f(v);
                }
                f(otherwise);
            }
            Expr::NullIf { value, equal } => {
                f(value);
                f(equal);
            }
            Expr::AnyAll { left, array, .. } => {
                f(left);
                f(array);
            }
            Expr::Subscript { array, subscripts, .. } => {
                f(array);
                subscripts.iter().for_each(f);
            }
            Expr::Unplanned(s) => s.left.iter().for_each(f),
            Expr::Subquery(s) => {
                s.args.iter().for_each(&mut *f);
                match &s.kind {
                    SubqueryKind::Any(c) | SubqueryKind::All(c) => c.left.iter().for_each(f),
                    SubqueryKind::Scalar | SubqueryKind::Exists | SubqueryKind::Array => {}
                }
            }
        }
    }

    /// Calls `f` with every direct child, mutably.
    pub fn for_each_child_mut(&mut self, f: &mut dyn FnMut(&mut Expr)) {
        meridian_datum::tick(16);
        match self {
            Expr::Const(..) | Expr::Column { .. } | Expr::Outer { .. } | Expr::Param { .. } => {}
            Expr::Call { args, .. }
            | Expr::Session { args, .. }
            | Expr::Routine { args, .. }
            | Expr::And(args)
            | Expr::Or(args)
            | Expr::Coalesce { args, .. }
            | Expr::Extremum { args, .. }
            | Expr::Array { elements: args, .. }
            | Expr::Row(args) => args.iter_mut().for_each(f),
            Expr::Cast { input, .. }
            | Expr::Domain { input, .. }
            | Expr::Shared { input, .. }
            | Expr::Not(input)
            | Expr::IsNull { input, .. }
            | Expr::IsBool { input, .. }
            | Expr::InSet { input, .. } => f(input),
            Expr::IsDistinct { left, right, .. } => {
                f(left);
                f(right);
            }
            Expr::Case { branches, otherwise, .. } => {
                for (c, v) in branches {
                    f(c);
                    f(v);
                }
                f(otherwise);
            }
            Expr::NullIf { value, equal } => {
                f(value);
                f(equal);
            }
            Expr::AnyAll { left, array, .. } => {
                f(left);
                f(array);
            }
            Expr::Subscript { array, subscripts, .. } => {
                f(array);
                subscripts.iter_mut().for_each(f);
            }
            Expr::Unplanned(s) => s.left.iter_mut().for_each(f),
            Expr::Subquery(s) => {
                s.args.iter_mut().for_each(&mut *f);
                match &mut s.kind {
                    SubqueryKind::Any(c) | SubqueryKind::All(c) => c.left.iter_mut().for_each(f),
                    SubqueryKind::Scalar | SubqueryKind::Exists | SubqueryKind::Array => {}
                }
            }
        }
    }

    /// Whether `f` holds for the expression or anything in it.
    pub fn any(&self, f: &mut dyn FnMut(&Expr) -> bool) -> bool {
        if f(self) {
            return true;
        }
        let mut found = false;
        self.for_each_child(&mut |c| found = found || c.any(f));
        found
    }

    /// Whether it calls a function whose result may be many times larger than its arguments.
    pub fn expands(&self) -> bool {
        self.any(&mut |e| matches!(e, Expr::Call { function, .. } if function.def.expands()))
    }

    /// `true` for a NULL on its way into a domain that is NOT NULL, or whose checks may refuse it. That is an error for
    /// each row, and none without rows.
    pub fn is_refused_null(&self) -> bool {
        let Expr::Domain { input, rules } = self else { return false };
        input.as_const().is_some_and(Datum::is_null)
            && (rules.not_null || !rules.checks.iter().all(|(_, check)| check.admits_null_row()))
    }

    /// `true` if a condition is known not to be false when all columns are NULL.
    fn admits_null_row(&self) -> bool {
        match self {
            Expr::And(parts) => parts.iter().all(Expr::admits_null_row),
            Expr::Or(parts) => parts.iter().any(Expr::admits_null_row),
            Expr::IsNull { input, negated: false } => input.is_null_for_null_row(),
            _ => self.is_null_for_null_row(),
        }
    }

    /// `true` if a value is known to be NULL when all columns are.
    fn is_null_for_null_row(&self) -> bool {
        match self {
            Expr::Column { .. } => true,
            Expr::Cast { input, .. } | Expr::Not(input) | Expr::InSet { input, .. } => {
                input.is_null_for_null_row()
            }
            Expr::And(parts) | Expr::Or(parts) => parts.iter().all(Expr::is_null_for_null_row),
            Expr::Call { function, args } => {
                function.def.strict && args.iter().any(Expr::is_null_for_null_row)
            }
            Expr::AnyAll { function, left, array, .. } => {
                let has_elements = match &**array {
                    Expr::Const(Datum::Array(values), _) => !values.is_empty(),
                    Expr::Array { elements, .. } => elements.iter().any(|element| !element.ty().is_array()),
                    _ => false,
                };
                has_elements && function.def.strict && left.is_null_for_null_row()
            }
            _ => false,
        }
    }

    /// Whether a subquery is in it.
    pub fn has_subquery(&self) -> bool {
        self.any(&mut |e| matches!(e, Expr::Subquery(_) | Expr::Unplanned(_)))
    }

    /// Whether it needs no input row: constants, parameters, outer values and functions of them.
    pub fn is_row_independent(&self) -> bool {
        !self.any(&mut |e| matches!(e, Expr::Column { .. }))
    }
}
