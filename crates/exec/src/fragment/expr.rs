//! Encodes expressions for fragments. Only those are sent whose value depends on the row alone, and not on the node or
//! on settings.
//!
//! A subexpression that needs no row, such as a parameter or `now() - interval '1 day'`, is sent as its value. A
//! function is sent as its name and argument types. An enum is sent as its stored bytes, which sort like the labels, so
//! the remote node can only compare it.

use std::sync::Arc;

use meridian_datum::{
    CastContext, DataType, ResolvedFunction, TimeZone, Volatility, decode_values, lookup_function,
    lookup_operator,
};
use meridian_plan::Expr;

use super::encoded;
use super::wire::{self, Form};
use crate::eval::{Row, Scope};
use crate::ops::partial::is_self_contained;

/// Deeper expressions would exceed the recursion limit of the protobuf decoder.
const DEPTH_MAX: usize = 64;

const COMPARISONS: [&str; 6] = ["=", "<>", "<", "<=", ">", ">="];

fn has_enum(ty: &DataType) -> bool {
    ty.element().unwrap_or_else(|| ty.clone()).base().is_enum()
}

pub(super) fn encode_type(ty: &DataType) -> Option<wire::Type> {
    let ty = match ty.base() {
        ty if has_enum(&ty) && ty.is_array() => DataType::array(DataType::Bytea),
        ty if has_enum(&ty) => DataType::Bytea,
        ty => ty,
    };
    // The oid of an anonymous record does not tell the types of its fields.
    let is_whole = ty != DataType::Record && ty.element() != Some(DataType::Record);
    let sent = wire::Type { oid: ty.oid(), modifier: ty.type_modifier() };
    (is_whole && decode_type(&sent) == Some(ty)).then_some(sent)
}

/// `true` if the remote node has the same values of a type, and so the same hashes. It reads an enum as `bytea`.
pub(super) fn arrives_unchanged(ty: &DataType) -> bool {
    encode_type(ty).and_then(|sent| decode_type(&sent)) == Some(ty.base())
}

pub(super) fn decode_type(ty: &wire::Type) -> Option<DataType> {
    DataType::from_oid(ty.oid, ty.modifier)
}

pub(super) fn decode_types(types: &[wire::Type]) -> Option<Vec<DataType>> {
    types.iter().map(decode_type).collect()
}

/// `true` if a cast does not depend on the time zone, the date style, `extra_float_digits` or the catalog.
fn is_portable(from: &DataType, to: &DataType) -> bool {
    use DataType as D;
    if let (D::Array(from), D::Array(to)) = (from, to) {
        return is_portable(from, to);
    }
    let is_scalar = |ty: &D| ty.is_number() || *ty == D::Bool;
    let is_exact = |ty: &D| ty.is_integer() || ty.is_string() || matches!(ty, D::Numeric(_) | D::Uuid);
    let is_local = |ty: &D| matches!(ty, D::Date | D::Timestamp);
    (is_scalar(to) && (is_scalar(from) || from.is_string() || *from == D::Jsonb))
        || (is_exact(from) && is_exact(to))
        || (is_local(from) && is_local(to))
}

fn function(name: &str, types: &[DataType]) -> Option<ResolvedFunction> {
    let found = match types {
        _ if name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') => lookup_function(name, types),
        [right] => lookup_operator(name, None, right),
        [left, right] => lookup_operator(name, Some(left), right),
        _ => return None,
    };
    found.ok().filter(|function| function.def.volatility == Volatility::Immutable)
}

/// Encodes a call by name and argument types, if the remote node will resolve them to the same function.
fn named(form: Form, own: &ResolvedFunction) -> Option<wire::Expr> {
    let types: Vec<wire::Type> = own.arg_types.iter().map(encode_type).collect::<Option<_>>()?;
    let found = function(own.def.name, &decode_types(&types)?)?;
    let is_same = if own.arg_types.iter().any(has_enum) {
        COMPARISONS.contains(&own.def.name)
    } else {
        std::ptr::eq(found.def, own.def) && found.result_type == own.result_type
    };
    is_same.then(|| wire::Expr {
        form: form.into(),
        name: own.def.name.into(),
        types,
        ..wire::Expr::default()
    })
}

/// Encodes an expression. Returns `None` if another node could not compute the same value.
pub(super) fn encode(scope: Scope<'_>, e: &Expr) -> Option<wire::Expr> {
    encode_with(scope, e, &mut |_| None)
}

/// `true` for a JSON path that may have `.time_tz()`, which uses the session's time zone even in an immutable function.
fn may_show_zone(scope: Scope<'_>, e: &Expr) -> bool {
    e.ty() == DataType::JsonPath && !is_known_text(scope, e, |path| !path.contains(".time_tz("))
}

/// `true` for a call that may name its zone by an abbreviation, whose meaning depends on the session's settings.
fn may_abbreviate_zone(scope: Scope<'_>, function: &ResolvedFunction, args: &[Expr]) -> bool {
    match (function.def.name, args) {
        ("timezone", [zone, _]) | ("date_trunc" | "date_add" | "date_subtract", [_, _, zone]) => {
            zone.ty().base().is_string() && !is_known_text(scope, zone, TimeZone::is_full_name)
        }
        _ => false,
    }
}

/// `true` for a text that is the same in each row and passes the test.
fn is_known_text(scope: Scope<'_>, e: &Expr, test: impl Fn(&str) -> bool) -> bool {
    e.is_row_independent()
        && is_self_contained(e)
        && scope.datum(e, Row::None).is_ok_and(|text| test(text.expect_str().unwrap_or_default()))
}

/// Gets the first chance to encode each subexpression that is no constant.
type Other<'f, 'e> = &'f mut dyn FnMut(&'e Expr) -> Option<wire::Expr>;

pub(super) fn encode_with<'e>(scope: Scope<'_>, e: &'e Expr, other: Other<'_, 'e>) -> Option<wire::Expr> {
    encode_within(scope, e, other, DEPTH_MAX)
}

fn encode_within<'e>(
    scope: Scope<'_>,
    e: &'e Expr,
    other: Other<'_, 'e>,
    depth: usize,
) -> Option<wire::Expr> {
    let depth = depth.checked_sub(1)?;
    let of = |form: Form| wire::Expr { form: form.into(), ..wire::Expr::default() };
    let typed = |form, types: &[&DataType]| {
        Some(wire::Expr { types: types.iter().map(|ty| encode_type(ty)).collect::<Option<_>>()?, ..of(form) })
    };
    if e.is_row_independent() && is_self_contained(e) {
        let values = encoded(&[scope.datum(e, Row::None).ok()?]);
        return Some(wire::Expr { values, number: 1, ..typed(Form::Const, &[&e.ty()])? });
    }
    if let Some(sent) = other(e) {
        return Some(sent);
    }
    let mut sent = match e {
        Expr::Column { index, .. } => wire::Expr { number: *index as u32, ..of(Form::Column) },
        Expr::Call { args, .. } if args.iter().any(|arg| may_show_zone(scope, arg)) => return None,
        Expr::Call { function, args } if may_abbreviate_zone(scope, function, args) => return None,
        Expr::Call { function, .. } => named(Form::Call, function)?,
        Expr::AnyAll { all, function, .. } => wire::Expr { flag: *all, ..named(Form::AnyAll, function)? },
        Expr::Cast { from, to, context, .. } if is_portable(&from.base(), to) => {
            wire::Expr { flag: *context == CastContext::Explicit, ..typed(Form::Cast, &[from, to])? }
        }
        Expr::And(_) => of(Form::And),
        Expr::Or(_) => of(Form::Or),
        Expr::Not(_) => of(Form::Not),
        Expr::IsNull { negated, .. } => wire::Expr { negated: *negated, ..of(Form::IsNull) },
        Expr::IsBool { value, negated, .. } => {
            wire::Expr { flag: *value, negated: *negated, ..of(Form::IsBool) }
        }
        Expr::IsDistinct { negated, .. } => wire::Expr { negated: *negated, ..of(Form::IsDistinct) },
        Expr::Case { ty, .. } => typed(Form::Case, &[ty])?,
        Expr::Coalesce { ty, .. } => typed(Form::Coalesce, &[ty])?,
        Expr::NullIf { .. } => of(Form::NullIf),
        Expr::Extremum { greatest, ty, .. } => {
            wire::Expr { flag: *greatest, ..typed(Form::Extremum, &[ty])? }
        }
        Expr::InSet { input, set, has_null, negated } => {
            let (values, number, flag, negated) = (encoded(set), set.len() as u32, *has_null, *negated);
            wire::Expr { values, number, flag, negated, ..typed(Form::InSet, &[&input.ty()])? }
        }
        _ => return None,
    };
    let mut args = Vec::new();
    e.for_each_child(&mut |child| args.push(child));
    sent.args =
        args.into_iter().map(|arg| encode_within(scope, arg, &mut *other, depth)).collect::<Option<_>>()?;
    Some(sent)
}

/// The inverse of [`encode`], over a row of `columns`.
pub(super) fn decode(e: &wire::Expr, columns: &[DataType]) -> Option<Expr> {
    decode_with(e, columns, &|_, _, _| None)
}

/// `other` decodes subqueries and their outer values. It gets the decoded arguments and the type.
pub(super) fn decode_with(
    e: &wire::Expr,
    columns: &[DataType],
    other: &dyn Fn(&wire::Expr, Vec<Expr>, DataType) -> Option<Expr>,
) -> Option<Expr> {
    let types = decode_types(&e.types)?;
    let mut args: Vec<Expr> =
        e.args.iter().map(|arg| decode_with(arg, columns, other)).collect::<Option<_>>()?;
    let (ty, flag, negated) = (types.first().cloned(), e.flag, e.negated);
    let values = || {
        // Each value takes at least one byte, so a malformed count cannot cause a large allocation.
        let count = Some(e.number as usize).filter(|count| *count <= e.values.len())?;
        decode_values(&e.values, &vec![types.first()?.clone(); count]).ok()
    };
    let last = |args: &mut Vec<Expr>| args.pop().map(Box::new);
    Some(match Form::try_from(e.form).ok()? {
        Form::Const => Expr::Const(values()?.pop()?, ty?),
        Form::Column => Expr::column(e.number as usize, columns.get(e.number as usize)?.of_values()),
        Form::Call => Expr::Call { function: Arc::new(function(&e.name, &types)?), args },
        Form::AnyAll => {
            let function = Arc::new(function(&e.name, &types)?);
            Expr::AnyAll { all: flag, function, array: last(&mut args)?, left: last(&mut args)? }
        }
        Form::Cast => {
            let context = if flag { CastContext::Explicit } else { CastContext::Assignment };
            Expr::Cast { input: last(&mut args)?, from: ty?, to: types.get(1)?.clone(), context }
        }
        Form::Outer | Form::Subquery => other(e, args, ty?)?,
        Form::And => Expr::And(args),
        Form::Or => Expr::Or(args),
        Form::Not => Expr::Not(last(&mut args)?),
        Form::IsNull => Expr::IsNull { input: last(&mut args)?, negated },
        Form::IsBool => Expr::IsBool { input: last(&mut args)?, value: flag, negated },
        Form::IsDistinct => Expr::IsDistinct { right: last(&mut args)?, left: last(&mut args)?, negated },
        Form::Case => {
            let otherwise = last(&mut args)?;
            let branches = args.chunks_exact(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect();
            Expr::Case { branches, otherwise, ty: ty? }
        }
        Form::Coalesce => Expr::Coalesce { args, ty: ty? },
        Form::NullIf => Expr::NullIf { equal: last(&mut args)?, value: last(&mut args)? },
        Form::Extremum => Expr::Extremum { greatest: flag, args, ty: ty? },
        Form::InSet => {
            Expr::InSet { input: last(&mut args)?, set: values()?.into(), has_null: flag, negated }
        }
    })
}
