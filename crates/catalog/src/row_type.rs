//! Row types: every table and view is also the composite type of its rows.
//!
//! A row type has the oid of its relation. So what names the type needs the relation, and nothing has to be stored. Stored values
//! have their fields by position, so a table keeps its columns and their types while a column has its row type.

use std::sync::Arc;

use meridian_datum::{DataType, Field, UserKind, UserType};

use crate::ids::{ColumnId, ObjectId, SchemaId, TableId};
use crate::notes::{Notes, Part};
use crate::object::{Object, TypeKind};
use crate::quote_ident;
use crate::snapshot::CatalogSnapshot;

/// The array over a row type has its oid with this bit, which the counter of descriptors does not reach.
pub const ARRAY: u32 = 0x8000_0000;

/// The schema, the name and the visible columns of a table or a view.
fn relation(snapshot: &CatalogSnapshot, id: ObjectId) -> Option<(SchemaId, &str, Vec<Field>)> {
    let field = |name: &String, ty: &DataType, notes: &Notes, id: ColumnId| Field {
        name: name.clone(),
        ty: ty.clone(),
        collation: notes.collation(Part::Column(id)),
        number: id.0,
    };
    if let Some(Object::View(view)) = snapshot.object(id) {
        let numbered = view.columns.iter().zip(1..);
        let fields = numbered.map(|(c, number)| field(&c.name, &c.ty, &view.head.notes, ColumnId(number)));
        return Some((view.head.schema, &view.head.name, fields.collect()));
    }
    let table = snapshot.table(TableId(id.0))?;
    let fields =
        table.columns.iter().filter(|c| !c.hidden).map(|c| field(&c.name, &c.ty, &table.notes, c.id));
    Some((table.schema, &table.name, fields.collect()))
}

/// The row type with this oid, or the array over one. `resolved` gives each field's type as the snapshot is going to have it.
pub(crate) fn made(
    snapshot: &CatalogSnapshot,
    oid: u32,
    resolved: &mut dyn FnMut(&DataType) -> DataType,
) -> Option<DataType> {
    let id = oid & !ARRAY;
    let (schema, name, mut fields) = relation(snapshot, ObjectId(id))?;
    fields.iter_mut().for_each(|field| field.ty = resolved(&field.ty));
    let schema = snapshot.schema_by_id(schema).filter(|s| s.name != "public" && s.id != SchemaId::TEMPORARY);
    let sql_name = match schema {
        Some(schema) => format!("{}.{}", quote_ident(&schema.name), quote_ident(name)),
        None => quote_ident(name),
    };
    let kind = UserKind::Composite(fields);
    let row = UserType { oid: id, array_oid: id | ARRAY, name: name.to_owned(), sql_name, kind };
    let row = DataType::User(Arc::new(row));
    Some(if oid == id { row } else { DataType::array(row) })
}

/// The same of a snapshot whose types are complete.
pub(crate) fn by_oid(snapshot: &CatalogSnapshot, oid: u32) -> Option<DataType> {
    made(snapshot, oid, &mut DataType::clone)
}

/// The users' types whose values a value of `ty` can contain, at any depth. An array may stand for its elements.
fn types_within(ty: &DataType) -> Vec<&DataType> {
    let (mut open, mut seen, mut found) = (vec![ty], Vec::new(), Vec::new());
    while let Some(ty) = open.pop() {
        let Some(user) = ty.user_type().filter(|user| !seen.contains(&user.oid)) else { continue };
        seen.push(user.oid);
        found.push(ty);
        match &user.kind {
            UserKind::Composite(fields) => open.extend(fields.iter().map(|field| &field.ty)),
            UserKind::Domain(base) => open.push(base),
            _ => {}
        }
    }
    found
}

impl CatalogSnapshot {
    /// The numbers and names of the fields of a row type or a composite type, in order. Other objects have none.
    pub fn row_columns(&self, id: ObjectId) -> Vec<(ColumnId, &str)> {
        match self.object(id) {
            Some(Object::View(view)) => {
                (1..).map(ColumnId).zip(view.columns.iter().map(|c| &*c.name)).collect()
            }
            Some(Object::Type(ty)) => match &ty.kind {
                TypeKind::Composite(c) => c.numbers().zip(c.fields.iter().map(|f| &*f.name)).collect(),
                _ => Vec::new(),
            },
            _ => {
                let columns = self.table(TableId(id.0)).into_iter().flat_map(|table| &table.columns);
                columns.filter(|c| !c.hidden).map(|c| (c.id, &*c.name)).collect()
            }
        }
    }

    /// The relations whose rows a value of this type can contain, at any depth.
    pub fn relations_within(&self, ty: &DataType) -> Vec<ObjectId> {
        types_within(ty).into_iter().filter_map(|ty| self.relation_of_type(ty)).collect()
    }

    /// The relation whose row type this is, or an array over it.
    pub fn relation_of_type(&self, ty: &DataType) -> Option<ObjectId> {
        let id = ObjectId(ty.user_type()?.oid);
        let is_relation =
            self.table(TableId(id.0)).is_some() || matches!(self.object(id), Some(Object::View(_)));
        is_relation.then_some(id)
    }
}
