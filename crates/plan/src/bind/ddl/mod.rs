//! Binds schema changes: a parsed statement becomes a [`Ddl`] for the executor.
//!
//! [`statement`] dispatches to one file for each kind of object. These files apply to all kinds:
//!
//! | file | job |
//! |---|---|
//! | [`name`] | chooses the schema of a new object |
//! | [`permission`] | checks that the current role may make the change |
//! | [`drop`], [`users`] | find dependent objects, for RESTRICT and CASCADE |
//! | [`subject`], [`comment`], [`owner`], [`grant`] | COMMENT ON, OWNER TO, GRANT and REVOKE |

mod absent;
mod access_method;
mod aggregate;
mod alter;
mod alter_order;
mod alter_other;
mod alter_rename;
mod alter_skip;
mod alter_type;
mod autonomy;
mod available;
mod cast;
mod collated_key;
mod collation;
mod column;
mod comment;
mod constraint;
mod database;
mod defined;
mod domain;
mod doubtful;
mod drop;
mod event_trigger;
mod exclusion;
mod extension;
mod fields;
mod foreign_key;
mod generated;
mod grant;
mod guarded;
mod hint;
mod index;
mod inherit;
mod interleave;
mod layout;
mod like;
mod materialized;
mod membership;
mod name;
mod near;
mod not_null;
mod operator;
mod owner;
mod parameters;
mod partition;
mod permission;
mod placement;
mod policy;
mod publication;
mod range_type;
mod reach;
mod region;
mod reversal;
mod role;
mod role_rights;
mod routine;
mod row_region;
mod schema;
mod sequence;
mod sequence_users;
mod sql_body;
mod statement;
mod statistics;
mod stored;
mod subject;
mod super_region;
mod system_grant;
mod table;
mod temporal;
mod text_search;
mod trigger;
mod truncate;
mod ttl;
mod typed_table;
mod unnumbered;
pub(super) mod unstable;
mod user_type;
mod users;
mod view;
mod view_rule;

pub use alter_rename::with_columns_replaced;
pub(super) use stored::{is_immutable, reads_column};

use std::mem::swap;

use meridian_datum::Result;
use meridian_types::Gate;
use sqlparser::ast;

use super::{Binder, Byproducts, Effects, Findings, Params, PlanDraft, Resolver};
use crate::PlanContext;
use crate::ddl::Ddl;
use crate::parse::{ExtraClauses, ParsedStatement};

/// A schema change with its command tag.
pub(crate) type BoundDdl = (Ddl, &'static str);

/// Binds one schema change. Each expression or query in it gets a [`Binder`] of its own.
pub(crate) struct DdlBinder<'a> {
    ctx: &'a PlanContext<'a>,
    /// The whole query string.
    source: &'a str,
    clauses: &'a ExtraClauses,
    names_xmin: bool,
    resolver: Resolver<'a>,
    effects: Effects,
    /// The query of CREATE TABLE AS can have parameters and common table expressions.
    params: Params,
    draft: PlanDraft,
}

impl<'a> DdlBinder<'a> {
    pub(crate) fn new(ctx: &'a PlanContext<'a>, statement: &'a ParsedStatement) -> Self {
        DdlBinder {
            ctx,
            source: &statement.source,
            clauses: &statement.clauses,
            names_xmin: super::update_mark::names_xmin(statement),
            resolver: Resolver::new(ctx),
            effects: Effects::default(),
            params: Params::new(ctx.param_types),
            draft: PlanDraft::default(),
        }
    }

    pub(crate) fn postgres_version(&self) -> meridian_datum::PostgresVersion {
        self.ctx.postgres_version()
    }

    /// Gives an error of binding the notices that were raised before it.
    pub(crate) fn failed(&mut self, error: meridian_datum::SqlError) -> meridian_datum::SqlError {
        error.after_notices(
            self.effects.take_notices().into_iter().map(|notice| (notice.state, notice.message)),
        )
    }

    /// Checks that the current role may make the change, and ends binding.
    pub(crate) fn finish(mut self, ddl: &Ddl) -> Result<Byproducts> {
        // No other change is given its parameters' values. A stored `$1` would read those of later statements.
        if !matches!(ddl, Ddl::CreateTableAs { .. }) {
            self.params.refuse_any()?;
        }
        if self.resolver.names_temporary.get() {
            self.effects.note_use(meridian_catalog::SchemaId::TEMPORARY.into());
        }
        self.permit(ddl)?;
        if permission::only_stores_sql(ddl) {
            self.effects.take_needs();
        }
        self.refuse_temporary_move(ddl)?;
        if let Ddl::Drop(dropped) | Ddl::DropOwned { dropped, .. } = ddl {
            self.keep_members(dropped)?;
            self.keep_ttl_columns(dropped)?;
        }
        self.keep_reach(ddl)?;
        // Older nodes could not bind the stored text.
        if self.draft.collations.names_language && !self.ctx.snapshot.has(Gate::Catalog3) {
            return Err(meridian_datum::SqlError::unsupported(
                "this collation before the cluster's upgrade is complete",
            ));
        }
        Ok(Byproducts::new(self.resolver, self.effects, self.params, self.draft))
    }

    /// Runs `bind` with a new [`Binder`]. Its dependencies, privileges and parameters count for this statement.
    fn with_binder<T>(&mut self, bind: impl FnOnce(&mut Binder<'a>) -> T) -> T {
        let mut binder = Binder {
            clauses: self.clauses,
            names_xmin: self.names_xmin,
            ..Binder::new(self.ctx, self.source)
        };
        self.swap_state(&mut binder);
        let bound = bind(&mut binder);
        self.swap_state(&mut binder);
        bound
    }

    fn swap_state(&mut self, binder: &mut Binder<'a>) {
        swap(&mut self.resolver, &mut binder.resolver);
        swap(&mut self.effects, &mut binder.effects);
        swap(&mut self.params, &mut binder.params);
        swap(&mut self.draft, &mut binder.draft);
    }

    /// See [`super::load::load`].
    fn load<T>(&mut self, text: &str, bind: impl FnMut(&mut Self, &ast::Expr) -> Result<T>) -> Result<T> {
        super::load::load(self, |binder| &mut binder.resolver, (text, None), bind)
    }

    /// Like [`Self::with_binder`], and also returns what each syntax node resolved to, for printing stored SQL.
    fn with_findings<T>(
        &mut self,
        bind: impl FnOnce(&mut Binder<'a>) -> Result<T>,
    ) -> Result<(T, Box<Findings>)> {
        self.with_binder(|binder| binder.with_findings(bind))
    }
}
