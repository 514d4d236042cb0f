//! The `options` of a start-up packet.

use meridian_datum::{SqlError, SqlState};

/// `-c name=value --name=value`, as libpq's `options` has them; a backslash quotes a blank.
pub(super) fn parse(options: &str) -> Result<Vec<(String, String)>, SqlError> {
    let mut words: Vec<String> = vec![String::new()];
    let mut chars = options.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => words.last_mut().expect("never empty").extend(chars.next()),
            c if c.is_whitespace() => words.push(String::new()),
            c => words.last_mut().expect("never empty").push(c),
        }
    }
    let mut out = Vec::new();
    let mut words = words.into_iter().filter(|w| !w.is_empty());
    while let Some(word) = words.next() {
        let assignment = if word == "-c" {
            words.next().unwrap_or_default()
        } else if let Some(rest) = word.strip_prefix("--").or_else(|| word.strip_prefix("-c")) {
            rest.to_owned()
        } else if word.starts_with('-') {
            return Err(SqlError::unsupported(format_args!("the server option {word}"))
                .with_hint("Use -c name=value."));
        } else {
            let message = format!("invalid command-line argument for server process: {word}");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        };
        let Some((name, value)) = assignment.split_once('=') else {
            let switch = if word.starts_with("--") { "--" } else { "-c " };
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("{switch}{assignment} requires a value"),
            ));
        };
        out.push((name.replace('-', "_"), value.to_owned()));
    }
    Ok(out)
}
