//! The plugin `wal2json`, as of its release 2.5. Format 1 has one object for each transaction, and format 2 one for
//! each change.
//!
//! The bytes are the plugin's own, except where those are no valid JSON.

mod format_1;
mod format_2;
mod options;

use std::collections::HashSet;

use meridian_datum::{Datum, EvalContext, Result};

use self::options::{Action, Options};
use crate::messages::{Relation, RelationColumn, ReplicaIdentity};
use crate::plugin::{Event, Literal, Plugin, Position, Sink, text_of};

/// The plugin with its options.
#[derive(Debug)]
pub struct Wal2Json {
    options: Options,
    context: EvalContext,
    /// Format 1: the unsent text of the open transaction, and whether that transaction has a change yet.
    held: String,
    has_changes: bool,
    /// The tables whose lack of a replica identity has been reported.
    warned: HashSet<u32>,
}

/// A row's change that passes the filters.
#[derive(Clone, Copy)]
struct Change<'a> {
    action: Action,
    relation: &'a Relation,
    old: Option<&'a [Datum]>,
    new: Option<&'a [Datum]>,
}

impl Wal2Json {
    /// Values are written in the formats of `context`.
    ///
    /// # Errors
    /// The plugin's for an option that is unknown or unreadable, and 0A000 for `filter-origins`.
    pub fn new(options: &[(String, String)], context: EvalContext) -> Result<Self> {
        let options = Options::of(options)?;
        Ok(Wal2Json { options, context, held: String::new(), has_changes: false, warned: HashSet::new() })
    }

    /// `None` for a change that is filtered out, or whose row a subscriber could not find.
    fn change<'a>(
        &mut self,
        relation: &'a Relation,
        (old, new): (Option<&'a [Datum]>, Option<&'a [Datum]>),
        sink: &mut Sink,
    ) -> Option<Change<'a>> {
        let action = match (old, new) {
            (None, _) => Action::Insert,
            (Some(_), Some(_)) => Action::Update,
            (Some(_), None) => Action::Delete,
        };
        if !self.options.sends(action, relation) {
            return None;
        }
        if old.is_none()
            || relation.identity == ReplicaIdentity::Full
            || relation.columns.iter().any(|c| c.is_key)
        {
            return Some(Change { action, relation, old, new });
        }
        if self.warned.insert(relation.oid) {
            let (schema, name, verb) = (&relation.schema, &relation.name, action.name().to_ascii_uppercase());
            sink.warnings.push(match self.options.is_format_2 {
                true => format!("no tuple identifier for {verb} in table \"{schema}\".\"{name}\""),
                false => format!("table \"{name}\" without primary key or replica identity is nothing"),
            });
        }
        None
    }

    /// A value as JSON, as one of the type `type_oid` is written.
    fn value(&self, column: &RelationColumn, type_oid: u32, value: &Datum) -> String {
        if value.is_null() {
            return NULL.to_owned();
        }
        let text = text_of(&self.context, column, value);
        match Literal::of(type_oid) {
            Literal::Number if matches!(&*text, "NaN" | "Infinity" | "-Infinity") => NULL.to_owned(),
            Literal::Number => text,
            Literal::Boolean => (text == "t").to_string(),
            Literal::Bytes => string(text.strip_prefix("\\x").unwrap_or(&text)),
            Literal::Bits | Literal::Other => string(&text),
        }
    }

    /// The members that name a table.
    fn table(&self, relation: &Relation, members: &mut Members) {
        members.extend(self.options.schemas.then(|| ("schema", string(&relation.schema))));
        members.push(("table", string(&relation.name)));
    }
}

impl Plugin for Wal2Json {
    fn encode(&mut self, event: Event<'_>, position: Position, sink: &mut Sink) {
        match event {
            Event::Message { prefix, .. } if !self.options.sends_message(prefix) => {}
            _ if self.options.is_format_2 => self.encode_2(event, position, sink),
            _ => self.encode_1(event, position, sink),
        }
    }

    fn is_textual(&self) -> bool {
        true
    }

    fn held_bytes(&self) -> usize {
        self.held.len()
    }
}

const NULL: &str = "null";

/// The names of an object's members, with their values as JSON.
type Members = Vec<(&'static str, String)>;

fn string(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            ..' ' => out.extend(["\\u", &format!("{:04x}", u32::from(c))]),
            _ => out.push(c),
        }
    }
    out.push('"');
    out
}

/// The name of a type. One that SQL quotes as a whole is not quoted twice.
fn type_string(name: &str) -> String {
    let inner = name.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
    string(inner.filter(|inner| !inner.contains('"')).unwrap_or(name))
}

/// The members of a message. Its content ends at a zero byte.
fn message(is_transactional: bool, prefix: &str, content: &[u8]) -> Members {
    let content = String::from_utf8_lossy(content.split(|byte| *byte == 0).next().unwrap_or_default());
    vec![
        ("transactional", is_transactional.to_string()),
        ("prefix", string(prefix)),
        ("content", string(&content)),
    ]
}
