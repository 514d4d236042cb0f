//! FROM: tables, subqueries, functions.

use std::sync::Arc;

use meridian_catalog::{Mark, Object, Relation, SequenceDesc, ShownColumn, TableRef, VirtualTable};
use meridian_datum::{CastContext, DataType, Datum, PostgresVersion, Result, SqlError, SqlState};
use meridian_introspection::SEQUENCE_COLUMNS;
use meridian_kv_api::Locking;
use sqlparser::ast::{self, TableFactor, TableWithJoins};

use super::scope::{CteSource, FromScope, Scope, ScopeColumn, ScopeTable};
use super::{At, Binder, name_of, names_of, pos, position_of, undefined_table};
use crate::expr::Expr;
use crate::logical::{ColId, Get, Rel};
use crate::needs::Need;
use crate::physical::SetFunction;
use crate::routine::Variables;

/// The name of a subquery without an alias, in messages and in stored SQL.
pub(super) const UNNAMED_SUBQUERY: &str = "unnamed_subquery";

/// A bound FROM item: its plan and the names that it makes visible.
pub(crate) struct FromItem {
    pub(crate) rel: Rel,
    pub(crate) scope: FromScope,
}

impl Binder<'_> {
    /// Binds a FROM clause as the cross join of its items.
    pub(crate) fn bind_from_clause(
        &mut self,
        items: &[TableWithJoins],
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        let mut all: Option<FromItem> = None;
        for item in items {
            let left = all.as_ref().map(|i| i.scope.clone()).unwrap_or_default();
            let next = self.table_with_joins(item, &left, parent)?;
            all = Some(match all {
                None => next,
                Some(left) => self.cross(left, next)?,
            });
        }
        Ok(all.unwrap_or_else(|| FromItem { rel: Rel::single_row(), scope: FromScope::default() }))
    }

    pub(super) fn table_factor(
        &mut self,
        t: &TableFactor,
        left: &FromScope,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        let item = self.bind_factor(t, left, parent)?;
        if let Some(findings) = &mut self.findings {
            findings.note_item(t, &item.scope);
        }
        Ok(item)
    }

    fn bind_factor(&mut self, t: &TableFactor, left: &FromScope, parent: &Scope<'_>) -> Result<FromItem> {
        let positional = alias_of(t).and_then(|alias| self.resolver.positional(alias));
        let alias = positional.as_ref().or(alias_of(t));
        match t {
            TableFactor::Table {
                name,
                args,
                with_hints,
                version,
                with_ordinality,
                partitions,
                sample,
                ..
            } => {
                let samples_function = args.is_some() && sample.is_some();
                if !with_hints.is_empty() || version.is_some() || !partitions.is_empty() || samples_function {
                    return Err(SqlError::unsupported("a table hint").at(position_of(name)));
                }
                match (args, sample) {
                    (Some(a), _) => self.table_function(name, &a.args, *with_ordinality, alias, left, parent),
                    (None, None) => self.named_table(name, alias, parent),
                    (None, Some(sample)) => {
                        let item = self.named_table(name, alias, parent)?;
                        self.sampled(item, name, sample, parent)
                    }
                }
            }
            TableFactor::Function { name, args, with_ordinality, .. } => {
                self.table_function(name, args, *with_ordinality, alias, left, parent)
            }
            TableFactor::UNNEST { array_exprs, with_offset, with_ordinality, .. } => {
                if *with_offset {
                    return Err(SqlError::unsupported("UNNEST WITH OFFSET"));
                }
                let exprs: Vec<&ast::Expr> = array_exprs.iter().collect();
                self.function_item("unnest", (&exprs, &[]), *with_ordinality, alias, left, parent, 0)
            }
            TableFactor::Derived { lateral, subquery, sample, .. } => {
                if sample.is_some() {
                    let message = "syntax error at or near \"tablesample\"";
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
                self.derived(*lateral, subquery, alias, left, parent)
            }
            TableFactor::NestedJoin { table_with_joins, .. } => {
                let item = self.table_with_joins(table_with_joins, left, parent)?;
                match alias {
                    None => Ok(item),
                    Some(a) => {
                        let columns = item.scope.columns.into_iter().map(|(c, _)| c);
                        named(
                            item.rel,
                            super::row::of_join(columns, self.postgres_version().is_18()),
                            None,
                            a,
                        )
                    }
                }
            }
            other => Err(SqlError::unsupported(format!("FROM item {other}"))),
        }
    }

    fn named_table(
        &mut self,
        name: &ast::ObjectName,
        alias: Option<&ast::TableAlias>,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        let parts = names_of(name)?;
        let at = position_of(name);
        if let [single] = parts.as_slice()
            && parent.cte(single).is_some()
        {
            return self.cte_item(single, alias, parent, at);
        }
        if let [single] = parts.as_slice()
            && let Some(item) = self.transition_table(single, alias)?
        {
            return Ok(item);
        }
        let relation = self.resolver.relation(&parts, at)?;
        let shape = self.findings.is_some().then(|| self.system_shape(&parts));
        if let (Some(findings), Some(shape)) = (&mut self.findings, shape) {
            findings.note_relation(name, &relation, shape);
        }
        // Stored SQL qualifies columns with their relation's mark, so the mark serves as the alias.
        let mark =
            parts.first().filter(|p| alias.is_none() && Mark::of(p).is_some()).map(|mark| marked(mark));
        let alias = alias.or(mark.as_ref());
        match relation {
            Relation::Table(t) => {
                t.check_fields()?;
                if !self.only_defines && t.materialized.as_ref().is_some_and(|m| !m.is_populated) {
                    let message = format!("materialized view \"{}\" has not been populated", t.name);
                    return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                        .with_hint("Use the REFRESH MATERIALIZED VIEW command."));
                }
                if self.has_tables_below(&t) && !self.is_only(at) {
                    return self.partitioned_item(&t, name, alias);
                }
                let mut rel = self.get(&t, Locking::PLAIN);
                rel.alias = alias.map_or(rel.alias, |alias| alias.name.value.as_str().into());
                self.force_index(name, alias, &rel)?;
                self.reach_table(&t, &rel.cols);
                let schema = self.ctx.snapshot.schema_name(&t).to_owned();
                self.table_item(&t, rel, Some(schema.into()), alias)
            }
            Relation::Virtual(v) => self.virtual_item(&v, self.system_shape(&parts), alias),
            Relation::Index(..) => {
                let what = parts.last().map_or("", String::as_str);
                let message = format!("cannot open relation \"{what}\"");
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                    .with_detail("This operation is not supported for indexes.")
                    .at(at))
            }
            Relation::Object(Object::View(view)) => self.checked_view_item(&view, alias, at),
            Relation::Object(Object::Sequence(sequence)) => self.sequence_item(&sequence, alias),
            Relation::Object(object) => {
                Err(SqlError::unsupported(format!("a query of a {}", object.kind())).at(at))
            }
        }
    }

    /// Binds a trigger's transition table, if one has this name.
    fn transition_table(&mut self, name: &str, alias: Option<&ast::TableAlias>) -> Result<Option<FromItem>> {
        let variables = self.ctx.variables;
        let Some(at) = transition_table_index(variables, name) else { return Ok(None) };
        // Stored SQL outlives the trigger's call.
        if self.findings.is_some() {
            let message = format!("transition table \"{name}\" cannot be referenced in a persistent object");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let index = variables.0[..at].iter().map(|row| row.values.len()).sum();
        let Some((rows, own)) = variables.0[at].values.split_first() else { return Ok(None) };
        let cols = self.draft.new_cols(own.len());
        for (column, col) in own.iter().zip(&cols) {
            let field = meridian_datum::Field::new(&*column.name, column.ty.clone());
            self.note_field(*col, &meridian_datum::Field { collation: column.collation, ..field });
        }
        let types = own.iter().map(|column| column.ty.clone()).collect();
        let rel = Rel::Function {
            function: SetFunction::Given(types),
            args: vec![Expr::Param { index, ty: rows.ty.clone() }],
            ordinality: false,
            cols: cols.clone(),
        };
        let column = |(column, col): (&crate::routine::Variable, &ColId)| ScopeColumn {
            name: column.name.clone(),
            expr: Expr::column(*col, column.ty.clone()),
            hidden: false,
            origin: (0, 0),
        };
        let columns = own.iter().zip(&cols).map(column).collect();
        if let Some(alias) = alias {
            return named(rel, columns, None, alias).map(Some);
        }
        let table =
            ScopeTable { alias: name.into(), schema: None, columns, invisible: false, is_optional: false };
        Ok(Some(FromItem { rel, scope: FromScope::of_table(table) }))
    }

    /// Binds a sequence as a table of one row.
    fn sequence_item(
        &mut self,
        sequence: &SequenceDesc,
        alias: Option<&ast::TableAlias>,
    ) -> Result<FromItem> {
        let id = sequence.head.id;
        self.effects.note_use(id);
        let cols = self.draft.new_cols(SEQUENCE_COLUMNS.len());
        self.reach(id, Vec::new(), &cols);
        let columns = SEQUENCE_COLUMNS.iter().zip(&cols).zip(1..);
        let mut columns: Vec<ScopeColumn> = columns
            .map(|(((name, ty), col), number)| ScopeColumn {
                name: (*name).into(),
                expr: Expr::column(*col, ty.clone()),
                hidden: false,
                origin: (id.oid(), number),
            })
            .collect();
        columns.push(tableoid(id.oid(), None));
        let function = SetFunction::Counter(id);
        let rel = Rel::Function { function, args: Vec::new(), ordinality: false, cols };
        if let Some(a) = alias {
            return named(rel, columns, None, a);
        }
        let schema = self.ctx.snapshot.schema_by_id(sequence.head.schema).map(|s| s.name.as_str().into());
        let alias = sequence.head.name.as_str().into();
        let table = ScopeTable { alias, schema, columns, invisible: false, is_optional: false };
        Ok(FromItem { rel, scope: FromScope::of_table(table) })
    }

    /// Creates a table read with new column ids, and records the dependency on the table.
    pub(super) fn get(&mut self, table: &TableRef, locking: Locking) -> Get {
        self.effects.note_table(table);
        let cols = self.draft.new_cols(table.columns.len());
        self.note_collations(table, &cols);
        let virtuals = self.draft.new_cols(table.expressions().count() + table.collated_parts().count());
        Get {
            table: table.clone(),
            alias: table.name.as_str().into(),
            cols,
            virtuals,
            locking,
            for_update: false,
            places: None,
        }
    }

    /// Binds a stored table as a FROM item.
    pub(super) fn table_item(
        &mut self,
        table: &TableRef,
        mut get: Get,
        schema: Option<Arc<str>>,
        alias: Option<&ast::TableAlias>,
    ) -> Result<FromItem> {
        let cols = get.cols.clone();
        if self.reads_marks(table) {
            self.add_mark(&mut get);
        }
        let mark = self.draft.marks.column(&cols);
        let rel = self.guarded(table, Rel::Get(Box::new(get)), &cols)?;
        let (rel, cols) = self.with_virtual_columns(table, rel, &cols)?;
        if table.has_virtual_columns() {
            self.partitioned.push((table.clone(), cols.clone()));
            self.let_mark_follow_key(table, &cols, mark.as_ref());
        }
        let mut columns = table_columns(table, &cols);
        let key = table.key_ordinals();
        let witness = key.first().map(|o| columns[*o].expr.clone());
        columns.push(tableoid(table.id.oid(), witness));
        columns.extend(mark);
        match alias {
            Some(a) => named(rel, columns, None, a),
            None => {
                let name: Arc<str> = table.name.as_str().into();
                Ok(FromItem {
                    rel,
                    scope: FromScope::of_table(ScopeTable {
                        alias: name,
                        schema,
                        columns,
                        invisible: false,
                        is_optional: false,
                    }),
                })
            }
        }
    }

    /// Records the privileges needed to read a virtual table, whether it is named as a table or as a function.
    /// `owner` is the role that needs them in place of the caller.
    pub(super) fn note_virtual_read(&mut self, v: &Arc<VirtualTable>, owner: Option<String>) {
        if v.readers != meridian_catalog::Readers::All {
            self.effects.needs.push(Need::Virtual(v.clone(), owner));
        }
    }

    /// The version whose columns the system table of this name has. The body of a routine is stored SQL, too.
    fn system_shape(&self, name: &[String]) -> PostgresVersion {
        match self.resolver.shape_named(name) {
            (_, unmarked) if unmarked.len() == name.len() && self.source.contains('\0') => {
                PostgresVersion::V15
            }
            (version, _) => version,
        }
    }

    fn virtual_item(
        &mut self,
        v: &Arc<VirtualTable>,
        version: PostgresVersion,
        alias: Option<&ast::TableAlias>,
    ) -> Result<FromItem> {
        self.note_virtual_read(v, self.acting_as.clone());
        let cols = self.draft.new_cols(v.columns.len());
        let value = |shown: &ShownColumn| {
            let from = v.columns[shown.column].ty.clone();
            let input = Expr::column(cols[shown.column], from.clone());
            if from == shown.ty {
                return input;
            }
            Expr::Cast {
                input: Box::new(input),
                from,
                to: shown.ty.clone(),
                context: CastContext::Assignment,
            }
        };
        let mut columns: Vec<ScopeColumn> = v
            .shape(version)
            .iter()
            .enumerate()
            .map(|(i, c)| ScopeColumn {
                name: c.name.into(),
                expr: value(c),
                hidden: false,
                origin: (v.oid, i as i16 + 1),
            })
            .collect();
        let witness = columns.iter().find(|c| &*c.name == "oid").map(|c| c.expr.clone());
        columns.push(tableoid(v.oid, witness));
        let rel = Rel::Virtual { table: v.clone(), cols };
        match alias {
            Some(a) => named(rel, columns, None, a),
            None => Ok(FromItem {
                rel,
                scope: FromScope::of_table(ScopeTable {
                    alias: v.name.into(),
                    schema: Some(v.schema.into()),
                    columns,
                    invisible: false,
                    is_optional: false,
                }),
            }),
        }
    }

    fn cte_item(
        &mut self,
        name: &str,
        alias: Option<&ast::TableAlias>,
        parent: &Scope<'_>,
        at: u32,
    ) -> Result<FromItem> {
        let Some(entry) = parent.cte(name) else { return Err(undefined_table(&[name.to_owned()]).at(at)) };
        let (rel, cols) = match &entry.source {
            CteSource::Materialized { index } => {
                let cols = self.draft.new_cols(entry.columns.len());
                let types = entry.columns.iter().map(|(_, t)| t.clone()).collect();
                (Rel::Cte { index: *index, cols: cols.clone(), types }, cols)
            }
            CteSource::Inline { rel, cols } => {
                self.draft.size.inline(rel)?;
                self.copy_with_new_cols(rel, cols)
            }
            CteSource::Correlated(with) => self.read_correlated(with, name, parent),
            CteSource::Work { index, depth } => {
                if *depth != self.nesting.subquery_depth() {
                    return Err(super::recursive::within(name, "a subquery").at(at));
                }
                let cols = self.draft.new_cols(entry.columns.len());
                let types = entry.columns.iter().map(|(_, t)| t.clone()).collect();
                (Rel::Work { index: *index, cols: cols.clone(), types }, cols)
            }
            CteSource::NoRows => {
                let message = format!("WITH query \"{name}\" does not have a RETURNING clause");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(at));
            }
        };
        self.note_cte(&entry.source, &cols);
        let columns = entry
            .columns
            .iter()
            .zip(&cols)
            .enumerate()
            .map(|(at, ((n, ty), id))| ScopeColumn {
                name: n.clone(),
                expr: Expr::column(*id, ty.clone()),
                hidden: false,
                origin: entry.origins.get(at).copied().unwrap_or_default(),
            })
            .collect();
        match alias {
            Some(a) => named(rel, columns, None, a),
            None => Ok(FromItem {
                rel,
                scope: FromScope::of_table(ScopeTable {
                    alias: name.into(),
                    schema: None,
                    columns,
                    invisible: false,
                    is_optional: false,
                }),
            }),
        }
    }

    fn derived(
        &mut self,
        lateral: bool,
        subquery: &ast::Query,
        alias: Option<&ast::TableAlias>,
        left: &FromScope,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        let bound = if lateral {
            let mut scope = Scope::child(parent);
            scope.from = left.clone();
            self.query(subquery, &scope)?
        } else {
            // Sibling items stay in scope as invisible, so that a reference to one gets a precise error.
            let mut scope = Scope::child(parent);
            scope.from = hide(left.clone());
            self.query(subquery, &scope)?
        };
        let bound = self.with_distinct_ids(bound);
        let columns = bound
            .columns
            .iter()
            .map(|c| ScopeColumn {
                name: c.name.as_str().into(),
                expr: Expr::column(c.col, c.ty.clone()),
                hidden: false,
                origin: c.origin,
            })
            .collect();
        if let Some(alias) = alias {
            return named(bound.rel, columns, None, alias);
        }
        // A view stores its query with an alias, but a body may be stored as it was written.
        if self.findings.is_none() {
            self.check_stored_syntax("a subquery without an alias")?;
        }
        // No qualified name can refer to an empty alias.
        let table =
            ScopeTable { alias: "".into(), schema: None, columns, invisible: false, is_optional: false };
        Ok(FromItem { rel: bound.rel, scope: FromScope::of_table(table) })
    }
}

/// The scope entries for a stored table's columns.
pub(super) fn table_columns(table: &TableRef, cols: &[ColId]) -> Vec<ScopeColumn> {
    table
        .columns
        .iter()
        .zip(cols)
        .map(|(c, id)| ScopeColumn {
            name: super::available::scope_name(&c.name, c.hidden),
            expr: Expr::column(*id, c.ty.of_values()),
            hidden: c.hidden,
            origin: (table.id.oid(), c.id.0 as i16),
        })
        .collect()
}

/// The system column `tableoid`. It must be NULL in rows that an outer join pads; `never_null` is a NOT NULL column
/// that detects them.
fn tableoid(oid: u32, never_null: Option<Expr>) -> ScopeColumn {
    let value = Expr::Const(Datum::Int(i64::from(oid)), DataType::Oid);
    // A composite key may have fields that are NULL.
    let is_there = |column: Expr| match column.ty().is_composite() {
        true => super::constructs::is_present(column),
        false => Expr::IsNull { input: Box::new(column), negated: true },
    };
    let expr = match never_null {
        None => value,
        Some(column) => Expr::Case {
            branches: vec![(is_there(column), value)],
            otherwise: Box::new(Expr::null(DataType::Oid)),
            ty: DataType::Oid,
        },
    };
    tableoid_column(expr)
}

/// The system column `tableoid` with a given value.
pub(super) fn tableoid_column(expr: Expr) -> ScopeColumn {
    ScopeColumn { name: "tableoid".into(), expr, hidden: true, origin: (0, 0) }
}

pub(super) fn alias_of(factor: &TableFactor) -> Option<&ast::TableAlias> {
    match factor {
        TableFactor::Table { alias, .. }
        | TableFactor::Derived { alias, .. }
        | TableFactor::Function { alias, .. }
        | TableFactor::UNNEST { alias, .. }
        | TableFactor::NestedJoin { alias, .. } => alias.as_ref(),
        _ => None,
    }
}

/// The name by which a write knows its target: its alias, or its mark in stored SQL.
pub(super) fn target_alias(name: &ast::ObjectName, alias: Option<&ast::Ident>) -> Option<String> {
    let mark = || name.0.first()?.as_ident().filter(|first| Mark::of(&first.value).is_some());
    alias.or_else(mark).map(name_of)
}

/// Makes an alias from a relation's mark in stored SQL.
pub(super) fn marked(mark: &str) -> ast::TableAlias {
    let name = ast::Ident::with_quote('"', mark);
    ast::TableAlias { explicit: false, name, columns: Vec::new(), at: None }
}

/// The index of a transition table among the routine's variables.
pub(super) fn transition_table_index(variables: &Variables, name: &str) -> Option<usize> {
    // The names of transition tables start with a NUL byte.
    let mut tables = variables.0.iter().enumerate().filter(|(_, row)| row.name.starts_with('\0'));
    tables.find(|(_, row)| row.name[1..] == *name).map(|(at, _)| at)
}

/// Applies an alias and its column list to a FROM item.
pub(super) fn named(
    rel: Rel,
    mut columns: Vec<ScopeColumn>,
    schema: Option<Arc<str>>,
    alias: &ast::TableAlias,
) -> Result<FromItem> {
    let name: Arc<str> = name_of(&alias.name).into();
    let visible = columns.iter().filter(|c| !c.hidden).count();
    if alias.columns.len() > visible {
        let message = format!(
            "table \"{name}\" has {visible} columns available but {} columns specified",
            alias.columns.len()
        );
        return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message).at(pos(alias.name.span)));
    }
    for (c, a) in columns.iter_mut().filter(|c| !c.hidden).zip(&alias.columns) {
        if a.data_type.is_some() {
            return Err(SqlError::unsupported("a column definition list").at(pos(a.name.span)));
        }
        c.name = name_of(&a.name).into();
    }
    Ok(FromItem {
        rel,
        scope: FromScope::of_table(ScopeTable {
            alias: name,
            schema,
            columns,
            invisible: false,
            is_optional: false,
        }),
    })
}

pub(super) fn hide(mut scope: FromScope) -> FromScope {
    for t in &mut scope.tables {
        t.invisible = true;
    }
    scope
}

/// Splits a condition at AND.
pub(crate) fn conjuncts(e: Expr) -> Vec<Expr> {
    match e {
        Expr::And(parts) => parts,
        Expr::Const(Datum::Bool(true), _) => Vec::new(),
        other => vec![other],
    }
}
