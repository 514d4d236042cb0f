//! Marker names that rewrites leave in sqlparser's tree, and the functions that recognise them.
//!
//! A marker begins with a zero byte. SQL text from a client cannot contain one, so a marker never equals a user's name.

use sqlparser::ast::{self, Expr, Ident};

/// The only item of an empty select list.
pub(super) const EMPTY_LIST: &str = "\0";

/// The only column of MERGE's `INSERT DEFAULT VALUES`.
pub(super) const DEFAULTS: &str = "\0";

/// The left side of the comparison that replaces `CURRENT OF cursor`.
pub(super) const CURRENT_OF: &str = "\0current of";

/// The function that replaces `ROWS FROM`.
pub(super) const ROWS_FROM: &str = "\0rows from";

/// Stands for the columns of a query with SEARCH or CYCLE, until the binder knows their names.
pub(crate) const OWN_COLUMNS: &str = "\0columns";

/// The first key of `GROUP BY DISTINCT`.
pub(super) const DISTINCT_SETS: &str = "\0distinct";

/// The words ROLLUP and CUBE within GROUPING SETS, which the dialect reads.
pub(in crate::parse) const ROLLUP: &str = "\0rollup";
pub(in crate::parse) const CUBE: &str = "\0cube";

/// The prefix of the alias in `USING (a) AS alias`.
pub(super) const JOIN_ALIAS: &str = "\0as ";

/// The column name that replaces the star of `t.*`. Stored views contain it, so it must not change.
pub(super) const WHOLE_ROW: &str = "\0row *";

/// The prefix of an index into one of the lists of [`super::ExtraClauses`].
pub(super) const CONFLICT_TARGET: &str = "\0target";
pub(super) const COLUMN_PART: &str = "\0part";

/// Follows the name of a column in a definition list, before each part of the name of its collation.
pub(super) const COLLATED: &str = "\0collate ";

/// The name of a column in a definition list, and the parts of the name in its COLLATE clause.
pub(crate) fn defined_column(name: &Ident) -> (Ident, Vec<String>) {
    let mut parts = name.value.split(COLLATED).map(str::to_owned);
    (Ident { value: parts.next().unwrap_or_default(), ..name.clone() }, parts.collect())
}

/// The last part of the name after OF, for the word KEY of `FOR KEY SHARE` and `FOR NO KEY UPDATE`.
pub(super) const KEY_LOCK: &str = "\0key";

/// `true` if the name marks a locking clause as the weaker one of its kind.
pub(crate) fn is_key_lock(name: &str) -> bool {
    name == KEY_LOCK
}

/// `true` if the item stands for an empty select list.
pub(crate) fn is_empty_list(item: &ast::SelectItem) -> bool {
    matches!(item, ast::SelectItem::UnnamedExpr(ast::Expr::Identifier(i)) if i.value == EMPTY_LIST)
}

/// `true` for `INSERT DEFAULT VALUES` in MERGE.
pub(crate) fn inserts_defaults(insert: &ast::MergeInsertExpr) -> bool {
    let name = |name: &ast::ObjectName| name.0.first().and_then(|p| p.as_ident()).map(|i| i.value.clone());
    matches!(insert.columns.as_slice(), [only] if name(only).as_deref() == Some(DEFAULTS))
}

/// The cursor, if the condition is `CURRENT OF cursor`.
pub(crate) fn current_of(condition: &Expr) -> Option<&Ident> {
    let Expr::BinaryOp { left, right, .. } = condition else { return None };
    match (&**left, &**right) {
        (Expr::Identifier(marker), Expr::Identifier(cursor)) if marker.value == CURRENT_OF => Some(cursor),
        _ => None,
    }
}

/// `true` if a table function of this name is `ROWS FROM`. Its arguments are the listed calls.
pub(crate) fn is_rows_from(function: &str) -> bool {
    function == ROWS_FROM
}

/// The alias of `USING (...) AS alias`, if this last name of the list holds one.
pub(crate) fn join_alias(column: &str) -> Option<&str> {
    column.strip_prefix(JOIN_ALIAS)
}

/// `true` if the column name is the star of `t.*` used as a value.
pub(crate) fn is_whole_row(column: &str) -> bool {
    column == WHOLE_ROW
}

/// The identifier that [`is_whole_row`] recognises. It prints in the form that stored SQL text uses.
pub(crate) fn whole_row() -> Ident {
    Ident::with_quote('"', WHOLE_ROW)
}

/// Whether GROUP BY says DISTINCT, and its real keys.
pub(crate) fn grouping_keys(keys: &[Expr]) -> (bool, &[Expr]) {
    match keys {
        [Expr::Identifier(first), rest @ ..] if first.value == DISTINCT_SETS => (true, rest),
        _ => (false, keys),
    }
}
