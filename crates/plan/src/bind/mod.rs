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

mod access_method;
mod agg;
mod alter;
mod alter_other;
mod alter_rename;
mod alter_type;
mod arbiter;
mod arguments;
mod builtin;
mod cast;
mod collation;
mod column_name;
mod command;
mod comment;
mod composite;
mod copy;
mod current_of;
mod ddl;
mod defined;
mod definition;
mod deparse;
mod domain;
mod drop;
mod exclusion;
mod expr;
mod extension;
mod fold;
mod foreign_key;
mod from;
mod func;
mod grant;
mod group;
mod hint;
mod hstore;
mod inline;
mod insert;
mod interval;
mod json;
mod like;
mod literal;
mod materialized;
mod merge;
mod near;
mod operator;
mod ops;
mod order;
mod ordered_set;
mod owner;
mod parameters;
mod part;
mod partition;
mod permission;
mod pinned;
mod placement;
mod policy;
mod polymorphic;
mod publication;
mod query;
mod range_type;
mod rebuild;
mod recursive;
mod region;
mod role;
mod routine;
mod routine_ddl;
mod row;
mod sample;
mod schema;
mod scope;
mod select;
mod sequence;
mod set_functions;
mod size;
mod special;
mod sql_body;
mod statistics;
mod stored;
mod subject;
mod subquery;
mod successor;
mod system_column;
mod table_function;
mod target;
mod text;
mod trigger;
mod types;
mod update;
mod user_type;
mod users;
mod view;
mod view_query;
mod view_write;
mod window;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_catalog::{Mark, ObjectId, Part, Relation, Side, TableId, TableRef};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast::{Ident, ObjectName};
use sqlparser::tokenizer::Span;

use crate::PlanContext;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Rel};
use crate::needs::Need;
use crate::parse::{
    BucketClause, Category, ConflictElements, IdentityChange, Overriding, SequenceOptions, SetColumns,
    key_word,
};

pub(crate) use command::BoundCommand;
pub(crate) use expr::{conjunction, disjunction};
pub(crate) use policy::is_leakproof;
pub use publication::published_rows;
pub(crate) use query::BoundQuery;
pub(crate) use routine::variables_scope;
pub use routine::{VariableType, plan_type};
pub(crate) use row::{is_expanded, of_columns as row_of_columns};
pub(crate) use scope::Scope;
use size::Size;
pub use stored::{generated_columns, index_expressions, index_predicate};
pub use successor::{SuccessorExprs, plan_successor};
use text::Findings;
pub use trigger::trigger_rows;
use view_write::WrittenView;

/// The state of binding one statement.
pub(crate) struct Binder<'a> {
    pub(crate) ctx: &'a PlanContext<'a>,
    /// The whole query string, for positions and for texts that descriptors keep.
    pub(crate) source: &'a str,
    next_col: ColId,
    /// Types of `$1`, ...; unknown ones are settled by their context.
    params: Vec<DataType>,
    /// Where each parameter was first seen, for the error when nothing settles its type.
    param_positions: Vec<u32>,
    /// What the plan depends on: it is good for as long as these mean the same.
    pub(crate) uses: Vec<ObjectId>,
    /// Users' types that were named, which belong to the same.
    types_used: RefCell<Vec<ObjectId>>,
    /// Tables and views that it reads or writes.
    reached: Vec<permission::Reached>,
    /// The columns that the text mentions.
    read: ColSet,
    /// The same by relation and number: the columns of a view that is written through have no identities of their own.
    read_origins: BTreeSet<(u32, i16)>,
    /// For each view that is written through, the columns that its query reads of the relation below.
    read_by_views: BTreeMap<ObjectId, Vec<meridian_catalog::ColumnId>>,
    /// What else it needs to be allowed.
    needs: Vec<Need>,
    /// The owner of the view whose query is being bound.
    acting_as: Option<String>,
    /// The role that the statement runs as, where that is not the current one: the owner of a view that is refreshed.
    invoker: Option<String>,
    /// A function is called that takes long by design.
    pub(crate) is_costly: bool,
    /// The tables whose policies are being bound, one within the other.
    policing: Vec<ObjectId>,
    /// Common table expressions that run once.
    pub(crate) ctes: Vec<Rel>,
    /// Every reference to a column in order: for messages about ungrouped columns.
    col_refs: Vec<ColRef>,
    /// Depth of aggregate arguments that are being bound.
    in_aggregate: usize,
    /// A literal was read whose value depends on when it was read (`'now'::timestamptz`).
    pub(crate) time_dependent: bool,
    /// A function was called on advisory locks that belong to the session.
    pub(crate) locks_for_session: bool,
    /// It calls built-in functions whose effects have an order, such as `nextval`.
    pub(crate) has_effects: bool,
    /// A user's function is called.
    pub(crate) calls_routine: bool,
    /// One that may write.
    pub(crate) calls_volatile: bool,
    /// NOTICE messages.
    pub(crate) notices: Vec<String>,
    /// What `ON CONFLICT` clauses name, where that is more than columns.
    pub(crate) conflict_targets: &'a [ConflictElements],
    /// The columns that `ON DELETE SET NULL` names.
    pub(crate) set_columns: &'a [SetColumns],
    /// What INSERTs override, by the position of their table's name.
    pub(crate) overriding: &'a [(u32, Overriding)],
    /// Parts of columns that are assigned to, by number.
    pub(crate) parts: &'a [sqlparser::ast::Expr],
    /// What the INSERT that is being bound overrides.
    overrides: Option<Overriding>,
    /// Where names stand that have ONLY before them.
    pub(crate) only: &'a [u32],
    /// The write that is being bound says ONLY.
    writes_only: bool,
    /// The options of identities, by number.
    pub(crate) sequence_options: &'a [SequenceOptions],
    /// Changes of identities, by number.
    pub(crate) identity_changes: &'a [IdentityChange],
    /// The buckets of keys, by the positions of their first columns.
    pub(crate) buckets: &'a [BucketClause],
    /// What untyped columns of the next SELECT list become: the types of an INSERT's columns.
    target_types: Option<Vec<DataType>>,
    /// The next SELECT list is an operand of a set operation, which gives its untyped columns their types.
    keeps_untyped: bool,
    /// The next SELECT is a cursor's, and gives the keys of its rows, too.
    pub(crate) keeps_keys: bool,
    /// Operands of BETWEEN SYMMETRIC that are being bound: each is used more than once.
    symmetric_depth: usize,
    /// Within an expression: the collation that its operands have named.
    collations: Option<collation::Named>,
    /// Subqueries in expressions that are being bound.
    subquery_depth: usize,
    /// The queries around them, the outermost first.
    enclosing: Vec<agg::Enclosing>,
    /// Recursive queries so far.
    recursions: usize,
    /// Expressions are bound as they are written, for their text: nothing is folded or flattened.
    verbatim: bool,
    /// What the statement has become so far, which its text does not bound.
    size: Size,
    /// What the parts of the syntax tree mean, where its text is to be kept.
    findings: Option<Box<Findings>>,
    /// The statement stores its queries and does not run them, so they may name materialized views without rows.
    only_defines: bool,
    /// The partitioned tables in FROM, with their columns: the plan has only their partitions.
    partitioned: Vec<(TableRef, Vec<ColId>)>,
    /// What the marks of stored SQL stand for, while that is bound.
    stored: Option<Arc<[(ObjectId, Part)]>>,
    /// Views whose queries are being bound, each within the one before it.
    views: Vec<ObjectId>,
    /// Functions whose bodies are being bound in the place of their calls, each within the one before it.
    inlining: Vec<ObjectId>,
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
        Binder {
            ctx,
            source,
            next_col: 0,
            params: ctx.param_types.to_vec(),
            param_positions: Vec::new(),
            uses: Vec::new(),
            types_used: RefCell::default(),
            reached: Vec::new(),
            read: ColSet::new(),
            read_origins: BTreeSet::new(),
            read_by_views: BTreeMap::new(),
            needs: Vec::new(),
            acting_as: None,
            invoker: None,
            is_costly: false,
            policing: Vec::new(),
            ctes: Vec::new(),
            col_refs: Vec::new(),
            in_aggregate: 0,
            time_dependent: false,
            locks_for_session: false,
            has_effects: false,
            calls_routine: false,
            calls_volatile: false,
            notices: Vec::new(),
            conflict_targets: &[],
            set_columns: &[],
            overriding: &[],
            parts: &[],
            overrides: None,
            only: &[],
            writes_only: false,
            sequence_options: &[],
            identity_changes: &[],
            buckets: &[],
            target_types: None,
            keeps_untyped: false,
            symmetric_depth: 0,
            collations: None,
            subquery_depth: 0,
            enclosing: Vec::new(),
            recursions: 0,
            verbatim: false,
            size: Size::default(),
            findings: None,
            only_defines: false,
            partitioned: Vec::new(),
            stored: None,
            views: Vec::new(),
            inlining: Vec::new(),
            asks_grouping: false,
            written: None,
            keeps_keys: false,
        }
    }

    pub(crate) fn new_col(&mut self) -> ColId {
        self.next_col += 1;
        self.next_col - 1
    }

    pub(crate) fn new_cols(&mut self, n: usize) -> Vec<ColId> {
        (0..n).map(|_| self.new_col()).collect()
    }

    /// The parameters' types; an unsettled one is 42P18.
    pub(crate) fn finish_params(&mut self) -> Result<Vec<DataType>> {
        for (i, t) in self.params.iter().enumerate() {
            if *t == DataType::Unknown {
                let message = format!("could not determine data type of parameter ${}", i + 1);
                let e = SqlError::new(SqlState::INDETERMINATE_DATATYPE, message);
                return Err(match self.param_positions.get(i) {
                    Some(p) if *p > 0 => e.with_position(*p),
                    _ => e,
                });
            }
        }
        Ok(std::mem::take(&mut self.params))
    }

    /// The relation that a name means, or `None`.
    fn find_relation(&self, name: &[String]) -> Result<Option<Relation>> {
        if let [mark] = name
            && let Some(Mark::Reference(number)) = Mark::of(mark)
        {
            return Ok(self.marked_relation(number));
        }
        let (schema, table) = match name {
            [t] => (None, t),
            [s, t] => (Some(s.as_str()), t),
            [d, s, t] => {
                if d != self.ctx.database {
                    let full = name.join(".");
                    return Err(SqlError::unsupported(format!("cross-database reference to \"{full}\"")));
                }
                (Some(s.as_str()), t)
            }
            _ => {
                let full = name.join(".");
                let message = format!("improper relation name (too many dotted names): {full}");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        };
        schema.map_or(Ok(()), |schema| self.check_schema(schema))?;
        Ok(self.ctx.snapshot.resolve(self.ctx.database, self.ctx.search_path, self.ctx.user, schema, table))
    }

    fn marked_relation(&self, number: usize) -> Option<Relation> {
        let (id, _) = *self.stored.as_ref()?.get(number)?;
        let snapshot = self.ctx.snapshot;
        let table = snapshot.table(TableId(id.0)).cloned().map(Relation::Table);
        table.or_else(|| snapshot.object(id).cloned().map(Relation::Object))
    }

    /// The name of a column that may stand in stored SQL as a mark.
    fn unmarked(&self, name: &str) -> String {
        match Mark::of(name) {
            Some(Mark::Reference(number)) => self.marked_column(number),
            Some(Mark::Merged(left, _)) => self.side_name(left),
            None => name.to_owned(),
        }
    }

    fn side_name(&self, side: Side<'_>) -> String {
        match side {
            Side::Reference(number) => self.marked_column(number),
            Side::Name(name) => name.to_owned(),
        }
    }

    fn marked_column(&self, number: usize) -> String {
        let reference = self.stored.as_ref().and_then(|refs| refs.get(number));
        let Some(&(id, Part::Column(column))) = reference else { return String::new() };
        self.ctx.snapshot.column_name(id, column).unwrap_or_default().to_owned()
    }

    /// The relation that a name means; 42P01 where there is none.
    fn relation(&self, name: &[String], position: u32) -> Result<Relation> {
        match self.find_relation(name).map_err(|e| e.or_position(position))? {
            Some(r) => Ok(r),
            None => Err(undefined_table(name).with_position(position)),
        }
    }

    /// The table with storage that a name means: the target of a write or of a schema change.
    fn stored_table(&self, name: &[String], position: u32) -> Result<TableRef> {
        match self.relation(name, position)? {
            Relation::Table(t) => Ok(t),
            Relation::Virtual(v) => Err(SqlError::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("permission denied: \"{}\" is a system catalog", v.name),
            )),
            Relation::Index(..) | Relation::Object(_) => {
                let message = format!("\"{}\" is not a table", name.last().map_or("", String::as_str));
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
            }
        }
    }

    fn note_table(&mut self, table: &TableRef) {
        self.note_use(table.id.into());
        for ty in table.columns.iter().filter_map(|c| c.ty.user_type()) {
            self.note_use(ObjectId(ty.oid));
        }
    }

    fn note_type_use(&self, id: ObjectId) {
        self.types_used.borrow_mut().push(id);
    }

    /// What the plan depends on.
    pub(crate) fn take_uses(&mut self) -> Vec<ObjectId> {
        for id in self.types_used.take() {
            self.note_use(id);
        }
        std::mem::take(&mut self.uses)
    }

    fn note_use(&mut self, object: ObjectId) {
        if !self.uses.contains(&object) {
            self.uses.push(object);
        }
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
