//! The plugin `test_decoding`: one line of text for each change.

use meridian_datum::{Datum, EvalContext, Result};

use crate::messages::{Relation, ReplicaIdentity};
use crate::plugin::{
    Event, Literal, Plugin, Position, Sink, cells, flag, no_origins, text_of, time_of, unknown_option,
};

/// The plugin with its options.
#[derive(Debug)]
pub struct TestDecoding {
    context: EvalContext,
    has_xids: bool,
    has_timestamp: bool,
    is_binary: bool,
}

impl TestDecoding {
    /// Values are written in the formats of `context`.
    ///
    /// # Errors
    /// 22023 for an option that is unknown or unreadable, 0A000 for `only-local`.
    pub fn new(options: &[(String, String)], context: EvalContext) -> Result<Self> {
        let mut plugin = TestDecoding { context, has_xids: true, has_timestamp: false, is_binary: false };
        for (name, value) in options {
            match name.as_str() {
                "include-xids" => plugin.has_xids = flag(name, value)?,
                "include-timestamp" => plugin.has_timestamp = flag(name, value)?,
                "force-binary" => plugin.is_binary |= flag(name, value)?,
                "only-local" if flag(name, value)? => return Err(no_origins(name)),
                // The log has no empty transactions, no rewritten rows and nothing before its commit.
                "only-local" | "skip-empty-xacts" | "include-rewrites" | "stream-changes" => {
                    _ = flag(name, value)?
                }
                _ => return Err(unknown_option(name, value)),
            }
        }
        Ok(plugin)
    }

    /// A whole row, or the columns of its replica identity that are not NULL.
    fn tuple(&self, relation: &Relation, row: &[Datum], is_identity: bool) -> String {
        let mut out = String::new();
        for (column, details, value) in cells(relation, row) {
            if is_identity && (!column.is_key || value.is_null()) {
                continue;
            }
            let text = (!value.is_null()).then(|| text_of(&self.context, column, value));
            let literal = match (text, Literal::of(column.type_oid)) {
                (None, _) => "null".to_owned(),
                (Some(text), Literal::Number) => text,
                (Some(text), Literal::Boolean) => (text == "t").to_string(),
                (Some(text), Literal::Bits) => format!("B'{text}'"),
                (Some(text), Literal::Bytes | Literal::Other) => format!("'{}'", text.replace('\'', "''")),
            };
            out.extend([" ", &details.quoted_name, "[", &details.ty.bare, "]:", &literal]);
        }
        out
    }

    fn row(&self, relation: &Relation, old: Option<&[Datum]>, new: Option<&[Datum]>) -> String {
        let identity = |row| self.tuple(relation, row, true);
        let whole = |row| self.tuple(relation, row, false);
        let is_full = relation.identity == ReplicaIdentity::Full;
        let change = match (old, new) {
            (None, Some(new)) => format!("INSERT:{}", whole(new)),
            (Some(old), Some(new)) if is_full || identity(old) != identity(new) => {
                format!("UPDATE: old-key:{} new-tuple:{}", identity(old), whole(new))
            }
            (Some(_), Some(new)) => format!("UPDATE:{}", whole(new)),
            (Some(old), None) if is_full || relation.columns.iter().any(|column| column.is_key) => {
                format!("DELETE:{}", identity(old))
            }
            (_, None) => "DELETE: (no-tuple-data)".to_owned(),
        };
        format!("table {}: {change}", relation.details.quoted_name)
    }
}

impl Plugin for TestDecoding {
    fn encode(&mut self, event: Event<'_>, position: Position, sink: &mut Sink) {
        let numbered = |word: &str| {
            if self.has_xids { format!("{word} {}", position.transaction) } else { word.to_owned() }
        };
        let line = match event {
            Event::Begin => numbered("BEGIN"),
            Event::Commit if self.has_timestamp => {
                format!("{} (at {})", numbered("COMMIT"), time_of(&self.context, position.at))
            }
            Event::Commit => numbered("COMMIT"),
            Event::Row { relation, old, new } => self.row(relation, old, new),
            Event::Truncate { relations, restarts_identity } => {
                let names: Vec<&str> = relations.iter().map(|table| &*table.details.quoted_name).collect();
                let flags = if restarts_identity { "restart_seqs" } else { "(no-flags)" };
                format!("table {}: TRUNCATE: {flags}", names.join(", "))
            }
            Event::Message { is_transactional, prefix, content } => {
                let (flag, size) = (u8::from(is_transactional), content.len());
                let head = format!("message: transactional: {flag} prefix: {prefix}, sz: {size} content:");
                return sink.bodies.push([head.as_bytes(), content].concat());
            }
        };
        sink.bodies.push(line.into_bytes());
    }

    fn is_textual(&self) -> bool {
        !self.is_binary
    }
}
