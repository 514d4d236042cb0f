//! The constructors of SQL/JSON, and `IS JSON`.

use meridian_datum::sql_json::{self, BuildOptions, JsonKind};
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState, TypeCategory};
use sqlparser::ast::{self, JsonKeyUniqueness, JsonPredicateType};

use super::{mismatch, operands, syntax_error};
use crate::bind::expr::{Cx, position};
use crate::bind::func::call_syntax;
use crate::bind::{At, Binder};
use crate::expr::Expr;
use crate::parse::constructs::{Construct, Phrase};

/// A value and the type that a RETURNING clause declares for it.
pub(super) type Returned = (Expr, Option<DataType>);

pub(super) fn is_string(ty: &DataType) -> bool {
    ty.of_values().category() == TypeCategory::String
}

fn is_json(ty: &DataType) -> bool {
    matches!(ty, DataType::Json | DataType::Jsonb)
}

/// `true` if the JSON of a type's values depends on no setting and no name in the catalog.
fn has_fixed_json(ty: &DataType) -> bool {
    match ty {
        DataType::Array(element) => has_fixed_json(element),
        _ => {
            ty.is_number()
                || ty.is_string()
                || matches!(ty, DataType::Bool | DataType::Uuid | DataType::Jsonb)
        }
    }
}

/// `true` if a constructor leaves out values that are NULL. Arrays do unless told otherwise, and objects do not.
pub(super) fn skips_nulls(construct: Construct, phrase: &Phrase<'_>) -> bool {
    match phrase.word_of("nulls") {
        "" => matches!(construct, Construct::JsonArray | Construct::JsonArrayAgg),
        choice => choice == "ABSENT ON NULL",
    }
}

pub(super) fn is_unique(phrase: &Phrase<'_>) -> bool {
    phrase.word_of("unique") == "WITH UNIQUE"
}

fn kind_of(kind: Option<JsonPredicateType>) -> JsonKind {
    match kind {
        None | Some(JsonPredicateType::Value) => JsonKind::Value,
        Some(JsonPredicateType::Scalar) => JsonKind::Scalar,
        Some(JsonPredicateType::Array) => JsonKind::Array,
        Some(JsonPredicateType::Object) => JsonKind::Object,
    }
}

/// The words of `IS JSON` as they are printed.
pub(in crate::bind) fn predicate_words(
    kind: Option<JsonPredicateType>,
    keys: Option<JsonKeyUniqueness>,
) -> &'static str {
    const WORDS: [[&str; 2]; 4] = [
        ["IS JSON", "IS JSON WITH UNIQUE KEYS"],
        ["IS JSON SCALAR", "IS JSON SCALAR WITH UNIQUE KEYS"],
        ["IS JSON ARRAY", "IS JSON ARRAY WITH UNIQUE KEYS"],
        ["IS JSON OBJECT", "IS JSON OBJECT WITH UNIQUE KEYS"],
    ];
    WORDS[kind_of(kind) as usize][usize::from(keys == Some(JsonKeyUniqueness::WithUniqueKeys))]
}

/// Refuses an encoding that SQL/JSON does not name.
fn check_encoding_name(format: &Phrase<'_>) -> Result<()> {
    if ["", "utf8", "utf16", "utf32"].iter().any(|known| known.eq_ignore_ascii_case(format.word)) {
        return Ok(());
    }
    Err(SqlError::invalid_parameter(format!("unrecognized JSON encoding: {}", format.word)).at(format.at))
}

fn check_utf8(format: &Phrase<'_>) -> Result<()> {
    if format.word.is_empty() || format.word.eq_ignore_ascii_case("utf8") {
        return Ok(());
    }
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "unsupported JSON encoding")
        .with_hint("Only UTF8 JSON encoding is supported.")
        .at(format.at))
}

/// The keys and values of an object in turn, or the elements of an array.
fn contents<'q>(construct: Construct, phrase: &Phrase<'q>) -> Result<Vec<&'q ast::Expr>> {
    let values = phrase.operands();
    if matches!(construct, Construct::JsonArray | Construct::JsonArrayAgg) {
        return Ok(values);
    }
    match values.first() {
        Some(stray) => Err(syntax_error("syntax error: a key needs a colon and a value", position(stray))),
        None => Ok(phrase.all("member").into_iter().flat_map(|member| member.args).collect()),
    }
}

impl Binder<'_> {
    /// The type in the RETURNING clause, if there is one. `formats_any` allows FORMAT JSON behind any type.
    pub(super) fn json_returning(&self, phrase: &Phrase<'_>, formats_any: bool) -> Result<Option<DataType>> {
        let Some(returning) = phrase.get("returning") else { return Ok(None) };
        let refused = |message: &'static str| {
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(returning.at))
        };
        if returning.get("set").is_some() {
            return refused("returning SETOF types is not supported in SQL/JSON functions");
        }
        let ty = self.type_of(&returning)?;
        if crate::bind::row::is_record(&ty) || matches!(ty, DataType::Void | DataType::Unknown) {
            return refused("returning pseudo-types is not supported in SQL/JSON functions");
        }
        if let Some(format) = returning.get("output") {
            check_encoding_name(&format)?;
            if !(formats_any || is_string(&ty) || is_json(&ty) || ty == DataType::Bytea) {
                return refused("cannot use JSON format with non-string output types");
            }
            if !format.word.is_empty() && ty != DataType::Bytea {
                return refused("cannot set JSON encoding for non-bytea output types");
            }
            check_utf8(&format)?;
        }
        Ok(Some(ty))
    }

    /// The text in a `bytea`. Unlike `convert_from`, this is immutable.
    fn decoded(&mut self, bytes: Expr) -> Result<Expr> {
        self.call_internal(&sql_json::DECODED, vec![bytes], DataType::Text)
    }

    /// A string or a `bytea` as the `json` that it spells. `clause` says in a message why it must be one.
    fn read_as_json(&mut self, value: Expr, clause: &str, at: u32) -> Result<Expr> {
        let value = match value.ty() {
            DataType::Json | DataType::Jsonb => return Ok(value),
            DataType::Bytea => self.decoded(value)?,
            ty if is_string(&ty) => value,
            _ => return Err(mismatch(format!("cannot use non-string types with {clause} clause"), at)),
        };
        self.coerce(value, &DataType::Json, CastContext::Explicit, at)
    }

    /// `value FORMAT JSON`, which is a `json` or a `jsonb`.
    pub(super) fn formatted(&mut self, phrase: &Phrase<'_>, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let [operand] = operands(phrase)?;
        check_encoding_name(phrase)?;
        let value = self.typed_expr(operand, cx)?;
        if !phrase.word.is_empty() && value.ty() != DataType::Bytea {
            return Err(mismatch("JSON ENCODING clause is only allowed for bytea input type", phrase.at));
        }
        check_utf8(phrase)?;
        self.read_as_json(value, "explicit FORMAT JSON", position(operand))
    }

    /// A value as JSON, by an immutable function if its type allows that.
    pub(super) fn json_operand(&mut self, value: Expr, at: u32) -> Result<Expr> {
        match value.ty() {
            DataType::Json => Ok(value),
            ty if has_fixed_json(&ty) => self.call_internal(&sql_json::SCALAR, vec![value], DataType::Json),
            _ => self.json_of(value, at),
        }
    }

    /// `JSON(text)`
    pub(super) fn json_parse(&mut self, phrase: &Phrase<'_>, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let [operand] = operands(phrase)?;
        let (value, at) = (self.typed_expr(operand, cx)?, position(operand));
        let value = if value.ty() == DataType::Bytea { self.decoded(value)? } else { value };
        if !is_unique(phrase) {
            return self.coerce(value, &DataType::Json, CastContext::Explicit, at);
        }
        if !is_string(&value.ty()) && Phrase::of(operand).is_none() {
            return Err(mismatch("cannot use non-string types with WITH UNIQUE KEYS clause", at));
        }
        let value = self.coerce(value, &DataType::Text, CastContext::Explicit, at)?;
        self.call_internal(&sql_json::UNIQUE_KEYS, vec![value], DataType::Json)
    }

    pub(super) fn json_scalar(&mut self, phrase: &Phrase<'_>, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let [operand] = operands(phrase)?;
        let value = self.typed_expr(operand, cx)?;
        self.json_operand(value, position(operand))
    }

    pub(super) fn json_serialize(&mut self, phrase: &Phrase<'_>, cx: &mut Cx<'_, '_>) -> Result<Returned> {
        let [operand] = operands(phrase)?;
        let value = self.typed_expr(operand, cx)?;
        let json = self.read_as_json(value, "implicit FORMAT JSON", position(operand))?;
        let to = self.json_returning(phrase, true)?.unwrap_or(DataType::Text);
        if !is_string(&to) && to != DataType::Bytea {
            let message =
                format!("cannot use type {} in RETURNING clause of JSON_SERIALIZE()", to.without_modifier());
            return Err(mismatch(message, phrase.at).with_hint("Try returning a string type or bytea."));
        }
        self.json_returned(json, to, phrase.at)
    }

    /// A `json` or a `jsonb` as a value of the type in a RETURNING clause.
    fn json_returned(&mut self, json: Expr, to: DataType, at: u32) -> Result<Returned> {
        let value = match to.base() {
            DataType::Bytea => {
                let text = self.coerce(json, &DataType::Text, CastContext::Explicit, at)?;
                self.call_internal(&sql_json::ENCODED, vec![text], DataType::Bytea)?
            }
            _ => json,
        };
        Ok((self.coerce(value, &to, CastContext::Assignment, at)?, Some(to)))
    }

    /// `JSON_OBJECT` and `JSON_ARRAY`. Without RETURNING, the result is a `jsonb` if a value is one.
    pub(super) fn json_container(
        &mut self,
        construct: Construct,
        phrase: &Phrase<'_>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Returned> {
        if let Some(query) = phrase.get("query") {
            return self.json_array_of_query(&query, cx);
        }
        let is_object = construct == Construct::JsonObject;
        let (mut args, mut has_jsonb) = (Vec::new(), false);
        for (i, operand) in contents(construct, phrase)?.into_iter().enumerate() {
            let (value, at) = (self.typed_expr(operand, cx)?, position(operand));
            if is_object && i % 2 == 0 {
                self.check_json_key(&value.ty()).at(at)?;
            }
            has_jsonb |= value.ty() == DataType::Jsonb;
            args.push(self.json_operand(value, at)?);
        }
        let to = self.json_returning(phrase, true)?.unwrap_or(if has_jsonb {
            DataType::Jsonb
        } else {
            DataType::Json
        });
        let (skips_nulls, is_unique) = (skips_nulls(construct, phrase), is_unique(phrase));
        let options = BuildOptions { skips_nulls, is_unique, is_binary: to == DataType::Jsonb };
        let json = self.built_json(is_object, options, args)?;
        self.json_returned(json, to, phrase.at)
    }

    /// The `json` of an object's keys and values, or of an array's elements, which are all `json`.
    pub(in crate::bind) fn built_json(
        &mut self,
        is_object: bool,
        options: BuildOptions,
        mut parts: Vec<Expr>,
    ) -> Result<Expr> {
        parts.insert(0, Expr::Const(options.datum(), DataType::Int4));
        self.call_internal(
            if is_object { &sql_json::OBJECT } else { &sql_json::ARRAY },
            parts,
            DataType::Json,
        )
    }

    fn json_array_of_query(&mut self, query: &Phrase<'_>, cx: &mut Cx<'_, '_>) -> Result<Returned> {
        let [subquery] = operands(query)?;
        if let ast::Expr::Subquery(outer) = subquery
            && let ast::SetExpr::Select(select) = &*outer.body
            && let ast::TableFactor::Derived { subquery: rows, .. } = &select.from[0].relation
        {
            // The alias in the subquery would accept further columns.
            self.scalar_subquery(rows, cx)?;
        }
        Ok((self.expr(subquery, cx)?, self.domain_of(subquery)))
    }

    /// `JSON_OBJECTAGG` and `JSON_ARRAYAGG`, as calls of `json_object_agg`, `json_agg` and their variants.
    pub(super) fn json_aggregate(
        &mut self,
        construct: Construct,
        f: &ast::Function,
        phrase: &Phrase<'_>,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Returned> {
        let is_object = construct == Construct::JsonObjectAgg;
        let (mut call, to) = (call_syntax(f)?, self.json_returning(phrase, true)?);
        let args = contents(construct, phrase)?;
        if args.len() != 1 + usize::from(is_object) || is_object && !call.order_by.is_empty() {
            return Err(syntax_error(
                format!("syntax error in the arguments of {}", construct.name()),
                phrase.at,
            ));
        }
        call.name = [
            if to == Some(DataType::Jsonb) { "jsonb" } else { "json" },
            if is_object { "_object_agg" } else { "_agg" },
            if is_unique(phrase) { "_unique" } else { "" },
            if skips_nulls(construct, phrase) { "_strict" } else { "" },
        ]
        .concat();
        call.written = format!("pg_catalog.{}", call.name);
        call.args = args;
        call.follows_jsonb = to.is_none();
        let json = match call.over {
            Some(over) => self.window_function(&call, over, cx)?,
            None => self.aggregate(&call, cx)?,
        };
        match to {
            Some(to) => self.json_returned(json, to, phrase.at),
            None => Ok((json, None)),
        }
    }

    /// `value IS [NOT] JSON`
    pub(in crate::bind) fn is_json(&mut self, e: &ast::Expr, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let ast::Expr::IsJson { expr, kind, unique_keys, negated } = e else {
            return Err(SqlError::internal("IS JSON was expected"));
        };
        let at = position(expr);
        self.check_construct("IS JSON", at)?;
        let value = self.typed_expr(expr, cx)?;
        let value = match value.ty() {
            DataType::Json | DataType::Jsonb | DataType::Bytea => value,
            ty if is_string(&ty) => self.coerce(value, &DataType::Text, CastContext::Explicit, at)?,
            ty => {
                return Err(mismatch(
                    format!("cannot use type {} in IS JSON predicate", ty.without_modifier()),
                    at,
                ));
            }
        };
        let wanted = Expr::Const(Datum::Int(kind_of(*kind) as i64), DataType::Int4);
        let is_unique = Expr::bool(*unique_keys == Some(JsonKeyUniqueness::WithUniqueKeys));
        let test = self.call_internal(&sql_json::IS_JSON, vec![value, wanted, is_unique], DataType::Bool)?;
        Ok(if *negated { Expr::Not(Box::new(test)) } else { test })
    }
}
