//! Tells the driver of the site's role about this node, the settings and the catalog.

use std::sync::Arc;

use async_trait::async_trait;
use meridian_catalog::{CatalogStore, ROOT};
use meridian_keys::SystemKey;
use meridian_keys::large_object::{Section, Space};
use meridian_kv::Gateway;
use meridian_kv_api::{Kv, KvError, Locking, ReadBound, ReadOnlyOptions, first_rows, scan_all};
use meridian_node::Node;
use meridian_session::ClusterSettings;
use meridian_site::RoleHost;
use meridian_types::Duration;

use crate::SYSTEM_GROUP;
use crate::records::kv_error;

/// The databases of a new cluster.
const FIRST_DATABASES: [&str; 3] = ["postgres", "defaultdb", "template1"];

pub(crate) struct Host {
    pub(crate) node: Arc<Node>,
    pub(crate) gateway: Gateway,
    pub(crate) settings: Arc<ClusterSettings>,
}

#[async_trait]
impl RoleHost for Host {
    fn is_driver(&self) -> bool {
        self.node.leads(SYSTEM_GROUP)
    }

    fn mode(&self) -> Option<(bool, Duration)> {
        let settings = &self.settings;
        settings.is_complete().then(|| (settings.standby_synchronous(), settings.standby_max_lag()))
    }

    async fn content(&self) -> Result<Option<String>, KvError> {
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
        let txn = self.gateway.ungated().begin_read_only(options);
        let catalog = CatalogStore::load(&*txn).await.map_err(kv_error)?;
        let role =
            scan_all(&*txn, SystemKey::roles(), Locking::PLAIN).await?.into_iter().find_map(|(key, _)| {
                match SystemKey::decode(key.as_bytes()) {
                    Ok(SystemKey::Role(name)) if name != ROOT => Some(format!("the role {name}")),
                    _ => None,
                }
            });
        let database =
            catalog.databases().find(|database| !FIRST_DATABASES.contains(&database.name.as_str()));
        let mut large_objects = None;
        for id in catalog.databases().map(|database| database.id.0).collect::<Vec<_>>() {
            let heads = Space::of(id).section(Section::Heads);
            if !first_rows(&*txn, heads, 1, Locking::PLAIN).await?.rows.is_empty() {
                large_objects = Some("large objects".to_owned());
            }
        }
        let found = [
            catalog.tables().next().map(|table| format!("the table {}", table.name)),
            database.map(|database| format!("the database {}", database.name)),
            catalog
                .schemas()
                .find(|schema| schema.name != "public")
                .map(|schema| format!("the schema {}", schema.name)),
            catalog.objects().next().map(|_| "functions, types or other objects".to_owned()),
            role,
            large_objects,
        ];
        Ok(found.into_iter().flatten().next())
    }
}
