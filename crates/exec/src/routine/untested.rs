//! Reads the rows of a routine's cursor or loop whose conditions are [postponed](Postponed).
//!
//! A routine holds its rows in memory, and the conditions may reject nearly all of them. So only a limited amount waits. If
//! the query gives more, all its rows are tested at once, in their order, and only those that pass are held.

use meridian_datum::{Batch, Datum, Result};

use super::Outcome;
use super::cursors::bytes_of;
use super::postponed::Postponed;
use super::within::ROW_BYTES;
use crate::memory::Reservation;
use crate::run::Execution;
use crate::{Statement, Tape};

/// The most that waits for its conditions, together with the rows of the open cursors. It is no tunable, because it
/// decides which calls are made.
const UNTESTED_BYTES_MAX: usize = 16 << 20;

/// The limit of the statement's memory is at least so many times the size of the rows that wait.
const MEMORY_PARTS: usize = 8;

/// Puts the rows of a query into `outcome`.
pub(super) async fn read(
    stmt: &Statement,
    execution: &mut Execution,
    postponed: &Postponed,
    outcome: &mut Outcome,
) -> Result<()> {
    let most = UNTESTED_BYTES_MAX.min(stmt.memory.limits().0 / MEMORY_PARTS);
    let others = stmt.deferred.cursors(|cursors| cursors.bytes());
    let mut bytes = others;
    while let Some(batch) = execution.next().await? {
        let known = outcome.rows.len();
        outcome.rows.extend(rows_of(&batch));
        bytes += bytes_of(&outcome.rows[known..]);
        if bytes > most || postponed.overruns_limit(bytes - others) {
            outcome.is_tested = true;
            outcome.rows = test_all(stmt, execution, postponed, std::mem::take(&mut outcome.rows)).await?;
            break;
        }
    }
    outcome.affected = outcome.rows.len() as u64;
    Ok(())
}

fn rows_of(batch: &Batch) -> Vec<Vec<Datum>> {
    (0..batch.len()).map(|at| batch.row(at)).collect()
}

/// The rows that pass the conditions, of the `first` ones and those that the query has yet to give.
async fn test_all(
    stmt: &Statement,
    execution: &mut Execution,
    postponed: &Postponed,
    first: Vec<Vec<Datum>>,
) -> Result<Vec<Vec<Datum>>> {
    let (step, _) = postponed.in_two_steps();
    let mut passed = Passed { step, rows: Vec::new(), memory: stmt.memory.reservation() };
    if stmt.planned.is_read_only || stmt.writes_while_reading() {
        execution.leave_place();
        passed.test(stmt, first).await?;
        while !passed.step.has_ended()
            && let Some(batch) = execution.next().await?
        {
            execution.leave_place();
            passed.test(stmt, rows_of(&batch)).await?;
        }
        return Ok(passed.rows);
    }
    // The query must not see what the calls write.
    let (mut tape, mut done) = (Tape::new(stmt), 0);
    while let Some(batch) = execution.next().await? {
        tape.push(stmt, batch).await?;
    }
    passed.test(stmt, first).await?;
    while done < tape.count() && !passed.step.has_ended() {
        let rows = rows_of(tape.find(stmt, done).await?.0);
        done += rows.len() as u64;
        passed.test(stmt, rows).await?;
    }
    Ok(passed.rows)
}

/// The rows that have passed the conditions of `step`.
struct Passed {
    step: Postponed,
    rows: Vec<Vec<Datum>>,
    memory: Reservation,
}

impl Passed {
    async fn test(&mut self, stmt: &Statement, rows: Vec<Vec<Datum>>) -> Result<()> {
        for mut row in rows {
            if self.step.has_ended() {
                break;
            }
            stmt.checkpoint().await?;
            if self.step.complete(stmt, &mut row).await? {
                self.memory.grow(row.iter().map(Datum::heap_size).sum::<usize>() + ROW_BYTES)?;
                self.rows.push(row);
            }
        }
        Ok(())
    }
}
