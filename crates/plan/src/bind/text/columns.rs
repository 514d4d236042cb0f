//! The columns of an item of FROM by the row types that they come from.
//!
//! A list of aliases, and the result of a function, name columns by position. The stored text names them by number
//! instead ([`ColumnList`]), and depends on those that it reads.

use meridian_catalog::{ColumnId, ColumnList, Listed, ObjectId, Part};
use meridian_datum::{Result, SqlError};
use sqlparser::ast::{self, TableFactor};

use super::Writer;
use super::names::{Column, Level, Text};
use crate::bind::from::alias_of;

/// The columns of an item in order, with those that its joins have merged away.
#[derive(Clone, Debug, Default)]
pub(super) struct Layout {
    runs: Vec<Run>,
    is_of_function: bool,
}

/// Adjacent columns: all of one relation or composite type, or else some without a row type.
#[derive(Clone, Debug)]
struct Run {
    row: Option<ObjectId>,
    /// The number of each column in `row`, and its name in the item. A merged column has no name.
    columns: Vec<(ColumnId, Option<String>)>,
}

impl Run {
    fn without_row(names: impl Iterator<Item = String>) -> Run {
        Run { row: None, columns: names.map(|name| (ColumnId(0), Some(name))).collect() }
    }
}

impl Layout {
    /// Gives the columns their texts, and takes their names. `true` if the item gets a list of aliases by number.
    pub(super) fn name_columns(&mut self, factor: &TableFactor, columns: &mut [Column]) -> bool {
        let has_aliases = alias_of(factor).is_some_and(|alias| !alias.columns.is_empty());
        let is_function = is_function(factor);
        // As in PostgreSQL, the columns of a function keep the names that they had.
        let has_list = has_aliases || is_function;
        self.is_of_function = is_function;
        let slots = self.runs.iter_mut().flat_map(|run| {
            let row = run.row;
            run.columns.iter_mut().filter_map(move |(number, name)| Some((row, *number, name.as_mut()?)))
        });
        for ((row, number, name), column) in slots.zip(columns) {
            *name = column.name.to_string();
            match row {
                Some(row) if has_list => column.text = Text::Aliased(name.clone(), row, Part::Column(number)),
                _ => {}
            }
        }
        has_list && self.runs.iter().any(|run| run.row.is_some())
    }

    /// Takes out a column that a join merges.
    fn merge(&mut self, name: &str) {
        let mut names = self.runs.iter_mut().flat_map(|run| &mut run.columns).map(|(_, name)| name);
        if let Some(found) = names.find(|own| own.as_deref() == Some(name)) {
            *found = None;
        }
    }

    fn width(&self) -> usize {
        self.runs.iter().flat_map(|run| &run.columns).filter(|(_, name)| name.is_some()).count()
    }
}

fn is_function(factor: &TableFactor) -> bool {
    use TableFactor as T;
    matches!(factor, T::Table { args: Some(_), .. } | T::Function { .. } | T::UNNEST { .. })
}

impl<'q> Writer<'_, 'q> {
    /// The layout of an item with these columns. `relation` is the table or view that it names.
    pub(super) fn layout(
        &self,
        factor: &'q TableFactor,
        relation: Option<ObjectId>,
        columns: &[Column],
        level: &Level<'q>,
    ) -> Result<Layout> {
        let mut layout = Layout::default();
        if let TableFactor::NestedJoin { table_with_joins, .. } = factor {
            layout = self.layout_of_join(table_with_joins, level)?;
        } else if is_function(factor) {
            for (row, width) in
                columns.first().and_then(|c| c.col).map_or(&[][..], |c| self.findings.results(c))
            {
                let width = row.as_ref().map_or(*width, |row| row.fields().len());
                let run = row.as_ref().and_then(|row| self.run_of(ObjectId(row.oid())));
                layout
                    .runs
                    .push(run.unwrap_or_else(|| Run::without_row(std::iter::repeat_n(String::new(), width))));
            }
        } else {
            layout.runs.extend(relation.and_then(|id| self.run_of(id)));
        }
        // The rest is the column of WITH ORDINALITY, or all columns of a subquery.
        let rest = columns
            .get(layout.width()..)
            .ok_or_else(|| SqlError::internal("an item has its rows' columns"))?;
        if !rest.is_empty() {
            layout.runs.push(Run::without_row(rest.iter().map(|c| c.name.to_string())));
        }
        Ok(layout)
    }

    fn run_of(&self, row: ObjectId) -> Option<Run> {
        let columns = self.ctx.snapshot.row_columns(row);
        let columns: Vec<_> =
            columns.into_iter().map(|(number, name)| (number, Some(name.to_owned()))).collect();
        (!columns.is_empty()).then_some(Run { row: Some(row), columns })
    }

    /// A join has its merged columns first, and then the others of each side.
    fn layout_of_join(&self, item: &'q ast::TableWithJoins, level: &Level<'q>) -> Result<Layout> {
        let of_side =
            |factor: &'q TableFactor| match (level.items.iter().find(|item| item.is(factor)), factor) {
                (Some(item), _) => Ok(item.layout.clone()),
                (None, TableFactor::NestedJoin { table_with_joins, .. }) => {
                    self.layout_of_join(table_with_joins, level)
                }
                (None, _) => Err(SqlError::internal("a side of a join is an item")),
            };
        let mut layout = of_side(&item.relation)?;
        for join in &item.joins {
            let (mut right, merged) = (of_side(&join.relation)?, self.merged_by(join)?);
            for name in &merged {
                layout.merge(name);
                right.merge(name);
            }
            layout.runs.insert(0, Run::without_row(merged.into_iter()));
            layout.runs.extend(right.runs);
        }
        Ok(layout)
    }

    /// The list of a join that has an alias but no list, whose `columns` are called as on its sides.
    pub(super) fn list_if_repeated(&mut self, layout: &Layout, columns: &[Column]) -> ColumnList {
        let (mut list, mut texts) = (vec![Listed::IfRepeated], columns.iter().map(|column| &column.text));
        for Run { row, columns } in &layout.runs {
            let mut aliases = Vec::new();
            for (number, name) in columns {
                match (row, name.as_ref().and_then(|_| texts.next())) {
                    (Some(_), Some(Text::Marked(..))) | (None, None) => {}
                    (Some(_), _) => aliases.push((*number, name.clone())),
                    (None, Some(Text::Marked(id, part))) => {
                        list.push(Listed::Merged(self.reference(*id, *part)))
                    }
                    (None, Some(_)) => list.extend(name.clone().map(Listed::Name)),
                }
            }
            list.extend(row.map(|row| Listed::Row { reference: self.reference(row, Part::Whole), aliases }));
        }
        ColumnList(list)
    }

    pub(super) fn column_list(&mut self, layout: &Layout) -> ColumnList {
        let mut list = Vec::new();
        for Run { row, columns } in &layout.runs {
            let Some(row) = row else {
                list.extend(columns.iter().filter_map(|(_, name)| name.clone()).map(Listed::Name));
                continue;
            };
            list.push(Listed::Row { reference: self.reference(*row, Part::Whole), aliases: columns.clone() });
        }
        list.extend(layout.is_of_function.then_some(Listed::End));
        ColumnList(list)
    }
}
