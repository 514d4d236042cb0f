//! Functions and procedures that users write.
//!
//! A body runs where its caller is: in the caller's transaction, within its memory and its time. What it does besides
//! computing, it asks of its [`Host`]: a statement around it ([`within`]), or the session, which can also end
//! transactions. A statement reads and writes by itself, and passes all else on to the session ([`commands`]).
//!
//! ```text
//!   SELECT f(x) ── Statement ── within::Within ─┐
//!                                               ├── Run ── steps, values, statements of its own
//!   DO, CALL ───── Session ─────── its host ────┘
//! ```

mod altered;
mod assign;
mod body;
mod call;
mod coerce;
mod commands;
mod cursors;
mod definer;
mod errors;
mod feed;
mod in_place;
mod integers;
mod library;
mod loops;
mod meter;
mod parameters;
mod parts;
mod plans;
mod postponed;
mod readers;
mod returns;
mod split;
mod sql;
mod stack;
mod steps;
mod tablefunc;
mod trigger;
mod untested;
mod variables;
mod within;

use std::sync::Arc;

use async_trait::{async_trait, boxed};
use meridian_catalog::{CatalogSnapshot, Returns, RoutineDesc, RoutineVolatility};
use meridian_datum::{DataType, Datum, RecordValue, Result, SqlError, SqlState};
use meridian_plan::PlannedStatement;
use meridian_plan::routine::Routine;
use meridian_plan::routine::syntax::{Block, Kept, Level};

use crate::context::Statement;
pub(crate) use definer::AsOwner;
pub use within::run_statement;
pub(crate) use within::{Within, name_of};

pub use crate::eval::{Columns, Row};
pub use crate::supervisor::leave_early;
use body::{Body, Code};
pub use call::Call;
pub(crate) use commands::Enclosing;
pub use commands::{Command, Commands, Present, Request, SchemaBefore, Served, SessionMark};
pub use cursors::{Cursor, Cursors, only_forward};
pub use feed::Rest;
pub use library::{LinkAnswer, LinkRequest};
pub use plans::Query;
pub use postponed::Postponed;
pub use readers::Readers;
pub use stack::grown;
pub use steps::Run;
pub(crate) use trigger::{TriggerCall, TriggerVariables, fire, plan_context};

/// How deep routines may call each other; PostgreSQL ends after some hundreds, by its stack.
const DEPTH_MAX: u32 = 500;

/// What a statement of a routine gave.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Its rows.
    pub rows: Vec<Vec<Datum>>,
    /// How many it wrote, or gave.
    pub affected: u64,
    /// For EXECUTE and FETCH, the statement that has the columns of the rows.
    pub prepared: Option<Arc<PlannedStatement>>,
    /// For [`Wanted::AsAsked`], the query that has the rows.
    pub rest: Option<Box<Rest>>,
    /// For the query of a cursor, if its rows have keys.
    pub scan: Option<Arc<crate::CursorScan>>,
    /// The rows were too many to wait for the query's postponed conditions, and have passed them.
    pub is_tested: bool,
}

/// Which rows of a statement a routine needs. A statement that writes always runs to its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wanted {
    /// All.
    All,
    /// No more than so many.
    First(usize),
    /// The rows that a loop gets to. Calls with effects wait until their row is fetched.
    AsAsked,
    /// Like `AsAsked`, for OPEN. Calls with effects wait for their row also where a loop's would not.
    AsFetched,
}

impl Outcome {
    /// The lines of a plan, from which functions read estimates.
    pub fn of_explain(lines: &[String]) -> Outcome {
        let rows: Vec<_> = lines.iter().map(|line| vec![Datum::text(line.as_str())]).collect();
        Outcome { affected: rows.len() as u64, rows, ..Outcome::default() }
    }
}

/// What a routine runs in.
#[async_trait]
pub trait Host: Send {
    /// The statement that its values are computed in. It may be another one after [`Host::run`].
    fn statement(&self) -> &Statement;

    /// Replaces [`Host::statement`] by a copy with a newer catalog or other settings.
    fn adopt(&mut self, statement: Statement);

    /// Computes an expression that calls routines, or other functions that may wait.
    async fn compute(&mut self, expr: &meridian_plan::Expr, variables: Row<'_>) -> Result<Datum>;

    /// Runs a statement.
    async fn run(&mut self, query: &Query, params: Vec<Datum>, wanted: Wanted) -> Result<Outcome>;

    /// Marks a place to return to. Marks lie in each other.
    ///
    /// # Errors
    /// Where there can be none.
    async fn mark(&mut self) -> Result<()>;

    /// Undoes what came since the last mark, and forgets it.
    async fn undo(&mut self) -> Result<()>;

    /// Forgets the last mark.
    async fn keep(&mut self) -> Result<()>;

    /// `true` if the routine runs within a statement or a block, whose transaction it can't end.
    fn is_atomic(&self) -> bool {
        true
    }

    /// `true` if [`Host::end`] is allowed at this place.
    fn may_end(&self) -> bool {
        false
    }

    /// `COMMIT` or `ROLLBACK` in a procedure.
    async fn end(&mut self, commits: bool, chain: bool) -> Result<()>;

    /// Tells the client something.
    fn tell(&mut self, level: Level, message: SqlError);

    /// Sends what was told, if that is much or has waited for long, and the host can.
    async fn drain(&mut self) -> Result<()> {
        Ok(())
    }
}

/// The value of a function that a statement calls.
pub(crate) async fn value(stmt: &Statement, routine: &Arc<Routine>, args: Vec<Datum>) -> Result<Datum> {
    let mut rows = run(stmt, routine, args).await?;
    if rows.is_empty() {
        return Ok(Datum::Null);
    }
    let row = rows.swap_remove(0);
    Ok(as_value(routine, row))
}

/// A row as the value that an expression sees. A row without values is NULL as a whole.
fn as_value(routine: &Routine, mut row: Vec<Datum>) -> Datum {
    // A `record` without declared columns is one value already.
    if routine.columns.is_empty() {
        return row.pop().unwrap_or_default();
    }
    if row.is_empty() { Datum::Null } else { Datum::Record(RecordValue::of_type(row, routine.result.base())) }
}

/// The rows of a function in FROM.
pub(crate) async fn rows(
    stmt: &Statement,
    routine: &Arc<Routine>,
    args: Vec<Datum>,
) -> Result<Vec<Vec<Datum>>> {
    let mut rows = run(stmt, routine, args).await?;
    if !routine.desc.returns_set {
        rows.truncate(1);
        if rows.is_empty() {
            rows.push(Vec::new());
        }
    }
    for row in &mut rows {
        if row.is_empty() {
            row.resize(routine.output_types().len() + usize::from(routine.has_witness), Datum::Null);
        } else if routine.has_witness {
            row.push(Datum::Bool(true));
        }
    }
    Ok(rows)
}

async fn run(stmt: &Statement, routine: &Arc<Routine>, args: Vec<Datum>) -> Result<Vec<Vec<Datum>>> {
    if routine.desc.is_strict && args.iter().any(Datum::is_null) {
        return Ok(Vec::new());
    }
    check_depth(stmt.depth + 1)?;
    if stmt.deferred.is_tentative() {
        stmt.note_call(&stmt.session.user(), routine.desc.head.id);
    }
    let mut host = Within::new(stmt, &routine.desc)?;
    let rows = stack::grown(std::pin::pin!(call(&mut host, routine, args))).await?;
    // The function has planned with the statement's schema changes, and its caller without them.
    let newer = host.statement().is_behind().then(|| host.statement().caught_up()).flatten();
    let catalog = &newer.as_ref().unwrap_or(host.statement()).catalog;
    if !Arc::ptr_eq(catalog, &stmt.catalog) {
        check_result_kept(catalog, routine, &rows)?;
    }
    Ok(rows)
}

/// Refuses values whose row type has other fields in `catalog` than the caller knows. NULL fits all versions.
fn check_result_kept(catalog: &CatalogSnapshot, routine: &Routine, rows: &[Vec<Datum>]) -> Result<()> {
    let is_named = routine.result.oid() != DataType::Record.oid();
    for (at, ty) in routine.output_types().iter().enumerate() {
        if rows.iter().filter_map(|row| row.get(at)).any(|value| !value.is_null()) {
            catalog.check_fields_kept(ty)?;
            if is_named {
                catalog.check_fields_kept(&routine.result)?;
            }
        }
    }
    Ok(())
}

/// Runs a function or a procedure: its rows.
///
/// # Errors
/// Those of its statements, and those that it raises.
pub async fn call(host: &mut dyn Host, routine: &Arc<Routine>, args: Vec<Datum>) -> Result<Vec<Vec<Datum>>> {
    check_depth(host.statement().depth)?;
    // A recursion can run for ever although no single call takes many steps.
    meridian_datum::tick(256);
    let body = Body::of(&routine.desc, host.statement())?;
    let mut run = Run::new(host, Some(&**routine), &body.coercions);
    match &body.code {
        Code::Sql(statements) => {
            run.parameters(args);
            Box::pin(run.sql_function(statements)).await
        }
        Code::Block(block) => {
            run.parameters(args);
            if body.names_result {
                run.declare_result();
            }
            run.function(block).await
        }
        Code::Library(symbol, plans) => run.library_function(*symbol, plans, &args).await,
    }
}

fn check_depth(depth: u32) -> Result<()> {
    if depth <= DEPTH_MAX {
        return Ok(());
    }
    Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
        .with_hint(format!("Functions may call each other {DEPTH_MAX} deep.")))
}

/// Runs the block of a DO.
///
/// # Errors
/// Those of its statements, and those that it raises.
#[boxed]
pub async fn run_block(host: &mut dyn Host, block: &Block) -> Result<()> {
    let coercions = Kept::default();
    let mut run = Run::new(host, None, &coercions);
    run.parameters(Vec::new());
    run.function(block).await.map(drop)
}

/// Whether it may only read.
fn only_reads(desc: &RoutineDesc) -> bool {
    desc.volatility != RoutineVolatility::Volatile
}

/// `f(integer)`, as errors name it.
fn shown(desc: &RoutineDesc) -> String {
    let types: Vec<String> = desc.inputs().map(|p| p.ty.to_string()).collect();
    format!("{}({})", desc.head.name, types.join(","))
}

/// Whether a routine gives nothing.
fn is_void(routine: &Routine) -> bool {
    matches!(routine.desc.returns, Returns::Value(DataType::Void) | Returns::EventTrigger)
        || routine.desc.is_procedure && routine.columns.is_empty()
}
