//! The writes and locks of a prepared transaction hold values of rows, so each region stores those of its own rows
//! (docs/decisions/0139). The transaction's record names these regions.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_catalog::KeyHomes;
use meridian_datum::Result;
use meridian_keys::Direction::Ascending;
use meridian_keys::SystemKey;
use meridian_keys::home::{Home, Kind};
use meridian_kv_api::{Kv, KvWrite};
use meridian_types::Key;
use prost::Message;

use super::record::{Record, Writes};
use crate::changes::PendingLog;
use crate::sql_error;

impl Record {
    fn share_key(&self, region: &str, is_of_locks: bool) -> Key {
        let mut key = Home::of_database(self.database, region).key(Kind::Prepared);
        key.push_int(is_of_locks.into(), Ascending);
        key.push_bytes(self.gid.as_bytes(), Ascending);
        key.finish()
    }

    /// The keys of all [`Writes`].
    pub(super) fn write_keys(&self) -> Vec<Key> {
        let shares = self.write_homes.iter().map(|region| self.share_key(region, false));
        std::iter::once(SystemKey::PreparedWrites(self.gid.clone()).encode()).chain(shares).collect()
    }

    /// The keys of the regions' shares of the locks.
    pub(super) fn lock_keys(&self) -> Vec<Key> {
        self.lock_homes.iter().map(|region| self.share_key(region, true)).collect()
    }

    /// The writes that store the transaction's writes. Notes their regions.
    pub(super) fn share_writes(
        &mut self,
        mut writes: Vec<KvWrite>,
        log: Option<&PendingLog>,
        homes: &KeyHomes,
    ) -> Vec<KvWrite> {
        let mut shares: BTreeMap<&str, Vec<KvWrite>> = BTreeMap::new();
        for write in writes.extract_if(.., |write| homes.region_of(&write.key).is_some()) {
            shares.entry(homes.region_of(&write.key).unwrap_or_default()).or_default().push(write);
        }
        // The change log goes with the chunks in its lane.
        let log_home = log.and_then(|log| homes.region_of(&log.lane.span().start));
        if let Some(region) = log_home {
            shares.entry(region).or_default();
        }
        self.write_homes = shares.keys().map(|region| (*region).to_owned()).collect();
        let rest = Writes::new(writes, log.filter(|_| log_home.is_none()));
        let shares = shares
            .into_iter()
            .map(|(region, own)| Writes::new(own, log.filter(|_| log_home == Some(region))));
        let all = self.write_keys().into_iter().zip(std::iter::once(rest).chain(shares));
        all.map(|(key, stored)| KvWrite { key, value: Some(stored.encode_to_vec().into()) }).collect()
    }

    /// The writes that store the transaction's locks. Notes their regions.
    pub(super) fn share_locks(
        &mut self,
        kv: &dyn Kv,
        locks: Bytes,
        homes: &KeyHomes,
    ) -> Result<Vec<KvWrite>> {
        let mut regions: Vec<String> = Vec::new();
        let mut share_of = |key: &Key| {
            let region = homes.region_of(key)?;
            if !regions.iter().any(|known| known == region) {
                regions.push(region.to_owned());
            }
            Some(self.share_key(region, true))
        };
        let (rest, mut writes) = kv.share_locks(locks, &mut share_of).map_err(sql_error)?;
        self.lock_homes = regions;
        writes.push(KvWrite { key: SystemKey::PreparedLocks(self.gid.clone()).encode(), value: Some(rest) });
        Ok(writes)
    }
}
