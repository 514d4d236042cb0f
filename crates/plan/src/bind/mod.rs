//! Names and types: a syntax tree becomes a logical plan.
//!
//! What is settled here: which table, column, function, operator and cast every name and symbol means; the type of every
//! expression, literal and parameter; whether aggregates and subqueries stand where they may. Messages, codes and
//! positions are PostgreSQL's, since people and programs read them.
//!
//! | file | what |
//! |---|---|
//! | [`scope`] | what names are visible where |
//! | [`expr`], [`ops`], [`special`], [`subquery`], [`collation`] | scalar expressions |
//! | [`func`], [`agg`], [`ordered_set`], [`window`] | calls |
//! | [`types`] | coercion, untyped literals, parameters |
//! | [`from`], [`select`], [`column_name`], [`query`], [`recursive`], [`order`] | queries |
//! | [`size`] | what a statement may grow to |
//! | [`insert`], [`arbiter`], [`update`], [`merge`], [`target`], [`part`] | writes |
//! | [`ddl`], [`alter`], [`drop`], [`definition`], [`exclusion`], [`foreign_key`], [`sequence`], [`stored`] | schema changes, expressions of indexes |
//! | [`access_method`], [`near`] | which indexes there are |
//! | [`user_type`], [`domain`], [`composite`] | types that users make |
//! | [`partition`] | partitioned tables |
//! | [`view`], [`view_query`], [`view_write`], [`text`] | views: their making, their use, their text |
//! | [`command`], [`copy`], [`rebuild`] | statements of the session |
//! | [`subject`], [`comment`], [`owner`], [`grant`] | what is said of objects |
//! | [`routine`], [`trigger`] | functions and procedures that users write, and when they are called |
//! | [`inline`] | functions whose body takes the place of their call |
//! | [`defined`], [`fold`], [`operator`], [`cast`] | aggregates, operators and casts that users define |
//! | [`row`] | whole rows as values |
//! | [`placement`] | the replicas of databases, tables and indexes |
//! | [`region`] | regions of databases, localities of tables |
//! | [`role`], [`permission`], [`policy`] | roles, what they may do, and which rows they see |

mod agg;
mod arbiter;
mod arguments;
mod builtin;
mod cast;
mod collation;
mod column_name;
mod command;
mod composite;
mod copy;
mod current_of;
mod ddl;
mod defined;
mod definition;
mod deparse;
mod domain;
mod draft;
mod effects;
mod expr;
mod extension;
mod fold;
mod from;
mod func;
mod group;
mod hstore;
mod inline;
mod insert;
mod interval;
mod json;
mod literal;
mod merge;
mod nesting;
mod operator;
mod ops;
mod order;
mod ordered_set;
mod params;
mod part;
mod partition;
mod permission;
mod pinned;
mod policy;
mod polymorphic;
mod query;
mod range_type;
mod rebuild;
mod recursive;
mod resolver;
mod routine;
mod row;
mod sample;
mod scope;
mod select;
mod set_functions;
mod size;
mod special;
mod stored;
mod subquery;
mod successor;
mod system_column;
mod table_function;
mod target;
mod text;
mod types;
mod update;
mod user_type;
mod view_query;
mod view_write;
mod window;

use std::sync::{Arc, LazyLock};

use meridian_catalog::TableRef;
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast::{Ident, ObjectName};
use sqlparser::tokenizer::Span;

use crate::PlanContext;
use crate::expr::Expr;
use crate::logical::{ColId, Rel};
use crate::parse::{Category, Hooks, ParsedStatement, key_word};
use draft::PlanDraft;
use effects::Effects;
use nesting::Nesting;
use params::Params;
use resolver::Resolver;
use text::Findings;
use view_write::WrittenView;

pub(crate) use ddl::{BoundDdl, DdlBinder};
pub(crate) use expr::{conjunction, disjunction};
pub(crate) use policy::is_leakproof;
pub(crate) use query::{BoundQuery, Consumer};
pub(crate) use routine::variables_scope;
pub use routine::{VariableType, plan_type, trigger_rows};
pub(crate) use row::{is_expanded, of_columns as row_of_columns};
pub(crate) use scope::Scope;
pub use stored::{generated_columns, index_expressions, index_predicate, published_rows};
pub use successor::{SuccessorExprs, plan_successor};

/// The state of binding one statement.
pub(crate) struct Binder<'a> {
    pub(crate) ctx: &'a PlanContext<'a>,
    /// The whole query string, for positions and for texts that descriptors keep.
    pub(crate) source: &'a str,
    /// The clauses that the parser took out before sqlparser read the statement.
    clauses: &'a Hooks,
    pub(crate) resolver: Resolver<'a>,
    pub(crate) effects: Effects,
    params: Params,
    pub(crate) draft: PlanDraft,
    nesting: Nesting,
    /// The owner of the view whose query is being bound.
    acting_as: Option<String>,
    /// The role that the statement runs as, where that is not the current one: the owner of a view that is refreshed.
    invoker: Option<String>,
    /// Every reference to a column in order: for messages about ungrouped columns.
    col_refs: Vec<ColRef>,
    /// Within an expression: the collation that its operands have named.
    collations: Option<collation::Named>,
    /// Expressions are bound as they are written, for their text: nothing is folded or flattened.
    verbatim: bool,
    /// What the parts of the syntax tree mean, where its text is to be kept.
    findings: Option<Box<Findings>>,
    /// The statement stores its queries and does not run them, so they may name materialized views without rows.
    only_defines: bool,
    /// The partitioned tables in FROM, with their columns: the plan has only their partitions.
    partitioned: Vec<(TableRef, Vec<ColId>)>,
    /// GROUPING has been asked for.
    asks_grouping: bool,
    /// The view that rows are being written through.
    written: Option<Arc<WrittenView>>,
}

/// A reference to a column in the text.
#[derive(Clone, Debug)]
struct ColRef {
    col: ColId,
    position: u32,
    /// `t.x`
    table: Arc<str>,
    name: Arc<str>,
    in_aggregate: bool,
}

impl<'a> Binder<'a> {
    pub(crate) fn new(ctx: &'a PlanContext<'a>, source: &'a str) -> Self {
        static NO_CLAUSES: LazyLock<Hooks> = LazyLock::new(Hooks::default);
        Binder {
            ctx,
            source,
            clauses: &NO_CLAUSES,
            resolver: Resolver::new(ctx),
            effects: Effects::default(),
            params: Params::new(ctx.param_types),
            draft: PlanDraft::default(),
            nesting: Nesting::default(),
            acting_as: None,
            invoker: None,
            col_refs: Vec::new(),
            collations: None,
            verbatim: false,
            findings: None,
            only_defines: false,
            partitioned: Vec::new(),
            asks_grouping: false,
            written: None,
        }
    }

    pub(crate) fn for_statement(ctx: &'a PlanContext<'a>, statement: &'a ParsedStatement) -> Self {
        Binder { clauses: &statement.hooks, ..Binder::new(ctx, &statement.source) }
    }

    /// Marks the SQL that this binder binds as stored rather than run.
    fn defining(&mut self) -> &mut Self {
        self.only_defines = true;
        self
    }

    pub(crate) fn finish(self) -> Byproducts {
        Byproducts::new(self.resolver, self.effects, self.params, self.draft)
    }
}

/// What a finished binder hands to the planner besides the bound statement.
pub(crate) struct Byproducts {
    pub(crate) effects: Effects,
    pub(crate) params: Params,
    /// Materialized common table expressions that have not been lowered yet.
    pub(crate) ctes: Vec<Rel>,
}

impl Byproducts {
    fn new(resolver: Resolver<'_>, mut effects: Effects, params: Params, draft: PlanDraft) -> Self {
        resolver.types_used.into_inner().into_iter().for_each(|id| effects.note_use(id));
        Byproducts { effects, params, ctes: draft.ctes }
    }
}

/// `relation "x" does not exist`.
pub(crate) fn undefined_table(name: &[String]) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_TABLE, format!("relation \"{}\" does not exist", name.join(".")))
}

/// Longest identifier in bytes (`NAMEDATALEN - 1`).
pub(crate) const NAME_BYTES_MAX: usize = 63;

/// The name that an identifier means: folded unless quoted, cut to 63 bytes.
pub(crate) fn name_of(ident: &Ident) -> String {
    let mut name =
        if ident.quote_style.is_some() { ident.value.clone() } else { ident.value.to_ascii_lowercase() };
    if name.len() > NAME_BYTES_MAX && !name.starts_with('\0') {
        let mut end = NAME_BYTES_MAX;
        while !name.is_char_boundary(end) {
            end -= 1;
        }
        name.truncate(end);
    }
    name
}

/// The parts of a dotted name, of which the first is no reserved word.
pub(crate) fn names_of(name: &ObjectName) -> Result<Vec<String>> {
    if let Some(first) = name.0.first().and_then(|p| p.as_ident()) {
        refuse_key_word(first, &[Category::Reserved])?;
    }
    function_names(name)
}

/// A syntax error for a key word of these categories that names something.
pub(crate) fn refuse_key_word(ident: &Ident, categories: &[Category]) -> Result<()> {
    match key_word(&ident.value) {
        Some(k) if ident.quote_style.is_none() && categories.contains(&k.category) => {
            let message = format!("syntax error at or near \"{}\"", ident.value);
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(pos(ident.span)))
        }
        _ => Ok(()),
    }
}

/// The parts of a function's name. Some functions are reserved words.
fn function_names(name: &ObjectName) -> Result<Vec<String>> {
    name.0
        .iter()
        .map(|p| match p.as_ident() {
            Some(i) => Ok(name_of(i)),
            None => Err(SqlError::unsupported("a function call as a name")),
        })
        .collect()
}

/// Where a name stands, 0 where it is not known.
pub(crate) fn position_of(name: &ObjectName) -> u32 {
    name.0.first().and_then(|p| p.as_ident()).map_or(0, |i| pos(i.span))
}

/// A span's beginning as a position of an error.
pub(crate) fn pos(span: Span) -> u32 {
    span.start.column as u32
}

/// Adds a position that may be unknown (0).
pub(crate) trait At {
    fn at(self, position: u32) -> Self;
}

impl At for SqlError {
    fn at(self, position: u32) -> Self {
        if position > 0 { self.or_position(position) } else { self }
    }
}

impl<T> At for Result<T> {
    fn at(self, position: u32) -> Self {
        self.map_err(|e| e.at(position))
    }
}

/// A cast of an expression to `bigint` for LIMIT, counts and the like happens in many places; this is its type.
pub(crate) const COUNT: DataType = DataType::Int8;

/// An expression and the name that PostgreSQL would give its column.
#[derive(Clone, Debug)]
pub(crate) struct NamedExpr {
    pub(crate) expr: Expr,
    pub(crate) name: String,
}
