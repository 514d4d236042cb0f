//! Plans for partitioned DML, which runs one UPDATE or DELETE many times, each time on a window of primary keys.
//!
//! The executor applies the window to scans. So such a plan reads its target only by scans of the primary index.

use std::cell::RefCell;

use meridian_catalog::{IndexId, TableId};
use meridian_datum::{Result, SqlError};
use meridian_kv_api::Locking;
use sqlparser::ast::Statement;

use crate::modify::{Modify, ModifyAction};
use crate::parse::{Command, ParsedStatement, Syntax};
use crate::physical::{Operator, Plan, Scan, Spans};
use crate::planned::{PlannedStatement, StatementPlan};
use crate::writes::{all, has_write};

/// The rows that estimates assume for a batch.
pub(crate) const BATCH_ROWS: f64 = 1_000.0;

/// 0A000.
pub fn refused(what: impl std::fmt::Display) -> SqlError {
    SqlError::unsupported(format_args!("{what} in partitioned DML"))
        .with_hint("SET autocommit_dml_mode = 'transactional' runs the statement in one transaction.")
}

impl ParsedStatement {
    /// The statement as its batches plan it. For PREPARE, that is the statement which it prepares.
    ///
    /// # Errors
    /// 0A000 if it is no write, or reads the past.
    pub fn in_batches(&self) -> Result<ParsedStatement> {
        match &*self.syntax {
            Syntax::Command(Command::Prepare { statement, .. }) => {
                ParsedStatement { is_deep: self.is_deep, ..ParsedStatement::clone(statement) }.in_batches()
            }
            _ if self.has_past_queries() => Err(refused("AS OF SYSTEM TIME")),
            Syntax::Ast(Statement::Update(_) | Statement::Delete(_) | Statement::Query(_)) => {
                Ok(ParsedStatement { is_batched: true, ..self.clone() })
            }
            _ => Err(refused("this statement")),
        }
    }

    /// The DELETE of a row TTL. Its condition is bound like a CHECK, so that no later function, operator or cast of a
    /// user changes its meaning.
    #[must_use]
    pub fn as_expiry(&self) -> ParsedStatement {
        ParsedStatement { is_expiry: true, ..self.clone() }
    }

    /// The node's own query for expired rows that policies hide. Its result must reach no client.
    #[must_use]
    pub fn past_policies(&self) -> ParsedStatement {
        ParsedStatement { bypasses_policies: true, ..self.clone() }
    }
}

/// The write of an UPDATE or a DELETE, and the plan of its rows.
fn write_of(plan: &Plan) -> Option<(&Modify, &Plan)> {
    let Operator::Modify(write) = &plan.op else { return None };
    match &write.action {
        ModifyAction::Update { input, .. } | ModifyAction::Delete { input } => Some((write, input)),
        ModifyAction::Insert { .. } | ModifyAction::Merge { .. } => None,
    }
}

/// Refuses a plan that would read rows of the walked tables outside of a window.
pub(crate) fn check(plan: &Plan, ctes: &[Plan], walked: &[TableId]) -> Result<()> {
    if ctes.iter().any(has_write) {
        return Err(refused("a write in WITH"));
    }
    let heeds_window = |op: &Operator| match op {
        Operator::Scan(scan) if walked.contains(&scan.table.id) => {
            scan.index == IndexId::PRIMARY && scan.locking != Locking::PLAIN
        }
        Operator::InvertedScan(scan) => !walked.contains(&scan.whole.table.id),
        Operator::IndexJoin(join) => !walked.contains(&join.table.id),
        Operator::LookupJoin(join) => !walked.contains(&join.table.id),
        _ => true,
    };
    match write_of(plan) {
        Some((_, input)) if all(input, &heeds_window) => Ok(()),
        _ => Err(refused("this statement")),
    }
}

impl PlannedStatement {
    /// The table that an UPDATE or a DELETE names.
    pub fn changed_table(&self) -> Option<&meridian_catalog::TableRef> {
        match &self.plan {
            StatementPlan::PointUpdate(point) => Some(&point.table),
            StatementPlan::PointDelete(point) => Some(&point.table),
            StatementPlan::Query(plan) => write_of(plan).map(|(write, _)| &write.table),
            _ => None,
        }
    }

    /// The write of a statement [in batches](ParsedStatement::in_batches), and the scans that feed it. Their spans
    /// depend on no outer row.
    pub fn batched_write(&self) -> Option<(&Modify, Vec<Scan>)> {
        let StatementPlan::Query(plan) = &self.plan else { return None };
        let (write, input) = write_of(plan)?;
        let has_outer_rows = !all(input, &|op| !matches!(op, Operator::Apply(_)));
        let scans = RefCell::new(Vec::new());
        all(input, &|op| {
            if let Operator::Scan(scan) = op {
                let spans = if has_outer_rows { Spans::All } else { scan.spans.clone() };
                scans.borrow_mut().push(Scan { spans, ..Scan::clone(scan) });
            }
            true
        });
        Some((write, scans.into_inner()))
    }
}
