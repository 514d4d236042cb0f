//! The statement of partitioned DML, which runs in one transaction for each batch.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use async_trait::boxed;
use meridian_catalog::{CatalogSnapshot, TableId, WalkPlan};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState, parse_binary};
use meridian_exec::walk::{Window, spans_to_walk};
use meridian_plan::ParsedStatement;
use meridian_plan::batched::refused;
use meridian_types::Span;

use super::{parameter_type, signature};
use crate::api::ResultSink;
use crate::cache::CachedPlan;
use crate::run::begin::Begun;
use crate::session::Session;
use crate::txn::journal::Call;

/// A job's session with its statement.
pub struct Batches {
    pub session: Session,
    pub walk: WalkPlan,
    parsed: Arc<ParsedStatement>,
    types: Vec<DataType>,
    params: Vec<Datum>,
    /// The tables that `plan` writes. One that has joined during the job has no keys ahead, so only rows that move
    /// there are changed.
    pub tables: BTreeSet<TableId>,
    plan: Option<Arc<CachedPlan>>,
}

impl Batches {
    /// # Errors
    /// The type of a parameter is gone from the catalog.
    pub fn new(
        session: Session,
        walk: WalkPlan,
        parsed: ParsedStatement,
        catalog: &CatalogSnapshot,
    ) -> Result<Self> {
        let (mut types, mut params) = (Vec::new(), Vec::new());
        for parameter in &walk.parameters {
            let ty = parameter_type(catalog, parameter.oid)?;
            params.push(parameter.value.as_ref().map_or(Ok(Datum::Null), |v| parse_binary(v, &ty.base()))?);
            types.push(ty);
        }
        Ok(Batches {
            session,
            walk,
            parsed: Arc::new(parsed),
            types,
            params,
            tables: BTreeSet::new(),
            plan: None,
        })
    }

    /// Opens the transaction of a batch. With `keeps_catalog`, a change of the table fails its commit.
    ///
    /// # Errors
    /// The catalog cannot be leased.
    #[boxed]
    pub async fn open(&mut self, reads_under_locks: bool, keeps_catalog: bool) -> Result<()> {
        let session = &mut self.session;
        session.client.begin_statement(self.parsed.text.clone());
        session.client.open_txn(&mut session.txn, &session.temporary, &session.portals);
        if reads_under_locks {
            session.txn.continue_routine(None, 1);
        }
        session.txn.attempt.carry.is_forbidden = keeps_catalog;
        session.lease().await
    }

    /// Begins the statement. Privileges are checked as they are now.
    ///
    /// # Errors
    /// It cannot be planned or may not run, whatever its rows.
    #[boxed]
    pub async fn begin(&mut self) -> Result<Begun> {
        let plan = match self.plan.take().filter(|plan| self.session.is_current(plan)) {
            Some(plan) => plan,
            None => self.plan_again()?,
        };
        self.session.begin(&self.plan.insert(plan).planned, self.params.clone()).await
    }

    fn plan_again(&mut self) -> Result<Arc<CachedPlan>> {
        let (plan, catalog) = (self.session.plan(&self.parsed, &self.types)?, self.session.snapshot());
        let has_moved = |(table, storage): (&u32, &u32)| {
            catalog.table(TableId(*table)).is_some_and(|table| table.storage.0 != *storage)
        };
        let message = if self.walk.storages.iter().any(has_moved) {
            "the table was rewritten or truncated during partitioned DML"
        } else if signature(&plan.planned, &catalog) != self.walk.signature {
            "the table, or a column that the statement uses, was changed during partitioned DML"
        } else {
            let (write, _) = plan.planned.batched_write().ok_or_else(|| refused("this statement"))?;
            let written = catalog.written_tables(&write.table, write.routing.is_some());
            self.tables = written.iter().map(|table| table.id).collect();
            return Ok(Arc::new(plan));
        };
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    }

    /// The keys that the statement may change.
    ///
    /// # Errors
    /// Those of its bounds' expressions.
    #[boxed]
    pub async fn spans(&mut self, statement: Begun) -> Result<Vec<Span>> {
        self.session.serve(pin!(spans_to_walk(&statement, &self.tables))).await
    }

    /// Runs the statement on the keys of one batch.
    ///
    /// # Errors
    /// Those of its rows.
    #[boxed]
    pub async fn run(&mut self, statement: Begun, window: Window, sink: &mut dyn ResultSink) -> Result<()> {
        let call = Call::new(self.plan.clone().expect("the statement has begun"), Vec::new(), None);
        self.session.run_query(&call, statement.map(|all| all.on_window(window)), None, sink).await
    }

    /// Makes one attempt to commit.
    ///
    /// # Errors
    /// Those of deferred checks and of the store.
    #[boxed]
    pub async fn commit(&mut self) -> Result<()> {
        self.session.commit().await
    }

    /// The error of a batch, or a conflict if the rows behind it were those of a lost commit.
    #[boxed]
    pub async fn confirm_error(&mut self, error: SqlError) -> SqlError {
        self.session.client.confirm_error(&self.session.txn, error).await
    }

    #[boxed]
    pub async fn roll_back(&mut self) {
        self.session.roll_back().await;
    }
}
