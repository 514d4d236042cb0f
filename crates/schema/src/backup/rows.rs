//! Rows of a backup on their way into storages that no table has yet.
//!
//! Pages are read in the order of their keys. What indexes have of them is made by whichever thread is free, and written together,
//! so that the store can make sorted files of it.
//! Large values come behind the rows, so entries that need one are made at the end, from the restored table.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, StreamExt};
use meridian_backup::Layers;
use meridian_catalog::{CatalogSnapshot, IndexId, Oids, TableRef};
use meridian_datum::large::has_references;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::for_schema::inline_page;
use meridian_exec::sql_error;
use meridian_exec::table::corrupted;
use meridian_keys as keys;
use meridian_kv_api::{Locking, ReadBound, ReadOnlyOptions, ScanRequest};
use meridian_tuning::tunable;
use meridian_types::{Gate, Key, KeyValues, Span, Timestamp};
use parking_lot::Mutex;

use super::file_error;
use super::oids::Renumbering;
use super::relocation::Relocation;
use super::source::Rows;
use crate::backfill::{self, Encoder};
use crate::jobs::crew::Watch;
use crate::jobs::{Directive, Running};
use crate::{DdlServices, rows};

tunable! {
    /// Rows that are made into entries at a time.
    const PAGE_ROWS: usize = 4_096, small = 3;
    const PAGE_BYTES: usize = 4 << 20, small = 128;
}
/// Pages that are read, or made into entries, while others are written.
const PAGES_AHEAD: usize = 6;
tunable! {
    /// Entries that are written together: files of one time do not overlap, those of different times do.
    const GATHERED_ENTRIES: usize = 1 << 18, small = 4;
    const GATHERED_BYTES: usize = 32 << 20, small = 256;
    /// Written rows are put in place at this size, since replicas keep them twice until then.
    const SETTLED_BYTES: usize = 128 << 20, small = 512;
}

/// Where rows come from.
pub(super) enum Pages {
    /// A backup.
    Backup(Layers),
    /// The cluster's own past.
    Past(Rows),
}

impl Pages {
    pub(super) async fn next(&mut self) -> Result<Option<KeyValues>> {
        match self {
            Pages::Backup(layers) => {
                let page = layers.next_page(PAGE_ROWS.get(), PAGE_BYTES.get()).await.map_err(file_error)?;
                if page.as_ref().is_some_and(|page| page.len() >= PAGE_ROWS.get()) {
                    PAGE_ROWS.note_crossing();
                }
                if page.as_ref().is_some_and(|page| page.bytes() >= PAGE_BYTES.get()) {
                    PAGE_BYTES.note_crossing();
                }
                Ok(page)
            }
            Pages::Past(rows) => rows.next_page().await,
        }
    }
}

/// The new tables whose rows a backup files under one storage.
pub(super) struct Loading {
    tables: Vec<TableRef>,
    encoders: Arc<Vec<Encoder>>,
    relocation: Arc<Relocation>,
    /// For a table that lies by region: its name, and the regions of its new database.
    homes: Option<Arc<(String, BTreeSet<String>)>>,
    renumbering: Option<Renumbering>,
}

/// The result of a slice. Tags are frozen.
#[derive(prost::Message)]
pub(super) struct Loaded {
    #[prost(uint64, tag = "1")]
    pub(super) rows: u64,
    /// It had rows or pieces of large values.
    #[prost(bool, tag = "2")]
    pub(super) has_entries: bool,
    /// Some rows have no index entries yet, because those need large values.
    #[prost(bool, tag = "3")]
    pub(super) is_partial: bool,
}

/// A node's writes since it last had its fills settled.
#[derive(Default)]
pub(super) struct Unsettled {
    bytes: usize,
    spans: BTreeSet<Span>,
}

impl Unsettled {
    /// Counts a write. Returns the spans that are due to be settled.
    fn add(&mut self, tables: &[TableRef], bytes: usize) -> BTreeSet<Span> {
        self.bytes += bytes;
        self.spans.extend(tables.iter().flat_map(|table| table.storage_spans()));
        if SETTLED_BYTES.is_reached_by(self.bytes) { std::mem::take(self).spans } else { BTreeSet::new() }
    }
}

struct Encoded {
    rows: u64,
    entries: Vec<KeyValues>,
    has_large: bool,
    /// Some rows have no entries yet, because those need large values.
    is_partial: bool,
}

impl Loading {
    pub(super) fn new(
        catalog: &CatalogSnapshot,
        tables: Vec<TableRef>,
        relocation: Relocation,
        oids: Option<&Arc<Oids>>,
    ) -> Result<Loading> {
        let renumbering = oids.map_or(Ok(None), |oids| Renumbering::new(catalog, &tables, oids))?;
        let mut encoders = Vec::with_capacity(tables.len());
        for table in tables.iter().filter(|table| !derived(table).is_empty()) {
            let ids = derived(table);
            encoders.push(Encoder::new(catalog, table, &backfill::entries(catalog, table, &ids)?)?);
        }
        // Such a table is never interleaved, so all rows are its own.
        let homes = tables.iter().find(|table| table.row_region.is_some()).map(|table| {
            let regions = catalog.regions_of(table).map(|regions| regions.all.clone());
            Arc::new((table.name.clone(), regions.unwrap_or_default()))
        });
        Ok(Loading {
            tables,
            encoders: Arc::new(encoders),
            relocation: Arc::new(relocation),
            homes,
            renumbering,
        })
    }

    /// `true` if one task must see all pages, because large values follow the new keys of their rows.
    pub(super) fn needs_order(&self) -> bool {
        self.renumbering.is_some()
    }

    /// Writes the rows of the pages with their entries. Returns `None` if the job was stopped.
    pub(super) async fn run(
        &self,
        services: &DdlServices,
        watch: &Watch,
        pages: Pages,
        unsettled: &Mutex<Unsettled>,
    ) -> Result<Option<Loaded>> {
        let pages = stream::unfold(Some(pages), |pages| async {
            let mut pages = pages?;
            match pages.next().await {
                Ok(None) => None,
                Ok(Some(page)) => Some((self.encoded(page), Some(pages))),
                Err(e) => Some((async move { Err(e) }.boxed(), None)),
            }
        });
        let mut pages = pages.buffered(PAGES_AHEAD).boxed();
        let (mut gathered, mut entries, mut bytes, mut rows) = (Vec::new(), 0, 0, 0);
        let mut loaded = Loaded::default();
        while !watch.is_stopped() {
            let page = pages.next().await.transpose()?;
            watch.step();
            let is_over = page.is_none();
            if let Some(page) = page {
                if page.has_large && !services.catalog.latest().has(Gate::Catalog3) {
                    let message = "a backup with large values needs version 3 of the cluster";
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
                }
                loaded.is_partial |= page.is_partial;
                rows += page.rows;
                entries += page.entries.iter().map(KeyValues::len).sum::<usize>();
                bytes += page.entries.iter().map(KeyValues::bytes).sum::<usize>();
                gathered.extend(page.entries);
            }
            if !gathered.is_empty()
                && (is_over || GATHERED_ENTRIES.is_reached_by(entries) || GATHERED_BYTES.is_reached_by(bytes))
            {
                let at = services.kv.now().map_err(sql_error)?.earliest();
                let written = std::mem::take(&mut gathered);
                services.kv.fill(at, watch.lease(), written).await.map_err(sql_error)?;
                (loaded.has_entries, loaded.rows) = (true, loaded.rows + rows);
                watch.count(rows);
                let due = unsettled.lock().add(&self.tables, bytes);
                for span in due {
                    services.kv.settle_fills_so_far(span).await.map_err(sql_error)?;
                }
                (entries, bytes, rows) = (0, 0, 0);
                services.pace.rest().await;
            }
            if is_over {
                return Ok(Some(loaded));
            }
        }
        Ok(None)
    }

    /// Completes the indexes, and makes readable what any node has written for any runner.
    pub(super) async fn finish(
        &self,
        services: &DdlServices,
        running: &Running,
        catalog: &CatalogSnapshot,
        is_partial: bool,
    ) -> Result<Directive> {
        if is_partial {
            services.wait_until(self.settle(services, false).await?).await?;
            match self.index_large_values(services, running, catalog).await? {
                Directive::Go => {}
                stopped => return Ok(stopped),
            }
        }
        services.wait_until(self.settle(services, true).await?).await?;
        Ok(running.directive())
    }

    /// Writes the entries that need large values.
    async fn index_large_values(
        &self,
        services: &DdlServices,
        running: &Running,
        catalog: &CatalogSnapshot,
    ) -> Result<Directive> {
        let tables: Vec<&TableRef> = self.tables.iter().filter(|table| !derived(table).is_empty()).collect();
        for (table, encoder) in tables.into_iter().zip(self.encoders.iter()) {
            let mut rest = Some(rows::row_span(catalog, table)?);
            while let Some(span) = rest {
                match running.directive() {
                    Directive::Go => {}
                    stopped => return Ok(stopped),
                }
                let txn = services
                    .kv
                    .begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
                let request = ScanRequest {
                    span: span.clone(),
                    reverse: false,
                    limit: PAGE_ROWS.get(),
                    locking: Locking::PLAIN,
                };
                let mut page = txn.scan(request).await.map_err(sql_error)?;
                page.rows = picked(&page.rows, encoder, true)?;
                let page = inline_page(&*txn, &encoder.reader, &span, page).await?;
                rest = page.resume;
                let entries = encoder.encode(&page.rows)?.1;
                if !entries.is_empty() {
                    let at = services.kv.now().map_err(sql_error)?.earliest();
                    services.kv.fill(at, running.lease(), vec![entries]).await.map_err(sql_error)?;
                }
                services.pace.rest().await;
            }
        }
        Ok(Directive::Go)
    }

    /// Puts in place what was written. Returns above what it can be read.
    async fn settle(&self, services: &DdlServices, is_last: bool) -> Result<Timestamp> {
        let mut closed = Timestamp::ZERO;
        let spans: Vec<Span> = self.tables.iter().flat_map(|table| table.storage_spans()).collect();
        for span in spans {
            let settled = match is_last {
                true => services.kv.settle_fills(span).await,
                false => services.kv.settle_fills_so_far(span).await,
            };
            closed = closed.max(settled.map_err(sql_error)?);
        }
        Ok(closed)
    }

    /// The rows of a page as the new tables have them, and what their indexes have of them.
    fn encoded(&self, page: KeyValues) -> BoxFuture<'static, Result<Encoded>> {
        let (encoders, relocation, homes) =
            (self.encoders.clone(), self.relocation.clone(), self.homes.clone());
        // Renumbering needs the pages in order, so it runs before the task.
        let renumbered =
            self.renumbering.as_ref().map(|r| relocation.page(&page).and_then(|page| r.page(&page)));
        let made = tokio::spawn(async move {
            let moved = renumbered.unwrap_or_else(|| relocation.page(&page))?;
            if let Some((table, regions)) = homes.as_deref() {
                check_regions(&moved, table, regions)?;
            }
            let mut entries = Vec::with_capacity(1 + encoders.len());
            let rows = moved.iter().filter(|(key, _)| !keys::pieces::contains(key)).count();
            let has_large = rows < moved.len() || moved.iter().any(|(_, value)| has_references(value));
            let mut is_partial = false;
            for encoder in &*encoders {
                let ready = if has_large { picked(&moved, encoder, false)? } else { moved.clone() };
                is_partial |= ready.len() < rows;
                entries.push(encoder.encode(&ready)?.1);
            }
            entries.push(moved);
            entries.retain(|entries| !entries.is_empty());
            Ok(Encoded { rows: rows as u64, entries, has_large, is_partial })
        });
        async move { made.await.map_err(|e| SqlError::internal(format!("rows were not made: {e}")))? }.boxed()
    }
}

/// Refuses rows of a region that their new database lacks. No search would find them there.
fn check_regions(page: &KeyValues, table: &str, regions: &BTreeSet<String>) -> Result<()> {
    for (key, _) in page.iter().filter(|(key, _)| !keys::pieces::contains(key)) {
        let (region, _) = keys::regional::split(&Key::copy_from(key)).map_err(corrupted)?;
        if !regions.contains(&region) {
            let message =
                format!("table \"{table}\" has rows in region \"{region}\", which the database lacks");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message)
                .with_hint("Give the database that region first, or restore the whole database."));
        }
    }
    Ok(())
}

/// The indexes whose entries or claims are made from the rows, because backups have neither.
fn derived(table: &TableRef) -> Vec<IndexId> {
    let claimed = Some(&table.primary).filter(|primary| table.has_claims(primary));
    claimed.into_iter().chain(&table.indexes).map(|index| index.id).collect()
}

/// The rows of a page whose entries need large values, or those whose entries do not.
fn picked(page: &KeyValues, encoder: &Encoder, needs_large: bool) -> Result<KeyValues> {
    let mut rows = Vec::new();
    for (key, value) in page.iter().filter(|(key, _)| !keys::pieces::contains(key)) {
        if encoder.reader.large_values(key, value)?.is_empty() != needs_large {
            rows.push((key, value));
        }
    }
    Ok(rows.into_iter().collect())
}
