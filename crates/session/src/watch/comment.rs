//! The comment in which drivers pass a trace's context: `/*action='list',traceparent='00-...-01'*/`, before or behind a statement.

use std::borrow::Cow;

use meridian_trace::Context;

/// The text without its comment, and the context if the client records the trace.
///
/// Each trace has another comment, so that the text with it would never find its plan in the cache. A comment in front
/// becomes blanks, which keeps the positions of errors.
pub(super) fn split(sql: &str) -> (Cow<'_, str>, Option<Context>) {
    let end = sql.trim_end_matches(|c: char| c == ';' || c.is_whitespace());
    if let Some((text, comment)) = end.strip_suffix("*/").and_then(|rest| rest.rsplit_once("/*"))
        // Otherwise its beginning may lie in a string or in another comment.
        && !["--", "\n", "\r", "*/"].iter().any(|mark| comment.contains(mark))
        && let Some(context) = context_in(comment)
    {
        return (text.trim_end().into(), context);
    }
    if let Some((comment, text)) = sql.trim_start().strip_prefix("/*").and_then(|rest| rest.split_once("*/"))
        && !comment.contains("/*")
        && let Some(context) = context_in(comment)
    {
        let blanks = sql[..sql.len() - text.len()].chars().count();
        return ((" ".repeat(blanks) + text).into(), context);
    }
    (sql.into(), None)
}

fn context_in(comment: &str) -> Option<Option<Context>> {
    let value = comment.split(',').find_map(|pair| pair.trim().strip_prefix("traceparent="))?;
    Context::parse(value.trim_matches('\''))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAIR: &str = "traceparent='00-000000000000000000000000000000a1-00000000000000b2-01'";

    #[test]
    fn a_comment_at_either_end_is_taken_off() {
        let context = Some(Context { trace: 0xa1, span: 0xb2 });
        assert_eq!(split(&format!("select 1 /*a='b',{PAIR}*/;\n")), ("select 1".into(), context));
        assert_eq!(split(&format!("select 1 /*{}*/", PAIR.replace("-01", "-00"))), ("select 1".into(), None));
        let leading = format!("/* é='ü', {PAIR} */ select 1");
        let (text, found) = split(&leading);
        assert_eq!(
            (text.trim_start(), text.chars().count(), found),
            ("select 1", leading.chars().count(), context)
        );
    }

    #[test]
    fn what_only_looks_like_one_stays() {
        for sql in [
            format!("select $$/*{PAIR}*/$$"),
            format!("select $$/*{PAIR}, $$ -- */"),
            format!("select 1 -- /*{PAIR},\n 2 -- */"),
            format!("/* /*{PAIR}*/ */ select 1"),
            "select 1 /*traceparent='none'*/".to_owned(),
            "/*/".to_owned(),
        ] {
            assert_eq!(split(&sql), (sql.as_str().into(), None));
        }
    }
}
