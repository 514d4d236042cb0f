//! From a parsed statement to a plan.

use std::sync::Arc;

use meridian_catalog::{Authority, ColumnDesc, TableRef};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;
use sqlparser::ast::Statement;

use crate::bind::{Binder, BoundDdl, BoundQuery, Byproducts, Consumer, DdlBinder, Scope, variables_scope};
use crate::ddl::{CopyDirection, Ddl};
use crate::explain::{Facts, Form, Format};
use crate::lower::{Lowerer, is_single_operation, shorten};
use crate::needs::Needs;
use crate::optimize::{Estimator, Guide};
use crate::parse::ddl::{DdlStatement, TableBody};
use crate::parse::{Command, ExplainOption, ParsedStatement, Syntax};
use crate::partition::Routing;
use crate::physical::Plan;
use crate::planned::{AsOf, CommandTag, Explain, OutputColumn, PlannedStatement, StatementPlan};
use crate::session::SessionStatement;
use crate::writes::{has_write, is_read};
use crate::{Expr, PlanContext, WireTypes, failing_constants};

/// Stack for planning a deep statement: the limits of nesting times what a level takes without optimisation, and room.
pub(crate) const DEEP_STACK: usize = 128 << 20;

/// Columns of a result, as in PostgreSQL. The protocol counts them in 16 bits.
const OUTPUT_COLUMNS_MAX: usize = 1_664;

/// Plans one statement.
pub fn plan_statement(ctx: &PlanContext<'_>, statement: &ParsedStatement) -> Result<PlannedStatement> {
    let planned = contain(|| {
        if statement.is_deep {
            return stacker::grow(DEEP_STACK, || plan(ctx, statement));
        }
        match plan(ctx, statement) {
            // The views of a flat statement may be deep.
            Err(e) if e.state == SqlState::STATEMENT_TOO_COMPLEX => {
                stacker::grow(DEEP_STACK, || plan(ctx, statement))
            }
            planned => planned,
        }
    });
    // What is missing is shown where it stands, or else with its statement.
    planned.map_err(|e| match e.state {
        SqlState::FEATURE_NOT_SUPPORTED => e.or_position(statement.position),
        _ => e,
    })
}

/// Turns a panic into an error of this statement. Planning changes nothing but what it returns, so nothing is left in
/// between, and a bug in one rule need not cost the client its connection. The panic hook has reported the place.
/// A timeout or a lack of memory on the node ends planning at any tick.
pub(crate) fn contain<T>(f: impl FnOnce() -> Result<T>) -> Result<T> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| meridian_datum::interruptible(usize::MAX, f)))
        .unwrap_or_else(|panic| match panic.downcast::<SqlError>() {
            // A comparison of constants has no other way to raise its error.
            Ok(error) => Err(*error),
            Err(_) => Err(SqlError::internal("this statement could not be planned")),
        })
}

fn plan(ctx: &PlanContext<'_>, statement: &ParsedStatement) -> Result<PlannedStatement> {
    let as_of = match &statement.clauses.as_of {
        Some(a) => Some(a.resolve(ctx.eval)?),
        None => None,
    };
    if let Some(hint) = statement.spanner_hints.first().filter(|_| !statement.syntax.takes_hints()) {
        return Err(hint.refusal());
    }
    if let Some(command) = statement.template_mark() {
        let planned = plan_command(ctx, statement, &command, as_of)?;
        return Ok(PlannedStatement { tag: CommandTag::Plain("UPDATE 1"), ..planned });
    }
    let planned = match &*statement.syntax {
        Syntax::Command(Command::Declare { name, options, query, .. }) => {
            declare(ctx, name, *options, &query.with_hints(&statement.spanner_hints), as_of)?
        }
        Syntax::Command(c) => plan_command(ctx, statement, c, as_of)?,
        // Relative times are resolved when the statement runs, literal times never change.
        other => reading(plan_explainable(ctx, statement, other)?, as_of)?,
    };
    crate::bind::check_past_queries(statement, &planned.needs)?;
    Ok(planned)
}

fn plan_command(
    ctx: &PlanContext<'_>,
    statement: &ParsedStatement,
    c: &Command,
    as_of: Option<AsOf>,
) -> Result<PlannedStatement> {
    let takes_time = matches!(
        c,
        Command::Session(SessionStatement::Begin(_) | SessionStatement::SetTransaction(_))
            | Command::Backup(_)
            | Command::Copy(_)
    );
    let plain = ctx.snapshot.without_scaffolds();
    let of_ddl = &PlanContext { snapshot: plain.as_deref().unwrap_or(ctx.snapshot), ..ctx.clone() };
    let mut binder = DdlBinder::new(of_ddl, statement);
    let planned = match binder.command(c, as_of).map_err(|e| binder.failed(e))? {
        Some(bound) => ddl_statement(of_ddl, binder, bound)?,
        None => {
            let mut binder = Binder::for_statement(ctx, statement);
            let planned = session_statement(binder.command(c, as_of)?);
            finish(ctx, planned, binder.finish())?
        }
    };
    match c {
        Command::Copy(_) => reading(planned, as_of),
        _ if as_of.is_some() && !takes_time => {
            Err(SqlError::unsupported("AS OF SYSTEM TIME in this statement"))
        }
        _ => Ok(planned),
    }
}

/// Makes a whole statement read the time of its `AS OF SYSTEM TIME`.
fn reading(planned: PlannedStatement, as_of: Option<AsOf>) -> Result<PlannedStatement> {
    if as_of.is_some() && !planned.is_read_only {
        let message = "AS OF SYSTEM TIME is only allowed in read-only statements";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(
            "A write can read the past in a subquery: (SELECT ... FROM t AS OF SYSTEM TIME '...').",
        ));
    }
    Ok(PlannedStatement { as_of, ..planned })
}

/// Binds the text of a check over the columns of its table, by their ordinals. `who` must be allowed to call its
/// functions, as in the three functions below.
pub fn plan_check(ctx: &PlanContext<'_>, who: &Authority, table: &TableRef, text: &str) -> Result<Expr> {
    let mut binder = Binder::new(ctx, text);
    let condition = binder.table_condition(table, text)?;
    binder.finish_for(who).map(|()| condition)
}

/// Checks the only value of a row against a domain, or against an array over one. It raises the domain's errors.
pub fn plan_domain_check(ctx: &PlanContext<'_>, who: &Authority, domain: &DataType) -> Result<Expr> {
    let mut binder = Binder::new(ctx, "");
    let check = binder.domain_check(domain)?;
    binder.finish_for(who).map(|()| check)
}

/// The routing of rows to the partitions of a table.
pub fn plan_routing(ctx: &PlanContext<'_>, who: &Authority, table: &TableRef) -> Result<Arc<Routing>> {
    let mut binder = Binder::new(ctx, "");
    let routing = binder.routing(table, false)?;
    binder.finish_for(who).map(|()| routing)
}

/// A column's default, over no row; NULL where it has none.
pub fn plan_default(
    ctx: &PlanContext<'_>,
    who: &Authority,
    table: &meridian_catalog::TableDesc,
    column: &ColumnDesc,
) -> Result<Expr> {
    let mut binder = Binder::new(ctx, column.default.as_deref().unwrap_or_default());
    let bound = binder.default_of(table, column)?;
    binder.finish_for(who)?;
    Lowerer::new(ctx.snapshot).expr_alone(&bound)
}

/// A value that a routine computes without a query, over its variables as columns.
#[derive(Debug)]
pub struct PlannedValue {
    /// The value.
    pub expr: Expr,
    /// Its domain, if it has one.
    pub domain: Option<DataType>,
    /// For a `ROW(...)`, a type that has its fields.
    pub row: Option<DataType>,
    /// It is written as a literal without a type, and has become a text.
    pub is_literal: bool,
    /// What the role that runs it has to be allowed.
    pub needs: Needs,
    /// What the plan depends on.
    pub uses: Vec<meridian_catalog::ObjectId>,
}

/// The expression of `SELECT e`, if the statement has nothing else.
pub(crate) fn only_value(statement: &ParsedStatement) -> Option<&ast::Expr> {
    let query = statement.query().filter(|_| !statement.is_deep && statement.spanner_hints.is_empty())?;
    let ast::SetExpr::Select(select) = &*query.body else { return None };
    let ([ast::SelectItem::UnnamedExpr(e)] | [ast::SelectItem::ExprWithAlias { expr: e, .. }]) =
        select.projection.as_slice()
    else {
        return None;
    };
    let is_bare = select.from.is_empty()
        && select.selection.is_none()
        && !crate::bind::has_sets(&select.group_by)
        && select.having.is_none()
        && select.distinct.is_none()
        && query.with.is_none()
        && query.order_by.is_none()
        && query.limit_clause.is_none()
        && query.fetch.is_none();
    (is_bare && !crate::bind::is_expanded(e)).then_some(e)
}

/// Plans `SELECT e` as a value; `None` where it takes a query, or is wrong: then planning the statement says how.
pub fn plan_value(ctx: &PlanContext<'_>, statement: &ParsedStatement) -> Option<PlannedValue> {
    let e = only_value(statement)?;
    contain(|| {
        let mut binder = Binder::new(ctx, &statement.source);
        let mut expr = binder.value(e, ctx.variables)?;
        if !binder.draft.ctes.is_empty() || expr.has_subquery() {
            return Ok(None);
        }
        let row = binder.fields_of_row(&expr)?;
        let is_literal = crate::bind::assignment::is_untyped_literal(e, &expr);
        expr = Lowerer::new(ctx.snapshot).expr_alone(&binder.with_own_collations(expr)?)?;
        let domain = binder.domain_of(e);
        parameters_to_columns(&mut expr);
        let mut effects = binder.finish().effects;
        Ok(Some(PlannedValue {
            expr,
            domain,
            row,
            is_literal,
            needs: effects.take_needs().into(),
            uses: effects.uses,
        }))
    })
    .ok()
    .flatten()
}

pub(crate) fn parameters_to_columns(e: &mut Expr) {
    if let Expr::Param { index, ty } = e {
        *e = Expr::column(*index, ty.clone());
    }
    e.for_each_child_mut(&mut parameters_to_columns);
}

/// Plans a statement of a kind that may also follow EXPLAIN.
fn plan_explainable(
    ctx: &PlanContext<'_>,
    parsed: &ParsedStatement,
    syntax: &Syntax,
) -> Result<PlannedStatement> {
    match syntax {
        Syntax::Ast(statement) => plan_ast(ctx, parsed, statement),
        Syntax::Ddl(statement) => {
            // Schema changes know no scaffolds. The query of CREATE TABLE AS is planned like any other.
            let has_query = matches!(statement, DdlStatement::CreateTable(t) if matches!(t.body, TableBody::Query { .. }));
            let plain = ctx.snapshot.without_scaffolds().filter(|_| !has_query);
            let ctx = &PlanContext { snapshot: plain.as_deref().unwrap_or(ctx.snapshot), ..ctx.clone() };
            let mut binder = DdlBinder::new(ctx, parsed);
            let bound = binder.statement(statement).map_err(|e| binder.failed(e))?;
            ddl_statement(ctx, binder, bound)
        }
        Syntax::Explain { options, statement } => explain(ctx, parsed, statement, options),
        Syntax::Command(Command::Declare { query, .. }) => cursor_query(ctx, query),
        Syntax::Command(Command::Refused(error)) => Err(error.clone()),
        // These may read or rewrite rows.
        Syntax::Command(
            c @ (Command::Domain(_)
            | Command::AlterTable { action: crate::parse::AlterSyntax::Interleave(_), .. }
            | Command::Placement(_)
            | Command::Type(_)
            | Command::Partition { .. }
            | Command::CreateMaterialized(_)
            | Command::Refresh(_)),
        ) => {
            let plain = ctx.snapshot.without_scaffolds();
            let ctx = &PlanContext { snapshot: plain.as_deref().unwrap_or(ctx.snapshot), ..ctx.clone() };
            let mut binder = DdlBinder::new(ctx, parsed);
            let bound = binder.command(c, None)?.expect("these commands are schema changes");
            ddl_statement(ctx, binder, bound)
        }
        Syntax::Command(_) => Err(SqlError::unsupported("EXPLAIN of a utility statement")),
    }
}

fn plan_ast(ctx: &PlanContext<'_>, parsed: &ParsedStatement, s: &Statement) -> Result<PlannedStatement> {
    let mut binder = Binder::for_statement(ctx, parsed);
    if let Some(database) = &parsed.clauses.shown_database {
        binder.resolver.database_named(&database.name, database.position)?;
    }
    match s {
        Statement::Query(_)
        | Statement::Insert(_)
        | Statement::Update(_)
        | Statement::Delete(_)
        | Statement::Merge(_) => {
            let scope = Scope { from: variables_scope(ctx.variables), ..Scope::default() };
            let (bound, tag) = match s {
                Statement::Query(q) => {
                    let consumer = if parsed.keeps_keys { Consumer::Cursor } else { Consumer::Plain };
                    let q = binder.with_hinted_lock(q)?;
                    (binder.query_for(consumer, &q, &scope)?, query_tag(&q))
                }
                Statement::Insert(_) => (binder.write(s, &scope)?, CommandTag::Insert),
                Statement::Update(u) => match binder.update_sizes(u, &scope)? {
                    Some(bound) => (bound, CommandTag::Update),
                    None => (binder.write(s, &scope)?, CommandTag::Update),
                },
                Statement::Merge(_) => (binder.write(s, &scope)?, CommandTag::Merge),
                _ => (binder.write(s, &scope)?, CommandTag::Delete),
            };
            let planned = query_statement(ctx, &mut binder, bound, tag, parsed)?;
            finish(ctx, planned, binder.finish())
        }
        other => Err(unsupported(other)),
    }
}

fn query_tag(q: &ast::Query) -> CommandTag {
    match &*q.body {
        ast::SetExpr::Insert(_) => CommandTag::Insert,
        ast::SetExpr::Update(_) => CommandTag::Update,
        ast::SetExpr::Delete(_) => CommandTag::Delete,
        ast::SetExpr::Merge(_) => CommandTag::Merge,
        _ => CommandTag::Select,
    }
}

/// A query or write.
fn query_statement(
    ctx: &PlanContext<'_>,
    binder: &mut Binder<'_>,
    mut bound: BoundQuery,
    tag: CommandTag,
    parsed: &ParsedStatement,
) -> Result<PlannedStatement> {
    if bound.columns.len() > OUTPUT_COLUMNS_MAX {
        let message = format!("target lists can have at most {OUTPUT_COLUMNS_MAX} entries");
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message));
    }
    if !parsed.is_in_routine {
        binder.name_objects(&mut bound)?;
    }
    if !ctx.variables.0.is_empty() {
        binder.describe_records(&mut bound)?;
    }
    if !parsed.only_defines {
        failing_constants::check(ctx.eval, &bound.rel)?;
        failing_constants::check_inserted(ctx.eval, &bound.rel)?;
    }
    let wire_types = WireTypes::of_result(&bound, binder, ctx);
    let mut guide = Guide::new(ctx.steering, parsed.hints.as_deref(), ctx.eval, binder.draft.next_col);
    binder.guide_by_hints(&mut guide)?;
    if parsed.is_batched {
        guide.walked = binder.walked_tables(&bound)?;
    }
    binder
        .effects
        .notices
        .extend(guide.hints.unknown.iter().map(|hint| format!("hint \"{hint}\" is not followed")));
    let mut lowerer = Lowerer::guided(Estimator { snapshot: ctx.snapshot, guide: &guide });
    binder.choose_stride(&mut bound.rel, parsed.keeps_keys);
    lowerer.isolates_effects = binder.effects.isolates_effects;
    let mut ctes = Vec::new();
    for rel in std::mem::take(&mut binder.draft.ctes) {
        ctes.push(lowerer.cte(rel)?);
    }
    let cols: Vec<_> = bound.columns.iter().map(|c| c.col).collect();
    let plan = lowerer.query_for(bound.rel, &cols, parsed.keeps_keys)?;
    guide.depend_on_settings(ctx.eval);
    if meridian_tuning::Variant::Checked.is_on() {
        crate::validate::validate(&plan, &ctes)?;
    }
    if parsed.is_batched {
        crate::batched::check(&plan, &ctes, &guide.walked)?;
    }
    let is_write = !matches!(tag, CommandTag::Select);
    let columns: Option<Arc<[OutputColumn]>> = if is_write && bound.columns.is_empty() {
        None
    } else {
        Some(
            bound
                .columns
                .into_iter()
                .map(|c| {
                    let (relation, id) = c.origin;
                    let number = |id| ctx.snapshot.attnum(relation, meridian_catalog::ColumnId(id)) as i16;
                    OutputColumn {
                        collation: binder.result_collation(&c),
                        time_modifier: binder.time_modifier(&c),
                        declared: binder.declared_result(&c),
                        name: c.name,
                        ty: c.ty,
                        origin: (relation, u32::try_from(id).map_or(id, number)),
                    }
                })
                .collect(),
        )
    };
    let is_read_only = !is_write && !lowerer.has_locks && is_read(&plan) && ctes.iter().all(is_read);
    let writes_in_with = ctes.iter().any(has_write);
    let awaits_fetch = parsed.keeps_keys && (binder.effects.calls_volatile || binder.effects.has_effects);
    // Only operator trees run the WITH list, wait for a fetch, and can leave the thread of their session.
    let plan = if writes_in_with
        || awaits_fetch
        || binder.effects.is_costly
        || parsed.only_defines
        || parsed.is_batched
    {
        StatementPlan::Query(plan)
    } else {
        shorten(plan)
    };
    let single_operation =
        is_read_only && ctes.is_empty() && !lowerer.expressions_read && is_single_operation(&plan);
    let probes = if matches!(plan, StatementPlan::Query(_)) { guide.into_probes() } else { Vec::new() };
    Ok(PlannedStatement {
        plan,
        param_types: Vec::new(),
        columns,
        tag,
        ctes,
        uses: Vec::new(),
        only_types: Vec::new(),
        needs: Needs::default(),
        is_read_only,
        single_operation,
        writes_in_with,
        commit_timestamps_read: Vec::new(),
        grouping_keys: Vec::new(),
        locks_rows: false,
        guarded: Vec::new(),
        has_effects: false,
        runs_routines: false,
        writes_by_calls: false,
        calls_volatile: false,
        stride: Default::default(),
        is_costly: false,
        reads_clock: false,
        cacheable: true,
        as_of: None,
        notices: Vec::new(),
        probes,
        wire_types,
        cursors: Default::default(),
    })
}

/// Settles what the binder has gathered besides the plan.
fn finish(
    ctx: &PlanContext<'_>,
    mut planned: PlannedStatement,
    Byproducts { mut effects, params, ctes }: Byproducts,
) -> Result<PlannedStatement> {
    // A query takes its own; these belong to the query of a COPY or of a CREATE TABLE AS.
    if !ctes.is_empty() {
        let guide = Guide::of_session(ctx.eval);
        let mut lowerer = Lowerer::guided(Estimator { snapshot: ctx.snapshot, guide: &guide });
        lowerer.isolates_effects = effects.isolates_effects;
        for rel in ctes {
            planned.ctes.push(lowerer.cte(rel)?);
        }
        guide.depend_on_settings(ctx.eval);
    }
    planned.writes_in_with |=
        matches!(planned.plan, StatementPlan::Ddl(_)) && planned.ctes.iter().any(has_write);
    if let Some(query) = copied(&planned.plan) {
        // Row locks in subqueries are not among the operators of the tree.
        planned.is_read_only = !effects.locks_rows && is_read(query) && planned.ctes.iter().all(is_read);
        planned.writes_in_with |= planned.ctes.iter().any(has_write);
    }
    planned.wire_types.params.clone_from(&params.domains);
    planned.wire_types.modified.clone_from(&params.modified);
    planned.param_types = params.finish()?;
    planned.needs = effects.take_needs().into();
    planned.notices = effects.take_notices();
    (planned.uses, planned.only_types) = (effects.uses, effects.only_types);
    if effects.has_commit_timestamps {
        // A read without a timestamp waits for every prepared commit, and a busy table always has one.
        planned.single_operation = false;
        let selected =
            crate::bind::commit_timestamp::selected_commit_timestamps(ctx.snapshot, planned.needs.all());
        planned.commit_timestamps_read = selected.chain(effects.commit_timestamps_read).collect();
    }
    // What a function does is not known here. One that may write runs in a transaction that may.
    planned.single_operation &= !effects.calls_routine;
    let is_refresh =
        matches!(&planned.plan, StatementPlan::Ddl(ddl) if matches!(**ddl, crate::ddl::Ddl::Refresh { .. }));
    planned.writes_by_calls = (planned.is_read_only || is_refresh) && effects.calls_volatile;
    planned.is_read_only &= !effects.calls_volatile;
    planned.calls_volatile = effects.calls_volatile;
    planned.stride = effects.stride;
    planned.is_costly = effects.is_costly;
    planned.reads_clock = effects.reads_clock;
    planned.cacheable &= !ctx.eval.has_told_time();
    planned.has_effects = effects.has_effects;
    planned.runs_routines = effects.runs_routines;
    planned.grouping_keys = effects.grouping_keys;
    planned.locks_rows = effects.locks_rows;
    planned.guarded = effects.guarded;
    planned.cursors = effects.cursors;
    Ok(planned)
}

/// The query whose rows COPY TO sends.
fn copied(plan: &StatementPlan) -> Option<&Plan> {
    let StatementPlan::Session(statement) = plan else { return None };
    let SessionStatement::Copy(copy) = &**statement else { return None };
    match &copy.direction {
        CopyDirection::To { query, .. } => Some(query),
        CopyDirection::From { .. } => None,
    }
}

fn plain(plan: StatementPlan, tag: CommandTag) -> PlannedStatement {
    PlannedStatement {
        plan,
        param_types: Vec::new(),
        columns: None,
        tag,
        ctes: Vec::new(),
        uses: Vec::new(),
        only_types: Vec::new(),
        needs: Needs::default(),
        is_read_only: false,
        single_operation: false,
        writes_in_with: false,
        commit_timestamps_read: Vec::new(),
        grouping_keys: Vec::new(),
        locks_rows: false,
        guarded: Vec::new(),
        has_effects: false,
        runs_routines: false,
        writes_by_calls: false,
        calls_volatile: false,
        stride: Default::default(),
        is_costly: false,
        reads_clock: false,
        cacheable: false,
        as_of: None,
        notices: Vec::new(),
        probes: Vec::new(),
        wire_types: Default::default(),
        cursors: Default::default(),
    }
}

fn ddl_statement(
    ctx: &PlanContext<'_>,
    binder: DdlBinder<'_>,
    (ddl, tag): BoundDdl,
) -> Result<PlannedStatement> {
    let byproducts = binder.finish(&ddl)?;
    finish(ctx, plain(StatementPlan::Ddl(Box::new(ddl)), CommandTag::Plain(tag)), byproducts)
}

fn session_statement(s: SessionStatement) -> PlannedStatement {
    let tag = session_tag(&s);
    let text = |name: &str| OutputColumn::new(name, DataType::Text);
    let columns: Option<Arc<[OutputColumn]>> = match &s {
        SessionStatement::Show(name) => Some(Arc::from([text(show_name(name))])),
        SessionStatement::ShowCluster(name) => Some(Arc::from([text(name)])),
        SessionStatement::ShowAll => Some(Arc::from([text("name"), text("setting"), text("description")])),
        SessionStatement::Backup(statement) if !statement.columns().is_empty() => {
            let columns = statement.columns().iter();
            let column = |(name, ty): &(&str, DataType)| OutputColumn { ty: ty.clone(), ..text(name) };
            Some(columns.map(column).collect())
        }
        // Those of its parameters that come back.
        SessionStatement::Call { routine, .. } if !routine.columns.is_empty() => {
            let column = |(name, ty): &(Arc<str>, DataType)| OutputColumn::new(&**name, ty.clone());
            Some(routine.columns.iter().map(column).collect())
        }
        _ => None,
    };
    PlannedStatement { columns, ..plain(StatementPlan::Session(Box::new(s)), tag) }
}

/// The column of `SHOW name`: the setting's name as PostgreSQL spells it.
fn show_name(name: &str) -> &str {
    match name {
        "timezone" => "TimeZone",
        "datestyle" => "DateStyle",
        "intervalstyle" => "IntervalStyle",
        other => other,
    }
}

fn session_tag(s: &SessionStatement) -> CommandTag {
    use crate::session::{Discard, JobAction, Listening};
    use SessionStatement as S;
    CommandTag::Plain(match s {
        S::Begin(modes) => modes.tag(),
        S::Batch(step) => step.tag(),
        S::PrepareTransaction(_) => "PREPARE TRANSACTION",
        S::CommitPrepared(_) => "COMMIT PREPARED",
        S::RollbackPrepared(_) => "ROLLBACK PREPARED",
        S::Commit { .. } => "COMMIT",
        S::Rollback { .. } | S::RollbackTo(_) => "ROLLBACK",
        S::Savepoint(_) => "SAVEPOINT",
        S::Release(_) => "RELEASE",
        S::SetTransaction(_) | S::SetSessionCharacteristics(_) | S::Set { .. } | S::SetCluster { .. } => {
            "SET"
        }
        S::SetConstraints { .. } => "SET CONSTRAINTS",
        S::Reset(_) => "RESET",
        S::Show(_) | S::ShowCluster(_) | S::ShowAll => "SHOW",
        S::Prepare { .. } => "PREPARE",
        S::Execute { .. } => "EXECUTE",
        S::Declare { .. } => "DECLARE CURSOR",
        S::Fetch { is_move: false, .. } => "FETCH",
        S::Fetch { is_move: true, .. } => "MOVE",
        S::Close(Some(_)) => "CLOSE CURSOR",
        S::Close(None) => "CLOSE CURSOR ALL",
        S::Deallocate(Some(_)) => "DEALLOCATE",
        S::Deallocate(None) => "DEALLOCATE ALL",
        S::Do { .. } => "DO",
        S::LargeObjects { tag, .. } => tag,
        S::Call { .. } => "CALL",
        S::Discard(d) => match d {
            Discard::All => "DISCARD ALL",
            Discard::Plans => "DISCARD PLANS",
            Discard::Sequences => "DISCARD SEQUENCES",
            Discard::Temp => "DISCARD TEMP",
        },
        S::Subscription(statement) => statement.tag(),
        S::LockTable { .. } => "LOCK TABLE",
        S::Maintenance { command, .. } => command,
        S::Backup(statement) => statement.tag(),
        S::Copy(_) => return CommandTag::Copy,
        S::Job { action, .. } => match action {
            JobAction::Pause => "PAUSE JOB",
            JobAction::Resume => "RESUME JOB",
            JobAction::Cancel => "CANCEL JOB",
        },
        S::Listen(Listening::To(_)) => "LISTEN",
        S::Listen(_) => "UNLISTEN",
        S::Notify { .. } => "NOTIFY",
        S::Empty => "",
    })
}

fn explain(
    ctx: &PlanContext<'_>,
    parsed: &ParsedStatement,
    statement: &Syntax,
    options: &[ExplainOption],
) -> Result<PlannedStatement> {
    let form = Form::of(options, ctx)?;
    let analyze = form.analyze;
    let values = if form.generic { &[][..] } else { ctx.steering.values };
    let ctx = &PlanContext { steering: crate::Steering { values, ..ctx.steering }, ..ctx.clone() };
    let mut inner = plan_explainable(ctx, parsed, statement)?;
    if analyze && matches!(inner.plan, StatementPlan::Ddl(_)) {
        return Err(SqlError::unsupported("EXPLAIN ANALYZE of a schema change"));
    }
    let lines = crate::explain::explain(&inner, form, ctx.snapshot, &Facts::default());
    let ty = if form.format == Format::Json { DataType::Json } else { DataType::Text };
    let column = OutputColumn::new("QUERY PLAN", ty);
    let planned = PlannedStatement {
        param_types: if form.generic {
            inner.param_types.iter().take(ctx.param_types.len()).cloned().collect()
        } else {
            inner.param_types.clone()
        },
        columns: Some(Arc::from([column])),
        uses: inner.uses.clone(),
        only_types: inner.only_types.clone(),
        needs: inner.needs.clone(),
        is_read_only: !analyze || inner.is_read_only,
        writes_by_calls: inner.writes_by_calls,
        notices: std::mem::take(&mut inner.notices),
        probes: if form.generic { Default::default() } else { inner.probes.clone() },
        ..plain(StatementPlan::Ddl(Box::new(Ddl::Nothing)), CommandTag::Plain("EXPLAIN"))
    };
    let explain = Explain { statement: inner, analyze, form, planning: None, lines };
    Ok(PlannedStatement { plan: StatementPlan::Explain(Box::new(explain)), ..planned })
}

/// Whether a common table expression writes; only those of the outermost query may.
fn has_writes(syntax: &Syntax) -> bool {
    use ast::SetExpr as E;
    let Syntax::Ast(Statement::Query(q)) = syntax else { return false };
    let mut ctes = q.with.iter().flat_map(|w| &w.cte_tables);
    ctes.any(|c| matches!(*c.query.body, E::Insert(_) | E::Update(_) | E::Delete(_) | E::Merge(_)))
}

/// Plans the query of a cursor, which must not write.
fn cursor_query(ctx: &PlanContext<'_>, query: &ParsedStatement) -> Result<PlannedStatement> {
    let planned = plan(ctx, query)?;
    if planned.tag != CommandTag::Select || has_writes(&query.syntax) {
        let message = "DECLARE CURSOR must not contain data-modifying statements in WITH";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(planned)
}

/// `DECLARE CURSOR`: the query's plan, to be run as rows are fetched.
fn declare(
    ctx: &PlanContext<'_>,
    name: &str,
    options: crate::session::CursorOptions,
    query: &ParsedStatement,
    as_of: Option<AsOf>,
) -> Result<PlannedStatement> {
    let inner = reading(cursor_query(ctx, query)?, as_of)?;
    if (options.scroll == Some(true) || options.hold) && !inner.is_read_only && !inner.writes_by_calls {
        let how = if options.hold {
            "DECLARE CURSOR WITH HOLD ... FOR UPDATE/SHARE"
        } else {
            "DECLARE SCROLL CURSOR ... FOR UPDATE/SHARE"
        };
        return Err(SqlError::unsupported(how));
    }
    let planned = PlannedStatement {
        param_types: inner.param_types.clone(),
        uses: inner.uses.clone(),
        only_types: inner.only_types.clone(),
        needs: inner.needs.clone(),
        is_read_only: inner.is_read_only,
        writes_by_calls: inner.writes_by_calls,
        notices: inner.notices.clone(),
        ..plain(StatementPlan::Ddl(Box::new(Ddl::Nothing)), CommandTag::Plain("DECLARE CURSOR"))
    };
    let declare = SessionStatement::Declare { name: name.to_owned(), options, query: Arc::new(inner) };
    Ok(PlannedStatement { plan: StatementPlan::Session(Box::new(declare)), ..planned })
}

/// The error for a statement that there is no plan for.
fn unsupported(s: &Statement) -> SqlError {
    let text = s.to_string();
    let words: Vec<&str> = text
        .split_whitespace()
        .take(3)
        .take_while(|w| w.bytes().all(|b| b.is_ascii_uppercase() || b == b'_'))
        .collect();
    let what = if words.is_empty() {
        text.split_whitespace().next().unwrap_or("statement").to_owned()
    } else {
        words.join(" ")
    };
    SqlError::unsupported(what)
}
