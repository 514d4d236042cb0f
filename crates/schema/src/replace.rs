//! ALTER TABLE that moves rows to another storage, while they are read and written.
//!
//! ```text
//!              T1                                                       T2
//!   before ────┼── each row that is written has its successor, too ─────┼── the successors are the table
//!              │   those of rows from before are filled in beneath      └── or before
//! ```
//! A successor is a function of its row (`table::successor`), so that to whoever writes, the indexes of the new storage, the primary
//! one among them, are indexes of the table. They are filled like those (`backfill`), and where the change may bring rows
//! into conflict they are compared with the table like those: of two rows with one new key one has no successor.
//! Nobody reads the new storage before `T2`, and the old one is there for those who read below.

use std::sync::Arc;

use meridian_catalog::{IndexDesc, Job, JobPhase, JobWork, Source, TableDesc, TableRef, Transition};
use meridian_datum::{DataType, Formats, Result, ValueSetting};
use meridian_exec::Statement;
use meridian_exec::table::{Entries, Occasion, all_entries};
use meridian_kv_api::Locking;
use meridian_plan::{ContextReads, Expr, PlannedStatement};

use crate::alter::Alteration;
use crate::jobs::{Directive, Running};
use crate::rows::RowPages;
use crate::{DdlServices, backfill};

/// `true` if a conversion may depend on a format that the session has changed. A successor has only the session's time
/// zone, date style and version, so its writers would compute other values.
pub(crate) fn needs_formats<'e>(
    services: &DdlServices,
    mut conversions: impl Iterator<Item = &'e Expr>,
) -> bool {
    let own = &services.context.profile.formats;
    conversions.any(|conversion| {
        let is_text = |ty: &DataType| ty.element().as_ref().unwrap_or(ty).is_string();
        // Writers read the conversion's constants from its text.
        let converts_text = conversion.any(&mut |e| match e {
            Expr::Cast { from, to, .. } => is_text(from) || is_text(to),
            _ => matches!(e, Expr::Call { .. } | Expr::Routine { .. } | Expr::Const(..)),
        });
        let is_similarity =
            |e: &Expr| matches!(e, Expr::Call { function, .. } if function.def.extension == "pg_trgm");
        converts_text && conversion.any(&mut |e| has_other_format(&e.ty(), own))
            || conversion.any(&mut |e| reads_other_format(e, own))
            || own.similarity != Formats::default().similarity && conversion.any(&mut |e| is_similarity(e))
    })
}

/// The parts of a check that may print or parse a value. Its other comparisons and arithmetic depend on no format.
pub(crate) fn text_parts(check: &Expr) -> Vec<&Expr> {
    let is_text = |e: &Expr| {
        let ty = e.ty();
        let ty = ty.element().as_ref().unwrap_or(&ty).of_values();
        ty.is_string() || matches!(ty, DataType::Json | DataType::Jsonb) || ty.pg_name() == "xml"
    };
    let mut operands = Vec::new();
    check.for_each_child(&mut |operand| operands.push(operand));
    if matches!(check, Expr::Routine { .. }) || is_text(check) || operands.iter().copied().any(is_text) {
        return vec![check];
    }
    operands.into_iter().flat_map(text_parts).collect()
}

/// `true` for a call that reads a changed format, although none of its types has that format.
fn reads_other_format(e: &Expr, own: &Formats) -> bool {
    let (Expr::Call { function, .. } | Expr::AnyAll { function, .. }) = e else { return false };
    let searches = function.def.name == "get_current_ts_config"
        || ContextReads::of([e]).settings().any(|setting| setting == ValueSetting::TextSearch);
    own.quotes_all_identifiers
        || searches && (own.has_users_text_search || own.text_search != Formats::default().text_search)
}

fn has_other_format(ty: &DataType, own: &Formats) -> bool {
    let default = Formats::default();
    if ty.is_array() && own.array_nulls != default.array_nulls {
        return true;
    }
    let ty = ty.element().as_ref().unwrap_or(ty).of_values();
    match &ty {
        _ if matches!(&*ty.pg_name(), "timestamptz" | "timetz") => own.abbreviations != default.abbreviations,
        _ if ty.pg_name() == "xml" => own.xml_is_document || own.xml_is_hex,
        DataType::Interval => own.interval_style != default.interval_style,
        DataType::Bytea => own.escapes_bytea,
        DataType::Float4 | DataType::Float8 => own.extra_float_digits < 1,
        // The geometric types print floats.
        DataType::Plain(_) if own.extra_float_digits < 1 => true,
        _ if ty.is_composite() => ty.fields().iter().any(|field| has_other_format(&field.ty, own)),
        _ => {
            own.text_search != default.text_search
                && ["tsvector", "tsquery"].iter().any(|name| DataType::from_name(name).as_ref() == Some(&ty))
        }
    }
}

/// Begins the change, and waits for its job.
pub(crate) async fn online(
    services: &DdlServices,
    old: &TableRef,
    alteration: &Alteration,
    planned: &Arc<PlannedStatement>,
) -> Result<()> {
    let statement = services.reading(planned).await?;
    let transition = Transition { before: old.as_ref().clone(), after: alteration.table.clone() };
    let replaced = transition.replaced(alteration.successor(services, &statement.catalog));
    check_first_page(&statement, &replaced).await?;
    let job = services.new_job(JobWork::Alter, JobPhase::Waiting, old).await?;
    let job = Job { transition: Some(Box::new(transition)), ..job };
    services.run_new_job(job, replaced, alteration.related.clone()).await
}

/// A mistake that shows in the first page of rows disturbs no writer.
async fn check_first_page(statement: &Statement, replaced: &TableDesc) -> Result<()> {
    let indexes = all_entries(&statement.catalog, replaced, Occasion::Found)?;
    if let Some((_, batch)) = RowPages::new(statement, replaced, Locking::SHARED)?.next().await? {
        let mut entries = Vec::new();
        for row in 0..batch.len() {
            let row = batch.row(row);
            for index in &indexes {
                entries.clear();
                index
                    .writer
                    .entries(&row, &mut entries)
                    .map_err(|e| statement.name_row(e, replaced, &row))?;
            }
        }
    }
    Ok(())
}

/// Gives rows from before their successors, from where the job stands, and finds out whether each has its own.
pub(crate) async fn validate(services: &DdlServices, running: &Running) -> Result<Directive> {
    let planned = Arc::new(crate::placeholder());
    if running.job().phase != JobPhase::Validation {
        let statement = services.reading(&planned).await?;
        let Some(table) = services.current(running.table()).await? else { return running.abandon().await };
        if running.job().phase == JobPhase::Waiting {
            let spans = backfill::spans(services, &statement.catalog, &table).await?;
            let total = backfill::count(services, &statement, &table, &spans).await?;
            running.begin_phase(JobPhase::Rewrite, total, spans);
        }
        let (left, indexes) = (running.job().rest, all_entries(&statement.catalog, &table, Occasion::Found)?);
        let filled = backfill::fill(services, &statement.catalog, running, &table, &indexes, left).await?;
        if filled != Directive::Go || !indexes.iter().any(|index| may_conflict(&table, index)) {
            return Ok(filled);
        }
        backfill::fence_writers(services, running, &[]).await?;
    }
    let statement = services.reading(&planned).await?;
    let Some(table) = services.current(running.table()).await? else { return running.abandon().await };
    let mut indexes = all_entries(&statement.catalog, &table, Occasion::Found)?;
    indexes.retain(|index| may_conflict(&table, index));
    backfill::validate(running, &statement, &table, indexes).await
}

/// Whether two rows may have one key in an index of the successor. Where the table has the same unique index on the same
/// values, they do not.
fn may_conflict(table: &TableDesc, entries: &Entries<'_>) -> bool {
    let Some(successor) = table.successor.as_deref() else { return false };
    let is_kept = |old: &IndexDesc| {
        let new = entries.index;
        old.id == new.id
            && old.columns == new.columns
            && old.predicate == new.predicate
            && old.unique == new.unique
    };
    let keeps_values = successor.sources.iter().zip(&successor.table.columns).all(|(source, column)| {
        *source == Source::Same || !entries.index.columns.iter().any(|c| c.column == column.id)
    });
    // What an expression or a condition reads may have changed.
    let is_plain = entries.index.predicate.is_none() && entries.index.expressions.is_empty();
    (entries.index.unique || entries.index.excluded.is_some())
        && !(is_plain && keeps_values && table.all_indexes().any(is_kept))
}
