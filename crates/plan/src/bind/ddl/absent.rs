//! DROP of the kinds of objects that users cannot create here: a name is that of a built-in object, or of none.

use meridian_catalog::{Object, Relation};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_introspection::is_built_in_object;

use super::DdlBinder;
use crate::ddl::Ddl;
use crate::parse::{DropAbsent, TableName};

impl DdlBinder<'_> {
    pub(super) fn drop_absent(&mut self, s: &DropAbsent) -> Result<Ddl> {
        let last = |name: &TableName| name.parts.last().cloned().unwrap_or_default();
        if let Some(method) = s.of.as_ref().filter(|_| s.kind() != "RULE").map(last)
            && !is_built_in_object("ACCESS METHOD", &method)
        {
            let message = format!("access method \"{method}\" does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
        for name in &s.names {
            let missing = self.missing_object(s, name)?;
            if !s.if_exists {
                return Err(missing);
            }
            self.effects.notices.push(format!("{}, skipping", missing.message));
        }
        Ok(Ddl::Nothing)
    }

    /// The error that tells that an object does not exist.
    ///
    /// # Errors
    /// It does exist, or a relation of another kind has its name.
    fn missing_object(&self, s: &DropAbsent, name: &TableName) -> Result<SqlError> {
        let (kind, written) = (s.kind(), name.parts.join("."));
        let holder = s.of.as_ref().filter(|_| kind == "RULE").unwrap_or(name);
        let schema = holder.parts.iter().rev().nth(1).map(String::as_str);
        if let Some(schema) = schema.filter(|own| !self.ctx.snapshot.has_schema(self.ctx.database, own)) {
            return Ok(SqlError::new(
                SqlState::INVALID_SCHEMA_NAME,
                format!("schema \"{schema}\" does not exist"),
            ));
        }
        let own = name.parts.last().map_or("", String::as_str);
        let is_there = match kind {
            "RULE" => match self.resolver.find_relation(&holder.parts)? {
                Some(Relation::Object(Object::View(_))) => own == "_RETURN",
                Some(_) => false,
                None => return Ok(crate::bind::undefined_table(&holder.parts)),
            },
            "FOREIGN TABLE" if self.resolver.find_relation(&name.parts)?.is_some() => {
                return Err(SqlError::new(
                    SqlState::WRONG_OBJECT_TYPE,
                    format!("\"{own}\" is not a foreign table"),
                ));
            }
            _ => is_built_in_object(kind, own),
        };
        if is_there {
            return Err(SqlError::unsupported(format!("{} of {written}", s.tag)));
        }
        let what = match kind {
            "TRANSFORM" => "transform for language".to_owned(),
            "USER MAPPING" => "server".to_owned(),
            _ => kind.to_ascii_lowercase().replace("foreign data", "foreign-data"),
        };
        Ok(SqlError::new(SqlState::UNDEFINED_OBJECT, format!("{what} \"{written}\" does not exist")))
    }
}
