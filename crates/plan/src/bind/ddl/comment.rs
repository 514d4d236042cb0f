//! COMMENT ON.

use meridian_catalog::{EXTENSIONS, ObjectId, Part, VIRTUAL_SCHEMAS, must_be_owner};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use crate::ddl::Ddl;
use crate::parse::{RoleName, Subject};

impl DdlBinder<'_> {
    pub(super) fn comment(&mut self, on: &Subject, text: Option<&str>) -> Result<Ddl> {
        if on.kind == "ROLE" {
            let name = on.name.parts.last().cloned().unwrap_or_default();
            let role = self.role(&RoleName::Named(name, on.name.position))?;
            let comment = text.filter(|text| !text.is_empty()).map(str::to_owned);
            return self.comment_on_role(&role, comment);
        }
        if on.kind == "EXTENSION" {
            return self.comment_on_extension(on, text);
        }
        if let Some((name, id)) =
            VIRTUAL_SCHEMAS.iter().find(|(name, _)| on.kind == "SCHEMA" && *name == on.name.last())
        {
            if !self.resolver.authority().is_superuser() {
                return Err(must_be_owner("schema", name));
            }
            // A system schema has no descriptor, so its database keeps the comment. An empty one removes the default.
            let object = self.resolver.database_named(self.ctx.database, on.name.position)?.id.into();
            let text = Some(text.unwrap_or_default().to_owned());
            return Ok(Ddl::Comment { object, part: Part::Member(ObjectId(*id)), text });
        }
        match self.subject(on, "COMMENT ON") {
            Ok((object, part)) => {
                // An empty comment is none.
                let text = text.filter(|text| !text.is_empty()).map(str::to_owned);
                // This schema is described until something else is said.
                let is_public = on.kind == "SCHEMA" && on.name.parts.last().is_some_and(|n| n == "public");
                let text = text.or_else(|| is_public.then(String::new));
                Ok(Ddl::Comment { object, part, text })
            }
            // A dump names the database that it was made of, and may go into one of another name.
            Err(e) if e.state == SqlState::INVALID_CATALOG_NAME => {
                self.effects.notices.push(e.message.to_string());
                Ok(Ddl::Nothing)
            }
            Err(e) => Err(e),
        }
    }

    /// Extensions say what they always do, which is what dumps have.
    fn comment_on_extension(&self, on: &Subject, text: Option<&str>) -> Result<Ddl> {
        let name = on.name.parts.last().map_or("", String::as_str);
        match EXTENSIONS.iter().find(|e| e.name == name) {
            None => {
                let message = format!("extension \"{name}\" does not exist");
                Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
            }
            Some(extension) if text == Some(extension.comment) => Ok(Ddl::Nothing),
            Some(_) => Err(SqlError::unsupported("another comment on an extension")),
        }
    }
}
