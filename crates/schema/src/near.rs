//! What an index of vectors learns from the rows that are there when it is made.

use std::sync::Arc;

use meridian_catalog::{NearDesc, TableDesc};
use meridian_datum::plain::near::{LISTS_MAX, Lists};
use meridian_datum::{Datum, Result};
use meridian_plan::ddl::NewIndex;

use crate::{DdlServices, placeholder};

/// Rows that are looked at for each list.
const SAMPLE_PER_LIST: usize = 40;
const SAMPLE_MAX: usize = 20_000;
/// Lists of an index of a small table.
const LISTS_MIN: usize = 16;

/// The lists of an index that is about to be made; `None` for one of other values than vectors.
pub(crate) async fn learn(
    services: &DdlServices,
    table: &TableDesc,
    new: &NewIndex,
) -> Result<Option<NearDesc>> {
    let Some(near) = &new.near else { return Ok(None) };
    let column = new.columns[0].0;
    let statement = services.reading(&Arc::new(placeholder())).await?;
    // A table of the same transaction has no rows that others see.
    let (rows, sample) = match statement.catalog.table(table.id) {
        Some(table) => services.column_sample(&statement, table, column, SAMPLE_MAX).await?,
        None => (0, Vec::new()),
    };
    let sample: Vec<Datum> = sample.into_iter().filter(|vector| !vector.is_null()).collect();
    let usual = (rows as usize).isqrt().clamp(LISTS_MIN, LISTS_MAX);
    let count = near.lists.map_or(usual, |said| said as usize).min(1 + sample.len() / SAMPLE_PER_LIST.min(8));
    let (distance, dimensions) = (near.distance, near.dimensions);
    // Some seconds of work for many lists.
    let learnt = tokio::task::spawn_blocking(move || Lists::of(distance, dimensions, count, &sample));
    let lists =
        learnt.await.map_err(|e| meridian_datum::SqlError::internal(format!("lists were not made: {e}")))?;
    Ok(Some(NearDesc { lists, said: near.lists }))
}
