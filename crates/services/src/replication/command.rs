//! The commands of replication connections. Whatever does not begin like one of them is SQL.

use meridian_datum::{Result, SqlError, SqlState};
use meridian_stream::Lsn;

/// A command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    IdentifySystem,
    ReadSlot(String),
    CreateSlot { name: String, plugin: String, is_temporary: bool, snapshot: Snapshot },
    DropSlot { name: String, waits: bool },
    Start { slot: String, from: Lsn, options: Vec<(String, String)> },
}

/// What becomes of the moment at which a slot begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Snapshot {
    /// Other sessions may read it.
    #[default]
    Export,
    /// The transaction that makes the slot reads it.
    Use,
    Nothing,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Token {
    /// As written, and whether it was quoted.
    Word(String, bool),
    Text(String),
    Sign(char),
}

fn syntax(near: Option<&Token>) -> SqlError {
    let message = match near {
        Some(Token::Word(text, _) | Token::Text(text)) => format!("syntax error at or near \"{text}\""),
        Some(Token::Sign(sign)) => format!("syntax error at or near \"{sign}\""),
        None => "syntax error at end of input".to_owned(),
    };
    SqlError::new(SqlState::SYNTAX_ERROR, message)
}

/// Takes a text apart. Words may have a slash, as places in a stream have.
fn tokens(text: &str) -> Result<Vec<Token>> {
    let mut tokens = Vec::new();
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            c if c.is_whitespace() => {}
            '\'' | '"' => {
                let mut quoted = String::new();
                loop {
                    match rest.next() {
                        Some(d) if d == c && rest.peek() == Some(&c) => {
                            rest.next();
                            quoted.push(c);
                        }
                        Some(d) if d == c => break,
                        Some(d) => quoted.push(d),
                        None => {
                            let what = if c == '"' { "quoted identifier" } else { "quoted string" };
                            return Err(SqlError::new(
                                SqlState::SYNTAX_ERROR,
                                format!("unterminated {what}"),
                            ));
                        }
                    }
                }
                tokens.push(if c == '"' { Token::Word(quoted, true) } else { Token::Text(quoted) });
            }
            c if c.is_alphanumeric() || c == '_' => {
                let mut word = String::from(c);
                while let Some(d) = rest.next_if(|d| d.is_alphanumeric() || matches!(d, '_' | '$' | '/')) {
                    word.push(d);
                }
                tokens.push(Token::Word(word, false));
            }
            sign => tokens.push(Token::Sign(sign)),
        }
    }
    if tokens.last() == Some(&Token::Sign(';')) {
        tokens.pop();
    }
    Ok(tokens)
}

struct Cursor {
    tokens: Vec<Token>,
    at: usize,
}

impl Cursor {
    fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.at)
    }

    /// Passes a keyword over if it comes next.
    fn word(&mut self, word: &str) -> bool {
        let is_next = matches!(self.peek(), Some(Token::Word(w, false)) if w.eq_ignore_ascii_case(word));
        self.at += usize::from(is_next);
        is_next
    }

    fn sign(&mut self, sign: char) -> bool {
        let is_next = self.peek() == Some(&Token::Sign(sign));
        self.at += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, is_there: bool) -> Result<()> {
        if is_there { Ok(()) } else { Err(syntax(self.peek())) }
    }

    fn name(&mut self) -> Result<String> {
        let name = match self.peek() {
            Some(Token::Word(name, true)) => name.clone(),
            Some(Token::Word(name, false)) => name.to_lowercase(),
            other => return Err(syntax(other)),
        };
        self.at += 1;
        Ok(name)
    }

    /// The value of an option; without one it is on.
    fn value(&mut self) -> String {
        let value = match self.peek() {
            Some(Token::Word(value, _) | Token::Text(value)) => value.clone(),
            _ => return "true".to_owned(),
        };
        self.at += 1;
        value
    }

    /// `(name value, ...)`
    fn options(&mut self) -> Result<Vec<(String, String)>> {
        let mut options = Vec::new();
        if !self.sign('(') {
            return Ok(options);
        }
        loop {
            let name = self.name()?;
            options.push((name, self.value()));
            if !self.sign(',') {
                break;
            }
        }
        let is_closed = self.sign(')');
        self.expect(is_closed)?;
        Ok(options)
    }

    fn end(&self) -> Result<()> {
        if self.at == self.tokens.len() { Ok(()) } else { Err(syntax(self.peek())) }
    }
}

fn physical() -> SqlError {
    SqlError::unsupported("physical replication")
        .with_hint("Nodes replicate by themselves. Slots are LOGICAL, and BACKUP makes backups.")
}

/// Reads an option that is on or off.
pub fn is_on(name: &str, value: &str) -> Result<bool> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "on" | "yes" | "1" => Ok(true),
        "false" | "off" | "no" | "0" => Ok(false),
        _ => {
            let message = format!("{name} requires a Boolean value");
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message))
        }
    }
}

/// The command that a text is; `None` where it is SQL.
///
/// # Errors
/// 42601, and 0A000 for what is there for physical replication alone.
pub fn parse(text: &str) -> Result<Option<Command>> {
    const FIRST: [&str; 7] = [
        "IDENTIFY_SYSTEM",
        "READ_REPLICATION_SLOT",
        "CREATE_REPLICATION_SLOT",
        "DROP_REPLICATION_SLOT",
        "START_REPLICATION",
        "TIMELINE_HISTORY",
        "BASE_BACKUP",
    ];
    let first = text.trim_start();
    let first = &first[..first.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(first.len())];
    let Some(first) = FIRST.into_iter().find(|word| word.eq_ignore_ascii_case(first)) else {
        return Ok(None);
    };
    let mut cursor = Cursor { tokens: tokens(text)?, at: 1 };
    let command = match first {
        "IDENTIFY_SYSTEM" => Command::IdentifySystem,
        "READ_REPLICATION_SLOT" => Command::ReadSlot(cursor.name()?),
        "CREATE_REPLICATION_SLOT" => create_slot(&mut cursor)?,
        "DROP_REPLICATION_SLOT" => {
            let name = cursor.name()?;
            Command::DropSlot { name, waits: cursor.word("WAIT") }
        }
        "START_REPLICATION" => start(&mut cursor)?,
        _ => return Err(physical()),
    };
    cursor.end()?;
    Ok(Some(command))
}

fn create_slot(cursor: &mut Cursor) -> Result<Command> {
    let name = cursor.name()?;
    let is_temporary = cursor.word("TEMPORARY");
    if cursor.word("PHYSICAL") {
        return Err(physical());
    }
    let is_logical = cursor.word("LOGICAL");
    cursor.expect(is_logical)?;
    let plugin = cursor.name()?;
    let mut snapshot = Snapshot::default();
    for (option, value) in cursor.options()? {
        match option.as_str() {
            "snapshot" => {
                snapshot = match value.to_ascii_lowercase().as_str() {
                    "export" => Snapshot::Export,
                    "use" => Snapshot::Use,
                    "nothing" => Snapshot::Nothing,
                    _ => {
                        let message = format!(
                            "unrecognized value for CREATE_REPLICATION_SLOT option \"snapshot\": \"{value}\""
                        );
                        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
                    }
                }
            }
            "two_phase" if !is_on("two_phase", &value)? => {}
            "two_phase" => return Err(two_phase()),
            "failover" if !is_on("failover", &value)? => {}
            "failover" => return Err(SqlError::unsupported("a replication slot with failover")),
            _ => {
                let message = format!("unrecognized option: {option}");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        }
    }
    // The words of servers before 15.
    loop {
        if cursor.word("EXPORT_SNAPSHOT") {
            snapshot = Snapshot::Export;
        } else if cursor.word("NOEXPORT_SNAPSHOT") {
            snapshot = Snapshot::Nothing;
        } else if cursor.word("USE_SNAPSHOT") {
            snapshot = Snapshot::Use;
        } else if cursor.word("TWO_PHASE") {
            return Err(two_phase());
        } else {
            return Ok(Command::CreateSlot { name, plugin, is_temporary, snapshot });
        }
    }
}

pub fn two_phase() -> SqlError {
    SqlError::unsupported("decoding of prepared transactions")
}

fn start(cursor: &mut Cursor) -> Result<Command> {
    if !cursor.word("SLOT") {
        return Err(physical());
    }
    let slot = cursor.name()?;
    if !cursor.word("LOGICAL") {
        return Err(physical());
    }
    let from = match cursor.peek() {
        Some(Token::Word(place, false)) => place.parse().map_err(|_| syntax(cursor.peek()))?,
        other => return Err(syntax(other)),
    };
    cursor.at += 1;
    Ok(Command::Start { slot, from, options: cursor.options()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_those_that_subscribers_send() {
        let slot = |snapshot| Command::CreateSlot {
            name: "Sub".into(),
            plugin: "pgoutput".into(),
            is_temporary: false,
            snapshot,
        };
        let cases = [
            ("IDENTIFY_SYSTEM", Command::IdentifySystem),
            (
                "CREATE_REPLICATION_SLOT \"Sub\" LOGICAL pgoutput (SNAPSHOT 'nothing')",
                slot(Snapshot::Nothing),
            ),
            ("CREATE_REPLICATION_SLOT \"Sub\" LOGICAL pgoutput USE_SNAPSHOT", slot(Snapshot::Use)),
            ("create_replication_slot \"Sub\" logical PgOutput", slot(Snapshot::Export)),
            ("DROP_REPLICATION_SLOT s WAIT;", Command::DropSlot { name: "s".into(), waits: true }),
            (
                "START_REPLICATION SLOT s LOGICAL 16/B374D848 (proto_version '1', publication_names '\"a\",b''', x)",
                Command::Start {
                    slot: "s".into(),
                    from: Lsn(0x16_b374_d848),
                    options: vec![
                        ("proto_version".into(), "1".into()),
                        ("publication_names".into(), "\"a\",b'".into()),
                        ("x".into(), "true".into()),
                    ],
                },
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(parse(text), Ok(Some(expected)), "{text}");
        }
        for sql in ["SELECT 1", "", "IDENTIFY_SYSTEMS", "-- x\nSELECT 1", "\"IDENTIFY_SYSTEM\""] {
            assert_eq!(parse(sql), Ok(None), "{sql}");
        }
    }

    #[test]
    fn what_is_wrong_is_told() {
        let state = |text| parse(text).unwrap_err().state;
        for text in [
            "START_REPLICATION SLOT s LOGICAL x",
            "IDENTIFY_SYSTEM 1",
            "CREATE_REPLICATION_SLOT s",
            "CREATE_REPLICATION_SLOT \"s",
            "START_REPLICATION SLOT s LOGICAL 0/0 (a 'b'",
        ] {
            assert_eq!(state(text), SqlState::SYNTAX_ERROR, "{text}");
        }
        for text in [
            "BASE_BACKUP",
            "START_REPLICATION 0/0 TIMELINE 1",
            "CREATE_REPLICATION_SLOT s PHYSICAL",
            "CREATE_REPLICATION_SLOT s LOGICAL p (TWO_PHASE)",
        ] {
            assert_eq!(state(text), SqlState::FEATURE_NOT_SUPPORTED, "{text}");
        }
    }
}
