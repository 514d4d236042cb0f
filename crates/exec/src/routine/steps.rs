//! What the statements of a body do.

use std::cmp::Ordering;
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use meridian_catalog::CatalogSnapshot;
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_plan::VariableType;
use meridian_plan::routine::syntax::{
    Action, Block, Declared, Into, Kept, Level, Over, Source, Sql, Step, Target,
};
use meridian_plan::routine::{Routine, condition_matches};
use smallvec::SmallVec;

use super::assign::Assigned;
use super::feed::{Feed, Rest};
use super::meter::Meter;
use super::plans::{Form, Usage, present_profile};
use super::sql::Rows;
use super::variables::{Fields, Frame, Place, RowValue, Slot};
use super::{Host, Wanted, is_void, shown};
use crate::memory::Reservation;
use crate::run_context::{PlanInputs, RunProfile};

/// The steps between two checkpoints.
const CHECKPOINT_STEPS: u32 = 128;

/// A routine that is running.
pub struct Run<'h, 'b> {
    pub(super) host: &'h mut dyn Host,
    pub(super) routine: Option<&'b Routine>,
    pub(super) frame: Frame<'b>,
    /// The catalog whose row types the variables have.
    pub(super) followed: Weak<CatalogSnapshot>,
    /// The run has met more than one catalog, so the rows of a loop or of USING may have earlier fields.
    pub(super) may_hold_old_rows: bool,
    /// The slot of the variable whose subscripts are being computed for an assignment.
    pub(super) partly_assigned: Option<usize>,
    /// The slots of the parameters that go out.
    pub(super) output_slots: Vec<usize>,
    /// The fields of the row that a trigger's function returns.
    pub(super) returned_fields: Option<Fields>,
    pub(super) profile: Arc<RunProfile>,
    /// The last other profile that a plan was made under, and how it differs from `profile`.
    pub(super) compared: Option<(Arc<RunProfile>, PlanInputs)>,
    /// Something has run that may have changed `profile`.
    pub(super) is_stale: bool,
    /// The body's coercions between types.
    pub(super) coercions: &'b Kept,
    /// The rows of the loops around this place, the innermost last.
    pub(super) feeds: Vec<Feed>,
    /// The cursors of those loops that have one.
    pub(super) loop_cursors: Vec<Arc<crate::current_of::LoopCursor>>,
    /// The query that has just been run with [`Wanted::AsAsked`], until its loop or cursor takes it.
    pub(super) rest: Option<Box<Rest>>,
    /// The cursor whose query is still running, by name.
    pub(super) open_query: Option<(String, Box<Rest>)>,
    /// The rows of RETURN NEXT and RETURN QUERY, and their memory.
    pub(super) rows: Vec<Vec<Datum>>,
    pub(super) memory: Option<Reservation>,
    pub(super) meter: Meter,
    pub(super) row_count: u64,
    /// What the handlers around this place have caught, the innermost last.
    pub(super) caught: Vec<SqlError>,
    /// The error on its way out has this call's line in its context.
    pub(super) is_error_placed: bool,
    /// The error on its way out is about the type of the returned value. No handler of this call catches it.
    pub(super) is_result_refused: bool,
    /// Steps since others had their turn.
    steps: u32,
    /// The next query is a cursor's.
    pub(super) keeps_keys: bool,
    /// See [`Block::prints_parameters`].
    pub(super) prints_parameters: Option<bool>,
    /// The values of the last EXECUTE, for `print_strict_params`.
    pub(super) using: Vec<(Datum, DataType)>,
    /// The number of loops around this place whose query writes.
    pub(super) writing_loops: usize,
}

/// Where the next step is.
pub(super) enum Flow {
    Next,
    /// RETURN, with the row that it gives.
    Return(Vec<Datum>),
    Exit(Option<String>),
    Continue(Option<String>),
}

impl<'h, 'b> Run<'h, 'b> {
    pub(super) fn new(host: &'h mut dyn Host, routine: Option<&'b Routine>, coercions: &'b Kept) -> Self {
        Run {
            // A function begins with its caller's catalog, but a procedure after the changes of its arguments.
            followed: match routine {
                Some(routine) if routine.desc.is_procedure => Weak::new(),
                _ => Arc::downgrade(&host.statement().catalog),
            },
            may_hold_old_rows: false,
            partly_assigned: None,
            profile: present_profile(host),
            compared: None,
            is_stale: false,
            host,
            routine,
            frame: Frame::new(routine.and_then(|routine| routine.collation)),
            output_slots: Vec::new(),
            returned_fields: None,
            coercions,
            feeds: Vec::new(),
            loop_cursors: Vec::new(),
            rest: None,
            open_query: None,
            rows: Vec::new(),
            memory: None,
            meter: Meter::new(),
            row_count: 0,
            caught: Vec::new(),
            is_error_placed: false,
            is_result_refused: false,
            steps: 0,
            keeps_keys: false,
            prints_parameters: None,
            using: Vec::new(),
            writing_loops: 0,
        }
    }

    /// Runs the statements of a function in SQL: the rows of the last one.
    pub(super) async fn sql_function(&mut self, statements: &[Sql]) -> Result<Vec<Vec<Datum>>> {
        let routine = self.routine.expect("SQL functions have descriptors");
        let of = |e: SqlError| e.with_outer_context(format!("SQL function \"{}\"", routine.desc.head.name));
        let (mut last, gives_one) = (None, !routine.desc.returns_set && !is_void(routine));
        for (at, sql) in statements.iter().enumerate() {
            let is_result = gives_one && at + 1 == statements.len();
            if is_result && !routine.gives_rows() {
                let planned = self.planned(sql, Usage::Result).map_err(of)?;
                if let Form::Value(result) = &planned.form {
                    let value = self.at_once(result).map_err(of)?;
                    // A value of the result's own domain is not checked again: it may be the NULL of an outer join.
                    if result.domain.as_ref() == Some(&routine.result) {
                        return Ok(vec![vec![value]]);
                    }
                    return Ok(vec![vec![
                        self.convert(value, &result.ty, &routine.result).await.map_err(of)?,
                    ]]);
                }
            }
            let wanted = if is_result { Wanted::First(1) } else { Wanted::All };
            last = Some(self.statement(sql, wanted).await.map_err(of)?);
        }
        if is_void(routine) {
            // As in PostgreSQL, the result is NULL unless the last statement gives a `void` itself.
            let own = last.filter(|last| matches!(&*last.fields, [(_, DataType::Void)]));
            if routine.desc.returns_set {
                return Ok(own.map(|last| last.rows).unwrap_or_default());
            }
            return Ok(vec![
                own.and_then(|last| last.rows.into_iter().next()).unwrap_or_else(|| vec![Datum::Null]),
            ]);
        }
        let mismatch = |detail: String| {
            let message = format!("return type mismatch in function declared to return {}", routine.result);
            SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message).with_detail(detail)
        };
        let Some(last) = last.filter(|last| last.has_rows) else {
            let detail = "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING.";
            return Err(of(mismatch(detail.to_owned())));
        };
        let wanted = routine.output_types();
        if routine.gives_rows() && routine.columns.is_empty() {
            return Ok(last.into_records(&self.host.statement().catalog));
        }
        let check_width = |width: usize| match width.cmp(&wanted.len()) {
            Ordering::Equal => Ok(()),
            Ordering::Greater => Err(of(mismatch("Final statement returns too many columns.".to_owned()))),
            Ordering::Less => Err(of(mismatch("Final statement returns too few columns.".to_owned()))),
        };
        let whole = last.whole_row_type(routine);
        let Rows { fields, mut rows, .. } = if whole.is_none() { last.with_region(routine) } else { last };
        if !routine.desc.returns_set {
            rows.truncate(1);
        }
        if let Some(ty) = whole {
            for row in &mut rows {
                // A row without values is NULL as a whole.
                let Some(Datum::Record(values)) = row.pop() else { continue };
                check_width(values.len())?;
                let typed: Vec<_> = values.typed(&ty).collect();
                for ((value, from), to) in typed.into_iter().zip(&wanted) {
                    row.push(self.convert(value.clone(), &from, to).await.map_err(of)?);
                }
            }
            return Ok(rows);
        }
        check_width(fields.len())?;
        if fields.iter().zip(&wanted).any(|((_, from), to)| !from.is_identical(to)) {
            for row in &mut rows {
                for ((value, (_, from)), to) in row.iter_mut().zip(fields.iter()).zip(&wanted) {
                    *value = self.convert(std::mem::take(value), from, to).await.map_err(of)?;
                }
            }
        }
        Ok(rows)
    }

    /// Runs a block as the body of a routine: its rows.
    pub(super) async fn function(&mut self, block: &'b Block) -> Result<Vec<Vec<Datum>>> {
        self.heed_conflicts(block);
        self.frame.enter_body();
        let routine = self.routine;
        let flow = self.block(block).await?;
        self.read_ahead().await?;
        let Some(routine) = routine else { return Ok(Vec::new()) };
        if routine.desc.returns_set {
            return Ok(std::mem::take(&mut self.rows));
        }
        match flow {
            Flow::Return(row) => Ok(vec![row]),
            _ if is_void(routine) => Ok(vec![vec![Datum::void()]]),
            _ if routine.has_outputs() => Ok(vec![self.outputs().await?]),
            _ => Err(SqlError::new(
                SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT,
                "control reached end of function without RETURN",
            )
            .with_context(|| format!("PL/pgSQL function {}", shown(&routine.desc)))),
        }
    }

    /// Settles what a name means that is both a variable and a column.
    pub(super) fn heed_conflicts(&mut self, body: &Block) {
        self.frame.conflict = body.conflict.unwrap_or(self.profile.conflict);
        self.prints_parameters = body.prints_parameters;
    }

    /// Warns or fails, where `plpgsql.extra_warnings` or `plpgsql.extra_errors` asks for a check.
    pub(super) fn extra_check(&mut self, check: &str, error: impl FnOnce() -> SqlError) -> Result<()> {
        if !self.profile.has_extra_checks {
            return Ok(());
        }
        let session = &self.host.statement().session;
        let asks = |setting| {
            let list = session.setting(setting).unwrap_or_default();
            list.split(',')
                .any(|item| ["all", check].iter().any(|name| item.trim().eq_ignore_ascii_case(name)))
        };
        if asks("plpgsql.extra_errors") {
            return Err(error());
        }
        if asks("plpgsql.extra_warnings") {
            self.host.tell(Level::Warning, error());
        }
        Ok(())
    }

    pub(super) fn set_found(&mut self, found: bool) -> Result<()> {
        let slot = self.frame.found_slot().ok_or_else(|| SqlError::internal("FOUND is not declared"))?;
        self.frame.set(Place { slot, field: None }, Datum::Bool(found))
    }

    /// Runs a block with its declarations and handlers.
    pub(super) fn block<'r>(&'r mut self, block: &'b Block) -> BoxFuture<'r, Result<Flow>> {
        Box::pin(async move {
            let depth = self.frame.depth();
            self.frame.enter(block.label.as_deref().unwrap_or(""));
            let done = match block.handlers.is_empty() {
                true => self.declared_steps(block).await,
                false => Box::pin(self.guarded(block)).await,
            };
            self.frame.leave_to(depth);
            Ok(match done? {
                // A block that is left by its label.
                Flow::Exit(Some(label)) if block.label.as_ref() == Some(&label) => Flow::Next,
                flow => flow,
            })
        })
    }

    async fn declared_steps(&mut self, block: &'b Block) -> Result<Flow> {
        for d in &block.declarations {
            self.declare(d)
                .await
                .map_err(|e| self.at(e, d.line, "during statement block local variable initialization"))?;
        }
        self.steps(&block.steps).await
    }

    async fn guarded(&mut self, block: &'b Block) -> Result<Flow> {
        // An error of a declaration is not for the block's own handlers.
        for d in &block.declarations {
            self.declare(d)
                .await
                .map_err(|e| self.at(e, d.line, "during statement block local variable initialization"))?;
        }
        self.read_ahead().await?;
        self.host.mark().await?;
        let (caught, depth) = (self.caught.len(), self.frame.depth());
        let error = match self.steps(&block.steps).await {
            Ok(flow) => {
                self.host.keep().await?;
                return Ok(flow);
            }
            Err(error) => error,
        };
        self.caught.truncate(caught);
        self.frame.leave_to(depth);
        // A conflict or an ambiguous commit has ended the transaction, so no handler can continue it.
        let is_fatal = crate::is_retry(&error) || crate::is_ambiguous::<()>(&Err(error.clone()));
        let handler =
            block.handlers.iter().find(|h| h.conditions.iter().any(|c| condition_matches(c, error.state)));
        if is_fatal {
            return Err(error);
        }
        let Some(handler) = handler.filter(|_| !self.is_result_refused) else {
            // A block around this one goes back to its own mark, which has to be the last one then.
            self.host.keep().await?;
            return Err(error);
        };
        self.host.statement().cancel.check()?;
        // Other errors, such as a lack of memory or of a quorum, need not come again with the same rows.
        if !["21", "22", "23", "42", "P0"].iter().any(|class| error.state.code().starts_with(class)) {
            self.host.statement().eval.note(meridian_datum::Input::Session);
        }
        if error.state == SqlState::INSUFFICIENT_PRIVILEGE {
            let statement = self.host.statement();
            // A cached result would leave the next attempt out of the audit log.
            statement.eval.note(meridian_datum::Input::Session);
            let (session, cancel) = (statement.session.clone(), statement.cancel.clone());
            cancel.guard(session.audit_caught(&error)).await??;
        }
        self.is_error_placed = false;
        // Its cursor was opened after the mark.
        self.open_query = None;
        self.host.undo().await?;
        self.is_stale = true;
        // The caller checks the result's type against this run's catalog, also if no step follows.
        self.refresh();
        self.frame.enter("");
        for (name, value) in [("sqlstate", error.state.code()), ("sqlerrm", &*error.message)] {
            self.frame.declare(Slot::value(name, DataType::Text, Datum::from(value)));
        }
        self.caught.push(error);
        let done = self.steps(&handler.steps).await;
        self.caught.truncate(caught);
        self.frame.leave();
        done
    }

    async fn declare(&mut self, d: &'b meridian_plan::routine::syntax::Declaration) -> Result<()> {
        match &d.what {
            Declared::Variable { ty, collation, is_constant, not_null, value } => {
                self.follow_row_types()?;
                let (ty, of_type) = self.declared(ty, &d.kept)?;
                let first = match value {
                    Some(value) => Some(self.assigned(value).await?),
                    // A domain may refuse NULL.
                    None => match &ty {
                        VariableType::Value(ty) if ty.is_domain() => {
                            Some(Assigned::Value(Datum::Null, ty.base()))
                        }
                        _ => None,
                    },
                };
                let collation = collation.as_ref().map(|name| self.collation(name)).transpose()?.or(of_type);
                self.frame.declare(Slot { collation, ..Slot::new(&d.name, ty) });
                if let Some(first) = first {
                    self.follow_row_types()?;
                    let slot = self.frame.find(&d.name).expect("just declared");
                    self.put(Place { slot, field: None }, first).await?;
                }
                self.frame.settle(*is_constant, *not_null)
            }
            Declared::Alias(of) => {
                let target = Target { path: vec![of.clone()], subscripts: Vec::new() };
                let place = self.frame.place(&target)?;
                self.frame.alias(&d.name, place.slot);
                Ok(())
            }
            Declared::Cursor { .. } => {
                let mut slot = Slot::new(&d.name, VariableType::Cursor);
                slot.cursor = Some(d);
                self.frame.declare(slot);
                Ok(())
            }
        }
    }

    /// Says in which statement of the routine an error came up, unless a statement within that one has said so.
    fn at(&mut self, error: SqlError, line: u32, what: &str) -> SqlError {
        if std::mem::replace(&mut self.is_error_placed, true) {
            return error;
        }
        error.with_outer_context(self.context(line, what))
    }

    pub(super) fn context(&self, line: u32, what: &str) -> String {
        let of = match &self.routine {
            Some(routine) => format!("function {}", shown(&routine.desc)),
            None => "function inline_code_block".to_owned(),
        };
        format!("PL/pgSQL {of} line {line} at {what}")
    }

    /// Counts a step. Returns `true` when a checkpoint is due.
    pub(super) fn count_step(&mut self) -> bool {
        self.steps = self.steps.wrapping_add(1);
        self.steps.is_multiple_of(CHECKPOINT_STEPS)
    }

    /// Does the assignments at the start of a list, as long as none has to wait. Returns the remaining steps.
    pub(super) fn leading_assignments(&mut self, mut steps: &'b [Step]) -> Result<&'b [Step]> {
        while let [Step { action: action @ Action::Assign(target, value), line }, rest @ ..] = steps
            && !self.steps.wrapping_add(1).is_multiple_of(CHECKPOINT_STEPS)
            && !self.meter.is_due()
            && self.assign_at_once(target, value).map_err(|e| self.at(e, *line, name_of(action)))?
        {
            self.count_step();
            steps = rest;
        }
        Ok(steps)
    }

    /// Runs a list of steps. The frequent ones are done here, without an allocation; the others have futures of their own.
    pub(super) async fn steps(&mut self, mut steps: &'b [Step]) -> Result<Flow> {
        // The steps that follow the branches which are being run.
        let mut later: SmallVec<[&'b [Step]; 2]> = SmallVec::new();
        loop {
            let Some((step, rest)) = steps.split_first() else {
                let Some(next) = later.pop() else { return Ok(Flow::Next) };
                steps = next;
                continue;
            };
            steps = rest;
            if self.meter.is_due() {
                self.meter.look(&self.frame, &self.host.statement().memory)?;
            }
            if self.count_step() {
                self.host.statement().checkpoint().await?;
                self.host.drain().await?;
            }
            let done = match &step.action {
                Action::Null => continue,
                Action::Assign(target, value) => match self.assign_at_once(target, value) {
                    Ok(true) => continue,
                    Ok(false) => self.assign(target, value).await.map(|()| Flow::Next),
                    Err(error) => Err(error),
                },
                Action::If(branches, otherwise) => {
                    let chosen = self.branch(branches).await.map_err(|e| self.at(e, step.line, "IF"))?;
                    later.push(std::mem::replace(&mut steps, chosen.unwrap_or(otherwise.as_slice())));
                    continue;
                }
                Action::Case { variable, value, branches, otherwise } => {
                    let (value, ty) = self.value(value).await.map_err(|e| self.at(e, step.line, "CASE"))?;
                    self.frame.enter("");
                    self.frame.declare(Slot::value(variable, ty, value));
                    let chosen = self.branch(branches).await.map_err(|e| self.at(e, step.line, "CASE"))?;
                    self.frame.leave();
                    let chosen = chosen.or(otherwise.as_deref()).ok_or_else(|| {
                        let error = SqlError::new(SqlState::CASE_NOT_FOUND, "case not found")
                            .with_hint("CASE statement is missing ELSE part.");
                        self.at(error, step.line, "CASE")
                    })?;
                    later.push(std::mem::replace(&mut steps, chosen));
                    continue;
                }
                Action::Leave { goes_on, label, when } => {
                    let leaves = match when {
                        Some(when) => self.holds(when).await,
                        None => Ok(true),
                    };
                    leaves.map(|leaves| match leaves {
                        false => Flow::Next,
                        true if *goes_on => Flow::Continue(label.clone()),
                        true => Flow::Exit(label.clone()),
                    })
                }
                Action::Return(value) => self.returned(value.as_ref()).await,
                Action::ReturnNext(value) => self.return_next(value.as_ref()).await.map(|()| Flow::Next),
                _ => self.boxed_step(step).await,
            };
            match done {
                Ok(Flow::Next) => {}
                Ok(flow) => return Ok(flow),
                Err(error) => return Err(self.at(error, step.line, name_of(&step.action))),
            }
        }
    }

    /// The steps of the first branch whose condition holds.
    async fn branch(&mut self, branches: &'b [(Sql, Vec<Step>)]) -> Result<Option<&'b [Step]>> {
        for (condition, steps) in branches {
            if self.holds(condition).await? {
                return Ok(Some(steps.as_slice()));
            }
        }
        Ok(None)
    }

    #[inline(never)]
    fn boxed_step<'r>(&'r mut self, step: &'b Step) -> BoxFuture<'r, Result<Flow>> {
        match &step.action {
            Action::Block(block) => self.block(block),
            Action::Loop { label, over, steps } => {
                Box::pin(async move { self.run_loop(label.as_deref(), over, steps).await })
            }
            Action::Sql { source, is_perform, into } => {
                Box::pin(
                    async move { self.sql(source, *is_perform, into.as_ref()).await.map(|()| Flow::Next) },
                )
            }
            _ => Box::pin(async move { self.rare_step(step).await }),
        }
    }

    async fn rare_step(&mut self, step: &'b Step) -> Result<Flow> {
        match &step.action {
            Action::ReturnQuery(source) => {
                let rows = self.source(source, Wanted::All).await?;
                self.row_count = rows.rows.len() as u64;
                self.set_found(!rows.rows.is_empty())?;
                self.return_rows(rows).await?;
            }
            Action::Raise(raise) => {
                self.raise(raise).await?;
                self.host.drain().await?;
            }
            Action::Assert(condition, message) => {
                self.refresh();
                if self.profile.checks_asserts && !self.holds(condition).await? {
                    let shown = match message {
                        Some(message) => Some(self.value(message).await?),
                        None => None,
                    };
                    let text = match shown {
                        Some((value, ty)) if !value.is_null() => self.text_of(&value, &ty),
                        _ => "assertion failed".to_owned(),
                    };
                    return Err(SqlError::new(SqlState::ASSERT_FAILURE, text));
                }
            }
            Action::Diagnostics { is_stacked, items } => {
                self.diagnostics(*is_stacked, step.line, items).await?
            }
            Action::Open { cursor, what, scrolls } => self.open(cursor, what, *scrolls).await?,
            Action::Fetch { cursor, direction, count, into } => {
                self.fetch(cursor, *direction, count.as_ref(), into.as_ref()).await?
            }
            Action::Close(cursor) => self.close(cursor).await?,
            Action::End { commits, chain } => {
                if self.writing_loops > 0 {
                    let message =
                        "cannot perform transaction commands inside a cursor loop that is not read-only";
                    return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
                }
                self.read_ahead().await?;
                if self.host.may_end() {
                    // The calls of the loops' queries belong to the transaction that ends.
                    for feed in 0..self.feeds.len() {
                        Box::pin(self.complete_rows(feed, usize::MAX)).await?;
                    }
                }
                self.host.end(*commits, *chain).await?;
                self.is_stale = true;
            }
            _ => return Err(SqlError::internal("a frequent step was taken for a rare one")),
        }
        Ok(Flow::Next)
    }

    async fn sql(&mut self, source: &Source, is_perform: bool, into: Option<&Into>) -> Result<()> {
        let is_dynamic = matches!(source, Source::Computed { .. });
        self.refresh();
        let wanted = match into {
            // A second row only tells that there are too many.
            Some(into) if !is_dynamic => {
                Wanted::First(1 + usize::from(into.is_strict || self.profile.has_extra_checks))
            }
            _ => Wanted::All,
        };
        if let (Source::Text(sql), None) = (source, into)
            && sql.text.get(..4).is_some_and(|word| word.eq_ignore_ascii_case("call"))
        {
            self.check_outputs(sql)?;
        }
        let rows = self.source(source, wanted).await?;
        self.row_count = rows.affected.max(rows.rows.len() as u64);
        let sets_found = !is_dynamic && (is_perform || !rows.are_of_utility());
        let Some(into) = into else {
            if !is_dynamic && self.put_outputs(&rows).await? {
                return Ok(());
            }
            if rows.has_rows && !is_perform && !is_dynamic {
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    "query has no destination for result data",
                )
                .with_hint("If you want to discard the results of a SELECT, use PERFORM instead."));
            }
            if sets_found {
                self.set_found(self.row_count > 0)?;
            }
            return Ok(());
        };
        if !rows.has_rows {
            let message = "INTO used with a command that cannot return data";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        // A handler of STRICT's errors sees FOUND, too.
        if sets_found {
            self.set_found(!rows.rows.is_empty())?;
        }
        let writes = rows.are_of_write();
        let too_many = || {
            SqlError::new(SqlState::TOO_MANY_ROWS, "query returned more than one row")
                .with_hint("Make sure the query returns a single row, or use LIMIT 1.")
        };
        match rows.rows.len() {
            0 if into.is_strict => {
                return Err(self.with_parameters(
                    SqlError::new(SqlState::NO_DATA_FOUND, "query returned no rows"),
                    source,
                ));
            }
            2.. if into.is_strict || (writes && !is_dynamic) => {
                return Err(self.with_parameters(too_many(), source));
            }
            2.. if !is_dynamic => self.extra_check("too_many_rows", too_many)?,
            _ => {}
        }
        // EXECUTE runs its statement to the end, and counts all rows.
        if !is_dynamic {
            self.row_count = self.row_count.min(1);
        }
        let Rows { fields, mut rows, .. } = rows;
        let first = if rows.is_empty() { vec![Datum::Null; fields.len()] } else { rows.swap_remove(0) };
        self.put_row(&into.targets, RowValue { fields, values: first }).await
    }
}

fn name_of(action: &Action) -> &'static str {
    match action {
        Action::Block(_) => "statement block",
        Action::Assign(..) => "assignment",
        Action::If(..) => "IF",
        Action::Case { .. } => "CASE",
        Action::Loop { over, .. } => match over {
            Over::Forever => "LOOP",
            Over::While(_) => "WHILE",
            Over::Numbers { .. } => "FOR with integer loop variable",
            Over::Rows { source: Source::Text(_), .. } => "FOR over SELECT rows",
            Over::Rows { .. } => "FOR over EXECUTE statement",
            Over::Cursor { .. } => "FOR over cursor",
            Over::Elements { .. } => "FOREACH over array",
        },
        Action::Leave { goes_on: true, .. } => "CONTINUE",
        Action::Leave { .. } => "EXIT",
        Action::Return(_) => "RETURN",
        Action::ReturnNext(_) => "RETURN NEXT",
        Action::ReturnQuery(_) => "RETURN QUERY",
        Action::Raise(_) => "RAISE",
        Action::Assert(..) => "ASSERT",
        Action::Sql { is_perform: true, .. } => "PERFORM",
        Action::Sql { source: Source::Computed { .. }, .. } => "EXECUTE",
        Action::Sql { .. } => "SQL statement",
        Action::Diagnostics { .. } => "GET DIAGNOSTICS",
        Action::Open { .. } => "OPEN",
        Action::Fetch { .. } => "FETCH",
        Action::Close(_) => "CLOSE",
        Action::Null => "NULL",
        Action::End { commits: true, .. } => "COMMIT",
        Action::End { .. } => "ROLLBACK",
    }
}
