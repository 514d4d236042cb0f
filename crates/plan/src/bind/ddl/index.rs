//! CREATE INDEX and DROP INDEX.

use meridian_catalog::{AccessMethod, Direction, Relation, TableRef};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use super::access_method::{access_method, check_key_type};
use super::constraint::{ordinal_of, plain_columns};
use super::name::choose_name;
use super::parameters::index_parameters;
use crate::bind::At;
use crate::bind::definition::{Definition, definition_of};
use crate::ddl::{Ddl, KeyPart, NewExpression, NewIndex};
use crate::parse::TableName;
use crate::parse::ddl::{CreateIndex, IndexElement};

impl DdlBinder<'_> {
    pub(super) fn create_index(&mut self, c: &CreateIndex) -> Result<Ddl> {
        let table = self.resolver.stored_table(&c.table.name.parts, c.table.name.position)?;
        // The plan of a statement that skips its index names no table, so the owner is checked here.
        self.owner_of(table.id.into())?;
        self.guard(&table);
        let bound = match table.partitioning.is_some() {
            true => self.create_partitioned_index(c, table.clone()),
            false => self.index_on(c, &table),
        };
        super::doubtful::doubt(table, false, bound)
    }

    /// Binds CREATE INDEX for one table, without its partitions.
    pub(super) fn index_on(&mut self, c: &CreateIndex, table: &TableRef) -> Result<Ddl> {
        self.may_create(table.schema.into())?;
        let method = access_method(c)?;
        if method != AccessMethod::Btree && c.buckets > 0 {
            return Err(SqlError::unsupported("an inverted index USING HASH"));
        }
        if c.is_global && table.row_region.is_none() {
            let message = format!("table \"{}\" has no regional indexes", table.name);
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
                .with_hint("LOCALITY GLOBAL is for the indexes of REGIONAL BY ROW tables."));
        }
        let d = definition_of(self.ctx.snapshot, table);
        let elements = if c.unique { self.telling_cases_apart(&c.columns, &d)? } else { c.columns.clone() };
        let (columns, expressions) = self.index_key(&super::collated_key::bare(&elements), &d)?;
        let types: Vec<DataType> = columns
            .iter()
            .map(|(o, _)| match o.checked_sub(d.columns.len()) {
                Some(e) => expressions[e].ty.clone(),
                None => d.columns[*o].ty.clone(),
            })
            .collect();
        let mut parts = key_parts(method, &elements, &types)?;
        self.collate_parts(&mut parts, &elements, method, &d)?;
        for (part, ty) in parts.iter().zip(&types) {
            if c.unique {
                self.check_unique_part(ty)?;
            }
            self.check_class(method, part.class, ty)?;
            check_key_type(method, part.class, ty)?;
        }
        let near = self.near(method, (&parts, &types), &c.parameters)?;
        let storing = plain_columns(&c.include, &d)?;
        let name = match &c.name {
            Some(n) => n.clone(),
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
            return self.already_exists(table.schema, &name, c.if_not_exists);
        }
        let predicate = c.predicate.as_ref().map(|e| self.index_predicate(e, &d)).transpose()?;
        let settings = self.index_settings(&expressions, predicate.as_deref(), &d)?;
        let index = NewIndex {
            name,
            method,
            unique: c.unique,
            nulls_equal: c.unique && c.nulls_equal,
            is_global: c.is_global,
            is_constraint: false,
            columns,
            parts,
            expressions,
            storing,
            predicate,
            settings,
            buckets: c.buckets,
            excluded: None,
            parameters: if near.is_some() {
                super::near::graph_parameters(&c.parameters)
            } else {
                index_parameters(method, &c.parameters, &c.columns)?
            },
            near,
        };
        if let Some(clause) = &c.interleave {
            self.check_interleaved_index(table, &index, clause).at(clause.position)?;
        }
        let table = table.clone();
        Ok(Ddl::CreateIndex { table, index, more: Vec::new(), if_not_exists: c.if_not_exists })
    }

    /// Resolves an index key to ordinals. Expressions get the ordinals after the table's columns.
    pub(super) fn index_key(
        &mut self,
        columns: &[IndexElement],
        d: &Definition,
    ) -> Result<(Vec<(usize, Direction)>, Vec<NewExpression>)> {
        let mut key: Vec<(usize, Direction)> = Vec::with_capacity(columns.len());
        let mut expressions: Vec<NewExpression> = Vec::new();
        for c in columns {
            if let ast::Expr::Identifier(i) = crate::bind::expr::strip_nested(&c.expr) {
                let ordinal = ordinal_of(i, d)?;
                let order = c.direction.unwrap_or_default();
                if key.iter().all(|(o, _)| *o != ordinal) {
                    key.push((ordinal, order));
                    continue;
                }
                // A key has each column once, so a repetition is an expression, which needs no parentheses.
                key.push((d.columns.len() + expressions.len(), order));
                expressions.push(NewExpression { is_call: true, ..self.index_expression(&c.expr, d)? });
                continue;
            }
            let order = c.direction.unwrap_or_default();
            key.push((d.columns.len() + expressions.len(), order));
            expressions.push(self.index_expression(&c.expr, d)?);
        }
        // As in PostgreSQL, a repeated name gets a number.
        let mut names: Vec<String> =
            key.iter().filter_map(|(o, _)| Some(d.columns.get(*o)?.name.clone())).collect();
        for e in &mut expressions {
            let base = e.name.clone();
            let numbered = (1u32..).map(|n| format!("{base}{n}"));
            e.name = std::iter::once(base.clone())
                .chain(numbered)
                .find(|n| !names.contains(n))
                .expect("there are more numbers than names");
            names.push(e.name.clone());
        }
        Ok((key, expressions))
    }

    pub(super) fn drop_indexes(
        &mut self,
        names: &[TableName],
        if_exists: bool,
        cascade: bool,
    ) -> Result<Ddl> {
        let mut indexes = Vec::new();
        for n in names {
            let parts = &n.parts;
            match self.resolver.find_relation(parts)? {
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
        Ok(match self.keys_on_indexes(&indexes, cascade)? {
            Some(keys) => Ddl::Several(vec![Ddl::Drop(keys), Ddl::DropIndex { indexes }]),
            None if indexes.is_empty() => Ddl::Nothing,
            None => Ddl::DropIndex { indexes },
        })
    }
}

/// The operator class and NULL order of each key element. `types` are the elements' types.
pub(super) fn key_parts(
    method: AccessMethod,
    columns: &[IndexElement],
    types: &[DataType],
) -> Result<Vec<KeyPart>> {
    let part = |(c, ty): (&IndexElement, &DataType)| {
        let descending = c.direction == Some(Direction::Descending);
        let class = match &c.operator_class {
            None => None,
            Some(name) => meridian_introspection::operator_class(method, name.last(), ty).at(name.position)?,
        };
        Ok(KeyPart {
            class,
            nulls_apart: c.nulls_first.is_some_and(|first| first != descending),
            collation: None,
        })
    };
    columns.iter().zip(types).map(part).collect()
}
