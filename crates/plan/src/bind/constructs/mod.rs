//! The constructs of SQL/JSON and SQL/XML, as [`crate::parse::constructs`] reads them.
//!
//! Each becomes calls of functions that are not in the registry. Their text therefore comes from the syntax
//! ([`spelling`]), for views as well as for constraints and indexes.

mod json_build;
mod json_query;
mod json_table;
mod spelling;
mod xml;
mod xml_table;

use meridian_datum::{DataType, Datum, Field, FunctionDef, ResolvedFunction, Result, SqlError, SqlState};
use sqlparser::ast;

pub(super) use json_build::predicate_words;
pub(super) use spelling::{Spelled, Spelling};

use super::expr::{Clause, Cx};
use super::from::{FromItem, named};
use super::scope::{FromScope, Scope, ScopeColumn};
use super::text::Choice;
use super::{At, Binder};
use crate::expr::Expr;
use crate::logical::{ColId, Rel};
use crate::parse::constructs::{Construct, Phrase};
use crate::physical::SetFunction;

/// `JSON_TABLE` or `XMLTABLE`: a function that gives rows, and the columns that are computed from their fields.
#[derive(Default)]
struct TableParts {
    fields: Vec<(ColId, DataType)>,
    /// The name, the declared type and the value of each column.
    columns: Vec<(String, DataType, Expr)>,
}

impl TableParts {
    /// Adds a field to the rows of the function.
    fn field(&mut self, col: ColId, ty: DataType) -> Expr {
        self.fields.push((col, ty.clone()));
        Expr::column(col, ty)
    }
}

fn text(text: &str) -> Expr {
    Expr::Const(Datum::from(text), DataType::Text)
}

fn syntax_error(message: impl Into<String>, at: u32) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message.into()).at(at)
}

fn mismatch(message: impl Into<String>, at: u32) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, message.into()).at(at)
}

/// The operands of a phrase that has `N`.
fn operands<'q, const N: usize>(phrase: &Phrase<'q>) -> Result<[&'q ast::Expr; N]> {
    phrase.operands().try_into().map_err(|found: Vec<&ast::Expr>| {
        let near = if found.len() > N { "," } else { ")" };
        syntax_error(format!("syntax error at or near \"{near}\""), phrase.at)
    })
}

fn when(branches: Vec<(Expr, Expr)>, otherwise: Expr, ty: DataType) -> Expr {
    if branches.is_empty() { otherwise } else { Expr::Case { branches, otherwise: Box::new(otherwise), ty } }
}

/// `true` for a row that is there, whatever its fields are.
pub(super) fn is_present(row: Expr) -> Expr {
    let right = Box::new(Expr::null(row.ty()));
    Expr::IsDistinct { left: Box::new(row), right, negated: false }
}

impl Binder<'_> {
    /// The construct that a call is. Without clauses, a name of SQL/JSON means the user's function if there is one.
    pub(super) fn construct_of<'q>(&self, f: &'q ast::Function) -> Option<(Construct, Phrase<'q>)> {
        let (construct, phrase) = (Construct::of(f)?, Phrase::of_call(f)?);
        let is_ordinary = match construct {
            _ if construct.is_xml() || construct == Construct::Formatted || !phrase.is_plain() => false,
            // Before PostgreSQL 17 this is a cast, which gives the same value.
            Construct::Json if !self.postgres_version().is_18() => true,
            Construct::JsonObject if !phrase.args.is_empty() => true,
            _ => !self.resolver.routines_named(&construct.name().to_ascii_lowercase()).is_empty(),
        };
        (!is_ordinary).then_some((construct, phrase))
    }

    /// Refuses syntax that nodes of an earlier release could not read in a stored definition.
    pub(super) fn check_construct(&self, name: &str, at: u32) -> Result<()> {
        self.check_upgraded(name).at(at)
    }

    /// Binds a call if it is a construct.
    pub(super) fn construct(&mut self, f: &ast::Function, cx: &mut Cx<'_, '_>) -> Result<Option<Expr>> {
        use Construct as C;
        let Some((construct, phrase)) = self.construct_of(f) else {
            return match &f.args {
                ast::FunctionArguments::List(list) if Phrase::of_table(&list.args).is_some() => {
                    Err(syntax_error("syntax error at or near \"(\"", super::position_of(&f.name)))
                }
                _ => Ok(None),
            };
        };
        self.check_construct(construct.name(), phrase.at)?;
        if !construct.is_aggregate() && (f.filter.is_some() || f.over.is_some()) {
            let word = if f.filter.is_some() { "FILTER" } else { "OVER" };
            return Err(syntax_error(format!("syntax error at or near \"{word}\""), phrase.at));
        }
        let mut passed = Vec::new();
        let (value, declared) = match construct {
            C::Formatted => (self.formatted(&phrase, cx)?, None),
            C::Json => (self.json_parse(&phrase, cx)?, None),
            C::JsonScalar => (self.json_scalar(&phrase, cx)?, None),
            C::JsonSerialize => self.json_serialize(&phrase, cx)?,
            C::JsonObject | C::JsonArray => self.json_container(construct, &phrase, cx)?,
            C::JsonObjectAgg | C::JsonArrayAgg => self.json_aggregate(construct, f, &phrase, cx)?,
            C::JsonExists | C::JsonValue | C::JsonQuery => {
                self.json_path_call(construct, &phrase, &mut passed, cx)?
            }
            _ => self.xml_construct(construct, &phrase, cx)?,
        };
        self.chose(|| Choice::Construct);
        let declared = declared.unwrap_or_else(|| value.ty());
        self.declare_result(&declared);
        self.collated_by_passing(value, &declared, &passed).at(phrase.at).map(Some)
    }

    /// A call of a function that takes its arguments as they are.
    fn call_internal(
        &mut self,
        def: &'static FunctionDef,
        args: Vec<Expr>,
        result_type: DataType,
    ) -> Result<Expr> {
        let arg_types = args.iter().map(Expr::ty).collect();
        self.call(ResolvedFunction { def, arg_types, result_type }, args, 0)
    }

    /// The type in a phrase `returning`.
    fn type_of(&self, returning: &Phrase<'_>) -> Result<DataType> {
        let ty = returning.data_type().ok_or_else(|| SqlError::internal("a RETURNING clause has a type"))?;
        self.resolver.data_type(ty).at(returning.at)
    }

    /// Binds `JSON_TABLE` or `XMLTABLE`, which see the items of FROM before them.
    pub(super) fn table_construct(
        &mut self,
        table: &Phrase<'_>,
        has_ordinality: bool,
        alias: Option<&ast::TableAlias>,
        left: &FromScope,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        let name = table.key.to_ascii_uppercase();
        self.check_construct(&name, table.at)?;
        if has_ordinality {
            return Err(syntax_error("syntax error at or near \"WITH\"", table.at));
        }
        let mut scope = Scope::child(parent);
        scope.from = left.clone();
        let (mut cx, mut parts) = (Cx::new(&scope, Clause::FromFunction), TableParts::default());
        let (def, args) = match table.key {
            "json_table" => self.json_table(table, &mut parts, &mut cx)?,
            _ => self.xml_table(table, &mut parts, &mut cx)?,
        };
        if let Some(alias) = alias.filter(|alias| alias.columns.len() > parts.columns.len()) {
            let (available, specified) = (parts.columns.len(), alias.columns.len());
            let message = format!(
                "{name} function has {available} columns available but {specified} columns specified"
            );
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        let rows = self.call_internal(def, args, DataType::array(DataType::Record))?;
        let (cols, types): (Vec<ColId>, Vec<DataType>) = parts.fields.into_iter().unzip();
        let input = Rel::Function {
            function: SetFunction::Given(types.into()),
            args: vec![rows],
            ordinality: false,
            cols,
        };
        let (mut exprs, mut columns) = (Vec::new(), Vec::new());
        for (name, ty, value) in parts.columns {
            let col = self.draft.new_col();
            let expr = Expr::column(col, ty.of_values());
            self.note_field(col, &Field::new("", ty));
            columns.push(ScopeColumn { name: name.into(), expr, hidden: false, origin: (0, 0) });
            exprs.push((col, value));
        }
        let own_name = super::from::marked(table.key);
        named(Rel::Project { input: Box::new(input), exprs }, columns, None, alias.unwrap_or(&own_name))
    }
}
