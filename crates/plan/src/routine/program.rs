//! Bodies of immutable functions that run without a statement, for indexes and generated columns.
//!
//! They are computed wherever a row is written or checked, where nothing can be planned or awaited. So all expressions
//! of such a body are bound beforehand, over a row that has the arguments and then the variables.

use meridian_datum::SqlState;

use super::syntax::Condition;
use crate::expr::Expr;

/// A body that reads no table.
#[derive(Debug)]
pub struct Program {
    /// The width of its row.
    pub variables: usize,
    /// The program's steps.
    pub ops: Vec<Op>,
    /// The inputs of the steps, besides the arguments.
    pub reads: crate::ContextReads,
    /// The objects that the steps depend on, also through the programs that they call.
    pub uses: Vec<meridian_catalog::ObjectId>,
}

/// A program follows from its routine's descriptor, so it adds nothing to a comparison of routines.
impl PartialEq for Program {
    fn eq(&self, _: &Program) -> bool {
        true
    }
}

impl Eq for Program {}

/// A step of a program.
#[derive(Debug)]
pub enum Op {
    /// Assigns to a variable.
    Set(usize, Expr),
    /// Runs the first list whose condition holds.
    If(Vec<(Expr, Vec<Op>)>),
    /// Repeats a list until a block around it is left.
    Loop(Vec<Op>),
    /// A list with its number and its exception handlers.
    Block(usize, Vec<Op>, Vec<(Vec<Condition>, Vec<Op>)>),
    /// Leaves the block of this number.
    Leave(usize),
    /// Ends the function.
    Return(Expr),
    /// Fails with a message.
    Raise(SqlState, Expr),
}
