//! What the tables and columns of a query are called in its text.
//!
//! Every item of FROM has a name that none around it has: `t`, or `t_1` where a `t` stands outside. Stored tables without an
//! alias, and their columns, have marks instead of names, since they may be renamed.

use std::collections::HashMap;
use std::sync::Arc;

use meridian_catalog::{ColumnId, Object, ObjectId, Part, ROW_REGION, Relation, TableId, quote_ident};
use meridian_datum::{DataType, Result, SqlError};
use sqlparser::ast::{self, TableFactor};

use super::choices::{Choice, TableColumn, TableName};
use super::columns::Layout;
use super::findings::unbound;
use super::node::{By, Node};
use super::{Rows, Writer};
use crate::bind::from::{UNNAMED_SUBQUERY, alias_of};
use crate::bind::scope::{ScopeColumn, ScopeTable};
use crate::bind::system_column::is_system_column;
use crate::bind::{name_of, names_of};
use crate::expr::Expr;
use crate::logical::ColId;
use crate::parse::markers::whole_row;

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
    name: TableName,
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

/// A column that a join merges. Several joins of a query may have one of the same name.
#[derive(Debug)]
struct Merged {
    name: String,
    text: String,
    /// The items on the join's left. The binder lists the column under one of them.
    left: Vec<TableName>,
    /// The alias behind USING.
    alias: Option<String>,
}

/// The names of one query.
#[derive(Debug, Default)]
pub(super) struct Level<'q> {
    pub(super) items: Vec<Item<'q>>,
    /// The names in use, with how many others were made of each.
    taken: HashMap<String, usize>,
    /// Columns that a join has merged into values of their own.
    merged: Vec<Merged>,
    /// Names that `*` has more than once.
    pub(super) repeated: Vec<Arc<str>>,
    /// The names of its common table expressions.
    pub(super) ctes: Vec<String>,
    /// The first key in the order of each named window.
    pub(super) window_keys: HashMap<String, &'q ast::Expr>,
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
            name: TableName::of(table),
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
        let table = self.ctx.snapshot.table(TableId(id.0));
        let region = table.and_then(|t| Some(column((t.columns[t.hidden_region()?].id, ROW_REGION))));
        level.items.push(Item {
            region,
            factor: None,
            name: TableName { alias: name.into(), first: None },
            shown: None,
            qualifier: format!("{}.", shown.clone().unwrap_or_else(|| self.mark(id, Part::Whole))),
            columns: self.ctx.snapshot.row_columns(id).into_iter().map(column).collect(),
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
            let names: Vec<Arc<str>> = columns.iter().map(|column| column.name.clone()).collect();
            for column in &mut columns {
                let is_repeated = names.iter().filter(|name| **name == column.name).count() > 1;
                let is_it = |c: &&Column| c.name == column.name && (!is_repeated || c.col == column.col);
                if let Some(own) = sides.clone().flat_map(|side| &side.columns).find(is_it) {
                    column.text = own.text.clone();
                }
            }
        }
        level.items.push(Item {
            factor: Some(factor),
            name: TableName::of(table),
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
        let item = self.levels.last()?.items.iter().find(|item| *item.name.alias == *alias)?;
        item.qualifier.strip_suffix('.').map(str::to_owned)
    }

    /// The items that a name can mean here, from the innermost on.
    fn visible_items(&self) -> impl Iterator<Item = &Item<'q>> {
        let items = self.levels.iter().rev().flat_map(|level| level.items.iter().rev());
        items.filter(|item| !self.open_joins.iter().any(|join| item.is(join)))
    }

    /// The item that the binder has meant. The alias behind USING has none.
    fn item_named(&self, table: &TableName) -> Option<&Item<'q>> {
        self.visible_items()
            .find(|item| item.name == *table || item.is_target && item.name.alias == table.alias)
    }

    /// The table whose whole row an expression is.
    pub(super) fn row_named_by(&self, e: &ast::Expr) -> Option<&'q (TableName, Vec<TableColumn>)> {
        let choices = self.findings.choices(e);
        let is_call = choices.has(|choice| matches!(choice, Choice::Routine(_)));
        choices
            .find(|choice| if let Choice::WholeRow(row) = choice { Some(row) } else { None })
            .filter(|_| !is_call)
    }

    /// `ROW(a, b)` for the whole row of a table that stores the value, which a later column must not change. The
    /// fields lose their names, so this serves only where these do not count.
    pub(super) fn listed_row(&mut self, e: &ast::Expr) -> Result<Option<Node<'q>>> {
        match self.row_named_by(crate::bind::expr::strip_nested(e)) {
            Some(row) if self.rows == Some(Rows::Columns) => Ok(Some(Node::Row(self.columns_of_row(row)?))),
            _ => Ok(None),
        }
    }

    /// The columns that `t.*` stands for.
    pub(super) fn columns_of_star(&mut self, star: &ast::Expr) -> Result<Vec<Node<'q>>> {
        self.columns_of_row(self.row_named_by(star).ok_or_else(|| unbound("this *"))?)
    }

    pub(super) fn columns_of_row(
        &mut self,
        (_, columns): &(TableName, Vec<TableColumn>),
    ) -> Result<Vec<Node<'q>>> {
        columns.iter().map(|column| self.column(column)).collect()
    }

    /// Whether a column is one of this query's own tables.
    pub(super) fn is_own(&self, col: ColId) -> bool {
        let items = self.levels.last().into_iter().flat_map(|level| &level.items);
        self.rows.is_some() || items.flat_map(|item| item.named()).any(|c| c.col == Some(col))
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

    /// The meaning of a name with or without a qualifier. `last` is its last part.
    pub(super) fn named(&mut self, e: &ast::Expr, last: &ast::Ident) -> Result<Node<'q>> {
        let (choices, name) = (self.choices, name_of(last));
        let is_call = choices.has(|choice| matches!(choice, Choice::Routine(_)));
        let row = choices.find(|choice| if let Choice::Field(row) = choice { Some(row) } else { None });
        // An earlier choice may be a guess that the binder has given up.
        let value = choices.0.iter().rev().find_map(|choice| match choice {
            Choice::Parameter(index) if self.is_body => Some(Ok(self.parameter_at(*index))),
            Choice::WholeRow((table, _)) => Some(self.whole_row(table)),
            Choice::Column(column) => Some(self.column(column)),
            _ => None,
        });
        let value = value.ok_or_else(|| unbound(e))??;
        Ok(match row {
            Some(row) => self.selected(value, row, &name),
            // `t.f` is a call of `f(t)`.
            None if is_call => self.selected(value, &DataType::Unknown, &name),
            None => value,
        })
    }

    fn column(&mut self, found: &TableColumn) -> Result<Node<'q>> {
        let TableColumn { table, column, is_merged } = found;
        let (name, col) = (&column.name, column.expr.as_column());
        if let Some(rows) = self.rows {
            let declared = col.and_then(|col| self.findings.domains.columns.borrow().get(&col).cloned());
            return Ok(Node::Column {
                qualifier: if rows == Rows::Trigger { format!("{}.", table.alias) } else { String::new() },
                name: if rows == Rows::Domain { "VALUE".to_owned() } else { quote_ident(name) },
                domain: declared.filter(DataType::is_domain).map(|domain| domain.of_values()),
            });
        }
        let item = self.item_named(table).filter(|_| !is_merged);
        if column.hidden && is_system_column(name) {
            let qualifier = item.ok_or_else(|| unbound(name))?.qualifier.clone();
            return Ok(Node::Column { qualifier, name: name.to_string(), domain: None });
        }
        // The alias of a function in FROM also names its only column.
        let own = item.and_then(|item| {
            let is_it = |c: &&Column| c.name == *name && (item.is_target || c.col == col);
            let by_id = || item.named().find(|c| col.is_some() && c.col == col);
            Some((item, item.named().find(is_it).or_else(by_id)?))
        });
        match own.or_else(|| self.side_of_join(name, col)) {
            Some((item, own)) => {
                let (qualifier, own) = (item.qualifier.clone(), own.clone());
                Ok(self.stored_column(qualifier, own))
            }
            None => self.merged_column(found),
        }
    }

    /// The column of an item that a join shows under a name of its own.
    fn side_of_join(&self, name: &str, col: Option<ColId>) -> Option<(&Item<'q>, &Column)> {
        let is_it = |c: &&Column| *c.name == *name && col.is_some() && c.col == col;
        self.visible_items().find_map(|item| Some((item, item.named().find(is_it)?)))
    }

    fn stored_column(&mut self, qualifier: String, column: Column) -> Node<'q> {
        // Columns of a row need their table's name within subqueries alone.
        let is_row = self.levels.len() == 1
            && self.levels[0].items.iter().any(|item| item.factor.is_none() && !item.is_target);
        let qualifier = if is_row { String::new() } else { qualifier };
        self.shown_column(qualifier, column.text, self.beneath_domain(column.origin))
    }

    /// A column that a join computes from its sides. It has no qualifier but the alias behind USING.
    fn merged_column(&mut self, found: &TableColumn) -> Result<Node<'q>> {
        let (column, read) = (&found.column, found.column.expr.cols());
        let is_side =
            |item: &Item<'q>| item.columns.iter().any(|c| c.col.is_some_and(|col| read.contains(col)));
        let level = self.levels.iter().rev().find(|level| level.items.iter().any(is_side));
        let is_meant = |own: &&Merged| match found.is_merged {
            true => own.left.contains(&found.table),
            false => own.alias.as_deref() == Some(&*found.table.alias),
        };
        let named = level.into_iter().flat_map(|level| &level.merged).filter(|own| *own.name == *column.name);
        // A join further out may begin with another table, and then goes by that table's name for the column.
        let start = named.clone().find(is_meant).and_then(|own| own.left.first());
        let best = named.max_by_key(|own| (is_meant(own), own.left.first() == start));
        let name = &best.ok_or_else(|| unbound(&column.name))?.text;
        let qualifier =
            if found.is_merged { String::new() } else { format!("{}.", quote_ident(&found.table.alias)) };
        Ok(Node::Column { qualifier, name: name.clone(), domain: None })
    }

    /// The type beneath the domain that a stored column has.
    fn beneath_domain(&self, (relation, number): (u32, i16)) -> Option<DataType> {
        let snapshot = self.ctx.snapshot;
        let column = ColumnId(u32::from(number.unsigned_abs()));
        let ty = match snapshot.object(ObjectId(relation)) {
            Some(Object::View(view)) => &view.columns.get((column.0 as usize).checked_sub(1)?)?.ty,
            _ => &snapshot.table(TableId(relation))?.columns.iter().find(|c| c.id == column)?.ty,
        };
        ty.is_domain().then(|| ty.of_values())
    }

    /// A table's row as one value.
    fn whole_row(&self, table: &TableName) -> Result<Node<'q>> {
        let own = || format!("{}.", quote_ident(&table.alias));
        let (qualifier, name) = match self.rows {
            None => {
                (self.item_named(table).map_or_else(own, |item| item.qualifier.clone()), whole_row_mark())
            }
            Some(Rows::Table | Rows::Trigger) => (own(), "*".to_owned()),
            Some(_) => {
                return Err(SqlError::unsupported(
                    "this use of a whole row in an index or a generated column",
                ));
            }
        };
        Ok(Node::Column { qualifier, name, domain: None })
    }

    /// `true` if more items have a column of this name than the two sides of a join, and no join's alias hides them.
    fn is_ambiguous(&self, name: &str) -> bool {
        let items = self.levels.last().into_iter().flat_map(|level| &level.items);
        let mut named = items.filter(|item| item.columns.iter().any(|c| *c.name == *name));
        named.clone().count() > 2
            && !named.any(|item| matches!(item.factor, Some(TableFactor::NestedJoin { .. })))
    }

    /// A column that `*` stands for.
    pub(super) fn star_column(&mut self, found: &TableColumn) -> Result<Node<'q>> {
        // The name of a merged column may be ambiguous, but its sides have qualified names.
        let ScopeColumn { name, expr, .. } = &found.column;
        let is_repeated = self.levels.last().is_some_and(|level| level.repeated.contains(name));
        let is_ambiguous = match expr {
            Expr::Cast { input, .. } => is_repeated || input.as_column().is_some() && self.is_ambiguous(name),
            Expr::Coalesce { .. } => is_repeated,
            _ => false,
        };
        if found.is_merged && is_ambiguous { self.merged_value(name, expr) } else { self.column(found) }
    }

    /// The value of a merged column over the sides of its join.
    fn merged_value(&mut self, name: &str, value: &Expr) -> Result<Node<'q>> {
        Ok(match value {
            Expr::Cast { input, to, .. } => {
                let input = Box::new(self.merged_value(name, input)?);
                Node::Cast { input, to: to.clone(), implicit: false, by: By::Function }
            }
            Expr::Coalesce { args, .. } => {
                let sides = args.iter().map(|side| self.merged_value(name, side));
                Node::Conditional { name: "COALESCE", args: sides.collect::<Result<_>>()? }
            }
            side => {
                let (item, own) = self.side_of_join(name, side.as_column()).ok_or_else(|| unbound(name))?;
                let (qualifier, own) = (item.qualifier.clone(), own.clone());
                self.stored_column(qualifier, own)
            }
        })
    }

    /// `true` if a common table expression hides the system table of this name.
    pub(super) fn is_hidden(&self, table: &str) -> bool {
        self.levels.iter().any(|level| level.ctes.iter().any(|name| name == table))
    }

    /// Notes a column that a join merges, for the expressions that read it. `alias` is the one behind USING.
    pub(super) fn declare_merged(
        &mut self,
        name: String,
        left: &[&'q TableFactor],
        right: &'q TableFactor,
        alias: Option<&str>,
    ) {
        let text = self.merged_name(&name, left, right);
        let left = left.iter().filter_map(|factor| self.item(factor)).map(|item| item.name.clone()).collect();
        if let Some(level) = self.levels.last_mut() {
            level.merged.push(Merged { name, text, left, alias: alias.map(str::to_owned) });
        }
    }

    /// The name in USING of the columns that are called so on both sides.
    pub(super) fn merged_name(
        &mut self,
        name: &str,
        left: &[&'q TableFactor],
        right: &'q TableFactor,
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
        match (side(left), side(&right_factors)) {
            (None, None) => quote_ident(name),
            (l, r) => {
                let half = |at: Option<usize>| at.map_or_else(|| format!("={name}"), |at| format!(" {at}"));
                let text = format!("\0&{}\0&{}", half(l), half(r));
                format!("\"{}\"", text.replace('"', "\"\""))
            }
        }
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
        // A join may compute a merged column.
        let is_join = matches!(factor, TableFactor::NestedJoin { .. });
        let names = item.columns.iter().filter(|c| is_join || c.col.is_some()).map(|c| quote_ident(&c.name));
        format!("({})", names.collect::<Vec<_>>().join(", "))
    }
}

/// An item of FROM, and the items below it whose columns keep their names there. A list of aliases replaces these names.
pub(super) fn factors<'q>(factor: &'q TableFactor, out: &mut Vec<&'q TableFactor>) {
    out.push(factor);
    if let TableFactor::NestedJoin { table_with_joins: t, alias } = factor
        && alias.as_ref().is_none_or(|alias| alias.columns.is_empty())
    {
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

/// The name of a relation that can't be renamed. It needs its `pg_catalog` only if it `is_hidden`.
pub(super) fn fixed_name(name: &ast::ObjectName, is_hidden: bool) -> Result<String> {
    let parts = names_of(name)?;
    let parts = if !is_hidden && matches!(&parts[..], [schema, _] if schema == "pg_catalog") {
        &parts[1..]
    } else {
        &parts[..]
    };
    Ok(parts.iter().map(|p| quote_ident(p)).collect::<Vec<_>>().join("."))
}

/// What stands behind a table's name where its row is one value. Clients see `*`.
pub(super) fn whole_row_mark() -> String {
    whole_row().to_string()
}
