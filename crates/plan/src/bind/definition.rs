//! A table definition, stored or under construction, as the scope of its defaults, checks and index expressions.

use meridian_catalog::{
    CatalogReads, CatalogSnapshot, ColumnDesc, ColumnId, Hint, IndexDesc, Lineage, NamedPart, RelationNames,
    SchemaId, StatisticsDesc, TableDesc,
};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_types::Gate;
use sqlparser::ast;

use super::expr::{Clause, Cx};
use super::scope::{FromScope, Scope, ScopeColumn, ScopeTable};
use super::virtual_column::VirtualColumns;
use super::{At, Binder};
use crate::ddl::{NewCheck, NewColumn, NewForeignKey, NewIndex};
use crate::expr::Expr;
use crate::lower::Lowerer;

/// The columns and constraints of a table while a statement creates or alters it.
#[derive(Debug, Default)]
pub(super) struct Definition {
    /// The schema's name, by which expressions may name columns: `public.t.a`.
    pub(super) schema: String,
    pub(super) table: String,
    /// The value of `tableoid` in checks. 0 for a new table, which has no rows to check.
    pub(super) oid: u32,
    pub(super) columns: Vec<NewColumn>,
    pub(super) primary: Option<NewIndex>,
    pub(super) indexes: Vec<NewIndex>,
    pub(super) checks: Vec<NewCheck>,
    pub(super) foreign_keys: Vec<NewForeignKey>,
    /// The unique keys so far, the primary one first, to which foreign keys of the table itself can refer.
    pub(super) keys: Vec<Vec<usize>>,
    pub(super) has_primary: bool,
    /// The keys so far that have no unique index.
    pub(super) exclusion_keys: Vec<ExclusionKey>,
    pub(super) is_temporary: bool,
    /// The default collation of the table's database.
    pub(super) collation: Option<meridian_catalog::collation::Collation>,
    /// Names of relations that are taken: by the schema, and by this definition.
    pub(super) taken: Taken,
    /// Names of constraints that are taken.
    pub(super) constraints: Vec<String>,
    /// The comments that LIKE copies.
    pub(super) comments: Vec<(NamedPart, String)>,
    /// The statistics objects that LIKE copies, each with the words for its name.
    pub(super) statistics: Vec<(Vec<String>, StatisticsDesc)>,
    pub(super) lineage: Lineage,
    /// Hints about new columns and checks.
    pub(super) hints: Vec<(NamedPart, Hint, String)>,
}

/// A key that an exclusion constraint keeps: one WITHOUT OVERLAPS, or a deferrable primary key.
#[derive(Clone, Debug)]
pub(super) struct ExclusionKey {
    pub(super) name: String,
    /// Ordinals.
    pub(super) columns: Vec<usize>,
    /// The last column is a period.
    pub(super) has_period: bool,
    pub(super) is_primary: bool,
    pub(super) is_deferrable: bool,
}

impl Definition {
    pub(super) fn hint(&self, part: &NamedPart, hint: Hint) -> Option<&String> {
        self.hints.iter().find(|own| own.0 == *part && own.1 == hint).map(|own| &own.2)
    }

    pub(super) fn set_hint(&mut self, part: &NamedPart, hint: Hint, value: Option<String>) {
        self.hints.retain(|own| own.0 != *part || own.1 != hint);
        self.hints.extend(value.map(|value| (part.clone(), hint, value)));
    }

    /// Frees the name of a dropped index or constraint for later actions of the statement.
    pub(super) fn free_relation(&mut self, name: &str) {
        self.taken.free(name);
        self.exclusion_keys.retain(|key| key.name != name);
        self.constraints.retain(|taken| taken != name);
    }
}

/// The relation names of a schema, including the current statement's changes.
#[derive(Debug, Default)]
pub(super) struct Taken {
    stored: RelationNames,
    /// Names that the statement has taken (`true`) or freed. The last entry for a name counts.
    changes: Vec<(String, bool)>,
}

impl Taken {
    pub(super) fn of(snapshot: &CatalogSnapshot, schema: SchemaId) -> Self {
        Taken { stored: snapshot.relation_names(schema), changes: Vec::new() }
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        let changed = self.changes.iter().rfind(|(other, _)| other == name);
        changed.map_or_else(|| self.stored.contains(name), |(_, is_taken)| *is_taken)
    }

    pub(super) fn push(&mut self, name: String) {
        self.changes.push((name, true));
    }

    fn free(&mut self, name: &str) {
        self.changes.push((name.to_owned(), false));
    }
}

/// The default of hidden row ids and of random serial columns.
pub(super) const ROW_ID: &str = "unique_rowid()";

impl Binder<'_> {
    /// Binds the default of a new column, and lowers it for execution.
    pub(super) fn default_value(&mut self, e: &ast::Expr, column: &NewColumn) -> Result<Expr> {
        let bound = self.default_bound(e, column)?;
        Lowerer::new(self.ctx.snapshot).expr_alone(&bound)
    }

    /// Like [`Self::default_value`], for a stored text.
    pub(super) fn stored_default_value(&mut self, text: &str, column: &NewColumn) -> Result<Expr> {
        self.load(text, None, |b, e| b.default_value(e, column))
    }

    /// Like [`Self::row_condition`], for a stored text.
    pub(super) fn stored_check(&mut self, text: &str, d: &Definition) -> Result<(Expr, Vec<usize>)> {
        self.load(text, None, |b, e| b.row_condition(e, d))
    }

    /// Binds the default of a new column without lowering it.
    pub(super) fn default_bound(&mut self, e: &ast::Expr, column: &NewColumn) -> Result<Expr> {
        let desc = ColumnDesc {
            id: ColumnId(1),
            name: column.name.clone(),
            ty: column.ty.clone(),
            nullable: true,
            refuses_null: false,
            default: None,
            identity: None,
            generated: false,
            is_virtual: false,
            not_null: None,
            missing: None,
            hidden: false,
        };
        let scope_error = |e: SqlError| {
            if crate::bind::scope::is_unresolved_column(&e) {
                let message = "cannot use column reference in DEFAULT expression";
                return SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(e.position.unwrap_or(0));
            }
            e
        };
        self.default_expr(e, &desc).map_err(scope_error)
    }

    /// A condition over a row of the table, and the ordinals that it reads.
    pub(super) fn row_condition(&mut self, e: &ast::Expr, d: &Definition) -> Result<(Expr, Vec<usize>)> {
        let cols = self.draft.new_cols(d.columns.len());
        let mut scope = self.collated_row(d, &cols);
        // Older nodes could not bind such a check when they rewrite the table.
        if self.ctx.snapshot.has(Gate::Sql4) {
            let oid = super::from::tableoid_column(Expr::Const(Datum::Int(i64::from(d.oid)), DataType::Oid));
            scope.from.columns.push((oid.clone(), 0));
            scope.from.tables[0].columns.push(oid);
        }
        let condition = self.condition(e, &mut Cx::new(&scope, Clause::Check))?;
        let used = condition.cols();
        let ordinals = (0..cols.len()).filter(|i| used.contains(cols[*i])).collect();
        let lowered = Lowerer::new(self.ctx.snapshot).expr_over(&condition, &cols)?;
        Ok((VirtualColumns::of_definition(self.ctx.snapshot, d)?.expanded(lowered), ordinals))
    }
}

/// The scope of expressions over one row of the table.
pub(super) fn row_scope(d: &Definition, cols: &[usize]) -> Scope<'static> {
    let columns = d
        .columns
        .iter()
        .zip(cols)
        .map(|(c, id)| ScopeColumn {
            name: super::available::scope_name(&c.name, c.hidden),
            expr: Expr::column(*id, c.ty.of_values()),
            hidden: c.hidden,
            origin: (0, 0),
        })
        .collect();
    let schema = Some(d.schema.as_str().into());
    let table =
        ScopeTable { alias: d.table.as_str().into(), schema, columns, invisible: false, is_optional: false };
    Scope { from: FromScope::of_table(table), ..Scope::default() }
}

/// The columns of a stored table, in the form of new columns.
pub(super) fn new_columns(table: &TableDesc) -> Vec<NewColumn> {
    table
        .columns
        .iter()
        .map(|c| NewColumn {
            name: c.name.clone(),
            ty: c.ty.clone(),
            nullable: !c.is_never_null(),
            not_null: c.not_null.clone(),
            default: c.default.clone(),
            identity: c.identity,
            generated: c.generated,
            is_virtual: c.is_virtual,
            hidden: c.hidden,
            collation: table.collation(c.id),
            sequence: None,
        })
        .collect()
}

/// The definition of a stored table, to which ALTER TABLE can add.
pub(super) fn definition_of(snapshot: &CatalogSnapshot, table: &TableDesc) -> Definition {
    let columns = new_columns(table);
    let (keys, has_primary) = unique_keys(table);
    let checks = table.checks.iter().map(|c| c.name.clone());
    let constraints = checks
        .chain(table.foreign_keys.iter().map(|k| k.name.clone()))
        .chain(table.columns.iter().filter_map(|c| c.not_null.as_ref()?.name.clone()))
        .chain(table.all_indexes().filter(|i| i.constraint_oid.is_some()).map(|i| i.name.clone()))
        .collect();
    let schema = snapshot.schema_name(table).to_owned();
    Definition {
        schema,
        table: table.name.clone(),
        oid: table.id.oid(),
        columns,
        // Only schema changes ask for free names, and their plans serve one version. Other plans do not depend on them.
        taken: CatalogReads::record(|| Taken::of(snapshot, table.schema)).0,
        constraints,
        keys,
        has_primary,
        exclusion_keys: exclusion_keys(table),
        is_temporary: table.id.is_temporary(),
        lineage: table.notes.lineage.clone(),
        collation: snapshot.default_collation(table.schema),
        ..Definition::default()
    }
}

/// The unique keys of a table as ordinals, and `true` if the first is a declared primary key.
pub(super) fn unique_keys(table: &TableDesc) -> (Vec<Vec<usize>>, bool) {
    let is_key = |i: &&IndexDesc| {
        let ids: Vec<_> = i.columns.iter().map(|c| c.column).collect();
        i.unique && table.unique_on(&ids).is_some()
    };
    let key = table.key_index();
    let others = table.all_indexes().filter(|i| table.is_named(i) && !table.is_key(i));
    let keys = key.into_iter().chain(others).filter(is_key).map(|i| table.index_ordinals(i)).collect();
    (keys, key.is_some_and(|key| key.constraint_oid.is_some()))
}

pub(super) fn exclusion_keys(table: &TableDesc) -> Vec<ExclusionKey> {
    let key = |index: &IndexDesc| ExclusionKey {
        name: index.name.clone(),
        columns: table.index_ordinals(index),
        has_period: index.is_temporal(),
        is_primary: table.is_primary_key(index),
        is_deferrable: index.timing() != meridian_catalog::Timing::Immediate,
    };
    let is_ready = |index: &&IndexDesc| {
        (index.is_temporal() || index.excluded.is_some_and(meridian_catalog::Excluded::is_primary))
            && index.state == meridian_catalog::IndexState::Public
    };
    table.indexes.iter().filter(is_ready).map(key).collect()
}
