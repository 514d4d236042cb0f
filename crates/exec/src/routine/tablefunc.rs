//! The functions of the extension `tablefunc`. As in PostgreSQL, they compare keys and categories as texts.

use std::collections::{HashMap, HashSet};

use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_plan::routine::syntax::Kept;

use super::Wanted;
use super::library::{Texts, mismatch, text_in, wrong_arguments};
use super::returns::is_name;
use super::sql::Rows;
use super::steps::Run;

const CROSSTAB_RESULT: &str = "invalid crosstab return type";
const CONNECTBY_RESULT: &str = "invalid connectby return type";

fn text_at(args: &[Datum], at: usize) -> Result<&str> {
    args.get(at).and_then(text_in).ok_or_else(wrong_arguments)
}

fn invalid_query(message: &'static str, detail: &'static str) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message).with_detail(detail)
}

/// Refuses a column of the result whose type is not that of the values which it gets.
fn check_type(message: &'static str, source: &DataType, (at, result): (usize, &DataType)) -> Result<()> {
    if source.same_type(result) || source.base() == DataType::Text && is_name(result) {
        return Ok(());
    }
    Err(mismatch(
        message,
        format!("Source type {source} does not match return type {result} in column {}.", at + 1),
    ))
}

/// A row of `connectby` whose children are yet to be looked for.
struct Node {
    key: String,
    parent: Option<String>,
    level: usize,
}

impl Run<'_, '_> {
    async fn rows_of(&mut self, query: &str, plans: &Kept) -> Result<Rows> {
        self.run_text(query, plans, Vec::new(), Vec::new(), Wanted::All).await
    }

    fn texts_of(&self, rows: &Rows, row: &[Datum]) -> Texts {
        let text = |(value, (_, ty)): (&Datum, &(_, DataType))| {
            (!value.is_null()).then(|| self.text_of(value, &ty.of_values()))
        };
        row.iter().zip(rows.fields.iter()).map(text).collect()
    }

    pub(super) async fn normal_rand(&mut self, args: &[Datum], types: &[DataType]) -> Result<()> {
        let [Datum::Int(count), Datum::Float8(mean), Datum::Float8(deviation)] = args else {
            return Err(wrong_arguments());
        };
        if *count < 0 {
            return Err(SqlError::invalid_parameter("number of rows cannot be negative"));
        }
        for _ in 0..*count {
            // The transformation of Box and Muller, of two numbers in (0, 1].
            let [radius, angle] = [(); 2].map(|()| {
                ((self.host.statement().eval.next_random() >> 11) + 1) as f64 / (1u64 << 53) as f64
            });
            let normal = (-2.0 * radius.ln()).sqrt() * (std::f64::consts::TAU * angle).cos();
            self.give_texts(vec![Some(format!("{:e}", mean + deviation * normal))], types).await?;
        }
        Ok(())
    }

    /// Consecutive rows with one name become a row, whose columns take their values from the left.
    pub(super) async fn crosstab(&mut self, plans: &Kept, args: &[Datum], types: &[DataType]) -> Result<()> {
        let source = self.rows_of(text_at(args, 0)?, plans).await?;
        if source.rows.is_empty() {
            return Ok(());
        }
        let [(_, name), _, (_, value)] = &*source.fields else {
            let detail = "The query must return 3 columns: row_name, category, and value.";
            return Err(invalid_query("invalid crosstab source data query", detail));
        };
        if types.len() < 2 {
            return Err(mismatch(CROSSTAB_RESULT, "Return row must have at least two columns.".to_owned()));
        }
        for column in types.iter().enumerate() {
            check_type(CROSSTAB_RESULT, if column.0 == 0 { name } else { value }, column)?;
        }
        let mut open: Option<Texts> = None;
        for row in &source.rows {
            let mut row = self.texts_of(&source, row);
            if let Some(done) = open.take_if(|open| open[0] != row[0]) {
                self.give_texts(done, types).await?;
            }
            open.get_or_insert_with(|| vec![row[0].take()]).push(row[2].take());
        }
        self.give_texts(open.unwrap_or_default(), types).await
    }

    /// The same with a column for each row of a second query. Further columns come from the first row of each name.
    pub(super) async fn crosstab_by_category(
        &mut self,
        plans: &Kept,
        args: &[Datum],
        types: &[DataType],
    ) -> Result<()> {
        let listed = self.rows_of(text_at(args, 1)?, plans).await?;
        let mut categories = HashMap::new();
        for (at, row) in listed.rows.iter().enumerate() {
            let Ok([category]) = <[Option<String>; 1]>::try_from(self.texts_of(&listed, row)) else {
                return Err(invalid_query(
                    "invalid crosstab categories query",
                    "The query must return one column.",
                ));
            };
            let category = category.ok_or_else(|| {
                SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "crosstab category value must not be null")
            })?;
            if categories.insert(category, at).is_some() {
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, "duplicate category name"));
            }
        }
        let source = self.rows_of(text_at(args, 0)?, plans).await?;
        if source.rows.is_empty() {
            return Ok(());
        }
        if categories.is_empty() {
            let message = "crosstab categories query must return at least one row";
            return Err(SqlError::new(SqlState::CARDINALITY_VIOLATION, message));
        }
        let Some(leading) = source.fields.len().checked_sub(2).filter(|leading| *leading > 0) else {
            let detail = "The query must return at least 3 columns: row_name, category, and value.";
            return Err(invalid_query("invalid crosstab source data query", detail));
        };
        if types.len() != leading + categories.len() {
            let detail =
                format!("Return row must have {} columns, not {}.", leading + categories.len(), types.len());
            return Err(mismatch(CROSSTAB_RESULT, detail));
        }
        let mut open: Option<Texts> = None;
        for row in &source.rows {
            let mut row = self.texts_of(&source, row);
            let (value, category) = (row.pop().flatten(), row.pop().flatten());
            if let Some(done) = open.take_if(|open| open[0] != row[0]) {
                self.give_texts(done, types).await?;
            }
            let filled = open.get_or_insert(row);
            filled.resize(types.len(), None);
            if let Some(at) = category.and_then(|category| categories.get(&category)) {
                filled[leading + at] = value;
            }
        }
        self.give_texts(open.unwrap_or_default(), types).await
    }

    /// Walks a tree depth first. The arguments are the table, the key, the parent's key, the order if `is_ordered`, the
    /// first key, the greatest depth, and perhaps the delimiter of a column with each row's branch.
    pub(super) async fn connect_by(
        &mut self,
        plans: &Kept,
        args: &[Datum],
        is_ordered: bool,
        types: &[DataType],
    ) -> Result<()> {
        let (table, key, parent) = (text_at(args, 0)?, text_at(args, 1)?, text_at(args, 2)?);
        let order = if is_ordered { format!("ORDER BY {}", text_at(args, 3)?) } else { String::new() };
        let first = 3 + usize::from(is_ordered);
        let Some(&Datum::Int(depth_max)) = args.get(first + 1) else { return Err(wrong_arguments()) };
        let delimiter = args.get(first + 2).and_then(text_in);
        let mut wanted = vec![DataType::Int4];
        wanted.extend(delimiter.map(|_| DataType::Text));
        wanted.extend(is_ordered.then_some(DataType::Int4));
        if types.len() != 2 + wanted.len() {
            let detail = format!("Return row must have {} columns, not {}.", 2 + wanted.len(), types.len());
            return Err(mismatch(CONNECTBY_RESULT, detail));
        }
        for (ty, column) in wanted.iter().zip(types.iter().enumerate().skip(2)) {
            check_type(CONNECTBY_RESULT, ty, column)?;
        }
        let select = format!("SELECT {key}, {parent} FROM {table}");
        let empty = self.rows_of(&format!("{select} LIMIT 0"), plans).await?;
        let [(_, key_type), (_, parent_type)] = &*empty.fields else { return Err(wrong_arguments()) };
        check_type(CONNECTBY_RESULT, key_type, (0, &types[0]))?;
        check_type(CONNECTBY_RESULT, parent_type, (1, &types[1]))?;
        let children =
            format!("{select} WHERE {parent} = $1 AND {key} IS NOT NULL AND {key} <> {parent} {order}");
        let sought = parent_type.of_values().without_modifier();

        let mut open = vec![Node { key: text_at(args, first)?.to_owned(), parent: None, level: 0 }];
        let (mut branch, mut on_branch) = (Vec::<String>::new(), HashSet::new());
        while let Some(Node { key, parent, level }) = open.pop() {
            for left in branch.drain(level..) {
                on_branch.remove(&left);
            }
            if !on_branch.insert(key.clone()) {
                return Err(SqlError::new(SqlState::INVALID_RECURSION, "infinite recursion detected"));
            }
            branch.push(key.clone());
            let mut row = vec![Some(key.clone()), parent, Some(level.to_string())];
            row.extend(delimiter.map(|delimiter| Some(branch.join(delimiter))));
            row.extend(is_ordered.then(|| Some((self.rows.len() + 1).to_string())));
            self.give_texts(row, types).await?;
            if depth_max > 0 && level as i64 >= depth_max {
                continue;
            }
            let value = self.convert(Datum::from(key), &DataType::Text, &sought).await?;
            let found =
                self.run_text(&children, plans, vec![sought.clone()], vec![value], Wanted::All).await?;
            for row in found.rows.iter().rev() {
                let mut texts = self.texts_of(&found, row);
                open.push(Node {
                    parent: texts.pop().flatten(),
                    key: texts.pop().flatten().unwrap_or_default(),
                    level: level + 1,
                });
            }
        }
        Ok(())
    }
}
