//! Refuses the locks and functions that an available transaction cannot have, because they need a majority.

use meridian_datum::{Result, SqlError};
use meridian_introspection::{AdvisoryCall, CatalogFunction};
use meridian_kv_api::KvError;
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};

use crate::Deferred;
use crate::kv_error::sql_error;

/// 0A000 for a feature in an available transaction.
#[cold]
pub fn needs_majority(what: &str) -> SqlError {
    sql_error(KvError::NeedsMajority { what: what.to_owned() })
}

impl Deferred {
    /// Checks a statement of a client or of a function.
    ///
    /// # Errors
    /// 0A000 if the transaction is available, and the statement locks rows or notifies.
    pub fn check_tentative(&self, planned: &PlannedStatement) -> Result<()> {
        let what = match &planned.plan {
            StatementPlan::Explain(_) => return Ok(()),
            _ if planned.locks_rows => "FOR UPDATE and FOR SHARE",
            StatementPlan::Session(command) => match **command {
                SessionStatement::Notify { .. } => "NOTIFY",
                SessionStatement::Listen(_) => "LISTEN",
                _ => return Ok(()),
            },
            _ => return Ok(()),
        };
        if self.is_tentative() { Err(needs_majority(what)) } else { Ok(()) }
    }
}

/// Checks a call in an available transaction.
pub(crate) fn check_call(function: CatalogFunction) -> Result<()> {
    use CatalogFunction as F;
    use meridian_introspection::AdvisoryAction::{Lock, TryLock};
    Err(match function {
        F::NextValue | F::SetValue | F::SequenceLastValue => needs_majority("sequences")
            .with_hint("Use gen_random_uuid() for keys, or SET consistency = strict."),
        F::Notify => needs_majority("NOTIFY"),
        F::DrawTransactionId => needs_majority("dense transaction ids"),
        F::ExportSnapshot => needs_majority("pg_export_snapshot"),
        F::CurrentSnapshot | F::CurrentTxidSnapshot => needs_majority("pg_current_snapshot"),
        _ if function.is_about_slots() => needs_majority("logical replication"),
        _ if function.is_about_large_objects() => needs_majority("large objects"),
        // Pools release all locks when they take a connection back.
        _ if AdvisoryCall::of(function).is_some_and(|call| matches!(call.action, Lock | TryLock)) => {
            needs_majority("advisory locks")
        }
        _ => return Ok(()),
    })
}
