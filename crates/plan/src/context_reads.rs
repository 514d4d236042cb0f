//! What a stored expression reads besides its row (docs/decisions/0171).
//!
//! A function that is labelled IMMUTABLE may call stable ones, so bodies count and labels do not. A stable call is taken
//! to read all settings of the types that it touches, unless it is known to read fewer.

use meridian_catalog::{CatalogSnapshot, IndexSettings};
use meridian_datum::func::before_version_6;
use meridian_datum::plain::element_of;
use meridian_datum::plain::text_search::{SearchKind, follows_version};
use meridian_datum::{
    DataType, Datum, EvalContext, FunctionDef, ResolvedFunction, TimeZone, TypeCategory, ValueSetting,
    Volatility,
};
use meridian_types::Gate;

use crate::expr::Expr;
use crate::logical::Rel;
use crate::physical::SetFunction;

/// Room for an abbreviation, and for a zone's name that could be one, such as `Singapore`.
const WORD_BYTES: usize = 10;

/// A set of settings, and perhaps an input that no index can record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ContextReads {
    bits: u16,
    /// The only abbreviation of a zone that is read, in capitals and padded with blanks. `None` if it may be any.
    abbreviation: Option<[u8; WORD_BYTES]>,
}

/// Stable functions and operators that neither print nor read a value in a style of the session.
const WITHOUT_STYLE: &str = "to_char to_date to_timestamp to_number date_trunc date_part extract date date_add \
    date_subtract make_timestamptz timezone age overlaps + - = <> < <= > >=";

impl ContextReads {
    const NONE: Self = Self::of_bits(0);
    const ZONE: Self = Self::only(ValueSetting::TimeZone);
    const DATES: Self = Self::only(ValueSetting::DateStyle);
    const INTERVALS: Self = Self::only(ValueSetting::IntervalStyle);
    const TIMES: Self = Self::of_bits(Self::ZONE.bits | Self::DATES.bits | Self::INTERVALS.bits);
    const FLOATS: Self = Self::only(ValueSetting::FloatDigits);
    const BYTES: Self = Self::only(ValueSetting::ByteaOutput);
    const ABBREVIATIONS: Self = Self::only(ValueSetting::Abbreviations);
    const VERSION: Self = Self::only(ValueSetting::PostgresVersion);
    /// The clock, or a threshold of `pg_trgm`.
    const UNRECORDED: Self = Self::of_bits(1 << 15);

    const fn of_bits(bits: u16) -> Self {
        ContextReads { bits, abbreviation: None }
    }

    const fn only(setting: ValueSetting) -> Self {
        Self::of_bits(1 << setting as u8)
    }

    pub(crate) fn with(self, other: Self) -> Self {
        let abbreviation = match [self, other].map(|reads| reads.has(Self::ABBREVIATIONS)) {
            [true, true] => self.abbreviation.filter(|_| self.abbreviation == other.abbreviation),
            _ => self.abbreviation.or(other.abbreviation),
        };
        ContextReads { bits: self.bits | other.bits, abbreviation }
    }

    fn within(self, other: Self) -> Self {
        Self::of_bits(self.bits & other.bits)
    }

    fn has(self, other: Self) -> bool {
        self.bits & other.bits != 0
    }

    /// The part that the writers on all nodes heed. They compute under the defaults of the other settings.
    pub fn heeded(self, snapshot: &CatalogSnapshot) -> Self {
        match snapshot.has(Gate::Sql6) {
            true => self,
            false => Self::of_bits(self.bits & !(Self::ABBREVIATIONS.bits | Self::VERSION.bits)),
        }
    }

    /// `true` if these settings give the same values in a session as under the record of an index.
    pub(crate) fn agree(self, session: &EvalContext, record: &IndexSettings) -> bool {
        let word =
            self.abbreviation.as_ref().and_then(|word| std::str::from_utf8(word).ok()).map(str::trim_end);
        let abbreviates_alike =
            || record.context().is_ok_and(|own| !own.differs_in_abbreviation(session, word));
        self.settings().all(|setting| {
            setting.get(session) == record.get(setting)
                || (setting == ValueSetting::Abbreviations && abbreviates_alike())
        })
    }

    /// `true` if the value depends on the row alone.
    pub fn is_empty(self) -> bool {
        self == Self::NONE
    }

    /// `true` if equal settings do not make equal values, as when the expression reads the clock.
    pub fn is_unrepeatable(self) -> bool {
        self.has(Self::UNRECORDED)
    }

    /// The settings in the set.
    pub fn settings(self) -> impl Iterator<Item = ValueSetting> {
        ValueSetting::ALL.into_iter().filter(move |setting| self.has(Self::only(*setting)))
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
            Expr::Call { function, args } => Self::of_call(function, args.iter())
                .with(Self::despite_label(function.def.name, args))
                .with(Self::of_stems(function.def, args)),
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
        let element = ty.base().element().unwrap_or_else(|| ty.clone()).base();
        let has_versions = element == DataType::Oid || element.pg_name() == "hstore";
        let version = if has_versions { Self::VERSION } else { Self::NONE };
        Self::of_output(ty).within(Self::TIMES).with(Self::of_literal(ty)).with(version)
    }

    /// The settings that give a zone to a value of the type when it is read.
    pub(crate) fn of_literal(ty: &DataType) -> Self {
        let zone = Self::zone_of(ty);
        if zone.is_empty() { zone } else { zone.with(Self::ABBREVIATIONS) }
    }

    /// What a call reads, whatever its volatility and its types: the abbreviation of a zone, or the version. A version
    /// that only decides about an error does not count.
    pub(crate) fn despite_label(name: &str, args: &[Expr]) -> Self {
        let is = |e: &Expr, ty: DataType| e.ty().base().same_type(&ty);
        let may_have =
            |e: &Expr, part: &str| constant_text(e).is_none_or(|text| text.to_lowercase().contains(part));
        match (name, args) {
            ("timezone", [zone, _])
            | ("date_trunc" | "date_add" | "date_subtract", [_, _, zone])
            | ("make_timestamptz", [_, _, _, _, _, _, zone])
                if zone.ty().base().is_string() =>
            {
                constant_text(zone).map_or(Self::ABBREVIATIONS, Self::of_zone_name)
            }
            ("to_timestamp", [_, format]) if may_have(format, "tz") => Self::ABBREVIATIONS,
            ("^" | "pow" | "power", [base, _]) if is(base, DataType::Numeric(None)) => Self::VERSION,
            ("width_bucket", [operand, _, _, _]) if is(operand, DataType::Float8) => Self::VERSION,
            ("extract" | "date_part", [field, from])
                if is(from, DataType::Interval) && may_have(field, "q") =>
            {
                Self::VERSION
            }
            ("to_number", [_, format]) if may_have(format, "v") => Self::VERSION,
            ("format", [format, ..]) if constant_text(format).is_none_or(|text| text.contains('I')) => {
                Self::VERSION
            }
            ("quote_ident" | "ts_headline", _) => Self::VERSION,
            _ => Self::NONE,
        }
    }

    /// The version, if a call may stem words that PostgreSQL 15 and 18 stem differently.
    pub(crate) fn of_stems(def: &FunctionDef, args: &[Expr]) -> Self {
        let Some(first) = args.first() else { return Self::NONE };
        let stems = match def.name {
            "@@" => first.ty().base().is_string(),
            "array_to_tsvector" => false,
            "ts_lexize" | "meridian_search_query" => true,
            name => name.ends_with("to_tsvector") || name.ends_with("to_tsquery"),
        };
        // The functions of cluster version 5 have one set of stems.
        if !stems || before_version_6(def).is_some_and(|earlier| std::ptr::eq(earlier, def)) {
            return Self::NONE;
        }
        let is_config = SearchKind::of_type(&first.ty()) == Some(SearchKind::Configuration);
        if is_config && first.as_const().is_some_and(|config| !follows_version(config)) {
            return Self::NONE;
        }
        Self::VERSION
    }

    fn of_zone_name(name: &str) -> Self {
        if TimeZone::is_full_name(name) {
            return Self::NONE;
        }
        let padded = format!("{:WORD_BYTES$}", name.to_ascii_uppercase());
        ContextReads { abbreviation: padded.as_bytes().try_into().ok(), ..Self::ABBREVIATIONS }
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
    fn zone_of(ty: &DataType) -> Self {
        Self::of_output(ty).within(Self::ZONE)
    }

    /// The settings that a cast reads.
    pub(crate) fn of_cast(from: &DataType, to: &DataType) -> Self {
        let is_text = |ty: &DataType| ty.element().as_ref().unwrap_or(ty).is_string();
        if is_text(to) {
            Self::of_output(from)
        } else if is_text(from) || *from == DataType::Unknown {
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

fn constant_text(e: &Expr) -> Option<&str> {
    match e {
        Expr::Const(Datum::Text(text), _) => Some(text),
        _ => None,
    }
}
