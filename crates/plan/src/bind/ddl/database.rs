//! CREATE DATABASE and DROP DATABASE.

use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use super::hint::connection_hint;
use super::region::new_regions;
use crate::ddl::Ddl;
use crate::parse::{NewRegions, RoleName, TableName};

impl DdlBinder<'_> {
    pub(super) fn create_database(
        &mut self,
        name: &str,
        if_not_exists: bool,
        owner: Option<&RoleName>,
        connection_limit: i32,
        regions: &NewRegions,
    ) -> Result<Ddl> {
        if self.ctx.snapshot.database(name).is_some() {
            let message = format!("database \"{name}\" already exists");
            if if_not_exists {
                self.effects.notices.push(format!("{message}, skipping"));
                return Ok(Ddl::Nothing);
            }
            return Err(SqlError::new(SqlState::DUPLICATE_DATABASE, message));
        }
        let owner = owner.map(|owner| self.new_owner(owner)).transpose()?;
        let hints = connection_hint(connection_limit).into_iter().collect();
        Ok(Ddl::CreateDatabase { name: name.to_owned(), owner, regions: new_regions(regions)?, hints })
    }

    pub(super) fn drop_database(&mut self, names: &[TableName], if_exists: bool, force: bool) -> Result<Ddl> {
        let [name] = names else { return Err(SqlError::unsupported("DROP DATABASE of several databases")) };
        let name = name.last();
        if name == self.ctx.database {
            let message = "cannot drop the currently open database";
            return Err(SqlError::new(SqlState::OBJECT_IN_USE, message));
        }
        match self.ctx.snapshot.database(name) {
            Some(d) => Ok(Ddl::DropDatabase { database: d.id, force }),
            None if if_exists => {
                self.effects.notices.push(format!("database \"{name}\" does not exist, skipping"));
                Ok(Ddl::Nothing)
            }
            None => {
                let message = format!("database \"{name}\" does not exist");
                Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, message))
            }
        }
    }
}
