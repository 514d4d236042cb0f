//! CREATE, ALTER and DROP DATABASE.

use meridian_catalog::collation::{EMPTY_TEMPLATE, Locale, TEMPLATE};
use meridian_catalog::{DatabaseDesc, Hint, Part, SchemaId};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_types::Gate;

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
        let name = self.ctx.snapshot.whole_database_name(name);
        if name == EMPTY_TEMPLATE || self.ctx.snapshot.database(name).is_some() {
            let message = format!("database \"{name}\" already exists");
            if if_not_exists {
                self.effects.notices.push(format!("{message}, skipping"));
                return Ok(Ddl::Nothing);
            }
            return Err(SqlError::new(SqlState::DUPLICATE_DATABASE, message));
        }
        let owner = owner.map(|owner| self.new_owner(owner)).transpose()?;
        let mut hints: std::collections::BTreeMap<_, _> =
            connection_hint(connection_limit).into_iter().collect();
        let option = |name: &str| options.iter().find(|(own, _)| own == name).map(|(_, value)| value.clone());
        hints.extend(template_hint(name, option("is_template").as_deref())?);
        hints.extend(closed_hint(option("allow_connections").as_deref())?);
        let template = self.template(option("template").as_deref().unwrap_or(TEMPLATE))?;
        let inherited = template.map_or_else(Locale::of_cluster, DatabaseDesc::locale);
        let locale =
            new_locale(inherited, &option, &|name| self.canonical_locale(name), self.postgres_version())?;
        let (template, regions) = (template.filter(|d| self.has_contents(d)), new_regions(regions)?);
        if let Some(template) = template {
            if template.collation() != locale.as_default()? {
                return Err(SqlError::invalid_parameter(
                    "new collation is incompatible with the collation of the template database",
                )
                .with_hint(
                    "Use the same collation as in the template database, or use template0 as template.",
                ));
            }
            if regions.is_some() || !self.ctx.snapshot.has(Gate::Catalog3) {
                return Err(SqlError::unsupported(
                    "a copy of a database with other regions, or during an upgrade,",
                ));
            }
        }
        // Older nodes cannot read a locale, and have the order of bytes without one.
        if locale.rules()?.collator.is_some() || self.ctx.snapshot.has(Gate::Catalog3) {
            locale.put_into(&mut hints);
        }
        Ok(Ddl::CreateDatabase {
            name: name.to_owned(),
            owner,
            regions,
            hints,
            template: template.map(|d| d.id),
        })
    }

    /// The template of this name. `template0` is no database here, and `template1` may not be one yet.
    fn template(&self, name: &str) -> Result<Option<&DatabaseDesc>> {
        let name = self.ctx.snapshot.whole_database_name(name);
        match self.ctx.snapshot.database(name) {
            Some(found) if found.is_template() || self.resolver.authority().is(&found.owner) => {
                Ok(Some(found))
            }
            Some(_) => {
                let message = format!("permission denied to copy database \"{name}\"");
                Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
            }
            None if name == EMPTY_TEMPLATE || name == TEMPLATE => Ok(None),
            None => {
                let message = format!("template database \"{name}\" does not exist");
                Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, message))
            }
        }
    }

    /// `false` if a copy of the database would be like a new one.
    fn has_contents(&self, database: &DatabaseDesc) -> bool {
        let snapshot = self.ctx.snapshot;
        let Some(public) = snapshot.schema(database.id, "public") else { return true };
        !database.notes.extensions.is_empty()
            || !database.notes.defaults.is_empty()
            || public.notes != Default::default()
            || snapshot
                .database_schemas(database.id)
                .any(|s| ![public.id, SchemaId::TEMPORARY].contains(&s.id))
            || snapshot.tables_in(public.id).next().is_some()
            || snapshot.database_objects(database.id).next().is_some()
    }

    /// `ALTER DATABASE` with IS_TEMPLATE, ALLOW_CONNECTIONS and CONNECTION LIMIT.
    pub(super) fn alter_database(&self, name: &str, options: &[(String, Option<String>)]) -> Result<Ddl> {
        let database = self.own_database(name)?;
        let mut hints = database.notes.hints.clone();
        for (option, value) in options {
            let value = value.as_deref();
            let (hint, new) = match option.as_str() {
                "is_template" => (Hint::Template, template_hint(name, value)?),
                "allow_connections" => (Hint::Closed, closed_hint(value)?),
                _ => (Hint::Connections, value.and_then(|limit| connection_hint(limit.parse().ok()?))),
            };
            if hint == Hint::Closed && new.is_some() && database.name == self.ctx.database {
                return Err(SqlError::invalid_parameter("cannot disallow connections for current database"));
            }
            hints.remove(&(Part::Whole, hint));
            hints.extend(new);
        }
        Ok(Ddl::Hint { table: database.id.into(), hints })
    }

    pub(super) fn rename_database(&self, old: &str, name: &str) -> Result<Ddl> {
        let old = self.ctx.snapshot.whole_database_name(old);
        let database = self.own_database(old)?.id;
        let name = self.ctx.snapshot.whole_database_name(name);
        if name == EMPTY_TEMPLATE || self.ctx.snapshot.database(name).is_some() {
            let message = format!("database \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_DATABASE, message));
        }
        if old == self.ctx.database {
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "current database cannot be renamed"));
        }
        Ok(Ddl::RenameDatabase { database, name: name.to_owned() })
    }

    pub(super) fn drop_database(&mut self, names: &[TableName], if_exists: bool, force: bool) -> Result<Ddl> {
        let [name] = names else { return Err(SqlError::unsupported("DROP DATABASE of several databases")) };
        let snapshot = self.ctx.snapshot;
        let name = snapshot.whole_database_name(name.last());
        if snapshot.database(name).is_some_and(|d| d.is_template()) {
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, "cannot drop a template database"));
        }
        if name == self.ctx.database {
            let message = "cannot drop the currently open database";
            return Err(SqlError::new(SqlState::OBJECT_IN_USE, message));
        }
        match snapshot.database(name) {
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

fn flag(option: &str, value: Option<&str>) -> Result<Option<bool>> {
    match value.map(str::to_ascii_lowercase).as_deref() {
        None => Ok(None),
        Some("true" | "on" | "yes" | "1") => Ok(Some(true)),
        Some("false" | "off" | "no" | "0") => Ok(Some(false)),
        Some(_) => Err(SqlError::new(SqlState::SYNTAX_ERROR, format!("{option} requires a Boolean value"))),
    }
}

fn closed_hint(allows: Option<&str>) -> Result<Option<((Part, Hint), String)>> {
    Ok((flag("allow_connections", allows)? == Some(false))
        .then(|| ((Part::Whole, Hint::Closed), String::new())))
}

fn template_hint(name: &str, value: Option<&str>) -> Result<Option<((Part, Hint), String)>> {
    let Some(is_template) = flag("is_template", value)? else { return Ok(None) };
    Ok((is_template != (name == TEMPLATE)).then(|| ((Part::Whole, Hint::Template), is_template.to_string())))
}

/// The template's locale, as the options of CREATE DATABASE change it.
fn new_locale(
    mut locale: Locale,
    option: &dyn Fn(&str) -> Option<String>,
    canonical: &dyn Fn(&str) -> Result<Option<String>>,
    version: meridian_datum::PostgresVersion,
) -> Result<Locale> {
    let invalid = |message: String| Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
    let part = |name: &str| option(name).or_else(|| option("locale"));
    let (inherited, inherited_tag) = (locale.icu.take(), locale.canonical.take());
    let inherited_rules = locale.icu_rules.take();
    if option("locale_provider").is_some() {
        locale.builtin = None;
    }
    locale.collate = part("lc_collate").unwrap_or(locale.collate);
    locale.ctype = part("lc_ctype").unwrap_or(locale.ctype);
    match option("locale_provider")
        .map(|name| name.to_ascii_lowercase())
        .as_deref()
        .or(inherited.as_ref().map(|_| "icu"))
    {
        Some("icu") => {
            let missing = || SqlError::invalid_parameter("ICU locale must be specified");
            locale.canonical = part("icu_locale").map_or(Ok(inherited_tag), |name| canonical(&name))?;
            locale.icu = Some(part("icu_locale").or(inherited).ok_or_else(missing)?);
            locale.icu_rules = option("icu_rules").or(inherited_rules);
        }
        _ if option("icu_rules").is_some() => {
            return invalid("ICU rules cannot be specified unless locale provider is ICU".to_owned());
        }
        _ if option("icu_locale").is_some() => {
            return invalid("ICU locale cannot be specified unless locale provider is ICU".to_owned());
        }
        // Every locale of PostgreSQL 17's own provider has the order of bytes.
        Some("builtin") => {
            let name = part("builtin_locale");
            locale = Locale::of_cluster();
            locale.ctype = name.clone().filter(|name| name == "C").unwrap_or(locale.ctype);
            // Under 15, the provider's other locales are those of libc, which pg_dump 15 can write.
            if let Some(name) =
                name.filter(|name| version.is_18() || name == meridian_datum::collation::FULL_UNICODE)
            {
                locale.builtin = Locale::of_builtin(&name)?.builtin;
            }
        }
        None | Some("libc") => {
            locale.rules().map_err(|e| SqlError::new(SqlState::WRONG_OBJECT_TYPE, e.message.to_string()))?;
        }
        Some(other) => return invalid(format!("unrecognized locale provider: {other}")),
    }
    locale.version = option("collation_version").or_else(|| locale.actual_version());
    Ok(locale)
}
