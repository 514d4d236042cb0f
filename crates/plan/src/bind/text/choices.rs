//! The choices that the binder makes for one part of a syntax tree: what its names, operators and calls mean.
//!
//! The printer resolves nothing itself. It prints these, so a stored text cannot depart from the statement by a second
//! opinion.

use std::sync::Arc;

use meridian_catalog::{Callee, OperatorDesc, RoutineDesc};
use meridian_datum::{DataType, ResolvedFunction, Ty};

use crate::bind::Binder;
use crate::bind::scope::{ScopeColumn, ScopeTable};
use crate::expr::Expr;
use crate::logical::ColId;
use crate::same::same_form;

/// Identifies an item of FROM, or another row whose columns have names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::bind) struct TableName {
    pub(super) alias: Arc<str>,
    /// The id of its first column. It tells items of one alias apart, such as `live.price` and `staged.price`.
    pub(super) first: Option<ColId>,
}

impl TableName {
    pub(in crate::bind) fn of(table: &ScopeTable) -> Self {
        let first = table.columns.iter().find(|c| !c.hidden).and_then(|c| c.expr.cols().iter().next());
        TableName { alias: table.alias.clone(), first }
    }
}

/// A column, and the item through which it was found.
#[derive(Clone, Debug)]
pub(in crate::bind) struct TableColumn {
    pub(super) table: TableName,
    pub(super) column: ScopeColumn,
    /// A join has made the column of two. `table` is then only the join's left side.
    pub(super) is_merged: bool,
}

impl TableColumn {
    pub(in crate::bind) fn of(table: &ScopeTable, column: &ScopeColumn) -> Self {
        let is_it = |own: &ScopeColumn| own.name == column.name && same_form(&own.expr, &column.expr);
        let may_be_merged =
            matches!(column.expr, Expr::Column { .. } | Expr::Cast { .. } | Expr::Coalesce { .. })
                && !column.expr.has_subquery();
        let is_merged = may_be_merged && !column.hidden && !table.columns.iter().any(is_it);
        TableColumn { table: TableName::of(table), column: column.clone(), is_merged }
    }

    /// A system column that no scope lists.
    pub(in crate::bind) fn system(table: &ScopeTable, name: &str, expr: &Expr) -> Self {
        let column = ScopeColumn { name: name.into(), expr: expr.clone(), hidden: true, origin: (0, 0) };
        TableColumn::of(table, &column)
    }
}

/// An overload of a built-in function or operator.
#[derive(Clone, Debug)]
pub(in crate::bind) struct Signature {
    pub(super) name: &'static str,
    /// The types of the arguments as they were written.
    pub(super) given: Vec<DataType>,
    /// The types that they are cast to. An argument of any type keeps its own, and a literal stays untyped.
    pub(super) taken: Vec<DataType>,
    pub(super) result: DataType,
}

impl Signature {
    pub(in crate::bind) fn of(function: &ResolvedFunction, given: Vec<DataType>) -> Self {
        let formal = function.def.args;
        let taken = given.iter().zip(&function.arg_types).enumerate().map(|(at, (from, to))| {
            let takes_any = formal.get(at).or(formal.last()) == Some(&Ty::Any);
            // The constructor of a range declares any type too, but reads its literals as the range's subtype.
            let stays_untyped = takes_any && *from == DataType::Unknown && *to == DataType::Text;
            if stays_untyped { from.clone() } else { to.clone() }
        });
        let (name, taken, result) = (function.def.name, taken.collect(), function.result_type.clone());
        Signature { name, given, taken, result }
    }
}

#[derive(Clone, Debug)]
pub(in crate::bind) enum Choice {
    Column(TableColumn),
    /// With its columns, for `ROW(t.*)`.
    WholeRow((TableName, Vec<TableColumn>)),
    /// A routine's parameter, by its index.
    Parameter(usize),
    /// `name(row)` or `parameter.name` selects a field of a row of this type.
    Field(DataType),
    BuiltIn(Signature),
    /// An operand was cast from the first type to the second without being told to.
    Coercion(DataType, DataType),
    Routine(Arc<RoutineDesc>),
    /// A user's operator, for operands of these types.
    Operator(Arc<OperatorDesc>, Vec<DataType>),
    /// A call is a cast to the type that it names.
    Cast(DataType),
    /// A call constructs a range of a user's type.
    Range(DataType),
    Aggregate,
    /// A call is a construct of SQL/JSON or SQL/XML.
    Construct,
    /// A user's function on the search path has the name of the built-in one.
    Shadowed,
    /// `unnest` of several arrays stands for one call each.
    UnnestEach,
}

/// The choices for one part of a tree, in the order of their making. Its operands have their own.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Choices<'q>(pub(super) &'q [Choice]);

impl<'q> Choices<'q> {
    pub(super) fn find<T>(self, pick: impl FnMut(&'q Choice) -> Option<T>) -> Option<T> {
        self.0.iter().find_map(pick)
    }

    pub(super) fn has(self, is_it: impl FnMut(&Choice) -> bool) -> bool {
        self.0.iter().any(is_it)
    }

    /// The overload for arguments of these types. The binder may have used another name, as `=` for NOT IN.
    pub(super) fn signature(self, name: &str, given: &[DataType]) -> Option<&'q Signature> {
        let mut all = self.0.iter().filter_map(|choice| match choice {
            Choice::BuiltIn(signature) if signature.given == given => Some(signature),
            _ => None,
        });
        all.clone().find(|signature| signature.name == name).or_else(|| all.next())
    }

    /// The types that the arguments of a built-in function were cast to; unknown for those that stay as they are.
    pub(super) fn taken(self, name: &str, given: &[DataType]) -> Vec<DataType> {
        if let Some(signature) = self.signature(name, given) {
            return signature.taken.clone();
        }
        let casts = self.0.iter().filter_map(|choice| match choice {
            Choice::Coercion(from, to) => Some((from, to)),
            _ => None,
        });
        let mut casts: Vec<_> = casts.collect();
        let taken = |ty: &DataType| {
            let at = casts.iter().position(|(from, _)| *from == ty);
            at.map_or(DataType::Unknown, |at| casts.remove(at).1.clone())
        };
        given.iter().map(taken).collect()
    }

    /// The user's function that was called by this name. Casts and operators call others on the way.
    pub(super) fn routine(self, name: &str) -> Option<&'q Arc<RoutineDesc>> {
        let (marked, own) = (Callee::marked(name), crate::parse::dotted::split(name).1);
        self.find(|choice| match choice {
            Choice::Routine(routine) if marked == Some(routine.head.id) || routine.head.name == own => {
                Some(routine)
            }
            _ => None,
        })
    }

    pub(super) fn operator(self, symbol: &str, given: &[DataType]) -> Option<&'q Arc<OperatorDesc>> {
        // `ROW(...)` has got the type of the other operand before.
        let is_it = |(own, given): (&DataType, &DataType)| own == given || *given == DataType::Record;
        let fits = |own: &[DataType]| own.len() == given.len() && own.iter().zip(given).all(is_it);
        self.find(|choice| match choice {
            Choice::Operator(operator, own) if operator.head.name == symbol && fits(own) => Some(operator),
            _ => None,
        })
    }

    pub(super) fn has_operator(self) -> bool {
        self.has(|choice| matches!(choice, Choice::Operator(..)))
    }
}

impl Binder<'_> {
    /// Records a choice if the SQL will be stored.
    #[inline]
    pub(in crate::bind) fn chose(&mut self, choice: impl FnOnce() -> Choice) {
        if let Some(findings) = &mut self.findings {
            findings.note_choice(choice());
        }
    }

    /// Records the overload that was chosen for arguments of the `given` types.
    #[inline]
    pub(in crate::bind) fn chose_built_in(
        &mut self,
        function: &ResolvedFunction,
        given: impl FnOnce() -> Vec<DataType>,
    ) {
        self.chose(|| Choice::BuiltIn(Signature::of(function, given())));
    }

    /// Records whether a written `pg_catalog` is needed before the name of a built-in function.
    pub(in crate::bind) fn note_shadow(&mut self, written: &str) {
        if self.findings.is_some()
            && let Some(name) = written.strip_prefix("pg_catalog.")
            && !self.resolver.routines_on_path(name).is_empty()
        {
            self.chose(|| Choice::Shadowed);
        }
    }
}
