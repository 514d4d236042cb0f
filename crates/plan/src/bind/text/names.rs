//! What the tables and columns of a query are called in its text.
//!
//! Every item of FROM has a name that none around it has: `t`, or `t_1` where a `t` stands outside. Stored tables without an
//! alias, and their columns, have marks instead of names, since they may be renamed.

use std::collections::HashMap;
use std::sync::Arc;

use meridian_catalog::{ColumnId, Object, ObjectId, Part, ROW_REGION, Relation, TableId, quote_ident};
use meridian_datum::{DataType, Result, SqlError};
use sqlparser::ast::{self, TableFactor};

use super::Writer;
use super::columns::Layout;
use super::node::{By, Node};
use crate::bind::from::{UNNAMED_SUBQUERY, alias_of};
use crate::bind::scope::{ScopeColumn, ScopeTable};
use crate::bind::system_column::is_system_column;
use crate::bind::{name_of, names_of};
use crate::expr::Expr;
use crate::logical::ColId;
use crate::parse::markers::{is_whole_row, whole_row};

/// The text of a column's name.
#[derive(Clone, Debug)]
pub(super) enum Text {
    Plain(String),
    /// It may be renamed.
    Marked(ObjectId, Part),
    /// A list of aliases gives the stored column this name.
    Aliased(String, ObjectId, Part),
}

#[derive(Clone, Debug)]
pub(super) struct Column {
    pub(super) name: Arc<str>,
    pub(super) col: Option<ColId>,
    pub(super) text: Text,
    /// The stored column that it is.
    origin: (u32, i16),
}

/// An item of FROM.
#[derive(Clone, Debug)]
pub(super) struct Item<'q> {
    /// `None` for a row that is no item of FROM.
    factor: Option<&'q TableFactor>,
    /// The name that the query has for it.
    alias: Arc<str>,
    /// The name that the text has for it, where that is no mark.
    pub(super) shown: Option<String>,
    /// What stands before its columns: a name or a mark, and a dot.
    qualifier: String,
    columns: Vec<Column>,
    /// The hidden region column, which is found by name alone.
    region: Option<Column>,
    /// The row types that its columns come from.
    pub(super) layout: Layout,
    /// Its list of aliases is stored by number.
    is_numbered: bool,
    /// It is the target of a write. The binder knows such columns under several ids, so they are found by name.
    is_target: bool,
}

impl Item<'_> {
    /// The columns that a query can name.
    fn named(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().chain(&self.region)
    }

    pub(super) fn is(&self, factor: &TableFactor) -> bool {
        self.factor.is_some_and(|own| std::ptr::eq(own, factor))
    }
}

/// The names of one query.
#[derive(Debug, Default)]
pub(super) struct Level<'q> {
    pub(super) items: Vec<Item<'q>>,
    /// The names in use, with how many others were made of each.
    taken: HashMap<String, usize>,
    /// Columns that a join has merged into values of their own.
    merged: HashMap<String, String>,
    /// Names that `*` has more than once.
    pub(super) repeated: Vec<Arc<str>>,
}

impl Level<'_> {
    /// The names that PostgreSQL's rules of a view have for the row that is written.
    pub(super) fn of_view() -> Self {
        let taken = ["old", "new"].map(|name| (name.to_owned(), 0));
        Level { taken: taken.into(), ..Level::default() }
    }

    /// The level around a routine's statements, where its name qualifies its parameters.
    pub(super) fn of_routine(name: Option<&str>) -> Self {
        Level { taken: name.map(|name| (name.to_owned(), 0)).into_iter().collect(), ..Level::default() }
    }
}

impl<'q> Writer<'_, 'q> {
    /// The names of a row of a table, over which there is an expression and no query.
    pub(super) fn level_of_row(&mut self, id: ObjectId, table: &ScopeTable) -> Level<'q> {
        let item = Item {
            factor: None,
            alias: table.alias.clone(),
            shown: None,
            qualifier: format!("{}.", self.mark(id, Part::Whole)),
            columns: columns_of(table, Some(id)),
            region: region_of(table, Some(id)),
            layout: Layout::default(),
            is_numbered: false,
            is_target: false,
        };
        let taken = [(table.alias.to_string(), 0)];
        Level { items: vec![item], taken: taken.into(), ..Level::default() }
    }

    /// The names of the target of a write, which is called `name`, or of the row `excluded`. Also returns its alias in
    /// the text, if it needs one.
    pub(super) fn level_of_target(
        &mut self,
        id: ObjectId,
        name: &str,
        is_alias: bool,
    ) -> Result<(Level<'q>, Option<String>)> {
        let mut level = self.level(&[])?;
        let unique = unique_name(name, &mut level.taken);
        let shown = (is_alias || unique != name).then(|| quote_ident(&unique));
        let column = |(column, name): (ColumnId, &str)| Column {
            name: name.into(),
            col: None,
            text: Text::Marked(id, Part::Column(column)),
            origin: (id.0, column.0 as i16),
        };
        let table = self.b.ctx.snapshot.table(TableId(id.0));
        let region = table.and_then(|t| Some(column((t.columns[t.hidden_region()?].id, ROW_REGION))));
        level.items.push(Item {
            region,
            factor: None,
            alias: name.into(),
            shown: None,
            qualifier: format!("{}.", shown.clone().unwrap_or_else(|| self.mark(id, Part::Whole))),
            columns: self.b.ctx.snapshot.row_columns(id).into_iter().map(column).collect(),
            layout: Layout::default(),
            is_numbered: false,
            is_target: true,
        });
        Ok((level, shown))
    }

    /// The names of a query's FROM clause.
    pub(super) fn level(&mut self, from: &'q [ast::TableWithJoins]) -> Result<Level<'q>> {
        let mut level = Level::default();
        for outer in &self.levels {
            level.taken.extend(outer.taken.keys().map(|name| (name.clone(), 0)));
        }
        from.iter().try_for_each(|item| self.add_joined(item, &mut level))?;
        Ok(level)
    }

    fn add_joined(&mut self, item: &'q ast::TableWithJoins, level: &mut Level<'q>) -> Result<()> {
        self.add_item(&item.relation, level)?;
        item.joins.iter().try_for_each(|join| self.add_item(&join.relation, level))
    }

    pub(super) fn add_item(&mut self, factor: &'q TableFactor, level: &mut Level<'q>) -> Result<()> {
        if let TableFactor::NestedJoin { table_with_joins, alias } = factor {
            self.add_joined(table_with_joins, level)?;
            if alias.is_none() {
                return Ok(());
            }
        }
        let scope =
            self.findings.item(factor).ok_or_else(|| SqlError::internal("an item of FROM was bound"))?;
        let [table] = scope.tables.as_slice() else {
            return Err(SqlError::internal("an item of FROM has one name"));
        };
        let relation = match factor {
            TableFactor::Table { name, args: None, .. } => self.findings.relation(name).cloned(),
            _ => None,
        };
        let alias = alias_of(factor);
        let id = match &relation {
            Some(Relation::Table(t)) => Some((ObjectId::from(t.id), t.name.clone())),
            Some(Relation::Object(o)) => Some((o.id(), o.head().name.clone())),
            _ => None,
        };
        // A stored table's own name is not the scope's where that is a mark.
        let wanted = match (alias, &id) {
            (None, Some((_, name))) => name.clone(),
            _ if table.alias.is_empty() => UNNAMED_SUBQUERY.to_owned(),
            _ => table.alias.to_string(),
        };
        let unique = unique_name(&wanted, &mut level.taken);
        let is_marked = alias.is_none() && id.is_some() && unique == wanted;
        let qualifier = match &id {
            Some((id, _)) if is_marked => self.mark(*id, Part::Whole),
            _ => quote_ident(&unique),
        };
        let has_own_names = alias.is_some_and(|a| !a.columns.is_empty());
        // A sequence's columns are fixed, and have no numbers in the catalog.
        let id =
            id.map(|(id, _)| id).filter(|_| !matches!(relation, Some(Relation::Object(Object::Sequence(_)))));
        let mut columns = columns_of(table, id.filter(|_| !has_own_names));
        let (mut layout, mut is_numbered) = (Layout::default(), false);
        if self.numbers_fields() {
            layout = self.layout(factor, id, &columns, level)?;
            is_numbered = layout.name_columns(factor, &mut columns);
        } else if let Some(id) = id.filter(|_| has_own_names) {
            // The names are given by place, so that none of these columns may go.
            let parts: Vec<Part> = table.columns.iter().filter(|c| !c.hidden).map(part_of).collect();
            parts.into_iter().for_each(|part| drop(self.mark(id, part)));
        }
        if matches!(factor, TableFactor::NestedJoin { .. }) && !has_own_names {
            // The columns of a join are called as on its sides, and a merged one as on the left.
            let mut sides = Vec::new();
            factors(factor, &mut sides);
            let sides = level.items.iter().filter(|item| sides.iter().any(|side| item.is(side)));
            for column in &mut columns {
                if let Some(own) =
                    sides.clone().flat_map(|side| &side.columns).find(|c| c.name == column.name)
                {
                    column.text = own.text.clone();
                }
            }
        }
        level.items.push(Item {
            factor: Some(factor),
            alias: table.alias.clone(),
            shown: (!is_marked).then_some(unique),
            qualifier: format!("{qualifier}."),
            columns,
            region: region_of(table, id),
            layout,
            is_numbered,
            is_target: false,
        });
        Ok(())
    }

    /// The name in the text of this query's item with an alias.
    pub(super) fn name_of_item(&self, alias: &str) -> Option<String> {
        let item = self.levels.last()?.items.iter().find(|item| *item.alias == *alias)?;
        item.qualifier.strip_suffix('.').map(str::to_owned)
    }

    /// `true` if the alias means the target of a write, or its old or new row.
    pub(super) fn names_target(&self, alias: &str) -> bool {
        let mut items = self.levels.iter().rev().flat_map(|level| &level.items);
        items.find(|item| *item.alias == *alias).is_some_and(|item| item.is_target)
    }

    /// The columns that `t.*` stands for.
    pub(super) fn columns_of_star(&mut self, parts: &[ast::Ident]) -> Result<Vec<Node<'q>>> {
        let table = parts.iter().rev().nth(1).map(name_of).unwrap_or_default();
        let item = self.levels.iter().rev().flat_map(|level| &level.items).find(|item| *item.alias == *table);
        let item = item.cloned().ok_or_else(|| SqlError::unsupported(format!("{table}.* in stored SQL")))?;
        Ok(item
            .columns
            .into_iter()
            .map(|c| self.shown_column(item.qualifier.clone(), c.text, None))
            .collect())
    }

    /// Whether a column is one of this query's own tables.
    pub(super) fn is_own(&self, col: ColId) -> bool {
        let items = self.levels.last().into_iter().flat_map(|level| &level.items);
        items.flat_map(|item| item.named()).any(|c| c.col == Some(col))
    }

    /// What was found of an item of this query.
    pub(super) fn item(&self, factor: &TableFactor) -> Option<&Item<'q>> {
        self.levels.last()?.items.iter().find(|item| item.is(factor))
    }

    fn shown_column(&mut self, qualifier: String, text: Text, domain: Option<DataType>) -> Node<'q> {
        let name = match text {
            Text::Plain(name) => quote_ident(&name),
            Text::Marked(id, part) => self.mark(id, part),
            Text::Aliased(name, id, part) => {
                self.reference(id, part);
                quote_ident(&name)
            }
        };
        Node::Column { qualifier, name, domain }
    }

    /// A column that was bound.
    pub(super) fn column(&mut self, e: &ast::Expr, parts: &[ast::Ident]) -> Result<Node<'q>> {
        let found = self.findings.expr(e).cloned();
        let name = parts.last().map(name_of).unwrap_or_default();
        let missing = || SqlError::internal(format!("column {name} was bound"));
        match found {
            Some(f) if f.col.is_none() => {
                if let Some(found) = self.table_oid(&name, parts) {
                    return Ok(found);
                }
                let merged = self.levels.iter().rev().find_map(|l| l.merged.get(&name).cloned());
                if let Some(name) = merged.filter(|_| parts.len() == 1) {
                    return Ok(Node::Column { qualifier: String::new(), name, domain: None });
                }
                if is_whole_row(&name) {
                    return self.starred_row(parts).ok_or_else(missing);
                }
                // `t.f` is a call of `f(t)`.
                let computed =
                    || SqlError::unsupported(format!("the call {name}(row) written as a column in a view"));
                let row = self.whole_row(&name).filter(|_| parts.len() == 1);
                // A join with an alias has its merged columns under that alias.
                let column = row.or_else(|| self.find(parts, None));
                column.or_else(|| self.parameter_named(parts)).ok_or_else(computed)
            }
            // Rows of a partitioned table have it among their columns.
            // The alias behind USING is no item, so its column is shown as that of a side.
            Some(f) => self
                .find(parts, f.col)
                .or_else(|| self.table_oid(&name, parts))
                .or_else(|| self.find(&parts[parts.len() - 1..], f.col))
                .or_else(|| self.only_column(&name, f.col))
                .ok_or_else(missing),
            // A name alone in ORDER BY is looked up without being noted.
            None => {
                let column = self.find(parts, None);
                column.or_else(|| self.whole_row(&name).filter(|_| parts.len() == 1)).ok_or_else(missing)
            }
        }
    }

    /// The one column of a function in FROM, which the item's alias also names.
    fn only_column(&mut self, alias: &str, col: Option<ColId>) -> Option<Node<'q>> {
        let items = self.levels.iter().rev().flat_map(|level| &level.items);
        let mut columns = items.filter(|item| *item.alias == *alias).flat_map(|item| &item.columns);
        let name = columns.find(|column| column.col == col)?.name.clone();
        self.find(&[alias, &*name].map(|part| ast::Ident::with_quote('"', part)), col)
    }

    /// A system column.
    fn table_oid(&self, name: &str, parts: &[ast::Ident]) -> Option<Node<'q>> {
        if !is_system_column(name) {
            return None;
        }
        let qualifier = parts.iter().rev().nth(1).map(name_of);
        let mut items = self.levels.iter().rev().flat_map(|l| &l.items);
        let item = items.find(|i| qualifier.as_ref().is_none_or(|q| **q == *i.alias))?;
        Some(Node::Column { qualifier: item.qualifier.clone(), name: name.to_owned(), domain: None })
    }

    /// A column by name alone.
    pub(super) fn column_by_name(&mut self, parts: &[ast::Ident]) -> Option<Node<'q>> {
        self.find(parts, None)
    }

    /// The innermost item of FROM that has this alias, among all enclosing queries.
    pub(super) fn outer_table(&self, alias: &str) -> Option<&'q crate::bind::scope::ScopeTable> {
        let item =
            self.levels.iter().rev().flat_map(|level| &level.items).find(|item| *item.alias == *alias)?;
        self.findings.item(item.factor?)?.tables.iter().find(|table| *table.alias == *alias)
    }

    /// A column of this query's own tables.
    pub(super) fn own_column(&mut self, name: &ast::Ident) -> Option<Node<'q>> {
        let outer: Vec<Level<'q>> = self.levels.drain(..self.levels.len() - 1).collect();
        let found = self.find(std::slice::from_ref(name), None);
        self.levels.splice(0..0, outer);
        found
    }

    fn find(&mut self, parts: &[ast::Ident], col: Option<ColId>) -> Option<Node<'q>> {
        let name = name_of(parts.last()?);
        let qualifier = parts.iter().rev().nth(1).map(name_of);
        let items = self.levels.iter().rev().flat_map(|level| level.items.iter().rev());
        let found =
            items.filter(|item| qualifier.as_ref().is_none_or(|q| **q == *item.alias)).find_map(|item| {
                let matches =
                    |c: &&Column| *c.name == *name && (col.is_none() || c.col == col || item.is_target);
                let column = item.named().find(matches)?;
                Some((item.qualifier.clone(), column.text.clone(), column.origin))
            });
        let (qualifier, text, origin) = found?;
        // Columns of a row need their table's name within subqueries alone.
        let is_row = self.levels.len() == 1
            && self.levels[0].items.iter().any(|item| item.factor.is_none() && !item.is_target);
        let qualifier = if is_row { String::new() } else { qualifier };
        Some(self.shown_column(qualifier, text, self.beneath_domain(origin)))
    }

    /// The type beneath the domain that a stored column has.
    fn beneath_domain(&self, (relation, number): (u32, i16)) -> Option<DataType> {
        let snapshot = self.b.ctx.snapshot;
        let column = ColumnId(u32::from(number.unsigned_abs()));
        let ty = match snapshot.object(ObjectId(relation)) {
            Some(Object::View(view)) => &view.columns.get((column.0 as usize).checked_sub(1)?)?.ty,
            _ => &snapshot.table(TableId(relation))?.columns.iter().find(|c| c.id == column)?.ty,
        };
        ty.is_domain().then(|| ty.of_values())
    }

    /// `t.*` beside an operator.
    fn starred_row(&self, parts: &[ast::Ident]) -> Option<Node<'q>> {
        let table = parts.iter().rev().nth(1).map(name_of)?;
        let item =
            self.levels.iter().rev().flat_map(|level| &level.items).find(|item| *item.alias == *table)?;
        Some(Node::Column { qualifier: item.qualifier.clone(), name: whole_row_mark(), domain: None })
    }

    /// A table's name alone, which is stored like `t.*`.
    fn whole_row(&self, name: &str) -> Option<Node<'q>> {
        self.starred_row(&[ast::Ident::with_quote('"', name), whole_row()])
    }

    /// `true` if more items have a column of this name than the two sides of a join, and no join's alias hides them.
    fn is_ambiguous(&self, name: &str) -> bool {
        let items = self.levels.last().into_iter().flat_map(|level| &level.items);
        let mut named = items.filter(|item| item.columns.iter().any(|c| *c.name == *name));
        named.clone().count() > 2
            && !named.any(|item| matches!(item.factor, Some(TableFactor::NestedJoin { .. })))
    }

    /// A column that `*` stands for.
    pub(super) fn star_column(&mut self, column: &ScopeColumn) -> Result<Node<'q>> {
        // The name of a merged column may be ambiguous. If the column is a cast of one side, that side has a qualified name.
        if let Expr::Cast { input, to, .. } = &column.expr
            && matches!(**input, Expr::Column { .. })
            && self.is_ambiguous(&column.name)
        {
            let side = self.star_column(&ScopeColumn { expr: (**input).clone(), ..column.clone() })?;
            return Ok(Node::Cast {
                input: Box::new(side),
                to: to.clone(),
                implicit: false,
                by: By::Function,
            });
        }
        if let Expr::Coalesce { args, .. } = &column.expr
            && self.levels.last().is_some_and(|level| level.repeated.contains(&column.name))
        {
            let sides = args
                .iter()
                .map(|side| self.star_column(&ScopeColumn { expr: side.clone(), ..column.clone() }));
            return Ok(Node::Conditional { name: "COALESCE", args: sides.collect::<Result<_>>()? });
        }
        let Expr::Column { index, .. } = column.expr else {
            let merged = self.levels.last().and_then(|level| level.merged.get(&*column.name).cloned());
            // A view that is written through may compute the column.
            let is_written = self.levels.iter().flat_map(|level| &level.items).any(|item| item.is_target);
            if is_written
                && merged.is_none()
                && let Some(found) = self.find(&[ast::Ident::with_quote('"', &*column.name)], None)
            {
                return Ok(found);
            }
            let name = merged.unwrap_or_else(|| quote_ident(&column.name));
            return Ok(Node::Column { qualifier: String::new(), name, domain: None });
        };
        self.find(&[ast::Ident::with_quote('"', &*column.name)], Some(index))
            .ok_or_else(|| SqlError::internal(format!("column {} was bound", column.name)))
    }

    /// The name in USING of the columns that are called so on both sides.
    pub(super) fn merged_name(
        &mut self,
        name: &str,
        left: &[&'q TableFactor],
        right: &'q TableFactor,
        is_declared: bool,
    ) -> String {
        let mut right_factors = Vec::new();
        factors(right, &mut right_factors);
        let mut side = |factors: &[&TableFactor]| {
            let items = self.levels.last().into_iter().flat_map(|level| &level.items);
            let mut items = items.filter(|item| factors.iter().any(|f| item.is(f)));
            let text =
                items.find_map(|i| i.columns.iter().find(|c| *c.name == *name).map(|c| c.text.clone()));
            match text {
                Some(Text::Marked(id, part)) => Some(self.reference(id, part)),
                Some(Text::Aliased(_, id, part)) => {
                    self.reference(id, part);
                    None
                }
                _ => None,
            }
        };
        let text = match (side(left), side(&right_factors)) {
            (None, None) => quote_ident(name),
            (l, r) => {
                let half = |at: Option<usize>| at.map_or_else(|| format!("={name}"), |at| format!(" {at}"));
                let text = format!("\0&{}\0&{}", half(l), half(r));
                format!("\"{}\"", text.replace('"', "\"\""))
            }
        };
        if is_declared && let Some(level) = self.levels.last_mut() {
            level.merged.insert(name.to_owned(), text.clone());
        }
        text
    }

    /// The mark behind the alias of a join without a list. A later column may repeat a name that the query uses.
    pub(super) fn names_if_repeated(&mut self, factor: &TableFactor) -> String {
        let Some(item) = self.item(factor).filter(|_| self.numbers_fields()).cloned() else {
            return String::new();
        };
        self.list_if_repeated(&item.layout, &item.columns).mark()
    }

    /// The column names behind an alias.
    pub(super) fn column_names(&mut self, factor: &TableFactor) -> String {
        let Some(item) = self.item(factor) else { return String::new() };
        if item.is_numbered {
            let layout = item.layout.clone();
            return format!("({})", self.column_list(&layout).mark());
        }
        let names = item.columns.iter().filter(|c| c.col.is_some()).map(|c| quote_ident(&c.name));
        format!("({})", names.collect::<Vec<_>>().join(", "))
    }
}

/// The tables below an item of FROM.
pub(super) fn factors<'q>(factor: &'q TableFactor, out: &mut Vec<&'q TableFactor>) {
    out.push(factor);
    if let TableFactor::NestedJoin { table_with_joins: t, .. } = factor {
        factors(&t.relation, out);
        t.joins.iter().for_each(|join| factors(&join.relation, out));
    }
}

fn part_of(column: &ScopeColumn) -> Part {
    Part::Column(ColumnId(u32::from(column.origin.1.unsigned_abs())))
}

fn column_of(c: &ScopeColumn, marked: Option<ObjectId>) -> Column {
    let col = match c.expr {
        Expr::Column { index, .. } => Some(index),
        _ => None,
    };
    let text = match marked {
        Some(id) if c.origin != (0, 0) => Text::Marked(id, part_of(c)),
        _ => Text::Plain(c.name.to_string()),
    };
    Column { name: c.name.clone(), col, text, origin: c.origin }
}

fn columns_of(table: &ScopeTable, marked: Option<ObjectId>) -> Vec<Column> {
    table.columns.iter().filter(|c| !c.hidden).map(|c| column_of(c, marked)).collect()
}

fn region_of(table: &ScopeTable, marked: Option<ObjectId>) -> Option<Column> {
    table.columns.iter().find(|c| c.hidden && *c.name == *ROW_REGION).map(|c| column_of(c, marked))
}

/// The name, or the first `name_1`, `name_2` and so on that is free.
fn unique_name(wanted: &str, taken: &mut HashMap<String, usize>) -> String {
    let Some(count) = taken.get(wanted).copied() else {
        taken.insert(wanted.to_owned(), 0);
        return wanted.to_owned();
    };
    let free =
        (count + 1..).map(|n| (n, format!("{wanted}_{n}"))).find(|(_, name)| !taken.contains_key(name));
    let (n, name) = free.expect("numbers do not end before the names");
    taken.insert(wanted.to_owned(), n);
    taken.insert(name.clone(), 0);
    name
}

/// The name of a relation that can't be renamed.
pub(super) fn fixed_name(name: &ast::ObjectName) -> Result<String> {
    let parts = names_of(name)?;
    let parts = if parts.first().is_some_and(|p| p == "pg_catalog") { &parts[1..] } else { &parts[..] };
    Ok(parts.iter().map(|p| quote_ident(p)).collect::<Vec<_>>().join("."))
}

/// What stands behind a table's name where its row is one value. Clients see `*`.
pub(super) fn whole_row_mark() -> String {
    whole_row().to_string()
}
