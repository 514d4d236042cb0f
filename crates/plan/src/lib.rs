//! From SQL text to a physical plan.
//!
//! ```text
//!   text --parse--> syntax tree --bind--> logical plan --optimize--> logical plan --lower--> physical plan
//!                                (names, types)      (conditions, joins)          (indexes, algorithms, positions)
//! ```
//!
//! Planning does no I/O: it reads only its [`PlanContext`], so equal inputs give equal plans. It knows nothing about
//! shards or transactions. A plan tells the executor which index spans to read and how to lock them.
//!
//! A plan holds the table descriptors that it was made from. It is valid for any parameter values until an object that
//! it uses changes, so sessions can cache it.
//!
//! A statement that touches one row by primary key gets a special plan without an operator tree, such as
//! [`StatementPlan::PointSelect`].
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod accesses;
pub mod backup;
pub mod batched;
mod bind;
mod bounds;
mod collated;
mod context_reads;
pub mod cursor;
pub mod ddl;
mod explain;
pub mod expr;
mod failing_constants;
mod fixed;
mod foreign_keys;
mod logical;
mod lookup;
mod lower;
pub mod modify;
pub mod moment;
mod named_regions;
pub mod needs;
mod optimize;
mod parse;
pub mod partition;
pub mod physical;
pub mod planned;
mod planner;
mod regional;
pub mod role;
pub mod routine;
mod same;
pub mod session;
mod steering;
mod stride;
pub mod subscription;
mod template;
mod validate;
mod walk;
mod wire_types;
mod writes;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{DataType, EvalContext, Observed, PostgresVersion};
use routine::Variables;

pub use accesses::{Accesses, IndexRead};
pub use bind::assignment::{Coercion, plan_coercion, plan_json};
pub use bind::available::{PlannedPolicies, plan_merge, plan_policies, plan_view_conditions};
pub use bind::input::{named_type, plan_input_check};
pub use bind::newer::{during_upgrade, until};
pub use bind::stored::{check_reads, domain_check_reads, index_reads, index_settings, partition_key_reads};
pub use bind::system_column::ctid_function;
pub use bind::{Doubt, doubtful_definitions};
pub use bind::{
    SuccessorExprs, generated_columns, index_expressions, index_predicate, plan_successor, published_rows,
};
pub use bind::{VariableType, plan_trigger_condition, plan_type, plan_type_collation, with_columns_replaced};
pub use bounds::text_after;
pub use collated::as_key as as_sort_key;
pub use context_reads::ContextReads;
pub use explain::{
    Facts, Form, Format, OperatorStats, Outcome, Outline, PlanStats, Planning, Serialize, Serialized,
    explain, explain_locking,
};
pub use expr::{DomainRules, Expr};
pub use logical::Unplanned;
pub use optimize::Probe;
pub use parse::{Generalized, with_escape_strings, without_literals};
pub use parse::{ParsedStatement, SQL_BYTES_MAX, masked, parse, pretty, without_passwords};
pub use physical::{Operator, Plan};
pub use planned::{CommandTag, OutputColumn, PlannedStatement, StatementPlan};
pub use planner::{
    PlannedValue, plan_check, plan_default, plan_domain_check, plan_routing, plan_statement, plan_value,
};
pub use regional::{fixed_columns, listed_values};
pub use same::{same_expr, same_value};
pub use steering::{CustomSetting, EnabledMethods, PlanMethod, Steering};
pub use stride::Stride;
pub use template::{Literal, Template};
pub use wire_types::WireTypes;

/// The inputs of planning other than the statement: the catalog and the session's settings.
#[derive(Clone, Debug)]
pub struct PlanContext<'a> {
    /// The catalog.
    pub snapshot: &'a CatalogSnapshot,
    /// The current database's name.
    pub database: &'a str,
    /// The current role; `$user` in the search path.
    pub user: &'a str,
    /// `user` was let in without a role, and may do everything. Otherwise a name without a role has no privileges.
    pub is_unlisted: bool,
    /// The role that has logged in.
    pub session_user: &'a Observed<&'a str>,
    /// `row_security`. If `false`, a query that a policy would filter fails instead.
    pub row_security: bool,
    /// `createrole_self_grant`
    pub self_grant: role::SelfGrant,
    /// The version whose limits on rights apply. It may be later than the session's, which its client chooses.
    pub rights_version: meridian_datum::PostgresVersion,
    /// The schemas that unqualified names are looked for in, in order.
    pub search_path: &'a [String],
    /// Set within a routine's body without quotes, whose names do not follow the caller's search path.
    pub unquoted_body: Option<routine::BodyNames<'a>>,
    /// Set within the body of a built-in function, where no user's type hides a built-in one.
    pub is_built_in_body: bool,
    /// Parameter types that the client declared; [`DataType::Unknown`] or absent ones are inferred.
    pub param_types: &'a [DataType],
    /// For folding constants and reading literals: the time zone, and the times for literals like `'today'`.
    pub eval: &'a EvalContext,
    /// The variables of the routine that contains the statement.
    pub variables: &'a Variables,
    /// New serial and identity columns have random values (`serial_values = random`) instead of a sequence's.
    pub random_serials: bool,
    /// `spanner.default_sequence_kind` is `bit_reversed_positive`.
    pub reverses_sequences: bool,
    /// `check_function_bodies`
    pub checks_bodies: bool,
    /// How the bodies of routines are read.
    pub body_rules: routine::BodyRules,
    /// The inputs that influence the choice among equivalent plans.
    pub steering: Steering<'a>,
}

/// The variables of a statement outside any routine.
pub static NO_VARIABLES: Variables = Variables(Vec::new(), routine::Conflict::Column);

impl<'a> PlanContext<'a> {
    /// The release of PostgreSQL that the session behaves as.
    pub fn postgres_version(&self) -> PostgresVersion {
        self.eval.postgres_version()
    }

    /// The privileges of an object's owner, or else of the current role. An owner that is no role has never been one.
    pub(crate) fn authority(&self, owner: Option<&str>) -> meridian_catalog::Authority {
        let (name, is_unlisted) = owner.map_or((self.user, self.is_unlisted), |owner| (owner, true));
        meridian_catalog::Authority::of(self.snapshot, name, self.database, is_unlisted)
    }

    /// A context for stored SQL, which must mean the same in every session. It has no search path, because stored SQL
    /// refers to user-defined objects by id.
    pub(crate) fn fixed(snapshot: &'a CatalogSnapshot, eval: &'a EvalContext) -> Self {
        static NO_LOGIN: Observed<&str> = Observed::new("");
        PlanContext {
            snapshot,
            database: "",
            user: "",
            is_unlisted: true,
            session_user: &NO_LOGIN,
            row_security: true,
            self_grant: role::SelfGrant::default(),
            rights_version: Default::default(),
            search_path: &[],
            unquoted_body: None,
            is_built_in_body: false,
            param_types: &[],
            eval,
            variables: &NO_VARIABLES,
            random_serials: false,
            reverses_sequences: false,
            checks_bodies: false,
            body_rules: Default::default(),
            steering: Default::default(),
        }
    }
}

#[cfg(test)]
mod tests;
