//! A plan without its constants, as the statistics of statements keep it.

use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;
use std::panic::{AssertUnwindSafe, catch_unwind};

use meridian_catalog::CatalogSnapshot;

use super::node::Node;
use super::{Explainer, Facts, Form};
use crate::accesses::Accesses;
use crate::physical::Operator;
use crate::planned::{PlannedStatement, StatementPlan};

/// Bytes of an outline's text.
const TEXT_BYTES_MAX: usize = 4096;
const OPERATORS_MAX: usize = 200;
/// Nodes of all expressions together.
const TERMS_MAX: usize = 2000;
/// Stack for the recursion over so many operators and terms, without optimisation.
const STACK: usize = 16 << 20;

/// Stands for the parts beyond a limit.
pub(super) const CUT: &str = "...";

/// The lines of `EXPLAIN (COSTS OFF)`, with `_` for every constant and parameter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outline {
    /// The operators with their tables and indexes. Two plans count as the same if these are equal.
    pub operators: String,
    /// At most 4 kB.
    pub text: String,
}

/// The operators and terms that an outline may still show. Any statement gets one, so its cost is bounded.
pub(super) struct Allowance {
    pub(super) operators: Cell<usize>,
    pub(super) terms: Cell<usize>,
}

/// Uses up one unit of an allowance. Returns `false` if none is left.
pub(super) fn take(left: &Cell<usize>) -> bool {
    left.replace(left.get().saturating_sub(1)) > 0
}

impl Outline {
    /// A hash that changes with the operators, tables and indexes of a plan, and is far cheaper than its outline. It
    /// is valid within one process. `None` for a statement that is neither a query nor a write.
    pub fn fingerprint(planned: &PlannedStatement) -> Option<u64> {
        let mut hash = DefaultHasher::new();
        discriminant(&planned.plan).hash(&mut hash);
        match &planned.plan {
            StatementPlan::Ddl(_) | StatementPlan::Session(_) | StatementPlan::Explain(_) => return None,
            StatementPlan::Query(_) => {}
            _ => return Some(hash.finish()),
        }
        let accesses = Accesses::of(planned);
        for plan in &accesses.operators {
            discriminant(&plan.op).hash(&mut hash);
            match &plan.op {
                Operator::Scan(scan) => {
                    (discriminant(&scan.spans), scan.reverse, scan.ordered).hash(&mut hash)
                }
                Operator::Aggregate(aggregate) => aggregate.input_sorted.hash(&mut hash),
                Operator::Sort { presorted, .. } => (*presorted > 0).hash(&mut hash),
                _ => {}
            }
        }
        for read in &accesses.reads {
            (read.table.id.0, read.index.0).hash(&mut hash);
        }
        Some(hash.finish())
    }

    /// The outline of a plan that was made on this snapshot. `None` after a panic, which must not fail the statement.
    pub fn of(planned: &PlannedStatement, snapshot: &CatalogSnapshot) -> Option<Outline> {
        let build = AssertUnwindSafe(|| Outline::build(planned, snapshot));
        stacker::maybe_grow(STACK, STACK, || catch_unwind(build).ok())
    }

    fn build(planned: &PlannedStatement, snapshot: &CatalogSnapshot) -> Outline {
        let outline = Some(Allowance { operators: OPERATORS_MAX.into(), terms: TERMS_MAX.into() });
        let form = Form { native: true, ..Form::default() };
        let mut explainer = Explainer { outline, ..Explainer::new(form, snapshot, None) };
        explainer.statement(planned);
        let mut operators = String::new();
        explainer.roots.iter().for_each(|root| write_titles(root, &mut operators));
        let mut text = explainer.lines(&Facts::default()).join("\n");
        if text.len() > TEXT_BYTES_MAX {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX - CUT.len()));
            text.push_str(CUT);
        }
        text.shrink_to_fit();
        Outline { operators, text }
    }
}

fn write_titles(node: &Node, out: &mut String) {
    out.push_str(&node.title);
    out.push('(');
    node.inputs.iter().for_each(|input| write_titles(input, out));
    out.push(')');
}
