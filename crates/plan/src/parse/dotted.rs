//! Names of routines as one text, `schema.name`. A part that has a dot or a quote in it stands in quotes.

pub(crate) fn join(parts: &[String]) -> String {
    let part = |part: &String| {
        if part.contains(['.', '"']) { meridian_catalog::quote_ident(part) } else { part.clone() }
    };
    parts.iter().map(part).collect::<Vec<_>>().join(".")
}

/// The inverse of [`join`]: the schema, if there is one, and the name.
pub(crate) fn split(text: &str) -> (Option<String>, String) {
    let plain = |part: &str| match part.strip_prefix('"').and_then(|part| part.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => part.to_owned(),
    };
    let mut is_quoted = false;
    let is_separator = |c: char| {
        is_quoted ^= c == '"';
        c == '.' && !is_quoted
    };
    match text.split_once(is_separator) {
        Some((schema, name)) => (Some(plain(schema)), plain(name)),
        None => (None, plain(text)),
    }
}
