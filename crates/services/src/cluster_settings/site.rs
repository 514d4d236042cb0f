//! Settings at a site that is not an open primary. Its own settings are those of the present. The shared ones are those
//! of the frontier, and cannot be read without one.

use bytes::Bytes;
use meridian_keys::{Scope, SystemKey};
use meridian_kv_api::{Kv, KvError, Locking, ReadBound, ReadOnlyOptions, SiteRole};
use meridian_types::{Key, Timestamp};

use super::VERSION_TARGET;
use crate::cluster_settings::table::DEFINITIONS;
use crate::system_rows;

pub(super) fn is_shared(name: &str) -> bool {
    SystemKey::Setting(name.to_owned()).scope() == Scope::Shared
}

/// The stored settings, and whether the shared ones are among them.
pub(super) async fn read(kv: &dyn Kv, since: Timestamp) -> Result<(Vec<(Key, Bytes)>, bool), KvError> {
    let site = kv.site();
    if site.is_open(kv.now()?.latest()) {
        return Ok((system_rows::read_all(kv, SystemKey::all_settings(), since).await?, true));
    }
    let mut rows = read_scope(kv, Scope::Site, ReadBound::Strong).await?;
    let frontier = site.frontier.filter(|_| site.role == SiteRole::Standby);
    if let Some(frontier) = frontier {
        rows.extend(read_scope(kv, Scope::Shared, ReadBound::At(frontier)).await?);
    }
    Ok((rows, frontier.is_some()))
}

async fn read_scope(kv: &dyn Kv, scope: Scope, bound: ReadBound) -> Result<Vec<(Key, Bytes)>, KvError> {
    let keys: Vec<Key> = DEFINITIONS
        .iter()
        .map(|setting| setting.name)
        .chain([VERSION_TARGET])
        .map(|name| SystemKey::Setting(name.to_owned()))
        .filter(|key| key.scope() == scope)
        .map(|key| key.encode())
        .collect();
    let txn = kv.begin_read_only(ReadOnlyOptions { bound, single_operation: true });
    let values = txn.multi_get(keys.clone(), Locking::SHARED).await?;
    Ok(keys.into_iter().zip(values).filter_map(|(key, value)| Some((key, value?))).collect())
}
