//! Runs the functions of indexes and generated columns.

use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_plan::routine::program::Op;
use meridian_plan::routine::{Routine, condition_matches};

use super::{Row, Scope};

enum Flow {
    Next,
    Leave(usize),
    Return(Datum),
}

impl Scope<'_> {
    /// Calls a function whose value was not fetched beforehand.
    pub(super) fn run_program(&self, routine: &Routine, mut row: Vec<Datum>) -> Result<Datum> {
        let Some(program) = &routine.program else {
            return Err(SqlError::unsupported("a call of a user's function in this place"));
        };
        if routine.desc.is_strict && row.iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }
        row.resize(program.variables, Datum::Null);
        match self.run_ops(&program.ops, &mut row)? {
            Flow::Return(value) => Ok(value),
            _ => Err(SqlError::new(
                SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT,
                "control reached end of function without RETURN",
            )),
        }
    }

    fn run_ops(&self, ops: &[Op], row: &mut [Datum]) -> Result<Flow> {
        meridian_datum::tick(64);
        for op in ops {
            match self.run_op(op, row)? {
                Flow::Next => {}
                flow => return Ok(flow),
            }
        }
        Ok(Flow::Next)
    }

    fn run_op(&self, op: &Op, row: &mut [Datum]) -> Result<Flow> {
        match op {
            Op::Set(variable, value) => row[*variable] = self.scalar(value, Row::Values(row))?,
            Op::If(branches) => {
                for (condition, ops) in branches {
                    if self.scalar(condition, Row::Values(row))?.expect_bool() == Some(true) {
                        return self.run_ops(ops, row);
                    }
                }
            }
            Op::Loop(ops) => loop {
                match self.run_ops(ops, row)? {
                    Flow::Next => {}
                    flow => return Ok(flow),
                }
            },
            Op::Block(number, ops, handlers) => {
                let flow = self.run_ops(ops, row).or_else(|error| {
                    let handler = handlers
                        .iter()
                        .find(|(caught, _)| caught.iter().any(|c| condition_matches(c, error.state)));
                    handler.map_or(Err(error), |(_, ops)| self.run_ops(ops, row))
                })?;
                if !matches!(flow, Flow::Leave(left) if left == *number) {
                    return Ok(flow);
                }
            }
            Op::Leave(number) => return Ok(Flow::Leave(*number)),
            Op::Return(value) => return self.scalar(value, Row::Values(row)).map(Flow::Return),
            Op::Raise(state, message) => {
                let message = self.scalar(message, Row::Values(row))?;
                return Err(SqlError::new(*state, message.expect_str().unwrap_or_default().to_owned()));
            }
        }
        Ok(Flow::Next)
    }
}
