//! The parsed body of a routine, which is kept with its descriptor.

use std::sync::{Arc, Weak};

use meridian_catalog::{CatalogSnapshot, Language, RoutineDesc, Symbol};
use meridian_datum::{Result, SqlError};
use meridian_plan::routine::syntax::{Block, Kept, Sql};
use meridian_plan::routine::{BodyRules, parse_body};
use parking_lot::Mutex;

use crate::context::Statement;

/// A body, whose texts hold their plans.
pub(super) struct Body {
    pub(super) code: Code,
    pub(super) coercions: Kept,
    /// It may name `$0`.
    pub(super) names_result: bool,
    /// It may name `TG_OP` or another such variable.
    pub(super) names_trigger: bool,
    /// It names the hidden region column, so NEW and OLD have that field.
    pub(super) names_region: bool,
    /// It may name a system column of NEW or OLD.
    pub(super) names_system_column: bool,
    /// See [`shows_row_type`].
    pub(super) shows_row_type: bool,
    /// Its meaning may depend on `standard_conforming_strings`.
    has_backslash: bool,
    /// The catalog of the first plans. These are never evicted, so the body is replaced when the catalog is gone.
    catalog: Weak<CatalogSnapshot>,
}

pub(super) enum Code {
    Sql(Vec<Sql>),
    Block(Block),
    /// A function of a library, and the plans of the queries that it is given.
    Library(Symbol, Kept),
}

impl Body {
    pub(super) fn of(desc: &RoutineDesc, stmt: &Statement) -> Result<Arc<Body>> {
        // One for standard strings, and one for `standard_conforming_strings = off`.
        let make = || Ok::<_, SqlError>(Arc::new([Mutex::new(None::<Arc<Body>>), Mutex::new(None)]));
        let both = desc.memo.get_or_make(make)?;
        let standard = both[0].lock().clone().filter(|body| body.catalog.strong_count() > 0);
        if let Some(body) = standard.filter(|body| !body.has_backslash) {
            return Ok(body);
        }
        let rules = stmt.session.profile().body_rules;
        let kept = &both[usize::from(rules.may_change(&desc.body))];
        let known = kept.lock().clone().filter(|body| body.catalog.strong_count() > 0);
        let body = known.map_or_else(|| Body::parse(desc, rules, &stmt.catalog), Ok)?;
        *kept.lock() = Some(body.clone());
        Ok(body)
    }

    fn parse(desc: &RoutineDesc, rules: BodyRules, catalog: &Arc<CatalogSnapshot>) -> Result<Arc<Body>> {
        let source = rules.code(desc)?;
        let code = match desc.language {
            Language::PlPgSql => Code::Block(parse_body(&source)?),
            Language::C => {
                let (symbol, _) =
                    desc.symbol().ok_or_else(|| SqlError::internal("a function's symbol is unknown"))?;
                Code::Library(symbol, Kept::default())
            }
            Language::Sql => {
                let statements = meridian_plan::parse(&source).map_err(SqlError::without_position)?;
                Code::Sql(
                    statements
                        .iter()
                        .map(|s| Ok(Sql { text: s.text_in_body()?, line: 0, kept: Kept::default() }))
                        .collect::<Result<_>>()?,
                )
            }
        };
        let text = desc.body.to_ascii_lowercase();
        // Unicode escapes can spell any name.
        let names_trigger = text.contains("tg_") || text.contains("u&");
        let names_region = text.contains(meridian_catalog::ROW_REGION);
        let names_field = |name: &str| {
            text.split('.').skip(1).any(|rest| rest.trim_start().trim_start_matches('"').starts_with(name))
        };
        Ok(Arc::new(Body {
            code,
            coercions: Kept::default(),
            names_result: text.contains("$0"),
            names_trigger,
            names_region,
            names_system_column: names_field("ctid") || names_field("tableoid"),
            shows_row_type: shows_row_type(&text),
            has_backslash: text.contains('\\'),
            catalog: Arc::downgrade(catalog),
        }))
    }
}

/// `true` if a body in lower case may depend on the type of NEW or OLD, and not only on their fields.
fn shows_row_type(text: &str) -> bool {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices("new").chain(text.match_indices("old")).any(|(at, name)| {
        let (before, after) = (&text[..at], &text[at + name.len()..]);
        if before.ends_with(is_word) || after.starts_with(is_word) {
            return false;
        }
        let (before, after) = (before.trim_end().trim_end_matches('('), after.trim_start());
        let is_field = after.strip_prefix('.').is_some_and(|rest| !rest.trim_start().starts_with('*'));
        let taker = before.rsplit(|c: char| !is_word(c)).next();
        let takes_any_row = after.starts_with([';', ')'])
            && matches!(taker, Some("return" | "to_json" | "to_jsonb" | "row_to_json" | "hstore"));
        !is_field && !takes_any_row
    })
}
