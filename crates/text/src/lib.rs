//! Full-text search as PostgreSQL has it, without SQL.
//!
//! ```text
//!   text --parser--> tokens --dictionary--> lexemes --> Document   'cat':3 'fat':2
//!   text --query reader, parser, dictionary-----------> Query      'fat' <-> 'cat'
//! ```
//!
//! A [`Document`] lists lexemes with their positions, a [`Query`] combines lexemes by operators. [`Query::matches`] tells whether a
//! document satisfies a query, `rank` how well, and `headline` shows where in the text.
//!
//! The crate knows nothing of SQL's values, settings and catalogs. [`Config`] names a language; there is one for each stemmer.

pub mod characters;
mod config;
mod cover;
mod document;
mod document_text;
mod edition;
mod error;
mod evaluate;
mod headline;
mod make;
mod parser;
mod query;
mod query_stored;
mod query_text;
mod rank;
mod rewrite;
mod stem;
#[cfg(test)]
mod tests;

pub use config::{Config, Lexized, Lexizer, configs};
pub use cover::rank_by_cover;
pub use document::{Document, Entry, POSITION_MAX, Position, Positions, Weight};
pub use edition::Edition;
pub use error::{Error, ErrorKind, Result};
pub use evaluate::{Found, Ternary};
pub use headline::{HeadlineOptions, HeadlineRules, headline};
pub use make::{Collector, Joined, plain_query, query, web_query};
pub use parser::{Kind, Token, tokens};
pub use query::{Item, Query, Word};
pub use query_stored::checksum;
pub use rank::{Weights, rank};
