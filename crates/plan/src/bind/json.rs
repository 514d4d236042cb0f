//! Functions that make JSON of values of any type, rows out of JSON, and subscripts of `jsonb`.
//!
//! From a value alone a text can't be told from a `json`, an object identifier from a number, nor the names of a row's fields. So
//! arguments become JSON here, where their types are known, and the functions put JSON together.

use std::sync::Arc;

use meridian_catalog::CastDesc;
use meridian_datum::func::built_of_array;
use meridian_datum::sql_json::BuildOptions;
use meridian_datum::{
    CastContext, Code, DataType, Datum, Field, FunctionDef, RecordValue, ResolvedFunction, Result, SqlError,
    SqlState, Ty, Volatility, can_cast, is_aggregate, lookup_function, lookup_operator,
};
use meridian_introspection::CatalogFunction;
use meridian_types::Gate;
use sqlparser::ast;

use super::expr::{Cx, position};
use super::{At, Binder, name_of};
use crate::expr::Expr;
use crate::physical::SetFunction;

/// Whether a function takes values of any type and makes JSON of them.
pub(super) fn makes_json(name: &str) -> bool {
    matches!(
        name,
        "to_json"
            | "to_jsonb"
            | "row_to_json"
            | "array_to_json"
            | "json_build_object"
            | "jsonb_build_object"
            | "json_build_array"
            | "jsonb_build_array"
    ) || name.starts_with("json") && is_aggregate(name)
}

/// A function that makes rows of JSON.
#[derive(Clone, Copy)]
pub(super) struct JsonRows {
    /// The columns stand behind the alias, not in the first argument's type.
    has_definitions: bool,
    is_set: bool,
}

impl JsonRows {
    pub(super) fn named(name: &str) -> Option<JsonRows> {
        let (has_definitions, is_set) = match name {
            "json_populate_record" | "jsonb_populate_record" => (false, false),
            "json_populate_recordset" | "jsonb_populate_recordset" => (false, true),
            "json_to_record" | "jsonb_to_record" => (true, false),
            "json_to_recordset" | "jsonb_to_recordset" => (true, true),
            _ => return None,
        };
        Some(JsonRows { has_definitions, is_set })
    }

    /// `false` for the functions that are also expressions with one value.
    pub(super) fn needs_rows(self) -> bool {
        self.has_definitions || self.is_set
    }
}

impl Binder<'_> {
    /// Refuses a type whose values can't be the keys of an object.
    pub(super) fn check_json_key(&self, ty: &DataType) -> Result<()> {
        let is_json = matches!(ty, DataType::Json | DataType::Jsonb) || self.cast_to_json(ty).is_some();
        if is_json || ty.is_array() || ty.is_composite() || *ty == DataType::Record {
            return Err(SqlError::invalid_parameter(
                "key value must be scalar, not array, composite, or json",
            ));
        }
        Ok(())
    }

    /// The user's cast that makes the JSON of a type's values. As in PostgreSQL, built-in types, arrays and rows have none.
    fn cast_to_json(&self, ty: &DataType) -> Option<Arc<CastDesc>> {
        let ty = ty.base();
        if ty.named_oid().is_none() || ty.is_array() || ty.is_composite() {
            return None;
        }
        self.resolver
            .user_cast(&ty, &DataType::Json, CastContext::Explicit)
            .filter(|cast| cast.function.is_some())
    }

    /// `true` if a type has such a cast, or one of its elements or fields has. The fields of `record` may be of any type.
    fn needs_cast_to_json(&self, ty: &DataType) -> bool {
        let ty = ty.base();
        if ty == DataType::Record {
            return self.resolver.has_casts_to_json() && self.ctx.snapshot.has(Gate::Sql6);
        }
        self.cast_to_json(&ty).is_some()
            || ty.element().is_some_and(|element| self.needs_cast_to_json(&element))
            || ty.fields().iter().any(|field| self.needs_cast_to_json(&field.ty))
    }

    /// `true` if a value needs such a cast. The type `record` does not tell that, but a row's expression may.
    fn value_needs_cast(&self, value: &Expr) -> bool {
        if value.as_const().is_some_and(Datum::is_null) {
            return false;
        }
        let parts = match value {
            Expr::Row(parts) | Expr::Array { elements: parts, .. } => Some(parts.as_slice()),
            _ => super::row::unpacked(value),
        };
        let in_branch = matches!(value, Expr::Case { branches, otherwise, .. }
            if branches.iter().map(|(_, result)| result).chain([&**otherwise]).any(|e| self.value_needs_cast(e)));
        in_branch
            || self.needs_cast_to_json(&self.draft.row_types.full(value))
            || parts.is_some_and(|parts| parts.iter().any(|part| self.value_needs_cast(part)))
    }

    /// The JSON of a row that is not NULL, from its fields and their names.
    fn json_object_of(&mut self, row: Vec<(String, Expr)>, at: u32) -> Result<Expr> {
        let (mut fields, mut values) = (Vec::new(), Vec::new());
        for (name, value) in row {
            fields.push(Field::new(name, DataType::Json));
            values.push(self.json_of(value, at)?);
        }
        let from = DataType::record_of(fields);
        let input = Box::new(super::row::packed(values, from.clone()));
        Ok(Expr::Cast { input, from, to: DataType::Json, context: CastContext::Explicit })
    }

    /// The JSON of a value that needs such a cast.
    fn json_by_casts(&mut self, value: Expr, at: u32) -> Result<Expr> {
        let value = match value {
            Expr::Row(items) => {
                let names = (1..=items.len()).map(|number| format!("f{number}"));
                return self.json_object_of(names.zip(items).collect(), at);
            }
            Expr::Array { elements, ty } if super::row::is_record(&ty) => {
                let elements =
                    elements.into_iter().map(|row| self.json_of(row, at)).collect::<Result<_>>()?;
                return self.json_of(Expr::Array { elements, ty: DataType::array(DataType::Json) }, at);
            }
            // The rows of the branches may have different fields.
            Expr::Case { branches, otherwise, ty } if super::row::is_record(&ty) => {
                let branch = |(condition, result)| Ok((condition, self.json_of(result, at)?));
                let branches = branches.into_iter().map(branch).collect::<Result<_>>()?;
                let otherwise = Box::new(self.json_of(*otherwise, at)?);
                return Ok(Expr::Case { branches, otherwise, ty: DataType::Json });
            }
            other => match self.draft.row_types.full(&other) {
                to if other.ty() == DataType::Record && to.is_composite() => {
                    let (from, context) = (DataType::Record, CastContext::Implicit);
                    Expr::Cast { input: Box::new(other), from, to, context }
                }
                _ => other,
            },
        };
        let ty = value.ty().base();
        if ty.is_array() || ty == DataType::Record {
            self.check_stored_call("JSON of an array whose elements have a cast to json", at)?;
            let known = Expr::null(self.draft.row_types.full(&value).base());
            return Ok(Expr::Session { function: CatalogFunction::JsonByCasts, args: vec![value, known] });
        }
        let value = self.shared(value);
        let json = if let Some(cast) = self.cast_to_json(&ty) {
            self.apply_cast(&cast, value.clone(), &DataType::Json, CastContext::Explicit, at)?
        } else {
            let fields = self.fields(&value, at)?;
            self.json_object_of(
                fields.into_iter().map(|field| (field.name.to_string(), field.expr)).collect(),
                at,
            )?
        };
        let branches = vec![(super::constructs::is_present(value), json)];
        Ok(Expr::Case { branches, otherwise: Box::new(Expr::null(DataType::Json)), ty: DataType::Json })
    }

    /// A value as JSON.
    pub(super) fn json_of(&mut self, value: Expr, at: u32) -> Result<Expr> {
        let value = self.settle(value)?;
        if self.value_needs_cast(&value) {
            return self.json_by_casts(value, at);
        }
        let value = self.with_object_names(value, at)?;
        let from = value.ty();
        let value = if from.is_oid_like() {
            self.coerce(value, &DataType::Text, CastContext::Explicit, at)?
        } else {
            value
        };
        let has_fields = from.is_composite() || from.element().is_some_and(|e| e.is_composite());
        if has_fields {
            // What the type says of the fields is known to casts alone.
            let (to, context) = (DataType::Json, CastContext::Explicit);
            return Ok(Expr::Cast { input: Box::new(value), from, to, context });
        }
        let function = lookup_function("to_json", &[value.ty()]).at(at)?;
        self.call(function, vec![value], at)
    }

    /// A call of a function that makes JSON, but for the aggregates.
    pub(super) fn json_call(&mut self, name: &str, mut args: Vec<Expr>, at: u32) -> Result<Expr> {
        let missing = |args: &[Expr]| {
            let types: Vec<DataType> = args.iter().map(Expr::ty).collect();
            super::user_type::no_function(name, &types).at(at)
        };
        let is_binary = name.starts_with("jsonb") || name == "to_jsonb";
        let single = matches!(name, "to_json" | "to_jsonb" | "row_to_json" | "array_to_json");
        if single {
            let fits = |a: &Expr| match name {
                "row_to_json" => a.ty() == DataType::Record || a.ty().is_composite(),
                "array_to_json" => a.ty().is_array(),
                _ => true,
            };
            let has_lines = match args.as_slice() {
                [a] if fits(a) => None,
                [a, flag] if name.ends_with("_to_json") && fits(a) => {
                    Some(self.coerce(flag.clone(), &DataType::Bool, CastContext::Implicit, at)?)
                }
                _ => return Err(missing(&args)),
            };
            let value = args.swap_remove(0);
            if value.ty() == DataType::Unknown {
                let message = "could not determine polymorphic type because input has type unknown";
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(at));
            }
            let json = self.json_of(value, at)?;
            if let Some(has_lines) = has_lines {
                let arg_types = vec![DataType::Json, DataType::Bool];
                let function = ResolvedFunction { def: &IN_LINES, arg_types, result_type: DataType::Json };
                return self.call(function, vec![json, has_lines], at);
            }
            return if is_binary { self.jsonb_of(json, at) } else { Ok(json) };
        }
        let mut json = Vec::with_capacity(args.len());
        for (i, a) in args.into_iter().enumerate() {
            if name.ends_with("build_object") && i % 2 == 0 {
                self.check_json_key(&a.ty()).at(at)?;
            }
            json.push(self.json_of(a, at)?);
        }
        // Since PostgreSQL 16, a NULL as a key has another SQLSTATE in a `json` than in a `jsonb`.
        if name == "jsonb_build_object" && json.len() % 2 == 0 && self.postgres_version().is_18() {
            let made = self.built_json(
                true,
                BuildOptions { skips_nulls: false, is_unique: false, is_binary },
                json,
            )?;
            return self.jsonb_of(made, at);
        }
        let plain = name.replacen("jsonb", "json", 1);
        let function = lookup_function(&plain, &vec![DataType::Json; json.len()]).at(at)?;
        let made = self.call(function, json, at)?;
        if is_binary { self.jsonb_of(made, at) } else { Ok(made) }
    }

    fn jsonb_of(&mut self, json: Expr, at: u32) -> Result<Expr> {
        let function = lookup_function("to_jsonb", &[DataType::Json]).at(at)?;
        self.call(function, vec![json], at)
    }

    /// `json_populate_record` or `jsonb_populate_record` as an expression.
    pub(super) fn populated_row(
        &mut self,
        def: &'static FunctionDef,
        args: Vec<(Expr, u32)>,
        at: u32,
    ) -> Result<Expr> {
        let one = JsonRows { has_definitions: false, is_set: false };
        let (_, mut args, outputs) = self.json_rows(def.name, one, args, None, at)?;
        let declared = Some(args[0].ty().base()).filter(DataType::is_composite);
        let ty = declared.unwrap_or_else(|| super::row::of_columns(&outputs));
        let rules = if let Expr::Domain { rules, .. } = &args[0] { Some(rules.clone()) } else { None };
        args.push(Expr::Const(Datum::Record(RecordValue::of_type(Vec::new(), ty.clone())), DataType::Record));
        let arg_types = args.iter().map(Expr::ty).collect();
        let row = self.folded(ResolvedFunction { def, arg_types, result_type: ty.clone() }, args);
        // Values from JSON have met no check of a domain yet.
        let row = self.check_fields(row, &ty)?;
        Ok(match rules {
            Some(rules) => Expr::Domain { input: Box::new(row), rules },
            None => row,
        })
    }

    /// A JSON function with an array behind VARIADIC that is known only at run time; `None` for other functions.
    pub(super) fn json_variadic(
        &mut self,
        name: &str,
        args: &[Expr],
        array: &Expr,
        at: u32,
    ) -> Result<Option<Expr>> {
        let (texts, is_binary) = (DataType::array(DataType::Text), name.starts_with("jsonb"));
        let (symbol, document) = match (name, args) {
            ("json_extract_path" | "jsonb_extract_path", [document]) => ("#>", document),
            ("json_extract_path_text" | "jsonb_extract_path_text", [document]) => ("#>>", document),
            ("jsonb_delete", [document]) => ("-", document),
            ("json_build_array" | "jsonb_build_array" | "json_build_object" | "jsonb_build_object", []) => {
                let (is_object, element) = (name.ends_with("object"), array.ty().element());
                if let Some(key) = element.as_ref().filter(|_| is_object) {
                    self.check_json_key(key).at(at)?;
                }
                let array = match element {
                    Some(ty) if self.needs_cast_to_json(&ty) => return Ok(None),
                    Some(ty) if ty.is_oid_like() => {
                        self.coerce(array.clone(), &texts, CastContext::Explicit, at)?
                    }
                    _ => self.with_object_names(array.clone(), at)?,
                };
                let (def, arg_types) = (built_of_array(is_object), vec![array.ty()]);
                let made = self
                    .folded(ResolvedFunction { def, arg_types, result_type: DataType::Json }, vec![array]);
                return if is_binary { self.jsonb_of(made, at).map(Some) } else { Ok(Some(made)) };
            }
            _ => return Ok(None),
        };
        let ty = if is_binary { DataType::Jsonb } else { DataType::Json };
        if !can_cast(&document.ty(), &ty, CastContext::Implicit)
            || !can_cast(&array.ty(), &texts, CastContext::Implicit)
        {
            return Err(super::user_type::no_function(name, &[document.ty(), array.ty()]).at(at));
        }
        let function = lookup_operator(symbol, Some(&ty), &texts).at(at)?;
        self.call(function, vec![document.clone(), array.clone()], at).map(Some)
    }

    /// A function in FROM that makes rows of JSON.
    pub(super) fn json_rows(
        &mut self,
        name: &str,
        rows: JsonRows,
        mut args: Vec<(Expr, u32)>,
        alias: Option<&ast::TableAlias>,
        at: u32,
    ) -> Result<(SetFunction, Vec<Expr>, Vec<(Arc<str>, DataType)>)> {
        // `use_json_as_text`, which PostgreSQL takes and has not read since 9.4.
        if name.starts_with("json_populate_record")
            && matches!(&args[..], [_, _, (last, _)] if last.ty() == DataType::Bool)
        {
            args.pop();
        }
        let fields: Vec<Field> = if rows.has_definitions {
            let columns = alias.map_or(&[][..], |a| &a.columns);
            let field = |c: &ast::TableAliasColumnDef| match &c.data_type {
                Some(ty) => Ok(Field::new(name_of(&c.name), self.resolver.data_type(ty)?)),
                None => Err(needs_definitions(at)),
            };
            columns.iter().map(field).collect::<Result<_>>()?
        } else {
            // A row that has no type tells its fields itself, or the column definitions do.
            match args.first().map(|(a, _)| a) {
                Some(Expr::Row(items))
                    if alias.is_none_or(|a| a.columns.iter().all(|c| c.data_type.is_none())) =>
                {
                    let ty =
                        |item: &Expr| if item.ty() == DataType::Unknown { DataType::Text } else { item.ty() };
                    items.iter().zip(1..).map(|(item, n)| Field::new(format!("f{n}"), ty(item))).collect()
                }
                Some(Expr::Row(_) | Expr::Const(Datum::Null, DataType::Record)) => {
                    let defined = alias.iter().flat_map(|a| &a.columns);
                    let typed = defined.filter_map(|c| Some((name_of(&c.name), c.data_type.as_ref()?)));
                    typed
                        .map(|(name, ty)| Ok(Field::new(name, self.resolver.data_type(ty)?)))
                        .collect::<Result<_>>()?
                }
                other => other.map(|row| row.ty().base().fields().to_vec()).unwrap_or_default(),
            }
        };
        if fields.is_empty() && rows.has_definitions {
            return Err(needs_definitions(at));
        }
        let count = if rows.has_definitions { 1 } else { 2 };
        if args.len() != count {
            let types: Vec<DataType> = args.iter().map(|(a, _)| a.ty()).collect();
            return Err(super::user_type::no_function(name, &types).at(at));
        }
        if fields.is_empty() {
            if args[0].0.ty() == DataType::Record {
                let message = format!("could not determine row type for result of {name}");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at));
            }
            let message = format!("first argument of {name} must be a row type");
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(at));
        }
        let (json, p) = args.pop().expect("counted");
        let ty = if name.starts_with("jsonb") { DataType::Jsonb } else { DataType::Json };
        let json = self.coerce(json, &ty, CastContext::Implicit, p)?;
        let base = match args.pop() {
            Some((row @ Expr::Row(_), at)) => {
                let differs = |error: SqlError| match error.state == SqlState::CANNOT_COERCE {
                    true => {
                        let message = "function return row and query-specified return row do not match";
                        SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(at)
                    }
                    false => error,
                };
                self.cast_row(row, &super::row::anonymous(fields.clone()), CastContext::Implicit, at)
                    .map_err(differs)?
            }
            base => base.map_or_else(|| Expr::null(DataType::Record), |(base, _)| base),
        };
        let outputs = fields.iter().map(|f| (Arc::from(&*f.name), f.ty.clone())).collect();
        let function =
            SetFunction::JsonRecords { name: name.into(), fields: fields.into(), is_set: rows.is_set };
        Ok((function, vec![base, json], outputs))
    }

    /// `document['key'][0]`
    pub(super) fn json_part(
        &mut self,
        document: Expr,
        chain: &[ast::AccessExpr],
        at: u32,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let (path, _) = self.json_path(chain, at, cx)?;
        self.operator("#>", document, path, at)
    }

    /// Subscripts as a path, and whether it begins with a number.
    pub(super) fn json_path(
        &mut self,
        chain: &[ast::AccessExpr],
        at: u32,
        cx: &mut Cx<'_, '_>,
    ) -> Result<(Expr, bool)> {
        let mut path = Vec::with_capacity(chain.len());
        let mut begins_with_number = false;
        for access in chain {
            let ast::AccessExpr::Subscript(ast::Subscript::Index { index }) = access else {
                let message = "jsonb subscript does not support slices";
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(at));
            };
            let step = self.expr(index, cx)?;
            let ty = step.ty();
            if !ty.is_string() && !ty.is_integer() && ty != DataType::Unknown {
                let message = format!("subscript type {ty} is not supported");
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                    .with_hint("jsonb subscript must be coercible to either integer or text.")
                    .at(position(index)));
            }
            begins_with_number |= path.is_empty() && ty.is_integer();
            path.push(self.coerce(step, &DataType::Text, CastContext::Explicit, position(index))?);
        }
        Ok((Expr::Array { elements: path, ty: DataType::array(DataType::Text) }, begins_with_number))
    }
}

fn needs_definitions(at: u32) -> SqlError {
    let message = "a column definition list is required for functions returning \"record\"";
    SqlError::new(SqlState::SYNTAX_ERROR, message).at(at)
}

/// The second argument of `row_to_json` and `array_to_json`: each member of the outermost level gets a line.
static IN_LINES: FunctionDef = FunctionDef {
    name: "json_in_lines",
    args: &[Ty::Json, Ty::Bool],
    variadic: false,
    result: Ty::Json,
    strict: true,
    volatility: Volatility::Stable,
    eval: Code::Plain(|ctx, args| {
        if args[1].expect_bool() != Some(true) {
            return Ok(args[0].clone());
        }
        let text = meridian_datum::to_text(ctx, &args[0], &DataType::Json);
        meridian_datum::parse_text(ctx, &in_lines(&text), &DataType::Json)
    }),
    kernel: None,
    extension: "",
};

fn in_lines(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    let (mut depth, mut in_string, mut is_escaped) = (0usize, false, false);
    for c in json.chars() {
        out.push(c);
        match c {
            _ if std::mem::take(&mut is_escaped) => {}
            '\\' => is_escaped = true,
            '"' => in_string = !in_string,
            _ if in_string => {}
            '[' | '{' => depth += 1,
            ']' | '}' => depth -= 1,
            ',' if depth == 1 => out.push_str("\n "),
            _ => {}
        }
    }
    out
}
