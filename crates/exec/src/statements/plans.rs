//! The plans that a statement has run with, and `meridian.statement_plans`.

use meridian_datum::{Datum, Result};
use prost::Message;

use super::{StatementRecord, count};
use crate::context::Statement;

/// The executions of a statement under one plan. Times are microseconds of the PostgreSQL epoch. The tags are frozen.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PlanRecord {
    /// A hash of the plan's operators, the same on all nodes.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The plan, with `_` for each constant.
    #[prost(string, tag = "2")]
    pub text: String,
    /// Above zero.
    #[prost(uint64, tag = "3")]
    pub executions: u64,
    /// Nanoseconds of all runs.
    #[prost(uint64, tag = "4")]
    pub nanos: u64,
    /// Nanoseconds of the longest run.
    #[prost(uint64, tag = "5")]
    pub max_nanos: u64,
    /// The start of the first execution.
    #[prost(int64, tag = "6")]
    pub first_used: i64,
    /// The start of the last execution.
    #[prost(int64, tag = "7")]
    pub last_used: i64,
    /// When it last ran right after another plan, on the same node; 0 if it never did.
    #[prost(int64, tag = "8")]
    pub switched: i64,
}

/// Adds the plans of another node.
pub(super) fn add(own: &mut Vec<PlanRecord>, others: Vec<PlanRecord>) {
    for other in others {
        let Some(plan) = own.iter_mut().find(|plan| plan.id == other.id) else {
            own.push(other);
            continue;
        };
        plan.executions = plan.executions.saturating_add(other.executions);
        plan.nanos = plan.nanos.saturating_add(other.nanos);
        plan.max_nanos = plan.max_nanos.max(other.max_nanos);
        plan.first_used = plan.first_used.min(other.first_used);
        plan.last_used = plan.last_used.max(other.last_used);
        plan.switched = plan.switched.max(other.switched);
    }
}

fn row(statement: &StatementRecord, plan: &PlanRecord, may_read: bool) -> Vec<Datum> {
    let hidden = || Datum::from("<insufficient privilege>");
    let mut row = if may_read {
        vec![statement.shown_id(), Datum::from(&*statement.statement), Datum::from(&*plan.text)]
    } else {
        vec![Datum::Null, hidden(), hidden()]
    };
    let source = statement.source.as_ref();
    let source =
        source.map(|s| [&s.database, &s.role, &s.application].map(|text| Datum::from(text.as_str())));
    row.extend(source.unwrap_or_default());
    row.extend([
        count(plan.executions),
        Datum::Float8(plan.nanos as f64 / 1e9),
        Datum::Float8(plan.max_nanos as f64 / 1e9),
        Datum::TimestampTz(plan.first_used),
        Datum::TimestampTz(plan.last_used),
        if plan.switched == 0 { Datum::Null } else { Datum::TimestampTz(plan.switched) },
    ]);
    row
}

/// The rows of `meridian.statement_plans`. As in `pg_stat_statements`, the texts of other roles need
/// `pg_read_all_stats`.
pub(crate) async fn plan_rows(stmt: &Statement) -> Result<Vec<Vec<Datum>>> {
    let statements = super::of_cluster(stmt).await?;
    let reader = stmt.authority();
    let reads_all = reader.is("pg_read_all_stats");
    let mut rows = Vec::new();
    for statement in statements {
        let may_read = reads_all || statement.source.as_ref().is_some_and(|source| reader.is(&source.role));
        rows.extend(statement.plans.iter().map(|plan| row(&statement, plan, may_read)));
    }
    Ok(rows)
}
