//! From SQL text to a physical plan.
//!
//! ```text
//!   text --parse--> syntax tree --bind--> logical plan --optimize--> logical plan --lower--> physical plan
//!                                (names, types)      (conditions, joins)          (indexes, algorithms, positions)
//! ```
//!
//! The crate is pure: it reads a [`CatalogSnapshot`] and nothing else, so that equal inputs give equal plans. It knows
//! nothing of shards, of time or of transactions; it tells the executor which index spans a statement reads and how it
//! locks them.
//!
//! A plan holds the table descriptors that it was made from. It is good for as long as the snapshot's version, for any
//! parameters; sessions keep it by text, parameter types, search path, user, database and time zone.
//!
//! Statements that touch one row by primary key have forms of their own ([`StatementPlan::PointSelect`] and its kin),
//! which need no operators.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod backup;
mod bind;
pub mod ddl;
mod explain;
pub mod expr;
mod foreign_keys;
mod logical;
mod lower;
pub mod modify;
pub mod needs;
mod optimize;
mod parse;
pub mod partition;
pub mod physical;
pub mod planned;
mod planner;
pub mod role;
pub mod routine;
mod same;
pub mod session;
mod steering;
pub mod subscription;
mod template;
mod walk;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{DataType, EvalContext};
use routine::Variables;

pub use bind::{
    SuccessorExprs, generated_columns, index_expressions, index_predicate, plan_successor, published_rows,
};
pub use bind::{VariableType, plan_type, trigger_rows};
pub use explain::{Form, OperatorStats, Outcome, PlanStats, explain_with_stats};
pub use expr::{DomainRules, Expr};
pub use logical::Unplanned;
pub use optimize::Probe;
pub use parse::{ParsedStatement, SQL_BYTES_MAX, masked, parse, without_passwords};
pub use physical::{Operator, Plan};
pub use planned::{CommandTag, OutputColumn, PlannedStatement, StatementPlan};
pub use planner::{PlannedValue, plan_check, plan_default, plan_statement, plan_value};
pub use same::{same_expr, same_value};
pub use steering::{EnabledMethods, PlanMethod, Steering};
pub use template::{Literal, Template};

/// What planning depends on besides the statement.
#[derive(Clone, Debug)]
pub struct PlanContext<'a> {
    /// The catalog.
    pub snapshot: &'a CatalogSnapshot,
    /// The current database's name.
    pub database: &'a str,
    /// The current role; `$user` in the search path.
    pub user: &'a str,
    /// The role that has logged in.
    pub session_user: &'a str,
    /// `row_security`: policies are applied, and not an error.
    pub row_security: bool,
    /// The schemas that unqualified names are looked for in, in order.
    pub search_path: &'a [String],
    /// Parameter types that the client declared; [`DataType::Unknown`] or absent ones are inferred.
    pub param_types: &'a [DataType],
    /// For folding constants and reading literals: the time zone, and the times for literals like `'today'`.
    pub eval: &'a EvalContext,
    /// The variables of the routine that the statement is a part of.
    pub variables: &'a Variables,
    /// New serial and identity columns have random values (`serial_values = random`) instead of a sequence's.
    pub random_serials: bool,
    /// `check_function_bodies`
    pub checks_bodies: bool,
    /// What steers the choice among plans.
    pub steering: Steering<'a>,
}

/// What most statements have.
pub static NO_VARIABLES: Variables = Variables(Vec::new(), routine::Conflict::Column);

impl<'a> PlanContext<'a> {
    /// For texts that mean the same in every session: what they name has an id, or is built in.
    pub(crate) fn fixed(snapshot: &'a CatalogSnapshot, eval: &'a EvalContext) -> Self {
        PlanContext {
            snapshot,
            database: "",
            user: "",
            session_user: "",
            row_security: true,
            search_path: &[],
            param_types: &[],
            eval,
            variables: &NO_VARIABLES,
            random_serials: false,
            checks_bodies: false,
            steering: Default::default(),
        }
    }
}

#[cfg(test)]
mod tests;
