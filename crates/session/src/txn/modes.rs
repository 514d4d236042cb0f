//! Transaction modes, as set by BEGIN and SET TRANSACTION.

use std::sync::Arc;

use meridian_datum::{SqlError, SqlState};
use meridian_kv_api::Reads;
use meridian_plan::planned::AsOf;
use meridian_plan::session::{Isolation, TransactionModes};

use crate::settings::Effective;
use crate::txn::Txn;

#[derive(Clone, Debug)]
pub(crate) struct Modes {
    pub(crate) read_only: bool,
    /// The level that SHOW reports. The cluster setting `isolation.weakest` may enforce a stronger one.
    pub(crate) isolation: Arc<str>,
    /// The level that the client has requested, if any.
    requested: Option<Isolation>,
    pub(crate) deferrable: bool,
    pub(crate) as_of: Option<AsOf>,
    /// `as_of` is an imported snapshot, and only that makes the transaction read-only.
    pub(crate) may_begin_writing: bool,
    /// The imported snapshot, once the transaction has begun to [write](crate::imported).
    pub(crate) pinned: Option<meridian_types::Timestamp>,
}

pub(crate) fn isolation_name(level: Isolation) -> &'static str {
    match level {
        Isolation::ReadUncommitted => "read uncommitted",
        Isolation::ReadCommitted => "read committed",
        Isolation::RepeatableRead => "repeatable read",
        Isolation::Serializable => "serializable",
    }
}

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
    /// The session's default modes.
    pub(crate) fn new(effective: &Effective) -> Self {
        let isolation = effective.default_isolation.clone();
        Modes {
            read_only: effective.default_read_only,
            requested: isolation_of(&isolation).filter(|level| *level != Isolation::Serializable),
            isolation,
            deferrable: effective.default_deferrable,
            as_of: None,
            may_begin_writing: false,
            pinned: None,
        }
    }

    /// `true` if the client has chosen the isolation level.
    pub(crate) fn names_level(&self) -> bool {
        self.requested.is_some()
    }

    /// Overrides the modes that the statement names.
    pub(crate) fn apply(&mut self, requested: &TransactionModes) {
        if let Some(v) = requested.read_only {
            self.read_only = v;
            self.may_begin_writing &= !v;
        }
        if let Some(v) = requested.isolation {
            self.isolation = isolation_name(v).into();
            self.requested = Some(v);
        }
        if let Some(v) = requested.deferrable {
            self.deferrable = v;
        }
        if requested.as_of.is_some() {
            self.may_begin_writing = requested.is_imported && (self.may_begin_writing || !self.read_only);
            self.as_of = requested.as_of;
            self.read_only = true;
        }
    }

    /// The read mode for this isolation level, or for `weakest` if that is stronger.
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

    /// The value of a setting that mirrors a mode; `None` for other settings.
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
    /// Checks that the transaction may still change to these modes.
    ///
    /// # Errors
    /// 25001 after the first query or under a savepoint, as in PostgreSQL.
    pub(crate) fn check_modes(&self, wanted: &TransactionModes) -> Result<(), SqlError> {
        let refuse = |message| Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        let has_savepoint = !self.savepoints.is_empty();
        // Clients assume PostgreSQL's default level, so setting that one is not a change.
        let level = self.modes.requested.unwrap_or(Isolation::ReadCommitted);
        if wanted.isolation.is_some_and(|wanted| wanted != level) {
            if self.has_run {
                return refuse("SET TRANSACTION ISOLATION LEVEL must be called before any query");
            }
            if has_savepoint {
                return refuse("SET TRANSACTION ISOLATION LEVEL must not be called in a subtransaction");
            }
        }
        if wanted.read_only == Some(false) && self.modes.read_only {
            if self.frontier().is_some() {
                let message = "cannot set transaction read-write mode on a standby";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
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
