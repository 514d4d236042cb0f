//! What `hstore` has for rows and subscripts: `hstore(new)`, `populate_record(row, pairs)`, `attrs['key']`.
//!
//! The names of a row's fields are known here alone. So such a call becomes one of the functions for keys and texts.

use meridian_catalog::EXTENSIONS;
use meridian_datum::{
    ArrayValue, CastContext, Code, DataType, Datum, FunctionDef, ResolvedFunction, Result, SqlError,
    SqlState, Ty, Volatility, cast, lookup_function,
};
use meridian_types::Gate;
use sqlparser::ast;

use super::constructs::is_present;
use super::expr::{Cx, conjunction, disjunction, negate, position};
use super::{At, Binder};
use crate::expr::Expr;

fn text(value: impl Into<String>) -> Expr {
    Expr::Const(Datum::from(value.into()), DataType::Text)
}

fn texts(elements: Vec<Expr>) -> Expr {
    Expr::Array { elements, ty: DataType::array(DataType::Text) }
}

/// The key in `SET pairs[key] = value`. A NULL would make all of `pairs` NULL.
static ASSIGNED_KEY: FunctionDef = FunctionDef {
    name: "hstore_assigned_key",
    args: &[Ty::Text],
    variadic: false,
    result: Ty::Text,
    strict: false,
    volatility: Volatility::Immutable,
    eval: Code::Plain(|_, args| match &args[0] {
        Datum::Null => Err(SqlError::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "hstore subscript in assignment must not be null",
        )),
        key => Ok(key.clone()),
    }),
    kernel: None,
    extension: "",
};

/// Reads an interval, or an array of them, with a type's modifier. Its fields tell what a bare number counts, and a
/// cast from `text` ignores them.
static INTERVAL_INPUT: FunctionDef = FunctionDef {
    name: "hstore_interval_input",
    args: &[Ty::Text, Ty::Int4],
    variadic: false,
    result: Ty::Any,
    strict: true,
    volatility: Volatility::Stable,
    eval: Code::Typed(|ctx, call, args| {
        let Datum::Int(modifier) = &args[1] else {
            return Err(SqlError::internal("a type's modifier is an integer"));
        };
        let to = call.result_type.clone().with_type_modifier(*modifier as i32);
        cast(ctx, args[0].clone(), &DataType::Unknown, &to, CastContext::Assignment)
    }),
    kernel: None,
    extension: "",
};

/// Whether a type is `hstore`.
pub(super) fn is_hstore(ty: &DataType) -> bool {
    DataType::from_name("hstore").is_some_and(|hstore| hstore.same_type(&ty.base()))
}

impl Binder<'_> {
    fn has_hstore(&self) -> bool {
        EXTENSIONS.iter().any(|e| e.name == "hstore" && self.resolver.has_extension(e))
    }

    /// A call that takes a row, or `None` for others.
    pub(super) fn hstore_call(&mut self, name: &str, args: &[Expr], at: u32) -> Result<Option<Expr>> {
        match (name, args) {
            ("hstore", [row]) if row.ty() == DataType::Record || row.ty().is_composite() => {
                if self.has_hstore() { self.hstore_of(row.clone(), at).map(Some) } else { Ok(None) }
            }
            ("populate_record", [row, pairs]) if self.has_hstore() && row.ty().is_composite() => {
                self.populated(row, pairs.clone(), at).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// The names and texts of a row's fields.
    fn hstore_of(&mut self, row: Expr, at: u32) -> Result<Expr> {
        let ty = row.ty();
        let names: Vec<String> = ty.fields().iter().map(|f| f.name.clone()).collect();
        let (names, values) = match row {
            Expr::Row(items) => ((1..=items.len()).map(|n| format!("f{n}")).collect(), items),
            // A row of a table, whose columns have their types already.
            Expr::Cast { input, to, .. }
                if matches!(*input, Expr::Row(_)) && to.oid() == DataType::Record.oid() =>
            {
                let Expr::Row(items) = *input else { unreachable!("it was looked at") };
                (names, items)
            }
            row if !names.is_empty() => {
                let row = self.shared(row);
                let fields = names.iter().map(|name| self.field(row.clone(), name, at));
                let values = fields.collect::<Result<Vec<Expr>>>()?;
                (names, values)
            }
            _ => return Err(SqlError::unsupported("hstore() of a row whose fields are not known").at(at)),
        };
        let values = values.into_iter().map(|value| self.output_text(value, at)).collect::<Result<_>>()?;
        self.call_named("hstore", vec![texts(names.into_iter().map(text).collect()), texts(values)], at)
    }

    /// A value as clients see it, which is not the cast to `text` of all types.
    fn output_text(&mut self, value: Expr, at: u32) -> Result<Expr> {
        let ty = value.ty().base();
        // Indexes have the casts of `inet` and `xml` until the upgrade is finished.
        let differs = matches!(ty, DataType::Bool | DataType::Char(_))
            || matches!(&*ty.pg_name(), "inet" | "xml") && self.ctx.snapshot.has(Gate::Sql6);
        if !differs {
            return self.built_in_cast(value, &DataType::Text, CastContext::Explicit, at);
        }
        let value = self.shared(value);
        let is_there = Expr::IsNull { input: Box::new(value.clone()), negated: true };
        let branches = vec![(is_there, self.call_named("concat", vec![value], at)?)];
        Ok(Expr::Case { branches, otherwise: Box::new(Expr::null(DataType::Text)), ty: DataType::Text })
    }

    /// An `inet` as the text that clients see, which has no full mask. Other values stay as they are.
    pub(super) fn shown_if_inet(&mut self, value: Expr) -> Result<Expr> {
        let ty = value.ty().base();
        if !matches!(ty, DataType::Plain(_)) || ty.pg_name() != "inet" {
            return Ok(value);
        }
        Ok(self.folded(lookup_function("abbrev", &[ty])?, vec![value]))
    }

    /// A text as a type's input function reads it. Unlike a cast, that refuses a value of the wrong length.
    fn input_text(&mut self, value: Expr, to: &DataType, at: u32) -> Result<Expr> {
        let base = to.base();
        if base.type_modifier() < 0 {
            return self.coerce(value, to, CastContext::Explicit, at);
        }
        let plain = base.without_modifier();
        let whole = if plain == DataType::Interval || plain.element() == Some(DataType::Interval) {
            let modifier = Expr::Const(Datum::Int(i64::from(base.type_modifier())), DataType::Int4);
            let function = ResolvedFunction {
                def: &INTERVAL_INPUT,
                arg_types: vec![DataType::Text, DataType::Int4],
                result_type: plain,
            };
            self.folded(function, vec![value, modifier])
        } else {
            self.coerce(value, &plain, CastContext::Explicit, at)?
        };
        self.coerce(whole, to, CastContext::Assignment, at)
    }

    /// The row with the fields that there are keys of. It is NULL if both the row and the pairs are.
    pub(super) fn populated(&mut self, row: &Expr, pairs: Expr, at: u32) -> Result<Expr> {
        let ty = row.ty();
        if !ty.is_composite() {
            return Err(super::user_type::no_function("populate_record", &[ty, pairs.ty()]).at(at));
        }
        let hstore = DataType::from_name("hstore").expect("it is built in");
        let pairs = self.coerce(pairs, &hstore, CastContext::Implicit, at)?;
        let (row, pairs) = (self.shared(row.clone()), self.shared(pairs));
        let is_built = matches!(&row, Expr::Cast { input, .. } if matches!(**input, Expr::Row(_)));
        let mut fields = Vec::with_capacity(ty.fields().len());
        for field in ty.fields() {
            let mut test = self.call_named("exist", vec![pairs.clone(), text(&*field.name)], at)?;
            // The NULLs of a missing row have not met their domains.
            if !is_built && field.ty.is_domain() {
                let has_pairs = Expr::IsNull { input: Box::new(pairs.clone()), negated: true };
                test = disjunction(vec![test, conjunction(vec![negate(is_present(row.clone())), has_pairs])]);
            }
            let found = self.operator("->", pairs.clone(), text(&*field.name), at)?;
            let found = self.input_text(found, &field.ty, at)?;
            let old = self.field(row.clone(), &field.name, at)?;
            let ty = field.ty.of_values();
            fields.push(Expr::Case { branches: vec![(test, found)], otherwise: Box::new(old), ty });
        }
        if !is_built {
            // IS NULL would also hold for a row whose fields are all NULL.
            let branches = vec![(is_present(row), Expr::bool(true))];
            let otherwise = Box::new(Expr::null(DataType::Bool));
            let witness = Expr::Case { branches, otherwise, ty: DataType::Bool };
            return Ok(super::row::optional(&[pairs, witness], fields, ty));
        }
        let (input, from) = (Box::new(Expr::Row(fields)), DataType::Record);
        // Each field has its type already.
        Ok(Expr::Cast { input, from, to: ty, context: CastContext::Explicit })
    }

    /// The key in `pairs['key']`.
    pub(super) fn hstore_key(
        &mut self,
        chain: &[ast::AccessExpr],
        at: u32,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let refused = |message| Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at));
        match chain {
            [ast::AccessExpr::Subscript(ast::Subscript::Index { index })] => {
                let key = self.expr(index, cx)?;
                self.coerce(key, &DataType::Text, CastContext::Assignment, position(index))
            }
            _ => refused("hstore allows only one subscript"),
        }
    }

    /// The pairs with another value of a key.
    pub(super) fn with_pair(&mut self, pairs: Expr, key: Expr, value: Expr, at: u32) -> Result<Expr> {
        let empty = Expr::Const(
            Datum::Array(ArrayValue::new(DataType::Text, Vec::new()).into()),
            DataType::array(DataType::Text),
        );
        let nothing = self.call_named("hstore", vec![empty], at)?;
        let old = self.conditional("coalesce", vec![(pairs, at), (nothing, at)], at)?;
        let old = old.ok_or_else(|| SqlError::internal("coalesce is a conditional"))?;
        let function = ResolvedFunction {
            def: &ASSIGNED_KEY,
            arg_types: vec![DataType::Text],
            result_type: DataType::Text,
        };
        let key = self.folded(function, vec![key]);
        let pair = self.call_named("hstore", vec![key, value], at)?;
        self.operator("||", old, pair, at)
    }
}
