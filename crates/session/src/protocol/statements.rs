//! The prepared statements of a session, from Parse and from PREPARE.

use std::sync::Arc;

use meridian_datum::{SqlError, SqlState};
use meridian_plan::session::SessionStatement;
use meridian_plan::{ParsedStatement, StatementPlan};
use meridian_services::activity::PreparedInfo;
use meridian_types::QuickMap;
use parking_lot::Mutex;

use crate::cache::CachedPlan;
use crate::client::Client;
use crate::txn::Txn;
use crate::txn::journal::PLAN_BYTES_PER_TEXT_BYTE;

pub(crate) struct Prepared {
    text: Arc<str>,
    /// `None` for an empty query string.
    pub(crate) parsed: Option<Arc<ParsedStatement>>,
    /// The latest plan.
    pub(crate) plan: Mutex<Arc<CachedPlan>>,
    /// Made by PREPARE rather than by Parse.
    pub(crate) from_sql: bool,
    /// Creation time, in microseconds of the PostgreSQL epoch.
    pub(crate) created: i64,
    /// The [`PreparedStatements::round`] of its Parse.
    pub(crate) round: Option<u64>,
}

impl Prepared {
    pub(crate) fn new(
        text: Arc<str>,
        parsed: Option<Arc<ParsedStatement>>,
        plan: Arc<CachedPlan>,
        from_sql: bool,
        created: i64,
    ) -> Self {
        Prepared { text, parsed, plan: Mutex::new(plan), from_sql, created, round: None }
    }

    /// `true` if the statement is planned at Execute, as schema changes are.
    pub(crate) fn is_late(&self) -> bool {
        self.plan.lock().is_late
    }

    pub(crate) fn text(&self) -> &Arc<str> {
        &self.text
    }

    fn bytes(&self) -> usize {
        self.text.len() * PLAN_BYTES_PER_TEXT_BYTE
    }

    /// Its row of `pg_prepared_statements`.
    fn listed(&self, name: &str) -> PreparedInfo {
        let plan = self.plan.lock();
        PreparedInfo {
            name: name.to_owned(),
            statement: self.text.clone(),
            created: self.created,
            types: plan.planned.param_types.clone(),
            results: plan.rows.as_ref().map(|rows| rows.fields.iter().map(|f| f.data_type.oid()).collect()),
            from_sql: self.from_sql,
        }
    }
}

#[derive(Default)]
pub(crate) struct PreparedStatements {
    /// The unnamed statement has the empty name.
    pub(crate) by_name: QuickMap<String, Arc<Prepared>>,
    bytes: usize,
    /// Counts the times that the client was told that no transaction is open. Until then PostgreSQL keeps the locks that
    /// a Parse has taken.
    pub(crate) round: u64,
}

impl PreparedStatements {
    /// Precedes a ReadyForQuery.
    pub(crate) fn note_ready(&mut self, txn: &Txn) {
        self.round += u64::from(txn.is_idle());
    }

    pub(crate) fn find(&self, name: &str) -> Result<Arc<Prepared>, SqlError> {
        self.by_name.get(name).cloned().ok_or_else(|| unknown_statement(name))
    }

    /// Estimated memory of the named statements.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Refuses a cycle of EXECUTE statements, which a client can build with Parse.
    pub(crate) fn check_no_cycle(&self, name: &str) -> Result<(), SqlError> {
        let next = |name: &str| {
            let plan = self.by_name.get(name)?.plan.lock().planned.clone();
            match &plan.plan {
                StatementPlan::Session(s) => match s.as_ref() {
                    SessionStatement::Execute { name, .. } => Some(name.clone()),
                    _ => None,
                },
                _ => None,
            }
        };
        let mut named = name.to_owned();
        for _ in 0..=self.by_name.len() {
            match next(&named) {
                Some(name) => named = name,
                None => return Ok(()),
            }
        }
        Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded"))
    }
}

/// These keep the memory estimate and `pg_prepared_statements` in step. Neither counts the unnamed statement.
impl Client {
    /// Adds a statement under a name that is free.
    pub(crate) fn add_prepared(&self, statements: &mut PreparedStatements, name: &str, prepared: Prepared) {
        if !name.is_empty() {
            statements.bytes += prepared.bytes();
            let row = prepared.listed(name);
            self.info.lock().prepared.push(row);
        }
        statements.by_name.insert(name.to_owned(), Arc::new(prepared));
    }

    /// `false` if no statement has the name.
    pub(crate) fn remove_prepared(&self, statements: &mut PreparedStatements, name: &str) -> bool {
        let Some(prepared) = statements.by_name.remove(name) else { return false };
        if !name.is_empty() {
            statements.bytes -= prepared.bytes();
            self.info.lock().prepared.retain(|row| row.name != name);
        }
        true
    }

    /// The unnamed statement stays, because SQL cannot name it.
    pub(crate) fn remove_all_prepared(&self, statements: &mut PreparedStatements) {
        statements.by_name.retain(|name, _| name.is_empty());
        statements.bytes = 0;
        self.info.lock().prepared.clear();
    }
}

/// 42P05.
#[cold]
pub(crate) fn duplicate_statement(name: &str) -> SqlError {
    SqlError::new(
        SqlState::DUPLICATE_PREPARED_STATEMENT,
        format!("prepared statement \"{name}\" already exists"),
    )
}

/// 26000.
#[cold]
pub(crate) fn unknown_statement(name: &str) -> SqlError {
    let message = if name.is_empty() {
        "unnamed prepared statement does not exist".to_owned()
    } else {
        format!("prepared statement \"{name}\" does not exist")
    };
    SqlError::new(SqlState::INVALID_SQL_STATEMENT_NAME, message)
}
