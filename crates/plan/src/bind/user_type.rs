//! Resolves the names of user-defined types, and binds the functions on enums.

use std::sync::Arc;

use meridian_catalog::{Object, ObjectId, Relation, Returns, RoutineDesc, system_row_type};
use meridian_datum::{
    ArrayValue, Code, DataType, Datum, EvalContext, FunctionDef, ResolvedFunction, Result, SqlError,
    SqlState, Ty, UserKind, Volatility,
};
use meridian_types::Gate;
use sqlparser::ast::{self, TimezoneInfo};

use super::{At, Binder, Resolver, names_of};
use crate::expr::Expr;

impl Resolver<'_> {
    /// A routine in whose signature the row types of system tables have the columns of the session's version.
    pub(super) fn with_system_rows(&self, routine: &Arc<RoutineDesc>) -> Arc<RoutineDesc> {
        let has_some = routine.parameters.iter().any(|p| p.ty.is_system_row())
            || matches!(&routine.returns, Returns::Value(ty) if ty.is_system_row());
        if !has_some {
            return routine.clone();
        }
        let mut own = RoutineDesc::clone(routine);
        for ty in own.types_mut() {
            if let Some(row) = system_row_type(ty.oid(), self.ctx.postgres_version()) {
                *ty = row;
            }
        }
        Arc::new(own)
    }

    /// The user's type that a bare name finds before the search path reaches `pg_catalog`. Stored SQL names users' types
    /// by oid, so a bare name in it means a built-in one.
    pub(super) fn hiding_type(&self, ty: &ast::DataType) -> Result<Option<DataType>> {
        use ast::DataType as A;
        let path = self.ctx.search_path;
        let Some(place @ 1..) = path.iter().position(|schema| schema == "pg_catalog") else {
            return Ok(None);
        };
        let is_stored = self.reads_stored_text() || self.ctx.unquoted_body.is_some();
        // An index may reach a function with such a path, and all nodes must compute its entries alike.
        if is_stored || self.ctx.is_built_in_body || !self.ctx.snapshot.has(Gate::Sql6) {
            return Ok(None);
        }
        // The other variants are key words, which mean built-in types on any path.
        let name = match ty {
            A::Custom(name, modifiers) if modifiers.is_empty() && name.0.len() == 1 => {
                names_of(name)?.remove(0)
            }
            A::JSON if !self.ctx.postgres_version().is_18() => "json".to_owned(),
            A::Time(None, TimezoneInfo::Tz)
            | A::Timestamp(None, TimezoneInfo::Tz)
            | A::Int2(None)
            | A::Int4(None)
            | A::Int8(None)
            | A::VarBit(None)
            | A::Bool
            | A::Bytea
            | A::Date
            | A::Float4
            | A::Float8
            | A::JSONB
            | A::Regclass
            | A::Text
            | A::Uuid => ty.to_string().to_lowercase(),
            _ => return Ok(None),
        };
        // Only the types of `pg_catalog` are looked for here. Other names take the ordinary way.
        if DataType::from_name(&name).is_none_or(|built_in| built_in.extension().is_some()) {
            return Ok(None);
        }
        for schema in &path[..place] {
            let schema = if schema == "$user" { self.ctx.user } else { schema.as_str() };
            if let Some(own) = self.user_type(&[schema.to_owned(), name.clone()])? {
                return Ok(Some(own));
            }
        }
        Ok(None)
    }

    /// The user's type that a name means, as columns have it.
    pub(super) fn user_type(&self, parts: &[String]) -> Result<Option<DataType>> {
        // In the text of a descriptor a type is written by its oid.
        if let Some(oid) = parts.last().and_then(|name| name.strip_prefix("\0type ")) {
            let oid = oid.parse().map_err(|_| SqlError::internal("a stored type has an oid"))?;
            if let Some(ty) = DataType::from_oid(oid, -1).filter(|ty| ty.extension().is_some()) {
                return Ok(Some(ty));
            }
            self.note_type_use(ObjectId(oid));
            return Ok(self.ctx.snapshot.user_type(oid));
        }
        if self.means_spanners_type(parts) {
            return self.commit_timestamp_type(parts);
        }
        // The name of a table or a view is a type, too: that of its rows.
        let is_temporary_first = !self.search_path().iter().skip(1).any(|schema| schema == "pg_temp");
        let id = match (self.find_type(parts)?, self.find_relation(parts).ok().flatten()) {
            (_, Some(Relation::Table(table))) if table.id.is_temporary() && is_temporary_first => {
                table.id.into()
            }
            (Some(object), _) | (None, Some(Relation::Object(object @ Object::View(_)))) => object.id(),
            (None, Some(Relation::Table(table))) => table.id.into(),
            _ => return self.commit_timestamp_type(parts),
        };
        self.note_type_use(id);
        Ok(self.ctx.snapshot.user_type(id.oid()))
    }
}

impl Binder<'_> {
    /// `enum_first`, `enum_last`, `enum_range`: what they answer depends on the type of their arguments, whatever their
    /// values.
    pub(super) fn enum_function(&mut self, name: &str, args: Vec<Expr>, at: u32) -> Result<Expr> {
        let types: Vec<DataType> = args.iter().map(Expr::ty).collect();
        let known = types.iter().find(|t| **t != DataType::Unknown);
        let counts = if name == "enum_range" { 1..=2 } else { 1..=1 };
        let fits = |t: &DataType| *t == DataType::Unknown || known.is_some_and(|k| k.same_type(t));
        let of = match known {
            Some(DataType::User(of)) if matches!(of.kind, UserKind::Enum(_)) => of.clone(),
            _ => return Err(no_function(name, &types).at(at)),
        };
        if !counts.contains(&args.len()) || !types.iter().all(fits) {
            return Err(no_function(name, &types).at(at));
        }
        let ty = DataType::User(of.clone());
        if of.labels().is_empty() {
            if name != "enum_range" {
                let message = format!("enum {ty} contains no values");
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).at(at));
            }
            self.check_stored_call("enum_range of an enum without labels", at)?;
        }
        let all: Vec<Datum> = of.values().map(Datum::Enum).collect();
        let constant = |value: Option<&Datum>| Expr::Const(value.cloned().unwrap_or_default(), ty.clone());
        let array = DataType::array(ty.clone());
        let range = Datum::Array(Arc::new(ArrayValue::new(ty.clone(), all.clone())));
        match (name, args.len()) {
            ("enum_first", _) => self.after_computing(args[0].clone(), constant(all.first())),
            ("enum_last", _) => self.after_computing(args[0].clone(), constant(all.last())),
            (_, 1) => self.after_computing(args[0].clone(), Expr::Const(range, array)),
            _ => {
                let arg_types = vec![ty.clone(), ty.clone(), array.clone()];
                let function = ResolvedFunction { def: &ENUM_RANGE, arg_types, result_type: array.clone() };
                self.call(function, args.into_iter().chain([Expr::Const(range, array)]).collect(), at)
            }
        }
    }
}

pub(super) fn no_function(name: &str, types: &[DataType]) -> SqlError {
    let types: Vec<String> = types.iter().map(ToString::to_string).collect();
    let message = format!("function {name}({}) does not exist", types.join(", "));
    SqlError::new(SqlState::UNDEFINED_FUNCTION, message).with_hint(
        "No function matches the given name and argument types. You might need to add explicit type casts.",
    )
}

/// `enum_range(from, to)`; the planner adds all values of the type.
static ENUM_RANGE: FunctionDef = FunctionDef {
    name: "enum_range",
    args: &[Ty::AnyEnum, Ty::AnyEnum, Ty::AnyArray],
    variadic: false,
    result: Ty::AnyArray,
    strict: false,
    volatility: Volatility::Immutable,
    eval: Code::Plain(enum_range),
    kernel: None,
    extension: "",
};

fn enum_range(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let [from, to, Datum::Array(all)] = args else { return Ok(Datum::Null) };
    let is_between = |v: &&Datum| (from.is_null() || from <= *v) && (to.is_null() || *v <= to);
    let within = all.elements().iter().filter(is_between).cloned().collect();
    Ok(Datum::Array(Arc::new(ArrayValue::new(all.element_type().clone(), within))))
}
