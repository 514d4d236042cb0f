//! Full-text search: `tsvector`, `tsquery`, and the names of configurations and dictionaries, `regconfig` and `regdictionary`.
//!
//! What they do is in `meridian-text`. Here are SQL's values, functions and errors.

pub mod defined;
mod documents;
mod queries;
mod raw_query;
mod sets;
pub(super) mod words;

use meridian_text::{Config, Document, Edition, Error, ErrorKind, Item, Position, Query, Word};

use super::{Cast, PlainType, comparisons, expect_plain, in_parentheses, keep, malformed, split_hidden};
use crate::cast::CastContext::{Assignment, Implicit};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, Ty, def};
use crate::state::SqlState;
use crate::types::{TypeCategory, TypeInfo};

use defined::{Configuration, Dictionary, SearchKind, UNACCENT, config, own_config};
pub(super) use documents::{
    EARLIER as EARLIER_DOCUMENTS, FUNCTIONS as DOCUMENT_FUNCTIONS, OPERATORS as DOCUMENT_OPERATORS,
};
pub(super) use queries::{FUNCTIONS as QUERY_FUNCTIONS, OPERATORS as QUERY_OPERATORS};
pub(crate) use sets::FUNCTIONS as SETS;

const fn info(
    (oid, array_oid): (u32, u32),
    name: &'static str,
    array_name: &'static str,
    storage: char,
) -> TypeInfo {
    TypeInfo {
        oid,
        array_oid,
        name,
        array_name,
        sql_name: name,
        len: -1,
        by_value: false,
        align: 'i',
        storage,
        category: TypeCategory::User,
        preferred: false,
    }
}

const fn name_info(oids: (u32, u32), name: &'static str, array_name: &'static str) -> TypeInfo {
    TypeInfo { len: 4, by_value: true, category: TypeCategory::Numeric, ..info(oids, name, array_name, 'p') }
}

pub(crate) static TSVECTOR: PlainType = PlainType {
    info: info((3614, 3643), "tsvector", "_tsvector", 'x'),
    default_modifier: -1,
    has_hidden: false,
    read: |_, text| Document::read(text).map(|d| d.encode()).map_err(sql_error),
    write: |_, bytes| stored_document(bytes).to_string(),
    receive: receive_document,
    send: send_document,
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

pub(crate) static TSQUERY: PlainType = PlainType {
    info: info((3615, 3645), "tsquery", "_tsquery", 'p'),
    default_modifier: -1,
    has_hidden: true,
    read: |_, text| Query::read(text).map(|q| query_bytes(&q)).map_err(sql_error),
    write: |_, bytes| stored_query(bytes).to_string(),
    receive: receive_query,
    send: send_query,
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

pub(crate) static REGCONFIG: PlainType = PlainType {
    info: name_info((3734, 3735), "regconfig", "_regconfig"),
    default_modifier: -1,
    has_hidden: false,
    read: |ctx, text| read_name(ctx, SearchKind::Configuration, text),
    write: |ctx, bytes| write_name(ctx, SearchKind::Configuration, oid(bytes)),
    receive: |bytes| receive_oid("regconfig", bytes),
    send: <[u8]>::to_vec,
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

pub(crate) static REGDICTIONARY: PlainType = PlainType {
    info: name_info((3769, 3770), "regdictionary", "_regdictionary"),
    default_modifier: -1,
    has_hidden: false,
    read: |ctx, text| {
        // It lies in the schema of its extension, which may be any.
        if text.trim().rsplit('.').next().is_some_and(|name| name.eq_ignore_ascii_case("unaccent")) {
            return Ok(UNACCENT.to_be_bytes().to_vec());
        }
        read_name(ctx, SearchKind::Dictionary, text)
    },
    write: |ctx, bytes| write_name(ctx, SearchKind::Dictionary, oid(bytes)),
    receive: |bytes| receive_oid("regdictionary", bytes),
    send: <[u8]>::to_vec,
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

const V: Ty = Ty::Plain(&TSVECTOR);
const Q: Ty = Ty::Plain(&TSQUERY);
const CONFIG: Ty = Ty::Plain(&REGCONFIG);
pub(crate) const DICTIONARY: Ty = Ty::Plain(&REGDICTIONARY);

comparisons!(&[V, V], &[Q, Q], &[CONFIG, CONFIG], &[DICTIONARY, DICTIONARY]);

pub(super) const CASTS: &[Cast] = &[
    Cast { from: Ty::Oid, to: CONFIG, context: Implicit, eval: |_, v, _| Ok(named(&REGCONFIG, v)) },
    Cast { from: CONFIG, to: Ty::Oid, context: Implicit, eval: |_, v, _| Ok(number(v)) },
    Cast { from: Ty::Int4, to: CONFIG, context: Implicit, eval: |_, v, _| Ok(named(&REGCONFIG, v)) },
    Cast { from: CONFIG, to: Ty::Int4, context: Assignment, eval: |_, v, _| Ok(number(v)) },
    Cast { from: Ty::Oid, to: DICTIONARY, context: Implicit, eval: |_, v, _| Ok(named(&REGDICTIONARY, v)) },
    Cast { from: DICTIONARY, to: Ty::Oid, context: Implicit, eval: |_, v, _| Ok(number(v)) },
    Cast { from: Ty::Int4, to: DICTIONARY, context: Implicit, eval: |_, v, _| Ok(named(&REGDICTIONARY, v)) },
    Cast { from: DICTIONARY, to: Ty::Int4, context: Assignment, eval: |_, v, _| Ok(number(v)) },
    Cast { from: Ty::Int2, to: CONFIG, context: Implicit, eval: |_, v, _| Ok(named(&REGCONFIG, v)) },
    Cast { from: Ty::Int8, to: CONFIG, context: Implicit, eval: |_, v, _| checked(&REGCONFIG, v) },
    Cast { from: CONFIG, to: Ty::Int8, context: Assignment, eval: |_, v, _| Ok(number(v)) },
    Cast { from: Ty::Int2, to: DICTIONARY, context: Implicit, eval: |_, v, _| Ok(named(&REGDICTIONARY, v)) },
    Cast { from: Ty::Int8, to: DICTIONARY, context: Implicit, eval: |_, v, _| checked(&REGDICTIONARY, v) },
    Cast { from: DICTIONARY, to: Ty::Int8, context: Assignment, eval: |_, v, _| Ok(number(v)) },
];

fn named(ty: &'static PlainType, oid: &Datum) -> Datum {
    ty.value((oid.expect_int().unwrap_or(0) as u32).to_be_bytes())
}

/// The same of a `bigint`, which does not wrap around.
fn checked(ty: &'static PlainType, oid: &Datum) -> Result<Datum> {
    let fits = oid.expect_int().is_some_and(|n| u32::try_from(n).is_ok());
    if fits { Ok(named(ty, oid)) } else { Err(SqlError::out_of_range("OID")) }
}

fn number(name: &Datum) -> Datum {
    Datum::Int(i64::from(oid(expect_plain(name).bytes())))
}

/// Numbers of the configurations and dictionaries that PostgreSQL numbers when a database is made.
const FIRST_OID: u32 = 13_100;
const SIMPLE_CONFIG: u32 = 3748;
const SIMPLE_DICTIONARY: u32 = 3765;

/// Refuses dictionaries that `unaccent()` cannot use.
pub(crate) fn check_unaccent(dictionary: &Datum) -> Result<()> {
    if Dictionary::given(dictionary)? == Dictionary::Unaccent {
        return Ok(());
    }
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "unaccent() with another dictionary is not supported"))
}

/// `pg_ts_config.oid`
pub fn config_oid(config: &Config) -> u32 {
    if config.number == 0 { SIMPLE_CONFIG } else { FIRST_OID + 2 * config.number }
}

/// `pg_ts_dict.oid` of the dictionary that a configuration has for its words.
pub fn dictionary_oid(config: &Config) -> u32 {
    if config.number == 0 { SIMPLE_DICTIONARY } else { FIRST_OID + 2 * config.number + 1 }
}

fn config_with_oid(oid: u32) -> Option<&'static Config> {
    meridian_text::configs().iter().find(|config| config_oid(config) == oid)
}

fn with_dictionary_oid(oid: u32) -> Option<&'static Config> {
    meridian_text::configs().iter().find(|config| dictionary_oid(config) == oid)
}

/// Reads the name of a configuration or a dictionary, or its number.
fn read_name(ctx: &EvalContext, kind: SearchKind, text: &str) -> Result<Vec<u8>> {
    let oid = match (built_in_oid(kind, text), &ctx.names) {
        (Err(_), Some(names)) => names.oid(text, &kind.data_type()),
        (found, _) => found,
    };
    Ok(oid?.to_be_bytes().to_vec())
}

fn built_in_oid(kind: SearchKind, text: &str) -> Result<u32> {
    let text = text.trim();
    if text == "-" {
        return Ok(0);
    }
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        return text.parse().map_err(|_| SqlError::invalid_text("oid", text));
    }
    let plain = match text.strip_prefix('"').and_then(|t| t.strip_suffix('"')) {
        Some(quoted) => quoted.to_owned(),
        None => text.to_ascii_lowercase(),
    };
    let plain = plain.strip_prefix("pg_catalog.").unwrap_or(&plain);
    kind.built_in().find(|(_, name)| *name == plain).map(|(oid, _)| oid).ok_or_else(|| {
        let message = format!("{} \"{text}\" does not exist", kind.word());
        SqlError::new(SqlState::UNDEFINED_OBJECT, message)
    })
}

fn write_name(ctx: &EvalContext, kind: SearchKind, oid: u32) -> String {
    match (kind.built_in().find(|(own, _)| *own == oid), &ctx.names) {
        _ if oid == 0 => "-".to_owned(),
        (Some((_, name)), _) => name.to_owned(),
        (None, Some(names)) => names.name(oid, &kind.data_type()),
        (None, None) if oid == UNACCENT => "unaccent".to_owned(),
        (None, None) => oid.to_string(),
    }
}

fn oid(bytes: &[u8]) -> u32 {
    u32::from_be_bytes(*bytes.first_chunk().expect("an oid has four bytes"))
}

fn receive_oid(name: &str, bytes: &[u8]) -> Result<Vec<u8>> {
    if bytes.len() == 4 { Ok(bytes.to_vec()) } else { Err(malformed(name)) }
}

fn sql_error(error: Error) -> SqlError {
    let state = match error.kind {
        ErrorKind::Syntax => SqlState::SYNTAX_ERROR,
        ErrorKind::TooLarge => SqlState::PROGRAM_LIMIT_EXCEEDED,
        ErrorKind::Parameter => SqlState::INVALID_PARAMETER_VALUE,
        ErrorKind::Number => SqlState::INVALID_TEXT_REPRESENTATION,
    };
    SqlError::new(state, error.message)
}

fn stored_document(bytes: &[u8]) -> Document<'_> {
    Document::decode(bytes).expect("a tsvector's bytes are those of a document")
}

fn stored_query(bytes: &[u8]) -> Query {
    let (ordered, hidden) = split_hidden(bytes);
    Query::decode(ordered, hidden).expect("a tsquery's bytes are those of a query")
}

fn query_bytes(query: &Query) -> Vec<u8> {
    let (ordered, hidden) = query.encode();
    let length = (hidden.len() as u32).to_be_bytes();
    [ordered, hidden, length.to_vec()].concat()
}

/// The document that a value is.
pub(crate) fn document(datum: &Datum) -> Document<'_> {
    stored_document(expect_plain(datum).bytes())
}

/// The query that a value is.
pub(crate) fn query(datum: &Datum) -> Query {
    stored_query(expect_plain(datum).bytes())
}

fn document_value(document: &Document<'_>) -> Datum {
    TSVECTOR.value(document.encode())
}

fn query_value(query: &Query) -> Datum {
    TSQUERY.value(query_bytes(query))
}

/// The parts of a binary form.
struct Wire<'a> {
    rest: &'a [u8],
    name: &'static str,
}

impl<'a> Wire<'a> {
    fn bytes<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (bytes, rest) = self.rest.split_first_chunk::<N>().ok_or_else(|| malformed(self.name))?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// A count of parts that take so many bytes at least.
    fn count(&mut self, least: usize) -> Result<usize> {
        let count = i32::from_be_bytes(self.bytes()?);
        let count = usize::try_from(count).ok().filter(|n| n.saturating_mul(least) <= self.rest.len());
        count.ok_or_else(|| malformed(self.name))
    }

    fn string(&mut self) -> Result<&'a str> {
        let end = self.rest.iter().position(|b| *b == 0).ok_or_else(|| malformed(self.name))?;
        let text = crate::format::client_text(&self.rest[..end])?;
        self.rest = &self.rest[end + 1..];
        Ok(text)
    }

    fn finish(self) -> Result<()> {
        if self.rest.is_empty() { Ok(()) } else { Err(malformed(self.name)) }
    }
}

fn receive_document(bytes: &[u8]) -> Result<Vec<u8>> {
    let mut wire = Wire { rest: bytes, name: "tsvector" };
    let count = wire.count(3)?;
    let mut words = Vec::with_capacity(count);
    for _ in 0..count {
        let word = wire.string()?.to_owned();
        if word.is_empty() {
            return Err(malformed("tsvector"));
        }
        let positions = u16::from_be_bytes(wire.bytes()?);
        let positions = (0..positions).map(|_| {
            let position = Position::of_bits(u16::from_be_bytes(wire.bytes()?));
            if position.place == 0 { Err(malformed("tsvector")) } else { Ok(position) }
        });
        words.push((word, positions.collect::<Result<Vec<Position>>>()?));
    }
    wire.finish()?;
    Document::of_words(words).map(|d| d.encode()).map_err(sql_error)
}

fn send_document(bytes: &[u8]) -> Vec<u8> {
    let document = stored_document(bytes);
    let mut out = (document.entries().len() as u32).to_be_bytes().to_vec();
    for entry in document.entries() {
        out.extend(entry.word.as_bytes());
        out.push(0);
        out.extend((entry.positions.len() as u16).to_be_bytes());
        entry.positions.iter().for_each(|p| out.extend(p.bits().to_be_bytes()));
    }
    out
}

/// PostgreSQL's numbers of what a part of a query is.
const VALUE: u8 = 1;
const OPERATOR: u8 = 2;

/// Parts come in the opposite order: an operator, its right operand, its left one.
fn receive_query(bytes: &[u8]) -> Result<Vec<u8>> {
    let wrong = || malformed("tsquery");
    let mut wire = Wire { rest: bytes, name: "tsquery" };
    let count = wire.count(2)?;
    let mut items = Vec::with_capacity(count);
    for _ in 0..count {
        let [kind] = wire.bytes()?;
        items.push(match kind {
            VALUE => {
                let [weights, prefix] = wire.bytes()?;
                let text = wire.string()?.to_owned();
                if weights > 15 || text.is_empty() {
                    return Err(wrong());
                }
                Item::Word(Word { text, weights, is_prefix: prefix != 0 })
            }
            OPERATOR => match wire.bytes()? {
                [1] => Item::Not,
                [2] => Item::And,
                [3] => Item::Or,
                [4] => Item::Phrase(u16::from_be_bytes(wire.bytes()?)),
                _ => return Err(wrong()),
            },
            _ => return Err(wrong()),
        });
    }
    wire.finish()?;
    items.reverse();
    Query::of_items(items).map(|q| query_bytes(&q)).ok_or_else(wrong)
}

fn send_query(bytes: &[u8]) -> Vec<u8> {
    let query = stored_query(bytes);
    let mut out = (query.items().len() as u32).to_be_bytes().to_vec();
    for item in query.items().iter().rev() {
        match item {
            Item::Word(word) => {
                out.extend([VALUE, word.weights, u8::from(word.is_prefix)]);
                out.extend(word.text.as_bytes());
                out.push(0);
            }
            Item::Not => out.extend([OPERATOR, 1]),
            Item::And => out.extend([OPERATOR, 2]),
            Item::Or => out.extend([OPERATOR, 3]),
            Item::Phrase(distance) => {
                out.extend([OPERATOR, 4]);
                out.extend(distance.to_be_bytes());
            }
        }
    }
    out
}
