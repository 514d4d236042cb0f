//! What ALTER TABLE tells PostgreSQL of how to keep a table, and how many may connect to a database.

use meridian_catalog::{
    Hint, IndexDesc, NamedPart, Part, TRANSACTION_IDS, TableDesc, TableRef, index_parameters_text,
    must_be_owner,
};
use meridian_datum::{DataType, PostgresVersion, Result, SqlError, SqlState};

use super::DdlBinder;
use super::parameters::check_column_option;
use crate::bind::definition::{Definition, definition_of};
use crate::bind::spanner_dialect::hidden;
use crate::ddl::{AlterAction, Ddl};
use crate::parse::HintSyntax;

/// An option that PostgreSQL 15.20 gives each column, and which an older `pg_dump` copies. It describes the server's
/// own files, so PostgreSQL discards a value that a statement sets.
const STORAGE_VERSION: &str = "pg_attver";

/// `CONNECTION LIMIT`, unless it is none.
pub(super) fn connection_hint(limit: i32) -> Option<((Part, Hint), String)> {
    (limit >= 0).then(|| ((Part::Whole, Hint::Connections), limit.to_string()))
}

/// The name under which a database or a role stores a setting.
pub(super) fn stored_setting(name: &str) -> &str {
    if name.eq_ignore_ascii_case("postgres_version") { PostgresVersion::STORED_SETTING } else { name }
}

impl DdlBinder<'_> {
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
        // PostgreSQL has no such setting, so it is kept apart from those that dumps have.
        if setting.is_none_or(|setting| setting.eq_ignore_ascii_case(TRANSACTION_IDS)) {
            let (key, era) = ((Part::Whole, Hint::DenseIds), self.ctx.snapshot.version().to_string());
            match value.map(str::to_ascii_lowercase).as_deref() {
                Some("dense") => drop(hints.entry(key).or_insert(era)),
                Some("clock") | None => drop(hints.remove(&key)),
                Some(other) => {
                    let message = format!("invalid value for parameter \"{TRANSACTION_IDS}\": \"{other}\"");
                    return Err(
                        SqlError::invalid_parameter(message).with_hint("Available values: clock, dense.")
                    );
                }
            }
            if setting.is_some() {
                return Ok(Ddl::Hint { table: database.id.into(), hints });
            }
        }
        let (setting, mut settings) = (setting.map(stored_setting), meridian_catalog::settings_in(&hints));
        settings.retain(|(known, _)| setting.is_some_and(|setting| setting != known));
        settings.extend(setting.zip(value).map(|(name, value)| (name.to_owned(), value.to_owned())));
        let text: String = settings.iter().map(|(name, value)| format!("{name}={value}\0")).collect();
        hints.remove(&(Part::Whole, Hint::Settings));
        hints.extend((!text.is_empty()).then_some(((Part::Whole, Hint::Settings), text)));
        Ok(Ddl::Hint { table: database.id.into(), hints })
    }

    pub(super) fn own_database(&self, name: &str) -> Result<&meridian_catalog::DatabaseDesc> {
        let name = self.ctx.snapshot.whole_database_name(name);
        let Some(database) = self.ctx.snapshot.database(name) else {
            let message = format!("database \"{name}\" does not exist");
            return Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, message));
        };
        if !self.resolver.authority().is(&database.owner) {
            return Err(must_be_owner("database", name));
        }
        Ok(database)
    }

    /// Remembers the index of a CLUSTER, for later ones that name none.
    pub(super) fn mark_clustered(&mut self, table: &crate::parse::TableName, index: &str) -> Result<Ddl> {
        let table = self.resolver.stored_table(&table.parts, table.position)?;
        self.guard(&table);
        let mut hints = table.notes.hints.clone();
        hints.retain(|(_, hint), _| *hint != Hint::Clustered);
        let named = table.all_indexes().filter(|i| i.name == index && table.partitioning.is_none());
        hints.extend(named.map(|i| ((Part::Index(i.id), Hint::Clustered), String::new())));
        Ok(if hints == table.notes.hints {
            Ddl::Nothing
        } else {
            Ddl::Hint { table: table.id.into(), hints }
        })
    }

    /// Refuses to let a logged table refer to an unlogged one. PostgreSQL would not load the dump.
    fn check_logging(&self, table: &TableDesc, to_logged: bool) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let is_logged = |t: &TableDesc| !t.notes.hints.contains_key(&(Part::Whole, Hint::Unlogged));
        if is_logged(table) == to_logged {
            return Ok(());
        }
        let others: Vec<&TableRef> = if to_logged {
            table.foreign_keys.iter().filter_map(|key| snapshot.table(key.parent)).collect()
        } else {
            snapshot.keys_to(table.id).into_iter().map(|(child, _)| child).collect()
        };
        let Some(other) = others.into_iter().find(|t| t.id != table.id && is_logged(t) != to_logged) else {
            return Ok(());
        };
        let (to, kind) = if to_logged { ("logged", "unlogged") } else { ("unlogged", "logged") };
        let message = format!(
            "could not change table \"{}\" to {to} because it references {kind} table \"{}\"",
            table.name, other.name
        );
        Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message))
    }

    /// Refuses PostgreSQL's storage parameters for a partitioned table, which it would not load from a dump.
    pub(super) fn refuse_partitioned_parameters<'n>(
        &self,
        mut names: impl Iterator<Item = &'n String>,
    ) -> Result<()> {
        if self.postgres_version().is_18()
            && names.any(|name| !super::ttl::is_ttl_parameter(name) && !name.starts_with("toast."))
        {
            let message = "cannot specify storage parameters for a partitioned table";
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                .with_hint("Specify storage parameters for its leaf partitions instead."));
        }
        Ok(())
    }

    pub(super) fn hint(&mut self, s: &HintSyntax) -> Result<Ddl> {
        let Some(table) = self.altered(&s.table.parts, s.table.position, s.if_exists)? else {
            return Ok(Ddl::Nothing);
        };
        if !self.resolver.authority().is(&table.owner) {
            return Err(must_be_owner("table", &table.name));
        }
        check_hint(&table, &definition_of(self.ctx.snapshot, &table), &s.part, s.hint, s.value.as_deref())?;
        // Since PostgreSQL 18.
        if s.hint == Hint::Unlogged && table.partitioning.is_some() && self.postgres_version().is_18() {
            let action = if s.value.is_some() { "SET UNLOGGED" } else { "SET LOGGED" };
            let message = format!("ALTER action {action} cannot be performed on relation \"{}\"", table.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                .with_detail("This operation is not supported for partitioned tables."));
        }
        if s.hint == Hint::Unlogged && self.postgres_version().is_18() {
            self.check_logging(&table, s.value.is_none())?;
        }
        if crate::ddl::guards::stops_writers(s.hint) {
            self.guard(&table);
        }
        let mut next = TableDesc::clone(&table);
        next.set_hint(&s.part, s.hint, s.value.clone());
        Ok(Ddl::Hint { table: table.id.into(), hints: next.notes.hints })
    }
}

/// Refuses a hint about a part that does not exist, or that it does not fit.
pub(super) fn check_hint(
    table: &TableDesc,
    d: &Definition,
    part: &NamedPart,
    hint: Hint,
    value: Option<&str>,
) -> Result<()> {
    match part {
        NamedPart::Whole | NamedPart::Check(_) => Ok(()),
        NamedPart::Column(name) => {
            let Some(column) = d.columns.iter().find(|c| c.name == *name && !c.hidden) else {
                let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
                return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
            };
            check_for_type(hint, value, &column.ty)
        }
        NamedPart::Index(name) => {
            let Some(index) = table.all_indexes().find(|i| table.is_named(i) && i.name == *name) else {
                let message = format!("index \"{name}\" for table \"{}\" does not exist", table.name);
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
            };
            if hint == Hint::Identity { check_identity(table, index) } else { Ok(()) }
        }
    }
}

/// A type of fixed length has no compression and only PLAIN storage. PostgreSQL would not load the dump otherwise.
pub(super) fn check_for_type(hint: Hint, value: Option<&str>, ty: &DataType) -> Result<()> {
    let refusal = match (hint, value) {
        _ if ty.len() < 0 => return Ok(()),
        (Hint::Compression, Some(_)) => "does not support compression",
        (Hint::Storage, Some(storage)) if storage != "p" => "can only have storage PLAIN",
        _ => return Ok(()),
    };
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, format!("column data type {ty} {refusal}")))
}

/// `ALTER COLUMN ... SET (...)` and `RESET (...)`, after the statement's `earlier` actions.
pub(super) fn column_options(
    snapshot: &meridian_catalog::CatalogSnapshot,
    table: &TableDesc,
    column: &crate::ddl::NewColumn,
    changes: &[(String, Option<String>)],
    earlier: &[AlterAction],
) -> Result<AlterAction> {
    let part = NamedPart::Column(column.name.clone());
    let changed = earlier.iter().rev().find_map(|action| match action {
        AlterAction::SetHint(other, Hint::Options, text) if *other == part => Some(text.as_ref()),
        _ => None,
    });
    let mut options =
        meridian_catalog::hint_pairs(changed.unwrap_or_else(|| table.hint(&part, Hint::Options)));
    for (name, value) in changes {
        options.retain(|(other, _)| other != name);
        if let Some(value) = value {
            match name.as_str() {
                STORAGE_VERSION => continue,
                hidden::OPTION => hidden::check(snapshot, &column.ty, value)?,
                _ => check_column_option(name, value)?,
            }
            options.push((name.clone(), value.clone()));
        }
    }
    Ok(AlterAction::SetHint(part, Hint::Options, index_parameters_text(&options)))
}

/// Refuses an index by whose columns rows can't be told apart.
fn check_identity(table: &TableDesc, index: &IndexDesc) -> Result<()> {
    let name = &index.name;
    let is_key = index.unique || index.is_temporal() && index.timing() == meridian_catalog::Timing::Immediate;
    let (state, message) = if index.is_shown_unique() && index.timing() != meridian_catalog::Timing::Immediate
    {
        (
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("cannot use non-immediate index \"{name}\" as replica identity"),
        )
    } else if !is_key {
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
