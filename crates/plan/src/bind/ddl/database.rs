//! CREATE DATABASE and DROP DATABASE.

use meridian_catalog::collation::{Locale, TEMPLATE};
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
        options: &[(String, String)],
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
        let mut hints = connection_hint(connection_limit).into_iter().collect();
        let option = |name: &str| options.iter().find(|(own, _)| own == name).map(|(_, value)| value.clone());
        self.check_template(option("template").as_deref().unwrap_or(TEMPLATE))?;
        let locale = new_locale(&option)?;
        // Older nodes cannot read a locale, and have the order of bytes without one.
        if locale.rules()?.collator.is_some() || self.ctx.snapshot.logs_changes() {
            locale.put_into(&mut hints);
        }
        Ok(Ddl::CreateDatabase { name: name.to_owned(), owner, regions: new_regions(regions)?, hints })
    }

    /// Refuses a template that is not empty, because nothing is copied.
    fn check_template(&self, name: &str) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let Some(template) = snapshot.database(name) else {
            if name == "template0" || name == TEMPLATE {
                return Ok(());
            }
            let message = format!("template database \"{name}\" does not exist");
            return Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, message));
        };
        let public = snapshot.schema(template.id, "public").map(|schema| schema.id);
        let is_changed = !template.notes.extensions.is_empty()
            || template.locale() != Locale::of_cluster()
            || snapshot.schemas().any(|s| {
                s.database == template.id
                    && Some(s.id) != public
                    && s.id != meridian_catalog::SchemaId::TEMPORARY
            })
            || snapshot.tables().any(|t| Some(t.schema) == public)
            || snapshot.objects().any(|o| snapshot.database_of(o) == Some(template.id));
        if is_changed {
            return Err(SqlError::unsupported(format!("CREATE DATABASE as a copy of \"{name}\""))
                .with_hint("Use TEMPLATE template0, or BACKUP and RESTORE under another name."));
        }
        Ok(())
    }

    pub(super) fn drop_database(&mut self, names: &[TableName], if_exists: bool, force: bool) -> Result<Ddl> {
        let [name] = names else { return Err(SqlError::unsupported("DROP DATABASE of several databases")) };
        let name = name.last();
        if name == TEMPLATE {
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, "cannot drop a template database"));
        }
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

/// The locale that the options of CREATE DATABASE define.
fn new_locale(option: &dyn Fn(&str) -> Option<String>) -> Result<Locale> {
    let invalid = |message: String| Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
    let part = |name: &str| option(name).or_else(|| option("locale"));
    let mut locale = Locale::of_cluster();
    locale.collate = part("lc_collate").unwrap_or(locale.collate);
    locale.ctype = part("lc_ctype").unwrap_or(locale.ctype);
    match option("locale_provider").map(|name| name.to_ascii_lowercase()).as_deref() {
        Some("icu") => {
            let missing = || SqlError::invalid_parameter("ICU locale must be specified");
            locale.icu = Some(part("icu_locale").ok_or_else(missing)?);
        }
        _ if option("icu_locale").is_some() => {
            return invalid("ICU locale cannot be specified unless locale provider is ICU".to_owned());
        }
        // Every locale of PostgreSQL 17's own provider has the order of bytes.
        Some("builtin") => {
            locale = Locale::of_cluster();
            locale.ctype = part("builtin_locale").filter(|name| name == "C").unwrap_or(locale.ctype);
        }
        None | Some("libc") => {
            locale.rules().map_err(|e| SqlError::new(SqlState::WRONG_OBJECT_TYPE, e.message.to_string()))?;
        }
        Some(other) => return invalid(format!("unrecognized locale provider: {other}")),
    }
    locale.version = option("collation_version").or_else(|| locale.actual_version());
    Ok(locale)
}
