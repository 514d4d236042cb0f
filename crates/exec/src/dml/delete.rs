//! DELETE, and what follows a row that is interleaved in.

use std::collections::HashSet;

use bytes::Bytes;
use meridian_catalog::{TableRef, TriggerEvent};
use meridian_datum::{Batch, Datum, Result, SqlError, SqlState};
use meridian_kv_api::{KvWrite, Locking};
use meridian_plan::Plan;
use meridian_types::{Key, Span};

use super::constraints::key_text;
use super::{Changes, TableRow, Target, Triggers, WRITE_ROWS, lock_vacated, partitioned, refuse_newer};
use crate::changes::Written;
use crate::context::Statement;
use crate::events::Event;
use crate::foreign_keys::{Watch, delete_children};
use crate::large::{self, RowWrite};
use crate::spill::RowStore;
use crate::table::{IndexReader, TableWriter};

/// Runs a DELETE; returns how many rows were removed.
pub(super) async fn run(target: &Target<'_>, input: &Plan, out: &mut Vec<Batch>) -> Result<u64> {
    let stmt = target.ctx.stmt;
    let width = target.plan.width();
    let keeps_rest = target.plan.returning.is_some() && input.types.len() > width;
    let may_repeat = super::may_repeat(input);
    let rows_max = target.rows_at_once();
    let mut seen: HashSet<Key> = HashSet::new();
    let mut op = target.input(input)?;
    let (mut removed, mut is_read) = (0, false);
    while !is_read {
        let (mut batches, mut read) = (RowStore::new(stmt), 0);
        while read < rows_max && !is_read {
            stmt.checkpoint().await?;
            let Some(batch) = op.next().await? else {
                is_read = true;
                break;
            };
            read += batch.len();
            batches.push(stmt, batch).await?;
        }
        let (mut batches, mut next) = (batches.finish(stmt).await?, 0);
        while let Some(batch) = batches.take(stmt, next).await? {
            next += 1;
            stmt.checkpoint().await?;
            let mut changes = Changes { old: Vec::with_capacity(batch.len()), ..Changes::default() };
            for r in 0..batch.len() {
                let mut row = batch.row(r);
                let rest = row.split_off(width);
                if !may_repeat || seen.insert(target.key(&row)?) {
                    changes.old.push(row);
                    changes.rest.extend(keeps_rest.then_some(rest));
                }
            }
            removed += target.apply(changes, &input.types, out).await?;
        }
    }
    Ok(removed)
}

/// Removes rows with all their entries.
pub(crate) async fn remove(target: &Target<'_>, rows: &[TableRow]) -> Result<()> {
    let stmt = target.ctx.stmt;
    if let Some(parts) = &target.parts {
        Box::pin(partitioned::remove(parts, rows)).await?;
        return target.wrote_parts(TriggerEvent::Delete, rows, &[]).await;
    }
    target.check_unchanged("deleted", rows)?;
    for chunk in rows.chunks(WRITE_ROWS.piece_of(rows.len())) {
        let mut writes = Vec::with_capacity(chunk.len() * (1 + target.writer.secondary.len()));
        lock_vacated(stmt, &target.writer, chunk, None).await?;
        if let Some(watch) = &target.watch {
            Box::pin(watch.before_removal(stmt, chunk)).await?;
        }
        if !target.plan.children.is_empty() {
            Box::pin(remove_children(target, chunk, &mut writes)).await?;
        }
        for row in chunk {
            target.writer.delete(target.writer.primary.key(row)?, row, &mut writes)?;
        }
        stmt.write(writes).await?;
        target.note_rows(Written::Deleted(chunk)).await?;
        if let Some(watch) = &target.watch {
            Box::pin(watch.removed(stmt, chunk)).await?;
        }
        if let Some(triggers) = &target.triggers {
            Box::pin(triggers.after(stmt, TriggerEvent::Delete, chunk, &[], &[])).await?;
        }
    }
    Ok(())
}

/// Removes rows of a partition that are on their way to another one.
pub(super) async fn remove_quietly(target: &Target<'_>, rows: &[TableRow]) -> Result<()> {
    target.check_unchanged("updated", rows)?;
    let keys = rows.iter().map(|row| target.writer.primary.key(row)).collect::<Result<_>>()?;
    super::lock_rekeyed(target.ctx.stmt, &target.writer, keys).await?;
    lock_vacated(target.ctx.stmt, &target.writer, rows, None).await?;
    if let Some(watch) = &target.watch {
        Box::pin(watch.before_removal(target.ctx.stmt, rows)).await?;
    }
    if !target.plan.children.is_empty() {
        Box::pin(refuse_children_of(target, rows)).await?;
    }
    target.note_rows(Written::Deleted(rows)).await?;
    for chunk in rows.chunks(WRITE_ROWS.piece_of(rows.len())) {
        let mut writes = Vec::with_capacity(chunk.len() * (1 + target.writer.secondary.len()));
        for row in chunk {
            target.writer.delete(target.writer.primary.key(row)?, row, &mut writes)?;
        }
        target.ctx.stmt.write(writes).await?;
    }
    Ok(())
}

/// Every table below these, in order of depth.
fn descendants(stmt: &Statement, children: &[TableRef]) -> Vec<TableRef> {
    let mut all: Vec<TableRef> = children.to_vec();
    let mut at = 0;
    while at < all.len() {
        let below: Vec<TableRef> = stmt.catalog.children(all[at].id).cloned().collect();
        for t in below {
            if !all.iter().any(|a| a.id == t.id) {
                all.push(t);
            }
        }
        at += 1;
    }
    all
}

/// Removes the rows interleaved in some rows, or refuses where the table says so.
async fn remove_children(target: &Target<'_>, parents: &[TableRow], writes: &mut Vec<KvWrite>) -> Result<()> {
    let stmt = target.ctx.stmt;
    let families = families(target, parents).await?;
    // Without triggers nothing can tell the order, so whole families go with their parents' writes.
    let (watched, plain): (Vec<_>, Vec<_>) = target.plan.children.iter().cloned().partition(|child| {
        child.interleave.is_some_and(|i| i.cascade)
            && descendants(stmt, std::slice::from_ref(child))
                .iter()
                .any(|table| Triggers::of(stmt, table).is_some())
    });
    for child in watched {
        let spans = family_spans(target, parents)?;
        let bytes = spans.iter().map(|span| size_of::<Span>() + 2 * span.start.as_bytes().len());
        stmt.events.hold(&stmt.memory, bytes.sum())?;
        stmt.events.push(Event::Orphans(Orphans { child, spans }));
    }
    for child in descendants(stmt, &plain) {
        let rows = rows_below(stmt, &families, &child)?;
        let Some((parent, ..)) = rows.first() else { continue };
        if !child.interleave.is_some_and(|i| i.cascade) {
            return Err(still_referenced(target, &parents[*parent], &child));
        }
        if stmt.catalog.has_publications() {
            stmt.catalog.check_replica_identity(&child, true)?;
        }
        refuse_newer(stmt, || Ok(rows.iter().map(|(_, key, _)| key.clone()).collect())).await?;
        let writer = TableWriter::new(&stmt.catalog, &child)?;
        let mut removed = Vec::with_capacity(rows.len());
        for (_, child_key, mut child_row) in rows {
            if large::in_row(&child_row) {
                let write = RowWrite { table: &child, writer: &writer, assigned: None };
                write.load(stmt, None, &mut child_row).await?;
            }
            writer.delete(child_key, &child_row, writes)?;
            removed.push(child_row);
        }
        lock_vacated(stmt, &writer, &removed, None).await?;
        stmt.note_rows(&child, &writer, Written::Deleted(&removed)).await?;
        // Their removal is written together with the row's, and what it means is looked at afterwards.
        if target.watch.is_some() {
            Box::pin(Watch::new(&stmt.catalog, &child)?.removed(stmt, &removed)).await?;
        }
    }
    Ok(())
}

/// For each row, everything that lies below its key, locked.
async fn families(target: &Target<'_>, rows: &[TableRow]) -> Result<Vec<Vec<(Key, Bytes)>>> {
    target.ctx.stmt.written_in_each(&family_spans(target, rows)?, Locking::EXCLUSIVE).await
}

fn family_spans(target: &Target<'_>, rows: &[TableRow]) -> Result<Vec<Span>> {
    rows.iter().map(|row| Ok(Span::prefix(&target.writer.primary.key(row)?))).collect()
}

/// The rows of an interleaved table that lie below deleted parents.
#[derive(Debug)]
pub(crate) struct Orphans {
    child: TableRef,
    spans: Vec<Span>,
}

impl Orphans {
    /// Deletes them as the cascade of a foreign key does.
    pub(crate) async fn follow(self, outer: &Statement) -> Result<()> {
        let (stmt, child) = (&outer.for_action(&self.child), &self.child);
        let triggers = Triggers::of(stmt, child);
        if let Some(triggers) = &triggers {
            triggers.before_statement(stmt, TriggerEvent::Delete, &[]).await?;
        }
        stmt.nested_writes.hold_rows();
        let families = stmt.written_in_each(&self.spans, Locking::EXCLUSIVE).await?;
        let (mut rows, mut memory) = (Vec::new(), stmt.memory.reservation());
        let found = rows_below(stmt, &families, child)?;
        refuse_newer(stmt, || Ok(found.iter().map(|(_, key, _)| key.clone()).collect())).await?;
        for (_, _, mut row) in found {
            if large::in_row(&row) {
                large::load_row(stmt, &child.columns, &mut row).await?;
            }
            memory.grow(row.iter().map(Datum::heap_size).sum())?;
            rows.push(row);
        }
        if !rows.is_empty() && stmt.catalog.has_publications() {
            stmt.catalog.check_replica_identity(child, true)?;
        }
        delete_children(stmt, child, rows).await?;
        match &triggers {
            Some(triggers) => triggers.after_statement(stmt, TriggerEvent::Delete, &[]).await,
            None => Ok(()),
        }
    }
}

/// The rows of one table among [`families`], each with the position of its family. Large values are not read.
fn rows_below(
    stmt: &Statement,
    families: &[Vec<(Key, Bytes)>],
    table: &TableRef,
) -> Result<Vec<(usize, Key, TableRow)>> {
    let all: Vec<usize> = (0..table.columns.len()).collect();
    let reader = IndexReader::new(&stmt.catalog, table, &table.primary, &all)?.with_stand_ins();
    let mut out = Vec::new();
    for (at, family) in families.iter().enumerate() {
        for (key, value) in family {
            if reader.is_row(key.as_bytes())? {
                out.push((at, key.clone(), reader.read_row(key.as_bytes(), value)?));
            }
        }
    }
    Ok(out)
}

/// A row that moves to another key must not leave children behind.
pub(super) async fn refuse_children(target: &Target<'_>, old: &[TableRow], new: &[TableRow]) -> Result<()> {
    if target.plan.children.is_empty() {
        return Ok(());
    }
    let mut moved = Vec::new();
    for (old, new) in old.iter().zip(new) {
        if target.writer.primary.key(old)? != target.writer.primary.key(new)? {
            moved.push(old.clone());
        }
    }
    refuse_children_of(target, &moved).await
}

/// Fails if a row that leaves its key or its partition has interleaved rows.
async fn refuse_children_of(target: &Target<'_>, moved: &[TableRow]) -> Result<()> {
    let stmt = target.ctx.stmt;
    for rows in moved.chunks(WRITE_ROWS.piece_of(moved.len())) {
        let families = families(target, rows).await?;
        for child in descendants(stmt, &target.plan.children) {
            if let Some((parent, ..)) = rows_below(stmt, &families, &child)?.first() {
                return Err(still_referenced(target, &rows[*parent], &child));
            }
        }
    }
    Ok(())
}

#[cold]
fn still_referenced(target: &Target<'_>, row: &TableRow, child: &TableRef) -> SqlError {
    let table = &target.plan.table;
    let message = format!(
        "update or delete on table \"{}\" violates interleaving of table \"{}\"",
        table.name, child.name
    );
    let key = key_text(target.ctx.stmt, table, &target.writer.primary, row);
    SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, message)
        .with_detail(format!("{key} is still referenced from table \"{}\".", child.name))
        .with_table(target.ctx.stmt.catalog.schema_name(table), table.name.clone())
}
