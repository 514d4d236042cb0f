//! Functions that make queries, and what documents and queries give together.

use meridian_text::{HeadlineOptions, HeadlineRules, Lexizer, Weights};

use super::*;
use crate::func::changed_strings;
use crate::interrupt::is_among;

fn text(datum: &Datum) -> &str {
    datum.expect_str().expect("strict functions get no NULL")
}

pub(super) fn made(query: meridian_text::Result<Query>) -> Result<Datum> {
    query.map(|q| query_value(&q)).map_err(sql_error)
}

fn combined(a: &[Datum], operator: Item) -> Result<Datum> {
    made(query(&a[0]).combined(operator, query(&a[1])))
}

fn phrase(a: &[Datum], distance: i64) -> Result<Datum> {
    let distance = u16::try_from(distance).ok().filter(|d| *d <= 1 << 14);
    let distance = distance.ok_or_else(|| {
        let message = "distance in phrase operator must be an integer value between zero and 16384 inclusive";
        SqlError::invalid_parameter(message)
    })?;
    combined(a, Item::Phrase(distance))
}

fn weights(datum: &Datum) -> Result<Weights> {
    let array = datum.expect_array().expect("strict functions get no NULL");
    let refused = |message| Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    if array.dimensions().len() != 1 {
        return refused("array of weight must be one-dimensional");
    }
    if array.len() < 4 {
        return refused("array of weight is too short");
    }
    let mut given = [0.0; 4];
    for (weight, element) in given.iter_mut().zip(array.elements()) {
        let Datum::Float4(value) = element else {
            let message = "array of weight must not contain nulls";
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        };
        *weight = *value;
    }
    Weights::new(given).map_err(sql_error)
}

/// `ts_rank` or `ts_rank_cd`
type Rank = fn(&meridian_text::Document<'_>, &Query, &Weights, i32) -> f32;

fn ranked(rank: Rank, weights: &Weights, a: &[Datum]) -> Result<Datum> {
    let method = a.get(2).and_then(Datum::expect_int).unwrap_or(0) as i32;
    Ok(Datum::Float4(rank(&document(&a[0]), &query(&a[1]), weights, method)))
}

fn headline_options(
    ctx: &EvalContext,
    config: &Configuration,
    given: Option<&Datum>,
) -> Result<HeadlineOptions> {
    let rules = if ctx.postgres_version().is_18() { HeadlineRules::Of18 } else { HeadlineRules::Of15 };
    let integer = |number: &str| -> Option<i32> {
        match rules {
            HeadlineRules::Of15 => number.parse().ok(),
            HeadlineRules::Of18 => {
                let value = crate::parse_text(ctx, number, &crate::DataType::Int4).ok()?;
                i32::try_from(value.expect_int()?).ok()
            }
        }
    };
    HeadlineOptions::read(given.map_or("", text), config.edition(), rules, &integer).map_err(sql_error)
}

/// The text, the query, and options.
pub(super) fn headline(ctx: &EvalContext, config: &Configuration, a: &[Datum]) -> Result<Datum> {
    let query = query(&a[1]);
    let options = headline_options(ctx, config, a.get(2))?;
    Ok(Datum::from(meridian_text::headline(config, text(&a[0]), &query, &options)))
}

/// The same for each string of a document.
pub(super) fn json_headline(ctx: &EvalContext, config: &Configuration, a: &[Datum]) -> Result<Datum> {
    let query = query(&a[1]);
    let options = headline_options(ctx, config, a.get(2))?;
    changed_strings(&a[0], &|text| meridian_text::headline(config, text, &query, &options))
}

/// What an index can look up of a query: `T` where that is nothing.
fn tree(a: &[Datum]) -> Result<Datum> {
    let query = query(&a[0]);
    Ok(Datum::from(match query.indexable() {
        Some(part) => part.to_string(),
        None if query.is_empty() => String::new(),
        None => "T".to_owned(),
    }))
}

/// Whether all lexemes of the second query are in the first one.
fn contains(a: &Datum, b: &Datum) -> Result<Datum> {
    let (a, b) = (query(a), query(b));
    let words = |query: &Query| -> Vec<String> {
        let word = |item: &Item| match item {
            Item::Word(word) => Some(word.text.clone()),
            _ => None,
        };
        query.items().iter().filter_map(word).collect()
    };
    let own = words(&a);
    Ok(Datum::Bool(words(&b).iter().all(|word| is_among(word, &own))))
}

use Ty::{Bool, Float4, Float4Array, Int4, Text};

pub(in crate::plain) const FUNCTIONS: &[FunctionDef] = &[
    def("numnode", &[Q], Int4, |_, a| Ok(Datum::Int(query(&a[0]).items().len() as i64))),
    def("querytree", &[Q], Text, |_, a| tree(a)),
    def("ts_rewrite", &[Q, Q, Q], Q, |_, a| made(query(&a[0]).rewritten(&query(&a[1]), &query(&a[2])))),
    def("tsquery_phrase", &[Q, Q], Q, |_, a| phrase(a, 1)),
    def("tsquery_phrase", &[Q, Q, Int4], Q, |_, a| phrase(a, a[2].expect_int().unwrap_or(-1))),
    def("ts_rank", &[V, Q], Float4, |_, a| ranked(meridian_text::rank, &Weights::default(), a)),
    def("ts_rank", &[V, Q, Int4], Float4, |_, a| ranked(meridian_text::rank, &Weights::default(), a)),
    def("ts_rank", &[Float4Array, V, Q], Float4, |_, a| {
        ranked(meridian_text::rank, &weights(&a[0])?, &a[1..])
    }),
    def("ts_rank", &[Float4Array, V, Q, Int4], Float4, |_, a| {
        ranked(meridian_text::rank, &weights(&a[0])?, &a[1..])
    }),
    def("ts_rank_cd", &[V, Q], Float4, |_, a| ranked(meridian_text::rank_by_cover, &Weights::default(), a)),
    def("ts_rank_cd", &[V, Q, Int4], Float4, |_, a| {
        ranked(meridian_text::rank_by_cover, &Weights::default(), a)
    }),
    def("ts_rank_cd", &[Float4Array, V, Q], Float4, |_, a| {
        ranked(meridian_text::rank_by_cover, &weights(&a[0])?, &a[1..])
    }),
    def("ts_rank_cd", &[Float4Array, V, Q, Int4], Float4, |_, a| {
        ranked(meridian_text::rank_by_cover, &weights(&a[0])?, &a[1..])
    }),
];

pub(in crate::plain) const OPERATORS: &[FunctionDef] = &[
    def("&&", &[Q, Q], Q, |_, a| combined(a, Item::And)),
    def("||", &[Q, Q], Q, |_, a| combined(a, Item::Or)),
    def("<->", &[Q, Q], Q, |_, a| combined(a, Item::Phrase(1))),
    def("!!", &[Q], Q, |_, a| Ok(query_value(&query(&a[0]).negated()))),
    def("@>", &[Q, Q], Bool, |_, a| contains(&a[0], &a[1])),
    def("<@", &[Q, Q], Bool, |_, a| contains(&a[1], &a[0])),
];
