//! The names of operators and expressions in the errors of the variant `checked`.

use crate::expr::Expr;
use crate::physical::Operator;

impl Operator {
    /// The name of its kind, for internal errors.
    pub fn name(&self) -> &'static str {
        match self {
            Operator::Scan(_) => "Scan",
            Operator::InvertedScan(_) => "InvertedScan",
            Operator::IndexJoin(_) => "IndexJoin",
            Operator::LookupJoin(_) => "LookupJoin",
            Operator::HashJoin(_) => "HashJoin",
            Operator::MergeJoin(_) => "MergeJoin",
            Operator::NestedLoopJoin(_) => "NestedLoopJoin",
            Operator::Apply(_) => "Apply",
            Operator::Filter { .. } => "Filter",
            Operator::Project { .. } => "Project",
            Operator::Aggregate(_) => "Aggregate",
            Operator::Distinct { .. } => "Distinct",
            Operator::DistinctOn { .. } => "DistinctOn",
            Operator::Sort { .. } => "Sort",
            Operator::TopN { .. } => "TopN",
            Operator::Limit { .. } => "Limit",
            Operator::Head { .. } => "Head",
            Operator::LockRows(_) => "LockRows",
            Operator::SetOp { .. } => "SetOp",
            Operator::Window(_) => "Window",
            Operator::Values { .. } => "Values",
            Operator::TableFunction(_) => "TableFunction",
            Operator::VirtualScan { .. } => "VirtualScan",
            Operator::CteScan { .. } => "CteScan",
            Operator::RecursiveUnion(_) => "RecursiveUnion",
            Operator::WorkScan { .. } => "WorkScan",
            Operator::Modify(_) => "Modify",
        }
    }
}

impl Expr {
    /// A description of its outermost part, for internal errors.
    pub fn form(&self) -> String {
        match self {
            Expr::Column { index, .. } => format!("input column {index}"),
            Expr::Outer { index, .. } => format!("outer value {index}"),
            Expr::Param { index, .. } => format!("parameter ${}", index + 1),
            Expr::Call { function, .. } => format!("a call of {}", function.def.name),
            Expr::Session { function, .. } => format!("a call of {function:?}"),
            Expr::Routine { routine, .. } => format!("a call of {}", routine.desc.head.name),
            Expr::Cast { from, .. } => format!("a cast from {from}"),
            Expr::Domain { input, .. } | Expr::Shared { input, .. } => input.form(),
            Expr::Const(..) => "a constant".into(),
            Expr::Case { .. } => "CASE".into(),
            Expr::Coalesce { .. } => "COALESCE".into(),
            Expr::NullIf { .. } => "NULLIF".into(),
            Expr::Extremum { .. } => "GREATEST or LEAST".into(),
            Expr::Array { .. } => "ARRAY".into(),
            Expr::Subscript { .. } => "a subscript".into(),
            Expr::Row(_) => "ROW".into(),
            Expr::Subquery(_) | Expr::Unplanned(_) => "a subquery".into(),
            Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::IsBool { .. }
            | Expr::IsDistinct { .. }
            | Expr::InSet { .. }
            | Expr::AnyAll { .. } => "a condition".into(),
        }
    }
}
