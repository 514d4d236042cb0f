//! Comparisons of rows, which go by the positions of their fields.
//!
//! Invariant: no field is fitted to the length, the scale or the domain of the field that it is compared with. That would
//! make different values equal.

use meridian_datum::{CastContext, DataType, Field, Result, SqlError, SqlState, lookup_operator};
use meridian_types::Gate;

use super::expr::{conjunction, disjunction};
use super::types::common_type;
use super::{At, Binder, row};
use crate::expr::Expr;

/// `true` for a row of a composite type beside a `ROW(...)`, or beside a row of another type.
pub(super) fn are_rows_of_two_types(l: &Expr, r: &Expr) -> bool {
    let is_row = |e: &Expr| matches!(e, Expr::Row(_)) || e.ty().is_composite();
    is_row(l) && is_row(r) && l.ty() != r.ty()
}

/// The type of a value, with the fields of each `ROW(...)` in it. Their literals stay without a type.
fn written_type(value: &Expr) -> DataType {
    match value {
        Expr::Row(items) => {
            row::anonymous(items.iter().map(|item| Field::new("", written_type(item))).collect())
        }
        Expr::Array { elements, .. } if matches!(elements.first(), Some(Expr::Row(_))) => {
            DataType::array(written_type(&elements[0]))
        }
        other => other.ty(),
    }
}

/// `true` if the type has a plain `record` within it, whose fields only the values know.
fn has_unknown_fields(ty: &DataType) -> bool {
    let single = ty.element().unwrap_or_else(|| ty.clone());
    single == DataType::Record || single.fields().iter().any(|field| has_unknown_fields(&field.ty))
}

/// The type in which two values that are no rows compare as they do outside of rows. The common type of a UNION may be a
/// narrower one, as `real` is for `real` and `integer`.
fn compared_type(a: DataType, b: DataType) -> Option<DataType> {
    let is_mixed = !a.same_type(&b) && a != DataType::Unknown && b != DataType::Unknown;
    let operator = is_mixed.then(|| lookup_operator("=", Some(&a), &b).ok()).flatten();
    let types = operator.map_or_else(|| vec![a, b], |operator| operator.arg_types);
    if types.contains(&DataType::Name) && types.contains(&DataType::Text) {
        return Some(DataType::Text);
    }
    common_type("a comparison", &types).ok().map(|ty| ty.without_modifier())
}

/// The type that holds the values of both, if there is one. Rows take the names and collations of `a`.
fn type_for_both(a: &DataType, b: &DataType) -> Option<DataType> {
    let (a, b) = (a.of_values(), b.of_values());
    if let (DataType::Array(a), DataType::Array(b)) = (&a, &b) {
        return type_for_both(a, b).map(DataType::array);
    }
    if !a.is_composite() || !b.is_composite() || a == b && !row::is_record(&a) {
        return compared_type(a, b);
    }
    if a.fields().len() != b.fields().len() {
        return None;
    }
    let field = |(x, y): (&Field, &Field)| Some(Field { ty: type_for_both(&x.ty, &y.ty)?, ..x.clone() });
    let fields: Vec<Field> = a.fields().iter().zip(b.fields()).map(field).collect::<Option<_>>()?;
    // A column that needs no cast keeps its type's name, and so its index.
    let is_own = a.fields().iter().zip(&fields).all(|(own, common)| own.ty.same_type(&common.ty));
    Some(if is_own { a.with_fields(fields) } else { row::anonymous(fields) })
}

impl Binder<'_> {
    /// An operator between [rows of two types](are_rows_of_two_types). Two NULL fields are equal.
    pub(super) fn compare_row_values(&mut self, symbol: &str, l: Expr, r: Expr, at: u32) -> Result<Expr> {
        let operands = [l, r];
        let lead = usize::from(matches!(operands[0], Expr::Row(_)));
        let (own, other) = (operands[lead].ty(), written_type(&operands[1 - lead]));
        // A user's operator takes `ROW(...)` as a value of the other side's type.
        let declared =
            operands.each_ref().map(|e| if matches!(e, Expr::Row(_)) { own.clone() } else { e.ty() });
        let [l, r] = if self.user_operator(None, symbol, &declared).at(at)?.is_some() {
            operands.map(|e| match e {
                Expr::Row(_) => self.cast_row(e, &own, CastContext::Implicit, at),
                typed => Ok(typed),
            })
        } else if !self.ctx.snapshot.has(Gate::Sql6) {
            // Nodes of version 5 fit the fields, and all nodes must agree on indexes and generated columns.
            operands.map(|e| {
                if e.ty() == own { Ok(e) } else { self.cast_row(e, &own, CastContext::Implicit, at) }
            })
        } else if own.fields().len() != other.fields().len()
            || [&own, &other].into_iter().any(has_unknown_fields)
        {
            // The values decide. As in PostgreSQL, rows of different widths fail only if they agree as far as the shorter one
            // goes, so a definition keeps working for other rows when one of its types gains a field.
            operands.map(|e| self.with_row_type(e, at))
        } else {
            let dissimilar = || {
                let message = format!("cannot compare dissimilar record types {own} and {other}");
                SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(at)
            };
            let common = type_for_both(&own, &other).ok_or_else(dissimilar)?;
            operands.map(|e| match e.ty() == common {
                true => Ok(e),
                false => self.cast_row(e, &common, CastContext::Implicit, at),
            })
        };
        self.operator(symbol, l?, r?, at)
    }

    /// Compares two `ROW(...)`, in which a NULL field makes the answer unknown.
    pub(super) fn compare_rows(&mut self, symbol: &str, a: Vec<Expr>, b: Vec<Expr>, at: u32) -> Result<Expr> {
        if a.len() != b.len() {
            let message = "unequal number of entries in row expressions";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at));
        }
        if a.is_empty() {
            return Err(SqlError::unsupported("comparison of rows of zero length").at(at));
        }
        match symbol {
            "=" => {
                let parts = a
                    .into_iter()
                    .zip(b)
                    .map(|(x, y)| self.compare_fields("=", x, y, at))
                    .collect::<Result<_>>()?;
                Ok(conjunction(parts))
            }
            "<>" => {
                let parts = a
                    .into_iter()
                    .zip(b)
                    .map(|(x, y)| self.compare_fields("<>", x, y, at))
                    .collect::<Result<_>>()?;
                Ok(disjunction(parts))
            }
            "<" | "<=" | ">" | ">=" | "~<~" | "~<=~" | "~>~" | "~>=~" => {
                if symbol.starts_with('~') {
                    self.check_stored_syntax("a comparison of rows by bytes")?;
                }
                // (a, b) < (x, y)  is  a < x OR (a = x AND b < y), with the last field deciding equality.
                let strict = symbol.replace('=', "");
                let n = a.len();
                let mut result = self.compare_fields(symbol, a[n - 1].clone(), b[n - 1].clone(), at)?;
                for i in (0..n - 1).rev() {
                    let (x, y) = (self.shared(a[i].clone()), self.shared(b[i].clone()));
                    let less = self.compare_fields(&strict, x.clone(), y.clone(), at)?;
                    let same = self.compare_fields("=", x, y, at)?;
                    result = disjunction(vec![less, conjunction(vec![same, result])]);
                }
                Ok(result)
            }
            _ => {
                let message = format!("operator does not exist: record {symbol} record");
                Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message).at(at))
            }
        }
    }

    /// Compares one field of two rows, or the operand of CASE. Rows are values there, in which two NULLs are equal,
    /// if their fields have the same types.
    pub(super) fn compare_fields(&mut self, symbol: &str, l: Expr, r: Expr, at: u32) -> Result<Expr> {
        fn are_alike(l: &Expr, r: &Expr) -> bool {
            match (l, r) {
                (Expr::Row(a), Expr::Row(b)) => {
                    a.len() == b.len() && a.iter().zip(b).all(|(x, y)| are_alike(x, y))
                }
                _ => l.ty().same_type(&r.ty()) && l.ty() != DataType::Unknown && l.ty().is_comparable(),
            }
        }
        if matches!((&l, &r), (Expr::Row(_), Expr::Row(_))) && are_alike(&l, &r) {
            return self.operator(symbol, l, r, at);
        }
        self.compare(symbol, l, r, at)
    }
}
