//! Functions that return rows: the lexemes of a document, the tokens of a text.

use std::sync::Arc;

use meridian_text::{Kind, Lexizer, tokens};

use super::documents::{lexemes, text_array};
use super::*;
use crate::array::ArrayValue;
use crate::func::{SetDef, SetRows, set_def};
use crate::types::DataType;

/// `pg_ts_parser.oid` of the only parser.
pub(super) const PARSER: u32 = 3722;

fn entries(a: &[Datum]) -> SetRows {
    let document = document(&a[0]);
    let row = |entry: &meridian_text::Entry<'_>| {
        if entry.positions.is_empty() {
            return vec![Datum::from(&*entry.word), Datum::Null, Datum::Null];
        }
        let places = entry.positions.iter().map(|p| Datum::Int(i64::from(p.place))).collect();
        let weights = entry.positions.iter().map(|p| p.weight.letter().to_string());
        let places = Datum::Array(Arc::new(ArrayValue::new(DataType::Int2, places)));
        vec![Datum::from(&*entry.word), places, text_array(weights)]
    };
    document.entries().iter().map(row).collect()
}

fn check_parser(datum: &Datum) -> Result<()> {
    let is_known = match datum {
        Datum::Int(oid) => *oid == i64::from(PARSER),
        other => matches!(other.expect_str(), Some("default" | "pg_catalog.default")),
    };
    if is_known {
        return Ok(());
    }
    let message = match datum {
        Datum::Int(oid) => format!("cache lookup failed for text search parser {oid}"),
        other => format!("text search parser \"{}\" does not exist", other.expect_str().unwrap_or_default()),
    };
    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
}

fn parsed(a: &[Datum]) -> Result<SetRows> {
    check_parser(&a[0])?;
    let text = a[1].expect_str().expect("NULL gives no rows");
    Ok(tokens(text).map(|t| vec![Datum::Int(t.kind.number().into()), Datum::from(t.text)]).collect())
}

fn token_types(a: &[Datum]) -> Result<SetRows> {
    check_parser(&a[0])?;
    let row = |(kind, alias, description): &(Kind, &str, &str)| {
        vec![Datum::Int(kind.number().into()), Datum::from(*alias), Datum::from(*description)]
    };
    Ok(Kind::ALL.iter().map(row).collect())
}

fn debugged(config: &Configuration, text: &Datum) -> SetRows {
    let text = text.expect_str().expect("NULL gives no rows");
    let steps = config.steps();
    let row = |token: meridian_text::Token<'_>| {
        let (_, alias, description) = Kind::ALL[token.kind.number() as usize - 1];
        let own = || steps.iter().filter(|step| step.token == token.kind as u8);
        let name = |step: &defined::Step| SearchKind::Dictionary.value(step.oid, &[]);
        let names = own().map(name).collect();
        // As in PostgreSQL, the first answer is shown even if it is that of a filter.
        let (dictionary, answer) = own()
            .find_map(|step| Some((step, step.dictionary.lexize(token.text, config.edition())?)))
            .unzip();
        vec![
            Datum::from(alias),
            Datum::from(description),
            Datum::from(token.text),
            Datum::Array(Arc::new(ArrayValue::new(DataType::Plain(REGDICTIONARY.plain()), names))),
            dictionary.map_or(Datum::Null, name),
            lexemes(answer),
        ]
    };
    tokens(text).map(row).collect()
}

use Ty::{Int2Array, Int4, Oid, Text, TextArray};

const ENTRIES: &[(&str, Ty)] = &[("lexeme", Text), ("positions", Int2Array), ("weights", TextArray)];
const PARSED: &[(&str, Ty)] = &[("tokid", Int4), ("token", Text)];
const TOKEN_TYPES: &[(&str, Ty)] = &[("tokid", Int4), ("alias", Text), ("description", Text)];
const DEBUGGED: &[(&str, Ty)] = &[
    ("alias", Text),
    ("description", Text),
    ("token", Text),
    ("dictionaries", Ty::PlainArray(&REGDICTIONARY)),
    ("dictionary", DICTIONARY),
    ("lexemes", TextArray),
];

/// A literal is taken for the first type that it can have.
pub(crate) const FUNCTIONS: &[SetDef] = &[
    set_def("unnest", &[V], ENTRIES, |_, a| Ok(entries(a))),
    set_def("ts_parse", &[Text, Text], PARSED, |_, a| parsed(a)),
    set_def("ts_parse", &[Oid, Text], PARSED, |_, a| parsed(a)),
    set_def("ts_token_type", &[Text], TOKEN_TYPES, |_, a| token_types(a)),
    set_def("ts_token_type", &[Oid], TOKEN_TYPES, |_, a| token_types(a)),
    set_def("ts_debug", &[CONFIG, Text], DEBUGGED, |ctx, a| {
        Ok(debugged(&config(ctx, &a[0], Edition::Current)?, &a[1]))
    }),
    set_def("ts_debug", &[Text], DEBUGGED, |ctx, a| Ok(debugged(&own_config(ctx, Edition::Current)?, &a[0]))),
];
