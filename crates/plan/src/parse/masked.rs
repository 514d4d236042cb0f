//! Statements without what people have put into them, for places where no password may stand.

use std::borrow::Cow;

use sqlparser::tokenizer::Token;

use super::lexer;

/// Bytes of a text that is read for this.
const READ_BYTES_MAX: usize = 1 << 20;

/// Parts of the words that stand beside passwords and keys. `crypt` is also in `encrypt` and `pgp_sym_decrypt`, and the
/// connection string of a subscription or of `dblink` can spell its password in many ways.
const NEAR_PASSWORDS: [&str; 8] =
    ["passw", "passphrase", "crypt", "hmac", "armor", "pgp_", "connection", "dblink"];

/// A text with `_` for each string and number, and without comments. `None` if it is not SQL, or very long.
pub fn masked(sql: &str) -> Option<String> {
    if sql.len() > READ_BYTES_MAX {
        return None;
    }
    let mut bytes = sql.char_indices().map(|(at, _)| at).chain([sql.len()]);
    let (mut at, mut position) = (0, 0);
    // Positions count characters, from 1, and only grow.
    let mut byte = |wanted: u64| {
        while position < wanted {
            at = bytes.next().unwrap_or(sql.len());
            position += 1;
        }
        at
    };
    let (mut out, mut last) = (String::with_capacity(sql.len()), 0);
    for token in lexer::tokens(sql).ok()? {
        let (start, end) = (byte(token.span.start.column), byte(token.span.end.column));
        if start > last && !out.is_empty() {
            out.push(' ');
        }
        last = end;
        match token.token {
            Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::SingleQuotedByteStringLiteral(_)
            | Token::NationalStringLiteral(_)
            | Token::HexStringLiteral(_) => out.push('_'),
            _ => out.push_str(&sql[start..end]),
        }
    }
    Some(out)
}

/// A statement as other sessions may see it: [`masked`] if it may hold a password, and as it is otherwise.
///
/// The text decides, not the parsed statement, because passwords also stand in statements that do not parse, in bodies
/// of DO blocks and in connection strings.
pub fn without_passwords(sql: &str) -> Cow<'_, str> {
    let lower = sql.to_ascii_lowercase();
    let has_word = NEAR_PASSWORDS.iter().any(|word| lower.contains(word));
    // A URL has credentials before an `@`, or among its parameters.
    let has_credentials = |after_scheme: &str| {
        after_scheme.chars().take_while(|c| !c.is_whitespace()).any(|c| matches!(c, '@' | '?'))
    };
    if !has_word && !sql.split("://").skip(1).any(has_credentials) {
        return Cow::Borrowed(sql);
    }
    masked(sql).map_or(Cow::Borrowed("<a statement that may hold a password>"), Cow::Owned)
}

#[cfg(test)]
mod tests {
    use super::{masked, without_passwords};

    #[test]
    fn only_statements_that_may_hold_a_password_are_masked() {
        let all = [
            ("select 'http://a/b', 1", "select 'http://a/b', 1"),
            ("create user ann PassWord 'x'", "create user ann PassWord _"),
            ("do $$ begin alter role ann password 'x'; end $$", "do _"),
            ("alter subscription s connection 'postgresql://ann:x@b/c'", "alter subscription s connection _"),
            ("select hash = CRYPT('x', hash) from login", "select hash = CRYPT(_, hash) from login"),
            ("select pgp_sym_decrypt(card, 'x')", "select pgp_sym_decrypt(card, _)"),
            ("select hmac(a, 'x', b)", "select hmac(a, _, b)"),
            ("insert into ring values (dearmor('x'))", "insert into ring values (dearmor(_))"),
            ("alter subscription s connection 'postgres://ann:x y@b'", "alter subscription s connection _"),
            ("select dblink_connect('postgres://ann:x y@b')", "select dblink_connect(_)"),
            ("backup into 's3://b/c?key=x'", "backup into _"),
            ("alter role ann password 'x", "<a statement that may hold a password>"),
        ];
        for (sql, right) in all {
            assert_eq!(without_passwords(sql), right);
        }
    }

    #[test]
    fn values_and_comments_are_left_out() {
        let all = [
            ("ALTER USER ann  PASSWORD 'x''y' -- 'z'", "ALTER USER ann PASSWORD _"),
            (
                "select E'\\'x', $$x$$, $a$x$a$, b'1', x'1f', U&'x', n'x', 1.5e3",
                "select _, _, _, _, _, _, _, _",
            ),
            ("select \"é'x'\", $1, a1 /* 'x' */ from t", "select \"é'x'\", $1, a1 from t"),
            ("select 'é', \"b\"", "select _, \"b\""),
            ("select 'x'\n  'y'", "select _"),
        ];
        for (sql, right) in all {
            assert_eq!(masked(sql).as_deref(), Some(right), "{sql}");
        }
        assert_eq!(masked("select 'x"), None);
    }
}
