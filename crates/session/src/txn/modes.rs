//! The modes of a transaction: what BEGIN and SET TRANSACTION say, when they may say it, and how settings show it.

use std::sync::Arc;

use meridian_datum::{SqlError, SqlState};
use meridian_kv_api::Reads;
use meridian_plan::planned::AsOf;
use meridian_plan::session::{Isolation, TransactionModes};

use crate::settings::Effective;
use crate::txn::Txn;

/// Modes of a transaction in force.
#[derive(Clone, Debug)]
pub(crate) struct Modes {
    pub(crate) read_only: bool,
    /// The level that is shown. It runs as a stronger one where the cluster has no weaker one.
    pub(crate) isolation: Arc<str>,
    /// The level that the client has asked for, where it has.
    said: Option<Isolation>,
    pub(crate) deferrable: bool,
    pub(crate) as_of: Option<AsOf>,
}

/// An isolation level's name.
pub(crate) fn isolation_name(level: Isolation) -> &'static str {
    match level {
        Isolation::ReadUncommitted => "read uncommitted",
        Isolation::ReadCommitted => "read committed",
        Isolation::RepeatableRead => "repeatable read",
        Isolation::Serializable => "serializable",
    }
}

/// The level with this name.
pub(crate) fn isolation_of(name: &str) -> Option<Isolation> {
    let all = [
        Isolation::ReadUncommitted,
        Isolation::ReadCommitted,
        Isolation::RepeatableRead,
        Isolation::Serializable,
    ];
    all.into_iter().find(|level| isolation_name(*level).eq_ignore_ascii_case(name))
}

impl Modes {
    /// What a transaction begins with that says nothing.
    pub(crate) fn new(effective: &Effective) -> Self {
        let isolation = effective.default_isolation.clone();
        Modes {
            read_only: effective.default_read_only,
            said: isolation_of(&isolation).filter(|level| *level != Isolation::Serializable),
            isolation,
            deferrable: effective.default_deferrable,
            as_of: None,
        }
    }

    /// Applies what was said.
    pub(crate) fn apply(&mut self, said: &TransactionModes) {
        if let Some(v) = said.read_only {
            self.read_only = v;
        }
        if let Some(v) = said.isolation {
            self.isolation = isolation_name(v).into();
            self.said = Some(v);
        }
        if let Some(v) = said.deferrable {
            self.deferrable = v;
        }
        if said.as_of.is_some() {
            self.as_of = said.as_of;
            self.read_only = true;
        }
    }

    /// What plain reads see at this level, or at the cluster's weakest one if that is stronger.
    pub(crate) fn reads(&self, weakest: Isolation) -> Reads {
        let of = |level| match level {
            Isolation::Serializable => (2, Reads::Proved),
            Isolation::RepeatableRead => (1, Reads::Snapshot),
            Isolation::ReadCommitted | Isolation::ReadUncommitted => (0, Reads::Statement),
        };
        let asked = isolation_of(&self.isolation).unwrap_or(Isolation::Serializable);
        let (_, reads) = std::cmp::max_by_key(of(asked), of(weakest), |(strength, _)| *strength);
        reads
    }

    /// Settings that show a mode of the transaction.
    pub(crate) fn show(&self, name: &str) -> Option<String> {
        let on_off = |b: bool| if b { "on" } else { "off" }.to_owned();
        match name.to_ascii_lowercase().as_str() {
            "transaction_isolation" | "transaction isolation level" => Some(self.isolation.to_string()),
            "transaction_read_only" => Some(on_off(self.read_only)),
            "transaction_deferrable" => Some(on_off(self.deferrable)),
            _ => None,
        }
    }
}

impl Txn {
    /// Whether the open transaction may still get these modes.
    ///
    /// # Errors
    /// 25001, as PostgreSQL has it, where it has read or written already, or has a savepoint.
    pub(crate) fn check_modes(&self, wanted: &TransactionModes) -> Result<(), SqlError> {
        let refuse = |message| Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        let has_savepoint = !self.savepoints.is_empty();
        // Clients take the level for the one of a PostgreSQL that was not set up otherwise.
        let level = self.modes.said.unwrap_or(Isolation::ReadCommitted);
        if wanted.isolation.is_some_and(|wanted| wanted != level) {
            if self.has_run {
                return refuse("SET TRANSACTION ISOLATION LEVEL must be called before any query");
            }
            if has_savepoint {
                return refuse("SET TRANSACTION ISOLATION LEVEL must not be called in a subtransaction");
            }
        }
        if wanted.read_only == Some(false) && self.modes.read_only {
            if has_savepoint {
                return refuse("cannot set transaction read-write mode inside a read-only transaction");
            }
            if self.has_run {
                return refuse("transaction read-write mode must be set before any query");
            }
        }
        if wanted.deferrable.is_some() {
            if has_savepoint {
                return refuse("SET TRANSACTION [NOT] DEFERRABLE cannot be called within a subtransaction");
            }
            if self.has_run {
                return refuse("SET TRANSACTION [NOT] DEFERRABLE must be called before any query");
            }
        }
        if wanted.as_of.is_some() && self.has_run {
            return refuse("AS OF SYSTEM TIME must be set before any query");
        }
        Ok(())
    }
}
