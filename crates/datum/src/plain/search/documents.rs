//! Functions that make and change documents.

use std::sync::Arc;

use meridian_text::{Collector, Document, Edition, Position, Weight};

use super::*;
use crate::array::ArrayValue;
use crate::func::{EachString, Leaves, each_string};
use crate::types::DataType;

pub(super) fn text(datum: &Datum) -> &str {
    datum.expect_str().expect("strict functions get no NULL")
}

fn texts(datum: &Datum) -> impl Iterator<Item = Option<&str>> {
    datum.expect_array().into_iter().flat_map(|a| a.elements()).map(Datum::expect_str)
}

pub(super) fn text_array(texts: impl IntoIterator<Item = impl Into<Datum>>) -> Datum {
    let elements = texts.into_iter().map(Into::into).collect();
    Datum::Array(Arc::new(ArrayValue::new(DataType::Text, elements)))
}

pub(super) fn of_text(config: &Configuration, text: &str) -> Result<Datum> {
    let mut collector = Collector::new(config);
    collector.add(text);
    collector.finish().map(|d| document_value(&d)).map_err(sql_error)
}

pub(super) fn of_json(config: &Configuration, json: &Datum, leaves: Leaves) -> Result<Datum> {
    let mut collector = Collector::new(config);
    let add: EachString<'_> = &mut |text| collector.add_apart(text);
    each_string(json, leaves, add)?;
    collector.finish().map(|d| document_value(&d)).map_err(sql_error)
}

fn weight(ctx: &EvalContext, datum: &Datum) -> Result<Weight> {
    let letter = text(datum).chars().next().unwrap_or('\0');
    Weight::of_letter(letter).ok_or_else(|| {
        if ctx.postgres_version().is_18() {
            return SqlError::invalid_parameter(format!("unrecognized weight: \"{}\"", text(datum)));
        }
        let message = format!("unrecognized weight: {}", letter as u32);
        SqlError::new(SqlState::INTERNAL_ERROR, message)
    })
}

fn filtered(a: &[Datum]) -> Result<Datum> {
    let mut weights = 0;
    for letter in texts(&a[1]) {
        let letter = letter.ok_or_else(|| {
            SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "weight array may not contain nulls")
        })?;
        let weight = letter.chars().next().and_then(Weight::of_letter);
        weights |= weight
            .ok_or_else(|| SqlError::invalid_parameter(format!("unrecognized weight: \"{letter}\"")))?
            .bit();
    }
    Ok(document_value(&document(&a[0]).filtered(weights)))
}

fn of_array(a: &[Datum]) -> Result<Datum> {
    let mut words: Vec<(String, Vec<Position>)> = Vec::new();
    for word in texts(&a[0]) {
        match word {
            None => {
                let message = "lexeme array may not contain nulls";
                return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
            }
            Some("") => {
                let message = "lexeme array may not contain empty strings";
                return Err(SqlError::new(SqlState::ZERO_LENGTH_CHARACTER_STRING, message));
            }
            Some(word) => words.push((word.to_owned(), Vec::new())),
        }
    }
    Document::of_words(words).map(|d| document_value(&d)).map_err(sql_error)
}

/// What `jsonb_to_tsvector` takes from a document.
pub(super) fn leaves(datum: &Datum) -> Result<Leaves> {
    let mut leaves = Leaves::default();
    let mut add = |name: &str| {
        match name.to_ascii_lowercase().as_str() {
            "string" => leaves.strings = true,
            "numeric" => leaves.numbers = true,
            "boolean" => leaves.booleans = true,
            "key" => leaves.keys = true,
            "all" => leaves = Leaves::ALL,
            _ => {
                let message = format!("wrong flag in flag array: \"{name}\"");
                return Err(SqlError::invalid_parameter(message).with_hint(
                    "Possible values are: \"string\", \"numeric\", \"boolean\", \"key\", and \"all\".",
                ));
            }
        }
        Ok(())
    };
    let names = crate::func::flags(datum)?;
    names.iter().try_for_each(|name| add(name))?;
    Ok(leaves)
}

/// A dictionary's answer as `ts_lexize` gives it.
pub(super) fn lexemes(answer: Option<meridian_text::Lexized>) -> Datum {
    match answer {
        Some(meridian_text::Lexized::Lexeme(lexeme)) => text_array([lexeme]),
        Some(meridian_text::Lexized::Stop) => text_array([""; 0]),
        None => Datum::Null,
    }
}

use Ty::{Bool, Int4, InternalChar, InternalCharArray, Text, TextArray};

pub(in crate::plain) const FUNCTIONS: &[FunctionDef] = &[
    def("array_to_tsvector", &[TextArray], V, |_, a| of_array(a)),
    def("tsvector_to_array", &[V], TextArray, |_, a| {
        Ok(text_array(document(&a[0]).entries().iter().map(|e| &*e.word)))
    }),
    def("get_current_ts_config", &[], CONFIG, |ctx, _| {
        Ok(REGCONFIG.value(own_config(ctx, Edition::Current)?.oid().to_be_bytes()))
    })
    .stable(),
    def("length", &[V], Int4, |_, a| Ok(Datum::Int(document(&a[0]).entries().len() as i64))),
    def("setweight", &[V, InternalChar], V, |ctx, a| {
        Ok(document_value(&document(&a[0]).weighted(weight(ctx, &a[1])?, |_| true)))
    }),
    def("setweight", &[V, InternalChar, TextArray], V, |ctx, a| {
        let is_meant =
            |word: &str| texts(&a[2]).inspect(|_| meridian_budget::tick(8)).any(|meant| meant == Some(word));
        Ok(document_value(&document(&a[0]).weighted(weight(ctx, &a[1])?, is_meant)))
    }),
    def("strip", &[V], V, |_, a| Ok(document_value(&document(&a[0]).stripped()))),
    def("ts_delete", &[V, Text], V, |_, a| {
        Ok(document_value(&document(&a[0]).without(|word| word == text(&a[1]))))
    }),
    def("ts_delete", &[V, TextArray], V, |_, a| {
        let is_meant =
            |word: &str| texts(&a[1]).inspect(|_| meridian_budget::tick(8)).any(|meant| meant == Some(word));
        Ok(document_value(&document(&a[0]).without(is_meant)))
    }),
    def("ts_filter", &[V, InternalCharArray], V, |_, a| filtered(a)),
    def("tsvector_concat", &[V, V], V, |_, a| joined(a, Edition::Current)),
];

pub(in crate::plain) const EARLIER: &[FunctionDef] = &[
    def("tsvector_concat", &[V, V], V, |_, a| joined(a, Edition::Earlier)),
    def("||", &[V, V], V, |_, a| joined(a, Edition::Earlier)),
];

fn joined(a: &[Datum], edition: Edition) -> Result<Datum> {
    document(&a[0]).followed_by(document(&a[1]), edition).map(|d| document_value(&d)).map_err(sql_error)
}

fn matches(document: &Datum, query: &Datum) -> Result<Datum> {
    Ok(Datum::Bool(super::query(query).matches(&super::document(document))))
}

pub(super) fn text_matches(config: &Configuration, text: &str, query: &Query) -> Result<Datum> {
    let mut collector = Collector::new(config);
    collector.add(text);
    Ok(Datum::Bool(query.matches(&collector.finish().map_err(sql_error)?)))
}

pub(in crate::plain) const OPERATORS: &[FunctionDef] = &[
    def("@@", &[V, Q], Bool, |_, a| matches(&a[0], &a[1])),
    def("@@", &[Q, V], Bool, |_, a| matches(&a[1], &a[0])),
    def("@@@", &[V, Q], Bool, |_, a| matches(&a[0], &a[1])),
    def("@@@", &[Q, V], Bool, |_, a| matches(&a[1], &a[0])),
    def("||", &[V, V], V, |_, a| joined(a, Edition::Current)),
];
