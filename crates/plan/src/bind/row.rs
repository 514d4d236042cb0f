//! Whole rows as values: a table's name alone, `t.*`, and what functions of several columns give.

use std::sync::Arc;

use meridian_datum::{
    CastContext, Code, DataType, Datum, Field, FunctionDef, RecordValue, ResolvedFunction, Result, Ty,
    Volatility,
};
use sqlparser::ast;

use super::Binder;
use super::expr::disjunction;
use super::from::FromItem;
use super::scope::{Scope, ScopeColumn, ScopeTable, find_table};
use super::text::{Choice, TableColumn, TableName};
use crate::expr::Expr;
use crate::parse::markers::is_whole_row;

/// See [`DataType::record_of`].
pub(super) fn anonymous(fields: Vec<Field>) -> DataType {
    DataType::record_of(fields)
}

/// The same from the columns of a function.
pub(crate) fn of_columns(columns: &[(Arc<str>, DataType)]) -> DataType {
    anonymous(columns.iter().map(|(name, ty)| Field::new(&**name, ty.of_values())).collect())
}

/// Whether it is `record`, with or without names for its fields, or an array over that.
pub(super) fn is_record(ty: &DataType) -> bool {
    ty.element().as_ref().unwrap_or(ty).oid() == DataType::Record.oid()
}

/// Values that have the types of a composite type's fields already, as one value of it.
pub(super) fn packed(items: Vec<Expr>, to: DataType) -> Expr {
    Expr::Cast {
        input: Box::new(Expr::Row(items)),
        from: DataType::Record,
        to,
        context: CastContext::Implicit,
    }
}

/// The same where the row may be missing: it is NULL if all the witnesses are.
pub(super) fn optional(witnesses: &[Expr], items: Vec<Expr>, ty: DataType) -> Expr {
    let is_there = |input: &Expr| Expr::IsNull { input: Box::new(input.clone()), negated: true };
    let found = Expr::Or(vec![disjunction(witnesses.iter().map(is_there).collect())]);
    let otherwise = Box::new(Expr::null(ty.clone()));
    Expr::Case { branches: vec![(found, packed(items, ty.clone()))], otherwise, ty }
}

/// The values that [`packed`] has put together, also where an outer join may leave the row out: they are all NULL then.
pub(super) fn unpacked(row: &Expr) -> Option<&[Expr]> {
    match row {
        Expr::Cast { input, to, .. } if to.is_composite() => match &**input {
            Expr::Row(items) => Some(items),
            _ => None,
        },
        Expr::Case { branches, otherwise, .. } if otherwise.as_const() == Some(&Datum::Null) => {
            let [(Expr::Or(tests), row)] = branches.as_slice() else { return None };
            // No statement can be written that leaves an OR with one operand.
            unpacked(row).filter(|_| tests.len() == 1)
        }
        _ => None,
    }
}

/// `(value).*`, whose fields a select list takes for columns.
pub(crate) fn is_expanded(e: &ast::Expr) -> bool {
    let ast::Expr::CompoundFieldAccess { access_chain, .. } = e else { return false };
    matches!(access_chain.last(), Some(ast::AccessExpr::Dot(ast::Expr::Identifier(i))) if is_whole_row(&i.value))
}

/// The hidden column whose type is that of a function's rows.
const ROW_TYPE: &str = "\0row type";

/// The hidden column that is NULL only where an outer join has found no row.
const WITNESS: &str = "\0witness";

/// The hidden column of a join whose whole row is a row of NULLs where an outer join has found none.
const NEVER_NULL: &str = "\0never null";

/// The hidden column of a function in FROM that gives values rather than rows.
const SCALAR: &str = "\0scalar";

/// Marks a table as the result of such a function. `is_renamed`: an alias names the column, as in `f() x(y)`.
pub(super) fn scalar_column(is_renamed: bool) -> ScopeColumn {
    ScopeColumn { name: SCALAR.into(), expr: Expr::bool(is_renamed), hidden: true, origin: (0, 0) }
}

/// The column that the name of such a table stands for, whatever the column is called.
pub(super) fn only_value(table: &ScopeTable) -> Option<&ScopeColumn> {
    table.columns.first().filter(|_| table.columns.iter().any(|c| &*c.name == SCALAR))
}

/// The columns of a join under an alias. It has neither the system columns nor the row types of its tables.
///
/// `can_be_null` is `true` if its whole row is NULL where an outer join finds none. That is so since PostgreSQL 16,
/// except for the alias of USING.
pub(super) fn of_join(columns: impl Iterator<Item = ScopeColumn>, can_be_null: bool) -> Vec<ScopeColumn> {
    let mut columns: Vec<_> =
        columns.filter(|c| !c.hidden || !matches!(&*c.name, "tableoid" | ROW_TYPE | SCALAR)).collect();
    columns.retain(|c| &*c.name != NEVER_NULL);
    if !can_be_null {
        columns.push(ScopeColumn {
            name: NEVER_NULL.into(),
            expr: Expr::bool(true),
            hidden: true,
            origin: (0, 0),
        });
    }
    columns
}

/// The hidden column whose value is NULL if a row is missing.
pub(super) fn witness_column(expr: Expr) -> ScopeColumn {
    ScopeColumn { name: WITNESS.into(), expr, hidden: true, origin: (0, 0) }
}

/// The value that tells a table's missing row from a row of NULLs.
fn witness_of(table: &ScopeTable) -> Option<&Expr> {
    let hidden = table.columns.iter().rev().filter(|c| c.hidden && matches!(&*c.name, "tableoid" | WITNESS));
    hidden.map(|c| &c.expr).find(|value| value.as_const().is_none())
}

/// The hidden column of the row type, if the function returns a row type or a composite type.
pub(super) fn type_column(ty: &DataType) -> Option<ScopeColumn> {
    let column =
        || ScopeColumn { name: ROW_TYPE.into(), expr: Expr::null(ty.clone()), hidden: true, origin: (0, 0) };
    (ty.is_composite() && !is_record(ty)).then(column)
}

/// The same for a routine's record. Plain `record` marks one that is not assigned yet.
pub(super) fn variable_type(ty: &DataType) -> Option<ScopeColumn> {
    let column =
        ScopeColumn { name: ROW_TYPE.into(), expr: Expr::null(ty.clone()), hidden: true, origin: (0, 0) };
    (*ty == DataType::Record || !is_record(ty)).then_some(column)
}

/// `true` for a routine's record that is not assigned yet.
pub(super) fn is_unassigned(table: &ScopeTable) -> bool {
    matches!(table.columns.as_slice(), [only] if &*only.name == ROW_TYPE && only.expr.ty() == DataType::Record)
}

/// A `record` whose value knows the names and types of its fields.
pub(super) fn described(row: Expr, ty: DataType) -> Expr {
    let arg_types = vec![DataType::Record, DataType::Record];
    let function = Arc::new(ResolvedFunction { def: &WITH_TYPE, arg_types, result_type: DataType::Record });
    let pattern = Datum::Record(RecordValue::of_type(Vec::new(), ty));
    Expr::Call { function, args: vec![row, Expr::Const(pattern, DataType::Record)] }
}

/// The type that [`described`] has given to an argument, which may have got its collations since.
pub(super) fn described_type(argument: &Expr) -> Option<DataType> {
    let Expr::Call { function, args } = argument else { return None };
    match args.as_slice() {
        [_, Expr::Const(Datum::Record(pattern), ty)] if function.def.name == WITH_TYPE.name => {
            Some(pattern.type_within(ty).clone())
        }
        [row, _] if function.def.name == "with_collations" => described_type(row),
        _ => None,
    }
}

/// The `t` of `(t)` and of `(t.*)`, and whether there is a star.
pub(super) fn named_row(e: &ast::Expr) -> Option<(&ast::Ident, bool)> {
    match super::expr::strip_nested(e) {
        ast::Expr::Identifier(name) => Some((name, false)),
        ast::Expr::CompoundIdentifier(parts) => match parts.as_slice() {
            [name, star] if is_whole_row(&star.value) => Some((name, true)),
            _ => None,
        },
        _ => None,
    }
}

impl Binder<'_> {
    /// A table's row as one value, which is compared as a whole: two NULLs are the same in it.
    pub(super) fn row_value(&mut self, table: &ScopeTable) -> Expr {
        if is_unassigned(table) {
            return Expr::null(DataType::Record);
        }
        let visible = || table.columns.iter().filter(|c| !c.hidden);
        self.chose(|| {
            Choice::WholeRow((TableName::of(table), visible().map(|c| TableColumn::of(table, c)).collect()))
        });
        let items: Vec<Expr> = visible().map(|c| c.expr.clone()).collect();
        visible().for_each(|column| self.note_read(column));
        // Only tables have `tableoid`, which is NULL where an outer join has found no row.
        let table_oid = table.columns.iter().find(|c| c.hidden && &*c.name == "tableoid");
        let own =
            table_oid.and(visible().next()).and_then(|first| self.ctx.snapshot.user_type(first.origin.0));
        let ty = own
            .or_else(|| table.columns.iter().find(|c| &*c.name == ROW_TYPE).map(|c| c.expr.ty()))
            .filter(|ty| ty.fields().len() == items.len())
            .unwrap_or_else(|| anonymous(visible().map(|c| self.field_of(&c.name, &c.expr)).collect()));
        if !table.is_optional || table.columns.iter().any(|c| &*c.name == NEVER_NULL) {
            return packed(items, ty);
        }
        // A routine's variable has no witness. It is optional only while all its fields are NULL.
        let witnesses = witness_of(table).map_or_else(|| items.clone(), |witness| vec![witness.clone()]);
        optional(&witnesses, items, ty)
    }

    /// The row around `value`, if `e` was bound to it as the name of a function's table. Programs that were written for
    /// releases up to 0.5 pass `x.*`, or the `x` of `f() x(y)`, to `row_to_json`, which takes only rows.
    pub(super) fn row_around(&mut self, e: &ast::Expr, value: &Expr, scope: &Scope<'_>) -> Option<Expr> {
        let (name, is_starred) = named_row(e)?;
        let table = find_table(scope, None, &super::name_of(name))?;
        let mark = table.columns.iter().find(|c| &*c.name == SCALAR)?;
        let was_row = is_starred || mark.expr.as_const() == Some(&Datum::Bool(true));
        if !was_row || only_value(table)?.expr.as_column()? != value.as_column()? {
            return None;
        }
        let since = self.findings.as_ref().map(|findings| findings.begin());
        let row = self.row_value(table);
        if let (Some(findings), Some(since)) = (&mut self.findings, since) {
            let choices = findings.end(since);
            findings.note_expr(e, &row, choices);
        }
        Some(row)
    }

    /// Gives the nullable side of an outer join a witness, if one of its tables has none. The optimizer removes it
    /// unless a whole row is read.
    pub(super) fn with_witness(&mut self, mut side: FromItem) -> FromItem {
        if side.scope.tables.iter().all(|table| witness_of(table).is_some()) {
            return side;
        }
        let col = self.draft.new_col();
        // A sequence, or a system table without `oid`, has a constant `tableoid`. A missing row must have NULL.
        let follow_witness = |column: &mut ScopeColumn| {
            if column.hidden && &*column.name == "tableoid" && column.expr.as_const().is_some() {
                let branches = vec![(Expr::column(col, DataType::Bool), column.expr.clone())];
                let otherwise = Box::new(Expr::null(DataType::Oid));
                column.expr = Expr::Case { branches, otherwise, ty: DataType::Oid };
            }
        };
        side.scope.columns.iter_mut().for_each(|(column, _)| follow_witness(column));
        for table in side.scope.tables.iter_mut().filter(|table| witness_of(table).is_none()) {
            table.columns.iter_mut().for_each(follow_witness);
            table.columns.push(witness_column(Expr::column(col, DataType::Bool)));
        }
        FromItem { rel: side.rel.extended(vec![(col, Expr::bool(true))]), ..side }
    }

    /// `row IS NULL` holds when all fields are NULL, and `row IS NOT NULL` when none is.
    pub(super) fn row_is_null(&mut self, row: Expr, negated: bool) -> Result<Expr> {
        let def = if negated { &HAS_NO_NULL } else { &HAS_ONLY_NULLS };
        let function =
            ResolvedFunction { def, arg_types: vec![DataType::Record], result_type: DataType::Bool };
        self.call(function, vec![row], 0)
    }
}

static HAS_ONLY_NULLS: FunctionDef = FunctionDef {
    name: "record_is_null",
    args: &[Ty::Record],
    variadic: false,
    result: Ty::Bool,
    strict: false,
    volatility: Volatility::Immutable,
    eval: Code::Plain(|_, args| Ok(Datum::Bool(fields_of(&args[0]).iter().all(Datum::is_null)))),
    kernel: None,
    extension: "",
};

static HAS_NO_NULL: FunctionDef = FunctionDef {
    name: "record_is_not_null",
    eval: Code::Plain(|_, args| Ok(Datum::Bool(!fields_of(&args[0]).iter().any(Datum::is_null)))),
    ..HAS_ONLY_NULLS
};

/// The values of its first argument with the type of its second.
static WITH_TYPE: FunctionDef = FunctionDef {
    name: "record_with_type",
    args: &[Ty::Record, Ty::Record],
    result: Ty::Record,
    strict: true,
    eval: Code::Plain(|_, args| match args {
        [Datum::Record(row), Datum::Record(pattern)] => {
            let ty = row.named_within(pattern.type_within(&DataType::Record)).clone();
            Ok(Datum::Record(RecordValue::of_type(row.to_vec(), ty)))
        }
        _ => Ok(Datum::Null),
    }),
    ..HAS_ONLY_NULLS
};

/// A row that is NULL counts as one of a NULL.
fn fields_of(row: &Datum) -> &[Datum] {
    match row {
        Datum::Record(fields) => fields,
        null => std::slice::from_ref(null),
    }
}
