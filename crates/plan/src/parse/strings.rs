//! The values of string constants.

use meridian_datum::{Result, SqlError, SqlState};

use super::lexer::Lexer;

/// How a string is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// `'...'`
    Plain,
    /// `E'...'`
    Escaped,
    /// `U&'...'`
    Unicode,
}

/// Reads the string that begins here; `prefix` bytes stand before its text.
pub(super) fn read(lexer: &mut Lexer<'_>, kind: Kind, prefix: usize) -> Result<String> {
    let start = lexer.at;
    lexer.at += prefix;
    let mut value: Vec<u8> = Vec::new();
    // Escapes can make bytes that are no text; all others come from one.
    let mut has_escapes = false;
    loop {
        let from = lexer.at;
        while lexer.at < lexer.bytes.len()
            && lexer.bytes[lexer.at] != b'\''
            && (kind != Kind::Escaped || lexer.bytes[lexer.at] != b'\\')
        {
            lexer.at += 1;
        }
        value.extend_from_slice(&lexer.bytes[from..lexer.at]);
        if lexer.at >= lexer.bytes.len() {
            return Err(lexer.error("unterminated quoted string", start));
        }
        if lexer.bytes[lexer.at] == b'\\' {
            has_escapes = true;
            escape(lexer, &mut value, start)?;
            continue;
        }
        lexer.at += 1;
        if lexer.peek(0) == b'\'' {
            value.push(b'\'');
            lexer.at += 1;
        } else if !lexer.continues() {
            break;
        }
    }
    if has_escapes && value.contains(&0) {
        return Err(invalid_bytes(&[0], lexer, start));
    }
    let text = String::from_utf8(value).map_err(|e| {
        let bad = &e.as_bytes()[e.utf8_error().valid_up_to()..];
        let length = e.utf8_error().error_len().unwrap_or(bad.len());
        invalid_bytes(&bad[..length], lexer, start)
    })?;
    if kind == Kind::Unicode { unicode(lexer, &text, start) } else { Ok(text) }
}

/// One escape of `E'...'`.
fn escape(lexer: &mut Lexer<'_>, value: &mut Vec<u8>, start: usize) -> Result<()> {
    let Some(&b) = lexer.bytes.get(lexer.at + 1) else {
        lexer.at = lexer.bytes.len();
        return Err(lexer.error("unterminated quoted string", start));
    };
    lexer.at += 2;
    let digits = |lexer: &mut Lexer<'_>, radix: u32, most: usize| {
        let mut number = 0u32;
        for _ in 0..most {
            let Some(digit) = char::from(lexer.peek(0)).to_digit(radix) else { break };
            number = number * radix + digit;
            lexer.at += 1;
        }
        number as u8
    };
    let byte = match b {
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b,
        b'0'..=b'7' => {
            lexer.at -= 1;
            digits(lexer, 8, 3)
        }
        b'x' if lexer.peek(0).is_ascii_hexdigit() => digits(lexer, 16, 2),
        b'u' | b'U' => {
            lexer.at -= 2;
            let escapes = |rest: &str| {
                let length = match rest.as_bytes().get(..2)? {
                    b"\\u" => 4,
                    b"\\U" => 8,
                    _ => return None,
                };
                Some((2, length))
            };
            let Some((c, used)) = character(&lexer.sql[lexer.at..], &escapes) else {
                let (from, end) = (lexer.at, lexer.at + if b == b'u' { 6 } else { 10 });
                if !lexer
                    .bytes
                    .get(from + 2..end)
                    .is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
                {
                    return Err(invalid_escape(lexer, "Unicode escapes must be \\uXXXX or \\UXXXXXXXX."));
                }
                lexer.at = end;
                let is_surrogate =
                    u32::from_str_radix(&lexer.sql[from + 2..end], 16).is_ok_and(|n| n >> 11 == 0x1b);
                let what = if is_surrogate {
                    "invalid Unicode surrogate pair"
                } else {
                    "invalid Unicode escape value"
                };
                return Err(lexer.error(what, from));
            };
            lexer.at += used;
            value.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            return Ok(());
        }
        other => other,
    };
    value.push(byte);
    Ok(())
}

/// The character that begins a text as an escape, and its bytes; a pair of surrogates is one character. `escape` tells how
/// many bytes introduce an escape, and how many digits follow.
fn character(text: &str, escape: &dyn Fn(&str) -> Option<(usize, usize)>) -> Option<(char, usize)> {
    let one = |text: &str| {
        let (prefix, length) = escape(text)?;
        let digits = text.get(prefix..prefix + length)?;
        let is_hex = digits.bytes().all(|b| b.is_ascii_hexdigit());
        Some((u32::from_str_radix(digits, 16).ok().filter(|_| is_hex)?, prefix + length))
    };
    let (first, used) = one(text)?;
    if !(0xd800..0xdc00).contains(&first) {
        return Some((char::from_u32(first).filter(|c| *c != '\0')?, used));
    }
    let (second, more) = one(&text[used..])?;
    let low = second.checked_sub(0xdc00).filter(|low| *low < 0x400)?;
    Some((char::from_u32(0x10000 + ((first - 0xd800) << 10) + low)?, used + more))
}

/// The value of a `U&` string or name whose text was read; takes the `UESCAPE` behind it.
pub(super) fn unicode(lexer: &mut Lexer<'_>, text: &str, start: usize) -> Result<String> {
    let mark = escape_character(lexer).unwrap_or('\\');
    let width = mark.len_utf8();
    let escapes = |rest: &str| {
        let behind = rest.strip_prefix(mark)?;
        Some(if behind.starts_with('+') { (width + 1, 6) } else { (width, 4) })
    };
    let mut value = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(mark) {
        value.push_str(&rest[..at]);
        rest = &rest[at..];
        if rest[width..].starts_with(mark) {
            value.push(mark);
            rest = &rest[2 * width..];
            continue;
        }
        let Some((c, used)) = character(rest, &escapes) else {
            let at = lexer.sql[..start].chars().count() as u32 + 1;
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "invalid Unicode escape")
                .with_hint("Unicode escapes must be \\XXXX or \\+XXXXXX.")
                .with_position(at));
        };
        value.push(c);
        rest = &rest[used..];
    }
    value.push_str(rest);
    Ok(value)
}

/// `UESCAPE 'c'`
fn escape_character(lexer: &mut Lexer<'_>) -> Option<char> {
    let rest = &lexer.sql[lexer.at..];
    let word = rest.trim_start();
    let behind =
        word.get(..7).filter(|w| w.eq_ignore_ascii_case("uescape")).map(|_| word[7..].trim_start())?;
    let mut chars = behind.chars();
    let (Some('\''), Some(mark), Some('\'')) = (chars.next(), chars.next(), chars.next()) else {
        return None;
    };
    if mark.is_ascii_hexdigit() || matches!(mark, '+' | '\'' | '"' | ' ' | '\t' | '\n' | '\r') {
        return None;
    }
    lexer.at = lexer.sql.len() - chars.as_str().len();
    Some(mark)
}

fn invalid_escape(lexer: &Lexer<'_>, hint: &'static str) -> SqlError {
    let at = lexer.sql[..lexer.at].chars().count() as u32 + 1;
    SqlError::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid Unicode escape")
        .with_hint(hint)
        .with_position(at)
}

fn invalid_bytes(bytes: &[u8], lexer: &Lexer<'_>, start: usize) -> SqlError {
    let shown: Vec<String> = bytes.iter().map(|b| format!("0x{b:02x}")).collect();
    let message = format!("invalid byte sequence for encoding \"UTF8\": {}", shown.join(" "));
    let at = lexer.sql[..start].chars().count() as u32 + 1;
    SqlError::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message).with_position(at)
}
