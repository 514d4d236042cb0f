//! The types in the declarations of PL/pgSQL.

use std::sync::Arc;

use meridian_catalog::{Object, ObjectId, Relation};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::Resolver;
use super::resolver::undefined_schema;
use crate::PlanContext;
use crate::routine::Fields;
use crate::routine::syntax::TypeName;

/// What a variable is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum VariableType {
    /// A value.
    Value(DataType),
    /// A row with these fields.
    Row(Fields),
    /// A row of which nothing is known yet.
    Record,
    /// The name of a cursor.
    Cursor,
}

impl VariableType {
    /// The type with `[]` behind it. An array stays as it is.
    ///
    /// # Errors
    /// 0A000 for rows whose type has no name.
    pub fn array(self) -> Result<VariableType> {
        let element = match self {
            VariableType::Value(ty) if ty.is_array() => return Ok(VariableType::Value(ty)),
            VariableType::Value(ty) => Some(ty),
            VariableType::Row(fields) => fields.row_type().cloned(),
            VariableType::Cursor => DataType::from_name("refcursor"),
            VariableType::Record => None,
        };
        element.map(|element| VariableType::Value(DataType::array(element))).ok_or_else(array_of_records)
    }
}

fn array_of_records() -> SqlError {
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "a variable cannot have the pseudo-type record[]")
}

/// Finds out what a declared type is. Variables of the routine are not asked: the caller knows them.
///
/// # Errors
/// 42704 for a type that does not exist, 42P01 and 42703 for a table and a column.
pub fn plan_type(ctx: &PlanContext<'_>, name: &TypeName) -> Result<VariableType> {
    let resolver = Resolver::new(ctx);
    match name {
        TypeName::Record => Ok(VariableType::Record),
        TypeName::Cursor => Ok(VariableType::Cursor),
        TypeName::ArrayOf(element) => plan_type(ctx, element)?.array(),
        TypeName::Named(text) => {
            let ast = crate::parse::parse_type(text)?;
            match (resolver.data_type(&ast), &ast) {
                (Ok(DataType::Record), _) => Ok(VariableType::Record),
                // Earlier releases took such variables, and programs of theirs run under 15.
                (Ok(ty), _) if ty.element() == Some(DataType::Record) && ctx.postgres_version().is_18() => {
                    Err(array_of_records())
                }
                (Ok(ty), _) if ty.is_composite() => Ok(VariableType::Row(Fields::of_type(&ty))),
                (Ok(ty), _) => Ok(VariableType::Value(ty)),
                (Err(e), ast::DataType::Custom(name, modifiers)) if modifiers.is_empty() => {
                    resolver.row_named(&super::names_of(name)?).map(VariableType::Row).map_err(|_| e)
                }
                (Err(e), _) => Err(e),
            }
        }
        TypeName::RowOf(path) => resolver.row_named(path).map(VariableType::Row),
        TypeName::TypeOf(path) => {
            let Some((column, table @ [_, ..])) = path.split_last() else {
                let message = format!("variable \"{}\" does not exist", path.join("."));
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
            };
            let row = resolver.row_named(table)?;
            let (_, ty) = row.iter().find(|(name, _)| **name == **column).ok_or_else(|| {
                let message =
                    format!("column \"{column}\" of relation \"{}\" does not exist", table.join("."));
                SqlError::new(SqlState::UNDEFINED_COLUMN, message)
            })?;
            Ok(VariableType::Value(ty.clone()))
        }
    }
}

/// The collation that `table.column%TYPE` gives a variable. `None` for other declarations.
pub fn plan_type_collation(ctx: &PlanContext<'_>, name: &TypeName) -> Option<u32> {
    let path = match name {
        TypeName::TypeOf(path) => path,
        TypeName::ArrayOf(element) => return plan_type_collation(ctx, element),
        _ => return None,
    };
    let (column, table) = path.split_last()?;
    let row = Resolver::new(ctx).row_named(table).ok()?;
    row.collation(row.iter().position(|(own, _)| **own == **column)?)
}

impl Resolver<'_> {
    /// The columns of a table, a view, a catalog or a composite type.
    fn row_named(&self, path: &[String]) -> Result<Fields> {
        let PlanContext { snapshot, database, search_path, user, .. } = *self.ctx;
        let (schema, name) = match path {
            [name] => (None, name),
            [schema, name] => (Some(schema.as_str()), name),
            [own, schema, name] if own == database => (Some(schema.as_str()), name),
            _ => {
                let message =
                    format!("cross-database references are not implemented: \"{}\"", path.join("."));
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
        };
        schema.map_or(Ok(()), |schema| self.check_schema(schema))?;
        let id: Option<ObjectId> = match snapshot.resolve(database, search_path, user, schema, name) {
            Some(Relation::Table(table)) => Some(table.id.into()),
            Some(Relation::Object(object @ Object::View(_))) => Some(object.id()),
            Some(Relation::Virtual(table)) => {
                let columns = table.shape(self.ctx.postgres_version()).iter();
                return Ok(columns.map(|c| (Arc::from(c.name), c.ty.clone())).collect());
            }
            _ => None,
        };
        let composite = || {
            let parts = path.iter().map(|p| ast::ObjectNamePart::Identifier(ast::Ident::with_quote('"', p)));
            let written = ast::DataType::Custom(ast::ObjectName(parts.collect()), Vec::new());
            self.data_type(&written).ok().filter(DataType::is_composite)
        };
        match (id.map_or_else(composite, |id| snapshot.user_type(id.0)), schema) {
            (Some(ty), _) => Ok(Fields::of_type(&ty)),
            (None, Some(schema)) if schema != "pg_temp" && !snapshot.has_schema(database, schema) => {
                Err(undefined_schema(schema))
            }
            (None, _) => Err(super::undefined_table(path)),
        }
    }
}
