//! The constructs that enclose the syntax being bound. Detects cycles and limits depth.

use meridian_catalog::{ObjectId, TableDesc, ViewDesc};
use meridian_datum::{Result, SqlError, SqlState};

use super::agg::Enclosing;

/// Functions that are nested more deeply are called instead of inlined.
const INLINE_DEPTH_MAX: usize = 8;

/// Each level of BETWEEN SYMMETRIC makes four copies of the level below it.
const SYMMETRIC_DEPTH_MAX: usize = 5;

/// All stacks have their outermost entry first.
#[derive(Debug, Default)]
pub(super) struct Nesting {
    /// The queries around the current subquery expression.
    pub(super) enclosing: Vec<Enclosing>,
    /// `true` inside the arguments of an aggregate of the current query.
    pub(super) in_aggregate: bool,
    /// `true` inside an expression of a table's definition, and in the bodies that it inlines.
    pub(super) in_definition: bool,
    symmetric_depth: usize,
    /// The views being expanded.
    views: Vec<ObjectId>,
    /// The conditions of policies that are being bound: the table, the policy's name, and `true` for WITH CHECK.
    policies: Vec<(ObjectId, String, bool)>,
    /// The functions being inlined.
    inlined: Vec<ObjectId>,
}

impl Nesting {
    /// The nesting inside the SQL of a view or policy, which cannot see the enclosing queries.
    pub(super) fn for_stored_sql(&self) -> Nesting {
        Nesting { views: self.views.clone(), policies: self.policies.clone(), ..Nesting::default() }
    }

    /// The nesting inside the body of an inlined function.
    pub(super) fn for_inlined(&self, function: ObjectId) -> Nesting {
        let inlined = [self.inlined.as_slice(), &[function]].concat();
        Nesting { inlined, in_definition: self.in_definition, ..Nesting::default() }
    }

    pub(super) fn can_inline(&self, function: ObjectId) -> bool {
        !self.inlined.contains(&function) && self.inlined.len() < INLINE_DEPTH_MAX
    }

    pub(super) fn is_inlining(&self) -> bool {
        !self.inlined.is_empty()
    }

    pub(super) fn subquery_depth(&self) -> usize {
        self.enclosing.len()
    }

    pub(super) fn view_depth(&self) -> usize {
        self.views.len()
    }

    /// Fails with 42P17 if the view is already being expanded.
    pub(super) fn enter_view(&mut self, view: &ViewDesc) -> Result<()> {
        push_once(&mut self.views, view.head.id, "rules", &view.head.name)
    }

    pub(super) fn leave_view(&mut self) {
        self.views.pop();
    }

    /// Fails with 42P17 if this condition is already being bound. Another one may read the same table.
    pub(super) fn enter_policy(&mut self, table: &TableDesc, name: &str, is_check: bool) -> Result<()> {
        push_once(&mut self.policies, (table.id.into(), name.to_owned(), is_check), "policy", &table.name)
    }

    pub(super) fn is_in_policy(&self) -> bool {
        !self.policies.is_empty()
    }

    pub(super) fn leave_policy(&mut self) {
        self.policies.pop();
    }

    pub(super) fn enter_symmetric(&mut self) -> Result<()> {
        if self.symmetric_depth == SYMMETRIC_DEPTH_MAX {
            let message = "BETWEEN SYMMETRIC is nested too deeply";
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, message));
        }
        self.symmetric_depth += 1;
        Ok(())
    }

    pub(super) fn leave_symmetric(&mut self) {
        self.symmetric_depth -= 1;
    }
}

fn push_once<T: PartialEq>(stack: &mut Vec<T>, id: T, kind: &str, relation: &str) -> Result<()> {
    if stack.contains(&id) {
        let message = format!("infinite recursion detected in {kind} for relation \"{relation}\"");
        return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
    }
    stack.push(id);
    Ok(())
}
