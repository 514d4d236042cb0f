//! What a stored expression reads besides its row (docs/decisions/0171).
//!
//! A function that is labelled IMMUTABLE may call stable ones, so bodies count and labels do not. A stable call is taken
//! to read all settings of the types that it touches, unless it is known to read fewer.

use meridian_datum::plain::element_of;
use meridian_datum::{DataType, ResolvedFunction, TypeCategory, ValueSetting, Volatility};

use crate::expr::Expr;
use crate::logical::Rel;
use crate::physical::SetFunction;

/// A set of settings, and perhaps an input that no index can record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ContextReads(u8);

/// Stable functions and operators that neither print nor read a value in a style of the session.
const WITHOUT_STYLE: &str = "to_char to_date to_timestamp to_number date_trunc date_part extract date date_add \
    date_subtract make_timestamptz timezone age overlaps + - = <> < <= > >=";

impl ContextReads {
    const NONE: Self = ContextReads(0);
    const ZONE: Self = Self::only(ValueSetting::TimeZone);
    const DATES: Self = Self::only(ValueSetting::DateStyle);
    const INTERVALS: Self = Self::only(ValueSetting::IntervalStyle);
    const TIMES: Self = Self::ZONE.with(Self::DATES).with(Self::INTERVALS);
    const FLOATS: Self = Self::only(ValueSetting::FloatDigits);
    const BYTES: Self = Self::only(ValueSetting::ByteaOutput);
    /// The clock, or a threshold of `pg_trgm`.
    const UNRECORDED: Self = ContextReads(1 << 7);

    const fn only(setting: ValueSetting) -> Self {
        ContextReads(1 << setting as u8)
    }

    pub(crate) const fn with(self, other: Self) -> Self {
        ContextReads(self.0 | other.0)
    }

    fn within(self, other: Self) -> Self {
        ContextReads(self.0 & other.0)
    }

    /// `true` if the value depends on the row alone.
    pub fn is_empty(self) -> bool {
        self == Self::NONE
    }

    /// `true` if equal settings do not make equal values, as when the expression reads the clock.
    pub fn is_unrepeatable(self) -> bool {
        !self.within(Self::UNRECORDED).is_empty()
    }

    /// The settings in the set.
    pub fn settings(self) -> impl Iterator<Item = ValueSetting> {
        ValueSetting::ALL.into_iter().filter(move |setting| !self.within(Self::only(*setting)).is_empty())
    }

    /// The inputs of expressions whose routines have their programs.
    pub fn of<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> Self {
        let mut reads = Self::NONE;
        for e in exprs {
            e.any(&mut |e| {
                reads = reads.with(Self::of_node(e));
                false
            });
        }
        reads
    }

    /// The inputs of an expression without those of its operands.
    pub(crate) fn of_node(e: &Expr) -> Self {
        match e {
            Expr::Call { function, args } => Self::of_call(function, args.iter()),
            Expr::AnyAll { function, left, array, .. } => {
                Self::of_call(function, [&**left, &**array].into_iter())
            }
            Expr::Cast { from, to, .. } => Self::of_cast(from, to),
            Expr::Routine { routine, .. } => {
                routine.program.as_ref().map_or(Self::NONE, |program| program.reads)
            }
            Expr::Unplanned(query) => Self::of_query(&query.rel),
            _ => Self::NONE,
        }
    }

    /// The inputs of a query's functions in FROM. `json_to_record` reads its columns from text without a cast.
    fn of_query(rel: &Rel) -> Self {
        let mut reads = match rel {
            Rel::Function { function: SetFunction::JsonRecords { fields, .. }, .. } => {
                fields.iter().map(|field| Self::of_input(&field.ty)).fold(Self::NONE, Self::with)
            }
            _ => Self::NONE,
        };
        rel.for_each_input(&mut |input| reads = reads.with(Self::of_query(input)));
        reads
    }

    /// The settings by which values of a type are read from text.
    fn of_input(ty: &DataType) -> Self {
        Self::of_output(ty).within(Self::TIMES)
    }

    /// The settings by which values of a type are printed.
    fn of_output(ty: &DataType) -> Self {
        let ty = ty.base().of_values().without_modifier();
        if let Some(element) = ty.element().or_else(|| element_of(&ty)) {
            return Self::of_output(&element);
        }
        match &ty {
            DataType::TimestampTz => Self::ZONE.with(Self::DATES),
            DataType::Date | DataType::Timestamp => Self::DATES,
            DataType::Interval => Self::INTERVALS,
            DataType::Float4 | DataType::Float8 => Self::FLOATS,
            DataType::Bytea => Self::BYTES,
            // An anonymous row may have fields of any type.
            DataType::Record => Self::TIMES.with(Self::FLOATS).with(Self::BYTES),
            DataType::Plain(_) if ty.category() == TypeCategory::Geometric => Self::FLOATS,
            _ if ty.to_string() == "time with time zone" => Self::ZONE.with(Self::DATES),
            _ => ty.fields().iter().map(|field| Self::of_output(&field.ty)).fold(Self::NONE, Self::with),
        }
    }

    /// The time zone, if values of the type have one.
    pub(crate) fn zone_of(ty: &DataType) -> Self {
        Self::of_output(ty).within(Self::ZONE)
    }

    fn of_cast(from: &DataType, to: &DataType) -> Self {
        let is_text = |ty: &DataType| ty.element().as_ref().unwrap_or(ty).is_string();
        if is_text(to) {
            Self::of_output(from)
        } else if is_text(from) {
            Self::of_input(to)
        } else if from.of_values().same_type(&to.of_values()) || *from == DataType::Record {
            Self::NONE
        } else {
            Self::zone_of(from).with(Self::zone_of(to))
        }
    }

    fn of_call<'e>(function: &ResolvedFunction, args: impl Iterator<Item = &'e Expr>) -> Self {
        let (name, is_immutable) = (function.def.name, function.def.volatility == Volatility::Immutable);
        // The XML text of a number is labelled immutable, and yet a float has the session's digits.
        if is_immutable && name != "XMLVALUE" {
            return Self::NONE;
        }
        let types: Vec<DataType> = args.map(Expr::ty).chain([function.result_type.clone()]).collect();
        let printed = types.iter().map(Self::of_output).fold(Self::NONE, Self::with);
        match (name, types.len() - 1) {
            _ if is_immutable => printed.within(Self::FLOATS),
            (_, 0) | ("age", 1) => Self::UNRECORDED,
            _ if function.def.extension == "pg_trgm" => Self::UNRECORDED,
            ("regrole", _) => Self::NONE,
            _ if matches!(name, "@@" | "ts_headline") || name.contains("to_ts") => {
                Self::only(ValueSetting::TextSearch)
            }
            _ if WITHOUT_STYLE.split(' ').any(|known| known == name) => printed.within(Self::ZONE),
            // A JSON path can compare times with and without a zone.
            _ if name.ends_with("_tz") || name.starts_with("JSON_") => printed.with(Self::ZONE),
            _ => printed,
        }
    }
}
