//! EXPLAIN (docs/decisions/0145).
//!
//! ```text
//!   plan ──operators──> tree of nodes ──┬── text ───────────────> lines, in Meridian's names or in PostgreSQL's
//!                                       └── fields ── document ─> JSON, YAML or XML, in PostgreSQL's keys
//! ```

mod cost;
mod ddl;
mod document;
mod node;
mod operators;
mod options;
mod outline;
mod scans;
mod show;
mod stats;
mod summary;

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, readable};
use meridian_datum::EvalContext;

use crate::physical::Plan;
use crate::planned::{PlannedStatement, StatementPlan};
use document::Value;
use node::Node;
pub use options::{Form, Format, Serialize};
pub use outline::Outline;
pub use stats::{OperatorStats, PlanStats};
pub use summary::{Facts, Outcome, Planning, Serialized};

/// The lines of a statement's plan. The snapshot is the one that it was planned on.
pub fn explain(
    statement: &PlannedStatement,
    form: Form,
    snapshot: &CatalogSnapshot,
    facts: &Facts<'_>,
) -> Vec<String> {
    if let StatementPlan::Explain(inner) = &statement.plan {
        return inner.lines.clone();
    }
    let mut e = Explainer::new(form, snapshot, facts.run);
    e.statement(statement);
    // PostgreSQL leaves the table's name out where a statement has only one.
    if !form.has_native_names() && e.relations.get() <= 1 {
        e = Explainer { qualifies: false, ..Explainer::new(form, snapshot, facts.run) };
        e.statement(statement);
    }
    e.lines(facts)
}

/// The lines of EXPLAIN for a schema change that stops writers until its transaction ends, for these reasons.
pub fn explain_locking(
    ddl: &crate::ddl::Ddl,
    form: Form,
    snapshot: &CatalogSnapshot,
    reasons: &[String],
) -> Vec<String> {
    let mut e = Explainer { locks: true, ..Explainer::new(form, snapshot, None) };
    e.ddl(ddl);
    reasons.iter().for_each(|reason| e.remark(&format!("Locking: {reason}")));
    e.lines(&Facts::default())
}

/// Builds the tree of a statement.
struct Explainer<'a> {
    /// One for a query or a write, and one for each step of a schema change.
    roots: Vec<Node>,
    form: Form,
    eval: EvalContext,
    snapshot: &'a CatalogSnapshot,
    run: Option<(&'a PlanStats, &'a Outcome)>,
    /// The schema change stops writers until its transaction ends.
    locks: bool,
    /// Columns are shown with their table's name.
    qualifies: bool,
    /// The number of tables that the statement reads.
    relations: Cell<usize>,
    /// The subqueries in expressions, in the order of their numbers. `true` once one has its node.
    subplans: RefCell<Vec<(Arc<Plan>, bool)>>,
    /// `Some` for an [`Outline`], which hides constants and is bounded.
    outline: Option<outline::Allowance>,
}

impl<'a> Explainer<'a> {
    fn new(form: Form, snapshot: &'a CatalogSnapshot, run: Option<(&'a PlanStats, &'a Outcome)>) -> Self {
        Explainer {
            roots: Vec::new(),
            form,
            eval: EvalContext::default(),
            snapshot,
            run,
            locks: false,
            qualifies: true,
            relations: Cell::new(0),
            subplans: RefCell::default(),
            outline: None,
        }
    }

    fn statement(&mut self, statement: &PlannedStatement) {
        let root = match &statement.plan {
            StatementPlan::Query(p) => Some(self.plan(p)),
            StatementPlan::PointSelect(p) => Some(self.point_select(p)),
            StatementPlan::PointUpdate(p) => {
                Some(self.point_write("Update", &p.table, &p.key, p.filter.as_ref()))
            }
            StatementPlan::PointDelete(p) => {
                Some(self.point_write("Delete", &p.table, &p.key, p.filter.as_ref()))
            }
            StatementPlan::PointInsert(m) => Some(self.point_insert(m)),
            StatementPlan::Ddl(d) => {
                self.ddl(d);
                None
            }
            StatementPlan::Session(_) | StatementPlan::Explain(_) => {
                Some(Node::of_points("Utility Statement", "Result", 0.0))
            }
        };
        self.roots.extend(root);
        for (i, cte) in statement.ctes.iter().enumerate() {
            let node = self.plan(cte).named("InitPlan", format!("CTE {i}"));
            if let Some(root) = self.roots.last_mut() {
                root.inputs.push(node);
            }
        }
        if let (Some(root), Some((stats, _)), true) = (self.roots.first_mut(), self.run, self.form.wal) {
            root.note_log(stats.log_writes());
        }
    }

    /// The answer: lines of text, or one document. Expressions of indexes name types and functions by marks until here.
    fn lines(mut self, facts: &Facts<'_>) -> Vec<String> {
        let form = self.form;
        if form.format == Format::Text {
            let mut lines = Vec::new();
            self.roots.iter().for_each(|root| root.write_text(form, None, &mut lines));
            lines.extend(summary::properties(form, facts).into_iter().filter_map(|property| property.line));
            return lines.iter().flat_map(|line| split(&readable(line, self.snapshot), form)).collect();
        }
        // A document has one plan, so the later steps of a schema change go below the first.
        let later = self.roots.split_off(self.roots.len().min(1));
        let mut root = self.roots.pop().unwrap_or_else(|| Node::new("Nothing to do", "Result"));
        root.inputs.extend(later);
        let mut fields = vec![("Plan".to_owned(), Value::Group(root.fields(form, None)))];
        fields.extend(summary::properties(form, facts).into_iter().flat_map(|property| property.fields));
        let mut document = Value::Group(fields);
        document.map_texts(&|text| readable(text, self.snapshot));
        vec![document::write(document, form.format)]
    }
}

/// The rows of the answer for one line. As in PostgreSQL, a line break in a constant begins a new row.
fn split(line: &str, form: Form) -> Vec<String> {
    if form.has_native_names() {
        vec![line.to_owned()]
    } else {
        line.split('\n').map(str::to_owned).collect()
    }
}
