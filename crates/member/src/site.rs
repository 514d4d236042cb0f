//! Gives the site's drivers the catalog, which lies above them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use meridian_catalog::{CatalogSnapshot, CatalogStore};
use meridian_keys::SystemKey;
use meridian_kv::Gateway;
use meridian_kv_api::{Kv, KvError, ReadBound, ReadOnlyOptions};
use meridian_schema::stored::{StoredRows, TextRow, public_spans, table_change};
use meridian_site::{Describe, NamedSpan, SqlLayer};
use meridian_tuning::tunable;
use meridian_types::{KeyVersion, Timestamp};
use serde_json::{Map, Value};

use crate::records::kv_error;

tunable! {
    /// Catalogs that are kept while versions are described.
    const CATALOGS_MAX: usize = 32, small = 1;
}

/// The catalog as it is stored, whatever the site's role.
pub(crate) struct StoredSql {
    /// Passes the site's gate.
    pub(crate) gateway: Gateway,
    pub(crate) copies: Arc<crate::Copies>,
}

fn internal(error: impl std::fmt::Display) -> KvError {
    KvError::Internal { detail: error.to_string() }
}

/// The catalog in force at a timestamp. The node's cache does not serve a closed site.
async fn catalog_at(gateway: &Gateway, at: Timestamp) -> Result<CatalogSnapshot, KvError> {
    let snapshot =
        |at| gateway.begin_read_only(ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false });
    let stored = CatalogStore::version(&*snapshot(at)).await.map_err(kv_error)?;
    let at = if stored.valid_from > at { stored.before.min(at) } else { at };
    CatalogStore::load(&*snapshot(at)).await.map_err(kv_error)
}

#[async_trait]
impl SqlLayer for StoredSql {
    async fn public_spans(&self, at: Timestamp) -> Result<Vec<NamedSpan>, KvError> {
        let spans = public_spans(&catalog_at(&self.gateway, at).await?).map_err(internal)?;
        Ok(spans.into_iter().map(|(span, name)| NamedSpan { name, span }).collect())
    }

    async fn describer(&self, after: Timestamp, until: Timestamp) -> Result<Box<dyn Describe>, KvError> {
        let moments = CatalogStore::moments(&self.gateway, after, until).await.map_err(kv_error)?;
        let moments = moments.into_iter().chain([after]).collect();
        Ok(Box::new(Describer {
            gateway: self.gateway.clone(),
            moments,
            catalogs: BTreeMap::new(),
            around: None,
        }))
    }

    async fn tentative_writes(&self) -> Result<Vec<Value>, KvError> {
        let records = self.copies.gather_logs().await?;
        if records.is_empty() {
            return Ok(Vec::new());
        }
        let present = self
            .gateway
            .begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false });
        let catalog = CatalogStore::load(&*present).await.map_err(kv_error)?;
        let lines = meridian_session::describe_uncommitted(&*present, &catalog, records).await?;
        Ok(lines.into_iter().map(|line| serde_json::from_str(&line).unwrap_or(Value::String(line))).collect())
    }

    async fn erase_tentative_writes(&self) -> Result<(), KvError> {
        self.copies.erase_logs().await
    }

    async fn pause_copies(&self, until: Timestamp) -> Result<(), KvError> {
        self.copies.pause(until).await
    }

    async fn await_tentative_writes(&self) -> Result<(), KvError> {
        self.copies.await_empty_logs().await
    }
}

struct Describer {
    gateway: Gateway,
    /// Rows from each of these timestamps on belong to the catalog that is in force just after it.
    moments: BTreeSet<Timestamp>,
    catalogs: BTreeMap<Timestamp, StoredRows>,
    /// The timestamp of the last descriptor, and the stored catalogs before and after its commit.
    around: Option<(Timestamp, [CatalogSnapshot; 2])>,
}

impl Describer {
    async fn stored_catalog(&self, at: Timestamp) -> Result<CatalogSnapshot, KvError> {
        let options = ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false };
        CatalogStore::load(&*self.gateway.begin_read_only(options)).await.map_err(kv_error)
    }

    /// Names the table of a descriptor, and its change.
    async fn schema_change(&mut self, id: u32, at: Timestamp) -> Result<Option<Map<String, Value>>, KvError> {
        if self.around.as_ref().is_none_or(|(known, _)| *known != at) {
            let before = match self.stored_catalog(at.prev()).await {
                // The descriptor is still worth its bytes.
                Err(KvError::SnapshotTooOld { .. }) => return Ok(None),
                before => before?,
            };
            self.around = Some((at, [before, self.stored_catalog(at).await?]));
        }
        let change = self.around.as_ref().and_then(|(_, [before, after])| table_change(before, after, id));
        Ok(change.map(|(table, change)| {
            Map::from_iter([
                ("table".to_owned(), Value::from(table)),
                ("schema_change".to_owned(), Value::from(change)),
            ])
        }))
    }
}

#[async_trait]
impl Describe for Describer {
    async fn describe(&mut self, version: &KeyVersion) -> Result<Option<Map<String, Value>>, KvError> {
        if let Ok(SystemKey::Descriptor(id)) = SystemKey::decode(version.key.as_bytes()) {
            let Ok(id) = u32::try_from(id.get()) else { return Ok(None) };
            return self.schema_change(id, version.at).await;
        }
        let moment = self.moments.range(..=version.at).next_back().or(self.moments.first());
        let moment = moment.copied().unwrap_or(version.at);
        if !self.catalogs.contains_key(&moment) {
            if CATALOGS_MAX.is_reached_by(self.catalogs.len()) {
                self.catalogs.pop_first();
            }
            let catalog = Arc::new(catalog_at(&self.gateway, moment.next()).await?);
            self.catalogs.insert(moment, StoredRows::new(catalog).map_err(internal)?);
        }
        let row = match self.catalogs[&moment].read(&self.gateway, version).await {
            Err(error) if meridian_schema::is_outage(&error) => {
                return Err(KvError::Unavailable { detail: error.to_string() });
            }
            // A row that cannot be decoded is still worth its bytes.
            read => read.unwrap_or_default(),
        };
        Ok(row.map(|TextRow { table, columns }| {
            let row = columns.into_iter().map(|(name, text)| (name, Value::from(text))).collect();
            Map::from_iter([("table".to_owned(), Value::from(table)), ("row".to_owned(), Value::Object(row))])
        }))
    }
}
