//! The catalog's records after a time shift, which has left timestamps in the future (docs/decisions/0124).

use bytes::Bytes;
use meridian_keys::SystemKey;
use meridian_types::Timestamp;
use prost::Message;

use super::codec::{self, CodecError};
use super::{CatalogError, CatalogStore, CatalogVersion, SchemaChange, corrupt};

impl CatalogStore {
    /// A descriptor, the version, the fence or a row of the history, with its timestamps clamped to `now`. Other records
    /// are returned as they are.
    pub fn clamped(key: &SystemKey, record: Bytes, now: Timestamp) -> Result<Bytes, CatalogError> {
        clamped(key, record, now).map_err(|error| corrupt(&key.encode(), &error))
    }
}

fn clamped(key: &SystemKey, record: Bytes, now: Timestamp) -> Result<Bytes, CodecError> {
    Ok(match key {
        SystemKey::Descriptor(_) => codec::clamp_descriptor(record, now)?,
        SystemKey::CatalogFence => codec::encode_fence(codec::decode_fence(&record)?.min(now)),
        SystemKey::CatalogVersion => {
            // No earlier moment can be read, so the version is in force from now on, whenever it was to take effect.
            let (version, changes) = codec::decode_version(&record)?;
            codec::encode_version(CatalogVersion { valid_from: now, before: now, ..version }, &changes)
        }
        SystemKey::SchemaChange { .. } => {
            let change = SchemaChange::decode(record)?;
            let [started, finished] = [change.started, change.finished].map(|at| at.min(now.as_nanos()));
            SchemaChange { started, finished, ..change }.encode_to_vec().into()
        }
        _ => record,
    })
}
