//! The fast path for statements that address one row by its whole primary key, and for INSERT ... VALUES. It builds no
//! operators, and usually makes one or two calls of the store.
//!
//! Everything that does not depend on the parameters is built once, as a [`CompiledPoint`], and cached with the plan.

use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{Batch, Datum, Result};
use meridian_kv_api::{KvWrite, LockWait, Locking};
use meridian_plan::modify::{InsertSource, Modify, ModifyAction, PointDelete, PointSelect, PointUpdate};
use meridian_plan::{Expr, StatementPlan};
use meridian_types::Key;
use smallvec::SmallVec;

use crate::changes::Written;
use crate::context::{Ctx, Statement};
use crate::dml::{self, Constraints, Inserter, Target, duplicate_key, table_batch};
use crate::eval::Row;
use crate::foreign_keys::Watch;
use crate::large::{self, RowWrite};
use crate::ops;
use crate::table::{Hit, IndexReader, Narrowing, Search, TableWriter, Through};

/// The row reader and writer of a point statement, reused by all its executions.
#[derive(Debug)]
pub struct CompiledPoint {
    /// Reads the columns that the statement needs; absent for INSERT.
    reader: Option<IndexReader>,
    writer: Arc<TableWriter>,
    /// Ordinals that an UPDATE assigns to.
    changed: Vec<usize>,
    /// `true` if an UPDATE cannot change any unique key, and so needs no uniqueness check.
    keeps_unique_keys: bool,
    /// The foreign keys that an INSERT must check.
    watch: Option<Arc<Watch>>,
    /// The conflict that writes meet while a rewrite has locked the table.
    writable: Result<()>,
}

impl CompiledPoint {
    /// Returns `None` if the plan is not a point statement.
    pub fn new(plan: &StatementPlan, catalog: &CatalogSnapshot) -> Result<Option<CompiledPoint>> {
        let (table, columns): (_, Option<Vec<usize>>) = match plan {
            StatementPlan::PointSelect(p) => (&p.table, Some(p.columns.clone())),
            StatementPlan::PointUpdate(p) => (&p.table, Some((0..p.table.columns.len()).collect())),
            StatementPlan::PointDelete(p) => (&p.table, Some((0..p.table.columns.len()).collect())),
            StatementPlan::PointInsert(m) => (&m.table, None),
            _ => return Ok(None),
        };
        let writer = match plan {
            // A SELECT uses the writer only to encode its key, and is allowed while the table is rewritten.
            StatementPlan::PointSelect(_) => TableWriter::for_keys(catalog, table)?,
            _ => TableWriter::prepared(catalog, table)?,
        };
        let changed: Vec<usize> = match plan {
            StatementPlan::PointUpdate(p) => writer.changed(p.assignments.iter().map(|(o, _)| *o).collect()),
            _ => Vec::new(),
        };
        let keeps_unique_keys = writer.unique_indexes().all(|i| !i.is_constrained_by(&changed));
        let reader = match columns {
            Some(columns) => {
                Some(IndexReader::new(catalog, table, &table.primary, &columns)?.with_stand_ins())
            }
            None => None,
        };
        let watch = match plan {
            StatementPlan::PointInsert(m) => Watch::of(catalog, m)?,
            _ => None,
        };
        Ok(Some(CompiledPoint {
            reader,
            writer: Arc::new(writer),
            changed,
            keeps_unique_keys,
            watch,
            writable: crate::table::check_writable(table),
        }))
    }

    fn reader(&self) -> &IndexReader {
        self.reader.as_ref().expect("the statement reads a row")
    }

    /// Runs the statement. Returns its result rows, if any, and the number of rows written.
    pub async fn run(&self, stmt: &Statement) -> Result<(Option<Batch>, u64)> {
        match &stmt.planned.plan {
            StatementPlan::PointSelect(p) => Ok((self.select(stmt.ctx(), p).await?, 0)),
            // Boxed to keep the future of a SELECT small: each enclosing future copies it.
            _ => self.write(stmt).await,
        }
    }

    #[async_trait::boxed]
    async fn write(&self, stmt: &Statement) -> Result<(Option<Batch>, u64)> {
        self.writable.clone()?;
        stmt.open_sight();
        stmt.find_cursor_rows().await?;
        let ctx = stmt.ctx();
        let outcome = match &stmt.planned.plan {
            StatementPlan::PointUpdate(p) => self.update(ctx, p).await?,
            StatementPlan::PointDelete(p) => Box::pin(self.delete(ctx, p)).await?,
            StatementPlan::PointInsert(m) => Box::pin(self.insert(ctx, m)).await?,
            _ => panic!("codecs of a point statement were used for another plan"),
        };
        let has_keys = matches!(&stmt.planned.plan, StatementPlan::PointInsert(m) if m.has_keys);
        if has_keys || !self.writer.exclusions.is_empty() {
            stmt.settle().await?;
        }
        Ok(outcome)
    }

    /// Evaluates the primary key. Returns `None` if a value is NULL, because no row can match.
    async fn key(&self, ctx: Ctx<'_>, exprs: &[Expr]) -> Result<Option<SmallVec<[Datum; 4]>>> {
        let mut values: SmallVec<[Datum; 4]> = SmallVec::new();
        for e in exprs {
            let value = match e {
                Expr::Param { .. } | Expr::Const(..) => ctx.scope().datum(e, Row::None)?,
                _ => Box::pin(ctx.constant(e)).await?,
            };
            if value.is_null() {
                return Ok(None);
            }
            values.push(value);
        }
        Ok(Some(values))
    }

    /// Reads the row of a primary key. A `filter` over these `columns`, or over all, may name its region.
    async fn read(
        &self,
        ctx: Ctx<'_>,
        key: &[Datum],
        filter: (Option<&Expr>, Option<&[usize]>),
        locking: Locking,
    ) -> Result<Hit> {
        if self.writer.primary.is_regional() {
            return Box::pin(self.find(ctx, key, filter, locking)).await;
        }
        let (stmt, key) = (ctx.stmt, self.writer.primary.key_of_values(key)?);
        let value = if locking.wait == LockWait::SkipLocked {
            stmt.wait(stmt.txn.multi_get(vec![key.clone()], locking)).await?.pop().flatten()
        } else {
            stmt.wait(stmt.txn.get(key.clone(), locking)).await?
        };
        Ok(value.map(|value| (key, value)))
    }

    /// [`Self::read`] in a regional table.
    async fn find(
        &self,
        ctx: Ctx<'_>,
        key: &[Datum],
        (filter, columns): (Option<&Expr>, Option<&[usize]>),
        locking: Locking,
    ) -> Result<Hit> {
        let all: Vec<usize> = (0..self.reader().types().len()).collect();
        let narrowing =
            Narrowing::by_filter(ctx, &self.writer.primary, filter, columns.unwrap_or(&all)).await;
        let places = [narrowing.places(key, &[])?];
        let search = Search { stmt: ctx.stmt, through: Through::Written, locking, along: None };
        Ok(narrowing.homes.find_rows(search, &places).await?.pop().flatten())
    }

    async fn select(&self, ctx: Ctx<'_>, p: &PointSelect) -> Result<Option<Batch>> {
        if ctx.stmt.may_write() {
            ctx.stmt.open_sight();
        }
        let Some(key) = self.key(ctx, &p.key).await? else { return Ok(None) };
        let locking = ctx.stmt.rows().locking(p.locking);
        let found = self.read(ctx, &key, (p.filter.as_ref(), Some(&p.columns[..])), locking).await?;
        ctx.stmt.note_lookups(&p.table, p.table.primary.id, 1, usize::from(found.is_some()));
        let Some((key, value)) = found else { return Ok(None) };
        let mut batch = self.reader().batch(1);
        self.reader().read(key.as_bytes(), &value, &mut batch)?;
        if self.reader().left_stand_ins(&batch) {
            return large::select(ctx, p, batch).await;
        }
        if let Some(filter) = &p.filter {
            batch = Box::pin(ops::keep(ctx, filter, batch)).await?;
            if batch.is_empty() {
                return Ok(None);
            }
        }
        if p.is_identity {
            Ok(Some(batch))
        } else {
            Box::pin(ops::project(ctx, &p.exprs, &batch)).await.map(Some)
        }
    }

    /// Locks and reads the row. Returns `None` if it does not exist or fails the filter.
    async fn old_row(
        &self,
        ctx: Ctx<'_>,
        key: &[Datum],
        filter: Option<&Expr>,
        locking: Locking,
    ) -> Result<Option<(Key, Vec<Datum>)>> {
        let stmt = ctx.stmt;
        stmt.nested_writes.hold_rows();
        let Some((key, value)) = self.read(ctx, key, (filter, None), locking).await? else {
            return Ok(None);
        };
        let mut old = self.reader().read_row(key.as_bytes(), &value)?;
        if let Some(filter) = filter {
            if large::in_row(&old) {
                large::load_rows(stmt, large::mentioned([filter]), std::slice::from_mut(&mut old)).await?;
            }
            for part in filter.conjuncts() {
                let resolved = ctx.resolve_row([part], Row::Values(&old)).await?;
                if !ctx.scope_with(&resolved).holds(part, Row::Values(&old))? {
                    return Ok(None);
                }
            }
        }
        Ok(Some((key, old)))
    }

    async fn update(&self, ctx: Ctx<'_>, p: &PointUpdate) -> Result<(Option<Batch>, u64)> {
        ctx.stmt.catalog.check_replica_identity_in(ctx.stmt.eval.postgres_version(), &p.table, false)?;
        let Some(key) = self.key(ctx, &p.key).await? else { return Ok((None, 0)) };
        let old = self.old_row(ctx, &key, p.filter.as_ref(), Locking::UPDATE).await?;
        ctx.stmt.note_lookups(&p.table, p.table.primary.id, 1, usize::from(old.is_some()));
        let Some((key, mut old)) = old else { return Ok((None, 0)) };
        if large::in_row(&old) {
            let mut exprs: Vec<&Expr> = p.assignments.iter().map(|(_, e)| e).collect();
            exprs.extend(p.checks.iter().map(|check| &check.condition).chain(p.returning.iter().flatten()));
            let write = RowWrite { table: &p.table, writer: &self.writer, assigned: Some(&self.changed) };
            write.load(ctx.stmt, exprs, &mut old).await?;
            large::load_returned(ctx.stmt, &p.table, p.returns_old.as_deref(), &mut old).await?;
        }
        let row = Row::Values(&old);
        let resolved = ctx.resolve_row(p.assignments.iter().map(|(_, e)| e), row).await?;
        let mut new = dml::assign(ctx.scope_with(&resolved), &old, &p.assignments, row)?;
        self.writer.complete_change(ctx.stmt, Some(&old), &mut new, self.changed.iter().copied())?;
        let new = [new];
        Box::pin(Constraints::new(&p.table, &p.checks).check(ctx, &new)).await.map_err(|(_, e)| e)?;
        let stmt = ctx.stmt;
        stmt.nested_writes.check("updated", [Ok(key)])?;
        if !self.keeps_unique_keys {
            Box::pin(self.check_unique(ctx, p, std::slice::from_ref(&old), &new)).await?;
        }
        if !self.keeps_unique_keys
            || self.writer.exclusions.iter().any(|e| e.is_constrained_by(&self.changed))
        {
            let update = Some((&new[..], &self.changed[..]));
            Box::pin(dml::lock_vacated(stmt, &self.writer, std::slice::from_ref(&old), update)).await?;
        }
        let mut writes = Vec::with_capacity(1 + 2 * self.writer.secondary.len());
        self.writer.update(stmt, &old, &new[0], &self.changed, &mut writes)?;
        let old = [old];
        stmt.note_rows(&p.table, &self.writer, Written::Updated(&old, &new)).await?;
        stmt.write(writes).await?;
        for exclusion in self.writer.exclusions.iter().filter(|e| e.is_constrained_by(&self.changed)) {
            Box::pin(exclusion.check(stmt, &p.table, &new)).await?;
        }
        let rows = match &p.returning {
            None => None,
            Some(exprs) => {
                let types = p.table.columns.iter().map(|c| c.ty.of_values()).collect();
                let mut returning = dml::Returning::new(exprs, p.returns_old.as_deref(), (types, &[]), 1);
                returning.push(Some(old[0].as_slice()), Some(new[0].as_slice()), &[]);
                Box::pin(returning.finish(ctx)).await?
            }
        };
        Ok((rows, 1))
    }

    /// Checks the keys of the one row, which may move to another region.
    async fn check_unique(
        &self,
        ctx: Ctx<'_>,
        p: &PointUpdate,
        old: &[Vec<Datum>],
        new: &[Vec<Datum>],
    ) -> Result<()> {
        let (stmt, writer) = (ctx.stmt, &*self.writer);
        dml::lock_rekeyed(stmt, writer, dml::given_up(writer, &old[0], &new[0], &self.changed)?).await?;
        if writer.is_regional() {
            dml::check_regional(stmt, (&p.table, writer), old, new, &self.changed).await?;
            dml::refuse_newer(stmt, || Ok(vec![writer.primary.key(&new[0])?])).await?;
            crate::walk::note_moves(stmt, (p.table.id, &writer.primary), old, new).await?;
        }
        let (old, new) = (&old[0], &new[0]);
        for index in writer.unique_indexes() {
            if index.is_regional() || !index.is_constrained_by(&self.changed) {
                continue;
            }
            let Some(key) = index.constrained_key(new)? else { continue };
            let is_own = index.existing_constrained_key(old).is_some_and(|old| old == key);
            if !is_own && stmt.wait(stmt.txn.get(key, Locking::EXCLUSIVE)).await?.is_some() {
                return Err(duplicate_key(stmt, &p.table, index, new));
            }
        }
        Ok(())
    }

    async fn delete(&self, ctx: Ctx<'_>, p: &PointDelete) -> Result<(Option<Batch>, u64)> {
        ctx.stmt.catalog.check_replica_identity_in(ctx.stmt.eval.postgres_version(), &p.table, true)?;
        let Some(key) = self.key(ctx, &p.key).await? else { return Ok((None, 0)) };
        let old = self.old_row(ctx, &key, p.filter.as_ref(), Locking::ROW).await?;
        ctx.stmt.note_lookups(&p.table, p.table.primary.id, 1, usize::from(old.is_some()));
        let Some((key, mut old)) = old else { return Ok((None, 0)) };
        if large::in_row(&old) {
            let write = RowWrite { table: &p.table, writer: &self.writer, assigned: None };
            write.load(ctx.stmt, p.returning.as_deref().unwrap_or_default(), &mut old).await?;
        }
        ctx.stmt.nested_writes.check("deleted", [Ok(key.clone())])?;
        let stmt = ctx.stmt;
        dml::lock_vacated(stmt, &self.writer, std::slice::from_ref(&old), None).await?;
        let mut writes: Vec<KvWrite> = Vec::with_capacity(1 + self.writer.secondary.len());
        self.writer.delete(key, &old, &mut writes)?;
        stmt.note_rows(&p.table, &self.writer, Written::Deleted(std::slice::from_ref(&old))).await?;
        stmt.write(writes).await?;
        let rows = match &p.returning {
            None => None,
            Some(exprs) => Some(Box::pin(ops::project(ctx, exprs, &table_batch(&p.table, &[old]))).await?),
        };
        Ok((rows, 1))
    }

    async fn insert(&self, ctx: Ctx<'_>, m: &Modify) -> Result<(Option<Batch>, u64)> {
        let ModifyAction::Insert { source: InsertSource::Rows(rows), on_conflict } = &m.action else {
            panic!("a point insert has literal rows");
        };
        let mut target = Target::with_all(ctx, m, self.writer.clone(), self.watch.clone());
        target.pace = dml::Pace::of(ctx.stmt, m);
        let mut out = Vec::new();
        let mut inserter = Inserter::new(&target, on_conflict.as_ref());
        for (at, exprs) in rows.iter().enumerate() {
            ctx.stmt.expect_rows((rows.len() - at - 1) as u64);
            let row = dml::literal_row(ctx, exprs).await?;
            inserter.push(row, &mut out).await?;
        }
        let affected = inserter.finish(&mut out).await?;
        Ok((ops::concat(out), affected))
    }
}
