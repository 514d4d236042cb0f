//! Sessions at a site that may be a standby.
//!
//! A standby's transactions are read-only, and read at the frontier to which their catalog is pinned. Its sessions go
//! on after a promotion. The sessions of a primary end when it loses that role: their locks, listeners, temporary tables
//! and plans belong to a history that may be rewound, and their clients must look for the new primary.

use std::time::Duration;

use meridian_catalog::CatalogGuard;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::{refuse_on_standby, sql_error};
use meridian_kv_api::ReadBound;
use meridian_plan::backup::BackupAction;
use meridian_plan::session::{Listening, SessionStatement};
use meridian_types::Timestamp;

use crate::client::Client;
use crate::commands::control::timestamp_text;
use crate::factory::SessionFactory;
use crate::session::Session;
use crate::txn::Txn;

/// How long a query waits for the frontier to satisfy its `read_staleness`.
const FRONTIER_PATIENCE: Duration = Duration::from_secs(5);

impl SessionFactory {
    /// Refuses logins with 57P03 while the site serves nothing, so that drivers try their next host.
    pub(crate) async fn check_site(&self) -> Result<()> {
        let shared = &self.shared;
        shared.catalog.check_serves().map_err(sql_error)?;
        // No session may begin under the settings from before the copy: it could miss the audit log.
        if shared.catalog.was_paired() && !shared.server.cluster.is_current(&*shared.kv) {
            shared.server.cluster.load(&*shared.kv).await.map_err(sql_error)?;
            if !shared.server.cluster.is_current(&*shared.kv) {
                return Err(SqlError::new(
                    SqlState::CANNOT_CONNECT_NOW,
                    "the database system is starting up",
                ));
            }
        }
        Ok(())
    }
}

impl Txn {
    /// The timestamp at which the transaction reads, if it runs on a standby.
    pub(crate) fn frontier(&self) -> Option<Timestamp> {
        self.attempt.lease.as_ref()?.guard().frontier()
    }

    /// `true` on a standby until the transaction has a snapshot that later statements must share.
    pub(crate) fn follows_frontier(&self) -> bool {
        self.frontier().is_some() && (self.attempt.kv.is_none() || self.attempt.kv_is_spent)
    }
}

impl Session {
    /// Moves a standby's transaction to a frontier that its `read_staleness` accepts.
    ///
    /// # Errors
    /// 57P03 if the standby stays too far behind.
    pub(crate) async fn bound_lag(&mut self) -> Result<()> {
        let staleness = self.client.settings.effective().staleness;
        let ReadBound::AtLeast(least) = staleness.bound(self.client.shared.kv.now().map_err(sql_error)?)
        else {
            return Ok(());
        };
        let lagging = |session: &Session| session.txn.open()?.frontier().filter(|at| *at < least);
        if lagging(self).is_none() {
            return Ok(());
        }
        let reached = tokio::time::timeout(FRONTIER_PATIENCE, self.client.shared.kv.await_frontier(least));
        // The new lease shows whether the wait has helped.
        let _ = self.client.cancel.guard(reached).await?;
        self.lease().await?;
        let Some(frontier) = lagging(self) else { return Ok(()) };
        Err(SqlError::new(
            SqlState::CANNOT_CONNECT_NOW,
            "the standby is further behind than read_staleness allows",
        )
        .with_detail(format!("It has the commits up to {}.", timestamp_text(frontier))))
    }
}

impl Client {
    /// Waits for a catalog to plan on. The console's queries get one even while the site serves nothing.
    pub(crate) async fn await_catalog(&mut self) -> Result<CatalogGuard> {
        let catalog = &self.shared.catalog;
        if self.origin.is_node() && catalog.check_serves().is_err() {
            return catalog.last_known().map_err(sql_error);
        }
        self.cancel.guard(catalog.acquire_in(Some(&self.database))).await?.map_err(sql_error)
    }

    /// Adapts the session to the role under which its transaction has just leased the catalog.
    pub(crate) fn heed_role(&mut self, txn: &mut Txn) -> Result<()> {
        if self.info.lock().term != self.shared.catalog.term() {
            self.cancel.end_by_demotion();
            return self.cancel.check();
        }
        let Some(t) = txn.open_mut() else { return Ok(()) };
        let is_standby = t.frontier().is_some();
        if is_standby && !t.modes.read_only {
            t.modes.read_only = true;
            self.note_modes(txn);
        }
        self.settings.lock().note_standby(is_standby);
        Ok(())
    }

    /// Refuses on a standby the commands that a read-only transaction may run on a primary.
    pub(crate) fn check_command_on_standby(&self, txn: &Txn, command: &SessionStatement) -> Result<()> {
        if txn.open().is_none_or(|t| t.frontier().is_none() || t.is_failed()) {
            return Ok(());
        }
        let unsupported = |feature| refuse_on_standby(&*self.shared.kv, feature);
        let write: &str = match command {
            SessionStatement::Listen(Listening::To(_)) => return unsupported("LISTEN"),
            SessionStatement::Notify { .. } => return unsupported("NOTIFY"),
            SessionStatement::Backup(backup) => match backup.action {
                BackupAction::Write(_) => return unsupported("BACKUP"),
                BackupAction::Schedule { .. } | BackupAction::Unschedule(_) | BackupAction::Alter { .. } => {
                    backup.tag()
                }
                _ => return Ok(()),
            },
            SessionStatement::Subscription(statement) => statement.tag(),
            SessionStatement::Maintenance { command, .. } if *command != "CHECKPOINT" => command,
            SessionStatement::PrepareTransaction(_) => "PREPARE TRANSACTION",
            SessionStatement::CommitPrepared(_) => "COMMIT PREPARED",
            SessionStatement::RollbackPrepared(_) => "ROLLBACK PREPARED",
            SessionStatement::Job { .. } => "PAUSE, RESUME or CANCEL JOB",
            SessionStatement::LockTable { exclusive: true, .. } => "LOCK TABLE in this mode",
            _ => return Ok(()),
        };
        Err(SqlError::new(
            SqlState::READ_ONLY_SQL_TRANSACTION,
            format!("cannot execute {write} on a standby"),
        ))
    }
}
