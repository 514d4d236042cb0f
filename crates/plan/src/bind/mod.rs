//! The binder turns a syntax tree into a logical plan.
//!
//! It resolves tables, columns, functions, operators and casts, infers the types of expressions and parameters, and
//! checks where aggregates and subqueries appear. Errors have PostgreSQL's messages, codes and positions. [`Binder`]
//! binds queries, writes and session commands; schema changes are bound in [`ddl`].
//!
//! | file | job |
//! | --- | --- |
//! | [`resolver`], [`scope`] | names in the catalog, and names in the query |
//! | [`effects`], [`params`], [`draft`], [`nesting`], [`size`] | the binder's state and limits |
//! | [`expr`], [`ops`], [`special`], [`subquery`], [`collation`], [`row`] | scalar expressions |
//! | [`func`], [`agg`], [`ordered_set`], [`window`] | function calls |
//! | [`types`], [`user_type`], [`domain`], [`composite`] | types and coercion |
//! | [`from`], [`select`], [`column_name`], [`query`], [`recursive`], [`order`] | queries |
//! | [`insert`], [`arbiter`], [`update`], [`merge`], [`target`], [`part`], [`returning`] | writes |
//! | [`partition`] | reads and writes of partitioned tables |
//! | [`view_query`], [`view_write`] | reads and writes through views |
//! | [`definition`], [`stored`], [`successor`] | stored expressions of tables and indexes |
//! | [`text`], [`define`], [`load`] | printing SQL for the catalog, and binding it again |
//! | [`command`], [`copy`], [`rebuild`] | session commands |
//! | [`routine`], [`inline`] | calls of user-defined routines |
//! | [`defined`], [`fold`], [`operator`], [`cast`] | uses of user-defined aggregates, operators and casts |
//! | [`permission`], [`policy`] | privileges and row-level security |
//! | [`moment`], [`past_rights`] | parts of a statement that read another time; rights in reads of the past |
//! | [`ddl`] | schema changes |

mod agg;
mod arbiter;
mod arguments;
pub(crate) mod assignment;
pub(crate) mod available;
mod batched;
mod builtin;
mod cast;
mod cluster_function;
mod collation;
mod column_name;
mod command;
pub(crate) mod commit_timestamp;
mod composite;
mod computed_rights;
mod connective;
mod constructs;
mod copy;
mod correlated_with;
mod current_of;
mod ddl;
mod declared;
mod define;
mod defined;
mod defined_in_sql;
mod definition;
mod dense_ids;
mod domain;
mod doubts;
mod draft;
mod effects;
mod expr;
mod extension;
mod fold;
mod from;
mod func;
mod group;
mod home_key;
mod hstore;
mod imported;
mod inheritance;
mod inline;
mod inline_rows;
pub(crate) mod input;
mod insert;
mod interval;
mod join;
mod json;
mod key_word_calls;
mod large_object;
mod literal;
mod load;
mod locking;
mod merge;
mod moment;
mod nesting;
pub(crate) mod newer;
mod operator;
mod ops;
mod order;
mod ordered_set;
mod overload;
mod params;
mod part;
mod partition;
mod past_rights;
mod permission;
mod policy;
mod polymorphic;
mod program;
mod program_query;
mod pruning;
mod query;
mod query_int;
mod range_type;
mod rebuild;
mod recursive;
mod resolver;
mod returning;
mod routine;
mod routing;
mod row;
mod row_comparison;
mod row_types;
mod rows_from;
mod sample;
mod scope;
mod search_cycle;
mod select;
mod set_functions;
mod size;
mod slot_changes;
mod spanner_dialect;
mod special;
mod stars;
pub(crate) mod stored;
mod stray_marks;
mod subquery;
mod successor;
pub(crate) mod system_column;
mod table_function;
mod target;
mod text;
pub(crate) mod text_search;
mod trigger_condition;
mod types;
mod update;
mod update_mark;
mod update_sizes;
mod user_type;
mod variable_type;
mod view_lock;
mod view_query;
mod view_write;
mod virtual_column;
mod window;
mod xmin;

use std::sync::{Arc, LazyLock};

use meridian_catalog::TableRef;
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast::{Ident, ObjectName};
use sqlparser::tokenizer::Span;

use crate::PlanContext;
use crate::expr::Expr;
use crate::logical::{ColId, Rel};
use crate::parse::{Category, ExtraClauses, ParsedStatement, key_word};
use draft::PlanDraft;
use effects::Effects;
use nesting::Nesting;
use params::Params;
use resolver::Resolver;
use text::Findings;
use view_write::WrittenView;

pub(crate) use collation::{OWN_KEY, own_key};
pub use ddl::with_columns_replaced;
pub(crate) use ddl::{BoundDdl, DdlBinder};
pub use doubts::{Doubt, doubtful_definitions};
pub(crate) use expr::{conjunction, disjunction};
pub(crate) use group::has_sets;
pub(crate) use moment::check_past_queries;
pub(crate) use query::{BoundQuery, Consumer, OutCol};
pub(crate) use routine::variables_scope;
pub(crate) use row::{is_expanded, of_columns as row_of_columns};
pub(crate) use scope::Scope;
pub(crate) use stored::proven_checks;
pub use stored::{generated_columns, index_expressions, index_predicate, published_rows};
pub use successor::{SuccessorExprs, plan_successor};
pub use trigger_condition::plan_trigger_condition;
pub use variable_type::{VariableType, plan_type, plan_type_collation};

/// Binds one query, write or session command, or one expression of a schema change.
pub(crate) struct Binder<'a> {
    pub(crate) ctx: &'a PlanContext<'a>,
    /// The whole query string, for error positions.
    pub(crate) source: &'a str,
    /// The clauses that the parser took out before sqlparser read the statement.
    clauses: &'a ExtraClauses,
    spanner_hints: &'a [crate::parse::spanner::hints::SpannerHint],
    /// See [`update_mark::names_xmin`].
    names_xmin: bool,
    /// See [`ParsedStatement::as_expiry`].
    is_expiry: bool,
    /// See [`ParsedStatement::past_policies`].
    bypasses_policies: bool,
    pub(crate) resolver: Resolver<'a>,
    pub(crate) effects: Effects,
    params: Params,
    pub(crate) draft: PlanDraft,
    nesting: Nesting,
    /// The role whose privileges and policies apply, such as the owner of the enclosing view. `None` is the current
    /// role.
    acting_as: Option<String>,
    /// The role that the whole statement runs as, if not the current one. REFRESH runs as the view's owner.
    invoker: Option<String>,
    /// All column references in binding order, for errors about ungrouped columns.
    col_refs: Vec<ColRef>,
    /// No function is inlined, so that the bound expression shows which ones it calls. Over grouping sets, the operands
    /// of AND, OR and NOT stay whole too.
    keeps_calls: bool,
    /// No call or cast that reads a setting is folded, because the expression serves other sessions.
    keeps_setting_reads: bool,
    set_keys: load::SetKeys,
    /// Records what each syntax node resolves to. Set only for SQL that will be printed and stored.
    findings: Option<Box<Findings>>,
    /// The query is stored and not run, so it may name unpopulated materialized views, and need indexes and triggers
    /// that a dump creates later.
    only_defines: bool,
    /// The tables in FROM that have partitions or virtual columns, with their columns. GROUP BY needs their keys, but
    /// the plan has only partitions or a projection.
    partitioned: Vec<(TableRef, Vec<ColId>)>,
    /// The statement calls `GROUPING()`.
    calls_grouping: bool,
    /// The updatable view that the current write targets.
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
        static NO_CLAUSES: LazyLock<ExtraClauses> = LazyLock::new(ExtraClauses::default);
        Binder {
            ctx,
            source,
            clauses: &NO_CLAUSES,
            spanner_hints: &[],
            names_xmin: false,
            is_expiry: false,
            bypasses_policies: false,
            resolver: Resolver::new(ctx),
            effects: Effects::default(),
            params: Params::new(ctx.param_types),
            draft: PlanDraft::default(),
            nesting: Nesting::default(),
            acting_as: None,
            invoker: None,
            col_refs: Vec::new(),
            keeps_calls: false,
            keeps_setting_reads: false,
            set_keys: load::SetKeys::Written,
            findings: None,
            only_defines: false,
            partitioned: Vec::new(),
            calls_grouping: false,
            written: None,
        }
    }

    pub(crate) fn for_statement(ctx: &'a PlanContext<'a>, statement: &'a ParsedStatement) -> Self {
        Binder {
            clauses: &statement.clauses,
            spanner_hints: &statement.spanner_hints,
            names_xmin: update_mark::names_xmin(statement),
            is_expiry: statement.is_expiry,
            bypasses_policies: statement.bypasses_policies,
            only_defines: statement.only_defines,
            ..Binder::new(ctx, &statement.source)
        }
    }

    pub(crate) fn postgres_version(&self) -> meridian_datum::PostgresVersion {
        self.ctx.postgres_version()
    }

    /// Marks the SQL that this binder binds as stored rather than run.
    fn defining(&mut self) -> &mut Self {
        self.only_defines = true;
        self
    }

    pub(crate) fn finish(self) -> Byproducts {
        Byproducts::new(self.resolver, self.effects, self.params, self.draft)
    }

    /// Ends the binding of an expression that no statement's plan holds: 42501 unless `who` may call its functions.
    pub(crate) fn finish_for(self, who: &meridian_catalog::Authority) -> meridian_datum::Result<()> {
        crate::needs::Needs::from(self.effects.needs).check_anew(who, self.ctx.snapshot, self.ctx.database)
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
        resolver.types_used.into_inner().into_iter().for_each(|id| effects.note_type(id));
        Byproducts { effects, params, ctes: draft.ctes }
    }
}

/// `relation "x" does not exist`.
pub(crate) fn undefined_table(name: &[String]) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_TABLE, format!("relation \"{}\" does not exist", name.join(".")))
}

/// Longest identifier in bytes (`NAMEDATALEN - 1`).
pub(crate) const NAME_BYTES_MAX: usize = 63;

/// Normalizes an identifier: folds it to lower case unless it is quoted, and truncates it to 63 bytes.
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

/// Splits a qualified name. The first part must not be a reserved word.
pub(crate) fn names_of(name: &ObjectName) -> Result<Vec<String>> {
    if let Some(first) = name.0.first().and_then(|p| p.as_ident()) {
        refuse_key_word(first, &[Category::Reserved])?;
    }
    function_names(name)
}

/// Fails with a syntax error if the identifier is an unquoted keyword of one of these categories.
pub(crate) fn refuse_key_word(ident: &Ident, categories: &[Category]) -> Result<()> {
    match key_word(&ident.value) {
        Some(k) if ident.quote_style.is_none() && categories.contains(&k.category) => {
            let message = format!("syntax error at or near \"{}\"", ident.value);
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(pos(ident.span)))
        }
        _ => Ok(()),
    }
}

/// Splits a function's name, which may be a reserved word.
fn function_names(name: &ObjectName) -> Result<Vec<String>> {
    name.0
        .iter()
        .map(|p| match p.as_ident() {
            Some(i) => Ok(name_of(i)),
            None => Err(SqlError::unsupported("a function call as a name")),
        })
        .collect()
}

/// The position of a name in the query string, or 0 if unknown.
pub(crate) fn position_of(name: &ObjectName) -> u32 {
    name.0.first().and_then(|p| p.as_ident()).map_or(0, |i| pos(i.span))
}

/// The error position of the start of a span.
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

/// The type of row counts, as in LIMIT and OFFSET.
pub(crate) const COUNT: DataType = DataType::Int8;

/// An expression and the name that PostgreSQL would give its column.
#[derive(Clone, Debug)]
pub(crate) struct NamedExpr {
    pub(crate) expr: Expr,
    pub(crate) name: String,
}
