//! The text of a construct as PostgreSQL prints it, with holes for its operands and types.

use meridian_catalog::quote_ident;
use meridian_datum::sql_json::{self, PathFunction};
use meridian_datum::xml::xml_name;
use meridian_datum::{DataType, PostgresVersion, Result};
use sqlparser::ast;

use super::json_build::{is_string, is_unique, skips_nulls};
use super::json_query::{function_of, usual_behaviour, usual_type};
use super::json_table::{function_of_column, path_of};
use super::operands;
use super::xml::item_name;
use crate::bind::expr::strip_nested;
use crate::bind::text::Lookups;
use crate::parse::constructs::{Construct, Phrase};

/// The step of indentation within `JSON_TABLE`.
const INDENT: i32 = 4;

/// A piece of a construct's text.
pub(in crate::bind) enum Spelled<'q> {
    Text(String),
    Type(DataType),
    /// An operand, and the type that it gets if it is an untyped literal.
    Operand(&'q ast::Expr, DataType),
    /// Words on a new line, with the changes of the indentation before and after them.
    Line(&'static str, i32, i32),
    /// The place of an aggregate's ORDER BY.
    OrderBy,
}

/// The text of a construct.
pub(in crate::bind) struct Spelling<'q> {
    pub(in crate::bind) pieces: Vec<Spelled<'q>>,
}

impl<'q> Spelling<'q> {
    /// `result` is the type of the construct, where it is known.
    pub(in crate::bind) fn of_construct(
        (lookups, version): (&Lookups, PostgresVersion),
        construct: Construct,
        phrase: &Phrase<'q>,
        result: Option<&DataType>,
    ) -> Result<Spelling<'q>> {
        let mut speller = Speller { lookups, version, pieces: Vec::new(), unnamed_paths: 0 };
        if construct.is_xml() {
            speller.xml(construct, phrase)?;
        } else {
            speller.json(construct, phrase, result)?;
        }
        Ok(Spelling { pieces: speller.pieces })
    }

    pub(in crate::bind) fn of_table(
        (lookups, version): (&Lookups, PostgresVersion),
        table: &Phrase<'q>,
    ) -> Result<Spelling<'q>> {
        let mut speller = Speller { lookups, version, pieces: Vec::new(), unnamed_paths: 0 };
        if table.key == "json_table" {
            speller.json_table(table)?;
        } else {
            speller.xml_table(table)?;
        }
        Ok(Spelling { pieces: speller.pieces })
    }
}

struct Speller<'s, 'q> {
    lookups: &'s Lookups,
    version: PostgresVersion,
    pieces: Vec<Spelled<'q>>,
    unnamed_paths: usize,
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The text of a path that is a literal, with or without a cast.
fn constant_path(e: &ast::Expr) -> Option<&str> {
    let is_path = |ty: &ast::DataType| ty.to_string().eq_ignore_ascii_case("jsonpath");
    let value = match strip_nested(e) {
        ast::Expr::Value(value) => value,
        ast::Expr::TypedString(typed) if is_path(&typed.data_type) => &typed.value,
        ast::Expr::Cast { expr, data_type, .. } if is_path(data_type) => return constant_path(expr),
        _ => return None,
    };
    if let ast::Value::SingleQuotedString(text) = &value.value { Some(text) } else { None }
}

impl<'q> Speller<'_, 'q> {
    fn text(&mut self, texts: &[&str]) {
        self.pieces.push(Spelled::Text(texts.concat()));
    }

    fn operand(&mut self, e: &'q ast::Expr, of_literal: DataType) {
        self.pieces.push(Spelled::Operand(e, of_literal));
    }

    fn line(&mut self, words: &'static str, before: i32, after: i32) {
        self.pieces.push(Spelled::Line(words, before, after));
    }

    /// Operands with commas between them.
    fn list(&mut self, operands: Vec<&'q ast::Expr>, of_literals: &DataType) {
        for (i, e) in operands.into_iter().enumerate() {
            self.text(&[if i > 0 { ", " } else { "" }]);
            self.operand(e, of_literals.clone());
        }
    }

    fn declared(&self, phrase: &Phrase<'_>) -> Result<Option<DataType>> {
        let written = phrase.get("returning").and_then(|returning| returning.data_type());
        written.map(|ty| self.lookups.data_type(ty)).transpose()
    }

    fn json(&mut self, construct: Construct, phrase: &Phrase<'q>, result: Option<&DataType>) -> Result<()> {
        use Construct as C;
        if construct == C::Formatted {
            self.list(phrase.operands(), &DataType::Text);
            self.text(&[" FORMAT JSON", if phrase.word.is_empty() { "" } else { " ENCODING UTF8" }]);
            return Ok(());
        }
        if let Some(query) = phrase.get("query") {
            self.list(query.args, &DataType::Unknown);
            return Ok(());
        }
        let returning = self.declared(phrase)?.or_else(|| result.cloned());
        self.text(&[construct.name(), "("]);
        match construct {
            C::JsonExists | C::JsonValue | C::JsonQuery => {
                return self.path_call(function_of(construct), phrase);
            }
            C::Json | C::JsonSerialize if !is_unique(phrase) => self.list(phrase.operands(), &DataType::Json),
            _ => self.list(phrase.operands(), &DataType::Text),
        }
        for (i, member) in phrase.all("member").iter().enumerate() {
            let [key, value] = operands(member)?;
            self.text(&[if i > 0 { ", " } else { "" }]);
            match key {
                ast::Expr::Value(ast::ValueWithSpan {
                    value: ast::Value::SingleQuotedString(key), ..
                }) => {
                    self.text(&[&literal(key)]);
                }
                _ => self.operand(key, DataType::Text),
            }
            self.text(&[" : "]);
            self.operand(value, DataType::Text);
        }
        self.pieces.push(Spelled::OrderBy);
        let is_array = matches!(construct, C::JsonArray | C::JsonArrayAgg);
        if skips_nulls(construct, phrase) != is_array {
            self.text(&[" ", phrase.word_of("nulls")]);
        }
        self.text(&[if is_unique(phrase) { " WITH UNIQUE KEYS" } else { "" }]);
        if let Some(ty) = returning.filter(|_| !matches!(construct, C::Json | C::JsonScalar)) {
            let is_empty = phrase.operands().is_empty() && phrase.get("member").is_none();
            self.text(&[if is_empty { "RETURNING " } else { " RETURNING " }]);
            self.pieces.push(Spelled::Type(ty));
        }
        self.text(&[")"]);
        Ok(())
    }

    /// The arguments of `JSON_EXISTS`, `JSON_VALUE` or `JSON_QUERY`, and the closing parenthesis.
    fn path_call(&mut self, function: PathFunction, phrase: &Phrase<'q>) -> Result<()> {
        let [document, path] = operands(phrase)?;
        self.operand(document, DataType::Text);
        self.text(&[", "]);
        match constant_path(path) {
            Some(text) => self.text(&[&literal(&sql_json::normal_path(text)?)]),
            None => self.operand(path, DataType::JsonPath),
        }
        for (i, passing) in phrase.all("passing").iter().enumerate() {
            self.text(&[if i > 0 { ", " } else { " PASSING " }]);
            self.named(passing, passing.word, &DataType::Text);
        }
        let ty = self.declared(phrase)?.unwrap_or_else(|| usual_type(function));
        if function != PathFunction::Exists {
            self.text(&[" RETURNING "]);
            self.pieces.push(Spelled::Type(ty.clone()));
        }
        self.query_options(function, phrase, &ty);
        self.text(&[")"]);
        Ok(())
    }

    /// `value AS name`
    fn named(&mut self, phrase: &Phrase<'q>, name: &str, of_literal: &DataType) {
        self.list(phrase.operands(), of_literal);
        self.text(&[" AS ", &quote_ident(name)]);
    }

    fn query_options(&mut self, function: PathFunction, phrase: &Phrase<'q>, ty: &DataType) {
        if function == PathFunction::Query {
            let or = |key: &str, usual: &'static str| phrase.get(key).map_or(usual, |clause| clause.word);
            self.text(&[" ", or("wrapper", "WITHOUT"), " WRAPPER ", or("quotes", "KEEP QUOTES")]);
        }
        for (key, event) in [("empty", " ON EMPTY"), ("error", " ON ERROR")] {
            if let Some(behaviour) = phrase.get(key).filter(|own| own.word != usual_behaviour(function)) {
                self.text(&[" ", behaviour.word, if behaviour.args.is_empty() { "" } else { " " }]);
                self.list(behaviour.args, &ty.of_values().without_modifier());
                self.text(&[event]);
            }
        }
    }

    fn json_table(&mut self, table: &Phrase<'q>) -> Result<()> {
        self.text(&["JSON_TABLE("]);
        self.line("", INDENT, 0);
        self.list(table.operands(), &DataType::Text);
        self.text(&[", "]);
        for root in table.all("level") {
            self.level_path(&root)?;
            let variables = table.all("passing");
            for (i, passing) in variables.iter().enumerate() {
                if i == 0 {
                    self.line("PASSING", 0, 0);
                }
                self.text(&[if i > 0 { "," } else { "" }]);
                self.line("", INDENT, -INDENT);
                self.named(passing, passing.word, &DataType::Text);
            }
            self.level_columns(&root)?;
        }
        self.text(&[if table.word_of("error") == "ERROR" { " ERROR ON ERROR" } else { "" }]);
        self.line(")", -INDENT, 0);
        Ok(())
    }

    fn level_path(&mut self, level: &Phrase<'q>) -> Result<()> {
        let name = match level.get("name") {
            Some(name) => name.word.to_owned(),
            None => {
                self.unnamed_paths += 1;
                format!("json_table_path_{}", self.unnamed_paths - 1)
            }
        };
        self.text(&[&literal(&path_of(level)?), " AS ", &quote_ident(&name)]);
        Ok(())
    }

    fn level_columns(&mut self, level: &Phrase<'q>) -> Result<()> {
        self.line("COLUMNS (", 0, INDENT);
        for (i, part) in level.all("column").into_iter().chain(level.all("level")).enumerate() {
            self.text(&[if i > 0 { "," } else { "" }]);
            if part.key == "level" {
                self.line("NESTED PATH ", 0, 0);
                self.level_path(&part)?;
                self.level_columns(&part)?;
                continue;
            }
            self.line("", 0, 0);
            let Some(ty) = self.column_head(&part)? else { continue };
            let function = function_of_column(&part, &ty);
            let kind = match function {
                PathFunction::Exists => " EXISTS",
                PathFunction::Query if is_string(&ty) => " FORMAT JSON",
                _ => "",
            };
            self.text(&[kind, " PATH ", &literal(&path_of(&part)?)]);
            self.query_options(function, &part, &ty);
        }
        self.line(")", -INDENT, 0);
        Ok(())
    }

    /// The name of a column, and its type or FOR ORDINALITY. Returns the type.
    fn column_head(&mut self, column: &Phrase<'q>) -> Result<Option<DataType>> {
        let ty = self.declared(column)?;
        self.text(&[&quote_ident(column.word), " ", column.word_of("ordinality")]);
        self.pieces.extend(ty.clone().map(Spelled::Type));
        Ok(ty)
    }

    fn xml(&mut self, construct: Construct, phrase: &Phrase<'q>) -> Result<()> {
        use Construct as C;
        let (xml, values) = (meridian_datum::xml::data_type(), phrase.operands());
        if construct == C::IsDocument {
            self.list(values, &xml);
            self.text(&[" IS DOCUMENT"]);
            return Ok(());
        }
        self.text(&[construct.name(), "("]);
        match construct {
            C::XmlElement | C::XmlPi => {
                self.text(&["NAME ", &quote_ident(phrase.word_of("name"))]);
                if phrase.get("item").is_some() {
                    self.text(&[", XMLATTRIBUTES("]);
                    self.xml_items(phrase)?;
                    self.text(&[")"]);
                }
                self.text(&[if values.is_empty() { "" } else { ", " }]);
                self.list(values, if construct == C::XmlPi { &DataType::Text } else { &DataType::Unknown });
            }
            C::XmlForest => self.xml_items(phrase)?,
            C::XmlExists => self.path_and_document(phrase)?,
            C::XmlParse => {
                self.text(&[phrase.word_of("mode"), " "]);
                self.list(values, &DataType::Text);
                self.text(&[" ", phrase.get("whitespace").map_or("STRIP WHITESPACE", |clause| clause.word)]);
            }
            C::XmlRoot => {
                self.operand(values[0], xml);
                self.text(&[", VERSION ", if values.len() == 1 { "NO VALUE" } else { "" }]);
                self.list(values[1..].to_vec(), &DataType::Text);
                if let Some(standalone) = phrase.get("standalone") {
                    self.text(&[", STANDALONE ", standalone.word]);
                }
            }
            C::XmlSerialize => {
                self.text(&[phrase.word_of("mode"), " "]);
                self.list(values, &xml);
                self.text(&[" AS "]);
                let ty = self.declared(phrase)?;
                self.pieces.extend(ty.map(Spelled::Type));
                // PostgreSQL 15 does not know these words.
                let usual = if self.version.is_18() { " NO INDENT" } else { "" };
                self.text(&[if phrase.word_of("indent") == "INDENT" { " INDENT" } else { usual }]);
            }
            _ => self.list(values, &xml),
        }
        self.text(&[")"]);
        Ok(())
    }

    /// Attributes, or the elements of a forest. They get their names, which stay if their columns are renamed.
    fn xml_items(&mut self, phrase: &Phrase<'q>) -> Result<()> {
        for (i, item) in phrase.all("item").iter().enumerate() {
            self.text(&[if i > 0 { ", " } else { "" }]);
            let name = item_name(item, "element")?;
            // Behind AS, a name such as `xml_id` would be escaped differently.
            if item.word.is_empty() && xml_name(&name, true) != xml_name(&name, false) {
                self.list(item.operands(), &DataType::Unknown);
            } else {
                self.named(item, &name, &DataType::Unknown);
            }
        }
        Ok(())
    }

    /// An operand in the parentheses that PostgreSQL's grammar may need.
    fn enclosed(&mut self, before: &str, e: &'q ast::Expr, of_literal: DataType) {
        self.text(&[before, "("]);
        self.operand(e, of_literal);
        self.text(&[")"]);
    }

    fn path_and_document(&mut self, phrase: &Phrase<'q>) -> Result<()> {
        let [path, document] = operands(phrase)?;
        self.enclosed("", path, DataType::Text);
        self.enclosed(" PASSING ", document, meridian_datum::xml::data_type());
        Ok(())
    }

    fn xml_table(&mut self, table: &Phrase<'q>) -> Result<()> {
        self.text(&["XMLTABLE("]);
        let namespaces = table.all("namespace");
        for (i, namespace) in namespaces.iter().enumerate() {
            self.text(&[if i > 0 { ", " } else { "XMLNAMESPACES (" }]);
            self.named(namespace, namespace.word, &DataType::Text);
        }
        self.text(&[if namespaces.is_empty() { "" } else { "), " }]);
        self.path_and_document(table)?;
        for (i, column) in table.all("column").iter().enumerate() {
            self.text(&[if i > 0 { ", " } else { " COLUMNS " }]);
            let Some(ty) = self.column_head(column)? else { continue };
            let options = [
                ("default", " DEFAULT ", ty.of_values().without_modifier()),
                ("xpath", " PATH ", DataType::Text),
            ];
            for (key, words, of_literal) in options {
                if let Some(option) = column.get(key) {
                    let [value] = operands(&option)?;
                    self.enclosed(words, value, of_literal);
                }
            }
            self.text(&[if column.word_of("nullable") == "NOT NULL" { " NOT NULL" } else { "" }]);
        }
        self.text(&[")"]);
        Ok(())
    }
}
