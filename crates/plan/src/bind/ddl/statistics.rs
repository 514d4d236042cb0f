//! CREATE STATISTICS.

use std::sync::Arc;

use meridian_catalog::{Object, ObjectId, STATISTICS_KINDS, SchemaId, StatisticsDesc};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use crate::bind::At;
use crate::ddl::Ddl;
use crate::parse::TableName;

/// Columns of one object, as in PostgreSQL.
const COLUMNS_MAX: usize = 8;

impl DdlBinder<'_> {
    fn statistics_in(&self, schema: SchemaId, name: &str) -> Option<ObjectId> {
        let is_it = |o: &&Object| matches!(o, Object::Statistics(s) if s.head.schema == schema && s.head.name == name);
        self.ctx.snapshot.objects().find(is_it).map(Object::id)
    }

    /// The statistics object that a name means.
    pub(super) fn named_statistics(&self, name: &TableName) -> Result<ObjectId> {
        let snapshot = self.ctx.snapshot;
        let (own, qualifier) = name.parts.split_last().expect("a name has a part");
        let schemas = qualifier.last().map_or(self.ctx.search_path, std::slice::from_ref);
        let found = schemas.iter().find_map(|schema| {
            let schema = if schema == "$user" { self.ctx.user } else { schema };
            self.statistics_in(snapshot.schema(snapshot.database(self.ctx.database)?.id, schema)?.id, own)
        });
        found.ok_or_else(|| {
            let message = format!("statistics object \"{}\" does not exist", name.parts.join("."));
            SqlError::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    pub(super) fn create_statistics(
        &mut self,
        name: &TableName,
        if_not_exists: bool,
        kinds: &[String],
        columns: &[(String, u32)],
        table: &TableName,
    ) -> Result<Ddl> {
        let table = self.with_binder(|b| b.command_table(table))?;
        self.owner_of(table.id.into())?;
        if table.schema == SchemaId::TEMPORARY || table.partitioning.is_some() {
            return Err(SqlError::unsupported("statistics on a temporary or a partitioned table"));
        }
        let (schema, own) = self.place_of(&name.parts).at(name.position)?;
        if self.statistics_in(schema, &own).is_some() {
            let message = format!("statistics object \"{own}\" already exists");
            if !if_not_exists {
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            self.effects.tell(SqlState::DUPLICATE_OBJECT, format!("{message}, skipping"));
            return Ok(Ddl::Nothing);
        }
        if columns.len() > COLUMNS_MAX {
            let message = format!("cannot have more than {COLUMNS_MAX} columns in statistics");
            return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message));
        }
        let mut ids = Vec::with_capacity(columns.len());
        for (name, at) in columns {
            let Some((_, column)) = table.column_by_name(name).filter(|(_, c)| !c.hidden) else {
                let message = format!("column \"{name}\" does not exist");
                return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(*at));
            };
            if !column.ty.is_comparable() {
                return Err(
                    SqlError::unsupported(format!("statistics on a column of type {}", column.ty)).at(*at)
                );
            }
            if ids.contains(&column.id) {
                let message = "duplicate column name in statistics definition";
                return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
            }
            ids.push(column.id);
        }
        if ids.len() < 2 {
            let message = "extended statistics require at least 2 columns";
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        if let Some(kind) = kinds.iter().find(|kind| STATISTICS_KINDS.iter().all(|(known, _)| known != kind))
        {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("unrecognized statistics kind \"{kind}\""),
            ));
        }
        ids.sort_unstable();
        let asked = STATISTICS_KINDS
            .iter()
            .filter(|(name, _)| kinds.is_empty() || kinds.iter().any(|kind| kind == name));
        let (head, kinds) =
            (super::user_type::new_head(schema, own), asked.map(|(_, letter)| *letter).collect());
        let desc = StatisticsDesc { head, table: table.id, columns: ids, kinds };
        Ok(Ddl::CreateObject(Object::Statistics(Arc::new(desc))))
    }
}
