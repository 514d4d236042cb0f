//! CREATE TYPE and ALTER TYPE.

use std::sync::Arc;

use meridian_catalog::{
    CompositeDesc, Head, LabelPosition, Notes, Object, ObjectId, Relation, SchemaId, TypeDesc, TypeKind,
};
use meridian_datum::{Field, Result, SqlError, SqlState};
use sqlparser::ast;

use super::{BoundDdl, DdlBinder};
use crate::bind::At;
use crate::bind::resolver::undefined_schema;
use crate::ddl::Ddl;
use crate::parse::{Beside, TableName, TypeChange, TypeSyntax};

/// Longest label of an enum, in bytes: it is a name.
const LABEL_BYTES_MAX: usize = 63;

impl DdlBinder<'_> {
    pub(super) fn type_statement(&mut self, s: &TypeSyntax) -> Result<BoundDdl> {
        Ok(match s {
            TypeSyntax::CreateEnum { name, labels } => (self.create_enum(name, labels)?, "CREATE TYPE"),
            TypeSyntax::CreateComposite { name, fields } => {
                (self.create_composite(name, fields)?, "CREATE TYPE")
            }
            TypeSyntax::CreateRange { name, options } => (self.create_range(name, options)?, "CREATE TYPE"),
            TypeSyntax::Alter { name, change, tag } => (self.alter_type(name, change)?, *tag),
        })
    }

    fn create_enum(&mut self, name: &TableName, labels: &[String]) -> Result<Ddl> {
        let (schema, own) = self.new_type_name(name)?;
        for (i, label) in labels.iter().enumerate() {
            check_label(label)?;
            if labels[..i].contains(label) {
                let message = "duplicate key value violates unique constraint \"pg_enum_typid_label_index\"";
                return Err(SqlError::new(SqlState::UNIQUE_VIOLATION, message)
                    .with_detail(format!("Key (enumlabel)=({label}) already exists.")));
            }
        }
        Ok(new_type(schema, own, TypeKind::enum_of(labels.iter().cloned())))
    }

    fn create_composite(
        &mut self,
        name: &TableName,
        fields: &[(String, ast::DataType, Option<TableName>)],
    ) -> Result<Ddl> {
        let (schema, own) = self.new_type_name(name)?;
        let mut made: Vec<Field> = Vec::with_capacity(fields.len());
        let mut collations = Vec::with_capacity(fields.len());
        for (name, ty, collation) in fields {
            let field = self.new_field(&made, name, ty)?;
            collations.push(self.field_collation(collation.as_ref(), &field)?);
            made.push(field);
        }
        let (mut head, kind) = (
            new_head(schema, own),
            TypeKind::Composite(CompositeDesc { relation: 0, fields: made, dropped: Vec::new() }),
        );
        head.set_field_collations(collations);
        Ok(Ddl::CreateObject(Object::Type(Arc::new(TypeDesc { head, array_oid: 0, kind }))))
    }

    pub(super) fn field_collation(&self, name: Option<&TableName>, field: &Field) -> Result<Option<String>> {
        name.map_or(Ok(None), |name| self.resolver.collate_clause(name, &field.ty))
    }

    pub(super) fn new_field(&self, others: &[Field], name: &str, ty: &ast::DataType) -> Result<Field> {
        if others.iter().any(|f| f.name == name) {
            let message = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
        }
        let ty = self.resolver.data_type(ty)?;
        self.check_storable(name, &ty)?;
        Ok(Field::new(name, ty))
    }

    /// The schema in which a new type goes, and its name, which is free.
    pub(super) fn new_type_name(&self, name: &TableName) -> Result<(SchemaId, String)> {
        let (schema, own) = self.place_of(&name.parts).at(name.position)?;
        self.check_type_name(schema, &own)?;
        Ok((schema, own))
    }

    fn check_type_name(&self, schema: SchemaId, name: &str) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        // A table or a view is the type of its rows, too.
        let has_rows = match snapshot.relation_in(schema, name) {
            Some(Relation::Table(_)) => true,
            Some(Relation::Object(o)) => matches!(o, Object::View(_)),
            _ => false,
        };
        if has_rows || snapshot.type_in(schema, name).is_some() {
            let message = format!("type \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        Ok(())
    }

    fn alter_type(&mut self, name: &TableName, change: &TypeChange) -> Result<Ddl> {
        let Some(Object::Type(found)) = self.resolver.find_type(&name.parts)? else {
            return Err(undefined_type(&name.parts));
        };
        self.owner_of(found.head.id)?;
        let mut desc = TypeDesc::clone(&found);
        match change {
            TypeChange::AddValue { label, if_not_exists, beside } => {
                let labels = found.labels().ok_or_else(|| not_an_enum(&found))?;
                check_label(label)?;
                if labels.iter().any(|l| l.name == *label) {
                    let message = format!("enum label \"{label}\" already exists");
                    if *if_not_exists {
                        self.effects.tell(SqlState::DUPLICATE_OBJECT, format!("{message}, skipping"));
                        return Ok(Ddl::Nothing);
                    }
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
                }
                let position = match beside {
                    None => LabelPosition::Last,
                    Some((Beside::Before, other)) => LabelPosition::Before(other),
                    Some((Beside::After, other)) => LabelPosition::After(other),
                };
                if !desc.add_label(label.clone(), position) {
                    return Err(no_label(beside.as_ref().map_or("", |(_, other)| other)));
                }
            }
            TypeChange::RenameValue { from, to } => {
                let labels = found.labels().ok_or_else(|| not_an_enum(&found))?;
                check_label(to)?;
                if !labels.iter().any(|l| l.name == *from) {
                    return Err(no_label(from));
                }
                if labels.iter().any(|l| l.name == *to) {
                    let message = format!("enum label \"{to}\" already exists");
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
                }
                self.keep_ttl_label(desc.head.id, from)?;
                self.keep_spelling(desc.head.id)?;
                desc.rename_label(from, to.clone());
            }
            TypeChange::Fields(changes) => return self.alter_fields(desc, changes),
            TypeChange::Rename(to) => {
                self.check_type_name(desc.head.schema, to)?;
                desc.head.name = to.clone();
            }
            TypeChange::SetSchema(to) => {
                let snapshot = self.ctx.snapshot;
                let schema = snapshot.database(self.ctx.database).and_then(|d| snapshot.schema(d.id, to));
                let schema = schema.ok_or_else(|| undefined_schema(to))?.id;
                if schema == desc.head.schema {
                    return Ok(Ddl::Nothing);
                }
                if snapshot.type_in(schema, &desc.head.name).is_some() {
                    let message = format!("type \"{}\" already exists in schema \"{to}\"", desc.head.name);
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
                }
                desc.head.schema = schema;
            }
        }
        Ok(Ddl::ReplaceObject(Object::Type(Arc::new(desc))))
    }
}

/// What an object begins with that is yet to be made.
pub(super) fn new_head(schema: SchemaId, name: String) -> Head {
    Head { id: ObjectId(0), schema, name, owner: String::new(), notes: Notes::default() }
}

pub(super) fn new_type(schema: SchemaId, name: String, kind: TypeKind) -> Ddl {
    let head = new_head(schema, name);
    Ddl::CreateObject(Object::Type(Arc::new(TypeDesc { head, array_oid: 0, kind })))
}

pub(super) fn undefined_type(parts: &[String]) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("type \"{}\" does not exist", parts.join(".")))
}

fn not_an_enum(desc: &TypeDesc) -> SqlError {
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("{} is not an enum", desc.head.name))
}

fn no_label(label: &str) -> SqlError {
    SqlError::invalid_parameter(format!("\"{label}\" is not an existing enum label"))
}

fn check_label(label: &str) -> Result<()> {
    if label.len() <= LABEL_BYTES_MAX {
        return Ok(());
    }
    let message = format!("invalid enum label \"{label}\"");
    Err(SqlError::new(SqlState::INVALID_NAME, message)
        .with_detail(format!("Labels must be {LABEL_BYTES_MAX} bytes or less.")))
}
