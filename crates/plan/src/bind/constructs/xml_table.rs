//! `XMLTABLE`. One function reads the columns, and a projection applies DEFAULT, NOT NULL and domains.

use meridian_datum::{DataType, Datum, Field, FunctionDef, RecordValue, Result, SqlError, SqlState, xml};

use super::json_table::COLUMNS_MAX;
use super::{TableParts, operands, syntax_error, text};
use crate::bind::expr::Cx;
use crate::bind::{At, Binder};
use crate::expr::Expr;
use crate::parse::constructs::Phrase;

const NAME: &str = "XMLTABLE";

/// Refuses a name that two of these clauses have. `kind` is for the message.
fn check_unique(phrases: &[Phrase<'_>], kind: &str) -> Result<()> {
    let mut seen = std::collections::HashSet::new();
    match phrases.iter().find(|phrase| !seen.insert(phrase.word)) {
        Some(twice) => Err(syntax_error(format!("{kind} name \"{}\" is not unique", twice.word), twice.at)),
        None => Ok(()),
    }
}

impl Binder<'_> {
    /// The function that gives the rows, and its arguments.
    pub(super) fn xml_table(
        &mut self,
        table: &Phrase<'_>,
        parts: &mut TableParts,
        cx: &mut Cx<'_, '_>,
    ) -> Result<(&'static FunctionDef, Vec<Expr>)> {
        let (columns, namespaces) = (table.all("column"), table.all("namespace"));
        if columns.len() > COLUMNS_MAX {
            let message = format!("{NAME} can have at most {COLUMNS_MAX} columns");
            return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message).at(table.at));
        }
        check_unique(&columns, "column")?;
        check_unique(&namespaces, "namespace")?;
        let [path, document] = operands(table)?;
        let path = self.operand_as(path, &DataType::Text, NAME, cx)?;
        let mut args = vec![self.operand_as(document, &xml::data_type(), NAME, cx)?, path];
        let (mut fields, mut ordinals) = (Vec::new(), Vec::new());
        for column in &columns {
            let declared = column.get("returning").map(|returning| self.type_of(&returning)).transpose()?;
            if declared.is_none() && ordinals.contains(&Datum::Int(1)) {
                return Err(syntax_error("only one FOR ORDINALITY column is allowed", column.at));
            }
            ordinals.push(if declared.is_none() { Datum::Int(1) } else { Datum::Null });
            let declared = declared.unwrap_or(DataType::Int4);
            fields.push(Field::new(column.word, declared.base()));
            args.push(match column.get("xpath") {
                Some(path) => self.operand_as(operands::<1>(&path)?[0], &DataType::Text, NAME, cx)?,
                None => text(column.word),
            });
            let found = parts.field(self.draft.new_col(), declared.of_values());
            let value = self.xml_column(column, found, &declared, cx)?;
            parts.columns.push((column.word.to_owned(), declared, value));
        }
        for namespace in &namespaces {
            if namespace.word.is_empty() {
                return Err(SqlError::unsupported("DEFAULT namespace").at(namespace.at));
            }
            let [uri] = operands(namespace)?;
            args.extend([text(namespace.word), self.operand_as(uri, &DataType::Text, NAME, cx)?]);
        }
        let described = RecordValue::of_type(ordinals, DataType::record_of(fields));
        args.insert(0, Expr::Const(Datum::Record(described), DataType::Record));
        Ok((&xml::TABLE_ROWS, args))
    }

    /// The value of a column from what its path has found.
    fn xml_column(
        &mut self,
        column: &Phrase<'_>,
        found: Expr,
        declared: &DataType,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        if column.get("returning").is_some_and(|returning| returning.get("set").is_some()) {
            let message = format!("column \"{}\" cannot be declared SETOF", column.word);
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message).at(column.at));
        }
        let (mut value, ty) = (found, declared.of_values());
        if let Some(default) = column.get("default") {
            let [default] = operands(&default)?;
            let default = self.operand_as(default, &declared.base(), NAME, cx)?;
            value = Expr::Coalesce { args: vec![value, default], ty: ty.clone() };
        }
        if column.word_of("nullable") == "NOT NULL" {
            value = self.call_internal(&xml::NOT_NULL, vec![value, text(column.word)], ty)?;
        }
        self.checked(value, declared)
    }
}
