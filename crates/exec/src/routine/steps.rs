//! What the statements of a body do.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{Authority, Mode, Parameter, Returns};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_plan::VariableType;
use meridian_plan::planned::CommandTag;
use meridian_plan::routine::cursor_row;
use meridian_plan::routine::syntax::{Action, Block, Declared, Into, Kept, Level, Source, Sql, Step, Target};
use meridian_plan::routine::{Conflict, Routine, condition_matches};

use super::assign::Assigned;
use super::sql::{Path, Rows};
use super::variables::{Frame, Place, RowValue, Slot};
use super::{Host, is_void, shown};
use crate::memory::Reservation;

/// A routine that is running.
pub struct Run<'h, 'b> {
    pub(super) host: &'h mut dyn Host,
    routine: Option<Arc<Routine>>,
    arguments: Vec<Datum>,
    pub(super) frame: Frame<'b>,
    pub(super) path: Option<Arc<Path>>,
    pub(super) authority: Option<(Arc<Path>, u64, Authority)>,
    /// What RETURN NEXT and RETURN QUERY have gathered.
    rows: Vec<Vec<Datum>>,
    pub(super) memory: Reservation,
    /// The memory of the variables, and the thread's count of allocated bytes when they were measured.
    variables: (Reservation, isize),
    pub(super) row_count: u64,
    /// What the handlers around this place have caught, the innermost last.
    pub(super) caught: Vec<SqlError>,
    /// Steps since others had their turn.
    steps: u32,
    /// The next query is a cursor's.
    pub(super) keeps_keys: bool,
    /// See [`Block::prints_parameters`].
    pub(super) prints_parameters: Option<bool>,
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
    pub(super) fn new(host: &'h mut dyn Host, routine: Option<&Arc<Routine>>, arguments: Vec<Datum>) -> Self {
        let memory = host.statement().memory.reservation();
        let variables = (host.statement().memory.reservation(), meridian_budget::thread_bytes());
        Run {
            host,
            routine: routine.cloned(),
            arguments,
            frame: Frame::new(routine.and_then(|routine| routine.collation)),
            path: None,
            authority: None,
            rows: Vec::new(),
            memory,
            variables,
            row_count: 0,
            caught: Vec::new(),
            steps: 0,
            keeps_keys: false,
            prints_parameters: None,
        }
    }

    /// Declares the parameters, under the function's name.
    fn parameters(&mut self) {
        let Some(routine) = self.routine.clone() else { return self.frame.enter("") };
        self.frame.enter(&routine.desc.head.name);
        if routine.desc.returns == Returns::EventTrigger
            && let Some(firing) = self.host.statement().deferred.firing()
        {
            self.frame.declare(Slot::value("tg_event", DataType::Text, firing.event.name().into()));
            self.frame.declare(Slot::value("tg_tag", DataType::Text, firing.tag.into()));
        }
        let mut values = std::mem::take(&mut self.arguments).into_iter();
        let mut rows = Vec::new();
        for p in routine.desc.inputs() {
            let value = values.next().unwrap_or_default();
            if p.ty.is_composite() && !p.ty.is_array() {
                rows.push((p.name.clone(), p.ty.clone(), value.clone()));
            }
            self.frame.declare(Slot::value(&p.name, p.ty.clone(), value));
        }
        // Their fields can be named, too.
        for (name, ty, value) in rows {
            let fields: Arc<[_]> =
                ty.fields().iter().map(|f| (Arc::from(f.name.as_str()), f.ty.clone())).collect();
            let values = match value {
                Datum::Record(values) => values.to_vec(),
                _ => vec![Datum::Null; fields.len()],
            };
            self.frame.declare(Slot::new(&name, VariableType::Row(fields.clone())));
            let slot = self.frame.find(&name).expect("just declared");
            self.frame.set_row(slot, RowValue { fields, values });
        }
        for p in routine.desc.parameters.iter().filter(|p| matches!(p.mode, Mode::Out | Mode::Table)) {
            self.frame.declare(Slot::value(&p.name, p.ty.clone(), Datum::Null));
        }
    }

    /// Runs the statements of a function in SQL: the rows of the last one.
    pub(super) async fn sql_function(mut self) -> Result<Vec<Vec<Datum>>> {
        self.parameters();
        let routine = self.routine.clone().expect("SQL functions have descriptors");
        let of = |e: SqlError| e.with_context(|| format!("SQL function \"{}\"", routine.desc.head.name));
        let statements: Arc<Vec<Sql>> = routine.desc.memo.get_or_make(|| {
            let statements = meridian_plan::parse(&routine.desc.body).map_err(SqlError::without_position)?;
            let sql = |s: &meridian_plan::ParsedStatement| Sql {
                text: s.text.clone(),
                line: 0,
                kept: Kept::default(),
            };
            Ok::<_, SqlError>(Arc::new(statements.iter().map(sql).collect()))
        })?;
        let mut last = None;
        for sql in statements.iter() {
            last = Some(self.statement(sql).await.map_err(of)?);
        }
        if is_void(Some(&routine)) {
            return Ok(vec![vec![Datum::Null]]);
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
        let last = last.shaped_for(&routine);
        if routine.gives_rows() && routine.columns.is_empty() {
            // Nothing tells what a `record` consists of.
            return Ok(last.rows);
        }
        if last.fields.len() != wanted.len() {
            let detail = if last.fields.len() > wanted.len() {
                "Final statement returns too many columns."
            } else {
                "Final statement returns too few columns."
            };
            return Err(of(mismatch(detail.to_owned())));
        }
        let mut rows = last.rows;
        if !routine.desc.returns_set {
            rows.truncate(1);
        }
        let is_same = last.fields.iter().zip(&wanted).all(|((_, from), to)| from == to);
        if !is_same {
            for row in &mut rows {
                for ((value, (_, from)), to) in row.iter_mut().zip(last.fields.iter()).zip(&wanted) {
                    *value = self.convert(std::mem::take(value), from, to).await.map_err(of)?;
                }
            }
        }
        Ok(rows)
    }

    /// Runs a block as the body of a routine: its rows.
    pub(super) async fn function(mut self, block: &'b Block) -> Result<Vec<Vec<Datum>>> {
        self.heed_conflicts(block);
        self.parameters();
        self.frame.enter("");
        self.frame.declare(Slot::value("found", DataType::Bool, Datum::Bool(false)));
        let routine = self.routine.clone();
        let flow = self.block(block).await?;
        let Some(routine) = routine else { return Ok(Vec::new()) };
        if routine.desc.returns_set {
            return Ok(self.rows);
        }
        match flow {
            Flow::Return(row) => Ok(vec![row]),
            _ if is_void(Some(&routine)) => Ok(vec![vec![Datum::Null]]),
            _ if routine.has_outputs() => Ok(vec![self.outputs()]),
            _ => Err(SqlError::new(
                SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT,
                "control reached end of function without RETURN",
            )
            .with_context(|| format!("PL/pgSQL function {}", shown(&routine.desc)))),
        }
    }

    /// Settles what a name means that is both a variable and a column.
    pub(super) fn heed_conflicts(&mut self, body: &Block) {
        let set = || Conflict::named(&self.host.statement().session.setting("plpgsql.variable_conflict")?);
        self.frame.conflict = body.conflict.or_else(set).unwrap_or(Conflict::Error);
        self.prints_parameters = body.prints_parameters;
    }

    /// Warns or fails, where `plpgsql.extra_warnings` or `plpgsql.extra_errors` asks for a check.
    pub(super) fn extra_check(&mut self, check: &str, error: impl FnOnce() -> SqlError) -> Result<()> {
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

    /// The parameters that go out, as they are now.
    fn outputs(&self) -> Vec<Datum> {
        let Some(routine) = &self.routine else { return Vec::new() };
        let value = |(p, number): (&Parameter, usize)| {
            // They are the outermost variables of their names.
            let path = match p.name.is_empty() {
                true => vec![format!("${number}")],
                false => vec![routine.desc.head.name.clone(), p.name.clone()],
            };
            let target = Target { path, subscripts: Vec::new() };
            self.frame.place(&target).map_or(Datum::Null, |place| self.frame.value_at(place))
        };
        routine.desc.parameters.iter().zip(1..).filter(|(p, _)| p.mode.is_output()).map(value).collect()
    }

    pub(super) fn set_found(&mut self, found: bool) -> Result<()> {
        let target = Target { path: vec!["found".to_owned()], subscripts: Vec::new() };
        let place = self.frame.place(&target)?;
        self.frame.set(place, Datum::Bool(found))
    }

    /// Runs a block with its declarations and handlers.
    pub(super) fn block<'r>(&'r mut self, block: &'b Block) -> BoxFuture<'r, Result<Flow>> {
        Box::pin(async move {
            let depth = self.frame.depth();
            self.frame.enter(block.label.as_deref().unwrap_or(""));
            let done = match block.handlers.is_empty() {
                true => self.declared_steps(block).await,
                false => self.guarded(block).await,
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
        let Some(handler) = handler else {
            // A block around this one goes back to its own mark, which has to be the last one then.
            self.host.keep().await?;
            return Err(error);
        };
        self.host.statement().cancel.check()?;
        self.host.undo().await?;
        self.path = None;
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
                let ty = self.declared(ty, &d.kept)?;
                let first = match value {
                    Some(value) => Some(self.assigned(value).await?),
                    None => None,
                };
                if ty == VariableType::Cursor {
                    self.frame.declare(Slot::new(&cursor_row(&d.name), VariableType::Record));
                }
                let collations =
                    collation.iter().map(|name| self.collation(name).map(Some)).collect::<Result<_>>()?;
                self.frame.declare(Slot { collations, ..Slot::new(&d.name, ty) });
                if let Some(first) = first {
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
                self.frame.declare(Slot::new(&cursor_row(&d.name), VariableType::Record));
                let mut slot = Slot::new(&d.name, VariableType::Cursor);
                slot.cursor = Some(d);
                self.frame.declare(slot);
                Ok(())
            }
        }
    }

    /// Says in which statement of the routine an error came up.
    fn at(&self, error: SqlError, line: u32, what: &str) -> SqlError {
        error.with_context(|| self.context(line, what))
    }

    pub(super) fn context(&self, line: u32, what: &str) -> String {
        let of = match &self.routine {
            Some(routine) => format!("function {}", shown(&routine.desc)),
            None => "function inline_code_block".to_owned(),
        };
        format!("PL/pgSQL {of} line {line} at {what}")
    }

    /// Measuring walks through arrays, so it is repeated only when a megabyte was allocated or freed.
    fn account_variables(&mut self) -> Result<()> {
        let ((memory, measured_at), now) = (&mut self.variables, meridian_budget::thread_bytes());
        if now.abs_diff(*measured_at) < 1 << 20 {
            return Ok(());
        }
        *measured_at = now;
        memory.resize(self.frame.heap_size().saturating_sub(1 << 20))
    }

    pub(super) async fn steps(&mut self, steps: &'b [Step]) -> Result<Flow> {
        for step in steps {
            self.steps += 1;
            self.account_variables()?;
            if self.steps.is_multiple_of(1000) {
                self.host.statement().checkpoint().await?;
            }
            match self.step(step).await {
                Ok(Flow::Next) => {}
                Ok(flow) => return Ok(flow),
                Err(error) => {
                    let is_within = matches!(
                        step.action,
                        Action::Block(_) | Action::Loop { .. } | Action::If(..) | Action::Case { .. }
                    );
                    return Err(if is_within {
                        error
                    } else {
                        self.at(error, step.line, name_of(&step.action))
                    });
                }
            }
        }
        Ok(Flow::Next)
    }

    async fn step(&mut self, step: &'b Step) -> Result<Flow> {
        match &step.action {
            Action::Null => {}
            Action::Block(block) => return self.block(block).await,
            Action::Assign(target, value) => {
                let value = self.assigned(value).await?;
                self.give(target, value).await?;
            }
            Action::If(branches, otherwise) => {
                for (condition, steps) in branches {
                    if self.holds(condition).await.map_err(|e| self.at(e, step.line, "IF"))? {
                        return Box::pin(self.steps(steps)).await;
                    }
                }
                return Box::pin(self.steps(otherwise)).await;
            }
            Action::Case { variable, value, branches, otherwise } => {
                let (value, ty) = self.value(value).await?;
                self.frame.enter("");
                self.frame.declare(Slot::value(variable, ty, value));
                let mut chosen = None;
                for (condition, steps) in branches {
                    if self.holds(condition).await? {
                        chosen = Some(steps);
                        break;
                    }
                }
                self.frame.leave();
                let Some(steps) = chosen.or(otherwise.as_ref()) else {
                    return Err(SqlError::new(SqlState::CASE_NOT_FOUND, "case not found")
                        .with_hint("CASE statement is missing ELSE part."));
                };
                return Box::pin(self.steps(steps)).await;
            }
            Action::Loop { label, over, steps } => {
                return Box::pin(self.run_loop(label.as_deref(), over, steps)).await;
            }
            Action::Leave { goes_on, label, when } => {
                let leaves = match when {
                    Some(when) => self.holds(when).await?,
                    None => true,
                };
                if leaves {
                    let label = label.clone();
                    return Ok(if *goes_on { Flow::Continue(label) } else { Flow::Exit(label) });
                }
            }
            Action::Return(value) => return self.returned(value.as_ref()).await,
            Action::ReturnNext(value) => {
                let row = self.row_to_return(value.as_ref()).await?;
                self.memory.grow(row.iter().map(|d| d.heap_size() + size_of::<Datum>()).sum())?;
                self.rows.push(row);
            }
            Action::ReturnQuery(source) => {
                let rows = self.source(source).await?;
                self.row_count = rows.rows.len() as u64;
                self.set_found(!rows.rows.is_empty())?;
                self.return_rows(rows).await?;
            }
            Action::Raise(raise) => {
                self.raise(raise).await?;
                self.host.drain().await?;
            }
            Action::Assert(condition, message) => {
                let is_checked = self
                    .host
                    .statement()
                    .session
                    .setting("plpgsql.check_asserts")
                    .is_none_or(|value| !matches!(&*value, "off" | "false"));
                if is_checked && !self.holds(condition).await? {
                    let text = match message {
                        Some(message) => {
                            let (value, ty) = self.value(message).await?;
                            self.text_of(&value, &ty)
                        }
                        None => "assertion failed".to_owned(),
                    };
                    return Err(SqlError::new(SqlState::ASSERT_FAILURE, text));
                }
            }
            Action::Sql { source, is_perform, into } => self.sql(source, *is_perform, into.as_ref()).await?,
            Action::Diagnostics { is_stacked, items } => {
                self.diagnostics(*is_stacked, step.line, items).await?
            }
            Action::Open { cursor, what, scrolls } => self.open(cursor, what, *scrolls).await?,
            Action::Fetch { cursor, direction, count, into } => {
                self.fetch(cursor, *direction, count.as_ref(), into.as_ref()).await?
            }
            Action::Close(cursor) => self.close(cursor).await?,
            Action::End { commits, chain } => {
                self.host.end(*commits, *chain).await?;
                self.path = None;
            }
        }
        Ok(Flow::Next)
    }

    async fn sql(&mut self, source: &Source, is_perform: bool, into: Option<&Into>) -> Result<()> {
        let rows = self.source(source).await?;
        let is_dynamic = matches!(source, Source::Computed { .. });
        self.row_count = rows.affected.max(rows.rows.len() as u64);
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
            if !is_dynamic {
                self.set_found(self.row_count > 0)?;
            }
            return Ok(());
        };
        if !rows.has_rows {
            let message = "INTO used with a command that cannot return data";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        let writes = matches!(rows.query.1.tag, CommandTag::Insert | CommandTag::Update | CommandTag::Delete);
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
        if !is_dynamic {
            self.set_found(!rows.rows.is_empty())?;
        }
        self.row_count = self.row_count.min(1);
        let Rows { fields, mut rows, .. } = rows;
        let first = if rows.is_empty() { vec![Datum::Null; fields.len()] } else { rows.swap_remove(0) };
        self.put_row(&into.targets, RowValue { fields, values: first }).await
    }

    pub(super) fn function_name(&self) -> String {
        self.routine.as_ref().map_or_else(String::new, |r| r.desc.head.name.clone())
    }

    async fn returned(&mut self, value: Option<&Sql>) -> Result<Flow> {
        if self.routine.as_ref().is_some_and(|r| r.desc.returns == Returns::Trigger) {
            return self.row_of_trigger(value).await.map(Flow::Return);
        }
        let Some(routine) = self.routine.clone() else {
            return match value {
                None => Ok(Flow::Return(Vec::new())),
                Some(_) => Err(cannot_return("RETURN cannot have a parameter in function returning void")),
            };
        };
        if routine.desc.returns_set {
            return match value {
                None => Ok(Flow::Return(Vec::new())),
                Some(_) => Err(cannot_return("RETURN cannot have a parameter in function returning set")
                    .with_hint("Use RETURN NEXT or RETURN QUERY.")),
            };
        }
        if is_void(Some(&routine)) {
            return match value {
                None => Ok(Flow::Return(vec![Datum::Null])),
                Some(sql) if sql.text.eq_ignore_ascii_case("null") => Ok(Flow::Return(vec![Datum::Null])),
                Some(_) => Err(cannot_return("RETURN cannot have a parameter in function returning void")),
            };
        }
        self.row_to_return(value).await.map(Flow::Return)
    }

    /// The row that RETURN or RETURN NEXT gives.
    async fn row_to_return(&mut self, value: Option<&Sql>) -> Result<Vec<Datum>> {
        let routine = self.routine.clone().expect("only functions return rows");
        let Some(sql) = value else {
            if routine.has_outputs() {
                return Ok(self.outputs());
            }
            return Err(cannot_return("missing expression of RETURN"));
        };
        if routine.has_outputs() {
            return Err(cannot_return("RETURN cannot have a parameter in function with OUT parameters"));
        }
        let wanted = routine.output_types();
        let assigned = self.assigned(sql).await?;
        if !routine.gives_rows() {
            let (value, from) = assigned.value();
            return Ok(vec![self.convert(value, &from, &wanted[0]).await?]);
        }
        let (values, types): (Vec<Datum>, Vec<DataType>) = match assigned {
            Assigned::Row(row) => (row.values, row.fields.iter().map(|(_, ty)| ty.clone()).collect()),
            Assigned::Value(Datum::Record(values), ty) => {
                let known = if ty.is_composite() { ty.fields() } else { &[] };
                let types = values.iter().enumerate();
                let types = types.map(|(at, v)| {
                    known.get(at).map_or_else(|| meridian_datum::natural_type(v), |f| f.ty.clone())
                });
                (values.to_vec(), types.collect())
            }
            Assigned::Value(Datum::Null, _) => return Ok(vec![Datum::Null; wanted.len()]),
            Assigned::Value(..) => {
                let message = "cannot return non-composite value from function returning composite type";
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
            }
        };
        if routine.columns.is_empty() {
            return Ok(values);
        }
        if values.len() != wanted.len() {
            return Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                "returned record type does not match expected record type",
            )
            .with_detail(format!(
                "Number of returned columns ({}) does not match expected column count ({}).",
                values.len(),
                wanted.len()
            )));
        }
        let mut row = Vec::with_capacity(wanted.len());
        for ((value, from), to) in values.into_iter().zip(&types).zip(&wanted) {
            row.push(self.convert(value, from, to).await?);
        }
        Ok(row)
    }

    async fn return_rows(&mut self, rows: Rows) -> Result<()> {
        let Some(routine) = self.routine.clone().filter(|r| r.desc.returns_set) else {
            return Err(cannot_return("cannot use RETURN QUERY in a non-SETOF function"));
        };
        let wanted = routine.output_types();
        if rows.fields.len() != wanted.len() {
            let message = "structure of query does not match function result type";
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_detail(format!(
                "Number of returned columns ({}) does not match expected column count ({}).",
                rows.fields.len(),
                wanted.len()
            )));
        }
        for (at, ((name, from), to)) in rows.fields.iter().zip(&wanted).enumerate() {
            if !from.same_type(to) && *from != DataType::Unknown {
                let message = "structure of query does not match function result type";
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_detail(format!(
                    "Returned type {from} does not match expected type {to} in column {}{}.",
                    at + 1,
                    if name.is_empty() { String::new() } else { format!(" (position {})", at + 1) }
                )));
            }
        }
        self.memory.grow(rows.rows.iter().flatten().map(|d| d.heap_size() + size_of::<Datum>()).sum())?;
        self.rows.extend(rows.rows);
        Ok(())
    }
}

fn cannot_return(message: &'static str) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, message)
}

fn name_of(action: &Action) -> &'static str {
    match action {
        Action::Block(_) => "statement block",
        Action::Assign(..) => "assignment",
        Action::If(..) => "IF",
        Action::Case { .. } => "CASE",
        Action::Loop { .. } => "LOOP",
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
