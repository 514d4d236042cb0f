//! `pg_relation_size` and `relpages`, whose pages cover the `ctid`s of all rows (docs/decisions/0197).
//!
//! Pages follow keys, so the outermost key of each [run](meridian_datum::plain::KeyRun) decides.

use futures::future::try_join_all;
use meridian_catalog::{CatalogSnapshot, Direction, TableDesc, TableId};
use meridian_datum::plain::{KeyRun, KeyShape};
use meridian_datum::{DataType, Datum, Result};
use meridian_introspection::{CatalogFunction, PAGE_BYTES};
use meridian_keys::KeyReader;
use meridian_kv_api::{KvTxn, Locking, ReadBound, ReadOnlyOptions, Reads, ScanRequest};
use meridian_types::{Key, Span};

use super::homes::in_region;
use super::key::{Prefix, read_datum};
use crate::context::Statement;
use crate::kv_error::sql_error;

pub(crate) async fn relation_size(stmt: &Statement, args: &[Datum]) -> Result<Datum> {
    let (catalog, session) = (&*stmt.catalog, &*stmt.session);
    let estimate = meridian_introspection::evaluate(
        CatalogFunction::RelationSize,
        args,
        catalog,
        session,
        str::to_owned,
    )?;
    let is_main = args.get(1).is_none_or(|fork| fork.expect_str() == Some("main"));
    let table = args[0].expect_int().and_then(|oid| catalog.table(TableId(oid as u32)));
    let (Some(bytes), Some(table)) =
        (estimate.expect_int(), table.filter(|t| is_main && t.partitioning.is_none()))
    else {
        return Ok(estimate);
    };
    // The pages tell of the keys, so only a role that may read a `ctid` gets them. A table's rows are read through
    // the tables above it as well.
    let tables = with_ancestors(catalog, table);
    let may_read = tables.iter().any(|through| reads_key(stmt, table, through));
    if !table.id.is_temporary() && (!may_read || catalog.is_elsewhere(table.id.0, session.database())) {
        return Ok(estimate);
    }
    // A serializable transaction must not conflict with inserts because it has asked for a size. Only its own view has
    // the rows that it has written.
    let txn = &*stmt.txn;
    let is_checked = txn.id().is_some() && matches!(txn.reads(), Reads::Locked | Reads::Proved);
    let apart = (is_checked && txn.written_bytes() == 0 && !table.id.is_temporary()).then(|| {
        let bound = txn.read_timestamp().map_or(ReadBound::Strong, ReadBound::At);
        stmt.kv.begin_read_only(ReadOnlyOptions { bound, single_operation: false })
    });
    let pages = stmt.cancel.guard(pages(stmt, apart.as_deref().unwrap_or(txn), table)).await??;
    // Policies may hide the outermost row, so the pages give only its magnitude.
    let is_blurred = tables.iter().any(|t| t.notes.security.enabled) && pages > 0;
    let pages = if is_blurred { pages.next_power_of_two().min(u32::MAX.into()) } else { pages };
    Ok(Datum::Int(bytes.max((pages * PAGE_BYTES) as i64)))
}

/// The table, and those of which it is a partition or an heir, directly or not.
fn with_ancestors<'a>(catalog: &'a CatalogSnapshot, table: &'a TableDesc) -> Vec<&'a TableDesc> {
    let mut found = vec![table];
    let mut next = 0;
    while let Some(below) = found.get(next).copied() {
        next += 1;
        for above in catalog.partitioned_parent(below).into_iter().chain(catalog.parents_of(below)) {
            if found.iter().all(|known| known.id != above.id) {
                found.push(above.as_ref());
            }
        }
    }
    found
}

/// `true` if the role may select the key of `table` from `through`, which is that table or one above it.
fn reads_key(stmt: &Statement, table: &TableDesc, through: &TableDesc) -> bool {
    let (who, catalog) = (stmt.authority(), &*stmt.catalog);
    let reads = |ordinal: usize| {
        let own = through.column_by_name(&table.columns[ordinal].name);
        own.is_some_and(|(_, column)| who.may_read(catalog, through.id.into(), column.id))
    };
    table.key_ordinals().into_iter().all(reads)
}

/// The `relpages` that ANALYZE notes, or -1 if an `int4` can't hold them. Every role sees them, so they give only the
/// magnitude of the outermost key.
///
/// # Errors
/// The store's.
pub async fn listed_pages(stmt: &Statement, table: &TableDesc) -> Result<i32> {
    let pages = stmt.cancel.guard(pages(stmt, &*stmt.txn, table)).await??;
    Ok(match i32::try_from(pages) {
        Ok(0) => 0,
        Ok(_) => i32::try_from(pages.next_power_of_two()).unwrap_or(i32::MAX),
        Err(_) => -1,
    })
}

/// The keys of an interleaved table's relatives count too, which can only add pages.
async fn pages(stmt: &Statement, txn: &dyn KvTxn, table: &TableDesc) -> Result<u64> {
    let prefix = Prefix::of(&stmt.catalog, table, &table.primary)?;
    if end_key(txn, prefix.span(), false).await?.is_none() {
        return Ok(0);
    }
    let types: Vec<DataType> = table.key_ordinals().iter().map(|at| table.columns[*at].ty.base()).collect();
    let shape = if table.has_row_id() { KeyShape::RowId } else { KeyShape::of(&types) };
    let direction = table.primary.columns[0].direction;
    let mut probes = Vec::new();
    for run in shape.runs() {
        let reverse = run.falls == (direction == Direction::Descending);
        let spans = spans_of(stmt, table, &prefix, run)?;
        probes.extend(spans.into_iter().map(|span| end_key(txn, span, reverse)));
    }
    // Wide rows lie on the first page.
    let mut pages = 1;
    for key in try_join_all(probes).await?.into_iter().flatten() {
        let mut columns = KeyReader::new(prefix.behind_bucket(key.as_bytes())?);
        let first = read_datum(&mut columns, &types[0], direction)?;
        pages = pages.max(first.expect_int().map_or(0, |key| shape.pages_for(key)));
    }
    Ok(pages)
}

/// A run in each region and bucket.
fn spans_of(stmt: &Statement, table: &TableDesc, prefix: &Prefix, run: KeyRun) -> Result<Vec<Span>> {
    let direction = table.primary.columns[0].direction;
    let ends =
        if direction == Direction::Descending { [run.end, run.start - 1] } else { [run.start, run.end + 1] };
    let regions = stmt.catalog.regions_of(table).filter(|_| prefix.is_regional());
    let mut spans = Vec::new();
    for bucket in 0..prefix.buckets().max(1) {
        let [start, end] = ends.map(|value| {
            let mut key = prefix.start();
            if prefix.buckets() > 0 {
                prefix.push_bucket(&mut key, bucket);
            }
            prefix.push_bound(&mut key, 0, &Datum::Int(value), direction);
            key.finish()
        });
        let Some(regions) = &regions else {
            spans.push(prefix.between(start, Some(end)));
            continue;
        };
        for region in &regions.all {
            spans.push(prefix.between(in_region(&start, region)?, Some(in_region(&end, region)?)));
        }
    }
    Ok(spans)
}

/// The first key of a span, or with `reverse` its last one.
async fn end_key(txn: &dyn KvTxn, span: Span, reverse: bool) -> Result<Option<Key>> {
    let mut rest = Some(span);
    while let Some(span) = rest {
        let page = txn
            .scan(ScanRequest { span, reverse, limit: 1, locking: Locking::PLAIN })
            .await
            .map_err(sql_error)?;
        if let Some((key, _)) = page.rows.into_iter().next() {
            return Ok(Some(key));
        }
        rest = page.resume;
    }
    Ok(None)
}
