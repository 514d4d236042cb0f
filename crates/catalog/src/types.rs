//! Users' types as columns have them.
//!
//! Descriptors name a type by its oid. What it is by now, the snapshot tells: it makes each type once, and puts it wherever a
//! descriptor names it. When a type changes, what names it is made anew, so that a snapshot never holds two versions of one.

use crate::row_type;
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use meridian_datum::{
    ArrayValue, DataType, Datum, EvalContext, Field, UserKind, UserType, decode_values, encode_values,
    to_text,
};
use rpds::HashTrieMapSync;

use crate::descriptor::TableDesc;
use crate::extensions::{EXTENSION_MARK, with_schemas};
use crate::ident::quote_ident;
use crate::ids::{ColumnId, ObjectId};
use crate::notes::Part;
use crate::object::{Object, TypeDesc, TypeKind};
use crate::snapshot::CatalogSnapshot;
use crate::successor::Source;

/// The users' types of a snapshot by oid, arrays over them included.
#[derive(Clone, Debug, Default)]
pub(crate) struct Types(HashTrieMapSync<u32, DataType>);

impl Types {
    /// Forgets a type that must be made anew.
    pub(crate) fn remove(&mut self, oid: u32) {
        self.0.remove_mut(&oid);
    }

    /// These types, which are unchanged in `snapshot`, and those that some of its descriptors define or name.
    pub(crate) fn with_those_of(&self, snapshot: &CatalogSnapshot, ids: &[u32]) -> Types {
        let objects = || ids.iter().filter_map(|id| snapshot.object(ObjectId(*id)));
        let arrays = objects().filter_map(|o| match o {
            Object::Type(desc) => Some((desc.array_oid, desc.head.id)),
            _ => None,
        });
        let mut making = Making { snapshot, arrays: arrays.collect(), made: self.0.clone() };
        for object in objects() {
            if matches!(object, Object::Type(_)) {
                making.get(object.id().0);
            }
            // Row types are kept only where a signature or a column names them: others are made when they are asked for.
            for oid in object.signature_types() {
                making.get(oid);
            }
        }
        let tables = ids.iter().filter_map(|id| snapshot.table(crate::TableId(*id)));
        for oid in tables.flat_map(|table| column_types(table)) {
            making.get(oid);
        }
        let Making { arrays, mut made, .. } = making;
        for (array, element) in arrays {
            if let Some(element) = made.get(&element.0).cloned() {
                made.insert_mut(array, DataType::array(element));
            }
        }
        Types(made)
    }

    /// The type with this oid.
    pub(crate) fn get(&self, oid: u32) -> Option<&DataType> {
        self.0.get(&oid)
    }

    /// The type as it is in this snapshot, where it is another one's, or nothing but an oid. One that is gone stays as it is:
    /// tables that are dropped name it for a while.
    fn resolve(&self, ty: &DataType) -> Option<DataType> {
        match ty {
            DataType::User(t) => self.get(t.oid).cloned(),
            DataType::Plain(_) => self.get(ty.user_type()?.oid).cloned(),
            DataType::Array(e) => self.resolve(e).map(DataType::array),
            _ => None,
        }
    }

    /// Makes all types of a table those of this snapshot.
    pub(crate) fn resolve_table(&self, table: &mut TableDesc) {
        // ALTER TYPE sees neither dropped tables nor those of other sessions, so their values may no longer fit.
        let may_be_outdated = table.dropped_at.is_some() || table.id.is_temporary();
        self.resolve_parts(table, may_be_outdated);
    }

    fn resolve_parts(&self, table: &mut TableDesc, may_be_outdated: bool) {
        for column in &mut table.columns {
            let Some(ty) = self.resolve(&column.ty) else { continue };
            if let Some(value) = column.missing.take() {
                column.missing = reread(&value, &column.ty, &ty, may_be_outdated);
            }
            column.ty = ty;
        }
        for expression in table.indexes.iter_mut().flat_map(|i| &mut i.expressions) {
            if let Some(ty) = self.resolve(&expression.ty) {
                expression.ty = ty;
            }
        }
        if let Some(successor) = table.successor.as_deref_mut() {
            for (source, column) in successor.sources.iter_mut().zip(&successor.table.columns) {
                if let (Source::Value(value), Some(ty)) = (source, self.resolve(&column.ty)) {
                    *value = reread(value, &column.ty, &ty, may_be_outdated).unwrap_or(Datum::Null);
                }
            }
            // Its values are of the successor's own columns, which are resolved last.
            self.resolve_parts(&mut successor.table, may_be_outdated);
        }
    }

    /// The same for an object.
    pub(crate) fn resolve_object(&self, object: &mut Object) {
        for ty in object.types_mut() {
            if let Some(resolved) = self.resolve(ty) {
                *ty = resolved;
            }
        }
    }
}

/// Whether an object names a user's type. Most do not, and stay shared with earlier snapshots.
pub(crate) fn names_user_type(object: &Object) -> bool {
    matches!(object, Object::Type(desc) if !desc.references().is_empty())
        || !object.signature_types().is_empty()
}

/// The oids of the users' types and row types that a table's columns have, or will have after a rewrite.
fn column_types(table: &TableDesc) -> impl Iterator<Item = u32> + '_ {
    let columns = table.columns.iter().chain(table.successor.iter().flat_map(|s| &s.table.columns));
    columns.filter_map(|c| Some(c.ty.user_type()?.oid))
}

/// The oid under which a user's type, or an array of one, is stored. It is the same before and after resolution.
fn stored_oid(ty: &DataType) -> Option<u32> {
    ty.user_type().map(|_| ty.oid())
}

/// The stored oids of all users' types in a table.
pub fn named_by_table(table: &TableDesc) -> impl Iterator<Item = u32> {
    let tables = std::iter::once(table).chain(table.successor.iter().map(|successor| &successor.table));
    tables
        .flat_map(|t| t.columns.iter().map(|c| &c.ty).chain(t.expressions().map(|e| &e.ty)))
        .filter_map(stored_oid)
}

/// The same for another object. A range and its multirange are made together, so each names the other.
pub fn named_by_object(object: &Object) -> Vec<u32> {
    let Object::Type(desc) = object else { return object.signature_types() };
    match &desc.kind {
        TypeKind::Enum(_) => Vec::new(),
        TypeKind::Range(range) => {
            stored_oid(&range.subtype).into_iter().chain([range.multirange.0]).collect()
        }
        TypeKind::Multirange(range) => vec![range.0],
        TypeKind::Domain(domain) => Vec::from_iter(stored_oid(&domain.base)),
        TypeKind::Composite(composite) => {
            composite.fields.iter().filter_map(|field| stored_oid(&field.ty)).collect()
        }
    }
}

/// Types that are being made, those first that others lie on.
struct Making<'a> {
    snapshot: &'a CatalogSnapshot,
    /// Whose array has an oid.
    arrays: HashMap<u32, ObjectId>,
    made: HashTrieMapSync<u32, DataType>,
}

impl Making<'_> {
    fn get(&mut self, oid: u32) -> Option<DataType> {
        if let Some(known) = self.made.get(&oid) {
            return Some(known.clone());
        }
        if let Some(built_in) = meridian_datum::commit_timestamp::type_with(oid) {
            self.made.insert_mut(oid, built_in.clone());
            return Some(built_in);
        }
        if let Some(element) = self.arrays.get(&oid).copied() {
            return self.get(element.0).map(DataType::array);
        }
        if oid & row_type::ARRAY != 0 {
            let array = DataType::array(self.get(oid & !row_type::ARRAY)?);
            self.made.insert_mut(oid, array.clone());
            return Some(array);
        }
        let snapshot = self.snapshot;
        let Some(Object::Type(desc)) = snapshot.object(ObjectId(oid)) else {
            let made = row_type::made(snapshot, oid, &mut |ty| self.resolved(ty))?;
            self.made.insert_mut(oid, made.clone());
            return Some(made);
        };
        let kind = match &desc.kind {
            TypeKind::Enum(labels) => UserKind::Enum(labels.clone()),
            TypeKind::Range(range) => {
                let Some(Object::Type(many)) = self.snapshot.object(range.multirange) else { return None };
                let names = [desc, many].map(|desc| user_type(self.snapshot, desc, UserKind::Range));
                let made = meridian_datum::plain::user_ranges(names, &range.subtype);
                made.into_iter().for_each(|ty| self.made.insert_mut(ty.oid(), ty));
                return self.made.get(&oid).cloned();
            }
            TypeKind::Multirange(range) => {
                return self.get(range.0).and_then(|_| self.made.get(&oid).cloned());
            }
            TypeKind::Domain(domain) => UserKind::Domain(self.resolved(&domain.base)),
            TypeKind::Composite(composite) => {
                let field = |((f, position), number): ((&Field, u32), ColumnId)| Field {
                    name: f.name.clone(),
                    ty: self.resolved(&f.ty),
                    collation: desc.head.notes.collation(Part::Column(ColumnId(position))),
                    number: number.0,
                };
                UserKind::Composite(
                    composite.fields.iter().zip(1..).zip(composite.numbers()).map(field).collect(),
                )
            }
        };
        let made = DataType::User(Arc::new(user_type(self.snapshot, desc, kind)));
        self.made.insert_mut(oid, made.clone());
        Some(made)
    }

    fn resolved(&mut self, ty: &DataType) -> DataType {
        let found = match ty {
            DataType::User(t) => self.get(t.oid),
            DataType::Plain(_) => ty.user_type().and_then(|t| self.get(t.oid)),
            DataType::Array(e) => Some(DataType::array(self.resolved(e))),
            _ => None,
        };
        found.unwrap_or_else(|| ty.clone())
    }
}

fn user_type(snapshot: &CatalogSnapshot, desc: &TypeDesc, kind: UserKind) -> UserType {
    let head = &desc.head;
    let name = quote_ident(&head.name);
    // The search path is not known here. Most types lie in `public`, or are looked for by their full name.
    let sql_name = match snapshot.schema_by_id(head.schema) {
        Some(schema) if schema.name != "public" => format!("{}.{name}", quote_ident(&schema.name)),
        _ => name,
    };
    UserType { oid: head.id.0, array_oid: desc.array_oid, name: head.name.clone(), sql_name, kind }
}

/// The users' types that an expression of a descriptor names (`DataType::stored_name`).
pub(crate) fn types_in(text: &str) -> impl Iterator<Item = ObjectId> + '_ {
    let names = text.split("\"\0type ").skip(1);
    names.filter_map(|rest| rest.split_once('"')?.0.parse().ok().map(ObjectId))
}

/// Begins a constant array of enum labels. The blank tells it from an array that was written with ARRAY.
const LABELS: &str = "ARRAY ['\0";

/// The stored form of a constant for which PostgreSQL's own would not do; `None` for all others.
pub fn stored_constant(value: &Datum, ty: &DataType, snapshot: &CatalogSnapshot) -> Option<String> {
    // Earlier releases cut `'101'::"bit"` to one bit.
    if matches!(ty, DataType::Plain(_)) && ty.to_string() == "bit" && !value.is_null() {
        return Some(format!("B'{}'", to_text(&EvalContext::default(), value, ty)));
    }
    let is_nested = matches!(value, Datum::Array(_) | Datum::Record(_)) && ty.user_type().is_some();
    let nested = || {
        let text = Some(with_places(value, ty)).filter(|text| text.contains('\0'))?;
        Some(format!("'{}'::{}", text.replace('\'', "''"), ty.stored_name()))
    };
    // Nodes of release 0.3 could not show the labels within a literal.
    stored_labels(value, ty)
        .or_else(|| (is_nested && snapshot.has(meridian_types::Gate::Catalog4)).then(nested)?)
}

/// The text of a value, with the place of each enum label in it instead of its name.
fn with_places(value: &Datum, ty: &DataType) -> String {
    let (eval, ty) = (EvalContext::default(), ty.base());
    let part = |part: &Datum, ty: &DataType| {
        if part.is_null() { Datum::Null } else { Datum::from(with_places(part, ty)) }
    };
    match (value, &ty) {
        (Datum::Enum(label), _) => label.stored_text(),
        (Datum::Array(array), DataType::Array(element)) if element.user_type().is_some() => {
            let parts = array.elements().iter().map(|e| part(e, element)).collect();
            let texts = ArrayValue::with_dimensions(DataType::Text, array.dimensions().to_vec(), parts);
            to_text(&eval, &Datum::Array(Arc::new(texts)), &DataType::array(DataType::Text))
        }
        (Datum::Record(values), _) if ty.is_composite() => {
            let parts = values.iter().zip(ty.fields()).map(|(value, field)| part(value, &field.ty));
            to_text(&eval, &Datum::Record(parts.collect()), &DataType::Record)
        }
        _ => to_text(&eval, value, &ty),
    }
}

/// The text with the labels and the fields of the moment in each literal of a row or an array.
fn with_nested_labels(mut text: String, snapshot: &CatalogSnapshot) -> String {
    for range in crate::stored_oids::quoted(&text).into_iter().rev() {
        let shown = || {
            let literal = text[range.clone()].strip_prefix('\'')?.strip_suffix('\'')?;
            let (mark, rest) = text[range.end..].strip_prefix("::\"\0type ")?.split_once('"')?;
            let ty = snapshot.user_type(mark.parse().ok()?)?.base();
            let ty = if rest.starts_with("[]") { DataType::array(ty) } else { ty };
            let eval = EvalContext::default();
            let literal = literal.replace("''", "'");
            let has_labels = literal.find('\0').is_some_and(|at| at > 0);
            if !has_labels && meridian_datum::parse_text(&eval, &literal, &ty).is_ok() {
                return None;
            }
            let value = meridian_datum::format::parse_stored(&literal, &ty).ok()?;
            Some(format!("'{}'", to_text(&eval, &value, &ty).replace('\'', "''")))
        };
        if let Some(shown) = shown() {
            text.replace_range(range, &shown);
        }
    }
    text
}

/// The text with each `B'101'` as PostgreSQL prints it.
pub fn with_bit_strings(mut text: Cow<'_, str>) -> Cow<'_, str> {
    for range in crate::stored_oids::quoted(&text).into_iter().rev() {
        if text[..=range.start].ends_with("B'") {
            text.to_mut().insert_str(range.end, "::\"bit\"");
            text.to_mut().remove(range.start - 1);
        }
    }
    text
}

/// A constant array of enum labels in stored SQL, in a form that outlasts RENAME VALUE. `None` for other values.
pub fn stored_labels(value: &Datum, ty: &DataType) -> Option<String> {
    let (Datum::Array(array), DataType::Array(element)) = (value, ty) else { return None };
    let stored = |label: &Datum| match label {
        Datum::Enum(label) => Some(format!("'{}'::{}", label.stored_text(), element.stored_name())),
        _ => None,
    };
    let labels = array.elements().iter().map(stored).collect::<Option<Vec<_>>>()?;
    let is_list =
        array.dimensions() == ArrayValue::new((**element).clone(), array.elements().to_vec()).dimensions();
    (is_list && !labels.is_empty() && !element.is_domain()).then(|| format!("ARRAY [{}]", labels.join(", ")))
}

/// The literal for a text of [`stored_labels`].
fn labels_literal(stored: &str, snapshot: &CatalogSnapshot) -> Option<String> {
    let element = snapshot.user_type(types_in(stored).next()?.0)?;
    let label = |place: &str| element.user_type()?.value_named(place).map(Datum::Enum);
    let labels = stored.split('\'').skip(1).step_by(2).map(label).collect::<Option<Vec<_>>>()?;
    let (ty, array) = (DataType::array(element.clone()), ArrayValue::new(element, labels));
    let text = to_text(&EvalContext::default(), &Datum::Array(Arc::new(array)), &ty);
    Some(format!("'{}'::{}", text.replace('\'', "''"), ty.stored_name()))
}

/// Whether a text has marks that clients must not see.
pub fn has_marks(text: &str) -> bool {
    text.contains('\0') || text.contains(EXTENSION_MARK)
}

/// An expression of a descriptor as clients see it: with the names that types and labels have now.
pub fn with_names(text: &str, snapshot: &CatalogSnapshot, name: impl Fn(&str) -> Option<String>) -> String {
    let mut out = String::with_capacity(text.len());
    let mut text = with_nested_labels(crate::collation::without_cases(text), snapshot);
    while let Some(start) = text.find(LABELS)
        && let Some(end) = text[start..].find(']').map(|length| start + length)
        && let Some(literal) = labels_literal(&text[start..end], snapshot)
    {
        text.replace_range(start..=end, &literal);
    }
    let mut rest = text.as_str();
    // The quotation mark before the zero byte belongs to the marker.
    while let Some(at) = rest.find('\0').filter(|at| *at > 0) {
        let Some((marker, after)) = rest[at + 1..].split_once(&rest[at - 1..at]) else { break };
        let shown = if marker.contains(' ') { name(marker) } else { label(marker, after, snapshot) };
        match shown {
            Some(shown) => out.extend([&rest[..at - 1], &shown]),
            None => out.push_str(&rest[..rest.len() - after.len()]),
        }
        rest = after;
    }
    out.push_str(rest);
    out
}

/// The same for messages, which name no schemas.
pub fn readable(text: &str, snapshot: &CatalogSnapshot) -> String {
    with_names(&with_schemas(text, &|_| None), snapshot, |marker| match marker.split_once(' ')? {
        ("type", oid) => {
            let oid = oid.parse().ok()?;
            snapshot.user_type(oid).or_else(|| DataType::from_oid(oid, -1)).map(|ty| ty.to_string())
        }
        ("routine", oid) => snapshot.object(ObjectId(oid.parse().ok()?)).map(|o| quote_ident(&o.head().name)),
        (_, name) => Some(name.to_owned()),
    })
}

/// A label by its place; its type follows.
fn label(place: &str, after: &str, snapshot: &CatalogSnapshot) -> Option<String> {
    let of = types_in(after.strip_prefix("::")?).next()?;
    let ty = snapshot.user_type(of.0)?;
    let value = ty.user_type()?.value_named(&format!("\0{place}"))?;
    Some(format!("'{}'", value.label().replace('\'', "''")))
}

/// A value that a descriptor keeps, as it is written.
pub(crate) fn kept_bytes(value: &Datum, ty: &DataType) -> Vec<u8> {
    match value {
        Datum::Bytea(bytes) if ty.is_unresolved() => bytes.to_vec(),
        _ => {
            let mut bytes = Vec::new();
            encode_values(std::slice::from_ref(value), &mut bytes);
            bytes
        }
    }
}

/// The value of a record. While its type is not known, it is the record's bytes.
pub(crate) fn kept_value(bytes: &[u8], ty: &DataType) -> meridian_datum::Result<Option<Datum>> {
    if ty.is_unresolved() {
        return Ok(Some(Datum::bytea(bytes)));
    }
    Ok(decode_values(bytes, std::slice::from_ref(ty))?.pop())
}

/// A value as one of another version of its type. `None` if it is outdated and cannot be read.
fn reread(value: &Datum, from: &DataType, to: &DataType, may_be_outdated: bool) -> Option<Datum> {
    let read = kept_value(&kept_bytes(value, from), to).ok().flatten();
    assert!(read.is_some() || may_be_outdated, "a value that a column was given is one of its type");
    read
}
