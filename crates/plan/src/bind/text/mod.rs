//! The printer of stored SQL: queries and expressions, to the letter as PostgreSQL 15 prints them.
//!
//! A definition is bound as always, which notes what each part of its syntax tree means ([`findings`], [`choices`]). Then
//! the tree is walked again: expressions become what PostgreSQL's parser would make of them ([`expr`], [`operators`],
//! [`calls`]), with implied casts spelled out and constants read, and are printed ([`node`]) under names that are unique
//! ([`names`]). [`query`], [`select`] and [`from`] print the clauses, [`columns`] the lists of aliases, and [`body`] and
//! [`write`] the body of a routine. [`read_back`] and [`tree`] check the result.
//!
//! Invariant: the printer has no binder, and looks up no name.
//!
//! What can be renamed stands in the text as a mark: see [`meridian_catalog::Sql`].

mod access;
mod body;
mod calls;
mod choices;
mod columns;
mod constructs;
mod defined;
mod expr;
mod findings;
mod from;
mod names;
mod node;
mod operators;
mod query;
mod read_back;
mod select;
mod spanner;
mod tree;
mod write;

use meridian_catalog::{ObjectId, Part, Sql};
use meridian_datum::{DataType, Result};
use meridian_types::Gate;
use sqlparser::ast;

use super::Binder;
use super::scope::ScopeTable;
use crate::PlanContext;
use crate::parse::ExtraClauses;
use choices::Choices;
use names::Level;
use node::{ITEM, STEP};

pub(super) use body::{body_findings, bound_body};
pub(super) use choices::{Choice, TableColumn, TableName};
pub(super) use findings::{Findings, Lookups};
pub(super) use read_back::departs;

/// Writes a query.
pub(super) struct Writer<'b, 'q> {
    ctx: &'b PlanContext<'b>,
    clauses: &'q ExtraClauses,
    findings: &'q Findings,
    /// Those for the expression whose node is being made.
    choices: Choices<'q>,
    refs: Vec<(ObjectId, Part)>,
    /// Set for an expression of which only the text is stored, and no references.
    rows: Option<Rows>,
    /// The left operand in a chain of operators gets no parentheses.
    is_lean: bool,
    /// The body of a routine is written.
    is_body: bool,
    out: String,
    indent: i32,
    levels: Vec<Level<'q>>,
    /// The joins whose parentheses are open. Their aliases are not visible yet.
    open_joins: Vec<&'q ast::TableFactor>,
}

/// The owner of the columns in a stored expression.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rows {
    /// A default has none.
    None,
    /// A table, whose whole row may be named too.
    Table,
    /// A table that stores the value. The whole row would change with each new column.
    Columns,
    /// VALUE
    Domain,
    /// NEW and OLD
    Trigger,
}

/// A column of a select list.
struct Output<'q> {
    source: Source<'q>,
    name: String,
    /// The type that an untyped literal gets.
    ty: Option<DataType>,
}

enum Source<'q> {
    Expr(&'q ast::Expr),
    Star(TableColumn),
    /// A field of `(value).*`, by its position.
    Field(&'q ast::Expr, usize),
}

/// Who sees the names of a query's columns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Names {
    /// They are the view's.
    OfView,
    /// Those of the second operand of a set operation in a view, which names nothing.
    BehindView,
    Visible,
    Hidden,
}

impl Names {
    fn of_second(self) -> Names {
        match self {
            Names::OfView | Names::BehindView => Names::BehindView,
            Names::Visible | Names::Hidden => Names::Hidden,
        }
    }
}

impl Binder<'_> {
    /// The text of a view's query, which was bound with these findings. `names` are the view's columns.
    pub(super) fn view_text(&self, query: &ast::Query, findings: &Findings, names: &[String]) -> Result<Sql> {
        let mut writer = Writer::new(self.ctx, self.clauses, findings);
        writer.levels.push(Level::of_view());
        writer.query(query, Names::OfView, names)?;
        let mut sql = writer.finish();
        sql.state_keys(findings.keys.iter().copied());
        Ok(sql)
    }

    /// The text of an expression of a type over a row of a table, which was bound with these findings.
    pub(super) fn text_over_row(
        &self,
        (e, ty): (&ast::Expr, &DataType),
        findings: &Findings,
        id: ObjectId,
        row: &ScopeTable,
    ) -> Result<Sql> {
        let mut writer = Writer::new(self.ctx, self.clauses, findings);
        let level = writer.level_of_row(id, row);
        writer.levels.push(level);
        let node = writer.coerced(e, ty)?;
        writer.node(&node, false)?;
        Ok(writer.finish())
    }
}

/// The text of an expression that names columns by their names. An untyped literal gets the type `ty`.
pub(super) fn expression_text(
    ctx: &PlanContext<'_>,
    findings: &Findings,
    (e, ty): (&ast::Expr, &DataType),
    rows: Rows,
    is_lean: bool,
) -> Result<String> {
    let clauses = ExtraClauses::default();
    let mut writer = Writer { rows: Some(rows), is_lean, ..Writer::new(ctx, &clauses, findings) };
    writer.levels.push(Level::default());
    let node = match writer.ty(e) {
        DataType::Unknown => writer.coerced(e, &expr::type_of_assigned(ty))?,
        _ => writer.typed_row(e, ty)?.map_or_else(|| writer.settled(e), Ok)?,
    };
    writer.node(&node, false)?;
    Ok(writer.finish().for_parser())
}

impl<'b, 'q> Writer<'b, 'q> {
    fn new(ctx: &'b PlanContext<'b>, clauses: &'q ExtraClauses, findings: &'q Findings) -> Self {
        Writer {
            ctx,
            clauses,
            findings,
            choices: Choices::default(),
            refs: Vec::new(),
            rows: None,
            is_lean: false,
            is_body: false,
            out: String::new(),
            indent: 0,
            levels: Vec::new(),
            open_joins: Vec::new(),
        }
    }
}

impl<'q> Writer<'_, 'q> {
    /// Makes the users' operators visible in the text, which has no search path.
    fn refer_to_operators(&mut self) {
        for id in &self.findings.operators {
            self.reference(*id, Part::Whole);
        }
    }

    fn finish(mut self) -> Sql {
        self.refer_to_operators();
        let numbers_fields = self.numbers_fields();
        let mut sql = Sql { text: self.out, refs: self.refs, ..Sql::default() };
        if numbers_fields {
            sql.state_columns();
        }
        sql
    }

    /// Whether fields and lists of aliases are stored by number. Nodes of release 0.3 can't read that.
    fn numbers_fields(&self) -> bool {
        self.rows.is_none() && self.ctx.snapshot.has(Gate::Catalog4)
    }

    fn text(&mut self, text: &str) {
        self.out.push_str(text);
    }

    fn texts(&mut self, texts: &[&str]) {
        texts.iter().for_each(|t| self.out.push_str(t));
    }

    /// The number of an object, or of a part of it, among the references.
    fn reference(&mut self, id: ObjectId, part: Part) -> usize {
        let known = self.refs.iter().position(|r| *r == (id, part));
        known.unwrap_or_else(|| {
            self.refs.push((id, part));
            self.refs.len() - 1
        })
    }

    fn mark(&mut self, id: ObjectId, part: Part) -> String {
        format!("\"\0 {}\"", self.reference(id, part))
    }

    /// What stands for a relation's name in a text constant.
    fn mark_of_class(&mut self, oid: u32) -> Option<String> {
        let id = ObjectId(oid);
        let is_stored = self.ctx.snapshot.object(id).is_some()
            || self.ctx.snapshot.table(meridian_catalog::TableId(oid)).is_some();
        is_stored.then(|| format!("\0 {}", self.reference(id, Part::Whole)))
    }

    /// A type's name.
    fn type_name(&mut self, ty: &DataType) -> String {
        if super::row::is_record(ty) {
            return ty.to_string();
        }
        if let Some(oid) = ty.named_oid() {
            self.reference(ObjectId(oid), Part::Whole);
            return ty.stored_name();
        }
        ty.name_in_cast()
    }

    /// A key word on a line of its own, as `appendContextKeyword` has it.
    fn key_word(&mut self, word: &str, before: i32, after: i32, plus: i32) {
        const LIMIT: i32 = 40;
        self.indent += before;
        self.out.truncate(self.out.trim_end_matches(' ').len());
        let spaces = if self.indent < LIMIT {
            self.indent.max(0)
        } else {
            (LIMIT + (self.indent - LIMIT) / (STEP / 2)) % LIMIT
        };
        self.out.push('\n');
        self.out.extend(std::iter::repeat_n(' ', (spaces + plus) as usize));
        self.out.push_str(word);
        self.indent = (self.indent + after).max(0);
    }

    /// One of several items, which goes on a line of its own unless it is the first.
    fn item_of_list(&mut self, is_first: bool, write: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let before = std::mem::take(&mut self.out);
        let written = write(self);
        let item = std::mem::replace(&mut self.out, before);
        written?;
        if item.starts_with('\n') {
            self.out.truncate(self.out.trim_end_matches(' ').len());
        } else if !is_first {
            self.key_word("", -STEP, STEP, ITEM);
        }
        self.out.push_str(&item);
        Ok(())
    }
}
