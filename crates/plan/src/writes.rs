//! Whether a physical plan writes or locks, and what.

use crate::physical::{ClusterFunction, Operator, Plan, SetFunction};

pub(crate) fn has_write(p: &Plan) -> bool {
    !all(p, &|op| !matches!(op, Operator::Modify(_)))
}

/// The table of a tree's first write.
pub(crate) fn target(p: &Plan) -> Option<meridian_catalog::TableId> {
    let found = std::cell::Cell::new(None);
    all(p, &|op| {
        if let Operator::Modify(modify) = op {
            found.set(Some(modify.table.id));
        }
        found.get().is_none()
    });
    found.get()
}

/// `true` if all tables that a tree writes or locks are temporary.
pub(crate) fn writes_only_temporary(p: &Plan) -> bool {
    all(p, &|op| match op {
        Operator::Scan(s) => !s.for_update || s.table.id.is_temporary(),
        Operator::InvertedScan(s) => !s.whole.for_update || s.whole.table.id.is_temporary(),
        Operator::IndexJoin(j) => !j.for_update || j.table.id.is_temporary(),
        Operator::LookupJoin(j) => !j.for_update || j.table.id.is_temporary(),
        Operator::TableFunction(f) => !changes(&f.function),
        Operator::LockRows(lock) => lock.tables.iter().all(|table| table.id.is_temporary()),
        Operator::Modify(modify) => modify.table.id.is_temporary(),
        _ => true,
    })
}

/// Whether a plan only reads, without locks.
pub(crate) fn is_read(p: &Plan) -> bool {
    all(p, &|op| match op {
        Operator::Scan(s) => !s.for_update,
        Operator::InvertedScan(s) => !s.whole.for_update,
        Operator::IndexJoin(j) => !j.for_update,
        Operator::LookupJoin(j) => !j.for_update,
        Operator::TableFunction(f) => !changes(&f.function),
        Operator::Modify(_) | Operator::LockRows(_) => false,
        _ => true,
    })
}

/// Whether an operator of the tree is a function that changes the cluster.
pub(crate) fn changes_cluster(p: &Plan) -> bool {
    !all(p, &|op| !matches!(op, Operator::TableFunction(f) if changes(&f.function)))
}

fn changes(function: &SetFunction) -> bool {
    function.any(&|f| matches!(f, SetFunction::Cluster(f) if *f != ClusterFunction::CheckTable))
}

/// Whether something holds of every operator of a tree, as far as it yields rows to the one above.
pub(crate) fn all(p: &Plan, holds: &dyn Fn(&Operator) -> bool) -> bool {
    let below = match &p.op {
        Operator::IndexJoin(j) => all(&j.input, holds),
        Operator::LookupJoin(j) => all(&j.input, holds),
        Operator::HashJoin(j) => all(&j.left, holds) && all(&j.right, holds),
        Operator::MergeJoin(j) => all(&j.left, holds) && all(&j.right, holds),
        Operator::NestedLoopJoin(j) => all(&j.left, holds) && all(&j.right, holds),
        Operator::Apply(a) => all(&a.left, holds) && all(&a.right, holds),
        Operator::Filter { input, .. }
        | Operator::Project { input, .. }
        | Operator::Distinct { input }
        | Operator::DistinctOn { input, .. }
        | Operator::Sort { input, .. }
        | Operator::TopN { input, .. }
        | Operator::Head { input, .. }
        | Operator::Limit { input, .. } => all(input, holds),
        Operator::Aggregate(a) => all(&a.input, holds),
        Operator::LockRows(lock) => all(&lock.input, holds),
        Operator::Window(w) => all(&w.input, holds),
        Operator::SetOp { left, right, .. } => all(left, holds) && all(right, holds),
        Operator::RecursiveUnion(u) => all(&u.base, holds) && all(&u.step, holds),
        Operator::Scan(_)
        | Operator::InvertedScan(_)
        | Operator::TableFunction(_)
        | Operator::Values { .. }
        | Operator::VirtualScan { .. }
        | Operator::CteScan { .. }
        | Operator::WorkScan { .. }
        | Operator::Modify(_) => true,
    };
    below && holds(&p.op)
}
