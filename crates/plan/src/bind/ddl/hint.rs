//! What ALTER TABLE tells PostgreSQL of how to keep a table, and how many may connect to a database.

use meridian_catalog::{Hint, IndexDesc, Part, TableDesc, must_be_owner};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use crate::ddl::Ddl;
use crate::parse::{HintSyntax, HintedPart};

/// `CONNECTION LIMIT`, unless it is none.
pub(super) fn connection_hint(limit: i32) -> Option<((Part, Hint), String)> {
    (limit >= 0).then(|| ((Part::Whole, Hint::Connections), limit.to_string()))
}

impl DdlBinder<'_> {
    pub(super) fn limit_connections(&mut self, name: &str, limit: i32) -> Result<Ddl> {
        let database = self.own_database(name)?;
        let mut hints = database.notes.hints.clone();
        hints.remove(&(Part::Whole, Hint::Connections));
        hints.extend(connection_hint(limit));
        Ok(Ddl::Hint { table: database.id.into(), hints })
    }

    /// Changes the settings that sessions of a database begin with. The session checks names and values.
    pub(super) fn set_for_database(
        &mut self,
        name: &str,
        setting: Option<&str>,
        value: Option<&str>,
    ) -> Result<Ddl> {
        // Every role that connects would get them, whatever it may be.
        if let Some(setting @ ("role" | "session_authorization")) = setting {
            return Err(SqlError::unsupported(format!("ALTER DATABASE ... SET {setting}")));
        }
        let database = self.own_database(name)?;
        let mut hints = database.notes.hints.clone();
        let mut settings = meridian_catalog::settings_in(&hints);
        settings.retain(|(known, _)| setting.is_some_and(|setting| setting != known));
        settings.extend(setting.zip(value).map(|(name, value)| (name.to_owned(), value.to_owned())));
        let text: String = settings.iter().map(|(name, value)| format!("{name}={value}\0")).collect();
        hints.remove(&(Part::Whole, Hint::Settings));
        hints.extend((!text.is_empty()).then_some(((Part::Whole, Hint::Settings), text)));
        Ok(Ddl::Hint { table: database.id.into(), hints })
    }

    fn own_database(&self, name: &str) -> Result<&meridian_catalog::DatabaseDesc> {
        let Some(database) = self.ctx.snapshot.database(name) else {
            let message = format!("database \"{name}\" does not exist");
            return Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, message));
        };
        if !self.resolver.authority().is(&database.owner) {
            return Err(must_be_owner("database", name));
        }
        Ok(database)
    }

    pub(super) fn hint(&mut self, s: &HintSyntax) -> Result<Ddl> {
        let Some(table) = self.altered(&s.table.parts, s.table.position, s.if_exists)? else {
            return Ok(Ddl::Nothing);
        };
        if !self.resolver.authority().is(&table.owner) {
            return Err(must_be_owner("table", &table.name));
        }
        let part = match &s.part {
            HintedPart::Whole => Part::Whole,
            HintedPart::Column(name) => match table.column_by_name(name).filter(|(_, c)| !c.hidden) {
                Some((_, column)) => Part::Column(column.id),
                None => {
                    let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
                    return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
                }
            },
            HintedPart::Index(name) => match table.all_indexes().find(|i| i.name == *name) {
                Some(index) => {
                    if s.hint == Hint::Identity {
                        check_identity(&table, index)?;
                    }
                    Part::Index(index.id)
                }
                None => {
                    let message = format!("index \"{name}\" for table \"{}\" does not exist", table.name);
                    return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
                }
            },
        };
        let mut hints = table.notes.hints.clone();
        // A table has one of each of these.
        if matches!(s.hint, Hint::Identity | Hint::Clustered) {
            hints.retain(|(_, hint), _| *hint != s.hint);
        }
        hints.remove(&(part, s.hint));
        hints.extend(s.value.clone().map(|value| ((part, s.hint), value)));
        Ok(Ddl::Hint { table: table.id.into(), hints })
    }
}

/// Refuses an index by whose columns rows can't be told apart.
fn check_identity(table: &TableDesc, index: &IndexDesc) -> Result<()> {
    let name = &index.name;
    let (state, message) = if !index.unique {
        (SqlState::WRONG_OBJECT_TYPE, format!("cannot use non-unique index \"{name}\" as replica identity"))
    } else if !index.expressions.is_empty() {
        (
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("cannot use expression index \"{name}\" as replica identity"),
        )
    } else if index.predicate.is_some() {
        (SqlState::FEATURE_NOT_SUPPORTED, format!("cannot use partial index \"{name}\" as replica identity"))
    } else {
        let columns = index.columns.iter().map(|c| &table.columns[table.ordinal(c.column)]);
        let Some(column) = columns.into_iter().find(|c| c.nullable) else { return Ok(()) };
        let why = format!("because column \"{}\" is nullable", column.name);
        (SqlState::WRONG_OBJECT_TYPE, format!("index \"{name}\" cannot be used as replica identity {why}"))
    };
    Err(SqlError::new(state, message))
}
