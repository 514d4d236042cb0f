//! Clauses for which sqlparser's tree has no place.

use sqlparser::ast::{Expr, Ident};

use super::markers::{COLUMN_PART, CONFLICT_TARGET};
use super::{ConflictElements, Overriding};
use crate::parse::RegionName;
use crate::parse::as_of::{AsOfClause, AtClause, PastQuery};

/// The clauses that rewrites removed from one statement.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExtraClauses {
    /// The time that the whole statement reads.
    pub(crate) as_of: Option<AsOfClause>,
    /// The queries within it that read another time.
    pub(crate) past_queries: Vec<PastQuery>,
    pub(crate) at_timestamp: Option<AtClause>,
    /// The database in `SHOW REGIONS FROM DATABASE name`. The binder checks that it exists.
    pub(crate) shown_database: Option<RegionName>,
    pub(super) conflict_targets: Vec<ConflictElements>,
    pub(super) column_parts: Vec<Expr>,
    pub(super) only: Vec<u32>,
    pub(super) overriding: Vec<(u32, Overriding)>,
}

impl ExtraClauses {
    /// The target of `ON CONFLICT (expression, ...) [WHERE ...]`, if these columns stand for one.
    pub(crate) fn conflict_target(&self, columns: &[Ident]) -> Option<&ConflictElements> {
        let [marker] = columns else { return None };
        self.conflict_targets.get(index(marker, CONFLICT_TARGET)?)
    }

    /// The assignment target with subscripts, such as `a[1]`, if this column name stands for one.
    pub(crate) fn column_part(&self, column: &Ident) -> Option<&Expr> {
        self.column_parts.get(index(column, COLUMN_PART)?)
    }

    /// Notes each ONLY in a definition, whose queries are parsed apart from the statement but bound with it.
    pub(in crate::parse) fn note_only(&mut self, mut c: crate::parse::cursor::Cursor<'_>) {
        while !c.at_end() {
            if c.word("ONLY") {
                c.token(&sqlparser::tokenizer::Token::LParen);
                self.only.push(c.position());
            } else {
                c.at += 1;
            }
        }
    }

    /// `true` if ONLY precedes the table name at this position.
    pub(crate) fn is_only(&self, position: u32) -> bool {
        self.only.contains(&position)
    }

    /// The OVERRIDING clause of an INSERT. `position` is that of its table name, or in MERGE that of the word INSERT.
    pub(crate) fn overriding(&self, position: u32) -> Option<Overriding> {
        self.overriding.iter().find(|(at, _)| *at == position).map(|(_, kind)| *kind)
    }
}

fn index(marker: &Ident, prefix: &str) -> Option<usize> {
    marker.value.strip_prefix(prefix)?.parse().ok()
}
