//! Applies a write at its turn: whole, or not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, try_join, try_join_all};
use meridian_available::Stamp;
use meridian_catalog::{TableId, settings_in};
use meridian_datum::{Datum, EvalContext, Result, SqlError, SqlState, TimeZone};
use meridian_kv_api::{KvTxn, Locking};
use meridian_types::Key;

use super::conflicts::{Conflict, of_rejected};
use super::guards::{Guards, NewSession};
use super::locked::{LockedKeys, TurnTxn};
use super::record::{TableRecord, WriteRecord};
use super::rehearsal::{Fates, Rehearsal};
use super::rights::Right;
use super::rows::{Findings, TableTurn};
use super::table::TableMerger;
use super::triggers::has_row_triggers;
use super::turn::Turn;
use crate::context::{Environment, Statement};
use crate::dml::WRITE_ROWS;
use crate::{CancelHandle, Deferred, contained, sql_error};

/// The time that a user's function has for one value. All later writes of the database wait for it.
const FUNCTION_TIME_MAX: Duration = Duration::from_secs(10);

/// The result of a write's turn.
#[derive(Debug)]
pub struct Merged {
    /// If there is one, the write has changed nothing.
    pub rejection: Option<SqlError>,
    /// A rejected write has at least one.
    pub conflicts: Vec<Conflict>,
}

/// Merges writes under one version of the catalog. The result depends only on the rows, the write and its stamp.
pub struct Reconciler {
    stmt: Statement,
    tables: BTreeMap<(u32, bool), Arc<TableMerger>>,
    locked: LockedKeys,
    granted: BTreeSet<Right>,
    guards: Guards,
}

impl Reconciler {
    /// The statement gives the catalog and the services. Its transaction is not used.
    pub fn new(stmt: Statement, new_session: NewSession) -> Reconciler {
        let (tables, locked, granted) = Default::default();
        Reconciler { stmt, tables, locked, granted, guards: Guards::new(new_session) }
    }

    /// The change log of the writes so far, and the objects that they have used.
    pub fn deferred(&self) -> &Deferred {
        &self.stmt.deferred
    }

    /// Checks that the roles behind a write still have the privileges that it used.
    ///
    /// # Errors
    /// 42501
    pub fn authorize(&mut self, rows: &[u8]) -> Result<()> {
        for right in WriteRecord::of(rows)?.rights {
            if !self.granted.contains(&right) {
                right.check(&self.stmt.catalog, self.stmt.session.database())?;
                self.granted.insert(right);
            }
        }
        Ok(())
    }

    /// The result of a write that is not applied.
    pub fn reject(&self, rows: &[u8], error: SqlError) -> Merged {
        // The detail shows rows as their owner may see them, and the error may reach the writer.
        let error = SqlError::new(error.state, error.message.clone());
        let conflicts = of_rejected(&self.stmt.catalog, &WriteRecord::of(rows).unwrap_or_default(), &error);
        Merged { rejection: Some(error), conflicts }
    }

    /// The keys of a write's rows, as far as its tables still exist.
    pub fn row_keys(&mut self, rows: &[u8]) -> Vec<Key> {
        let mut keys = Vec::new();
        for written in WriteRecord::of(rows).unwrap_or_default().tables {
            let Ok(table) = self.table(&written, false) else { continue };
            keys.extend(written.rows.iter().filter_map(|row| table.key(&row.key).ok()));
        }
        keys
    }

    /// Locks the rows, unique keys and parents of many writes in two round trips. From then on the reconciler serves
    /// only this transaction.
    ///
    /// # Errors
    /// The store fails. Faults of a write show at its turn.
    pub fn lock_ahead<'a>(
        &'a mut self,
        txn: &'a dyn KvTxn,
        writes: Vec<&'a [u8]>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut rows = Vec::new();
            for write in writes {
                self.stmt.checkpoint().await?;
                for written in WriteRecord::of(write).unwrap_or_default().tables {
                    let Ok(table) = self.table(&written, false) else { continue };
                    rows.extend(
                        written
                            .rows
                            .into_iter()
                            .filter_map(|row| Some((table.key(&row.key).ok()?, row, table.clone()))),
                    );
                }
            }
            let keys = rows.iter().map(|(key, ..)| key.clone()).collect();
            self.lock(txn, keys, Locking::EXCLUSIVE).await?;
            let (mut unique, mut parents) = (BTreeSet::new(), BTreeSet::new());
            for (key, row, table) in &rows {
                self.stmt.checkpoint().await?;
                let stored = self.locked.lock().get(key).and_then(|(_, value)| value.clone());
                let related = contained(async { table.related_keys(&self.stmt, row, key, stored.as_ref()) });
                let [own, referred] = related.await.unwrap_or_default();
                unique.extend(own);
                parents.extend(referred);
            }
            parents.retain(|key| !unique.contains(key) && !self.locked.lock().contains_key(key));
            try_join(self.lock(txn, unique, Locking::EXCLUSIVE), self.lock(txn, parents, Locking::KEY_SHARE))
                .await
                .map(drop)
        })
    }

    async fn lock(&self, txn: &dyn KvTxn, keys: BTreeSet<Key>, locking: Locking) -> Result<()> {
        let keys: Vec<Key> = keys.into_iter().collect();
        let reads: Vec<_> = keys
            .chunks(WRITE_ROWS.piece_of(keys.len()))
            .map(|keys| txn.multi_get(keys.to_vec(), locking))
            .collect();
        let values = try_join_all(reads).await.map_err(sql_error)?;
        self.locked
            .lock()
            .extend(keys.into_iter().zip(values.into_iter().flatten().map(|value| (locking.lock, value))));
        Ok(())
    }

    /// Applies a write behind a savepoint. Constraints and cascades apply. Triggers only judge it, because their effects
    /// are in the write. An error that would come again rejects the write.
    ///
    /// # Errors
    /// An error that may pass. The write is undone, unless the store has failed.
    pub fn apply<'a>(
        &'a mut self,
        txn: Arc<dyn KvTxn>,
        rows: &'a [u8],
        turn: Turn,
    ) -> BoxFuture<'a, Result<Merged>> {
        Box::pin(async move {
            let (txn, turn) = (TurnTxn::new(txn, self.locked.clone()), Arc::new(turn));
            let (savepoint, mark) = (txn.savepoint(), self.stmt.deferred.mark());
            let stmt = self.statement(txn.clone(), turn.clone());
            // One owner's function must not change the settings under which another's runs.
            let settings = stmt.session.mark_settings();
            let merged = contained(self.merge(&stmt, rows, &turn)).await;
            stmt.session.restore_settings(&settings);
            let merged = match (txn.failure(), merged) {
                (Some(failure), _) => Err(sql_error(failure)),
                (None, Err(error)) if may_pass(&error, &turn) => Err(error),
                (None, Err(error)) => Ok(self.reject(rows, error)),
                (None, Ok(conflicts)) => Ok(Merged { rejection: None, conflicts }),
            };
            if merged.as_ref().is_ok_and(|merged| merged.rejection.is_none()) {
                txn.keep();
            } else {
                self.stmt.deferred.restore(&mark);
                txn.rollback_to(savepoint).await.map_err(sql_error)?;
            }
            txn.release(savepoint);
            merged
        })
    }

    /// The time and the random numbers of defaults come from the stamp, so that all copies compute the same values.
    fn statement(&self, txn: Arc<dyn KvTxn>, turn: Arc<Turn>) -> Statement {
        let Stamp { at, origin } = turn.stamp;
        let now = if let Datum::TimestampTz(now) = crate::ops::timestamptz(at) { now } else { 0 };
        let (eval, cancel) =
            (EvalContext::new(TimeZone::Utc, now, at.as_nanos() ^ origin.0), CancelHandle::default());
        let env = Environment { txn, eval, cancel, ..self.stmt.within(Vec::new()) };
        let mut stmt = Statement::new(self.stmt.planned.clone(), env);
        stmt.turn = Some(turn);
        stmt
    }

    async fn merge(&mut self, stmt: &Statement, rows: &[u8], turn: &Turn) -> Result<Vec<Conflict>> {
        let (write, mut findings) = (&WriteRecord::of(rows)?, Findings::default());
        let mergers = write.tables.iter().map(|written| self.table(written, turn.is_tentative));
        let mergers: Vec<Arc<TableMerger>> = mergers.collect::<Result<_>>()?;
        turn.set_keeps_roles(write.keeps_roles || !write.is_guarded);
        // An older write lacks the settings that triggers read.
        let meets_triggers =
            write.is_guarded && mergers.iter().any(|merger| has_row_triggers(merger.table()));
        findings.fates = meets_triggers.then(Fates::default);
        let guards = &self.guards;
        for (written, merger) in write.tables.iter().zip(&mergers) {
            // The owner has chosen the checks, defaults and merge functions, so they get no rights but the owner's.
            let (role, findings) = (&merger.table().owner, &mut findings);
            let owner = stmt.as_role(role);
            let mut table = TableTurn { stmt: &owner, merger, write, written, turn, guards, findings };
            with_settings_of(stmt, role, table.apply()).await?;
        }
        let Findings { mut conflicts, transfer, mut own_rows, fates } = findings;
        if let Some(fates) = &fates {
            let rehearsal = Rehearsal { stmt, write, mergers: &mergers, guards, turn, fates };
            conflicts.extend(Box::pin(rehearsal.run()).await?);
        }
        transfer.check()?;
        own_rows.handed_over.clone_from(&write.handed_over);
        turn.begin_cascades(write.is_guarded.then_some(own_rows));
        adopt_stored_settings(stmt, None);
        stmt.settle().await?;
        conflicts.extend(turn.end_cascades());
        stmt.look_at_deferred(true).await?;
        conflicts.iter_mut().for_each(|conflict| conflict.role.clone_from(&write.role));
        Ok(conflicts)
    }

    fn table(&mut self, written: &TableRecord, is_tentative: bool) -> Result<Arc<TableMerger>> {
        let Some(table) = self.stmt.catalog.table(TableId(written.id)) else {
            return Err(SqlError::new(
                SqlState::UNDEFINED_TABLE,
                format!("table \"{}\" was dropped", written.name),
            ));
        };
        if !written.fits(table) {
            let message = format!("table \"{}\" has ceased to be available since the write", table.name);
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        written.check_generated(table)?;
        if let Some(known) = self.tables.get(&(written.id, is_tentative)) {
            return Ok(known.clone());
        }
        // The planner inlines functions, and so resolves the names in their bodies.
        let settings = self.stmt.session.mark_settings();
        adopt_stored_settings(&self.stmt, Some(&table.owner));
        let merger = TableMerger::new(&self.stmt.as_role(&table.owner), table, is_tentative);
        self.stmt.session.restore_settings(&settings);
        let merger = Arc::new(merger?);
        self.tables.insert((written.id, is_tentative), merger.clone());
        Ok(merger)
    }
}

/// Gives an owner's functions the search path and the custom settings with which that owner's sessions begin. Those of
/// the writer would let it choose the code that runs as the owner.
fn adopt_stored_settings(stmt: &Statement, owner: Option<&str>) {
    let Some(database) = stmt.catalog.database(stmt.session.database()) else { return };
    let mut settings = settings_in(&database.notes.hints);
    if let Some(role) = owner.and_then(|owner| stmt.catalog.roles().named(owner)) {
        for scope in [None, Some(database.id)] {
            let of_scope = role.settings.iter().filter(|setting| setting.database == scope);
            settings.extend(of_scope.map(|setting| (setting.name.clone(), setting.value.clone())));
        }
    }
    for (name, value) in settings {
        if name.eq_ignore_ascii_case("search_path") || name.contains('.') {
            // A login passes over an invalid value too.
            let _unless_invalid = stmt.session.restore_setting(&name, Some(&value));
        }
    }
}

/// Runs the code of a table's owner under [its settings](adopt_stored_settings).
pub(crate) async fn with_settings_of<T>(stmt: &Statement, owner: &str, work: impl Future<Output = T>) -> T {
    let settings = stmt.session.mark_settings();
    adopt_stored_settings(stmt, Some(owner));
    let result = work.await;
    stmt.session.restore_settings(&settings);
    result
}

/// A schema change under way, a lack of time or memory, or a sequence out of reach. An error with a context comes from
/// a function, which can raise any SQLSTATE.
fn may_pass(error: &SqlError, turn: &Turn) -> bool {
    // A copy shows no later write until this one is done, so it waits only for memory.
    if turn.is_tentative {
        return error.state == SqlState::OUT_OF_MEMORY && error.context.is_none();
    }
    error.is_conflict
        || matches!(error.state, SqlState::QUERY_CANCELED | SqlState::OUT_OF_MEMORY)
        || error.context.is_none() && matches!(error.state.class(), "08" | "40" | "53" | "57")
}

/// Runs users' functions for [`FUNCTION_TIME_MAX`] at most.
pub(super) async fn bounded<T>(stmt: &Statement, work: impl Future<Output = Result<T>>) -> Result<T> {
    stmt.cancel.set_timeout(Some(FUNCTION_TIME_MAX));
    let result = work.await;
    stmt.cancel.set_timeout(None);
    result
}
