//! What an unnamed column of a select list is called.

use sqlparser::ast::{self, SelectItem};

use super::{function_names, name_of, names_of};
use crate::parse::constructs::Construct;
use crate::parse::markers::is_whole_row;

/// The name that PostgreSQL gives an unnamed column (`FigureColname`).
pub(super) fn column_name(e: &ast::Expr) -> Option<String> {
    figure(e).0
}

/// The name, and whether a cast's type overrides it, as it does those of CASE, of constants and of other casts. One walk
/// for both: each level of a chain of casts asks for both of the one below.
fn figure(e: &ast::Expr) -> (Option<String>, bool) {
    use ast::Expr as A;
    match e {
        A::Nested(inner) | A::Collate { expr: inner, .. } => figure(inner),
        A::Cast { expr, data_type, .. } => match figure(expr) {
            (Some(name), false) => (Some(name), false),
            _ => (Some(type_name(data_type)), true),
        },
        A::Case { else_result, .. } => match else_result.as_deref().map(figure) {
            Some((Some(name), false)) => (Some(name), false),
            _ => (Some("case".into()), true),
        },
        A::TypedString(t) => (Some(type_name(&t.data_type)), true),
        A::Interval(_) => (Some("interval".into()), true),
        A::Value(_) => (None, true),
        _ => (strong_name(e), false),
    }
}

fn strong_name(e: &ast::Expr) -> Option<String> {
    use ast::Expr as A;
    Some(match e {
        A::Identifier(i) => name_of(i),
        A::CompoundIdentifier(parts) if is_whole_row(&parts.last()?.value) => {
            name_of(parts.iter().rev().nth(1)?)
        }
        A::CompoundIdentifier(parts) => name_of(parts.last()?),
        A::CompoundFieldAccess { root, access_chain } => {
            // Subscripts behind the last name leave it the name.
            match access_chain.iter().rfind(|access| matches!(access, ast::AccessExpr::Dot(_))) {
                Some(ast::AccessExpr::Dot(A::Identifier(field))) => name_of(field),
                _ => return column_name(root),
            }
        }
        A::Function(f) if Construct::of(f) == Some(Construct::IsDocument) => return None,
        A::Function(f) => {
            let names = function_names(&f.name).ok()?;
            names.last()?.clone()
        }
        A::Exists { negated: false, .. } => "exists".into(),
        A::Subquery(q) => return first_name(&q.body),
        A::Array(_) => "array".into(),
        A::Tuple(_) => "row".into(),
        A::Extract { .. } => "extract".into(),
        A::Position { .. } => "position".into(),
        A::Substring { .. } => "substring".into(),
        A::IsNormalized { negated: false, .. } => "is_normalized".into(),
        A::Overlay { .. } => "overlay".into(),
        A::Ceil { .. } => "ceil".into(),
        A::Floor { .. } => "floor".into(),
        A::Trim { trim_where, .. } => match trim_where {
            Some(ast::TrimWhereField::Leading) => "ltrim".into(),
            Some(ast::TrimWhereField::Trailing) => "rtrim".into(),
            _ => "btrim".into(),
        },
        A::BinaryOp { op: ast::BinaryOperator::Overlaps, .. } => "overlaps".into(),
        A::AtTimeZone { .. } => "timezone".into(),
        _ => return None,
    })
}

/// The name of a query's first column.
fn first_name(body: &ast::SetExpr) -> Option<String> {
    match body {
        ast::SetExpr::Select(s) => match s.projection.first()? {
            SelectItem::UnnamedExpr(e) => Some(column_name(e).unwrap_or_else(|| "?column?".into())),
            SelectItem::ExprWithAlias { alias, .. } => Some(name_of(alias)),
            _ => None,
        },
        ast::SetExpr::Query(q) => first_name(&q.body),
        ast::SetExpr::SetOperation { left, .. } => first_name(left),
        ast::SetExpr::Values(_) => Some("column1".into()),
        _ => None,
    }
}

/// `typname` of a type as written.
fn type_name(ty: &ast::DataType) -> String {
    use ast::DataType as A;
    match ty {
        A::Int(_) | A::Integer(_) | A::Int4(_) => "int4",
        A::SmallInt(_) | A::Int2(_) => "int2",
        A::BigInt(_) | A::Int8(_) => "int8",
        A::Real | A::Float4 => "float4",
        A::Float(ast::ExactNumberInfo::Precision(..=24)) => "float4",
        A::Bit(_) => "bit",
        A::BitVarying(_) => "varbit",
        A::Float(_) | A::DoublePrecision | A::Float8 | A::Double(_) => "float8",
        A::Bool | A::Boolean => "bool",
        A::Varchar(_) | A::CharVarying(_) | A::CharacterVarying(_) => "varchar",
        A::Char(_) | A::Character(_) => "bpchar",
        A::Numeric(_) | A::Decimal(_) | A::Dec(_) => "numeric",
        A::Timestamp(_, z) => match z {
            ast::TimezoneInfo::None | ast::TimezoneInfo::WithoutTimeZone => "timestamp",
            _ => "timestamptz",
        },
        A::Time(_, ast::TimezoneInfo::WithTimeZone | ast::TimezoneInfo::Tz) => "timetz",
        A::Time(..) => "time",
        A::Interval { .. } => "interval",
        A::Array(
            ast::ArrayElemTypeDef::SquareBracket(e, _)
            | ast::ArrayElemTypeDef::AngleBracket(e)
            | ast::ArrayElemTypeDef::Qualified(e, _),
        ) => {
            return type_name(e);
        }
        A::Custom(n, _) => return names_of(n).ok().and_then(|mut n| n.pop()).unwrap_or_default(),
        other => return other.to_string().to_lowercase(),
    }
    .to_owned()
}
