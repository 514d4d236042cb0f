//! Reads only the pieces that `left` and `substring` look at.
//!
//! The stand-in is replaced by a part of its value, so nothing but those calls may see the column afterwards.

use std::ops::Range;

use futures::future::BoxFuture;
use meridian_datum::large::StandIn;
use meridian_datum::{Batch, DataType, Datum, Result, SqlState};
use meridian_kv_api::Locking;
use meridian_plan::Expr;
use meridian_plan::modify::PointSelect;
use meridian_tuning::shortcut;
use meridian_types::{Key, Span};

use super::pieces::{self, PIECE_BYTES};
use super::{load_batch, mentioned, read};
use crate::context::{Ctx, Statement};
use crate::eval::Row;
use crate::ops;

shortcut! {
    /// Only the pieces that an expression looks at are read of a large value.
    const PARTS_ONLY;
}

/// The bytes of a column's values that are looked at.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) column: usize,
    is_text: bool,
    pub(super) bytes: Range<usize>,
}

/// The value of an argument that is the same for the whole statement, unless it is negative.
fn constant(stmt: &Statement, e: &Expr) -> Option<usize> {
    let varies =
        |e: &Expr| !matches!(e, Expr::Const(..) | Expr::Param { .. } | Expr::Cast { .. } | Expr::Call { .. });
    if e.is_volatile() || e.any(&mut |e| varies(e)) {
        return None;
    }
    match stmt.ctx().scope().datum(e, Row::None) {
        Ok(Datum::Int(number)) => number.try_into().ok(),
        _ => None,
    }
}

/// The part that an expression takes, if it is such a call on a column.
fn taken_by(stmt: &Statement, e: &Expr) -> Option<Part> {
    let Expr::Call { function, args } = e else { return None };
    let (Expr::Column { index, ty: ty @ (DataType::Text | DataType::Bytea) }, bounds) = args.split_first()?
    else {
        return None;
    };
    let (from, count) = match (function.def.name, bounds) {
        ("left", [count]) => (0, constant(stmt, count)?),
        ("substr" | "substring", [from, count]) => {
            (constant(stmt, from)?.saturating_sub(1), constant(stmt, count)?)
        }
        _ => return None,
    };
    // A character has up to four bytes.
    let is_text = *ty == DataType::Text;
    Some(Part {
        column: *index,
        is_text,
        bytes: if is_text { 0..4 * (from + count) } else { from..from + count },
    })
}

/// The columns of which the expressions look only at the beginning.
pub(super) fn beginnings<'e>(stmt: &Statement, exprs: impl IntoIterator<Item = &'e Expr>) -> Vec<Part> {
    let mut open: Vec<&Expr> = exprs.into_iter().filter(|_| stmt.planned.is_read_only).collect();
    let (mut parts, mut whole) = (Vec::new(), Vec::new());
    while let Some(e) = open.pop() {
        match (taken_by(stmt, e), e) {
            (Some(part), _) => parts.push(Part { bytes: 0..part.bytes.end, ..part }),
            (None, Expr::Column { index, .. }) => whole.push(*index),
            (None, _) => e.for_each_child(&mut |child| open.push(child)),
        }
    }
    parts.retain(|part| !whole.contains(&part.column));
    parts.sort_by_key(|part| (part.column, std::cmp::Reverse(part.bytes.end)));
    parts.dedup_by_key(|part| part.column);
    parts
}

impl Part {
    /// The numbers of the pieces that it has of a value.
    fn numbers(&self, value: &StandIn) -> Range<usize> {
        self.bytes.start / PIECE_BYTES..pieces::count(self.bytes.end.min(value.reference.bytes()))
    }

    /// The parts of some values. `None` if they must be read whole: a part has no checksum to show its version.
    async fn read(&self, stmt: &Statement, values: &[StandIn]) -> Result<Option<Vec<Datum>>> {
        let mut keys = Vec::new();
        for value in values {
            if stmt.txn.id().is_some()
                && stmt.txn.may_have_written(&Span::prefix(&Key::copy_from(&value.prefix)))
            {
                return Ok(None);
            }
            keys.extend(self.numbers(value).map(|number| meridian_keys::pieces::key(&value.prefix, number)));
        }
        let then = read::second_snapshot(stmt, values);
        let mut stored =
            match stmt.wait(then.as_deref().unwrap_or(&*stmt.txn).multi_get(keys, Locking::PLAIN)).await {
                Err(error) if error.state == SqlState::SNAPSHOT_TOO_OLD => return Ok(None),
                stored => stored?.into_iter(),
            };
        let part = |value: &StandIn| {
            let mut content = Vec::new();
            for number in self.numbers(value) {
                let bytes = PIECE_BYTES.min(value.reference.bytes() - number * PIECE_BYTES);
                pieces::unpack(&stored.next()??, bytes, &mut content).then_some(())?;
            }
            let rest = content.get(self.bytes.start % PIECE_BYTES..).unwrap_or_default();
            let part = &rest[..rest.len().min(self.bytes.len())];
            Some(match self.is_text {
                true => Datum::text(part.utf8_chunks().next().map_or("", |chunk| chunk.valid())),
                false => Datum::bytea(part),
            })
        };
        Ok(values.iter().map(part).collect())
    }

    /// Replaces the stand-ins of its column by their parts, and returns whether it has.
    pub(super) fn load<'a>(
        &'a self,
        stmt: &'a Statement,
        batch: &'a mut Batch,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let (rows, column) = (batch.len(), batch.column(self.column));
            let values: Vec<StandIn> = (0..rows).filter_map(|row| StandIn::at(column, row)).collect();
            // The pieces come in one message.
            if values.is_empty()
                || self.bytes.len() > 4 * ops::BATCH_BYTES.usual()
                || !PARTS_ONLY.is_allowed()
            {
                return Ok(false);
            }
            let Some(parts) = self.read(stmt, &values).await? else { return Ok(false) };
            let (mut parts, mut loaded) = (parts.into_iter(), column.new_like(rows));
            for row in 0..rows {
                loaded.push(
                    StandIn::at(column, row).and_then(|_| parts.next()).unwrap_or_else(|| column.get(row)),
                );
            }
            let mut columns = std::mem::take(batch).into_columns();
            columns[self.column] = loaded;
            *batch = Batch::new(columns, rows);
            Ok(true)
        })
    }
}

/// Filters and projects the row of a point query, which has stand-ins.
pub(crate) fn select<'a>(
    ctx: Ctx<'a>,
    plan: &'a PointSelect,
    row: Batch,
) -> BoxFuture<'a, Result<Option<Batch>>> {
    Box::pin(async move {
        let stmt = ctx.stmt;
        let mut row = load_batch(stmt, row, &mentioned(&plan.filter), plan.locking).await?;
        if ops::passing(ctx, plan.filter.as_ref(), &row).await?.is_empty() {
            return Ok(None);
        }
        let mut exprs = plan.exprs.clone();
        for e in &mut exprs {
            // A later part of a bytea is the call's result, and needs none of the pieces before it.
            let part = taken_by(stmt, e).filter(|part| part.bytes.start > 0 && stmt.planned.is_read_only);
            let Some(part) = part else { continue };
            let mut own = row.project(&[part.column]);
            let part = Part { column: 0, ..part };
            if part.load(stmt, &mut own).await? {
                *e = Expr::Const(own.get(0, 0), DataType::Bytea);
            }
        }
        for part in beginnings(stmt, &exprs) {
            part.load(stmt, &mut row).await?;
        }
        let row = load_batch(stmt, row, &mentioned(&exprs), plan.locking).await?;
        if plan.is_identity { Ok(Some(row)) } else { ops::project(ctx, &exprs, &row).await.map(Some) }
    })
}
