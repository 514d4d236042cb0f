//! Takes the buffered rows of an open transaction through a schema change (docs/decisions/0118).
//!
//! ```text
//!   buffered row + committed row --[converted, after a rewrite]--> entries of the new indexes, new constraints
//! ```
//! The transaction has locked the rows that it changes, so their committed versions are those that it replaces, and
//! those from which a backfill has made its entries.
//!
//! Invariant: afterwards the buffer holds the writes that the same changes of rows make under the new descriptors, and
//! no write to an index or a storage that these lack.

mod closure;
mod footprint;
mod held;
mod rows;
mod unused;

use std::collections::HashSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, IndexDesc, IndexState, ObjectId, TableDesc, TableId, TableRef};
use meridian_datum::Result;
use meridian_kv_api::{Locking, ReadLock};
use meridian_plan::modify::Check;
use meridian_plan::{plan_check, plan_domain_check, same_value};
use meridian_types::{Key, Span, Timestamp};

use crate::context::Statement;
use crate::dml::{Constraints, TableRow, WRITE_ROWS, duplicate_key};
use crate::eval::Row;
use crate::foreign_keys::{Link, Watch, with_context};
use crate::table::{IndexWriter, Prefix, TableWriter, check_writable, outdated_plan};
pub use closure::{Closure, Heeded};
pub use footprint::Footprint;
pub(crate) use rows::RowChange;

/// The storages that each rewritten table has left, in their order.
pub type Rewrites = std::collections::BTreeMap<TableId, Vec<Departure>>;

/// A storage as it was before its successor replaced it.
#[derive(Clone, Debug)]
pub struct Departure {
    /// A catalog that has the storage and its successor.
    pub catalog: Arc<CatalogSnapshot>,
    /// A timestamp of that catalog. Unless the storage is the transaction's own, it is the storage's last.
    pub at: Timestamp,
}

/// One carry of a transaction. The statement has the new catalog.
pub struct Carry<'a> {
    pub statement: &'a Statement,
    /// The catalog for which the buffered rows were encoded.
    pub old: &'a CatalogSnapshot,
    /// A timestamp at which that catalog was still in force, and the transaction had locked its rows.
    pub old_at: Timestamp,
    /// The objects that the transaction has used.
    pub used: &'a [ObjectId],
    pub rewrites: &'a Rewrites,
    /// The tables for whose rows a new trigger or default waits. Rows of other tables must not miss one.
    pub awaited: &'a [TableId],
}

impl Carry<'_> {
    /// Carries all tables. Returns `true` if some rows have missed a trigger or a default.
    ///
    /// # Errors
    /// A conflict if the rows cannot be carried, or the violation of a new constraint. The caller undoes the writes.
    pub fn run(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let catalog = &self.statement.catalog;
            let pair = |id: &ObjectId| self.old.table(TableId(id.0)).zip(catalog.table(TableId(id.0)));
            let tables: Vec<(&TableRef, &TableRef)> = self.used.iter().filter_map(pair).collect();
            // A lock on an entry that is no longer maintained protects no foreign key.
            let has_lost_locks = tables.iter().any(|(old, new)| old.indexes_lost_in(new).next().is_some());
            if has_lost_locks {
                self.forget_retyped_keys()?;
            }
            let (mut carried, mut has_missed) = (Vec::new(), false);
            for (old, new) in tables.into_iter().filter(|(_, new)| new.partitioning.is_none()) {
                // A conversion, or a constraint on a column that has lost its type, would read the placeholders.
                if self.statement.deferred.pending_tables().contains(&old.id)
                    && (old.storage != new.storage || !old.commit_timestamps().eq(new.commit_timestamps()))
                {
                    return Err(outdated_plan());
                }
                rows::carry_calls(self, old, new)?;
                self.forget_suspects(old, new);
                let watch = Watch::new(catalog, new)?;
                let is_changed = old.meaning() != new.meaning();
                let misses = self.old.adds_actions(catalog, new.id);
                let is_tightened = |at: &usize| self.old.tightens_domain(catalog, &new.columns[*at].ty);
                let domains: Vec<usize> = (0..new.columns.len()).filter(is_tightened).collect();
                let has_new_link = watch.has_link(|link| has_lost_locks || self.is_new(link));
                if !is_changed && !misses && !has_new_link && domains.is_empty() {
                    continue;
                }
                rows::keep_locks(self, old, new).await?;
                let changes = rows::changes(self, old, new).await?;
                if changes.is_empty() {
                    continue;
                }
                check_writable(new)?;
                if old.notes.barriers != new.notes.barriers || (misses && !self.awaited.contains(&new.id)) {
                    return Err(outdated_plan());
                }
                has_missed |= misses;
                self.check_domains(new, &domains, &changes).await?;
                if is_changed {
                    self.carry_table(old, new, &changes).await?;
                }
                carried.push((watch, changes));
            }
            // Foreign keys come last, because they look into the indexes of other tables.
            let concerns = |link: &Link| has_lost_locks || self.is_new(link);
            for (watch, changes) in &carried {
                watch.check_carried(self.statement, changes, &concerns).await?;
            }
            Ok(has_missed)
        })
    }

    /// Drops the deferred checks of foreign keys whose columns have other types now. The check of the carried rows
    /// defers them again, with the new values.
    fn forget_retyped_keys(&self) -> Result<()> {
        let stmt = self.statement;
        let shape = |catalog: &CatalogSnapshot, child: TableId, oid: u32| {
            let child = catalog.table(child)?;
            let key = child.foreign_keys.iter().find(|key| key.oid == oid)?;
            let link = Link::new(catalog, child, key).ok()?;
            let ends = [(link.child(), link.from()), (link.parent(), link.to())];
            let types = ends.map(|(table, ordinals)| {
                let columns = ordinals.iter().map(|at| &table.columns[*at]);
                columns.map(|c| (c.ty.clone(), table.collation(c.id))).collect::<Vec<_>>()
            });
            Some((types, link.child().notes.skips_keys || link.parent().notes.skips_keys))
        };
        for (child, oid) in stmt.deferred.waiting_keys() {
            let Some((types, is_skipped)) = shape(&stmt.catalog, child, oid) else { continue };
            if shape(self.old, child, oid).is_some_and(|(known, _)| known != types) {
                if is_skipped || stmt.session.is_replica() {
                    return Err(outdated_plan());
                }
                stmt.deferred.forget_keys(child, oid);
            }
        }
        Ok(())
    }

    fn is_new(&self, link: &Link) -> bool {
        let child = self.old.table(link.child().id);
        child.is_none_or(|child| child.foreign_keys.iter().all(|key| key.oid != link.key().oid))
    }

    async fn carry_table(&self, old: &TableDesc, new: &TableRef, changes: &[RowChange]) -> Result<()> {
        let stmt = self.statement;
        let has_moved = old.storage != new.storage;
        self.discard_unused(old, new)?;
        if has_moved {
            let committed = changes.iter().filter_map(|change| change.before.as_ref()).collect();
            rows::lock_moved(stmt, new, committed, ReadLock::Exclusive).await?;
        }
        let after: Vec<TableRow> = changes.iter().filter_map(|change| change.after.clone()).collect();
        self.check_rows(old, new, &after).await?;

        let writer = TableWriter::ignoring_lock(&stmt.catalog, new)?;
        let known = |index: &IndexWriter| {
            let storage = index.successor().map_or(new.storage, |successor| successor.storage);
            let found = indexes(old).find(|(at, known)| (*at, known.id) == (storage, index.id));
            found.filter(|_| !has_moved).map(|(_, known)| known)
        };
        // A backfill may have added entries since the transaction looked for conflicts.
        let is_unproven = |index: &IndexWriter| {
            index.state != IndexState::DeleteOnly
                && known(index)
                    .is_none_or(|known| known.state != IndexState::Public || index.is_of_successor())
        };
        for index in writer.unique_indexes().filter(|index| is_unproven(index)) {
            check_unique(stmt, new, index, changes).await?;
        }
        for index in std::iter::once(&writer.primary).chain(&writer.secondary) {
            if known(index).is_none() {
                write_entries(stmt, index, changes).await?;
            }
        }
        let before = changes.iter().filter_map(|change| change.before.as_deref()).collect();
        stmt.lock_successors(&writer, before, Locking::EXCLUSIVE).await?;
        for exclusion in writer.exclusions.iter().filter(|exclusion| is_unproven(exclusion.index())) {
            exclusion.check(stmt, new, &after).await?;
        }
        Ok(())
    }

    /// Checks the values that the transaction has given to these columns, whose domains have new rules.
    async fn check_domains(&self, table: &TableDesc, columns: &[usize], changes: &[RowChange]) -> Result<()> {
        for &at in columns {
            let check = with_context(self.statement, |ctx| {
                plan_domain_check(ctx, &self.statement.authority(), &table.columns[at].ty)
            })?;
            for RowChange { before, after, .. } in changes {
                let Some(value) = after.as_ref().map(|row| &row[at]) else { continue };
                // A rule that is NOT VALID spares the values that were there.
                if before.as_ref().is_none_or(|row| !same_value(&row[at], value)) {
                    self.statement.ctx().value(&check, Row::Values(std::slice::from_ref(value))).await?;
                }
            }
        }
        Ok(())
    }

    /// Checks NOT NULL, and the CHECK constraints that are new.
    async fn check_rows(&self, old: &TableDesc, new: &TableRef, rows: &[TableRow]) -> Result<()> {
        let mut checks = Vec::new();
        let is_known = |name: &str| {
            new.check_named(name).is_some_and(|check| old.checks.iter().any(|known| known.oid == check.oid))
        };
        // A virtual column may have got another type, and with it other values.
        for (name, text) in
            new.write_checks().into_iter().filter(|(name, _)| new.has_virtual_columns() || !is_known(name))
        {
            let condition =
                with_context(self.statement, |ctx| plan_check(ctx, &self.statement.authority(), new, &text))?;
            checks.push(Check { name, condition, of_view: false });
        }
        let constraints = Constraints::new(new, &checks);
        for rows in rows.chunks(WRITE_ROWS.piece_of(rows.len())) {
            self.statement.checkpoint().await?;
            constraints.check(self.statement.ctx(), rows).await.map_err(|(_, error)| error)?;
        }
        Ok(())
    }
}

/// A table and its successor.
fn storages(table: &TableDesc) -> impl Iterator<Item = &TableDesc> {
    std::iter::once(table).chain(table.successor.as_deref().map(|successor| &successor.table))
}

/// The indexes that writers of a table maintain, each with its storage.
fn indexes(table: &TableDesc) -> impl Iterator<Item = (TableId, &IndexDesc)> {
    storages(table).flat_map(|table| table.all_indexes().map(move |index| (table.storage, index)))
}

pub(crate) fn row_span(catalog: &CatalogSnapshot, table: &TableDesc) -> Result<Span> {
    Ok(Prefix::of(catalog, table, &table.primary)?.span())
}

/// Locks the unique keys that the changes take, and checks that no other row has them.
async fn check_unique(
    stmt: &Statement,
    table: &TableDesc,
    index: &IndexWriter,
    changes: &[RowChange],
) -> Result<()> {
    let before = changes.iter().filter_map(|change| change.before.as_ref());
    let vacated: HashSet<Key> = before.filter_map(|row| index.existing_constrained_key(row)).collect();
    let (mut seen, mut taken) = (HashSet::new(), Vec::new());
    for row in changes.iter().filter_map(|change| change.after.as_ref()) {
        let Some(key) = index.constrained_key(row)? else { continue };
        if !seen.insert(index.identity(&key)?) {
            return Err(duplicate_key(stmt, table, index, row));
        }
        if !vacated.contains(&key) {
            taken.push((key, row));
        }
    }
    for taken in taken.chunks(WRITE_ROWS.piece_of(taken.len())) {
        let mut locked: Vec<Key> = taken.iter().map(|(key, _)| key.clone()).collect();
        let (homes, mut places) = (index.homes(stmt), Vec::with_capacity(taken.len()));
        for (key, row) in taken {
            if !index.has_claims() {
                places.push((key.clone(), *row));
                continue;
            }
            // The transaction's own claim may hide the committed one, so all regions are asked.
            let value = index.identity(key)?;
            locked.push(index.claim_key(&value)?);
            let everywhere = homes.everywhere(&value)?.into_iter().filter(|key| !vacated.contains(key));
            places.extend(everywhere.map(|key| (key, *row)));
        }
        stmt.written(locked, Locking::EXCLUSIVE).await?;
        // The transaction's own entries would hide the committed ones.
        let keys: Vec<Key> = places.iter().map(|(key, _)| key.clone()).collect();
        let committed = stmt.wait(rows::snapshot(stmt, None).multi_get(keys, Locking::PLAIN)).await?;
        if let Some(at) = committed.iter().position(Option::is_some) {
            return Err(duplicate_key(stmt, table, index, places[at].1));
        }
    }
    Ok(())
}

/// Replaces the entries of the committed rows. Removals come first, so that rows may trade keys.
async fn write_entries(stmt: &Statement, index: &IndexWriter, changes: &[RowChange]) -> Result<()> {
    let (mut removals, mut additions) = (Vec::new(), Vec::new());
    for changes in changes.chunks(WRITE_ROWS.piece_of(changes.len())) {
        stmt.checkpoint().await?;
        for RowChange { before, after, mark } in changes {
            if let Some(before) = before {
                index.removals(before, &mut removals)?;
            }
            if let Some(after) = after.as_ref().filter(|_| index.state != IndexState::DeleteOnly) {
                let first = additions.len();
                index.entries(after, &mut additions)?;
                if let Some(mark) = mark.filter(|_| index.is_table_primary())
                    && let Some(row) = &mut additions[first].value
                {
                    // Under a new primary key, an update of other columns may have become a move.
                    let has_moved = before.as_ref().is_some_and(|before| index.differs(before, after));
                    *row = mark.for_newcomer(mark.is_newcomer() || has_moved).put_on(row)?.into();
                }
                additions.extend(index.new_claim(before.as_deref(), after)?);
            }
        }
    }
    removals.append(&mut additions);
    if removals.is_empty() { Ok(()) } else { stmt.write(removals).await }
}
