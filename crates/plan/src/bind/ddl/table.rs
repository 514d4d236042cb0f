//! CREATE TABLE, CREATE INDEX, CREATE DATABASE, their DROP statements, and TRUNCATE.

use meridian_catalog::{AccessMethod, Direction, Locality, OnCommit, Relation, SchemaId, TableRef};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast::{self, ObjectType};

use super::access_method::{access_method, check_key_type};
use super::definition::{choose_name, key_parts, plain_columns};
use super::hint::connection_hint;
use super::parameters::{index_parameters, storage_parameters};
use super::region::{lie_by_region, new_regions};
use super::{BoundDdl, DdlBinder, drop, partition};
use crate::bind::definition::{Definition, ROW_ID, Taken, definition_of};
use crate::bind::scope::Scope;
use crate::bind::{At, name_of, names_of, position_of, undefined_table};
use crate::ddl::{CreateTable, Ddl, NewColumn, NewIndex, NewInterleave};
use crate::logical::Rel;
use crate::lower::Lowerer;
use crate::parse::{Hooks, NewRegions, RoleName, is_mere_name, like_number};

impl DdlBinder<'_> {
    pub(super) fn create_table(&mut self, c: &ast::CreateTable, hooks: &Hooks) -> Result<BoundDdl> {
        refuse_table_options(c)?;
        let tag = if c.query.is_some() { "CREATE TABLE AS" } else { "CREATE TABLE" };
        let (schema, name) =
            if c.temporary { self.temporary_name(&c.name)? } else { self.new_name(&c.name)? };
        if self.ctx.snapshot.relation_in(schema, &name).is_some() {
            return Ok((self.already_exists(&name, c.if_not_exists)?, tag));
        }
        let mut d = Definition {
            schema: self.ctx.snapshot.schema_by_id(schema).map_or_else(String::new, |s| s.name.clone()),
            table: name.clone(),
            taken: Taken::of(self.ctx.snapshot, schema),
            is_temporary: schema == SchemaId::TEMPORARY,
            ..Definition::default()
        };
        d.taken.push(name.clone());
        let clauses = &hooks.partition;
        let parent = clauses.of.as_ref().map(|(name, _)| self.partition_parent(name, &d)).transpose()?;
        let query = match &c.query {
            Some(q) => Some(self.table_as(q, c, &mut d)?),
            None => {
                match &parent {
                    None => self.define(c, hooks, &mut d)?,
                    Some(parent) => self.define_partition(c, parent, &mut d)?,
                }
                None
            }
        };
        if clauses.by.is_some() {
            partition::refuse_own_checks(&d.table, partition::checks(c))?;
        }
        let partitioning = clauses.by.as_ref().map(|key| self.partitioning(key, &d)).transpose()?;
        let bound = match (&parent, &clauses.of) {
            (Some(parent), Some((_, written))) => Some((parent, self.bound(parent, &name, written)?)),
            _ => None,
        };
        let rest = bound.as_ref().map(|(parent, bound)| self.rest_of_default(parent, bound)).transpose()?;
        let primary = match d.primary.take() {
            Some(p) => p,
            None => {
                // Expressions of indexes are numbered behind all columns.
                let behind = d.columns.len();
                let places = d.indexes.iter_mut().flat_map(|i| &mut i.columns);
                places.filter(|(place, _)| *place >= behind).for_each(|(place, _)| *place += 1);
                hidden_key(&mut d)
            }
        };
        let interleave = match &hooks.interleave {
            Some(i) => Some(self.interleave(i, &d, &primary)?),
            None => None,
        };
        let locality = match &hooks.locality {
            Some(clause) => Some(self.new_locality(clause, schema, interleave.is_some())?),
            None => None,
        };
        let is_by_row = locality == Some(Locality::ByRow);
        if is_by_row && (partitioning.is_some() || bound.is_some() || query.is_some()) {
            let what = if query.is_some() { "CREATE TABLE AS" } else { "a partitioned table" };
            return Err(SqlError::unsupported(format!("REGIONAL BY ROW for {what}")));
        }
        let primary = if is_by_row { lie_by_region(primary, &mut d) } else { primary };
        let table = Box::new(CreateTable {
            schema,
            name,
            columns: d.columns,
            primary,
            indexes: d.indexes,
            checks: d.checks,
            foreign_keys: d.foreign_keys,
            comments: d.comments,
            interleave,
            storage_parameters: storage_parameters(&c.table_options)?,
            materialized: None,
            if_not_exists: c.if_not_exists,
            unlogged: c.unlogged,
            on_commit: match &c.on_commit {
                None | Some(ast::OnCommit::PreserveRows) => OnCommit::PreserveRows,
                Some(ast::OnCommit::DeleteRows) => OnCommit::DeleteRows,
                Some(ast::OnCommit::Drop) => OnCommit::Drop,
            },
            partition: bound.and_then(|(parent, bound)| {
                Some((parent.id, parent.partitioning.as_ref()?.kept(parent, &bound)))
            }),
            partitioning,
            locality,
        });
        if let Some(mut changes) = rest.filter(|rest| !rest.is_empty()) {
            changes.push(Ddl::CreateTable(table));
            return Ok((Ddl::Several(changes), tag));
        }
        Ok((
            match query {
                None => Ddl::CreateTable(table),
                Some(query) => Ddl::CreateTableAs {
                    table,
                    query: Box::new(query),
                    with_data: c.with_data.as_ref().is_none_or(|w| w.data),
                },
            },
            tag,
        ))
    }

    /// Columns first and constraints after them, so that checks may name any column.
    fn define(&mut self, c: &ast::CreateTable, hooks: &Hooks, d: &mut Definition) -> Result<()> {
        if let Some(bare) = c.columns.iter().find(|c| is_mere_name(c)) {
            let message = format!("syntax error: column \"{}\" has no type", name_of(&bare.name));
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(crate::bind::pos(bare.name.span)));
        }
        let mut later = Vec::new();
        let mut generated = Vec::new();
        let mut likened = Vec::new();
        for col in &c.columns {
            if let Some(clause) = like_number(col).and_then(|n| hooks.likes.get(n)) {
                likened.push(self.like_columns(clause, d)?);
                continue;
            }
            let mut col = col.clone();
            let ordinal = d.columns.len();
            for o in std::mem::take(&mut col.options) {
                match &o.option {
                    ast::ColumnOption::Check(_) | ast::ColumnOption::ForeignKey(_) => {
                        later.push((ordinal, o))
                    }
                    ast::ColumnOption::Generated { generation_expr: Some(e), .. } => {
                        generated.push((ordinal, e.clone()));
                    }
                    _ => col.options.push(o),
                }
            }
            self.column_def(&col, d)?;
        }
        // None of them may read another, in whichever order they stand.
        generated.iter().for_each(|(column, _)| d.columns[*column].generated = true);
        for (column, e) in &generated {
            self.generate(*column, e, d)?;
        }
        for likened in &likened {
            self.like_rest(likened, d)?;
        }
        for (_, o) in &later {
            if let ast::ColumnOption::Check(k) = &o.option {
                self.check(o.name.as_ref().or(k.name.as_ref()).map(name_of), &k.expr, false, d)?;
            }
        }
        // The primary key before unique constraints: it makes columns NOT NULL. Foreign keys may refer to either.
        let rank = |k: &ast::TableConstraint| match k {
            ast::TableConstraint::PrimaryKey(_) => 0,
            ast::TableConstraint::ForeignKey(_) => 2,
            _ => 1,
        };
        for k in (0..2).flat_map(|now| c.constraints.iter().filter(move |k| rank(k) == now)) {
            self.constraint(k, false, d)?;
        }
        for (ordinal, o) in &later {
            if let ast::ColumnOption::ForeignKey(k) = &o.option {
                self.foreign_key(k, o.name.as_ref().map(name_of), Some(*ordinal), false, d)?;
            }
        }
        for k in c.constraints.iter().filter(|k| rank(k) == 2) {
            self.constraint(k, false, d)?;
        }
        Ok(())
    }

    fn table_as(
        &mut self,
        q: &ast::Query,
        c: &ast::CreateTable,
        d: &mut Definition,
    ) -> Result<crate::physical::Plan> {
        if let Some(typed) = c.columns.iter().find(|c| !is_mere_name(c)) {
            let message =
                format!("syntax error: column \"{}\" has its type from the query", name_of(&typed.name));
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(crate::bind::pos(typed.name.span)));
        }
        if !c.constraints.is_empty() {
            let message = "syntax error: a table that is made by a query has no constraints";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        let scope = Scope::default();
        let bound = self.with_binder(|b| b.query(q, &scope))?;
        if c.columns.len() > bound.columns.len() {
            let message = "too many column names were specified";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        for (i, col) in bound.columns.iter().enumerate() {
            let name = c.columns.get(i).map_or_else(|| col.name.clone(), |n| name_of(&n.name));
            if d.columns.iter().any(|k| k.name == name) {
                let message = format!("column \"{name}\" specified more than once");
                return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
            }
            super::definition::room_for_column(i)?;
            self.check_storable(&name, &col.ty)?;
            d.columns.push(NewColumn::plain(name, col.ty.clone()));
        }
        let cols: Vec<_> = bound.columns.iter().map(|c| c.col).collect();
        if self.draft.ctes.iter().any(Rel::has_modify) {
            return Err(SqlError::unsupported("CREATE TABLE AS with a query that writes"));
        }
        Lowerer::new(self.ctx.snapshot).query(bound.rel, &cols)
    }

    fn interleave(
        &mut self,
        i: &crate::parse::InterleaveClause,
        d: &Definition,
        primary: &NewIndex,
    ) -> Result<NewInterleave> {
        let parent = self.resolver.stored_table(&i.parent, i.position)?;
        let invalid =
            |message: String| SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message).at(i.position);
        let shared = parent.key_ordinals();
        if primary.buckets > 0 || parent.primary.buckets > 0 {
            return Err(
                SqlError::unsupported("INTERLEAVE IN PARENT with a primary key USING HASH").at(i.position)
            );
        }
        if shared.len() >= primary.columns.len() || parent.hides_key() {
            return Err(invalid(format!(
                "the primary key of \"{}\" must begin with the whole primary key of its parent \"{}\" and go on",
                d.table, parent.name
            )));
        }
        for ((o, direction), k) in primary.columns.iter().zip(&parent.primary.columns) {
            let (mine, theirs) = (&d.columns[*o], &parent.columns[parent.ordinal(k.column)]);
            if !mine.ty.same_type(&theirs.ty) || *direction != k.direction || mine.name != theirs.name {
                return Err(invalid(format!(
                    "column \"{}\" of the primary key must be column \"{}\" of the parent \"{}\", of the same type",
                    mine.name, theirs.name, parent.name
                )));
            }
        }
        Ok(NewInterleave { parent: parent.id, shared_columns: shared.len(), cascade: i.cascade })
    }

    pub(super) fn create_index(&mut self, c: &ast::CreateIndex) -> Result<Ddl> {
        let parts = names_of(&c.table_name)?;
        let table = self.resolver.stored_table(&parts, position_of(&c.table_name))?;
        if table.partitioning.is_some() {
            return self.create_partitioned_index(c, table);
        }
        self.index_on(c, &table)
    }

    /// `CREATE INDEX` as a change of one table.
    pub(super) fn index_on(&mut self, c: &ast::CreateIndex, table: &TableRef) -> Result<Ddl> {
        let method = access_method(c)?;
        if method != AccessMethod::Btree && !self.clauses.buckets.is_empty() {
            return Err(SqlError::unsupported("an inverted index USING HASH"));
        }
        if !c.index_options.is_empty() || !c.alter_options.is_empty() {
            return Err(SqlError::unsupported("a storage parameter of an index"));
        }
        let d = definition_of(self.ctx.snapshot, table);
        let (columns, expressions) = self.index_key(&c.columns, &d)?;
        let types: Vec<DataType> = columns
            .iter()
            .map(|(o, _)| match o.checked_sub(d.columns.len()) {
                Some(e) => expressions[e].ty.clone(),
                None => d.columns[*o].ty.clone(),
            })
            .collect();
        let parts = key_parts(method, &c.columns, &types)?;
        for (part, ty) in parts.iter().zip(&types) {
            self.check_class(part.class)?;
            check_key_type(method, part.class, ty)?;
        }
        let near = self.near(method, (&parts, &types), &expressions, &c.with)?;
        let storing = plain_columns(&c.include, &d)?;
        let name = match &c.name {
            Some(n) => names_of(n)?.pop().unwrap_or_default(),
            None => {
                let names: Vec<String> = columns
                    .iter()
                    .map(|(o, _)| *o)
                    .chain(storing.iter().copied())
                    .map(|o| match o.checked_sub(d.columns.len()) {
                        Some(e) => expressions[e].name.clone(),
                        None => d.columns[o].name.clone(),
                    })
                    .collect();
                choose_name(&table.name, &names, "idx", &|n| d.taken.contains(n))
            }
        };
        if self.ctx.snapshot.relation_in(table.schema, &name).is_some() {
            return self.already_exists(&name, c.if_not_exists);
        }
        let predicate = c.predicate.as_ref().map(|e| self.index_predicate(e, &d)).transpose()?;
        let index = NewIndex {
            name,
            method,
            unique: c.unique,
            nulls_equal: c.unique && c.nulls_distinct == Some(false),
            is_constraint: false,
            columns,
            parts,
            expressions,
            storing,
            predicate,
            buckets: self.clauses.buckets.first().map_or(0, |clause| clause.buckets),
            excluded: None,
            parameters: if near.is_some() { Vec::new() } else { index_parameters(method, &c.with)? },
            near,
        };
        let table = table.clone();
        Ok(Ddl::CreateIndex { table, index, more: Vec::new(), if_not_exists: c.if_not_exists })
    }

    pub(super) fn drop(
        &mut self,
        kind: ObjectType,
        if_exists: bool,
        names: &[ast::ObjectName],
        cascade: bool,
    ) -> Result<BoundDdl> {
        match kind {
            ObjectType::Index => Ok((self.drop_indexes(names, if_exists)?, "DROP INDEX")),
            ObjectType::Schema => Ok((self.drop_schemas(names, if_exists, cascade)?, "DROP SCHEMA")),
            ObjectType::Table => self.drop_kind(drop::TABLE, names, if_exists, cascade),
            ObjectType::View => self.drop_kind(drop::VIEW, names, if_exists, cascade),
            ObjectType::MaterializedView => {
                self.drop_kind(drop::MATERIALIZED_VIEW, names, if_exists, cascade)
            }
            ObjectType::Sequence => self.drop_kind(drop::SEQUENCE, names, if_exists, cascade),
            ObjectType::Type => self.drop_kind(drop::TYPE, names, if_exists, cascade),
            other => Err(SqlError::unsupported(format!("DROP {other}"))),
        }
    }

    fn drop_kind(
        &mut self,
        kind: drop::Kind,
        names: &[ast::ObjectName],
        if_exists: bool,
        cascade: bool,
    ) -> Result<BoundDdl> {
        Ok((self.drop_objects(kind, names, if_exists, cascade)?, kind.tag))
    }

    fn drop_indexes(&mut self, names: &[ast::ObjectName], if_exists: bool) -> Result<Ddl> {
        let mut indexes = Vec::new();
        for n in names {
            let parts = names_of(n)?;
            match self.resolver.find_relation(&parts)? {
                Some(Relation::Index(t, id)) => {
                    let index = t.index(id).expect("a relation's index is its table's");
                    if index.constraint_oid.is_some() {
                        let message = format!(
                            "cannot drop index {0} because constraint {0} on table {1} requires it",
                            index.name, t.name
                        );
                        return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                            .with_hint(format!(
                                "You can drop constraint {} on table {} instead.",
                                index.name, t.name
                            )));
                    }
                    indexes.push((t, id));
                }
                Some(_) => {
                    let name = parts.last().map_or("", String::as_str);
                    return Err(SqlError::new(
                        SqlState::WRONG_OBJECT_TYPE,
                        format!("\"{name}\" is not an index"),
                    )
                    .with_hint("Use DROP TABLE to remove a table."));
                }
                None => {
                    let message = format!("index \"{}\" does not exist", parts.join("."));
                    if !if_exists {
                        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
                    }
                    self.effects.notices.push(format!("{message}, skipping"));
                }
            }
        }
        let indexes = self.with_partitions_of_indexes(indexes)?;
        Ok(if indexes.is_empty() { Ddl::Nothing } else { Ddl::DropIndex { indexes } })
    }

    pub(super) fn drop_database(
        &mut self,
        names: &[ast::ObjectName],
        if_exists: bool,
        force: bool,
    ) -> Result<Ddl> {
        let [name] = names else { return Err(SqlError::unsupported("DROP DATABASE of several databases")) };
        let name = names_of(name)?.pop().unwrap_or_default();
        if name == self.ctx.database {
            let message = "cannot drop the currently open database";
            return Err(SqlError::new(SqlState::OBJECT_IN_USE, message));
        }
        match self.ctx.snapshot.database(&name) {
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

    pub(super) fn truncate(&mut self, t: &ast::Truncate) -> Result<Ddl> {
        if t.partitions.is_some() || t.on_cluster.is_some() {
            return Err(SqlError::unsupported("this form of TRUNCATE"));
        }
        let mut tables = Vec::new();
        for n in &t.table_names {
            let parts = names_of(&n.name)?;
            match self.resolver.find_relation(&parts)? {
                Some(Relation::Table(table)) if table.materialized.is_none() => {
                    if table.partitioning.is_some() && (n.only || self.is_only(position_of(&n.name))) {
                        let message = "cannot truncate only a partitioned table";
                        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).with_hint(
                            "Do not specify the ONLY keyword, or use TRUNCATE ONLY on the partitions directly.",
                        ));
                    }
                    tables.push(table);
                }
                None if t.if_exists => {}
                None => return Err(undefined_table(&parts).at(position_of(&n.name))),
                Some(_) => {
                    let name = parts.last().map_or("", String::as_str);
                    return Err(SqlError::new(
                        SqlState::WRONG_OBJECT_TYPE,
                        format!("\"{name}\" is not a table"),
                    ));
                }
            }
        }
        let cascade = matches!(t.cascade, Some(ast::CascadeOption::Cascade));
        let tables = self.resolver.with_partitions(tables);
        let tables = self.with_referring(tables, cascade)?;
        let tables = self.resolver.with_partitions(tables);
        let tables = self.with_children(tables, cascade)?;
        let restarts = matches!(t.identity, Some(ast::TruncateIdentityOption::Restart));
        let columns = tables.iter().flat_map(|t| t.columns.iter().map(|c| (t.id, c.id)));
        let sequences = columns.filter(|_| restarts).flat_map(|(t, c)| self.ctx.snapshot.sequences_of(t, c));
        let restart = sequences.cloned().collect();
        Ok(if tables.is_empty() { Ddl::Nothing } else { Ddl::Truncate { tables, restart } })
    }

    /// The tables with those whose foreign keys refer to them.
    fn with_referring(&mut self, mut all: Vec<TableRef>, cascade: bool) -> Result<Vec<TableRef>> {
        let mut next = 0;
        while let Some(parent) = all.get(next).cloned() {
            next += 1;
            for (child, _) in self.ctx.snapshot.keys_to_rows(&parent) {
                if all.iter().any(|t| t.id == child.id) {
                    continue;
                }
                if !cascade {
                    let message = "cannot truncate a table referenced in a foreign key constraint";
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                        .with_detail(format!("Table \"{}\" references \"{}\".", child.name, parent.name))
                        .with_hint(format!(
                            "Truncate table \"{}\" at the same time, or use TRUNCATE ... CASCADE.",
                            child.name
                        )));
                }
                self.effects.notices.push(format!("truncate cascades to table \"{}\"", child.name));
                all.push(child.clone());
            }
        }
        Ok(all)
    }

    /// The tables with those interleaved in them, children first.
    fn with_children(&self, tables: Vec<TableRef>, cascade: bool) -> Result<Vec<TableRef>> {
        let mut all = tables;
        let mut next = 0;
        while next < all.len() {
            let parent = all[next].clone();
            for child in self.ctx.snapshot.children(parent.id) {
                if all.iter().any(|t| t.id == child.id) {
                    continue;
                }
                if !cascade {
                    let message = "cannot truncate a table with interleaved tables in it";
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                        .with_detail(format!("table {} is interleaved in table {}", child.name, parent.name))
                        .with_hint(
                            "Truncate the interleaved tables at the same time, or use TRUNCATE ... CASCADE.",
                        ));
                }
                all.push(child.clone());
            }
            next += 1;
        }
        all.sort_by_key(|t| std::cmp::Reverse(self.depth(t)));
        Ok(all)
    }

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
}

/// The row id of a table without a primary key.
pub(super) fn hidden_key(d: &mut Definition) -> NewIndex {
    let mut name = "rowid".to_owned();
    while d.columns.iter().any(|c| c.name == name) {
        name.push('_');
    }
    d.columns.push(NewColumn {
        nullable: false,
        default: Some(ROW_ID.to_owned()),
        hidden: true,
        ..NewColumn::plain(name, DataType::Int8)
    });
    let taken = |n: &str| d.taken.contains(n);
    NewIndex {
        name: choose_name(&d.table, &[], "rowid", &taken),
        method: AccessMethod::Btree,
        unique: true,
        is_constraint: false,
        columns: vec![(d.columns.len() - 1, Direction::Ascending)],
        storing: Vec::new(),
        predicate: None,
        parts: Vec::new(),
        expressions: Vec::new(),
        buckets: 0,
        excluded: None,
        near: None,
        parameters: Vec::new(),
        nulls_equal: false,
    }
}

fn refuse_table_options(c: &ast::CreateTable) -> Result<()> {
    if c.on_commit.is_some() && !c.temporary {
        let message = "ON COMMIT can only be used on temporary tables";
        return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }
    let what = if c.or_replace {
        "CREATE OR REPLACE TABLE"
    } else if c.external {
        "an external table"
    } else if c.like.is_some() {
        "CREATE TABLE ... LIKE without parentheses"
    } else if c.inherits.is_some() {
        "INHERITS"
    } else if c.clone.is_some() || c.on_cluster.is_some() || c.primary_key.is_some() || c.order_by.is_some() {
        "this form of CREATE TABLE"
    } else {
        return Ok(());
    };
    Err(SqlError::unsupported(what))
}
