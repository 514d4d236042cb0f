//! Coercion: casts that are written, casts that are implied, untyped literals and parameters.

use meridian_datum::{
    CastContext, DataType, Datum, Result, SqlError, SqlState, TimeType, TypeCategory, can_cast, cast,
    parse_text, resolve_common_type,
};
use sqlparser::ast::{self, ArrayElemTypeDef, CharacterLength, ExactNumberInfo, TimezoneInfo};

use super::ddl::unstable::is_unstable_cast;
use super::row::is_record;
use super::{At, Binder, Resolver, names_of};
use crate::expr::Expr;

/// A literal of a definition as its stored text will be bound. A list of enum labels is stored as `ARRAY[...]`, over
/// which no call is folded.
fn as_stored(literal: Expr) -> Expr {
    if let Expr::Const(value, ty) = &literal
        && let (Datum::Array(array), DataType::Array(element)) = (value, ty)
        && meridian_catalog::stored_labels(value, ty).is_some()
    {
        let label = |label: &Datum| Expr::Const(label.clone(), (**element).clone());
        return Expr::Array { elements: array.elements().iter().map(label).collect(), ty: ty.clone() };
    }
    literal
}

/// A built-in type by its name.
fn named(name: &str) -> DataType {
    DataType::from_name(name).expect("a built-in type")
}

/// The same with a number in parentheses.
fn modified(ty: &DataType, number: i64) -> Result<DataType> {
    match ty {
        DataType::Plain(t) => t.modifier_of(number).map(DataType::Plain),
        other => Ok(other.clone()),
    }
}

/// Refuses to tell values of a type apart that has no equality.
pub(super) fn needs_equality(ty: &DataType, at: u32) -> Result<()> {
    if ty.is_comparable() {
        return Ok(());
    }
    let message = format!("could not identify an equality operator for type {ty}");
    Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message).at(at))
}

/// Refuses to sort by a type that has no order.
pub(super) fn needs_order(ty: &DataType, at: u32) -> Result<()> {
    if ty.is_comparable() {
        return Ok(());
    }
    let message = format!("could not identify an ordering operator for type {ty}");
    Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message)
        .with_hint("Use an explicit ordering operator or modify the query.")
        .at(at))
}

impl Binder<'_> {
    /// Makes the expression one of type `to`, by a cast if need be.
    pub(super) fn coerce(
        &mut self,
        expr: Expr,
        to: &DataType,
        context: CastContext,
        position: u32,
    ) -> Result<Expr> {
        let (from, since) = (expr.ty(), self.findings.as_ref().map(|findings| findings.begin()));
        let value = match self.resolver.user_cast(&from, to, context) {
            Some(cast) => self.apply_cast(&cast, expr, to, context, position),
            None => self.built_in_cast(expr, to, context, position),
        };
        if let (Some(findings), Some(since)) = (&mut self.findings, since) {
            findings.note_coercion(since, (from, to), context);
        }
        value
    }

    /// The same by the casts that every database has.
    pub(super) fn built_in_cast(
        &mut self,
        expr: Expr,
        to: &DataType,
        context: CastContext,
        position: u32,
    ) -> Result<Expr> {
        if to.is_domain() {
            return self.make_domain(expr, to, context, position);
        }
        // A row that was put together here has had each of its fields checked.
        let is_checked =
            expr.ty() == *to && context != CastContext::Assignment || matches!(expr, Expr::Row(_));
        self.check_newer_cast(&expr, to).at(position)?;
        let expr = if context == CastContext::Implicit { expr } else { self.as_all_nodes_cast(expr, to)? };
        let expr = self.with_decimal_query(expr, to, context);
        let value = self.plain_cast(expr, to, context, position)?;
        if is_checked { Ok(value) } else { self.check_fields(value, to) }
    }

    fn plain_cast(&mut self, expr: Expr, to: &DataType, context: CastContext, position: u32) -> Result<Expr> {
        let from = expr.ty();
        if from == *to {
            return Ok(expr);
        }
        if from == DataType::Unknown {
            return self.coerce_unknown(expr, to, context, position);
        }
        if from.same_type(to) && (context == CastContext::Implicit || to.type_modifier() < 0) {
            // Only the modifier differs, and a type without one takes any value of the type.
            let expr = retyped(expr, &to.of_values());
            if context == CastContext::Explicit && expr.ty().type_modifier() >= 0 {
                // The result has lost the modifier, which a table that is made of it must not get.
                return Ok(Expr::Cast { input: Box::new(expr), from, to: to.clone(), context });
            }
            return Ok(expr);
        }
        if let (Some(element), DataType::Array(_)) = (to.element().filter(DataType::is_composite), &from)
            && is_record(&from)
            && let Expr::Array { elements, .. } = expr
        {
            let cast = |e: Expr| {
                let ty = if e.ty().is_array() { to } else { &element };
                self.coerce(e, ty, context, position)
            };
            return Ok(Expr::Array {
                elements: elements.into_iter().map(cast).collect::<Result<_>>()?,
                ty: to.clone(),
            });
        }
        if self.ctx.snapshot.is_subtype(&from, to) || self.is_row_of_child(&expr, to) {
            return self.row_of_supertype(expr, to, position);
        }
        if from.is_composite() && *to == DataType::Record {
            return Ok(expr);
        }
        if from.is_composite() && is_record(&from) && to.is_composite() {
            return self.cast_row(expr, to, context, position);
        }
        if super::system_column::is_cast_through_oid(&from, to) {
            let number = self.plain_cast(expr, &DataType::Oid, context, position)?;
            return self.plain_cast(number, to, context, position);
        }
        if !from.same_type(to) && !can_cast(&from, to, context) {
            return Err(SqlError::cannot_cast(&from.to_string(), &to.to_string()).at(position));
        }
        if from == DataType::Record {
            return self.cast_row(expr, to, context, position);
        }
        if let Some(e) = self.reg_cast(&expr, &from, to)? {
            // An object's name comes as `text`, which has neither a length nor padding.
            let needs_fit = matches!(to, DataType::Char(_) | DataType::Varchar(Some(_)));
            return if needs_fit { self.plain_cast(e, to, context, position) } else { Ok(e) };
        }
        let immutable = is_immutable_cast(&from, to);
        if immutable
            && let Expr::Const(value, _) = &expr
            && (!self.keeps_setting_reads || crate::ContextReads::of_cast(&from, to).is_empty())
            && (self.binds_definition() || !is_unstable_cast(&from, to))
            && let Ok(v) = meridian_datum::fold(|| cast(self.ctx.eval, value.clone(), &from, to, context))
        {
            return Ok(Expr::Const(v, to.of_values()));
        }
        Ok(Expr::Cast { input: Box::new(self.with_page_of_ctid(expr, to)?), from, to: to.clone(), context })
    }

    /// `true` within a definition or a function that one may use. Stored entries rely on its casts of constants being
    /// folded, whereas a statement's plan may run again under other settings.
    pub(super) fn binds_definition(&self) -> bool {
        self.only_defines
            || self.findings.is_some()
            || self.resolver.is_in_definition
            || self.draft.collations.in_definition
            || self.draft.inlines_ctes
            || self.nesting.is_inlining()
    }

    fn coerce_unknown(
        &mut self,
        expr: Expr,
        to: &DataType,
        context: CastContext,
        position: u32,
    ) -> Result<Expr> {
        match expr {
            Expr::Const(Datum::Null, _) => Ok(Expr::Const(Datum::Null, to.clone())),
            Expr::Const(Datum::Text(s), _) => {
                let value = self.read_literal(&s, to, context, position)?;
                Ok(if self.findings.is_some() { as_stored(value) } else { value })
            }
            Expr::Param { index, .. } => {
                let known = &mut self.params.types[index];
                let base = to.without_modifier();
                if *known == DataType::Unknown {
                    *known = base.clone();
                } else if *known != base {
                    let message = format!("inconsistent types deduced for parameter ${}", index + 1);
                    let detail = format!("{known} versus {base}");
                    return Err(SqlError::new(SqlState::AMBIGUOUS_PARAMETER, message)
                        .with_detail(detail)
                        .at(position));
                }
                let param = Expr::Param { index, ty: base.clone() };
                if base == *to || context == CastContext::Implicit {
                    return Ok(param);
                }
                Ok(Expr::Cast { input: Box::new(param), from: base, to: to.clone(), context })
            }
            other => {
                let from = DataType::Text;
                let input = Box::new(retyped(other, &from));
                if *to == from {
                    return Ok(*input);
                }
                Ok(Expr::Cast { input, from, to: to.clone(), context: CastContext::Explicit })
            }
        }
    }

    /// An untyped literal as a value of a type: its input function is run, as PostgreSQL does, while binding.
    fn read_literal(
        &mut self,
        text: &str,
        to: &DataType,
        context: CastContext,
        position: u32,
    ) -> Result<Expr> {
        if *to == DataType::Unknown {
            return Ok(Expr::Const(Datum::text(text), DataType::Unknown));
        }
        if to.names_objects() {
            let datum = self.resolver.reg_literal(text, to).at(position)?;
            return Ok(Expr::Const(datum, to.clone()));
        }
        let base = to.without_modifier();
        // The fields of an interval tell what its numbers count.
        let read_as = if matches!(to, DataType::Rounded(..)) { to } else { &base };
        let settings = self.resolver.printers_settings(&base);
        let value = match parse_text(settings.as_ref().unwrap_or(self.ctx.eval), text, read_as) {
            // The names within an array or a row are looked up when the statement runs.
            Err(e) if base.holds_names() && e.state != SqlState::INVALID_TEXT_REPRESENTATION => {
                let input = Box::new(Expr::Const(Datum::text(text), DataType::Text));
                return Ok(Expr::Cast {
                    input,
                    from: DataType::Text,
                    to: to.clone(),
                    context: CastContext::Explicit,
                });
            }
            value => value.at(position)?,
        };
        if value.has_hyphenated_label() {
            self.check_stored_call("a hyphen in a label of ltree", position)?;
        }
        if let Some(findings) = &mut self.findings {
            findings.note_literal(&value, read_as);
        }
        if depends_on_time(&base, text) {
            self.effects.time_dependent = true;
        }
        if base == *to {
            return Ok(Expr::Const(value, base));
        }
        // The length of `'abc'::varchar(2)` cuts; that of a column refuses.
        let value = cast(self.ctx.eval, value, &base, to, context).at(position)?;
        Ok(Expr::Const(value, to.of_values()))
    }

    /// Unknown becomes text, as in the output of a query.
    pub(super) fn settle(&mut self, expr: Expr) -> Result<Expr> {
        if expr.ty() == DataType::Unknown {
            return self.coerce_unknown(expr, &DataType::Text, CastContext::Implicit, 0);
        }
        match expr {
            Expr::Row(items) => {
                Ok(Expr::Row(items.into_iter().map(|i| self.settle(i)).collect::<Result<_>>()?))
            }
            other => Ok(other),
        }
    }

    /// A boolean for WHERE and its kin; 42804 names the clause.
    pub(super) fn coerce_bool(&mut self, expr: Expr, clause: &str, position: u32) -> Result<Expr> {
        let ty = expr.ty();
        if ty == DataType::Bool {
            return Ok(expr);
        }
        if ty == DataType::Unknown {
            return self.coerce(expr, &DataType::Bool, CastContext::Implicit, position);
        }
        let message = format!("argument of {clause} must be type boolean, not type {ty}");
        Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(position))
    }

    /// Casts the expressions to their common type.
    pub(super) fn unify(&mut self, context: &str, exprs: &mut [(Expr, u32)]) -> Result<DataType> {
        let types: Vec<DataType> = exprs.iter().map(|(e, _)| e.ty()).collect();
        let ty = common_type(context, &types).map_err(|e| {
            let odd = types.iter().position(|t| *t != DataType::Unknown && !t.same_type(&types[0]));
            e.at(odd.map_or(0, |i| exprs[i].1))
        })?;
        for (e, position) in exprs.iter_mut() {
            let taken = std::mem::replace(e, Expr::null(DataType::Unknown));
            *e = self.coerce(taken, &ty, CastContext::Implicit, *position)?;
        }
        Ok(ty)
    }

    /// `true` if a cast between the types applies in an assignment.
    pub(super) fn can_assign(&self, from: &DataType, to: &DataType) -> bool {
        can_cast(from, to, CastContext::Assignment)
            || is_record(from) && to.base().is_composite()
            || self.ctx.snapshot.is_subtype(from, &to.base())
            || self.resolver.user_cast(from, to, CastContext::Assignment).is_some()
    }

    /// A value for a column: assignment casts are allowed, and the error names the column.
    pub(super) fn assign(&mut self, expr: Expr, column: &str, to: &DataType, position: u32) -> Result<Expr> {
        let from = expr.ty();
        if !self.can_assign(&from, to) {
            let message = format!("column \"{column}\" is of type {to} but expression is of type {from}");
            return Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                message.replace(&to.to_string(), &plain(to)),
            )
            .with_hint("You will need to rewrite or cast the expression.")
            .at(position));
        }
        // Nodes of version 5 cast the elements only for a domain over an array of strings.
        let is_array_domain = !to.is_array() && to.category() == TypeCategory::Array;
        let has_other_elements = from.is_array() && !from.same_type(to) && !is_record(&from);
        if is_array_domain && has_other_elements && to.info().category != TypeCategory::String {
            self.check_stored_call("an array of another type as a domain's value", position)?;
        }
        self.coerce(expr, to, CastContext::Assignment, position)
    }

    /// `$n`.
    pub(super) fn parameter(&mut self, text: &str, position: u32) -> Result<Expr> {
        // The variables that follow a routine's parameters have no numbers.
        let last = self.ctx.variables.0.first().map_or(PARAMS_MAX, |parameters| parameters.values.len());
        let number: usize = text
            .strip_prefix('$')
            .and_then(|n| n.parse().ok())
            .filter(|n| (1..=last).contains(n))
            // PL/pgSQL's `$0` is a variable of that name.
            .or_else(|| self.variables().position(|v| *v.name == *text).map(|index| index + 1))
            .ok_or_else(|| super::params::undefined(text, position))?;
        let index = number - 1;
        if let Some(row) = self.row_parameter(index) {
            return Ok(row);
        }
        let ty = self.params.mention(index, position);
        if !ty.is_domain() {
            return Ok(Expr::Param { index, ty });
        }
        let mut value = Expr::Param { index, ty: ty.of_values().without_modifier() };
        // A routine's variables were checked when they were assigned.
        if self.variables().nth(index).is_none() {
            value = self.make_domain(value, &ty, CastContext::Assignment, position)?;
            value = self.collated_as(value, &ty)?;
        }
        self.declare_result(&ty);
        Ok(value)
    }
}

impl Resolver<'_> {
    /// The type that the text names.
    pub(super) fn data_type(&self, ty: &ast::DataType) -> Result<DataType> {
        let found = match self.hiding_type(ty)? {
            Some(own) => own,
            None => self.written_type(ty)?,
        };
        self.note_lookup(|known| known.types.extend([(ty.clone(), found.clone())]));
        Ok(found)
    }

    fn written_type(&self, ty: &ast::DataType) -> Result<DataType> {
        use ast::DataType as A;
        Ok(match ty {
            A::Char(l) | A::Character(l) => DataType::Char(Some(length("char", l.as_ref())?.unwrap_or(1))),
            A::Varchar(l) | A::CharVarying(l) | A::CharacterVarying(l) | A::Nvarchar(l) => {
                DataType::Varchar(length("varchar", l.as_ref())?)
            }
            A::Uuid => DataType::Uuid,
            A::JSON => DataType::Json,
            A::JSONB => DataType::Jsonb,
            A::Numeric(i) | A::Decimal(i) | A::Dec(i) => numeric(i)?,
            A::Float(i) => match i {
                ExactNumberInfo::None => DataType::Float8,
                ExactNumberInfo::Precision(p) if (1..=24).contains(p) => DataType::Float4,
                ExactNumberInfo::Precision(p) if (25..=53).contains(p) => DataType::Float8,
                ExactNumberInfo::Precision(0) => {
                    return Err(SqlError::invalid_parameter(
                        "precision for type float must be at least 1 bit",
                    ));
                }
                _ => {
                    return Err(SqlError::invalid_parameter(
                        "precision for type float must be less than 54 bits",
                    ));
                }
            },
            A::SmallInt(None) | A::Int2(None) => DataType::Int2,
            A::Int(None) | A::Integer(None) | A::Int4(None) => DataType::Int4,
            A::BigInt(None) | A::Int8(None) => DataType::Int8,
            A::SmallInt(_) | A::Int(_) | A::Integer(_) | A::BigInt(_) => {
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, "syntax error at or near \"(\""));
            }
            A::Real | A::Float4 => DataType::Float4,
            A::Float8 | A::DoublePrecision => DataType::Float8,
            A::Bool | A::Boolean => DataType::Bool,
            A::Date => DataType::Date,
            A::Time(p, zone) => match zone {
                TimezoneInfo::None | TimezoneInfo::WithoutTimeZone => with_precision(TimeType::Time, *p),
                _ => match p {
                    Some(digits) => modified(&named("timetz"), i64::try_from(*digits).unwrap_or(i64::MAX))?,
                    None => named("timetz"),
                },
            },
            A::Bit(length) => match length {
                Some(length) => modified(&named("bit"), i64::try_from(*length).unwrap_or(i64::MAX))?,
                None => named("bit"),
            },
            A::BitVarying(length) | A::VarBit(length) => match length {
                Some(length) => modified(&named("varbit"), i64::try_from(*length).unwrap_or(i64::MAX))?,
                None => named("varbit"),
            },
            A::Timestamp(p, zone) => match zone {
                TimezoneInfo::None | TimezoneInfo::WithoutTimeZone => with_precision(TimeType::Timestamp, *p),
                _ => with_precision(TimeType::TimestampTz, *p),
            },
            A::Interval { fields: None, precision } => with_precision(TimeType::Interval, *precision),
            A::Interval { fields: Some(f), precision } => super::interval::interval_type(*f, *precision)?,
            A::Regclass => DataType::RegClass,
            A::Text => DataType::Text,
            A::Bytea => DataType::Bytea,
            A::Array(
                ArrayElemTypeDef::SquareBracket(e, _)
                | ArrayElemTypeDef::AngleBracket(e)
                | ArrayElemTypeDef::Qualified(e, _),
            ) => {
                // Any number of brackets is one type: dimensions are no part of it.
                match self.data_type(e)? {
                    a @ DataType::Array(_) => a,
                    e => DataType::array(e),
                }
            }
            A::Custom(name, modifiers) => self.named_type(name, modifiers)?,
            // Other databases have types of these names.
            other => {
                let name = other.to_string().to_lowercase();
                match self.user_type(std::slice::from_ref(&name))? {
                    Some(ty) => ty,
                    None => return Err(SqlError::unsupported(format!("type {name}"))),
                }
            }
        })
    }

    /// A user's type, or the array over one by the name that it has in `pg_type`: `_mood`.
    fn user_type_or_array(&self, parts: &[String]) -> Result<Option<DataType>> {
        let found = self.user_type(parts)?;
        let Some((name, schema)) = parts.split_last().filter(|_| found.is_none()) else { return Ok(found) };
        for element in meridian_catalog::element_names(name) {
            let Some(ty) = self.user_type(&[schema, &[element.to_owned()]].concat())? else { continue };
            let home = ty.user_type().and_then(|own| self.ctx.snapshot.schema_of_type(own.oid));
            // The types of extensions lie in no schema's list.
            if home.is_none_or(|home| self.ctx.snapshot.array_element_name(home, name) == Some(element)) {
                return Ok(Some(DataType::array(ty)));
            }
        }
        Ok(None)
    }

    fn named_type(&self, name: &ast::ObjectName, modifiers: &[String]) -> Result<DataType> {
        let parts = names_of(name)?;
        let last = parts.last().map_or("", String::as_str);
        let builtin = parts.len() == 1 || parts[0] == "pg_catalog";
        let quoted = name.0.last().and_then(|p| p.as_ident()).is_some_and(|i| i.quote_style.is_some());
        let missing = || {
            if let [schema, _] = parts.as_slice()
                && schema != "pg_temp"
                && !self.ctx.snapshot.has_schema(self.ctx.database, schema)
            {
                let message = format!("schema \"{schema}\" does not exist");
                return SqlError::new(SqlState::INVALID_SCHEMA_NAME, message).at(super::position_of(name));
            }
            let message = format!("type \"{}\" does not exist", parts.join("."));
            let absent = meridian_introspection::refuse_absent_type(last).err().filter(|_| builtin);
            absent
                .unwrap_or_else(|| SqlError::new(SqlState::UNDEFINED_OBJECT, message))
                .at(super::position_of(name))
        };
        let of_extension = || {
            let [.., schema, last] = parts.as_slice() else { return None };
            DataType::from_name(last).filter(|ty| ty.extension().is_some() && self.has_type(ty, Some(schema)))
        };
        let listed = || {
            let schema = if builtin { "pg_catalog" } else { parts[0].as_str() };
            meridian_introspection::listed_type_named(schema, last, self.ctx.postgres_version())
                .filter(|ty| !ty.is_system_row() || !self.has_older_nodes())
                .or_else(|| super::spanner_dialect::type_named(&parts))
        };
        if builtin && matches!(last.trim_start_matches('_'), "aclitem" | "cstring") && self.has_older_nodes()
        {
            return Err(super::newer::during_upgrade(&format!("type {last}")));
        }
        // These key words are no names in `pg_catalog`, so in quotes they may mean a user's type.
        const KEY_WORDS: [&str; 10] = [
            "bigint",
            "boolean",
            "character",
            "dec",
            "decimal",
            "float",
            "int",
            "integer",
            "real",
            "smallint",
        ];
        if quoted
            && modifiers.is_empty()
            && KEY_WORDS.contains(&last)
            && let Some(own) = self.user_type(&parts)?
        {
            return Ok(own);
        }
        let ty = match last {
            // Only the key word means `bit(1)`.
            "bit" if builtin && modifiers.is_empty() => {
                DataType::from_name(last).ok_or_else(missing)?.without_modifier()
            }
            "char" if builtin && (quoted || parts.len() > 1) => DataType::InternalChar,
            "xml" if builtin && self.has_older_nodes() => {
                return Err(super::newer::during_upgrade("type xml"));
            }
            _ if !builtin => match of_extension() {
                Some(ty) => ty,
                None => return self.user_type_or_array(&parts)?.or_else(listed).ok_or_else(missing),
            },
            _ => match DataType::from_name(last).filter(|ty| self.has_type(ty, None)) {
                Some(ty) => ty,
                None => self.user_type_or_array(&parts)?.or_else(listed).ok_or_else(missing)?,
            },
        };
        let number = |i: usize| -> Result<i64> {
            modifiers[i].trim().parse().map_err(|_| SqlError::invalid_parameter("invalid type modifier"))
        };
        Ok(match (&ty, modifiers.len()) {
            (_, 0) => ty,
            (DataType::Plain(_), 1) => modified(&ty, number(0)?)?,
            (DataType::Varchar(_), 1) => DataType::Varchar(Some(checked_length("varchar", number(0)?)?)),
            (DataType::Char(_), 1) => DataType::Char(Some(checked_length("char", number(0)?)?)),
            (DataType::Numeric(_), 1) => numeric_mod(number(0)?, 0)?,
            (DataType::Numeric(_), 2) => numeric_mod(number(0)?, number(1)?)?,
            (DataType::Time, 1) => with_precision(TimeType::Time, digits(number(0)?)?),
            (DataType::Timestamp, 1) => with_precision(TimeType::Timestamp, digits(number(0)?)?),
            (DataType::TimestampTz, 1) => with_precision(TimeType::TimestampTz, digits(number(0)?)?),
            (DataType::Interval, 1) => with_precision(TimeType::Interval, digits(number(0)?)?),
            _ => {
                let message = format!("type modifier is not allowed for type \"{last}\"");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        })
    }
}

/// Most parameters of a statement, as in the wire protocol.
const PARAMS_MAX: usize = 65_535;

/// The common type; untyped literals alone are text. Only what all have in common is kept of lengths and scales: a literal
/// has none.
pub(super) fn common_type(context: &str, types: &[DataType]) -> Result<DataType> {
    let Some(first) = types.iter().find(|t| **t != DataType::Unknown) else { return Ok(DataType::Text) };
    if types.iter().all(|t| t == first) {
        return Ok(first.clone());
    }
    if types.iter().all(|t| t == first || *t == DataType::Unknown) {
        return Ok(first.without_modifier());
    }
    resolve_common_type(context, types)
}

/// The context of a cast to a field or to a domain's base type. An implicit cast within one type would not apply the
/// length or the scale of `to`.
pub(super) fn fitting_context(value: &Expr, to: &DataType, context: CastContext) -> CastContext {
    let needs_fit = context == CastContext::Implicit && to.type_modifier() >= 0 && value.ty().same_type(to);
    if needs_fit { CastContext::Assignment } else { context }
}

/// The same value under a type that differs in its modifier only.
fn retyped(mut expr: Expr, to: &DataType) -> Expr {
    match &mut expr {
        Expr::Const(_, ty) | Expr::Param { ty, .. } => {
            *ty = to.clone();
            expr
        }
        _ => expr,
    }
}

/// Casts whose result depends on nothing but the value, so that constants may be folded.
pub(super) fn is_immutable_cast(from: &DataType, to: &DataType) -> bool {
    let depends = |t: &DataType| *t == DataType::TimestampTz || t.is_oid_like() && *t != DataType::Oid;
    let textual = |t: &DataType| t.is_string();
    let temporal = |t: &DataType| {
        matches!(
            t,
            DataType::Date
                | DataType::Timestamp
                | DataType::TimestampTz
                | DataType::Time
                | DataType::Interval
        )
    };
    if from.holds_names()
        && !to.holds_names()
        && !to.element().is_some_and(|e| e.is_integer() || e.is_oid_like())
    {
        return false;
    }
    if to.holds_names() && (textual(from) || from.element().is_some_and(|e| textual(&e))) {
        return false;
    }
    !(depends(from) != depends(to)
        || textual(from) && temporal(to)
        || (depends(from) || from.names_objects()) && textual(to))
}

/// `now`, `today` and the like are read when the literal is.
fn depends_on_time(ty: &DataType, text: &str) -> bool {
    matches!(ty, DataType::Date | DataType::Timestamp | DataType::TimestampTz | DataType::Time)
        && ["now", "today", "tomorrow", "yesterday"]
            .iter()
            .any(|w| text.trim().to_ascii_lowercase().starts_with(w))
}

/// A type without modifier in messages about assignment, as PostgreSQL prints it.
fn plain(ty: &DataType) -> String {
    ty.without_modifier().to_string()
}

fn length(name: &str, l: Option<&CharacterLength>) -> Result<Option<u32>> {
    match l {
        None => Ok(None),
        Some(CharacterLength::IntegerLength { length, .. }) => {
            Ok(Some(checked_length(name, i64::try_from(*length).unwrap_or(i64::MAX))?))
        }
        Some(CharacterLength::Max) => Err(SqlError::unsupported("varchar(max)")),
    }
}

/// Longest declared length of a string type, as in PostgreSQL.
const LENGTH_MAX: i64 = 10_485_760;

fn checked_length(name: &str, n: i64) -> Result<u32> {
    if n < 1 {
        return Err(SqlError::invalid_parameter(format!("length for type {name} must be at least 1")));
    }
    if n > LENGTH_MAX {
        return Err(SqlError::invalid_parameter(format!(
            "length for type {name} cannot exceed {LENGTH_MAX}"
        )));
    }
    Ok(n as u32)
}

fn numeric(info: &ExactNumberInfo) -> Result<DataType> {
    let number = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
    match info {
        ExactNumberInfo::None => Ok(DataType::Numeric(None)),
        ExactNumberInfo::Precision(p) => numeric_mod(number(*p), 0),
        ExactNumberInfo::PrecisionAndScale(p, s) => numeric_mod(number(*p), *s),
    }
}

fn numeric_mod(precision: i64, scale: i64) -> Result<DataType> {
    if !(1..=1000).contains(&precision) {
        let message = format!("NUMERIC precision {precision} must be between 1 and 1000");
        return Err(SqlError::invalid_parameter(message));
    }
    if !(-1000..=1000).contains(&scale) {
        let message = format!("NUMERIC scale {scale} must be between -1000 and 1000");
        return Err(SqlError::invalid_parameter(message));
    }
    Ok(DataType::numeric(precision as u16, scale as i16))
}

/// `timestamp(3)`: PostgreSQL keeps six digits where more are asked for.
fn with_precision(t: TimeType, digits: Option<u64>) -> DataType {
    digits.map_or_else(|| t.exact(), |digits| DataType::Rounded(t, digits.min(6) as u8))
}

fn digits(n: i64) -> Result<Option<u64>> {
    u64::try_from(n).map(Some).map_err(|_| SqlError::invalid_parameter("precision must not be negative"))
}
