//! Transaction modes, as set by BEGIN and SET TRANSACTION.

use std::sync::Arc;

use meridian_datum::{SqlError, SqlState};
use meridian_kv_api::Reads;
use meridian_plan::planned::AsOf;
use meridian_plan::session::{Isolation, TransactionModes};

use crate::settings::Effective;

#[derive(Clone, Debug)]
pub struct Modes {
    pub read_only: bool,
    /// The level that SHOW reports. The cluster setting `isolation.weakest` may enforce a stronger one.
    pub isolation: Arc<str>,
    /// The level that the client has requested, if any.
    pub requested: Option<Isolation>,
    pub(crate) deferrable: bool,
    pub as_of: Option<AsOf>,
    /// `as_of` comes from SET TRANSACTION SNAPSHOT.
    pub is_imported: bool,
    /// `as_of` is an imported snapshot, and only that makes the transaction read-only.
    pub may_begin_writing: bool,
    /// The imported snapshot, once the transaction has begun to [write](crate::imported).
    pub pinned: Option<meridian_types::Timestamp>,
}

pub fn isolation_name(level: Isolation) -> &'static str {
    match level {
        Isolation::ReadUncommitted => "read uncommitted",
        Isolation::ReadCommitted => "read committed",
        Isolation::RepeatableRead => "repeatable read",
        Isolation::Serializable => "serializable",
    }
}

pub fn isolation_of(name: &str) -> Option<Isolation> {
    let all = [
        Isolation::Serializable,
        Isolation::ReadCommitted,
        Isolation::RepeatableRead,
        Isolation::ReadUncommitted,
    ];
    // Each transaction asks, and its level is spelled in lower case.
    all.into_iter()
        .find(|level| isolation_name(*level) == name || isolation_name(*level).eq_ignore_ascii_case(name))
}

impl Modes {
    /// The session's default modes.
    #[inline]
    pub fn new(effective: &Effective) -> Self {
        let isolation = effective.default_isolation.clone();
        Modes {
            read_only: effective.default_read_only || effective.forbids_writes,
            requested: isolation_of(&isolation).filter(|level| *level != Isolation::Serializable),
            isolation,
            deferrable: effective.default_deferrable,
            as_of: None,
            is_imported: false,
            may_begin_writing: false,
            pinned: None,
        }
    }

    /// `true` if the client has chosen the isolation level.
    #[inline]
    pub fn names_level(&self) -> bool {
        self.requested.is_some()
    }

    /// Overrides the modes that the statement names.
    pub fn apply(&mut self, requested: &TransactionModes) {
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
            (self.as_of, self.is_imported) = (requested.as_of, requested.is_imported);
            self.read_only = true;
        }
    }

    /// The modes that AND CHAIN passes on. An imported snapshot ends with its transaction.
    pub fn chained(&self) -> Modes {
        Modes {
            read_only: self.read_only && !self.may_begin_writing,
            as_of: self.as_of.filter(|_| !self.is_imported),
            is_imported: false,
            may_begin_writing: false,
            pinned: None,
            ..self.clone()
        }
    }

    /// The read mode for this isolation level, or for `weakest` if that is stronger.
    pub fn reads(&self, weakest: Isolation) -> Reads {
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
    pub fn show(&self, name: &str) -> Option<String> {
        let on_off = |b: bool| if b { "on" } else { "off" }.to_owned();
        match name.to_ascii_lowercase().as_str() {
            "transaction_isolation" | "transaction isolation level" => Some(self.isolation.to_string()),
            "transaction_read_only" => Some(on_off(self.read_only)),
            "transaction_deferrable" => Some(on_off(self.deferrable)),
            _ => None,
        }
    }
}

/// 25006.
#[cold]
pub fn read_only_violation(command: &str) -> SqlError {
    let message = format!("cannot execute {command} in a read-only transaction");
    SqlError::new(SqlState::READ_ONLY_SQL_TRANSACTION, message)
}
