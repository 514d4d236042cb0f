//! CREATE and ALTER STATISTICS, and the targets of indexes.

use std::sync::Arc;

use meridian_catalog::{
    ColumnId, Hint, Object, ObjectId, Part, Relation, STATISTICS_COLUMNS_MAX, STATISTICS_KINDS, SchemaId,
    Sql, StatisticsDesc, TableRef, choose_name, hint_pairs, index_parameters_text,
};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use crate::bind::definition::Definition;
use crate::bind::expr::{Clause, Cx, position};
use crate::bind::scope::Scope;
use crate::bind::system_column::is_system_column;
use crate::bind::{At, name_of, undefined_table};
use crate::ddl::Ddl;
use crate::parse::TableName;

/// The largest target of SET STATISTICS, as in PostgreSQL.
const TARGET_MAX: u32 = 10_000;

fn refused(what: &str) -> SqlError {
    SqlError::unsupported(format!("statistics creation on {what}"))
}

/// The column that a part of CREATE STATISTICS names.
fn named_column(table: &TableRef, name: &str) -> Result<ColumnId> {
    match table.column_by_name(name).filter(|(_, c)| !c.hidden) {
        Some((_, column)) if column.is_virtual => Err(refused("virtual generated columns")),
        Some((_, column)) if !column.ty.is_comparable() => {
            Err(refused(&format!("a column of type {}", column.ty)))
        }
        Some((_, column)) => Ok(column.id),
        None if is_system_column(name) => Err(refused("system columns")),
        None => Err(SqlError::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"))),
    }
}

/// The letters of the kinds that an object of so many parts has.
fn kind_letters(kinds: &[String], parts: usize) -> Result<String> {
    if let Some(kind) = kinds.iter().find(|kind| STATISTICS_KINDS.iter().all(|(known, _)| known != kind)) {
        return Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            format!("unrecognized statistics kind \"{kind}\""),
        ));
    }
    if parts == 1 && !kinds.is_empty() {
        let message =
            "when building statistics on a single expression, statistics kinds may not be specified";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let is_asked = |name: &str| parts > 1 && kinds.is_empty() || kinds.iter().any(|kind| kind == name);
    Ok(STATISTICS_KINDS.iter().filter(|(name, _)| is_asked(name)).map(|(_, letter)| *letter).collect())
}

impl DdlBinder<'_> {
    fn statistics_in(&self, schema: SchemaId, name: &str) -> Option<ObjectId> {
        let is_it = |o: &&Object| matches!(o, Object::Statistics(s) if s.head.schema == schema && s.head.name == name);
        self.ctx.snapshot.objects_with(meridian_catalog::directory::of_name(name)).find(is_it).map(Object::id)
    }

    /// The statistics object that a name means.
    pub(super) fn named_statistics(&self, name: &TableName) -> Result<ObjectId> {
        let snapshot = self.ctx.snapshot;
        let (own, qualifier) = name.parts.split_last().expect("a name has a part");
        qualifier.last().map_or(Ok(()), |schema| self.resolver.check_schema(schema))?;
        let schemas = qualifier.last().map_or(self.ctx.search_path, std::slice::from_ref);
        let found = schemas.iter().find_map(|schema| {
            if schema == "pg_temp" {
                return self.statistics_in(SchemaId::TEMPORARY, own);
            }
            let schema = if schema == "$user" { self.ctx.user } else { schema };
            self.statistics_in(snapshot.schema(snapshot.database(self.ctx.database)?.id, schema)?.id, own)
        });
        found.ok_or_else(|| {
            let message = format!("statistics object \"{}\" does not exist", name.parts.join("."));
            SqlError::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    /// An expression of a statistics object, as it is stored.
    fn statistics_expression(&mut self, e: &ast::Expr, table: &TableRef) -> Result<Sql> {
        if super::column::reads_system_column(e, table) {
            return Err(refused("system columns"));
        }
        let cols = self.draft.new_cols(table.columns.len());
        let row = self.with_binder(|b| b.target_scope(table, None, &cols));
        let scope = Scope { from: row.clone(), ..Scope::default() };
        let e = &crate::bind::stars::with_marked_rows(e);
        let (bound, findings) = self
            .with_findings(|b| b.defining().typed_expr(e, &mut Cx::new(&scope, Clause::IndexExpression)))?;
        for col in bound.cols().iter() {
            match cols.iter().position(|own| *own == col).map(|at| &table.columns[at]) {
                Some(column) if column.is_virtual => return Err(refused("virtual generated columns")),
                Some(column) if !column.hidden => {}
                _ => return Err(refused("system columns")),
            }
        }
        let ty = bound.ty();
        let sql =
            self.with_binder(|b| b.text_over_row((e, &ty), &findings, table.id.into(), &row.tables[0]))?;
        self.params.refuse_any()?;
        findings.check_read_back(&*self.with_binder(|b| b.kept_findings(&sql, table))?)?;
        Ok(sql)
    }

    pub(super) fn create_statistics(
        &mut self,
        name: Option<&TableName>,
        if_not_exists: bool,
        kinds: &[String],
        parts: &[ast::Expr],
        table: &TableName,
    ) -> Result<Ddl> {
        let table = self.with_binder(|b| b.command_table(table))?;
        self.owner_of(table.id.into())?;
        if table.schema == SchemaId::TEMPORARY || table.partitioning.is_some() {
            return Err(SqlError::unsupported("statistics on a temporary or a partitioned table"));
        }
        let column_name =
            |e: &ast::Expr| if let ast::Expr::Identifier(name) = e { Some(name_of(name)) } else { None };
        let (schema, own) = match name {
            Some(name) => self.place_of(&name.parts).at(name.position)?,
            None => {
                let names: Vec<String> =
                    parts.iter().map(|e| column_name(e).unwrap_or_else(|| "expr".into())).collect();
                let is_taken = |name: &str| self.statistics_in(table.schema, name).is_some();
                (table.schema, choose_name(&table.name, &names, "stat", &is_taken))
            }
        };
        if self.statistics_in(schema, &own).is_some() {
            let message = format!("statistics object \"{own}\" already exists");
            if !if_not_exists {
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            self.effects.tell(SqlState::DUPLICATE_OBJECT, format!("{message}, skipping"));
            return Ok(Ddl::Nothing);
        }
        if parts.len() > STATISTICS_COLUMNS_MAX {
            let message = format!("cannot have more than {STATISTICS_COLUMNS_MAX} columns in statistics");
            return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message));
        }
        let (mut columns, mut expressions) = (Vec::new(), Vec::new());
        for part in parts {
            match column_name(part) {
                Some(name) => columns.push(named_column(&table, &name).at(position(part))?),
                None => expressions.push(self.statistics_expression(part, &table)?),
            }
        }
        let duplicate = |what: &str| {
            Err(SqlError::new(
                SqlState::DUPLICATE_COLUMN,
                format!("duplicate {what} in statistics definition"),
            ))
        };
        columns.sort_unstable();
        if columns.windows(2).any(|pair| pair[0] == pair[1]) {
            return duplicate("column name");
        }
        if (1..expressions.len()).any(|at| expressions[..at].contains(&expressions[at])) {
            return duplicate("expression");
        }
        if parts.len() == 1 && expressions.is_empty() {
            let message = "extended statistics require at least 2 columns";
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        let (head, kinds) = (super::user_type::new_head(schema, own), kind_letters(kinds, parts.len())?);
        let desc = StatisticsDesc { head, table: table.id, columns, expressions, target: None, kinds };
        Ok(Ddl::CreateObject(Object::Statistics(Arc::new(desc))))
    }

    /// Copies the statistics objects of a LIKE clause's table. `places` has the new ordinals of its columns.
    pub(super) fn like_statistics(
        &self,
        table: &TableRef,
        places: &[(ColumnId, usize)],
        with_comments: bool,
        d: &mut Definition,
    ) {
        // The columns of a new table are numbered from 1.
        let moved = |id: ColumnId| {
            places.iter().find(|(old, _)| *old == id).map_or(id, |(_, at)| ColumnId(*at as u32 + 1))
        };
        let copied = |sql: &Sql| {
            let refs = sql.refs.iter().map(|&(id, part)| match part {
                _ if id.0 != table.id.0 => (id, part),
                Part::Column(column) => (ObjectId(0), Part::Column(moved(column))),
                _ => (ObjectId(0), part),
            });
            Sql { text: sql.text.clone(), refs: refs.collect(), ..Sql::default() }
        };
        let users: std::collections::BTreeSet<_> =
            self.ctx.snapshot.users(table.id.into()).iter().map(|user| user.from.0).collect();
        for object in users.into_iter().filter_map(|id| self.ctx.snapshot.object(id)) {
            let Object::Statistics(source) = object else { continue };
            if source.table != table.id {
                continue;
            }
            let names = source.columns.iter().map(|id| table.part_name(table.ordinal(*id)));
            let words: Vec<String> =
                names.chain(source.expressions.iter().map(|_| "expr".to_owned())).collect();
            let mut copy = StatisticsDesc {
                head: super::user_type::new_head(SchemaId(0), String::new()),
                table: meridian_catalog::TableId(0),
                columns: source.columns.iter().map(|id| moved(*id)).collect(),
                expressions: source.expressions.iter().map(copied).collect(),
                target: None,
                kinds: source.kinds.clone(),
            };
            copy.columns.sort_unstable();
            if with_comments {
                copy.head.notes.comments.clone_from(&source.head.notes.comments);
            }
            d.statistics.push((words, copy));
        }
    }

    /// Gives the copies of [`Self::like_statistics`] their schema and their names.
    pub(super) fn name_statistics(&self, schema: SchemaId, d: &mut Definition) -> Vec<StatisticsDesc> {
        let mut named: Vec<StatisticsDesc> = Vec::new();
        for (words, mut copy) in std::mem::take(&mut d.statistics) {
            let is_taken = |name: &str| {
                self.statistics_in(schema, name).is_some() || named.iter().any(|s| s.head.name == name)
            };
            copy.head.name = choose_name(&d.table, &words, "stat", &is_taken);
            copy.head.schema = schema;
            named.push(copy);
        }
        named
    }

    /// The target to store for a number of SET STATISTICS. `None` is the default.
    fn statistics_target(&mut self, number: i32) -> Result<Option<u32>> {
        if number < -1 {
            return Err(SqlError::invalid_parameter(format!("statistics target {number} is too low")));
        }
        let target = u32::try_from(number).ok();
        if target.is_some_and(|target| target > TARGET_MAX) {
            self.effects.tell(SqlState::WARNING, format!("lowering statistics target to {TARGET_MAX}"));
        }
        Ok(target.map(|target| target.min(TARGET_MAX)))
    }

    /// `ALTER INDEX ... ALTER COLUMN ... SET STATISTICS`. Expressions have no statistics, so it is stored for dumps alone.
    pub(super) fn set_index_target(
        &mut self,
        name: &TableName,
        if_exists: bool,
        column: usize,
        target: i32,
    ) -> Result<Ddl> {
        let (table, id) = match self.resolver.find_relation(&name.parts)? {
            Some(Relation::Index(table, id)) => (table, id),
            Some(_) => {
                let message = format!("\"{}\" is not an index", name.last());
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            None if if_exists => {
                self.effects.notices.push(format!("relation \"{}\" does not exist, skipping", name.last()));
                return Ok(Ddl::Nothing);
            }
            None => return Err(undefined_table(&name.parts).at(name.position)),
        };
        self.owner_of(table.id.into())?;
        let index = table.index(id).expect("a relation's index is its table's");
        if column > index.columns.len() + index.storing.len() {
            let message = format!("column number {column} of relation \"{}\" does not exist", index.name);
            return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
        }
        let part = index.columns.get(column - 1);
        if !index.expressions.iter().any(|e| part.is_some_and(|part| part.column == e.id)) {
            let message =
                format!("cannot alter statistics on non-expression column of index \"{}\"", index.name);
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Alter statistics on table column instead."));
        }
        let (mut hints, key, number) =
            (table.notes.hints.clone(), (Part::Index(id), Hint::Statistics), column.to_string());
        let mut targets = hint_pairs(hints.remove(&key).as_ref());
        targets.retain(|(other, _)| *other != number);
        targets.extend(self.statistics_target(target)?.map(|target| (number, target.to_string())));
        hints.extend(index_parameters_text(&targets).map(|text| (key, text)));
        Ok(Ddl::Hint { table: table.id.into(), hints })
    }

    /// `ALTER STATISTICS ... SET STATISTICS`
    pub(super) fn set_statistics_target(
        &mut self,
        name: &TableName,
        if_exists: bool,
        target: i32,
    ) -> Result<Ddl> {
        let target = self.statistics_target(target)?;
        let id = match self.named_statistics(name) {
            Err(error) if if_exists && super::drop::is_missing(&error) => {
                self.effects.notices.push(format!("{}, skipping", error.message));
                return Ok(Ddl::Nothing);
            }
            found => found?,
        };
        self.owner_of(id)?;
        let Some(Object::Statistics(known)) = self.ctx.snapshot.object(id) else { return Ok(Ddl::Nothing) };
        let desc = StatisticsDesc { target, ..StatisticsDesc::clone(known) };
        Ok(Ddl::ReplaceObject(Object::Statistics(Arc::new(desc))))
    }
}
