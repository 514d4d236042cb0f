//! Sort keys of values that hold texts: rows, arrays of rows, `citext` and `jsonb`.
//!
//! Such a key is the value with a sort key in the place of each text. A *layout* says which collator applies where:
//!
//! | layout | meaning |
//! |---|---|
//! | NULL | the value stays as it is |
//! | a collator's name | it applies to every text within the value |
//! | [`BYTE_ORDER`] | each text within the value is a `"char"`, and each `hstore` or `tsquery` gets its key |
//! | a record | a layout for each field of a row, or of each row of an array |
//!
//! The hidden text of each key begins with a letter for its type, so that the value can be restored without a layout.

use std::sync::Arc;

use super::Collator;
use super::functions::collator;
use crate::compare::trim_blanks;
use crate::format::char_to_byte;
use crate::func::Ty::Any;
use crate::func::{FunctionDef, def};
use crate::jsonb::{Kind, Node, rank};
use crate::plain::{citext, collated, reordered};
use crate::{Datum, Result};

/// The layout of `"char"`. Its values above 127 are kept as octal escapes, which would sort among the letters. The
/// stored bytes of `hstore` and `tsquery` are out of order too, so they share it.
pub const BYTE_ORDER: &str = "\"char\"";

const TEXT: &str = "t";
const CHAR: &str = "c";
const CITEXT: &str = "i";
/// Begins a record that is the key of a document, and ends with that document.
const DOCUMENT: &str = "j";

/// `(value, layout)`: the key of a value.
pub static PARTS_KEY: FunctionDef = def("sort_keys", &[Any, Any], Any, |_, a| key_of_parts(&a[0], &a[1]));

/// `(key)`: the inverse of [`PARTS_KEY`].
pub static PARTS_VALUE: FunctionDef = def("value_of_keys", &[Any], Any, |_, a| Ok(value_of(&a[0])));

/// The key of a value under a layout.
pub fn key_of_parts(value: &Datum, layout: &Datum) -> Result<Datum> {
    Ok(match (value, layout) {
        (_, Datum::Text(name)) if &**name == BYTE_ORDER => key_of_byte(value),
        (_, Datum::Text(_)) => key_under(value, collator(layout)?),
        (Datum::Record(fields), Datum::Record(layouts)) => {
            let layouts = layouts.iter().chain(std::iter::repeat(&Datum::Null));
            let keys = fields.iter().zip(layouts).map(|(f, l)| key_of_parts(f, l)).collect::<Result<_>>()?;
            Datum::Record(fields.with_values(keys))
        }
        (Datum::Array(array), Datum::Record(_)) => {
            let keys = array.elements().iter().map(|row| key_of_parts(row, layout)).collect::<Result<_>>()?;
            let (ty, dimensions) = (array.element_type().clone(), array.dimensions().to_vec());
            Datum::Array(Arc::new(crate::ArrayValue::with_dimensions(ty, dimensions, keys)))
        }
        _ => value.clone(),
    })
}

/// `true` for a document that no collation moves in the order of documents.
pub fn is_document_without_texts(value: &Datum) -> bool {
    let Datum::Jsonb(document) = value else { return false };
    matches!(document.root().kind(), Kind::Null | Kind::Bool(_) | Kind::Number)
}

/// An array keeps its element type, which only the restored value needs.
fn each_part(value: &Datum, f: impl Fn(&Datum) -> Datum) -> Datum {
    match value {
        Datum::Record(fields) => Datum::Record(fields.with_values(fields.iter().map(f).collect())),
        Datum::Array(array) => Datum::Array(Arc::new(array.mapped(array.element_type().clone(), f))),
        other => other.clone(),
    }
}

fn key_of_byte(value: &Datum) -> Datum {
    match value {
        Datum::Text(text) => collated::value(&mut vec![char_to_byte(text)], &[TEXT, &**text].concat()),
        Datum::Plain(own) => reordered::key(own).unwrap_or_else(|| value.clone()),
        _ => each_part(value, key_of_byte),
    }
}

fn key_under(value: &Datum, collator: Collator) -> Datum {
    let key =
        |mut bytes: Vec<u8>, kind: &str, text: &str| collated::value(&mut bytes, &[kind, text].concat());
    if let Some((lower, written)) = citext::cases(value) {
        // Two such values are equal only if their lower cases are, whatever the collation.
        return key(collator.key_bytes(lower, true), CITEXT, written);
    }
    match value {
        Datum::Text(text) => key(collator.key_bytes(text, collator.is_deterministic()), TEXT, text),
        Datum::Char(text) => {
            key(collator.key_bytes(trim_blanks(text), collator.is_deterministic()), CHAR, text)
        }
        Datum::Jsonb(document) => {
            let root = document.root();
            // A scalar sorts between the empty array and all other arrays.
            let class = match root.kind() {
                Kind::Array if root.len() == 0 => 0,
                Kind::Array | Kind::Object => 2,
                _ => 1,
            };
            let mut tokens = vec![key(Vec::new(), DOCUMENT, ""), Datum::Int(class)];
            push_tokens(root, collator, &mut tokens);
            tokens.push(value.clone());
            Datum::Record(tokens.into())
        }
        _ => each_part(value, |part| key_under(part, collator)),
    }
}

/// Equal beginnings of two lists of tokens are followed by tokens of one type, so the lists can be compared.
fn push_tokens(node: Node<'_>, collator: Collator, tokens: &mut Vec<Datum>) {
    meridian_budget::reserve(2 * size_of::<Datum>());
    let text = |text: &str| Datum::bytea(collator.key_bytes(text, true));
    tokens.push(Datum::Int(i64::from(rank(node.kind()))));
    match node.kind() {
        Kind::Null => {}
        Kind::Bool(value) => tokens.push(Datum::Bool(value)),
        Kind::Number => tokens.extend(node.number().map(Datum::Numeric)),
        Kind::String => tokens.extend(node.string().map(text)),
        Kind::Array => {
            tokens.push(Datum::Int(node.len() as i64));
            node.items().for_each(|item| push_tokens(item, collator, tokens));
        }
        Kind::Object => {
            tokens.push(Datum::Int(node.len() as i64));
            for (name, value) in node.members() {
                tokens.push(text(name));
                push_tokens(value, collator, tokens);
            }
        }
    }
}

fn value_of(key: &Datum) -> Datum {
    if let Datum::Record(tokens) = key
        && let [first, .., document] = &**tokens
        && collated::text(first) == Some(DOCUMENT)
    {
        return document.clone();
    }
    match collated::text(key).and_then(|hidden| hidden.split_at_checked(1)) {
        Some((CHAR, text)) => Datum::Char(text.into()),
        Some((CITEXT, text)) => citext::of_text(text),
        Some((kind, text)) => reordered::value(kind, text).unwrap_or_else(|| Datum::text(text)),
        None => each_part(key, value_of),
    }
}
