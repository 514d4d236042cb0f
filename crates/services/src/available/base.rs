//! The committed state on which a copy shows its log.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_available::VersionVector;
use meridian_catalog::{
    CatalogError, CatalogGuard, CatalogSnapshot, CatalogStore, DatabaseId, Quorums, TableDesc,
};
use meridian_datum::Result;
use meridian_exec::sql_error;
use meridian_keys::{DescriptorId, SystemKey, table_span};
use meridian_kv_api::{CopyHost, KvError, KvTxn};
use meridian_types::{Key, Span, Timestamp};

use super::merging;

/// Rows, catalog and applied writes, all read at one timestamp.
pub struct Base {
    pub at: Timestamp,
    pub(super) rows: Arc<dyn KvTxn>,
    pub applied: VersionVector,
    pub schema: Arc<Schema>,
}

/// One version of the catalog, as a copy uses it.
pub struct Schema {
    pub guard: CatalogGuard,
    pub(super) database_name: String,
    /// The keys that available transactions may use, by the starts of their spans.
    spans: BTreeMap<Key, (Span, Quorums)>,
    successors: Vec<Span>,
}

fn span_of(table: &TableDesc) -> Span {
    table_span(meridian_keys::TableId::new(table.storage.0.into()))
}

impl Schema {
    fn new(catalog: Arc<CatalogSnapshot>, database: DatabaseId) -> Option<Schema> {
        let conflicts = (SystemKey::conflicts_in(DescriptorId::new(database.0.into())), Quorums::default());
        let tables = catalog.available_tables(database).map(|table| (span_of(table), table.quorums()));
        let successors = catalog.available_tables(database).filter_map(|table| table.successor.as_ref());
        Some(Schema {
            successors: successors.map(|successor| span_of(&successor.table)).collect(),
            spans: tables.chain([conflicts]).map(|entry| (entry.0.start.clone(), entry)).collect(),
            database_name: catalog.database_by_id(database)?.name.to_string(),
            guard: CatalogGuard::unleased(catalog.clone()),
        })
    }

    /// True for the storage into which a schema change copies a table. A copy lacks it and no query reads it, so it
    /// counts as empty here. The committer maintains it.
    pub(super) fn is_of_successor(&self, key: &Key) -> bool {
        self.successors.iter().any(|span| span.contains(key.as_bytes()))
    }

    /// True if available transactions may use the key.
    pub(super) fn has(&self, key: &Key) -> bool {
        self.find(key).is_some()
    }

    fn find(&self, key: &Key) -> Option<Quorums> {
        let (_, (span, quorums)) = self.spans.range::<Key, _>(..=key).next_back()?;
        span.contains(key.as_bytes()).then_some(*quorums)
    }

    /// The quorums of the key's table. Every read and write asks, so no trigger or policy reaches another table.
    pub fn quorums_of(&self, key: &Key) -> std::result::Result<Quorums, KvError> {
        if let Some(quorums) = self.find(key) {
            return Ok(quorums);
        }
        let table = self.guard.snapshot().tables().find(|table| span_of(table).contains(key.as_bytes()));
        let what = match table {
            Some(table) => format!("table \"{}\", which is not LOCALITY AVAILABLE,", table.name),
            None => "data outside the available tables".to_owned(),
        };
        Err(KvError::NeedsMajority { what })
    }
}

/// The catalog that is in force at `at`.
async fn catalog_at(
    host: &dyn CopyHost,
    at: Timestamp,
    known: Option<&Arc<CatalogSnapshot>>,
) -> std::result::Result<Arc<CatalogSnapshot>, CatalogError> {
    let mut rows = host.read_at(at);
    let mut stored = CatalogStore::version(&*rows).await?;
    if stored.valid_from > at {
        rows = host.read_at(stored.before.min(at));
        stored = CatalogStore::version(&*rows).await?;
    }
    Ok(match known {
        Some(known) if known.version() == stored.version => known.clone(),
        Some(known) if known.version() < stored.version => {
            Arc::new(CatalogStore::load_after(&*rows, known).await?)
        }
        _ => Arc::new(CatalogStore::load(&*rows).await?),
    })
}

impl Base {
    /// `None` if the database does not exist at `at`.
    pub(super) async fn read(
        host: &dyn CopyHost,
        database: DatabaseId,
        at: Timestamp,
        former: Option<&Base>,
    ) -> Result<Option<Base>> {
        let catalog =
            catalog_at(host, at, former.map(Base::catalog)).await.map_err(|e| e.into_sql(sql_error))?;
        let schema = match former.filter(|former| Arc::ptr_eq(former.catalog(), &catalog)) {
            Some(former) => Some(former.schema.clone()),
            None => Schema::new(catalog, database).map(Arc::new),
        };
        let rows = host.read_at(at);
        let applied = merging::applied(&*rows, database).await?;
        Ok(schema.map(|schema| Base { at, rows, applied, schema }))
    }

    pub fn catalog(&self) -> &Arc<CatalogSnapshot> {
        self.schema.guard.snapshot()
    }
}
