//! Composite types: rows that are cast to them, and fields that are taken out of them.

use meridian_catalog::TableId;
use meridian_datum::{
    CastContext, Code, DataType, Datum, EvalContext, Field, FunctionDef, ResolvedFunction, Result, SqlError,
    SqlState, Ty, TypeCategory, Volatility, to_text,
};

use super::{At, Binder, NamedExpr, row};
use crate::expr::Expr;
use crate::parse::markers::is_whole_row;

impl Binder<'_> {
    /// `ROW(...)` as a value of another type.
    pub(super) fn cast_row(
        &mut self,
        row: Expr,
        to: &DataType,
        context: CastContext,
        at: u32,
    ) -> Result<Expr> {
        let fields = to.fields();
        if to.category() == TypeCategory::String {
            let row = self.settle(row)?;
            let row = self.with_object_names(row, at)?;
            if row.ty().holds_names() {
                return self.coerce(row, to, CastContext::Explicit, at);
            }
            let function = ResolvedFunction {
                def: &TEXT,
                arg_types: vec![DataType::Record],
                result_type: DataType::Text,
            };
            let text = self.call(function, vec![row], at)?;
            return self.coerce(text, to, context, at);
        }
        if !to.is_composite() {
            return Err(SqlError::cannot_cast("record", &to.to_string()).at(at));
        }
        let mut items = match row {
            Expr::Row(items) => items,
            Expr::Cast { input, to: own, .. } if own.is_composite() && matches!(*input, Expr::Row(_)) => {
                return self.cast_row(*input, to, context, at);
            }
            // Its fields are known when it is there.
            row if row.ty().fields().is_empty() || row.ty().fields().len() == fields.len() => {
                let from = row.ty();
                return Ok(Expr::Cast { input: Box::new(row), from, to: to.clone(), context });
            }
            row => return Err(SqlError::cannot_cast(&row.ty().to_string(), &to.to_string()).at(at)),
        };
        // The type may have got more fields since the row was stored.
        // Only stored text, such as a routine's body or a default, has marks.
        if (self.resolver.stored.is_some() || self.source.contains('\0')) && items.len() < fields.len() {
            items.resize(fields.len(), Expr::null(DataType::Unknown));
        }
        if items.len() != fields.len() {
            let few = if items.len() < fields.len() { "few" } else { "many" };
            return Err(SqlError::cannot_cast("record", &to.to_string())
                .with_detail(format!("Input has too {few} columns."))
                .at(at));
        }
        let mut cast = Vec::with_capacity(items.len());
        for (item, field) in items.into_iter().zip(fields) {
            let context = super::types::fitting_context(&item, &field.ty, context);
            cast.push(self.coerce(item, &field.ty, context, at)?);
        }
        Ok(Expr::Cast { input: Box::new(Expr::Row(cast)), from: DataType::Record, to: to.clone(), context })
    }

    /// `true` for a routine's record that has all columns of the parent table `to`, but in other places. NEW and OLD
    /// may be anonymous rows, and then only the names tell that they belong to a partition or an inheriting table.
    pub(super) fn is_row_of_child(&self, value: &Expr, to: &DataType) -> bool {
        let is_variable = |e: &Expr| matches!(e, Expr::Param { .. });
        if !to.is_composite()
            || !(is_variable(value)
                || row::unpacked(value).is_some_and(|items| items.iter().all(is_variable)))
        {
            return false;
        }
        let (from, snapshot, parent) = (value.ty(), self.ctx.snapshot, TableId(to.oid()));
        let (own, wanted) = (from.fields(), to.fields());
        row::is_record(&from)
            && own.iter().map(|field| &field.name).ne(wanted.iter().map(|field| &field.name))
            && wanted.iter().all(|field| {
                own.iter().any(|other| other.name == field.name && other.ty.same_type(&field.ty))
            })
            && snapshot.table(parent).is_some()
            && (snapshot.has_heirs(parent) || !snapshot.partitions(parent).is_empty())
    }

    /// Gives a literal or a `ROW(...)` of a stored definition NULLs for the fields that its type has gained since.
    pub(super) fn with_added_fields(&self, value: Expr, to: &DataType) -> Expr {
        let ty = to.of_values();
        match value {
            Expr::Row(mut items) if ty.is_composite() => {
                items.resize(items.len().max(ty.fields().len()), Expr::null(DataType::Unknown));
                let complete = |(at, item)| match ty.fields().get(at) {
                    Some(Field { ty, .. }) => self.with_added_fields(item, ty),
                    None => item,
                };
                Expr::Row(items.into_iter().enumerate().map(complete).collect())
            }
            Expr::Const(Datum::Text(ref text), DataType::Unknown)
                if ty.user_type().is_some()
                    && meridian_datum::parse_text(self.ctx.eval, text, &ty).is_err() =>
            {
                meridian_datum::format::parse_stored(text, &ty)
                    .map(|row| Expr::Const(row, ty))
                    .unwrap_or(value)
            }
            other => other,
        }
    }

    /// Prepares an anonymous row for its text or JSON. Its values do not tell a `regclass` from a number.
    pub(super) fn with_object_names(&mut self, row: Expr, at: u32) -> Result<Expr> {
        match row {
            _ if row.ty() != DataType::Record => Ok(row),
            Expr::Row(items) => {
                let named = |item: Expr| match item.ty().names_objects() {
                    true => self.coerce(item, &DataType::Text, CastContext::Explicit, at),
                    false => self.with_object_names(item, at),
                };
                items.into_iter().map(named).collect::<Result<_>>().map(Expr::Row)
            }
            row => Ok(match self.record_fields(&row)?.map(row::anonymous).filter(DataType::holds_names) {
                Some(to) => Expr::Cast {
                    input: Box::new(row),
                    from: DataType::Record,
                    to,
                    context: CastContext::Implicit,
                },
                None => row,
            }),
        }
    }

    /// `(value).name`
    pub(super) fn field(&mut self, value: Expr, name: &str, at: u32) -> Result<Expr> {
        let ty = value.ty();
        if let Some(fields) = self.record_fields(&value)? {
            let (input, to) = (Box::new(value), row::anonymous(fields));
            return self.field(
                Expr::Cast { input, from: DataType::Record, to, context: CastContext::Implicit },
                name,
                at,
            );
        }
        if is_whole_row(name) && ty.is_composite() {
            return Ok(value);
        }
        if !ty.is_composite() {
            if ty == DataType::Record {
                let message = format!("could not identify column \"{name}\" in record data type");
                return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(at));
            }
            let message =
                format!("column notation .{name} applied to type {ty}, which is not a composite type");
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(at));
        }
        let Some(number) = ty.fields().iter().position(|f| f.name == name) else {
            if let Some(call) = self.computed_field(value, name, at)? {
                return Ok(call);
            }
            let message = format!("column \"{name}\" not found in data type {ty}");
            return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(at));
        };
        self.field_at(value, number, at)
    }

    /// All fields of a row, with their names.
    pub(super) fn fields(&mut self, row: &Expr, at: u32) -> Result<Vec<NamedExpr>> {
        let ty = row.ty();
        let field = |(number, field): (usize, &Field)| {
            Ok(NamedExpr { expr: self.field_at(row.clone(), number, at)?, name: field.name.clone() })
        };
        ty.fields().iter().enumerate().map(field).collect()
    }

    /// `row.f` as a call of the user's function `f(row)`, if there is one.
    pub(super) fn computed_field(&mut self, row: Expr, name: &str, at: u32) -> Result<Option<Expr>> {
        if self.yields_rows(name) || self.names_aggregate(name) {
            return Ok(None);
        }
        self.user_function(name, vec![(None, row)], false, at)
    }

    fn field_at(&mut self, value: Expr, number: usize, at: u32) -> Result<Expr> {
        let ty = value.ty();
        self.declare_result(&ty.fields()[number].ty);
        if let Some(items) = row::unpacked(&value) {
            return self.collated_field(items[number].clone(), &ty, number);
        }
        let result_type = ty.fields()[number].ty.of_values();
        let arg_types = vec![DataType::Record, DataType::Int4];
        let function = ResolvedFunction { def: &FIELD, arg_types, result_type };
        let field =
            self.call(function, vec![value, Expr::Const(Datum::Int(number as i64), DataType::Int4)], at)?;
        self.collated_field(field, &ty, number)
    }
}

/// The row and the position of an expression that takes a field out of a row.
pub(super) fn as_field(e: &Expr) -> Option<(&Expr, usize)> {
    match e {
        Expr::Call { function, args } if std::ptr::eq(function.def, &FIELD) => {
            Some((&args[0], args[1].as_const()?.expect_int()? as usize))
        }
        _ => None,
    }
}

/// A row as `record_out` writes it.
static TEXT: FunctionDef = FunctionDef {
    name: "record_out",
    args: &[Ty::Record],
    variadic: false,
    result: Ty::Text,
    strict: true,
    volatility: Volatility::Stable,
    eval: Code::Plain(|ctx, args| Ok(Datum::from(to_text(ctx, &args[0], &DataType::Record)))),
    kernel: None,
    extension: "",
};

/// A field of a row by its position.
static FIELD: FunctionDef = FunctionDef {
    name: "record_field",
    args: &[Ty::Record, Ty::Int4],
    variadic: false,
    result: Ty::Any,
    strict: true,
    volatility: Volatility::Immutable,
    eval: Code::Plain(field),
    kernel: None,
    extension: "",
};

fn field(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let [Datum::Record(fields), Datum::Int(at)] = args else {
        return Err(SqlError::internal("a field of something other than a row"));
    };
    Ok(fields.get(*at as usize).cloned().unwrap_or_default())
}
