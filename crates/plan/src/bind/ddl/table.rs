//! CREATE TABLE.

use meridian_catalog::{AccessMethod, Direction, Locality, OnCommit, SchemaId};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::column::room_for_column;
use super::name::choose_name;
use super::parameters::storage_parameters;
use super::region::lie_by_region;
use super::{BoundDdl, DdlBinder, partition};
use crate::bind::definition::{Definition, ROW_ID, Taken};
use crate::bind::scope::Scope;
use crate::bind::{At, name_of};
use crate::ddl::{CreateTable, Ddl, NewColumn, NewIndex, NewInterleave};
use crate::logical::Rel;
use crate::lower::Lowerer;
use crate::parse::{Hooks, is_mere_name, like_number};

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
            room_for_column(i)?;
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
