//! CREATE TABLE.

use meridian_catalog::{AccessMethod, Direction, Locality, OnCommit, SchemaId};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use meridian_types::Gate;
use sqlparser::ast;

use super::column::{refuse_system_name, room_for_column};
use super::name::choose_name;
use super::parameters::storage_parameters;
use super::region::lie_by_region;
use super::row_region::{check_hidden_region, named_region};
use super::{BoundDdl, DdlBinder, partition};
use crate::bind::definition::{Definition, ROW_ID, Taken};
use crate::bind::scope::Scope;
use crate::bind::{At, name_of};
use crate::ddl::{CreateTable, Ddl, NewColumn, NewIndex};
use crate::parse::TableName;
use crate::parse::ddl::{
    ColumnOption, Constraint, ConstraintKind, CreateTableSyntax, TableBody, TableElement,
};

/// The order in which a new table's constraints are bound. It decides the numbers in generated names. The primary key
/// makes its columns NOT NULL, and foreign keys may refer to any unique key of the same table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pass {
    ColumnCheck,
    PrimaryKey,
    Other,
    ColumnForeignKey,
    ForeignKey,
}

impl Pass {
    fn of_table_constraint(constraint: &Constraint) -> Pass {
        match constraint.kind {
            ConstraintKind::PrimaryKey(_) => Pass::PrimaryKey,
            ConstraintKind::ForeignKey(_) => Pass::ForeignKey,
            _ => Pass::Other,
        }
    }
}

impl DdlBinder<'_> {
    pub(super) fn create_table(&mut self, c: &CreateTableSyntax) -> Result<BoundDdl> {
        let options = &c.options;
        if options.on_commit.is_some() && !c.temporary {
            let message = "ON COMMIT can only be used on temporary tables";
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        let tag = match c.body {
            TableBody::Query { .. } if options.is_select_into => "SELECT INTO",
            TableBody::Query { .. } => "CREATE TABLE AS",
            _ => "CREATE TABLE",
        };
        let (schema, name) = if c.temporary {
            self.temporary_relation(&c.name.parts, c.name.position)?
        } else {
            self.place_of(&c.name.parts).at(c.name.position)?
        };
        if self.ctx.snapshot.relation_in(schema, &name).is_some() {
            return Ok((self.already_exists(schema, &name, c.if_not_exists)?, tag));
        }
        if c.unlogged && schema == SchemaId::TEMPORARY {
            let message = "only temporary relations may be created in temporary schemas";
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        let mut d = Definition {
            schema: self.ctx.snapshot.schema_by_id(schema).map_or_else(String::new, |s| s.name.clone()),
            table: name.clone(),
            taken: Taken::of(self.ctx.snapshot, schema),
            is_temporary: schema == SchemaId::TEMPORARY,
            collation: self.resolver.database_collation(),
            ..Definition::default()
        };
        d.taken.push(name.clone());
        let (mut parent, mut query) = (None, None);
        match &c.body {
            TableBody::Elements(elements) => {
                if !options.inherits.is_empty() && options.partition_by.is_some() {
                    let message = "cannot create partitioned table as inheritance child";
                    return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
                }
                self.define(elements, &options.inherits, &mut d)?
            }
            TableBody::Typed { of, columns, constraints } => {
                self.define_typed(of, columns, constraints, &mut d)?
            }
            TableBody::Partition(of) => {
                let table = self.partition_parent(&of.parent, &d)?;
                self.define_partition(of, &table, &mut d)?;
                parent = Some((table, &of.bound));
            }
            TableBody::Query { columns, query: q, with_data } => {
                query = Some((Box::new(self.table_as(q, columns, &mut d)?), *with_data));
            }
        }
        self.settle_not_nulls(parent.as_ref().map(|(parent, _)| parent), &mut d)?;
        if options.partition_by.is_some() {
            partition::refuse_no_inherit(&d.table, c.body.constraints().into_iter())?;
            super::not_null::refuse_no_inherit(&d.columns)?;
            // PostgreSQL 18 no longer accepts the word, which had no effect on such a table.
            if c.unlogged && self.postgres_version().is_18() {
                return Err(SqlError::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "partitioned tables cannot be unlogged",
                ));
            }
        }
        let partitioning = options.partition_by.as_ref().map(|key| self.partitioning(key, &d)).transpose()?;
        let bound = match &parent {
            Some((parent, written)) => Some((parent, self.bound(parent, &name, written)?)),
            None => None,
        };
        let rest = bound.as_ref().map(|(parent, bound)| self.rest_of_default(parent, bound)).transpose()?;
        let primary = match d.primary.take() {
            Some(p) => p,
            None => {
                // Index expressions are numbered after the columns, so the new row id column shifts them by one.
                let behind = d.columns.len();
                let places = d.indexes.iter_mut().flat_map(|i| &mut i.columns);
                places.filter(|(place, _)| *place >= behind).for_each(|(place, _)| *place += 1);
                hidden_key(&mut d)
            }
        };
        let interleave =
            options.interleave.as_ref().map(|i| self.new_interleave(i, c, &d, &primary).at(i.position));
        let (interleave, founding) = interleave.transpose()?.unzip();
        // A partition lies like its table, unless it has a locality of its own.
        let above = parent.as_ref().map(|(above, _)| above);
        // So does a child of a table by row, or its rows would all lie in the primary region.
        let snapshot = self.ctx.snapshot;
        let takes_regions = !d.is_temporary && interleave.is_none() && options.available.is_none();
        let inherited =
            d.lineage.parents.iter().filter_map(|id| snapshot.table(*id)).filter(|_| takes_regions);
        let by_row = above.into_iter().chain(inherited).find(|above| above.row_region.is_some());
        let (locality, column) = match (&options.locality, by_row) {
            (Some(clause), _) => {
                (Some(self.new_locality(clause, schema, interleave.is_some())?), clause.column.as_deref())
            }
            (None, Some(above)) if self.ctx.snapshot.locality_of(above) == Locality::ByRow => {
                (Some(Locality::ByRow), named_region(above))
            }
            (None, _) => (None, None),
        };
        if let Some(quorums) = &options.available {
            self.define_available(quorums, &mut d)?;
        }
        let (primary, row_region) = match locality {
            Some(Locality::ByRow) if self.ctx.snapshot.has(Gate::Regions4) => {
                above.filter(|_| column.is_none()).map_or(Ok(()), |above| check_hidden_region(above))?;
                (primary, Some(self.row_region(&mut d, column)?))
            }
            Some(Locality::ByRow) => {
                if partitioning.is_some() || above.is_some() || query.is_some() || column.is_some() {
                    let what = "REGIONAL BY ROW with AS, partitions or a query before the upgrade has ended";
                    return Err(SqlError::unsupported(what));
                }
                (lie_by_region(primary, &mut d), None)
            }
            _ => (primary, None),
        };
        let storage_parameters = storage_parameters(&options.parameters)?;
        if partitioning.is_some() {
            self.refuse_partitioned_parameters(storage_parameters.iter().map(|(name, _)| name))?;
        }
        super::ttl::check_ttl(self.ctx.snapshot, &d, &storage_parameters)?;
        // Temporary and partitioned tables have no statistics objects.
        let statistics = match d.is_temporary || partitioning.is_some() {
            true => Vec::new(),
            false => self.name_statistics(schema, &mut d),
        };
        let table = Box::new(CreateTable {
            schema,
            name,
            columns: d.columns,
            primary,
            indexes: d.indexes,
            checks: d.checks,
            foreign_keys: d.foreign_keys,
            comments: d.comments,
            statistics,
            lineage: d.lineage,
            hints: d.hints,
            interleave,
            storage_parameters,
            materialized: None,
            if_not_exists: c.if_not_exists,
            unlogged: c.unlogged,
            on_commit: options.on_commit.unwrap_or(OnCommit::PreserveRows),
            partition: bound.and_then(|(parent, bound)| {
                Some((parent.id, parent.partitioning.as_ref()?.kept(parent, &bound)))
            }),
            partitioning,
            locality,
            row_region,
        });
        let mut changes: Vec<Ddl> = rest.into_iter().flatten().chain(founding.flatten()).collect();
        if !changes.is_empty() {
            changes.push(Ddl::CreateTable(table));
            return Ok((Ddl::Several(changes), tag));
        }
        let ddl = match query {
            None => Ddl::CreateTable(table),
            Some((query, with_data)) => Ddl::CreateTableAs { table, query, with_data },
        };
        Ok((ddl, tag))
    }

    /// Binds all columns first, because checks, foreign keys and generation expressions may name later ones.
    fn define(&mut self, elements: &[TableElement], parents: &[TableName], d: &mut Definition) -> Result<()> {
        let mut heritage = self.inherit_columns(parents, d)?;
        let (mut constraints, mut generated, mut sources) = (Vec::new(), Vec::new(), Vec::new());
        for element in elements {
            match element {
                TableElement::Like(clause) => sources.extend(self.like_columns(clause, &mut heritage, d)?),
                TableElement::Constraint(k) => constraints.push((Pass::of_table_constraint(k), k)),
                TableElement::Column(column) => {
                    let mut now = Vec::new();
                    let name = name_of(&column.name);
                    let merged = heritage.claim(&name, d);
                    for option in &column.options {
                        match option {
                            ColumnOption::Constraint(k) => match k.kind {
                                ConstraintKind::Check { .. } => constraints.push((Pass::ColumnCheck, k)),
                                ConstraintKind::ForeignKey(_) => {
                                    constraints.push((Pass::ColumnForeignKey, k))
                                }
                                // The key must see that its column is virtual, which is bound last.
                                _ if column.options.iter().any(|o| {
                                    matches!(o, ColumnOption::Generated { is_virtual: true, .. })
                                }) =>
                                {
                                    constraints.push((Pass::Other, k))
                                }
                                _ => now.push(option),
                            },
                            ColumnOption::Generated { value, is_virtual } => {
                                generated.push((merged.unwrap_or(d.columns.len()), value, *is_virtual))
                            }
                            _ => now.push(option),
                        }
                    }
                    match merged {
                        Some(ordinal) => self.redeclare(ordinal, column, &now, &mut heritage, d)?,
                        None => self.column_def(column, &now, d)?,
                    }
                }
            }
        }
        // All generated columns are flagged first, because none may read another, not even a later one.
        generated
            .iter()
            .for_each(|(column, ..)| d.columns[*column].generated |= d.columns[*column].default.is_none());
        for (column, e, is_virtual) in generated {
            self.generate(column, e, is_virtual, d)?;
        }
        for like_source in &sources {
            self.like_rest(like_source, d)?;
        }
        constraints.sort_by_key(|(pass, _)| *pass);
        constraints.into_iter().try_for_each(|(_, k)| self.constraint(k, false, d))?;
        self.inherit_checks(&heritage, d)
    }

    fn table_as(
        &mut self,
        q: &ast::Query,
        names: &[ast::Ident],
        d: &mut Definition,
    ) -> Result<crate::physical::Plan> {
        let scope = Scope { from: crate::bind::variables_scope(self.ctx.variables), ..Scope::default() };
        let bound = self.with_binder(|b| b.query(q, &scope))?;
        if names.len() > bound.columns.len() {
            let message = "too many column names were specified";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        for (i, col) in bound.columns.iter().enumerate() {
            let name = names.get(i).map_or_else(|| col.name.clone(), name_of);
            if d.columns.iter().any(|k| k.name == name) {
                let message = format!("column \"{name}\" specified more than once");
                return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
            }
            refuse_system_name(&name)?;
            room_for_column(i)?;
            let ty = self.with_binder(|b| b.declared_type(col));
            self.check_storable(&name, &ty)?;
            let collation = self.with_binder(|b| b.output_collation(col, &ty))?;
            d.columns.push(NewColumn { collation, ..NewColumn::plain(name, ty) });
        }
        self.with_binder(|b| b.plan_of_rows(bound))
    }
}

/// Adds the hidden row id column to a table without a primary key, and returns the index on it.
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
        settings: Default::default(),
        is_global: false,
    }
}
