//! The form of the tables.

use std::sync::Arc;

use meridian_tuning::shortcut;

use crate::column::Column;
use crate::column::kernels::{self, Kernel};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;
use crate::types::DataType;

shortcut! {
    /// An operator runs over whole columns, without datums.
    const KERNELS;
}

/// The code of a scalar function. The arguments are already of the signature's types; where the function is strict
/// none of them is NULL.
pub type ScalarFn = fn(&EvalContext, &[Datum]) -> Result<Datum>;

/// The code of a function that takes several types. A value tells neither `integer` from `oid`, nor `text` from `json`,
/// so the code also gets the call, with the types that the binder has resolved.
pub type TypedFn = fn(&EvalContext, &ResolvedFunction, &[Datum]) -> Result<Datum>;

/// The code of a function for one row.
#[derive(Clone, Copy)]
pub enum Code {
    /// It needs only the values.
    Plain(ScalarFn),
    /// It needs their types too.
    Typed(TypedFn),
}

impl std::fmt::Debug for Code {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Code::Plain(code) => std::fmt::Debug::fmt(code, f),
            Code::Typed(code) => std::fmt::Debug::fmt(code, f),
        }
    }
}

/// `pg_proc.provolatile`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Volatility {
    /// Same arguments, same result, for ever: the planner may fold it.
    Immutable,
    /// Constant within one statement (depends on the time zone, on the transaction's time).
    Stable,
    /// Differs from call to call.
    Volatile,
}

/// A type in a signature: concrete, or one of PostgreSQL's polymorphic pseudo-types.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ty {
    Bool,
    Int2,
    Int4,
    Int8,
    Float4,
    Float8,
    Numeric,
    Text,
    Varchar,
    Char,
    Bytea,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    Interval,
    Uuid,
    Json,
    Jsonb,
    JsonPath,
    /// A type that has a file of its own.
    Plain(&'static crate::plain::PlainType),
    /// The array over one.
    PlainArray(&'static crate::plain::PlainType),
    Name,
    InternalChar,
    Oid,
    RegClass,
    RegType,
    RegProc,
    RegNamespace,
    Int2Vector,
    OidVector,
    TextArray,
    Int2Array,
    Int4Array,
    Int8Array,
    OidArray,
    Float4Array,
    Float8Array,
    InternalCharArray,
    NameArray,
    NumericArray,
    Record,
    Void,
    /// Any element type, the same for every polymorphic position.
    AnyElement,
    /// Any element type that is no array.
    AnyNonArray,
    /// The array over [`Ty::AnyElement`].
    AnyArray,
    /// Any enum, the same for every polymorphic position.
    AnyEnum,
    /// Any type at all, each position for itself.
    Any,
}

/// One row of the registry.
#[derive(Debug)]
pub struct FunctionDef {
    /// The function's name, or the operator's symbol.
    pub name: &'static str,
    /// The arguments.
    pub args: &'static [Ty],
    /// Whether the last argument may repeat (at least once).
    pub variadic: bool,
    /// The result.
    pub result: Ty,
    /// Whether a NULL argument makes the result NULL without a call.
    pub strict: bool,
    /// How constant the result is.
    pub volatility: Volatility,
    /// The code for one row.
    pub eval: Code,
    /// The code for columns, where there is one.
    pub kernel: Option<Kernel>,
    /// The extension that it comes from; empty for what every database has.
    pub extension: &'static str,
}

/// A strict, immutable function in the making.
pub(crate) const fn def(name: &'static str, args: &'static [Ty], result: Ty, eval: ScalarFn) -> FunctionDef {
    with_code(name, args, result, Code::Plain(eval))
}

/// Like [`def`], for code that needs the types of its call.
pub(crate) const fn typed(name: &'static str, args: &'static [Ty], result: Ty, eval: TypedFn) -> FunctionDef {
    with_code(name, args, result, Code::Typed(eval))
}

const fn with_code(name: &'static str, args: &'static [Ty], result: Ty, eval: Code) -> FunctionDef {
    FunctionDef {
        name,
        args,
        variadic: false,
        result,
        strict: true,
        volatility: Volatility::Immutable,
        eval,
        kernel: None,
        extension: "",
    }
}

impl FunctionDef {
    /// Depends on the environment of the statement.
    pub(crate) const fn stable(mut self) -> Self {
        self.volatility = Volatility::Stable;
        self
    }

    /// Differs from call to call.
    pub(crate) const fn volatile(mut self) -> Self {
        self.volatility = Volatility::Volatile;
        self
    }

    /// Is called even with NULL arguments.
    pub(crate) const fn on_null(mut self) -> Self {
        self.strict = false;
        self
    }

    /// Comes with an extension.
    pub(crate) const fn of(mut self, extension: &'static str) -> Self {
        self.extension = extension;
        self
    }

    /// Repeats its last argument.
    pub(crate) const fn variadic(mut self) -> Self {
        self.variadic = true;
        self
    }

    /// Has vectorised code.
    pub(crate) const fn kernel(mut self, kernel: Kernel) -> Self {
        self.kernel = Some(kernel);
        self
    }
}

impl Ty {
    /// Whether it has to do with what other polymorphic positions are.
    pub(super) fn is_polymorphic(self) -> bool {
        matches!(self, Ty::AnyElement | Ty::AnyNonArray | Ty::AnyArray | Ty::AnyEnum)
    }

    /// The type, unless it is polymorphic.
    pub fn data_type(self) -> Option<DataType> {
        use DataType as D;
        Some(match self {
            Ty::Bool => D::Bool,
            Ty::Int2 => D::Int2,
            Ty::Int4 => D::Int4,
            Ty::Int8 => D::Int8,
            Ty::Float4 => D::Float4,
            Ty::Float8 => D::Float8,
            Ty::Numeric => D::Numeric(None),
            Ty::Text => D::Text,
            Ty::Varchar => D::Varchar(None),
            Ty::Char => D::Char(None),
            Ty::Bytea => D::Bytea,
            Ty::Date => D::Date,
            Ty::Time => D::Time,
            Ty::Timestamp => D::Timestamp,
            Ty::TimestampTz => D::TimestampTz,
            Ty::Interval => D::Interval,
            Ty::Uuid => D::Uuid,
            Ty::Json => D::Json,
            Ty::Jsonb => D::Jsonb,
            Ty::JsonPath => D::JsonPath,
            Ty::Plain(t) => D::Plain(t.plain()),
            Ty::PlainArray(t) => D::array(D::Plain(t.plain())),
            Ty::Name => D::Name,
            Ty::InternalChar => D::InternalChar,
            Ty::Oid => D::Oid,
            Ty::RegClass => D::RegClass,
            Ty::RegType => D::RegType,
            Ty::RegProc => D::RegProc,
            Ty::RegNamespace => D::RegNamespace,
            Ty::Int2Vector => D::Int2Vector,
            Ty::OidVector => D::OidVector,
            Ty::TextArray => D::array(D::Text),
            Ty::Int2Array => D::array(D::Int2),
            Ty::Int4Array => D::array(D::Int4),
            Ty::Int8Array => D::array(D::Int8),
            Ty::OidArray => D::array(D::Oid),
            Ty::Float4Array => D::array(D::Float4),
            Ty::Float8Array => D::array(D::Float8),
            Ty::InternalCharArray => D::array(D::InternalChar),
            Ty::NameArray => D::array(D::Name),
            Ty::NumericArray => D::array(D::Numeric(None)),
            Ty::Record => D::Record,
            Ty::Void => D::Void,
            Ty::AnyElement | Ty::AnyNonArray | Ty::AnyArray | Ty::AnyEnum | Ty::Any => return None,
        })
    }
}

/// An argument of a vectorised call.
#[derive(Clone, Copy, Debug)]
pub enum Operand<'a> {
    /// One value per row.
    Column(&'a Column),
    /// The same value in every row.
    Constant(&'a Datum),
}

impl Operand<'_> {
    /// The value at a row.
    pub fn get(&self, row: usize) -> Datum {
        match self {
            Operand::Column(c) => c.get(row),
            Operand::Constant(d) => (*d).clone(),
        }
    }
}

/// A call whose overload is chosen.
#[derive(Clone, Debug)]
pub struct ResolvedFunction {
    /// The row of the registry.
    pub def: &'static FunctionDef,
    /// The types that the arguments must be cast to before the call, one per actual argument.
    pub arg_types: Vec<DataType>,
    /// The type of the result.
    pub result_type: DataType,
}

impl ResolvedFunction {
    /// Calls the function for one row.
    pub fn call(&self, ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
        if self.def.strict && args.iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }
        // Most functions take time and memory in proportion to their arguments. The others ask for the rest themselves.
        meridian_budget::reserve(CALL_UNITS + args.iter().map(Datum::shallow_size).sum::<usize>());
        let mut value = self.evaluate(ctx, args)?;
        if let Datum::Array(array) = &mut value
            && *array.element_type() == DataType::Unknown
            && let Some(element) = self.result_type.element()
        {
            Arc::make_mut(array).resolve(element);
        }
        if matches!(value, Datum::Array(_) | Datum::Record(_)) {
            // Elements may share one allocation until the value is printed or stored.
            meridian_budget::reserve(value.heap_size());
        }
        Ok(value)
    }

    /// Runs the code alone. The caller has dealt with NULLs, and accounts for time and memory.
    #[inline]
    pub fn evaluate(&self, ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
        match self.def.eval {
            Code::Plain(code) => code(ctx, args),
            Code::Typed(code) => code(ctx, self, args),
        }
    }

    /// The arguments of a call, each with its type.
    pub(crate) fn typed<'a>(&'a self, args: &'a [Datum]) -> impl Iterator<Item = (&'a Datum, &'a DataType)> {
        assert_eq!(args.len(), self.arg_types.len(), "each argument of {} has a type", self.def.name);
        args.iter().zip(&self.arg_types)
    }

    /// Calls the function for `rows` rows.
    pub fn call_columns(&self, ctx: &EvalContext, args: &[Operand<'_>], rows: usize) -> Result<Column> {
        if let Some(kernel) = self.def.kernel
            && KERNELS.is_allowed()
            && let Some(done) = kernels::run(kernel, args, rows)
                .or_else(|| super::compare::with_coarser_time(ctx, kernel, args))
        {
            return done;
        }
        let mut out = Column::with_capacity(&self.result_type, rows);
        let mut values = vec![Datum::Null; args.len()];
        for row in 0..rows {
            for (value, arg) in values.iter_mut().zip(args) {
                if row == 0 || matches!(arg, Operand::Column(_)) {
                    *value = arg.get(row);
                }
            }
            out.push(self.call(ctx, &values)?);
        }
        Ok(out)
    }
}

/// The work of a call with small arguments, in the units of a tick.
const CALL_UNITS: usize = 32;

impl FunctionDef {
    /// Whether its result may be many times larger than its arguments.
    pub fn expands(&self) -> bool {
        matches!(
            self.name,
            "repeat"
                | "lpad"
                | "rpad"
                | "replace"
                | "regexp_replace"
                | "format"
                | "array_fill"
                | "array_to_string"
        )
    }

    /// Whether one call is meant to take long, as the hash of a password is.
    pub fn is_costly(&self) -> bool {
        self.name == "crypt"
    }
}
