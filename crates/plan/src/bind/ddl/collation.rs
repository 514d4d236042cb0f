//! CREATE COLLATION, and the versions of collations.

use std::sync::Arc;

use meridian_catalog::collation::{CollationDesc, DEFAULT, Locale};
use meridian_catalog::{Object, ObjectId, Relation, TableRef};
use meridian_datum::collation::FULL_UNICODE;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_types::Gate;

use super::DdlBinder;
use crate::bind::At;
use crate::ddl::{AlterAction, Ddl};
use crate::parse::{CollationSource, Rebuilt, Setting, TableName};

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message.into())
}

impl DdlBinder<'_> {
    pub(super) fn create_collation(
        &mut self,
        name: &TableName,
        if_not_exists: bool,
        source: &CollationSource,
    ) -> Result<Ddl> {
        let (schema, own) = self.place_of(&name.parts).at(name.position)?;
        let mut locale = match source {
            CollationSource::Copy(other) => self.copied_locale(&other.parts)?,
            CollationSource::Options(options) => self.defined_locale(options)?,
        };
        locale.rules()?;
        locale.version = locale.version.take().or_else(|| locale.actual_version());
        if self.ctx.snapshot.collation_in(schema, &own).is_some() {
            let message = format!("collation \"{own}\" already exists");
            if !if_not_exists {
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            self.effects.tell(SqlState::DUPLICATE_OBJECT, format!("{message}, skipping"));
            return Ok(Ddl::Nothing);
        }
        let head = super::user_type::new_head(schema, own);
        Ok(Ddl::CreateObject(Object::Collation(Arc::new(CollationDesc { head, locale }))))
    }

    fn copied_locale(&self, name: &[String]) -> Result<Locale> {
        let oid = self.resolver.collation(name)?;
        match self.ctx.snapshot.collation(oid) {
            Some((_, locale)) if oid != DEFAULT => Ok(Locale { version: None, ..locale.clone() }),
            _ => Err(invalid("collation \"default\" cannot be copied")),
        }
    }

    fn defined_locale(&mut self, options: &[Setting]) -> Result<Locale> {
        let conflict = || SqlError::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options");
        for (at, option) in options.iter().enumerate() {
            match option.name.as_str() {
                name if options[..at].iter().any(|earlier| earlier.name == name) => return Err(conflict()),
                "from" if options.len() == 1 => return self.copied_locale(&option.dotted(self.source)?),
                "from" => {
                    return Err(
                        conflict().with_detail("FROM cannot be specified together with any other options.")
                    );
                }
                "locale" | "lc_collate" | "lc_ctype" | "provider" | "deterministic" | "version" | "rules" => {
                }
                name => {
                    let message = format!("collation attribute \"{name}\" not recognized");
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
            }
        }
        let value = |name: &str| Some(options.iter().find(|o| o.name == name)?.text());
        if value("locale").is_some() && value("lc_collate").or(value("lc_ctype")).is_some() {
            return Err(
                conflict().with_detail("LOCALE cannot be specified together with LC_COLLATE or LC_CTYPE.")
            );
        }
        let is_nondeterministic = match value("deterministic")
            .unwrap_or_default()
            .to_ascii_lowercase()
            .as_str()
        {
            "" | "true" | "on" | "1" => false,
            "false" | "off" | "0" => true,
            _ => return Err(SqlError::new(SqlState::SYNTAX_ERROR, "deterministic requires a Boolean value")),
        };
        let needed = |name: &str| {
            value(name)
                .or(value("locale"))
                .ok_or_else(|| invalid(format!("parameter \"{name}\" must be specified")))
        };
        let mut locale = Locale { is_nondeterministic, version: value("version"), ..Locale::default() };
        match value("provider").map(|name| name.to_ascii_lowercase()).as_deref() {
            Some("icu") => {
                let name = needed("locale")?;
                (locale.canonical, locale.icu) =
                    (self.canonical_locale(&name)?, Some(self.kept_locale(name)?));
            }
            // Under 15, the provider's other locales are those of libc, which pg_dump 15 can write.
            Some("builtin")
                if self.postgres_version().is_18() || value("locale").as_deref() == Some(FULL_UNICODE) =>
            {
                locale = Locale { version: locale.version, ..Locale::of_builtin(&needed("locale")?)? };
            }
            None | Some("libc" | "builtin") => {
                (locale.collate, locale.ctype) = (needed("lc_collate")?, needed("lc_ctype")?)
            }
            Some(other) => return Err(invalid(format!("unrecognized collation provider: {other}"))),
        }
        locale.icu_rules = options.iter().find(|o| o.name == "rules").map(Setting::text);
        if locale.icu_rules.is_some() && locale.icu.is_none() {
            return Err(invalid("ICU rules cannot be specified unless locale provider is ICU"));
        }
        if is_nondeterministic && locale.icu.is_none() {
            let message = "nondeterministic collations not supported with this provider";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(locale)
    }

    /// The spelling of an ICU locale in the catalog. Since PostgreSQL 16 that is its language tag.
    fn kept_locale(&mut self, name: String) -> Result<String> {
        let is_tag = !name.is_empty() && !name.contains(['@', '_', '.']);
        if is_tag || !self.postgres_version().is_18() {
            return Ok(name);
        }
        let tag = meridian_datum::collation::standard_form(&name)?;
        self.effects.notices.push(format!("using standard form \"{tag}\" for ICU locale \"{name}\""));
        Ok(tag)
    }

    /// [`Locale::canonical`] of a new locale of the provider ICU.
    pub(super) fn canonical_locale(&self, name: &str) -> Result<Option<String>> {
        let tag = meridian_datum::collation::canonical(name)?;
        // Older nodes would drop the tag, and make other keys.
        if tag.is_some() && !self.ctx.snapshot.has(Gate::Catalog4) {
            return Err(SqlError::unsupported(format!("locale \"{name}\" during an upgrade"))
                .with_hint("Upgrade all nodes, then run SET CLUSTER SETTING version = 4."));
        }
        Ok(tag)
    }

    /// The user's collation that a name means.
    pub(super) fn named_collation(&self, name: &TableName, verb: &str) -> Result<ObjectId> {
        let id = ObjectId(self.resolver.collation(&name.parts)?);
        match self.ctx.snapshot.object(id) {
            Some(_) => Ok(id),
            None => Err(SqlError::unsupported(format!("{verb} COLLATION for a predefined collation"))),
        }
    }

    /// Gives a locale the version of this release. Returns `false` if it has that already.
    fn refresh(&mut self, locale: Option<&mut Locale>) -> bool {
        let Some(locale) = locale.filter(|locale| locale.version != locale.actual_version()) else {
            self.effects.notices.push("version has not changed".to_owned());
            return false;
        };
        let from = locale.version.take().unwrap_or_default();
        locale.version = locale.actual_version();
        self.effects
            .notices
            .push(format!("changing version from {from} to {}", locale.version.as_deref().unwrap_or("none")));
        true
    }

    /// `ALTER COLLATION name REFRESH VERSION`
    pub(super) fn refresh_collation(&mut self, name: &TableName) -> Result<Ddl> {
        let id = ObjectId(self.resolver.collation(&name.parts)?);
        self.owner_of(id)?;
        let mut own = match self.ctx.snapshot.object(id) {
            Some(Object::Collation(own)) => Some(CollationDesc::clone(own)),
            _ => None,
        };
        let is_changed = self.refresh(own.as_mut().map(|own| &mut own.locale));
        Ok(own
            .filter(|_| is_changed)
            .map_or(Ddl::Nothing, |own| Ddl::ReplaceObject(Object::Collation(Arc::new(own)))))
    }

    /// `ALTER DATABASE name REFRESH COLLATION VERSION`
    pub(super) fn refresh_database(&mut self, name: &str) -> Result<Ddl> {
        let database = self.own_database(name)?;
        let (id, mut locale, mut hints) = (database.id, database.locale(), database.notes.hints.clone());
        if !self.refresh(Some(&mut locale)) {
            return Ok(Ddl::Nothing);
        }
        locale.put_into(&mut hints);
        Ok(Ddl::Hint { table: id.into(), hints })
    }

    /// Rewrites the tables of a REINDEX whose keys have another version of a collation. `None` if there are none.
    pub(super) fn reindex(&mut self, what: &Rebuilt) -> Result<Option<Ddl>> {
        let snapshot = self.ctx.snapshot;
        let database = snapshot.database(self.ctx.database).map(|d| d.id);
        let within = |schema: Option<&str>| {
            let is_within = |t: &&TableRef| {
                snapshot
                    .schema_by_id(t.schema)
                    .is_some_and(|s| Some(s.database) == database && schema.is_none_or(|name| s.name == name))
            };
            snapshot.tables().filter(is_within).cloned().collect()
        };
        let tables: Vec<TableRef> = match what {
            Rebuilt::Index(name) | Rebuilt::Table(name) => match self.resolver.find_relation(&name.parts)? {
                Some(Relation::Table(table) | Relation::Index(table, _)) => {
                    self.resolver.with_partitions(vec![table])
                }
                _ => Vec::new(),
            },
            Rebuilt::Schema(name) => within(Some(name.last())),
            Rebuilt::Database(name) if name.as_ref().is_none_or(|name| name.last() == self.ctx.database) => {
                within(None)
            }
            _ => Vec::new(),
        };
        let outdated = tables.into_iter().filter(|table| table.check_collators().is_err());
        let mut changes: Vec<Ddl> =
            outdated.map(|table| Ddl::AlterTable { table, actions: vec![AlterAction::Reindex] }).collect();
        Ok(if changes.len() > 1 { Some(Ddl::Several(changes)) } else { changes.pop() })
    }
}
