//! Writes in a transaction that has imported a snapshot (docs/decisions/0148).
//!
//! ```text
//!   SET TRANSACTION SNAPSHOT ── queries: a read of the past ── first write: snapshot isolation at that timestamp
//! ```
//! From its first write on, the transaction plans on today's catalog. So the tables must be as they were at the snapshot.

use meridian_catalog::{Authority, CatalogSnapshot};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::Reads;
use meridian_plan::ParsedStatement;
use meridian_plan::planned::AsOf;

use crate::client::Client;
use crate::txn::Txn;
use crate::txn::journal::Lost;

/// Lets the transaction write if this statement may, and checks that it can still read its snapshot.
pub(crate) async fn before_statement(
    client: &mut Client,
    txn: &mut Txn,
    parsed: &ParsedStatement,
) -> Result<()> {
    client.adopt_read_only(txn);
    if !txn.modes.may_begin_writing && txn.modes.pinned.is_none() {
        return Ok(());
    }
    let Some(t) = txn.open().filter(|t| !t.is_failed() && !parsed.ends_transaction()) else {
        return Ok(());
    };
    let at = match (t.modes.pinned, t.modes.as_of) {
        (Some(at), _) => at,
        (None, Some(AsOf::At(at))) if t.is_explicit() && t.frontier().is_none() && parsed.may_write() => at,
        _ => return Ok(()),
    };
    let begins = t.modes.pinned.is_none();
    let reads = t.modes.reads(client.shared.server.cluster.weakest_isolation());
    let present =
        t.attempt.lease.as_ref().map_or_else(|| client.shared.catalog.latest(), |lease| lease.base().clone());
    if begins {
        let refused = |hint: &'static str| {
            let message = "cannot write in this transaction, which has imported a snapshot";
            Err(SqlError::new(SqlState::READ_ONLY_SQL_TRANSACTION, message).with_hint(hint))
        };
        // The reads before the first write are not validated.
        if reads != Reads::Snapshot {
            return refused("Only a REPEATABLE READ transaction can.");
        }
        // The store's transaction is about to be replaced, which would undo those writes.
        if t.attempt.deferred.footprint(|footprint| footprint.writes > 0) {
            return refused("A function has already written a temporary table.");
        }
        // Policies and views would look the reader up in old rows, which a read of the past prevents.
        let who = Authority::of(&present, &client.role(), &client.database, client.identity.is_unlisted);
        if meridian_catalog::check_may_replicate(&who).is_err() {
            return refused("Only superusers and roles with REPLICATION can.");
        }
    }
    let past = client.catalog_at(at).await?;
    check_tables(&past, &present, &client.database)?;
    if let Some(t) = txn.open_mut().filter(|_| begins) {
        (t.modes.pinned, t.modes.as_of, t.modes.may_begin_writing, t.modes.read_only) =
            (Some(at), None, false, false);
        t.attempt.savepoints.iter_mut().for_each(|(_, mark)| mark.modes.read_only = false);
        (t.attempt.kv, t.attempt.kv_read_only, t.attempt.kv_is_spent) = (None, false, false);
        // A retry would read the same snapshot, and meet the same conflict.
        t.journal.lose(Lost::Imported);
        client.note_modes(txn);
    }
    Ok(())
}

/// Refuses to go on if a table of the database has changed since the snapshot. A table that is newer is empty in it.
fn check_tables(past: &CatalogSnapshot, present: &CatalogSnapshot, database: &str) -> Result<()> {
    if past.version() == present.version() {
        return Ok(());
    }
    let database = present.database(database).map(|d| d.id);
    let mut changed =
        present.changed_since(past).into_iter().filter_map(|id| present.table(meridian_catalog::TableId(id)));
    let changed = changed.find(|table| {
        present.schema_by_id(table.schema).map(|schema| schema.database) == database
            && past.table(table.id).is_some_and(|then| then.version != table.version)
    });
    let Some(table) = changed else { return Ok(()) };
    let message = format!("table \"{}\" has been altered since the imported snapshot", table.name);
    Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("Export a new snapshot, or use this one in a transaction that only reads."))
}
