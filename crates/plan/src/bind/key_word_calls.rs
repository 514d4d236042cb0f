//! Key words that are parsed as calls, such as COALESCE. Only in quotes or behind a schema do they name a user's function.

use sqlparser::ast::ObjectName;

use super::expr::is_value_keyword;
use super::name_of;

/// `true` for such a word unless PostgreSQL also has a function of its name.
pub(super) fn is_only_syntax(name: &str) -> bool {
    let is_function = matches!(name, "current_user" | "session_user" | "current_schema");
    is_value_keyword(name) && !is_function || conditional_word(name).is_some()
}

/// `true` if the name of a call is written as a key word. No user's function may then stand in for it.
pub(super) fn is_key_word(name: &ObjectName) -> bool {
    let [only] = name.0.as_slice() else { return false };
    only.as_ident().filter(|word| word.quote_style.is_none()).map(name_of).is_some_and(|word| {
        is_only_syntax(&word)
            || matches!(
                word.as_str(),
                "current_user" | "session_user" | "array" | "row" | "trim" | "xmlconcat"
            )
    })
}

/// The printed form of the key words that take a list of values.
pub(super) fn conditional_word(name: &str) -> Option<&'static str> {
    match name {
        "coalesce" => Some("COALESCE"),
        "greatest" => Some("GREATEST"),
        "least" => Some("LEAST"),
        "nullif" => Some("NULLIF"),
        "grouping" => Some("GROUPING"),
        _ => None,
    }
}
