//! The storages that open blocks and jobs are filling, which the catalog does not name yet. The placer leaves them alone.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_kv_api::{KvError, KvWrite};
use serde_json::{Map, Value, json};

use crate::admin::ClusterAdmin;
use crate::annotations;
use crate::annotations::Annotation;
use crate::meta::ROOT_GROUP;

/// The note has an entry for each node: the end of its lease, and its storages.
fn entries(note: Option<Value>, now: u64) -> Map<String, Value> {
    let Some(Value::Object(mut entries)) = note else { return Map::new() };
    entries.retain(|_, entry| entry["until"].as_u64().is_some_and(|until| until > now));
    entries
}

impl ClusterAdmin {
    /// Replaces this node's list, for so long from now.
    ///
    /// # Errors
    /// The system shard can't be written.
    pub fn note_reserved<'a>(
        &'a self,
        storages: &'a BTreeSet<u64>,
        time: Duration,
    ) -> BoxFuture<'a, Result<(), KvError>> {
        Box::pin(async move {
            let (key, now) = (Annotation::Reserved.key(ROOT_GROUP), self.gateway.core.now()?.earliest());
            let until = now + meridian_types::Duration::from(time);
            let change = |stored: Vec<Option<Bytes>>| {
                let note = stored.iter().flatten().find_map(|row| serde_json::from_slice(row).ok());
                let mut entries = entries(note, now.as_nanos());
                let own = json!({ "until": until.as_nanos(), "storages": storages });
                entries.insert(self.gateway.core.node.get().to_string(), own);
                Ok(vec![KvWrite { key: key.clone(), value: Some(Value::Object(entries).to_string().into()) }])
            };
            self.gateway.update(vec![key.clone()], change).await
        })
    }

    /// The storages in the lists of all nodes.
    ///
    /// # Errors
    /// The system shard can't be read.
    pub fn reserved(&self) -> BoxFuture<'_, Result<BTreeSet<u64>, KvError>> {
        Box::pin(async move {
            let note = annotations::get(&self.gateway, Annotation::Reserved, ROOT_GROUP).await?;
            let entries = entries(note, self.gateway.core.now()?.earliest().as_nanos());
            let lists = entries.values().filter_map(|entry| entry["storages"].as_array());
            Ok(lists.flatten().filter_map(Value::as_u64).collect())
        })
    }
}
