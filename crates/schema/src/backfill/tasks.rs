//! The rounds of a backfill as tasks. Each node that has rows of a large table reads its share of the shards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::try_join_all;
use meridian_catalog::{CatalogSnapshot, IndexId, TableDesc, TableId};
use meridian_datum::{Result, SqlError};
use meridian_exec::sql_error;
use meridian_exec::table::{Entries, Occasion, all_entries, pieces_span};
use meridian_tuning::tunable;
use meridian_types::{Gate, Key, NodeId, Span};
use prost::Message;

use super::{COUNTED_MAX, Encoder, entries, round, whole};
use crate::jobs::Running;
use crate::jobs::crew::{Assignment, AtOnce, Crew, Terms, Watch, Work, decode};
use crate::{DdlServices, claims};

tunable! {
    /// A node has its entries ingested after this many bytes, because replicas store them twice until then. Each ingestion
    /// briefly stalls the replicas' writes.
    const SETTLED_BYTES: usize = 64 << 20, small = 256;
}

/// The indexes to fill, for a node that has the same descriptor. Tags are frozen.
#[derive(Message)]
struct Setup {
    #[prost(uint32, tag = "1")]
    table: u32,
    #[prost(uint64, tag = "2")]
    version: u64,
    /// Empty for all indexes of the table's successor.
    #[prost(uint32, repeated, tag = "3")]
    indexes: Vec<u32>,
}

/// The rows that a node has yet to read: before a round, and after it.
#[derive(Message)]
struct Share {
    /// The start and the end of each span.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    bounds: Vec<Bytes>,
    /// The rows of the last round.
    #[prost(uint64, tag = "2")]
    rows: u64,
}

impl Share {
    fn of(spans: Vec<Span>, rows: u64) -> Share {
        let bounds =
            spans.into_iter().flat_map(|span| [span.start, span.end.expect("a table's keys have an end")]);
        Share { bounds: bounds.map(Key::into_bytes).collect(), rows }
    }

    /// Its parts of `rows`, which has the table's member.
    fn spans(&self, rows: &Span) -> Vec<Span> {
        let span =
            |[start, end]: &[Bytes; 2]| rows.between(Key::new(start.clone()), Some(Key::new(end.clone())));
        self.bounds.as_chunks().0.iter().map(span).collect()
    }
}

/// One node's means of filling some indexes.
pub(super) struct Filler {
    services: DdlServices,
    pub(super) encoder: Arc<Encoder>,
    /// The spans that get entries.
    pub(super) filled: Vec<Span>,
    /// All rows of the table.
    rows: Span,
    setup: Setup,
    /// Other nodes have the descriptor. That of a block or of a locked table is only the runner's.
    is_published: bool,
    unsettled: AtomicUsize,
}

impl Filler {
    pub(super) fn new(
        services: &DdlServices,
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        indexes: &[Entries<'_>],
    ) -> Result<Arc<Filler>> {
        let mut filled: Vec<Span> =
            indexes.iter().map(|i| whole(catalog, i.table, i.index)).collect::<Result<_>>()?;
        filled
            .extend(indexes.iter().filter(|i| i.index.id == IndexId::PRIMARY).map(|i| pieces_span(i.table)));
        filled.extend(indexes.iter().filter_map(claims::span_of));
        let own = indexes.iter().filter(|i| !i.writer.is_of_successor()).map(|i| i.index.id.0);
        Ok(Arc::new(Filler {
            services: services.detached(),
            encoder: Arc::new(Encoder::new(catalog, table, indexes)?),
            filled,
            rows: whole(catalog, table, &table.primary)?,
            setup: Setup { table: table.id.0, version: table.version, indexes: own.collect() },
            is_published: services.scaffolding.subject.is_none()
                && catalog.has(Gate::Operations5)
                && catalog.table(table.id).is_some_and(|stored| **stored == *table),
            unsettled: AtomicUsize::new(0),
        }))
    }

    /// Runs rounds, and moves the checkpoint after each. Returns `true` if all rows have their entries.
    pub(super) async fn fill(self: Arc<Self>, running: &Running, spans: Vec<Span>) -> Result<bool> {
        let is_large = spans.len() > 1 && running.job().rows_total.is_none_or(|rows| rows > COUNTED_MAX);
        let mut shares: BTreeMap<Option<NodeId>, Vec<Span>> = BTreeMap::new();
        for span in spans {
            let mut node = None;
            if is_large && self.is_published {
                let holders = self.services.cluster.holders(span.clone(), true).await.map_err(sql_error)?;
                let nodes = holders.into_iter().take(1).flat_map(|holders| holders.nodes);
                node = nodes.min_by_key(|node| shares.get(&Some(*node)).map_or(0, Vec::len));
            }
            shares.entry(node).or_default().push(span);
        }
        let tasks = shares
            .into_iter()
            .map(|(node, spans)| Assignment { task: Share::of(spans, 0), nodes: Vec::from_iter(node) });
        let terms = Terms {
            setup: self.setup.encode_to_vec().into(),
            at_once: AtOnce::PerNode(1),
            writes_rows: true,
        };
        let all = self.rows.clone();
        let mut crew = Crew::new(running, self, terms, tasks.collect())?;
        while let Some((Assignment { nodes, .. }, rest)) = crew.next::<Share>().await? {
            let rows = rest.rows;
            if !rest.bounds.is_empty() {
                crew.resume(Assignment { task: rest, nodes });
            }
            let mut left: Vec<Span> = crew.open_tasks().flat_map(|share| share.spans(&all)).collect();
            left.sort();
            running.advance(rows, left);
        }
        Ok(crew.open_tasks().next().is_none())
    }
}

#[async_trait]
impl Work for Filler {
    async fn run(&self, _number: u64, task: Bytes, watch: &Watch) -> Result<Option<Bytes>> {
        if SETTLED_BYTES.is_reached_by(self.unsettled.load(Ordering::Relaxed)) {
            let settled: Vec<_> =
                self.filled.iter().map(|span| self.services.kv.settle_fills_so_far(span.clone())).collect();
            try_join_all(settled).await.map_err(sql_error)?;
            self.unsettled.store(0, Ordering::Relaxed);
        }
        let mut spans = decode::<Share>(task)?.spans(&self.rows);
        let (rows, bytes) = round::run(&self.services, watch, &self.encoder, &mut spans).await?;
        self.unsettled.fetch_add(bytes, Ordering::Relaxed);
        Ok(Some(Share::of(spans, rows).encode_to_vec().into()))
    }
}

/// Prepares this node for the rounds of another node's backfill.
pub(crate) async fn prepare(services: &DdlServices, setup: Bytes) -> Result<Arc<dyn Work>> {
    let setup: Setup = decode(setup)?;
    let catalog = services.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
    let table = catalog.table(TableId(setup.table)).filter(|table| table.version == setup.version);
    let table = table.ok_or_else(|| SqlError::internal("the table has changed since its backfill began"))?;
    let ids: Vec<IndexId> = setup.indexes.into_iter().map(IndexId).collect();
    let indexes = match ids.is_empty() {
        true => all_entries(&catalog, table, Occasion::Found)?,
        false => entries(&catalog, table, &ids)?,
    };
    Ok(Filler::new(services, &catalog, table, &indexes)?)
}
