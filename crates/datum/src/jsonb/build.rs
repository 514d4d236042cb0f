//! Documents in the making.

use std::borrow::Cow;

use super::{
    ARRAY, FALSE, JSONB_DEPTH_MAX, Jsonb, Kind, NULL, NUMBER, Node, OBJECT, STRING, TRUE, compare_keys,
};
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::state::SqlState;

/// A document of which parts may be those of others.
#[derive(Clone)]
pub(crate) enum Value<'a> {
    Null,
    Bool(bool),
    Number(Decimal),
    String(Cow<'a, str>),
    Array(Vec<Value<'a>>),
    /// Members in any order; of two with one key the last counts.
    Object(Vec<(Cow<'a, str>, Value<'a>)>),
    /// A part that is written already.
    Node(Node<'a>),
}

impl<'a> Value<'a> {
    /// An array or object as a list that can be changed.
    pub(crate) fn open(node: Node<'a>) -> Value<'a> {
        match node.kind() {
            Kind::Array => Value::Array(node.items().map(Value::Node).collect()),
            Kind::Object => {
                Value::Object(node.members().map(|(k, v)| (Cow::Borrowed(k), Value::Node(v))).collect())
            }
            _ => Value::Node(node),
        }
    }

    /// The finished document.
    ///
    /// # Errors
    /// 54001 where it is nested too deeply, 54000 where it is too long.
    pub(crate) fn finish(self) -> Result<Jsonb> {
        let mut out = Vec::with_capacity(128);
        self.encode(&mut out, 0)?;
        Ok(Jsonb(out.into()))
    }

    fn encode(self, out: &mut Vec<u8>, depth: usize) -> Result<()> {
        meridian_budget::tick(16);
        if depth > JSONB_DEPTH_MAX {
            return Err(too_deep());
        }
        match self {
            Value::Null => out.push(NULL),
            Value::Bool(v) => out.push(if v { TRUE } else { FALSE }),
            Value::Number(v) => {
                let scale =
                    u16::try_from(v.scale()).expect("numerics have at most 16383 digits behind the point");
                out.push(NUMBER);
                out.extend_from_slice(&scale.to_le_bytes());
                out.extend_from_slice(&v.coefficient_bytes().expect("numbers of JSON are finite"));
            }
            Value::String(s) => {
                out.push(STRING);
                out.extend_from_slice(s.as_bytes());
            }
            Value::Node(node) => {
                // Each level takes more than a word, so a short part need not be walked.
                if depth + node.0.len() / super::WORD > JSONB_DEPTH_MAX
                    && depth + node.depth() > JSONB_DEPTH_MAX
                {
                    return Err(too_deep());
                }
                out.extend_from_slice(node.0);
            }
            Value::Array(items) => {
                out.push(ARRAY);
                word(items.len(), out)?;
                encode_all(items, out, depth)?;
            }
            Value::Object(mut members) => {
                // Stable, so that the last of some with one key stays the last.
                members.sort_by(|(a, _), (b, _)| compare_keys(a, b));
                let mut kept: Vec<(Cow<'a, str>, Value<'a>)> = Vec::with_capacity(members.len());
                for member in members {
                    match kept.last_mut() {
                        Some(last) if last.0 == member.0 => *last = member,
                        _ => kept.push(member),
                    }
                }
                out.push(OBJECT);
                word(kept.len(), out)?;
                let mut end = 0;
                for (key, _) in &kept {
                    end += key.len();
                    word(end, out)?;
                }
                let table = reserve(kept.len(), out);
                kept.iter().for_each(|(key, _)| out.extend_from_slice(key.as_bytes()));
                fill(kept.into_iter().map(|(_, value)| value), table, out, depth)?;
            }
        }
        Ok(())
    }
}

fn encode_all(items: Vec<Value<'_>>, out: &mut Vec<u8>, depth: usize) -> Result<()> {
    let table = reserve(items.len(), out);
    fill(items.into_iter(), table, out, depth)
}

/// Room for a table of ends, which are known later: where it begins.
fn reserve(count: usize, out: &mut Vec<u8>) -> usize {
    let table = out.len();
    out.resize(table + count * super::WORD, 0);
    table
}

/// Writes values, and their ends into the table.
fn fill<'a>(
    values: impl Iterator<Item = Value<'a>>,
    table: usize,
    out: &mut Vec<u8>,
    depth: usize,
) -> Result<()> {
    let begin = out.len();
    for (i, value) in values.enumerate() {
        value.encode(out, depth + 1)?;
        let end = length(out.len() - begin)?.to_le_bytes();
        out[table + i * super::WORD..][..super::WORD].copy_from_slice(&end);
    }
    Ok(())
}

fn word(value: usize, out: &mut Vec<u8>) -> Result<()> {
    out.extend_from_slice(&length(value)?.to_le_bytes());
    Ok(())
}

fn length(value: usize) -> Result<u32> {
    u32::try_from(value).map_err(|_| {
        SqlError::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            "total size of jsonb value exceeds the maximum of 4 GB",
        )
    })
}

pub(super) fn too_deep() -> SqlError {
    SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "jsonb is nested too deeply")
        .with_detail(format!("Arrays and objects may stand {JSONB_DEPTH_MAX} deep in one another."))
}

impl Node<'_> {
    fn depth(self) -> usize {
        if self.kind().is_scalar() { 0 } else { 1 + self.items().map(Node::depth).max().unwrap_or(0) }
    }
}
