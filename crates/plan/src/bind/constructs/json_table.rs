//! `JSON_TABLE`. One function computes the value and the status of every column, and a projection applies the behaviours.

use meridian_datum::sql_json::{self, PathFunction, TableLevel};
use meridian_datum::{DataType, FunctionDef, Result, SqlError, SqlState};

use super::{TableParts, operands, syntax_error, text};
use crate::bind::expr::Cx;
use crate::bind::{At, Binder};
use crate::expr::Expr;
use crate::parse::constructs::Phrase;

/// The most columns of a table, as in PostgreSQL.
pub(super) const COLUMNS_MAX: usize = 1664;

/// The function that computes a column of a type.
pub(super) fn function_of_column(column: &Phrase<'_>, ty: &DataType) -> PathFunction {
    let base = ty.base();
    let has_parts =
        matches!(base, DataType::Json | DataType::Jsonb) || base.is_array() || base.is_composite();
    let has_format = column.get("returning").is_some_and(|returning| returning.get("output").is_some());
    if column.get("exists").is_some() {
        PathFunction::Exists
    } else if has_parts || has_format || column.get("wrapper").is_some() || column.get("quotes").is_some() {
        PathFunction::Query
    } else {
        PathFunction::Value
    }
}

/// The path of a level or of a column in its standard form. A column without one has the member of its name.
pub(super) fn path_of(phrase: &Phrase<'_>) -> Result<String> {
    match phrase.get("path") {
        Some(path) => sql_json::normal_path(path.word).at(path.at),
        None if phrase.key == "column" => sql_json::normal_path(&format!(
            "$.\"{}\"",
            phrase.word.replace('\\', "\\\\").replace('"', "\\\"")
        )),
        None => {
            let message = "only string constants are supported in JSON_TABLE path specification";
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(phrase.at))
        }
    }
}

/// Refuses a name that two columns or paths have.
fn check_names<'q>(level: &Phrase<'q>, seen: &mut Vec<&'q str>) -> Result<()> {
    for named in level.all("name").into_iter().chain(level.all("column")) {
        if seen.contains(&named.word) {
            let message = format!("duplicate JSON_TABLE column or path name: {}", named.word);
            return Err(SqlError::new(SqlState::DUPLICATE_ALIAS, message).at(named.at));
        }
        if seen.len() == COLUMNS_MAX {
            let message = format!("JSON_TABLE can have at most {COLUMNS_MAX} columns and named paths");
            return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message).at(named.at));
        }
        seen.push(named.word);
    }
    level.all("level").iter().try_for_each(|nested| check_names(nested, seen))
}

impl Binder<'_> {
    /// The function that gives the rows, and its arguments.
    pub(super) fn json_table(
        &mut self,
        table: &Phrase<'_>,
        parts: &mut TableParts,
        cx: &mut Cx<'_, '_>,
    ) -> Result<(&'static FunctionDef, Vec<Expr>)> {
        if let Some(behaviour) = table.get("error").filter(|own| !matches!(own.word, "ERROR" | "EMPTY ARRAY"))
        {
            return Err(syntax_error("invalid ON ERROR behavior", behaviour.at)
                .with_detail("Only EMPTY [ ARRAY ] or ERROR is allowed in the top-level ON ERROR clause."));
        }
        let root = table.get("level").ok_or_else(|| SqlError::internal("JSON_TABLE has columns"))?;
        check_names(&root, &mut Vec::new())?;
        let [document] = operands(table)?;
        let document = self.json_document(document, cx)?;
        let level = Expr::Const(self.table_level(&root, parts, cx)?.datum(), DataType::Record);
        let mut args = vec![level, Expr::bool(table.word_of("error") == "ERROR"), document];
        for (name, value) in self.passed(table, &mut Vec::new(), cx)? {
            args.extend([text(&name), value]);
        }
        Ok((&sql_json::TABLE_ROWS, args))
    }

    fn table_level(
        &mut self,
        level: &Phrase<'_>,
        parts: &mut TableParts,
        cx: &mut Cx<'_, '_>,
    ) -> Result<TableLevel> {
        let mut bound = TableLevel { path: path_of(level)?, columns: Vec::new(), nested: Vec::new() };
        for column in level.all("column") {
            let name = column.word.to_owned();
            let Some(returning) = column.get("returning") else {
                if bound.columns.iter().any(Option::is_none) {
                    return Err(syntax_error("only one FOR ORDINALITY column is allowed", column.at));
                }
                let ordinal = parts.field(self.draft.new_col(), DataType::Int4);
                parts.field(self.draft.new_col(), DataType::Int4);
                parts.columns.push((name, DataType::Int4, ordinal));
                bound.columns.push(None);
                continue;
            };
            let function = function_of_column(&column, &self.type_of(&returning)?);
            let query = self.path_query(function, &column, Some(&name), cx)?;
            bound.columns.push(Some((path_of(&column)?, query.clauses.clone())));
            let declared = query.declared.clone();
            let value = parts.field(self.draft.new_col(), declared.of_values());
            let status = parts.field(self.draft.new_col(), DataType::Int4);
            parts.columns.push((name, declared, self.query_result(query, value, &status)?));
        }
        for nested in level.all("level") {
            bound.nested.push(self.table_level(&nested, parts, cx)?);
        }
        Ok(bound)
    }
}
