//! The rows of `JSON_TABLE`.
//!
//! A row has two fields for each column, its value and its [`Status`]. Both are NULL in the columns of a nested path that
//! has no part in the row.

use std::rc::Rc;
use std::sync::Arc;

use super::query::{PathQuery, Status, variables};
use crate::array::ArrayValue;
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::Result;
use crate::func::{FunctionDef, Ty, def};
use crate::jsonb::Jsonb;
use crate::jsonb::path::{Item, Path, Run, is_about_document};
use crate::types::DataType;

/// The rows as an array of records: of [`TableLevel::datum`], whether errors of the row paths are raised, the document,
/// and then names and values of variables in turn.
pub static TABLE_ROWS: FunctionDef = def("JSON_TABLE", &[], Ty::Any, rows).on_null().stable();

/// A path whose items are rows. Its own columns come first, and then those of its nested paths.
#[derive(Debug)]
pub struct TableLevel {
    /// The path, in its standard form.
    pub path: String,
    /// The path and the clauses of each column; `None` for `FOR ORDINALITY`.
    pub columns: Vec<Option<(String, PathQuery)>>,
    /// The nested paths.
    pub nested: Vec<TableLevel>,
}

impl TableLevel {
    /// The level as a record.
    pub fn datum(&self) -> Datum {
        let column = |column: &Option<(String, PathQuery)>| match column {
            Some((path, query)) => Datum::Record(vec![Datum::from(path.as_str()), query.datum()].into()),
            None => Datum::Null,
        };
        let columns = Datum::Record(self.columns.iter().map(column).collect());
        let nested = Datum::Record(self.nested.iter().map(TableLevel::datum).collect());
        Datum::Record(vec![Datum::from(self.path.as_str()), columns, nested].into())
    }
}

/// A [`TableLevel`] that is ready to run.
struct Level {
    path: Rc<Path>,
    columns: Vec<Option<(Rc<Path>, PathQuery)>>,
    nested: Vec<Level>,
    /// Its first field in a row.
    first: usize,
}

fn fields(record: &Datum) -> &[Datum] {
    if let Datum::Record(fields) = record { fields } else { &[] }
}

impl Level {
    /// `width` counts the fields of the levels that have been read.
    fn of(datum: &Datum, width: &mut usize) -> Result<Level> {
        let path = |text: &Datum| Path::cached(text.expect_str().unwrap_or_default());
        let (parts, first) = (fields(datum), *width);
        let mut columns = Vec::new();
        for column in fields(&parts[1]) {
            columns.push(match fields(column) {
                [text, query] => Some((path(text)?, PathQuery::of(query))),
                _ => None,
            });
        }
        *width += 2 * columns.len();
        let nested = fields(&parts[2]).iter().map(|level| Level::of(level, width)).collect::<Result<_>>()?;
        Ok(Level { path: path(&parts[0])?, columns, nested, first })
    }
}

struct Scan<'s> {
    ctx: &'s EvalContext,
    variables: Vec<(&'s str, Item<'static>)>,
    raises_errors: bool,
    /// The row in the making, with the fields of the levels above.
    row: Vec<Datum>,
    rows: Vec<Datum>,
}

impl Scan<'_> {
    /// Adds the rows of a level. A row is joined with those of each nested path in turn, or stands alone if they have none.
    fn add(&mut self, level: &Level, document: &Jsonb) -> Result<()> {
        let run = Run::new(&level.path, document, None)?.in_session(Some(self.ctx)).passing(&self.variables);
        let items = match run.items() {
            (items, Ok(())) => items,
            (_, Err(error)) if self.raises_errors || !is_about_document(&error) => return Err(error),
            _ => Vec::new(),
        };
        for (item, ordinal) in items.iter().zip(1..) {
            for (i, column) in level.columns.iter().enumerate() {
                let (value, status) = match column {
                    Some((path, query)) => query.run(self.ctx, item, path, &self.variables)?,
                    None => (Datum::Int(ordinal), Status::Found),
                };
                self.row[level.first + 2 * i] = value;
                self.row[level.first + 2 * i + 1] = Datum::Int(status as i64);
            }
            let before = self.rows.len();
            for nested in &level.nested {
                self.add(nested, item)?;
            }
            if self.rows.len() == before {
                meridian_budget::reserve(self.row.len() * size_of::<Datum>());
                self.rows.push(Datum::Record(self.row.clone().into()));
            }
        }
        self.row[level.first..][..2 * level.columns.len()].fill(Datum::Null);
        Ok(())
    }
}

fn rows(ctx: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let Datum::Jsonb(document) = &args[2] else { return Ok(Datum::Null) };
    let mut width = 0;
    let level = Level::of(&args[0], &mut width)?;
    let mut scan = Scan {
        ctx,
        variables: variables(&args[3..])?,
        raises_errors: args[1].expect_bool() == Some(true),
        row: vec![Datum::Null; width],
        rows: Vec::new(),
    };
    scan.add(&level, document)?;
    Ok(Datum::Array(Arc::new(ArrayValue::new(DataType::Record, scan.rows))))
}
