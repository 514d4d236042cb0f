//! Foreign keys: no row without its parent.
//!
//! ```text
//!   a row is added, or refers to another parent    the parent's key is looked for, under a key-share lock
//!   a parent goes, or gets another key             rows that refer to it are looked for, gaps under locks, too
//! ```
//! Each side reads under locks what the other writes, and two-phase locking does the rest. A key breaks a constraint when some
//! row refers to it and no parent has it, whoever brought that about. So it is enough to remember keys: a row whose parent is
//! there when it is written is never looked at again, since whoever takes the parent away looks for rows.
//!
//! Parents that are missing, and keys that parents have lost, are looked at in batches when the statement has made all its
//! writes. Where the constraint is deferred, those that break it are looked at again before the commit ([`Deferred`]).
//!
//! Between regional tables, writers also keep the parents' [`flags`], even where checks are disabled.

mod carried;
mod deferred;
mod flag_check;
mod flags;
mod follow;
mod global;
mod link;
mod moving;
mod parents;
mod period;
mod referenced;
mod references;
mod search;
mod turn;
mod unindexed;
mod validation;

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, Matching, TableRef};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_kv_api::LockWait;
use meridian_plan::modify::Modify;
use meridian_plan::same_value;
use meridian_types::Key;

pub use deferred::{Deferred, DeferredMark};
pub(crate) use flag_check::check_flags;
pub use flag_check::{FlagCheck, needed_flags};
pub use flags::Children;
pub(crate) use follow::{Cause, KeyChange, KeyEvent, delete_children, nested, with_context};
pub(crate) use global::lock_all_children;
pub(crate) use link::{Link, Side};
pub(crate) use referenced::ReferencedEntries;
pub(crate) use references::References;
pub(crate) use search::child_regions;
pub use validation::KeyValidation;

use crate::context::Statement;
use crate::dml::TableRow;
use crate::table::Homes;

/// The foreign keys that writes to a table concern.
#[derive(Debug)]
pub(crate) struct Watch {
    /// The table's own.
    own: Vec<Arc<Link>>,
    /// Those that refer to it.
    pointing: Vec<Arc<Link>>,
    /// The secondary entries that those refer to.
    entries: Option<ReferencedEntries>,
    /// `false` if checks and actions are disabled. The links are then those that keep flags.
    is_checked: bool,
    /// The oids of the keys that are disabled while others are not. Their links are there only if they keep flags.
    skipped: Vec<u32>,
}

impl Watch {
    /// What a write has to look at; `None` where foreign keys ask nothing of it.
    pub(crate) fn of(catalog: &CatalogSnapshot, write: &Modify) -> Result<Option<Arc<Watch>>> {
        // Partitions look at their rows themselves.
        let looks = write.has_keys && write.routing.is_none();
        looks.then(|| Watch::new(catalog, &write.table).map(Arc::new)).transpose()
    }

    pub(crate) fn new(catalog: &CatalogSnapshot, table: &TableRef) -> Result<Watch> {
        let is_checked = !catalog.skips_all_keys(table);
        if !is_checked && table.row_region.is_none() {
            return Ok(Watch {
                own: Vec::new(),
                pointing: Vec::new(),
                entries: None,
                is_checked,
                skipped: Vec::new(),
            });
        }
        let link = |child: &TableRef, key| Link::new(catalog, child, key).map(Arc::new);
        let own = table.enforced_keys().map(|key| link(table, key));
        // A partitioned table has no rows that could refer to others; its partitions have the same keys.
        let pointing =
            catalog.keys_to_rows(table).into_iter().filter(|(child, _)| child.partitioning.is_none());
        let pointing =
            pointing.map(|(child, key)| Link::to_rows_of(catalog, child, key, table).map(Arc::new));
        let mut watch = Watch {
            own: own.collect::<Result<_>>()?,
            pointing: pointing.collect::<Result<_>>()?,
            entries: ReferencedEntries::of(catalog, table)?,
            is_checked: true,
            skipped: Vec::new(),
        };
        if !is_checked {
            return Ok(watch.unchecked());
        }
        if table.notes.skips_keys {
            let links = watch.own.iter().chain(&watch.pointing);
            let skipped = links.filter(|link| catalog.skips_key(table, link.child(), link.key().oid));
            let skipped: Vec<u32> = skipped.map(|link| link.key().oid).collect();
            let stays = |link: &Arc<Link>| link.keeps_flags() || !skipped.contains(&link.key().oid);
            watch.own.retain(stays);
            watch.pointing.retain(stays);
            if watch.pointing.is_empty() {
                watch.entries = None;
            }
            watch.skipped = skipped;
        }
        Ok(watch)
    }

    /// `false` for a link that only keeps flags.
    fn checks(&self, link: &Link) -> bool {
        self.is_checked && !self.skipped.contains(&link.key().oid)
    }

    fn unchecked(&self) -> Watch {
        let flagged = |links: &[Arc<Link>]| links.iter().filter(|link| link.keeps_flags()).cloned().collect();
        Watch {
            own: flagged(&self.own),
            pointing: flagged(&self.pointing),
            entries: None,
            is_checked: false,
            skipped: Vec::new(),
        }
    }

    /// The watch of a session whose role is `replica`; `None` if it has nothing to do.
    pub(crate) fn for_replica(&self) -> Option<Arc<Watch>> {
        self.has_link(Link::keeps_flags).then(|| Arc::new(self.unchecked()))
    }

    /// `true` if new rows may have to write flags.
    pub(crate) fn flags_parents(&self) -> bool {
        self.own.iter().any(|link| link.keeps_flags())
    }

    /// Rows were added.
    pub(crate) async fn added(&self, stmt: &Statement, rows: &[TableRow]) -> Result<()> {
        self.refer(stmt, rows, |_, _| true).await
    }

    /// Rows were changed: in these columns, if at all.
    pub(crate) async fn changed(
        &self,
        stmt: &Statement,
        old: &[TableRow],
        new: &[TableRow],
        changed: &[usize],
    ) -> Result<()> {
        for link in self.pointing.iter().filter(|link| link.keeps_flags()) {
            Box::pin(link.flag_moved(stmt, old, new)).await?;
        }
        for link in self.pointing.iter().filter(|link| link.to().iter().any(|o| changed.contains(o))) {
            self.rekeyed(stmt, link, old, new).await?;
        }
        let differs = |link: &Link, at: usize| {
            let (old, new) = (&old[at], &new[at]);
            let mut parts = link.from().iter().enumerate();
            parts.any(|(part, &o)| changed.contains(&o) && !link.is_same_value(part, &old[o], &new[o]))
                || link.moves_child(old, new)
        };
        self.refer(stmt, new, differs).await
    }

    /// Parents may have got other keys.
    async fn rekeyed(
        &self,
        stmt: &Statement,
        link: &Arc<Link>,
        old: &[TableRow],
        new: &[TableRow],
    ) -> Result<()> {
        let keys = old.iter().zip(new).map(|(old, new)| (link.key_with_region(old), pick(new, link.to())));
        // Children follow a key that is only spelled differently, such as 1.0 and 1.00.
        let changes = keys.filter(|(old, new)| !old.iter().zip(new).all(|(a, b)| same_value(a, b)));
        let changes = changes.map(|(key, next)| KeyChange { key, next: Some(next) }).collect();
        self.gone(stmt, link, Cause::Changed, changes).await
    }

    /// Rows have moved to the partition `to`. A key that refers to a table above both partitions sees an update. One that
    /// refers to the old partition itself sees a deletion.
    ///
    /// # Errors
    /// 0A000 if the rows leave a partitioned table that a key refers to, as in PostgreSQL.
    pub(crate) async fn moved(
        &self,
        stmt: &Statement,
        old: &[TableRow],
        new: &[TableRow],
        to: &TableRef,
    ) -> Result<()> {
        let above = stmt.catalog.partition_ancestors(to);
        for link in &self.pointing {
            let referenced = link.key().parent;
            if above.iter().any(|table| table.id == referenced) {
                self.rekeyed(stmt, link, old, new).await?;
            } else if referenced == link.parent().id {
                self.lost(stmt, link, old).await?;
            } else {
                let what = "moving a row out of a partitioned table that a foreign key references";
                return Err(SqlError::unsupported(what).with_hint("Delete the row, and insert it again."));
            }
        }
        Ok(())
    }

    /// Makes new children of rows wait. Call it before the rows are removed: a read of an own write takes no lock.
    pub(crate) async fn before_removal(&self, stmt: &Statement, rows: &[TableRow]) -> Result<()> {
        let Some(entries) = &self.entries else { return Ok(()) };
        entries.lock_of_rows(stmt, rows, LockWait::Wait).await.map(drop)
    }

    /// Rows were removed.
    pub(crate) async fn removed(&self, stmt: &Statement, rows: &[TableRow]) -> Result<()> {
        for link in &self.pointing {
            self.lost(stmt, link, rows).await?;
        }
        Ok(())
    }

    async fn lost(&self, stmt: &Statement, link: &Arc<Link>, rows: &[TableRow]) -> Result<()> {
        let changes = rows.iter().map(|row| KeyChange { key: link.key_with_region(row), next: None });
        self.gone(stmt, link, Cause::Removed, changes.collect()).await
    }

    async fn gone(
        &self,
        stmt: &Statement,
        link: &Arc<Link>,
        cause: Cause,
        changes: Vec<KeyChange>,
    ) -> Result<()> {
        if self.checks(link) {
            return gone(stmt, link, cause, changes).await;
        }
        Box::pin(link.flag_referred(stmt, changes.into_iter().map(|change| change.key).collect())).await
    }

    /// The keys of the parents that a new or changed row needs.
    pub(crate) fn parent_keys(
        &self,
        stmt: &Statement,
        old: Option<&[Datum]>,
        new: &[Datum],
    ) -> Result<Vec<Key>> {
        let mut keys = Vec::new();
        for link in self.own.iter().filter(|link| !link.key().has_period) {
            if let Some(values) = link.reference(stmt, new)?
                && old.is_none_or(|old| !link.is_same_key(&pick(old, link.from()), &values))
            {
                keys.extend(link.parent_places(
                    stmt,
                    &Homes::of(stmt, link.parent()),
                    Side::Child,
                    &values,
                )?);
            }
        }
        Ok(keys)
    }

    /// Looks for the parents of rows in a table that lies by region, and flags them where W-3 needs it.
    async fn refer_by_region(&self, stmt: &Statement, link: &Arc<Link>, rows: Vec<&TableRow>) -> Result<()> {
        let mut children = Vec::with_capacity(rows.len());
        for row in rows {
            let key = match self.checks(link) {
                true => link.reference(stmt, row)?,
                false => Some(pick(row, link.from())).filter(|key| !key.iter().any(Datum::is_null)),
            };
            children.extend(key.map(|key| link.children_of(row, key)));
        }
        if children.is_empty() {
            return Ok(());
        }
        let orphans = link.adopt(stmt, Side::Child, children).await?;
        let checked = orphans.into_iter().filter(|_| self.checks(link));
        push(stmt, link, Cause::Referring, checked.map(|key| KeyChange { key, next: None }).collect())
    }

    /// Looks for the parents of rows.
    async fn refer(
        &self,
        stmt: &Statement,
        rows: &[TableRow],
        concerns: impl Fn(&Link, usize) -> bool,
    ) -> Result<()> {
        let mut references = References::default();
        self.gather(stmt, rows, concerns, &mut references).await?;
        references.check(stmt).await
    }

    /// Adds the parents that rows need to `references`. Those in regional tables are looked for at once.
    pub(crate) async fn gather<'w>(
        &'w self,
        stmt: &Statement,
        rows: &[TableRow],
        concerns: impl Fn(&Link, usize) -> bool,
        references: &mut References<'w>,
    ) -> Result<()> {
        for link in &self.own {
            let rows: Vec<&TableRow> =
                rows.iter().enumerate().filter(|(at, _)| concerns(link, *at)).map(|(_, row)| row).collect();
            if link.has_regional_parent() {
                Box::pin(self.refer_by_region(stmt, link, rows)).await?;
            } else {
                references.add(stmt, link, &rows)?;
            }
        }
        Ok(())
    }
}

fn pick(row: &[Datum], ordinals: &[usize]) -> Vec<Datum> {
    ordinals.iter().map(|&o| row[o].clone()).collect()
}

/// Parents have lost keys, which are looked at together at the statement's end. Once memory is scarce, only those are kept
/// to which a row refers: a later write that refers to another one looks for its parent.
async fn gone(stmt: &Statement, link: &Arc<Link>, cause: Cause, mut changes: Vec<KeyChange>) -> Result<()> {
    changes.retain(|change| !change.key.iter().any(Datum::is_null));
    let triggers = stmt.catalog.triggers(link.child());
    let of_statements = || triggers.iter().filter(|trigger| !trigger.is_of_rows);
    let needs_rows = of_statements().any(|trigger| !trigger.sees_empty_actions);
    let fires_anyway = !needs_rows && of_statements().next().is_some();
    let looks_now = needs_rows || stmt.memory.used() > stmt.memory.least_share();
    if !changes.is_empty() && looks_now && !link.key().has_period {
        // One key stays, so that the action runs and fires the child's statement triggers.
        let kept = changes.pop_if(|_| fires_anyway);
        changes = follow::referred_to(stmt, &link.finder(stmt)?, link.locking(cause), changes).await?;
        changes.extend(kept);
    }
    push(stmt, link, cause, changes)
}

fn push(stmt: &Statement, link: &Arc<Link>, cause: Cause, keys: Vec<KeyChange>) -> Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    let bytes = |key: &[Datum]| key.iter().map(|d| size_of::<Datum>() + d.heap_size()).sum::<usize>();
    let held =
        keys.iter().map(|k| size_of::<KeyChange>() + bytes(&k.key) + k.next.as_deref().map_or(0, bytes));
    stmt.events.hold(&stmt.memory, held.sum())?;
    stmt.events.push_keys(KeyEvent { link: link.clone(), cause, keys });
    Ok(())
}

impl Link {
    /// What a row refers to; `None` where it refers to nothing.
    ///
    /// # Errors
    /// 23503 for a row that MATCH FULL refuses.
    fn reference(&self, stmt: &Statement, row: &[Datum]) -> Result<Option<Vec<Datum>>> {
        self.reference_of(stmt, pick(row, self.from()))
    }

    /// The same for the values of the key's columns.
    fn reference_of(&self, stmt: &Statement, values: Vec<Datum>) -> Result<Option<Vec<Datum>>> {
        if self.mixes_nulls(&values) {
            return Err(self.mixed(stmt));
        }
        Ok(Some(values).filter(|values| !values.iter().any(Datum::is_null)))
    }

    /// `true` if MATCH FULL refuses the values, because only some of them are NULL.
    fn mixes_nulls(&self, values: &[Datum]) -> bool {
        self.key().matching == Matching::Full
            && values.iter().any(Datum::is_null)
            && !values.iter().all(Datum::is_null)
    }

    #[cold]
    fn mixed(&self, stmt: &Statement) -> SqlError {
        self.refused(stmt).with_detail("MATCH FULL does not allow mixing of null and nonnull key values.")
    }

    /// 23503 for whoever has written a row that refers.
    #[cold]
    fn refused(&self, stmt: &Statement) -> SqlError {
        let (child, key) = (self.child(), self.key());
        if self.is_unfinished() {
            return crate::table::unfinished_change(child);
        }
        let (rule, name) = if key.interleaves {
            ("interleaving in parent", &self.parent().name)
        } else {
            ("foreign key constraint", &key.name)
        };
        let message = format!("insert or update on table \"{}\" violates {rule} \"{name}\"", child.name);
        SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, message)
            .with_table(stmt.catalog.schema_name(child), child.name.clone())
            .with_constraint(key.name.clone())
    }
}
