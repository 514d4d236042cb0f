//! Loops.

use std::sync::Arc;

use meridian_datum::{ArrayValue, DataType, Datum, Dimension, Result, SqlError, SqlState};
use meridian_plan::VariableType;
use meridian_plan::routine::syntax::{Over, Sql, Step, Target};

use super::Wanted;
use super::assign::Assigned;
use super::feed::Feed;
use super::sql::apart;
use super::steps::{Flow, Run};
use super::variables::{Fields, Place, RowValue, Slot};
use crate::current_of::LoopCursor;

/// What becomes of a loop after a round.
enum After {
    Again,
    Left,
    Flow(Flow),
}

impl<'h, 'b> Run<'h, 'b> {
    /// One round.
    async fn round(&mut self, label: Option<&str>, steps: &'b [Step]) -> Result<After> {
        let is_own = |to: &Option<String>| to.as_deref().is_none_or(|to| Some(to) == label);
        // A round without statements takes its turn, too.
        if steps.is_empty() && self.count_step() {
            self.host.statement().checkpoint().await?;
        }
        Ok(match self.steps(steps).await? {
            Flow::Next => After::Again,
            Flow::Continue(to) if is_own(&to) => After::Again,
            Flow::Exit(to) if is_own(&to) => After::Left,
            flow => After::Flow(flow),
        })
    }

    pub(super) async fn run_loop(
        &mut self,
        label: Option<&'b str>,
        over: &'b Over,
        steps: &'b [Step],
    ) -> Result<Flow> {
        match over {
            Over::Forever => loop {
                match self.round(label, steps).await? {
                    After::Again => {}
                    After::Left => return Ok(Flow::Next),
                    After::Flow(flow) => return Ok(flow),
                }
            },
            Over::While(condition) => {
                while self.holds(condition).await? {
                    match self.round(label, steps).await? {
                        After::Again => {}
                        After::Left => break,
                        After::Flow(flow) => return Ok(flow),
                    }
                }
                Ok(Flow::Next)
            }
            Over::Numbers { variable, first, last, by, is_reverse } => {
                let bounds = (first, last, by.as_ref(), *is_reverse);
                self.numbers(label, variable, bounds, steps).await
            }
            Over::Rows { targets, source } => {
                let mut rows = self.source(source, Wanted::AsAsked).await?;
                rows.check_opened()?;
                let writes = usize::from(rows.are_of_write());
                let feed = Feed::new(&mut rows, self.rest.take(), self.host.is_atomic());
                self.writing_loops += writes;
                let done = self.rows(label, targets, (rows.fields, feed), None, steps).await;
                self.writing_loops -= writes;
                done
            }
            Over::Cursor { variable, cursor, arguments } => {
                let mut rows = Box::pin(self.bound_rows(cursor, arguments, Wanted::AsAsked)).await?;
                let feed = Feed::new(&mut rows, self.rest.take(), false);
                let (rows, _) = apart(rows);
                self.frame.enter(label.unwrap_or(""));
                let cursor = Box::pin(self.open_for_loop(cursor, rows.scan)).await?;
                self.frame.declare(Slot::new(variable, VariableType::Record));
                let target = [Target { path: vec![variable.clone()], subscripts: Vec::new() }];
                let done = self.rows(label, &target, (rows.fields, feed), Some(&cursor), steps).await;
                self.loop_cursors.pop();
                self.frame.leave();
                done
            }
            Over::Elements { targets, slice, array } => {
                self.elements(label, targets, (array, *slice as usize), steps).await
            }
        }
    }

    /// FOREACH over the elements of an array, or over its slices of so many dimensions.
    async fn elements(
        &mut self,
        label: Option<&str>,
        targets: &[Target],
        (array, slice): (&Sql, usize),
        steps: &'b [Step],
    ) -> Result<Flow> {
        let (value, ty) = self.value(array).await?;
        let Some(element) = ty.element() else {
            let message = format!("FOREACH expression must yield an array, not type {ty}");
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        };
        let Some(array) = value.expect_array() else {
            let message = "FOREACH expression must not be null";
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        };
        let values = slices(array, slice)?;
        let first = self.frame.place(&targets[0])?;
        let takes_arrays =
            targets.len() == 1 && self.frame.type_at(first).is_some_and(|ty| ty.base().is_array());
        if takes_arrays != (slice > 0) {
            let message = match takes_arrays {
                true => "FOREACH loop variable must not be of an array type",
                false => "FOREACH ... SLICE loop variable must be of an array type",
            };
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        }
        let ty = if slice == 0 { element } else { DataType::array(element) };
        let takes_fields = targets.len() > 1 || self.frame.is_row(first);
        // Anonymous rows of one array may differ in their fields.
        let shared = (takes_fields && ty.is_composite())
            .then(|| Fields::of_type(&ty))
            .filter(|all| all.row_type().is_some());
        let (runs, mut end) = (!values.is_empty(), Flow::Next);
        for value in values {
            match (value, targets) {
                (Datum::Record(row), _) if takes_fields => {
                    let fields = shared.clone().unwrap_or_else(|| Fields::of_value(&row, &ty));
                    self.put_row(targets, RowValue { fields, values: row.to_vec() }).await?;
                }
                (value, [target]) => self.give(target, Assigned::Value(value, ty.clone())).await?,
                (Datum::Null, _) => {
                    let values = vec![Datum::Null; targets.len()];
                    self.put_row(targets, RowValue { fields: Fields::default(), values }).await?;
                }
                _ => {
                    let message = "cannot assign non-composite value to a row variable";
                    return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
                }
            }
            match self.round(label, steps).await? {
                After::Again => {}
                After::Left => break,
                After::Flow(flow) => {
                    end = flow;
                    break;
                }
            }
        }
        self.set_found(runs)?;
        Ok(end)
    }

    async fn numbers(
        &mut self,
        label: Option<&'b str>,
        variable: &'b str,
        (first, last, by, is_reverse): (&Sql, &Sql, Option<&Sql>, bool),
        steps: &'b [Step],
    ) -> Result<Flow> {
        let null = |what: &str| {
            let message = format!("{what} of FOR loop cannot be null");
            SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message)
        };
        let first = self.integer(first).await?.ok_or_else(|| null("lower bound"))?;
        let last = self.integer(last).await?.ok_or_else(|| null("upper bound"))?;
        let by = match by {
            Some(by) => self.integer(by).await?.ok_or_else(|| null("BY value"))?,
            None => 1,
        };
        if by <= 0 {
            let message = "BY value of FOR loop must be greater than zero";
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        let step = if is_reverse { -by } else { by };
        self.frame.enter(label.unwrap_or(""));
        self.frame.declare(Slot::value(variable, DataType::Int4, Datum::Int(first)));
        let slot = self.frame.find(variable).expect("just declared");
        let (mut at, mut runs, mut end) = (first, false, Flow::Next);
        while if is_reverse { at >= last } else { at <= last } {
            runs = true;
            self.frame.set_integer(Place { slot, field: None }, at)?;
            let after = match self.leading_assignments(steps) {
                Ok([]) if !steps.is_empty() => {
                    at += step;
                    continue;
                }
                Ok(rest) => self.round(label, rest).await,
                Err(e) => Err(e),
            };
            match after {
                Ok(After::Again) => {}
                Ok(After::Left) => break,
                Ok(After::Flow(flow)) => {
                    end = flow;
                    break;
                }
                Err(e) => {
                    self.frame.leave();
                    return Err(e);
                }
            }
            at += step;
        }
        self.frame.leave();
        self.set_found(runs)?;
        Ok(end)
    }

    async fn rows(
        &mut self,
        label: Option<&'b str>,
        targets: &[Target],
        (fields, feed): (Fields, Feed),
        cursor: Option<&LoopCursor>,
        steps: &'b [Step],
    ) -> Result<Flow> {
        self.feeds.push(feed);
        let done = self.fed_rounds(label, targets, &fields, cursor, steps).await;
        self.feeds.pop();
        done
    }

    /// Runs a round for each row of the innermost feed.
    async fn fed_rounds(
        &mut self,
        label: Option<&str>,
        targets: &[Target],
        fields: &Fields,
        cursor: Option<&LoopCursor>,
        steps: &'b [Step],
    ) -> Result<Flow> {
        let (feed, mut runs, mut end) = (self.feeds.len() - 1, false, Flow::Next);
        let fields = self.as_row_of_target(fields, targets)?;
        loop {
            if let Some(count) = self.feeds[feed].due() {
                Box::pin(self.complete_rows(feed, count)).await?;
            }
            let Some(mut values) = self.feeds[feed].next().await? else { break };
            if let Some(cursor) = cursor {
                let (key, scan) = (values.split_off(fields.len()), cursor.place.lock().scan.clone());
                if scan.is_some_and(|scan| scan.skips(self.host.statement(), &key)) {
                    continue;
                }
                cursor.place.lock().key = Some(key);
            }
            runs = true;
            self.put_row(targets, RowValue { fields: fields.clone(), values }).await?;
            match self.round(label, steps).await? {
                After::Again => {}
                After::Left => break,
                After::Flow(flow) => {
                    end = flow;
                    break;
                }
            }
        }
        if !runs && cursor.is_none() {
            // As after SELECT INTO, the targets do not keep an earlier row.
            let values = vec![Datum::Null; fields.len()];
            Box::pin(self.put_row(targets, RowValue { fields: fields.clone(), values })).await?;
        }
        self.set_found(runs)?;
        Ok(end)
    }
}

/// The elements of an array, or its parts of so many dimensions.
fn slices(array: &ArrayValue, dimensions: usize) -> Result<Vec<Datum>> {
    if dimensions == 0 {
        return Ok(array.elements().to_vec());
    }
    let all = array.dimensions();
    if dimensions > all.len() {
        let message = format!("slice dimension ({dimensions}) is out of the valid range 0..{}", all.len());
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    }
    let own: Vec<Dimension> = all[all.len() - dimensions..].to_vec();
    let len: usize = own.iter().map(|d| d.len as usize).product();
    let part = |elements: &[Datum]| {
        let ty = array.element_type().clone();
        Datum::Array(Arc::new(ArrayValue::with_dimensions(ty, own.clone(), elements.to_vec())))
    };
    Ok(array.elements().chunks(len.max(1)).map(part).collect())
}
